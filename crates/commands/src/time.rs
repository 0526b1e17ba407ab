//! `TIME`, and the microseconds of cluster time behind it.
//!
//! Rate limiters and queues use `TIME` as a unique, ordered value. So each transaction in the log, and each script that
//! asks, takes the next microsecond from its entry's timestamp on, and keeps it while it runs. Any other `TIME` comes from the replying node,
//! which makes it rise strictly: [`LocalNode::report_time`](crate::LocalNode::report_time).
//!
//! Invariant: below [`State::UNIQUE_TIME`] nothing here changes the state.

use quorate_keyspace::Millis;
use quorate_resp::Reply;

use crate::{Args, Command, Error, Read, State};

/// Starts an entry whose timestamp is `micros`, after [`State::begin`].
pub fn begin_entry(state: &mut State, micros: i64) {
    if state.feature_level >= State::UNIQUE_TIME {
        state.time_micros = state.time_micros.max(micros.saturating_sub(1));
    }
}

/// Gives a script or transaction its own time, and returns that. `now` is the timestamp of its entry.
pub fn advance(state: &mut State, now: Millis) -> i64 {
    if state.feature_level >= State::UNIQUE_TIME {
        state.time_micros = state.time_micros.saturating_add(1).max(to_micros(now));
    }
    in_log(state, now)
}

/// Moves cluster time back, for a restore.
pub fn rewind(state: &mut State, to: Millis) {
    state.clock = to;
    state.time_micros = 0;
}

/// Returns whether a command is `TIME`, which reads no key.
#[inline]
pub fn is_time(command: &Command) -> bool {
    command.name == "time"
}

/// Returns the time that was taken last, but at least `now`.
pub(crate) fn in_log(state: &State, now: Millis) -> i64 {
    state.time_micros.max(to_micros(now))
}

/// Returns the time of a request that only one node runs.
pub(crate) fn on_node(read: &Read<'_>) -> i64 {
    let least = in_log(read.state, read.clock().time());
    read.node.map_or(least, |node| node.report_time(least))
}

/// `TIME`
pub(crate) fn time(read: &Read<'_>, _: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    write_time(on_node(read), reply);
    Ok(())
}

pub(crate) fn write_time(micros: i64, reply: &mut Reply) {
    reply.array(2);
    reply.bulk_integer(micros.div_euclid(1_000_000));
    reply.bulk_integer(micros.rem_euclid(1_000_000));
}

fn to_micros(time: Millis) -> i64 {
    time.0.saturating_mul(1000)
}
