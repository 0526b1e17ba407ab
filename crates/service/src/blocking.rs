//! Blocking work of a service: file I/O, compression and long computations.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use tokio::task::JoinError;

/// Where blocking work runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blocking {
    /// On tokio's blocking pool. For production.
    Threads,
    /// On the caller's task. For deterministic simulation.
    Inline,
}

impl Blocking {
    /// Runs `work`, and resumes its panic.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.catch(work).await.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Runs `work`.
    ///
    /// # Errors
    /// It has panicked.
    pub async fn catch<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::thread::Result<T> {
        if self == Blocking::Inline {
            return catch_unwind(AssertUnwindSafe(work));
        }
        match tokio::task::spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
            Ok(value) => Ok(value),
            Err(Ok(panic)) => Err(panic),
            // The runtime is shutting down, and is about to drop the caller too.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_inline_work_runs_on_the_calling_thread() {
        let thread = || std::thread::current().id();
        assert_eq!(Blocking::Inline.run(thread).await, thread());
        assert_ne!(Blocking::Threads.run(thread).await, thread());
        for blocking in [Blocking::Inline, Blocking::Threads] {
            assert!(blocking.catch(|| panic!("a bug for the test")).await.is_err());
        }
    }
}
