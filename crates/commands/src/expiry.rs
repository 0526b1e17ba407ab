//! Parsing of expiry times, with Redis' overflow errors, and the `NX`, `XX`, `GT` and `LT` conditions.

use quorate_keyspace::Millis;
use quorate_resp::parse_i64;

use crate::Error;

/// The unit and origin of an expiry argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Unit {
    /// Seconds; otherwise milliseconds.
    seconds: bool,
    /// Since the Unix epoch; otherwise from now on.
    pub(crate) absolute: bool,
}

impl Unit {
    /// `EX`
    pub(crate) const EX: Unit = Unit { seconds: true, absolute: false };
    /// `PX`
    pub(crate) const PX: Unit = Unit { seconds: false, absolute: false };
    /// `EXAT`
    pub(crate) const EXAT: Unit = Unit { seconds: true, absolute: true };
    /// `PXAT`
    pub(crate) const PXAT: Unit = Unit { seconds: false, absolute: true };

    /// Parses `EX`, `PX`, `EXAT` or `PXAT`.
    pub(crate) fn from_option(word: &[u8]) -> Option<Unit> {
        [("EX", Unit::EX), ("PX", Unit::PX), ("EXAT", Unit::EXAT), ("PXAT", Unit::PXAT)]
            .into_iter()
            .find_map(|(name, unit)| word.eq_ignore_ascii_case(name.as_bytes()).then_some(unit))
    }

    /// Converts a time in this unit to an absolute one, which may be in the past. Returns `None` on overflow.
    pub(crate) fn resolve(self, time: i64, now: Millis) -> Option<Millis> {
        let millis = if self.seconds { time.checked_mul(1000)? } else { time };
        millis.checked_add(if self.absolute { 0 } else { now.0 }).map(Millis)
    }
}

/// Reads a time that must be positive, as in `SET … EX`; `command` is named in the error.
pub(crate) fn absolute(time: &[u8], unit: Unit, now: Millis, command: &'static str) -> Result<Millis, Error> {
    let time = parse_i64(time).ok_or(Error::NotInteger)?;
    unit.resolve(time, now).filter(|_| time > 0).ok_or(Error::InvalidExpire(command))
}

/// The condition for setting an expiry.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl Condition {
    /// Returns the flag that `word` names, if any.
    pub(crate) fn flag(&mut self, word: &[u8]) -> Option<&mut bool> {
        let flags = [("NX", &mut self.nx), ("XX", &mut self.xx), ("GT", &mut self.gt), ("LT", &mut self.lt)];
        flags.into_iter().find_map(|(name, flag)| word.eq_ignore_ascii_case(name.as_bytes()).then_some(flag))
    }

    /// Returns Redis' error if two flags are incompatible.
    pub(crate) fn conflict(&self) -> Option<&'static str> {
        if self.nx && (self.xx || self.gt || self.lt) {
            return Some("ERR NX and XX, GT or LT options at the same time are not compatible");
        }
        (self.gt && self.lt).then_some("ERR GT and LT options at the same time are not compatible")
    }

    /// Whether the expiry may change from `current` to `new`. No expiry counts as infinite.
    pub(crate) fn is_met(&self, current: Option<Millis>, new: Millis) -> bool {
        !(self.nx && current.is_some()
            || self.xx && current.is_none()
            || self.gt && current.is_none_or(|current| new <= current)
            || self.lt && current.is_some_and(|current| new >= current))
    }
}
