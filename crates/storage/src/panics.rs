//! Panics on threads of this crate, made errors.
//!
//! A thread that panics ends alone: those who wait for its work would wait for ever. As an error it takes the way
//! of every other failure: it is told to all who wait, and the log is poisoned until a restart.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use crate::error::Error;

/// Runs `work`; a panic of it is the error that `what` panicked. What `work` has changed is not to be used any more then.
pub(crate) fn catch_panic<T>(what: &str, work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        Err(Error::Poisoned { reason: format!("{what} panicked: {}", message(panic.as_ref())) })
    })
}

/// Makes all calls, though one of them panics; then that panic goes on.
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

/// What a panic says.
pub(crate) fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}
