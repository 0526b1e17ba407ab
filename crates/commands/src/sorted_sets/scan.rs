//! `ZSCAN`.

use quorate_resp::{Reply, format_double};

use crate::context::check_option_level;
use crate::scan::{ExtraOption, Options, ScanReply, cursor_format, parse_cursor};
use crate::{Args, Error, Read};

/// `ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]`
///
/// A listpack is returned whole, regardless of `COUNT`.
pub(crate) fn zscan(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let cursor = parse_cursor(&args[2])?;
    let Some(set) = read.sorted_set(&args[1])? else {
        // Redis parses the options only if the key exists.
        ScanReply::new(reply).finish(0, reply);
        return Ok(());
    };
    let options = Options::parse(args, 3, ExtraOption::NamesOnly("NOSCORES"))?;
    if options.names_only {
        check_option_level(read.state, "zscan", "NOSCORES")?;
    }
    let mut found = ScanReply::new(reply);
    let next = set.scan(cursor, options.count, cursor_format(read), |member, score| {
        if options.matches(member) {
            found.push(member);
            if !options.names_only {
                found.push(&format_double(score));
            }
        }
    });
    found.finish(next, reply);
    Ok(())
}
