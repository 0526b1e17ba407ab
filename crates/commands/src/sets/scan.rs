//! `SSCAN`.

use std::fmt::NumBuffer;

use quorate_resp::Reply;

use crate::scan::{ExtraOption, Options, ScanReply, cursor_format, parse_cursor};
use crate::{Args, Error, Read};

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`
///
/// An intset or listpack is returned whole, regardless of `COUNT`.
pub(crate) fn sscan(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let cursor = parse_cursor(&args[2])?;
    let Some(set) = read.set(&args[1])? else {
        // Redis parses the options only if the key exists.
        ScanReply::new(reply).finish(0, reply);
        return Ok(());
    };
    let options = Options::parse(args, 3, ExtraOption::Nothing)?;
    let mut found = ScanReply::new(reply);
    let mut digits = NumBuffer::new();
    let next = set.scan(cursor, options.count, cursor_format(read), |member| {
        let member = member.text(&mut digits);
        if options.matches(member) {
            found.push(member);
        }
    });
    found.finish(next, reply);
    Ok(())
}
