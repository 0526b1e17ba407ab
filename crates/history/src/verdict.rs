//! The result of checking a history.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{History, Outcome, PowerCuts};

/// The number of anomalies of each kind that are described. All are counted.
const DESCRIBED_MAX: usize = 10;

/// The kind of an anomaly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AnomalyKind {
    /// No order of a key's operations explains the replies: a stale read, or a lost or repeated write.
    NotLinearizable,
    /// A read that contradicts another, or that no order of appends explains.
    IncompatibleOrder,
    /// A list contains the same element twice.
    Duplicate,
    /// A value was read but never written.
    NeverWritten,
    /// G1a: a rejected write was read.
    AbortedRead,
    /// G1b: only part of a transaction's writes was read.
    IntermediateRead,
    /// A cycle of write-write dependencies.
    G0,
    /// A cycle of write-write and write-read dependencies.
    G1c,
    /// A cycle with one anti-dependency: read skew, a lost update or a stale read.
    GSingle,
    /// A cycle with several anti-dependencies: write skew.
    G2,
    /// An acknowledged element was never delivered.
    Lost,
    /// An element was delivered twice.
    HandedOutTwice,
    /// An element was overtaken by a later one.
    OutOfOrder,
    /// A key or a lock expired before its TTL.
    Early,
    /// A key or a lock existed long after its TTL, or reappeared.
    Late,
    /// Two clients held a lock at the same time.
    HeldByTwo,
    /// A write without a reply took effect after its bound.
    LateWrite,
    /// A power cut lost a write, but kept a later one.
    LossNotSuffix,
    /// The writes that a power cut lost span more time than the bound allows.
    LossTooLong,
    /// No loss report covers the writes that a power cut lost.
    LossUnreported,
    /// A request succeeded although its password, its login or its permission had been revoked.
    RevokedAccess,
    /// A request was denied although it had the permission.
    WrongDenial,
}

/// Behaviour that no correct store shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    /// The kind of anomaly.
    pub kind: AnomalyKind,
    /// The key, queue, stream or channel concerned.
    pub about: String,
    /// A one-sentence description.
    pub text: String,
    /// The history indexes of the operations that prove it, in ascending order.
    pub operations: Vec<usize>,
}

/// A key whose check exceeded the search limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undecided {
    /// The key.
    pub about: String,
    /// The number of operations on it.
    pub operations: usize,
}

/// The result of checking a history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The number of successful operations.
    pub answered: usize,
    /// The number of rejected operations.
    pub refused: usize,
    /// The number of operations of unknown outcome.
    pub unknown: usize,
    /// The number of anomalies of each kind.
    pub counts: BTreeMap<AnomalyKind, usize>,
    /// The first few anomalies of each kind.
    pub anomalies: Vec<Anomaly>,
    /// The keys that could not be checked.
    pub undecided: Vec<Undecided>,
    /// The power cuts and their effects, if the history has the workload that measures them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_cuts: Option<PowerCuts>,
}

/// Reports the anomalies of one key, queue, lock, stream or channel.
pub(crate) struct Subject<'a> {
    name: &'a str,
    verdict: &'a mut Verdict,
}

impl Subject<'_> {
    pub(crate) fn report(&mut self, kind: AnomalyKind, text: impl fmt::Display, operations: &[usize]) {
        self.verdict.add(kind, self.name, format!("{}: {text}", self.name), operations);
    }
}

impl Verdict {
    pub(crate) fn about<'a>(&'a mut self, name: &'a str) -> Subject<'a> {
        Subject { name, verdict: self }
    }
    pub(crate) fn of(history: &History) -> Self {
        let mut verdict = Self::default();
        for operation in &history.operations {
            match operation.outcome {
                Outcome::Answered(..) => verdict.answered += 1,
                Outcome::Refused(..) => verdict.refused += 1,
                Outcome::Unknown(_) => verdict.unknown += 1,
            }
        }
        verdict
    }

    /// Returns whether no anomaly was found.
    pub fn is_valid(&self) -> bool {
        self.counts.is_empty()
    }

    /// Returns whether the next anomaly of this kind would be described.
    pub(crate) fn describes(&self, kind: AnomalyKind) -> bool {
        self.counts.get(&kind).is_none_or(|count| *count < DESCRIBED_MAX)
    }

    pub(crate) fn add(
        &mut self,
        kind: AnomalyKind,
        about: &str,
        text: impl Into<String>,
        operations: &[usize],
    ) {
        if self.describes(kind) {
            let mut operations = operations.to_vec();
            operations.sort_unstable();
            operations.dedup();
            self.anomalies.push(Anomaly { kind, about: about.to_owned(), text: text.into(), operations });
        }
        *self.counts.entry(kind).or_default() += 1;
    }

    /// Returns a human-readable report, with the operations of each anomaly.
    pub fn describe(&self, history: &History) -> String {
        let mut text = self.to_string();
        for anomaly in &self.anomalies {
            text.push_str(&format!("\n{}: {}\n", anomaly.kind, anomaly.text));
            let mut shown: Vec<_> =
                anomaly.operations.iter().filter_map(|index| history.operations.get(*index)).collect();
            shown.sort_by_key(|operation| operation.called);
            for operation in shown {
                text.push_str(&format!("  {operation}\n"));
            }
        }
        text
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { answered, refused, unknown, .. } = self;
        let all = answered + refused + unknown;
        writeln!(
            f,
            "{all} operations: {answered} succeeded, {refused} rejected, {unknown} of unknown outcome"
        )?;
        if let Some(power_cuts) = &self.power_cuts {
            writeln!(f, "{power_cuts}")?;
        }
        for undecided in &self.undecided {
            writeln!(
                f,
                "not checked (search limit reached): {} ({} operations)",
                undecided.about, undecided.operations
            )?;
        }
        if self.is_valid() {
            return writeln!(f, "no anomaly");
        }
        for (kind, count) in &self.counts {
            writeln!(f, "{count} × {kind}")?;
        }
        Ok(())
    }
}

impl fmt::Display for AnomalyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotLinearizable => "not linearizable",
            Self::IncompatibleOrder => "incompatible read orders",
            Self::Duplicate => "duplicate list element",
            Self::NeverWritten => "read of a value that was never written",
            Self::AbortedRead => "aborted read (G1a)",
            Self::IntermediateRead => "intermediate read (G1b)",
            Self::G0 => "write cycle (G0)",
            Self::G1c => "circular information flow (G1c)",
            Self::GSingle => "single anti-dependency cycle (G-single)",
            Self::G2 => "anti-dependency cycle (G2)",
            Self::Lost => "lost",
            Self::HandedOutTwice => "delivered twice",
            Self::OutOfOrder => "out of order",
            Self::Early => "expired early",
            Self::Late => "expired late",
            Self::HeldByTwo => "lock held by two clients",
            Self::LateWrite => "write after its bound",
            Self::LossNotSuffix => "loss that is not a suffix",
            Self::LossTooLong => "loss beyond the bound",
            Self::LossUnreported => "unreported loss",
            Self::RevokedAccess => "access after its revocation",
            Self::WrongDenial => "denial of a granted permission",
        })
    }
}
