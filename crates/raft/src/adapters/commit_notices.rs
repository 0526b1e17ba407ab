//! Piggybacks the commit index on AppendEntries messages.
//!
//! openraft sends the commit index in a message of its own whenever it advances and no entries are pending. Under load
//! the next entries follow a moment later, so half of all messages would carry nothing else. A replication stream
//! therefore polls openraft for its next message only when there is an entry to send, when the follower waits for
//! commits (it recently forwarded writes or requested a read index, or its response to a heartbeat reported subscribers,
//! blocked or tracking clients), or after [`COMMIT_DELAY`]. Heartbeats are never delayed.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::Pin,
    sync::OnceLock,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_storage::NodeId;
use tokio::time::{Instant, Sleep, sleep_until};

/// The longest delay of a commit notice to a follower that is not waiting for it.
pub(crate) const COMMIT_DELAY: Duration = Duration::from_millis(2);
/// How long a follower is notified eagerly after it last waited for a commit.
const EAGER_DURATION: Duration = Duration::from_millis(100);

/// Decides when each replication stream polls openraft for its next message.
#[derive(Default)]
pub(crate) struct CommitNotices(Mutex<State>, OnceLock<WaitingClients>);

/// Returns whether this node has clients that wait for the commits of others.
pub(crate) type WaitingClients = Box<dyn Fn() -> bool + Send + Sync>;

#[derive(Debug, Default)]
struct State {
    /// Index of the last entry appended to the log.
    last: u64,
    /// Until when each follower is notified without delay.
    eager_until: BTreeMap<NodeId, Instant>,
    /// Streams that wait for a change of either field.
    waiting: Vec<Waker>,
}

impl CommitNotices {
    /// Takes the index of the last entry in the log.
    pub(crate) fn new(last: u64) -> CommitNotices {
        CommitNotices(Mutex::new(State { last, ..State::default() }), OnceLock::new())
    }

    pub(crate) fn observe_clients(&self, are_waiting: WaitingClients) {
        self.1.get_or_init(|| are_waiting);
    }

    pub(crate) fn has_waiting_clients(&self) -> bool {
        self.1.get().is_some_and(|are_waiting| are_waiting())
    }

    /// Records the log's last index after an append or a truncation.
    pub(crate) fn appended(&self, last: u64) {
        let mut state = self.0.lock();
        state.last = last;
        wake(state);
    }

    /// Returns the index of the last entry appended to the log, durable or not.
    pub(crate) fn last_entry(&self) -> u64 {
        self.0.lock().last
    }

    /// Notifies this follower of commits without delay, for [`EAGER_DURATION`].
    pub(crate) fn notify_eagerly(&self, follower: NodeId) {
        self.notify_eagerly_for(follower, EAGER_DURATION);
    }

    pub(crate) fn notify_eagerly_for(&self, follower: NodeId, duration: Duration) {
        let now = Instant::now();
        let mut state = self.0.lock();
        let until = state.eager_until.entry(follower).or_insert(now);
        if std::mem::replace(until, (*until).max(now + duration)) <= now {
            wake(state);
        }
    }

    /// Returns whether a follower that `matches` is waiting for commits.
    pub(crate) fn has_eager_follower(&self, matches: impl Fn(NodeId) -> bool) -> bool {
        let mut state = self.0.lock();
        state.eager_until.retain(|_, until| *until > Instant::now());
        state.eager_until.keys().any(|node| matches(*node))
    }

    /// Returns the timer for a new replication stream.
    pub(crate) fn timer_for(&self, follower: NodeId) -> NoticeTimer {
        NoticeTimer { follower, timer: Box::pin(sleep_until(Instant::now())) }
    }
}

fn wake(mut state: MutexGuard<'_, State>) {
    let waiting = std::mem::take(&mut state.waiting);
    drop(state);
    waiting.into_iter().for_each(Waker::wake);
}

/// The timer of one replication stream.
pub(crate) struct NoticeTimer {
    follower: NodeId,
    /// Reused across messages: checking the deadline when it fires is cheaper than resetting it for each message.
    timer: Pin<Box<Sleep>>,
}

impl NoticeTimer {
    /// Waits until the next message is due. The previous one was polled at `polled_at` and had entries up to `sent`.
    pub(crate) async fn due(&mut self, notices: &CommitNotices, polled_at: Instant, sent: u64) {
        poll_fn(|context| self.poll_due(notices, polled_at + COMMIT_DELAY, sent, context)).await;
    }

    fn poll_due(
        &mut self,
        notices: &CommitNotices,
        until: Instant,
        sent: u64,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let mut state = notices.0.lock();
        if state.last > sent || state.eager_until.get(&self.follower).is_some_and(|end| *end > Instant::now())
        {
            return Poll::Ready(());
        }
        if !state.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            state.waiting.push(context.waker().clone());
        }
        drop(state);
        loop {
            ready!(self.timer.as_mut().poll(context));
            if self.timer.deadline() >= until {
                return Poll::Ready(());
            }
            self.timer.as_mut().reset(until);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: NodeId = NodeId(2);

    /// Returns how long a notice is delayed while `meanwhile` runs.
    async fn waited(notices: &CommitNotices, sent: u64, meanwhile: impl Future<Output = ()>) -> Duration {
        let polled_at = Instant::now();
        let mut follower = notices.timer_for(FOLLOWER);
        let ((), ()) = tokio::join!(follower.due(notices, polled_at, sent), meanwhile);
        polled_at.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_notice_waits_briefly_for_entries() {
        let notices = CommitNotices::new(7);
        let delay = waited(&notices, 7, async {}).await;
        assert!(delay >= COMMIT_DELAY && delay < COMMIT_DELAY * 2, "{delay:?}");
        let entries = async {
            tokio::task::yield_now().await;
            notices.appended(8);
        };
        assert_eq!(waited(&notices, 7, entries).await, Duration::ZERO);
        assert_eq!(waited(&notices, 7, async {}).await, Duration::ZERO, "entry 8 is not sent yet");
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_follower_is_notified_without_delay() {
        let notices = CommitNotices::new(7);
        let somebody_waits = async {
            tokio::task::yield_now().await;
            notices.notify_eagerly(FOLLOWER);
        };
        assert_eq!(waited(&notices, 7, somebody_waits).await, Duration::ZERO);
        assert_eq!(waited(&notices, 7, async {}).await, Duration::ZERO);
        notices.notify_eagerly(NodeId(3));
        tokio::time::advance(EAGER_DURATION).await;
        assert_ne!(waited(&notices, 7, async {}).await, Duration::ZERO, "nobody has waited for long");
    }
}
