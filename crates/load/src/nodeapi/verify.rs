//! The final verification: every node must hold all acknowledged writes, and no rejected or duplicated ones.
//!
//! Each reachable node is queried for every transfer, event and counter in the ledger. Counters are compared with a
//! baseline read before the run, so no other client may use the same prefix meanwhile.
//!
//! An unknown outcome is never a violation, and never hides one: a sum must lie between the acknowledged total and that
//! plus the unknown total.

use std::io;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::ledger::{Event, Ledger, Outcome, Sum, VIOLATIONS_MAX};
use super::operations::{KeyNames, TENANTS};
use super::transfers::event_prefix;
use crate::connection::{Connection, Replies, Target};

/// Ledger items that are queried per batch.
const CHUNK: usize = 200;
/// Time for a node to accept a connection, and to reply without errors.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const NODE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The counters before the run.
#[derive(Debug, Default, Clone)]
pub(crate) struct Baseline {
    sequence: u64,
    event_sequence: u64,
    events: u64,
    usage: Vec<u64>,
}

/// The comparison results for one kind of write.
#[derive(Debug, Default, Clone, Copy, Serialize)]
pub(crate) struct Compared {
    pub(crate) acknowledged: u64,
    pub(crate) refused: u64,
    pub(crate) unknown: u64,
    /// Writes of unknown outcome that took effect.
    pub(crate) unknown_done: u64,
    /// Acknowledged, but missing on at least one node.
    pub(crate) lost: u64,
    /// Duplicated, or present although rejected.
    pub(crate) too_many: u64,
}

/// The result of the verification.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Verified {
    /// The addresses that were fully checked.
    #[serde(rename = "asked")]
    pub(crate) checked: Vec<String>,
    /// The addresses that could not be checked, with the reason.
    #[serde(rename = "silent")]
    pub(crate) unchecked: Vec<String>,
    pub(crate) creates: Compared,
    pub(crate) files: Compared,
    pub(crate) events: Compared,
    /// Counter increments.
    pub(crate) steps: Compared,
    /// The number of violations.
    pub(crate) wrong_count: u64,
    /// Descriptions of the first violations.
    pub(crate) wrong: Vec<String>,
}

impl Compared {
    /// Counts the increments of a sum, which has grown from `base` to `found`.
    fn record_sum(&mut self, found: u64, base: u64, sum: Sum) {
        let least = base + sum.acknowledged;
        self.acknowledged += sum.acknowledged;
        self.unknown += sum.unknown;
        self.lost += least.saturating_sub(found);
        self.too_many += found.saturating_sub(least + sum.unknown);
        self.unknown_done += found.saturating_sub(least).min(sum.unknown);
    }

    /// Counts one item, given each write's outcome and whether it is present. Returns the violation, if any.
    fn record(&mut self, parts: &[(Outcome, bool)]) -> Option<&'static str> {
        let any = |outcome: Outcome, there: bool| parts.contains(&(outcome, there));
        let (lost, denied) = (any(Outcome::Acknowledged, false), any(Outcome::Rejected, true));
        if any(Outcome::Unknown, true) || any(Outcome::Unknown, false) {
            self.unknown += 1;
            self.unknown_done += u64::from(any(Outcome::Unknown, true));
        } else if any(Outcome::Rejected, true) || any(Outcome::Rejected, false) {
            self.refused += 1;
        } else {
            self.acknowledged += 1;
        }
        self.lost += u64::from(lost);
        self.too_many += u64::from(denied);
        match (lost, denied) {
            (true, _) => Some("was acknowledged but is missing or incomplete"),
            (_, true) => Some("was rejected but is present"),
            _ => None,
        }
    }
}

impl Verified {
    fn record_violation(&mut self, what: String) {
        self.wrong_count += 1;
        if self.wrong.len() < VIOLATIONS_MAX {
            self.wrong.push(what);
        }
    }

    /// Returns whether at least one node was checked and no violation was found.
    pub(crate) fn is_valid(&self) -> bool {
        self.wrong_count == 0 && !self.checked.is_empty()
    }
}

impl Baseline {
    /// Reads the counters before anything is written.
    pub(crate) async fn read(target: &Target, prefix: &str, connection: &mut Connection) -> io::Result<Self> {
        let mut reader = RetryingReader { connection, target, deadline: Instant::now() + NODE_TIMEOUT };
        reader.read_counters(prefix).await
    }
}

/// Compares the ledger with every node.
pub(crate) async fn verify(
    target: &Target,
    prefix: &str,
    label: &str,
    base: &Baseline,
    mut ledger: Ledger,
) -> Verified {
    let mut result = Verified {
        wrong_count: ledger.violation_count,
        wrong: std::mem::take(&mut ledger.violations),
        ..Verified::default()
    };
    let twice = ledger.sequence.duplicates() + ledger.event_sequence.duplicates();
    if twice > 0 {
        result.steps.too_many += twice;
        result.record_violation(format!("{twice} counter values were returned more than once"));
    }
    for address in &target.addresses {
        let mut node = Node { address, prefix, label, base, ledger: &ledger, found: Verified::default() };
        match node.compare(target).await {
            Ok(()) => {
                let found = node.found;
                result.checked.push(address.clone());
                for (to, from) in [
                    (&mut result.creates, found.creates),
                    (&mut result.files, found.files),
                    (&mut result.events, found.events),
                    (&mut result.steps, found.steps),
                ] {
                    *to = Compared {
                        lost: to.lost.max(from.lost),
                        too_many: to.too_many.max(from.too_many),
                        unknown_done: to.unknown_done.max(from.unknown_done),
                        ..from
                    };
                }
                result.wrong_count += found.wrong_count;
                result.wrong.extend(found.wrong);
            }
            Err(error) => result.unchecked.push(format!("{address}: {error}")),
        }
    }
    result.wrong.truncate(VIOLATIONS_MAX);
    result
}

/// A connection that retries reads until they succeed.
struct RetryingReader<'a> {
    connection: &'a mut Connection,
    target: &'a Target,
    deadline: Instant,
}

impl RetryingReader<'_> {
    /// Returns the replies to `requests`. Retries after error replies, since the node may be unable to serve for now.
    async fn read(&mut self, requests: &[Vec<String>]) -> io::Result<Replies> {
        loop {
            for args in requests {
                self.connection.codec().queue(args);
            }
            let replies = self.connection.exchange(requests.len(), self.target.timeout).await?;
            match replies.check() {
                Err(_) if Instant::now() < self.deadline => sleep(RETRY_BACKOFF).await,
                result => return result.map(|()| replies),
            }
        }
    }

    async fn read_counters(&mut self, prefix: &str) -> io::Result<Baseline> {
        let keys = KeyNames(prefix);
        let mut requests = vec![
            args(&["GET", &keys.sequence()]),
            args(&["GET", &keys.event_sequence()]),
            args(&["ZCARD", &keys.events()]),
        ];
        requests.extend((0..TENANTS).map(|tenant| args(&["HGET", &keys.usage(tenant), "bytes"])));
        let replies = self.read(&requests).await?;
        let mut numbers = replies.iter().map(|reply| reply.integer().unwrap_or(0));
        let mut next = || numbers.next().unwrap_or(0);
        let (sequence, event_sequence, events) = (next(), next(), next());
        Ok(Baseline { sequence, event_sequence, events, usage: (0..TENANTS).map(|_| next()).collect() })
    }
}

fn args(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

/// The verification of one node.
struct Node<'a> {
    address: &'a str,
    prefix: &'a str,
    label: &'a str,
    base: &'a Baseline,
    ledger: &'a Ledger,
    found: Verified,
}

impl Node<'_> {
    async fn compare(&mut self, target: &Target) -> io::Result<()> {
        let begun = Instant::now();
        let mut connection = loop {
            match Connection::open(target, self.address).await {
                Ok(connection) => break connection,
                Err(error) if begun.elapsed() >= CONNECT_TIMEOUT => return Err(error),
                Err(_) => sleep(RETRY_BACKOFF).await,
            }
        };
        let deadline = Instant::now() + NODE_TIMEOUT;
        let mut reader = RetryingReader { connection: &mut connection, target, deadline };
        self.counters(&mut reader).await?;
        self.events(&mut reader).await?;
        self.transfers(&mut reader).await
    }

    fn record_violation(&mut self, what: &str) {
        let what = format!("{}: {what}", self.address);
        self.found.record_violation(what);
    }

    /// Compares a sum with its allowed range. Returns the excess.
    fn check_sum(&mut self, what: &str, found: u64, base: u64, sum: Sum) -> u64 {
        let least = base + sum.acknowledged;
        let most = least + sum.unknown;
        if found < least || found > most {
            let expected = if least == most { least.to_string() } else { format!("{least} to {most}") };
            self.record_violation(&format!("{what} is {found}, expected {expected}"));
        }
        found.saturating_sub(most)
    }

    async fn counters(&mut self, reader: &mut RetryingReader<'_>) -> io::Result<()> {
        let now = reader.read_counters(self.prefix).await?;
        let ledger = self.ledger;
        let sums = [
            ("the change counter", now.sequence, self.base.sequence, &ledger.sequence),
            ("the event counter", now.event_sequence, self.base.event_sequence, &ledger.event_sequence),
        ];
        for (what, found, base, counter) in sums {
            self.check_sum(what, found, base, counter.sum);
            self.found.steps.record_sum(found, base, counter.sum);
            if found < counter.highest {
                self.record_violation(&format!("{what} is {found}, but was {} earlier", counter.highest));
            }
        }
        let mut listed = Sum::default();
        for event in &ledger.events {
            listed.record(event.listed, 1);
        }
        let too_many = self.check_sum("the length of the event list", now.events, self.base.events, listed);
        self.found.events.too_many += too_many;
        for (tenant, sum) in ledger.usage.iter().enumerate() {
            let what = format!("the usage of tenant {tenant}");
            self.check_sum(&what, now.usage[tenant], self.base.usage[tenant], *sum);
        }
        Ok(())
    }

    async fn events(&mut self, reader: &mut RetryingReader<'_>) -> io::Result<()> {
        let keys = KeyNames(self.prefix);
        for chunk in self.ledger.events.chunks(CHUNK) {
            let mut requests = Vec::with_capacity(2 * chunk.len());
            for Event { number, .. } in chunk {
                let mark = event_prefix(self.label, *number);
                let end = (mark.len() - 1).to_string();
                requests.push(args(&["GETRANGE", &keys.event(*number), "0", &end]));
                requests.push(args(&["ZSCORE", &keys.events(), &number.to_string()]));
            }
            let replies = reader.read(&requests).await?;
            for (i, event) in chunk.iter().enumerate() {
                let mark = event_prefix(self.label, event.number);
                let text = replies.get(2 * i).string() == Some(mark.as_bytes());
                let listed = replies.get(2 * i + 1).integer() == Some(event.number);
                let parts = [(event.text, text), (event.listed, listed)];
                if let Some(wrong) = self.found.events.record(&parts) {
                    let number = event.number;
                    self.record_violation(&format!(
                        "event {number} {wrong} (text present: {text}, listed: {listed})"
                    ));
                }
            }
        }
        Ok(())
    }

    async fn transfers(&mut self, reader: &mut RetryingReader<'_>) -> io::Result<()> {
        let keys = KeyNames(self.prefix);
        let ledger = self.ledger;
        for chunk in ledger.transfers.chunks(CHUNK) {
            let mut requests = Vec::with_capacity(5 * chunk.len());
            for transfer in chunk {
                let id = format!("{}.{}", self.label, transfer.id);
                requests.push(args(&["HGET", &keys.transfer(&id), "id"]));
                requests.push(args(&["ZSCORE", &keys.by_change(), &id]));
                requests.push(args(&["ZSCORE", &keys.of_tenant(transfer.tenant), &id]));
                requests.push(args(&["LLEN", &keys.files(&id)]));
                requests.push(args(&["HGET", &keys.transfer(&id), "files_completed"]));
            }
            let replies = reader.read(&requests).await?;
            for (i, transfer) in chunk.iter().enumerate() {
                let reply = |part: usize| replies.get(5 * i + part);
                let id = format!("{}.{}", self.label, transfer.id);
                let found =
                    [reply(0).string() == Some(id.as_bytes()), !reply(1).is_null(), !reply(2).is_null()];
                let parts: Vec<_> = transfer.outcomes.into_iter().zip(found).collect();
                if let Some(wrong) = self.found.creates.record(&parts) {
                    self.record_violation(&format!(
                        "transfer {id} {wrong} (hash, changes, tenant: {found:?})"
                    ));
                }
                let files = reply(3).integer().unwrap_or(0);
                self.check_sum(&format!("the file list of transfer {id}"), files, 0, transfer.files);
                self.found.files.record_sum(files, 0, transfer.files);
                let count = reply(4).integer().unwrap_or(0);
                self.check_sum(
                    &format!("the file count of transfer {id}"),
                    count,
                    0,
                    transfer.files_completed,
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome and presence of each write, and the expected counts.
    type Case = (&'static [(Outcome, bool)], [u64; 6]);

    #[test]
    fn an_unknown_outcome_neither_causes_nor_hides_a_violation() {
        use Outcome::{Acknowledged, Rejected, Unknown};
        let cases: &[Case] = &[
            (&[(Acknowledged, true), (Acknowledged, true)], [1, 0, 0, 0, 0, 0]),
            (&[(Acknowledged, true), (Acknowledged, false)], [1, 0, 0, 0, 1, 0]),
            (&[(Rejected, false), (Acknowledged, true)], [0, 1, 0, 0, 0, 0]),
            (&[(Rejected, true), (Acknowledged, true)], [0, 1, 0, 0, 0, 1]),
            (&[(Unknown, false), (Unknown, false)], [0, 0, 1, 0, 0, 0]),
            (&[(Unknown, true), (Acknowledged, false)], [0, 0, 1, 1, 1, 0]),
        ];
        for (parts, expected) in cases {
            let mut found = Compared::default();
            let wrong = found.record(parts);
            let Compared { acknowledged, refused, unknown, unknown_done, lost, too_many } = found;
            assert_eq!(
                [acknowledged, refused, unknown, unknown_done, lost, too_many],
                *expected,
                "{parts:?}"
            );
            assert_eq!(wrong.is_some(), lost + too_many > 0, "{parts:?}");
        }
    }
}
