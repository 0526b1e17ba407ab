//! The time limits of late writes, and the rule that applies them. It reads no clock. `docs/exact-rules.md` has its table.

use std::time::Duration;

use tokio::time::Instant;

/// A client that closes this long after a request has given up on it. A shorter stall makes no write late. This is half
/// of the shortest timeouts in common use.
pub(crate) const WAIT_MIN: Duration = Duration::from_millis(25);
/// A freeze hides how long a client has waited. After one of this length, every client that has left counts as having
/// waited. Shorter ones, as in the live migration of a virtual machine, must not cost a shell pipe its writes.
const FREEZE_GRACE: Duration = Duration::from_millis(1_200);
/// How often a running node shows that it runs.
pub(crate) const RUNNING_INTERVAL: Duration = Duration::from_millis(125);
/// A longer gap between those signs is a freeze.
pub(super) const FREEZE_MIN: Duration = Duration::from_millis(500);
/// The time that a node takes to read the input which has accumulated during a freeze.
pub(super) const BACKLOG_DURATION: Duration = Duration::from_millis(250);
/// How long a write that has waited out a stall lets its connection look for the end of its input.
pub(crate) const DEPARTURE_TIMEOUT: Duration = Duration::from_millis(5);
/// The shortest time for which a request may be sent, and for which a copy is valid. It exceeds the error of a node's
/// cluster time.
const VALIDITY_MIN: Duration = Duration::from_secs(1);
/// The slowest link that a copy has time to cross: it is valid for one second longer for each of this many bytes in flight.
const BYTES_PER_SECOND_MIN: f64 = 1e5;

/// When the requests of a group arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// When they were received.
    pub(crate) received: Instant,
    /// From when their wait counts towards `hold-max`. That includes the stalls since they were received, but not the time
    /// that earlier requests have taken.
    pub(crate) since: Instant,
}

impl Arrival {
    pub(crate) fn at(now: Instant) -> Arrival {
        Arrival { received: now, since: now }
    }

    /// Counts a wait that has begun with an `earlier` arrival, such as that for a read index.
    pub(crate) fn after(self, earlier: Option<Arrival>) -> Arrival {
        Arrival { since: earlier.map_or(self.since, |earlier| earlier.since.min(self.since)), ..self }
    }

    /// Whether no limit can have passed yet.
    pub(crate) fn is_recent(self, now: Instant) -> bool {
        now < self.received.min(self.since) + WAIT_MIN
    }
}

/// How a client has left after a write.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Departure {
    /// The time from its write to the earliest moment at which it may have closed.
    pub(super) waited: Duration,
    /// The length of the freeze during which it closed.
    pub(super) frozen: Duration,
    /// It has reset the connection, as clients do at a timeout. One that closes at once has no unread reply to cause that.
    pub(super) was_reset: bool,
    /// How long its first request may have waited in the listen backlog of the starting node.
    pub(super) in_backlog: Duration,
    /// How long its input may have waited behind long reads. As in Redis, that costs a client without replies nothing.
    pub(super) behind_reads: Duration,
    /// One of its requests was dropped or rejected in an outage. The rest of its pipeline must not run without it.
    pub(super) has_lost_write: bool,
}

impl Departure {
    /// Whether the client may first have waited for a reply.
    pub(crate) fn may_have_waited(&self) -> bool {
        let freeze_grace = if self.was_reset { WAIT_MIN } else { FREEZE_GRACE };
        self.waited >= WAIT_MIN || self.frozen >= freeze_grace || self.in_backlog >= WAIT_MIN
    }
}

/// For how long the node has stalled since a write arrived.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stalled {
    /// Since it was received.
    pub(crate) node: Duration,
    /// The same, with the long reads of other clients.
    pub(crate) with_reads: Duration,
}

/// The wait of a write.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Wait {
    /// Since [`Arrival::since`].
    pub(crate) total: Duration,
    /// The parts of that in which the node has applied long commands, and in which it has stalled.
    pub(crate) busy: Duration,
    pub(crate) stalled: Duration,
}

impl Wait {
    /// Returns the part that counts towards `hold-max`. All nodes share the time of a long command, so that counts only as
    /// far as this node has stalled.
    pub(crate) fn age(self) -> Duration {
        self.total.saturating_sub(self.busy.saturating_sub(self.stalled))
    }
}

/// What becomes of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Send,
    /// Its client has left.
    Abandoned,
    /// It has waited for `hold-max`.
    TimedOut,
}

/// The limits that follow from a node's settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rule {
    /// How long after its arrival a write may be sent, which is also the longest validity of a copy.
    age_max: Duration,
    /// The stall that the write of a departed client survives, unless that client has waited for the reply.
    failover_max: Duration,
}

impl Rule {
    pub(crate) fn new(hold_max: Duration, failover_max: Duration) -> Rule {
        Rule { age_max: hold_max.max(VALIDITY_MIN), failover_max }
    }

    /// Decides on a write. `departure` is `None` while its client is connected.
    pub(crate) fn verdict(
        &self,
        wait: Wait,
        expects_reply: bool,
        departure: Option<(Departure, Stalled)>,
    ) -> Verdict {
        let is_abandoned = departure.is_some_and(|(departure, stalled)| {
            let is_late = if expects_reply && departure.may_have_waited() {
                stalled.with_reads >= WAIT_MIN
            } else {
                stalled.node >= self.failover_max.saturating_add(departure.behind_reads)
            };
            is_late || departure.has_lost_write
        });
        match is_abandoned {
            true => Verdict::Abandoned,
            false if wait.age() >= self.age_max => Verdict::TimedOut,
            false => Verdict::Send,
        }
    }

    /// Returns how long a copy that is sent now stays valid, if a round takes this long. A copy that comes late is sent
    /// again with more time, so a slow link or leader delays a batch but does not starve it.
    pub(crate) fn validity(&self, round: Duration, bytes_in_flight: usize) -> Duration {
        let transfer = Duration::from_secs_f64(bytes_in_flight as f64 / BYTES_PER_SECOND_MIN);
        (VALIDITY_MIN + round + transfer).min(self.age_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn rule() -> Rule {
        Rule::new(ms(10_000), ms(2_000))
    }

    /// Returns the shortest stall, in milliseconds, after which the write is dropped.
    fn dropped_after(expects_reply: bool, client: impl Fn(Duration) -> Option<Departure>) -> u64 {
        let is_dropped = |stall: &u64| {
            let stall = ms(*stall);
            let departure = client(stall).map(|left| (left, Stalled { node: stall, with_reads: stall }));
            rule().verdict(Wait { total: stall, ..Wait::default() }, expects_reply, departure)
                != Verdict::Send
        };
        (0..).find(is_dropped).unwrap()
    }

    #[test]
    fn the_table_of_the_manual_holds() {
        let closed_after = |wait| move |_| Some(Departure { waited: ms(wait), ..Departure::default() });
        let in_freeze = |frozen| Some(Departure { frozen, ..Departure::default() });
        let in_backlog = |wait| move |_| Some(Departure { in_backlog: ms(wait), ..Departure::default() });
        assert_eq!(dropped_after(true, |_| None), 10_000);
        assert_eq!(dropped_after(true, closed_after(25)), 25);
        assert_eq!(dropped_after(true, closed_after(24)), 2_000);
        assert_eq!(dropped_after(false, closed_after(25)), 2_000);
        assert_eq!(dropped_after(true, in_freeze), 1_200);
        assert_eq!(dropped_after(false, in_freeze), 2_000);
        let reset = |frozen| Some(Departure { frozen, was_reset: true, ..Departure::default() });
        assert_eq!([true, false].map(|replies| dropped_after(replies, reset)), [25, 2_000]);
        assert_eq!(dropped_after(true, |_| reset(Duration::ZERO)), 2_000);
        assert_eq!([25, 24].map(|wait| dropped_after(true, in_backlog(wait))), [25, 2_000]);
        assert_eq!(
            dropped_after(false, |_| Some(Departure { has_lost_write: true, ..Departure::default() })),
            0
        );
    }

    #[test]
    fn a_long_read_drops_only_the_write_of_a_client_that_has_waited_for_its_reply() {
        let left = Departure { frozen: ms(5_000), behind_reads: ms(5_000), ..Departure::default() };
        let departure = Some((left, Stalled { node: ms(2_000), with_reads: ms(5_000) }));
        let verdicts = [true, false].map(|replies| rule().verdict(Wait::default(), replies, departure));
        assert_eq!(verdicts, [Verdict::Abandoned, Verdict::Send]);
    }

    #[test]
    fn long_commands_count_only_as_far_as_the_node_has_stalled() {
        let verdict =
            |stalled| rule().verdict(Wait { total: ms(30_000), busy: ms(25_000), stalled }, true, None);
        assert_eq!([ms(4_999), ms(5_000)].map(verdict), [Verdict::Send, Verdict::TimedOut]);
    }

    #[test]
    fn a_copy_is_valid_for_at_least_a_second_and_at_most_hold_max() {
        assert_eq!(rule().validity(ms(40), 50_000), ms(1_540));
        assert_eq!(rule().validity(ms(40), 50_000_000), ms(10_000));
        assert_eq!(Rule::new(ms(100), ms(2_000)).validity(ms(40), 0), ms(1_000));
    }
}
