//! What the checkers say.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{History, Outcome};

/// Of each kind so many anomalies are described; all are counted.
const DESCRIBED_MAX: usize = 10;

/// What kind of fault of the store shows in an anomaly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AnomalyKind {
    /// No order of the operations on a key explains the replies: a stale read, a lost write, one done twice.
    NotLinearizable,
    /// A read that contradicts another, or that no order of appends explains.
    IncompatibleOrder,
    /// The same element twice in a list.
    Duplicate,
    /// What nobody wrote was seen.
    NeverWritten,
    /// G1a: what was refused was seen.
    AbortedRead,
    /// G1b: a transaction was seen half done.
    IntermediateRead,
    /// Transactions whose writes are in a circle.
    G0,
    /// Transactions that saw each other's writes in a circle.
    G1c,
    /// A circle with one read that misses a write: read skew, a lost update, a stale read.
    GSingle,
    /// A circle with several reads that miss writes: write skew.
    G2,
    /// An element that was acknowledged, and that nobody got.
    Lost,
    /// An element that was handed out twice.
    HandedOutTwice,
    /// An element that was overtaken by a later one.
    OutOfOrder,
    /// A key gone before its time, or a lock that a second one got.
    Early,
    /// A key that was there long after its time, or again.
    Late,
    /// A lock that two had at a time.
    HeldByTwo,
}

/// Something that no correct store answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    /// Its kind.
    pub kind: AnomalyKind,
    /// Which key, queue, stream or channel.
    pub about: String,
    /// What is wrong, in a sentence.
    pub text: String,
    /// The operations that show it, by their place in the history, in the order of their calls.
    pub operations: Vec<usize>,
}

/// A part of a history that took too long to judge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undecided {
    /// Which key.
    pub about: String,
    /// How many operations on it.
    pub operations: usize,
}

/// What the checkers say of a history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// How many operations were answered.
    pub answered: usize,
    /// How many were refused.
    pub refused: usize,
    /// How many have an unknown outcome.
    pub unknown: usize,
    /// How many anomalies there are of each kind.
    pub counts: BTreeMap<AnomalyKind, usize>,
    /// The first of each kind.
    pub anomalies: Vec<Anomaly>,
    /// What could not be judged.
    pub undecided: Vec<Undecided>,
}

impl Verdict {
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

    /// Whether no anomaly was found.
    pub fn is_valid(&self) -> bool {
        self.counts.is_empty()
    }

    /// Whether another one of this kind would be described.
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

    /// The verdict for people, with the operations behind each anomaly.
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
        })
    }
}
