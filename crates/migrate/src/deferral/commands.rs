//! Defers the expiries in the commands of an AOF or a replication stream.
//!
//! Invariant: every command of the command table that sets an expiry is covered; a test checks that. A malformed command is
//! left unchanged, for the target to reject.

use super::{Deferral, Scope};
use crate::connection::{command, number_at};
use crate::rdb::repair_stream;

/// How a command counts time.
#[derive(Debug, Clone, Copy)]
struct Unit {
    millis: i64,
    is_absolute: bool,
}

const EX: Unit = Unit { millis: 1000, is_absolute: false };
const PX: Unit = Unit { millis: 1, is_absolute: false };
const EXAT: Unit = Unit { millis: 1000, is_absolute: true };
const PXAT: Unit = Unit { millis: 1, is_absolute: true };

impl Deferral {
    /// The command to send instead of one of the source; `None` if it is sent as it is.
    pub(crate) fn rewrite(&mut self, args: &[&[u8]]) -> Option<Vec<Vec<u8>>> {
        let name = args.first()?.to_ascii_uppercase();
        if matches!(name.as_slice(), b"FLUSHALL" | b"FLUSHDB" | b"SWAPDB") {
            // These may delete or move the marker.
            self.unsaved = self.members.iter().cloned().collect();
            return None;
        }
        let time = expiry_argument(&name, args).and_then(|(index, scope, unit)| {
            let deferred = self.defer_in(unit, scope, number_at(args, index)?)?;
            Some((index, deferred.to_string().into_bytes()))
        });
        let payload = args.get(3).filter(|_| name.starts_with(b"RESTORE"));
        let payload =
            payload.and_then(|payload| self.defer_payload(payload).or_else(|| repair_stream(payload)));
        if time.is_none() && payload.is_none() {
            return None;
        }
        let mut rewritten = command(args);
        for (index, arg) in time.into_iter().chain(payload.map(|payload| (3, payload))) {
            rewritten[index] = arg;
        }
        Some(rewritten)
    }

    fn defer_in(&mut self, unit: Unit, scope: Scope, time: i64) -> Option<i64> {
        let millis = time.checked_mul(unit.millis)?;
        if unit.is_absolute {
            return Some(self.defer(scope, millis) / unit.millis);
        }
        // The target adds its clock, and the sum has to stay in the deferred range.
        let limit = scope.horizon() / 2;
        (millis < limit).then(|| {
            self.note_scope(scope);
            (millis.max(0) + scope.offset()) / unit.millis
        })
    }
}

/// The index of a command's expiry argument, and its meaning.
fn expiry_argument(name: &[u8], args: &[&[u8]]) -> Option<(usize, Scope, Unit)> {
    let option =
        |from: usize, scope: Scope| expiry_option(args, from).map(|(index, unit)| (index, scope, unit));
    match name {
        b"EXPIRE" | b"SETEX" => Some((2, Scope::Key, EX)),
        b"PEXPIRE" | b"PSETEX" => Some((2, Scope::Key, PX)),
        b"EXPIREAT" => Some((2, Scope::Key, EXAT)),
        b"PEXPIREAT" => Some((2, Scope::Key, PXAT)),
        b"HEXPIRE" => Some((2, Scope::Field, EX)),
        b"HPEXPIRE" => Some((2, Scope::Field, PX)),
        b"HEXPIREAT" => Some((2, Scope::Field, EXAT)),
        b"HPEXPIREAT" => Some((2, Scope::Field, PXAT)),
        b"SET" => option(3, Scope::Key),
        b"GETEX" => option(2, Scope::Key),
        b"MSETEX" => {
            let pairs = usize::try_from(number_at::<i64>(args, 1)?).ok()?;
            option(pairs.checked_mul(2)?.checked_add(2)?, Scope::Key)
        }
        b"HSETEX" | b"HGETEX" => option(2, Scope::Field),
        // A TTL of 0 means no expiry.
        b"RESTORE" | b"RESTORE-ASKING" if number_at::<i64>(args, 2)? > 0 => {
            let is_absolute = args.iter().skip(4).any(|arg| arg.eq_ignore_ascii_case(b"ABSTTL"));
            Some((2, Scope::Key, if is_absolute { PXAT } else { PX }))
        }
        _ => None,
    }
}

/// Finds `EX`, `PX`, `EXAT` or `PXAT` among the options that start at an index.
fn expiry_option(args: &[&[u8]], mut index: usize) -> Option<(usize, Unit)> {
    loop {
        let unit = match args.get(index)?.to_ascii_uppercase().as_slice() {
            b"EX" => EX,
            b"PX" => PX,
            b"EXAT" => EXAT,
            b"PXAT" => PXAT,
            b"FIELDS" => return None,
            // Their operand may look like an option.
            b"IFEQ" | b"IFNE" | b"IFDEQ" | b"IFDNE" => {
                index += 2;
                continue;
            }
            _ => {
                index += 1;
                continue;
            }
        };
        return Some((index + 1, unit));
    }
}
