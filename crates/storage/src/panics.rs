//! Converts panics on this crate's threads to errors.
//!
//! Callers of a panicked thread would wait forever. As an error, the panic reaches them all and poisons the log.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use crate::error::Error;

/// Runs `work`, converting a panic to an error that names `what`. State changed by `work` must not be used after a
/// panic.
pub(crate) fn catch_panic<T>(what: &str, work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        Err(Error::Poisoned { reason: format!("{what} panicked: {}", message(panic.as_ref())) })
    })
}

/// Runs all calls even if some panic, then resumes the first panic.
pub(crate) fn run_all<F: FnOnce()>(calls: impl Iterator<Item = F>) {
    let mut first = None;
    for call in calls {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(call)) {
            first.get_or_insert(panic);
        }
    }
    if let Some(panic) = first {
        resume_unwind(panic);
    }
}

/// Returns a panic's message.
pub(crate) fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}
