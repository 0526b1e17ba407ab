//! Leader election for an application's task, on top of the lock.

use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use super::{Lock, check_ttl};
use crate::client::{CallError, CallErrorKind, Client};

/// The pause after a failed attempt to acquire the lock.
const OUTAGE_BACKOFF: Duration = Duration::from_millis(250);

impl Client {
    /// Runs a task on one instance at a time: while this client holds the [lock](Client::lock) with this name.
    ///
    /// If the lock is lost, the task's future is dropped. The call then waits for the lock again, also through outages, and
    /// starts the task again. When the task finishes, even with an error, the call releases the lock and returns the task's
    /// output. So a task that must outlast outages handles its errors, as below, and does not return them with `?`.
    ///
    /// Dropping the future releases the lock too. So does a graceful stop of the node, once it has cancelled the task.
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
    /// client
    ///     .lead("ticker", Duration::from_secs(10), |lock| async move {
    ///         loop {
    ///             if let Err(error) = lock.atomic::<()>([("INCR", "ticks")]).await {
    ///                 eprintln!("{error}");
    ///             }
    ///             tokio::time::sleep(Duration::from_secs(1)).await;
    ///         }
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// `ttl` is not from 100 ms to 24 hours, or the node has [stopped](CallErrorKind::Stopped).
    pub async fn lead<F: Future>(
        &self,
        name: impl AsRef<[u8]>,
        ttl: Duration,
        mut task: impl FnMut(Arc<Lock>) -> F,
    ) -> Result<F::Output, CallError> {
        check_ttl(ttl)?;
        let (name, node) = (name.as_ref(), &self.connection.node);
        // A graceful stop waits until the task is dropped, because only then may another instance start it.
        let _delay = node.delay_stop();
        loop {
            match self.lock(name, ttl).await {
                Ok(lock) => {
                    // The task may have kept a clone.
                    let lock = DropGuard::new(Arc::new(lock), |lock| lock.held.give_up());
                    tokio::select! {
                        biased;
                        () = lock.lost() => {}
                        () = node.leave_signal().cancelled() => {}
                        output = task(Arc::clone(&lock)) => return Ok(output),
                    }
                }
                Err(error) if error.kind() == CallErrorKind::Stopped => return Err(error),
                Err(error) => {
                    tracing::warn!(lock = %name.escape_ascii(), %error, "cannot acquire a lock; retrying");
                    node.on_own_clock(|| tokio::time::sleep(OUTAGE_BACKOFF)).await;
                }
            }
        }
    }
}
