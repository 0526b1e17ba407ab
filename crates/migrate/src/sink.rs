//! The receiver of what an RDB file or an AOF holds: the [`Target`](crate::Target), or the check that runs before it.
//!
//! Both get the same calls from the same readers, which is how `--dry-run` finds what an import would fail on.

use crate::Error;
use crate::rdb::{Key, Part, Type};

/// Receives values and commands. A call may report the failure of an earlier one.
pub(crate) trait Sink {
    /// Receives a whole value as a `DUMP` payload.
    fn restore(&mut self, key: &Key, payload: &[u8]) -> Result<(), Error>;
    /// Starts a value that follows in parts.
    fn begin(&mut self, key: &Key, kind: Type) -> Result<(), Error>;
    /// Receives a part of that value.
    fn part(&mut self, part: &Part) -> Result<(), Error>;
    /// Ends that value.
    fn complete(&mut self) -> Result<(), Error>;
    /// Receives the code of a function library.
    fn function(&mut self, code: &[u8]) -> Result<(), Error>;
    /// Receives commands of an AOF, each with its database. Several commands are a transaction.
    fn replay(&mut self, commands: &[(u32, Vec<Vec<u8>>)]) -> Result<(), Error>;
    /// Waits for everything that is outstanding.
    fn finish(&mut self) -> Result<(), Error>;
}

/// Accepts everything.
#[cfg(any(test, fuzzing))]
pub(crate) struct Discard;

#[cfg(any(test, fuzzing))]
impl Sink for Discard {
    fn restore(&mut self, _: &Key, _: &[u8]) -> Result<(), Error> {
        Ok(())
    }
    fn begin(&mut self, _: &Key, _: Type) -> Result<(), Error> {
        Ok(())
    }
    fn part(&mut self, _: &Part) -> Result<(), Error> {
        Ok(())
    }
    fn complete(&mut self) -> Result<(), Error> {
        Ok(())
    }
    fn function(&mut self, _: &[u8]) -> Result<(), Error> {
        Ok(())
    }
    fn replay(&mut self, _: &[(u32, Vec<Vec<u8>>)]) -> Result<(), Error> {
        Ok(())
    }
    fn finish(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
