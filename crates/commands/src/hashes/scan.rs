//! `HSCAN`.

use quorate_resp::Reply;

use crate::context::check_option_level;
use crate::scan::{ExtraOption, Options, ScanReply, cursor_format, parse_cursor};
use crate::{Args, Error, Read};

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`
///
/// A listpack hash is returned whole, regardless of `COUNT`.
pub(crate) fn hscan(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let cursor = parse_cursor(&args[2])?;
    let Some(hash) = read.hash(&args[1])? else {
        // Redis parses the options only if the key exists.
        ScanReply::new(reply).finish(0, reply);
        return Ok(());
    };
    let options = Options::parse(args, 3, ExtraOption::NamesOnly("NOVALUES"))?;
    if options.names_only {
        check_option_level(read.state, "hscan", "NOVALUES")?;
    }
    let mut found = ScanReply::new(reply);
    let next = hash.scan(cursor, options.count, cursor_format(read), |field, value| {
        if options.matches(field) {
            found.push(field);
            if !options.names_only {
                found.push(value);
            }
        }
    });
    found.finish(next, reply);
    Ok(())
}
