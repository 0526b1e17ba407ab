//! Records the [incidents](IncidentKind) of this node's clients, for the doctor and the metrics.
//!
//! Invariants: the memory is bounded. Only an incident takes the lock, and a known cause or source allocates nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_commands::{Args, Command};

use super::registry::ConnectedClient;
use crate::metrics::{IncidentKind, Incidents};

/// The error codes that an application cannot avoid. A node that replies `-LOADING` reports that it is not ready.
const SERVER_ERRORS: [&[u8]; 4] = [b"OOM ", b"MISCONF ", b"CLUSTERDOWN ", b"BUSY "];
pub(super) const INTERVALS_MAX: usize = 5;
/// How many different texts an interval counts, and how many of them are reported.
const TEXTS_MAX: usize = 32;
const REPORTED_TEXTS_MAX: usize = 3;
const TEXT_BYTES_MAX: usize = 200;
const KEY_BYTES_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 100;

/// The incidents of a node, by kind.
#[derive(Debug, Default)]
pub(crate) struct IncidentLog([Mutex<History>; IncidentKind::ALL.len()]);

#[derive(Debug, Default)]
pub(super) struct History {
    total: u64,
    ended: VecDeque<Interval>,
    current: Interval,
}

#[derive(Debug, Default)]
struct Interval {
    count: u64,
    causes: Tally,
    sources: Tally,
}

#[derive(Debug, Default)]
struct Tally(BTreeMap<String, u64>);

impl Tally {
    /// Returns the count of `text`, or 1 if it is not counted.
    fn add(&mut self, text: &str) -> u64 {
        let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
        if let Some(count) = self.0.get_mut(text) {
            *count += 1;
            return *count;
        }
        if !text.is_empty() && self.0.len() < TEXTS_MAX {
            self.0.insert(text.to_owned(), 1);
        }
        1
    }
}

impl History {
    /// Returns the count of `source` in the current interval.
    pub(super) fn add(&mut self, cause: &str, source: &str) -> u64 {
        self.total += 1;
        self.current.count += 1;
        self.current.causes.add(cause);
        self.current.sources.add(source)
    }

    pub(super) fn advance(&mut self) {
        if self.ended.len() + 1 == INTERVALS_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(std::mem::take(&mut self.current));
    }

    pub(super) fn summary(&self) -> Incidents {
        let intervals = || self.ended.iter().chain([&self.current]);
        Incidents {
            total: self.total,
            recent: intervals().map(|interval| interval.count).collect(),
            causes: most_frequent(intervals().map(|interval| &interval.causes)),
            sources: most_frequent(intervals().map(|interval| &interval.sources)),
        }
    }
}

fn most_frequent<'a>(tallies: impl Iterator<Item = &'a Tally>) -> Vec<(String, u64)> {
    let mut sums = BTreeMap::<&str, u64>::new();
    for (text, count) in tallies.flat_map(|tally| &tally.0) {
        *sums.entry(text).or_default() += count;
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, count)| Reverse(*count));
    sums.into_iter().take(REPORTED_TEXTS_MAX).map(|(text, count)| (text.to_owned(), count)).collect()
}

impl IncidentLog {
    /// Records an incident. `cause` must name no key and no client; `source` may, and may be empty.
    #[cold]
    pub(crate) fn record(&self, kind: IncidentKind, cause: &str, source: &str) {
        self.0[kind as usize].lock().add(cause, source);
    }

    /// Records an error reply, given without its `-`, unless the application has caused it.
    pub(crate) fn record_error(&self, reply: &[u8]) {
        let Some(code) = SERVER_ERRORS.iter().find(|code| reply.starts_with(code)) else { return };
        // Only the code is kept, because a script can put data into the rest.
        self.record(IncidentKind::RequestFailed, &String::from_utf8_lossy(code.trim_ascii_end()), "");
    }

    /// Records a command if it was slow.
    pub(crate) fn record_call(
        &self,
        client: &ConnectedClient,
        command: &Command,
        took: Duration,
        args: &[&[u8]],
    ) {
        if took < Duration::from_millis(IncidentKind::SLOW_COMMAND_MS) {
            return;
        }
        let first = quorate_commands::keys(command, Args::new(args))
            .and_then(|keys| keys.first().map(|key| key.index));
        let key = first.and_then(|index| args.get(index));
        let key = key.map(|key| format!(" \"{}\"", key[..key.len().min(KEY_BYTES_MAX)].escape_ascii()));
        let name = command.full_name().to_ascii_uppercase();
        let source = format!("{name}{} from {}", key.unwrap_or_default(), client.source());
        self.record(IncidentKind::SlowCommand, &name, &source);
    }

    /// Returns the number of incidents of one kind since the node started.
    pub(crate) fn total(&self, kind: IncidentKind) -> u64 {
        self.0[kind as usize].lock().total
    }

    /// Starts the next interval.
    pub(crate) fn advance(&self) {
        for history in &self.0 {
            history.lock().advance();
        }
    }

    pub(crate) fn summary(&self) -> BTreeMap<IncidentKind, Incidents> {
        IncidentKind::ALL.into_iter().zip(self.0.iter().map(|history| history.lock().summary())).collect()
    }
}

impl ConnectedClient {
    /// Returns its host and its name. All connections of one application share them.
    pub(crate) fn source(&self) -> String {
        let host = self.origin.addr.rsplit_once(':').map_or("this process", |(host, _)| host);
        match self.name() {
            name if name.is_empty() => host.to_owned(),
            name => format!("{host} ({})", &name[..name.floor_char_boundary(NAME_BYTES_MAX)]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_errors_count_and_they_leave_the_window() {
        let log = IncidentLog::default();
        for reply in ["OOM a value", "WRONGTYPE x", "NOSCRIPT x", "BUSYGROUP x", "OOM y", "BUSY z"] {
            log.record_error(reply.as_bytes());
        }
        log.advance();
        let failed = || log.summary().remove(&IncidentKind::RequestFailed).unwrap();
        assert_eq!(
            (failed().recent, failed().causes),
            (vec![3, 0], vec![("OOM".into(), 2), ("BUSY".into(), 1)])
        );
        (1..INTERVALS_MAX).for_each(|_| log.advance());
        assert_eq!(failed(), Incidents { total: 3, recent: vec![0; INTERVALS_MAX], ..Incidents::default() });
    }

    #[test]
    fn many_sources_take_bounded_memory() {
        let log = IncidentLog::default();
        (0..1000).for_each(|n| log.record(IncidentKind::LoginFailed, "", &format!("{n}{}", "é".repeat(500))));
        let history = log.0[IncidentKind::LoginFailed as usize].lock();
        assert_eq!((history.current.count, history.current.sources.0.len()), (1000, TEXTS_MAX));
        assert!(history.current.sources.0.keys().all(|text| text.len() <= TEXT_BYTES_MAX));
    }
}
