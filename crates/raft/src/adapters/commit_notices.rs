//! When a follower is told how far the leader has committed.
//!
//! openraft sends the commit index in a message of its own as soon as it moves, unless entries are there to carry it. Under
//! load the next entries are there a moment later, and half of all messages between leader and followers would carry
//! nothing else. So a stream of append messages asks for its next message only when there is an entry to send, when the
//! follower waits for what is committed (it has forwarded writes or asked for a read barrier of late), or after
//! [`COMMIT_DELAY`].
//!
//! Leaves to others: what a message holds, which openraft decides when it is asked. Heartbeats are not held at all.
//!
//! Called by: the streams of append messages, the log store, and the node for followers that wait.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_storage::NodeId;
use tokio::time::{Instant, Sleep, sleep_until};

/// How long a follower for which nobody waits may not know that an entry is committed.
pub(crate) const COMMIT_DELAY: Duration = Duration::from_millis(2);
/// A follower that waited once is taken to go on waiting for this long.
const EAGER_DURATION: Duration = Duration::from_millis(100);

/// What says when each follower's stream is to ask for its next message.
#[derive(Debug)]
pub(crate) struct CommitNotices(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Index of the last entry given to the log.
    last: u64,
    /// Until when each follower is told at once.
    eager_until: BTreeMap<NodeId, Instant>,
    /// Streams that wait for a change of either.
    waiting: Vec<Waker>,
}

impl CommitNotices {
    /// With the index of the last entry in the log.
    pub(crate) fn new(last: u64) -> CommitNotices {
        CommitNotices(Mutex::new(State { last, ..State::default() }))
    }

    /// Entries were given to the log, or cut from it: the last index now.
    pub(crate) fn appended(&self, last: u64) {
        let mut state = self.0.lock();
        state.last = last;
        wake(state);
    }

    /// The last entry given to the log.
    pub(crate) fn last_entry(&self) -> u64 {
        self.0.lock().last
    }

    /// Somebody waits for what this follower has applied.
    pub(crate) fn notify_eagerly(&self, follower: NodeId) {
        let now = Instant::now();
        let mut state = self.0.lock();
        if state.eager_until.insert(follower, now + EAGER_DURATION).is_none_or(|until| until <= now) {
            wake(state);
        }
    }

    /// Whether any follower is told at once.
    pub(crate) fn has_eager_follower(&self) -> bool {
        let mut state = self.0.lock();
        state.eager_until.retain(|_, until| *until > Instant::now());
        !state.eager_until.is_empty()
    }

    /// For a new stream of messages to a follower.
    pub(crate) fn timer_for(&self, follower: NodeId) -> NoticeTimer {
        NoticeTimer { follower, timer: Box::pin(sleep_until(Instant::now())) }
    }
}

fn wake(mut state: MutexGuard<'_, State>) {
    let waiting = std::mem::take(&mut state.waiting);
    drop(state);
    waiting.into_iter().for_each(Waker::wake);
}

/// What one stream of messages waits with.
pub(crate) struct NoticeTimer {
    follower: NodeId,
    /// Goes on from one message to the next: to set it for each costs more than to look again when it goes off.
    timer: Pin<Box<Sleep>>,
}

impl NoticeTimer {
    /// Waits until it is worth asking for a message to this follower, after one at `asked` with entries up to `sent`.
    pub(crate) async fn due(&mut self, notices: &CommitNotices, asked: Instant, sent: u64) {
        poll_fn(|context| self.poll_due(notices, asked + COMMIT_DELAY, sent, context)).await;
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

    /// How long a notice waits, and what happens meanwhile.
    async fn waited(notices: &CommitNotices, sent: u64, meanwhile: impl Future<Output = ()>) -> Duration {
        let asked = Instant::now();
        let mut follower = notices.timer_for(FOLLOWER);
        let ((), ()) = tokio::join!(follower.due(notices, asked, sent), meanwhile);
        asked.elapsed()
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
