//! What a history is made of.
//!
//! Times are microseconds since the history began.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What clients asked and were answered, and what was done to the servers meanwhile.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// What it is the history of, for people.
    pub title: String,
    /// The names of the servers that [`Operation::server`] counts.
    pub servers: Vec<String>,
    /// In any order.
    pub operations: Vec<Operation>,
    /// In the order of their beginnings.
    pub faults: Vec<Fault>,
}

/// Something that was done to the servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// What it was, for people.
    pub name: String,
    /// When it began.
    pub from: u64,
    /// When it was over.
    pub to: u64,
    /// Whether servers did not come back by themselves afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
}

/// One request, or one transaction, and what came of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Who asked. A client asks one thing after the other.
    pub client: u32,
    /// On which connection; no two connections of a history have the same number.
    pub connection: u32,
    /// Which server was asked.
    pub server: u32,
    /// When it was asked.
    pub called: u64,
    /// What was asked.
    pub action: Action,
    /// What came of it.
    pub outcome: Outcome,
}

/// What came of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// When the reply was there, and the reply.
    Answered(u64, Reply),
    /// When an error reply was there, and its text: the operation never takes effect.
    Refused(u64, String),
    /// When the client gave up: the operation may take effect at any time, or never.
    Unknown(u64),
}

/// A reply, as all versions of the protocol have it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Reply {
    /// Nothing.
    Nil,
    /// A number.
    Integer(i64),
    /// A string or a status, such as `OK`.
    Text(String),
    /// Several.
    List(Vec<Reply>),
}

/// What was asked. Each group has its own checker, and a name is used by one group alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Something of one key that is independent of all others: linearizable.
    Key {
        /// The key.
        key: String,
        /// What of it.
        ask: KeyOp,
    },
    /// Appends to and reads of lists, as one: strictly serialisable. The reply holds one for each step.
    Transaction(Vec<Step>),
    /// Elements put into a queue, first in, first out. The reply is of no interest.
    Push {
        /// The queue.
        queue: String,
        /// In their order.
        elements: Vec<String>,
    },
    /// The oldest element taken out of a queue; nothing if there is none.
    Pop {
        /// The queue.
        queue: String,
        /// Whether it waits for one. What such a client was given goes back if nobody knows that the reply has arrived.
        waits: bool,
    },
    /// A value that lives for a time. Each key is set once.
    Lend {
        /// The key.
        key: String,
        /// Its time in milliseconds.
        ttl_ms: u64,
    },
    /// Whether such a key is there: any text, or nothing.
    Look {
        /// The key.
        key: String,
    },
    /// A lock taken if nobody has it: `OK`, or nothing.
    Acquire {
        /// The lock.
        lock: String,
        /// Who has it then.
        token: String,
        /// How long, in milliseconds.
        ttl_ms: u64,
    },
    /// A lock given back, if it is still that of the token: 1, or 0.
    Release {
        /// The lock.
        lock: String,
        /// Who had it.
        token: String,
    },
    /// An entry added to a stream. The reply is its id.
    Add {
        /// The stream.
        stream: String,
        /// What it holds.
        value: String,
    },
    /// New entries for a consumer of a group. The reply lists pairs of id and value.
    Deliver {
        /// The stream.
        stream: String,
        /// The group.
        group: String,
        /// Whether it waits for some, as `Pop` does.
        waits: bool,
    },
    /// Entries of others taken over. The reply is like that of `Deliver`.
    Claim {
        /// The stream.
        stream: String,
        /// The group.
        group: String,
    },
    /// An entry confirmed: 1, or 0.
    Confirm {
        /// The stream.
        stream: String,
        /// The group.
        group: String,
        /// Its id.
        id: String,
    },
    /// The ids of all entries that the group has given out and nobody has confirmed.
    Pending {
        /// The stream.
        stream: String,
        /// The group.
        group: String,
    },
    /// All entries of a stream: pairs of id and value.
    Entries {
        /// The stream.
        stream: String,
    },
    /// A message sent.
    Publish {
        /// The channel.
        channel: String,
        /// The message.
        message: String,
    },
    /// Messages sent as one, in their order.
    Announce {
        /// The channel.
        channel: String,
        /// In their order.
        messages: Vec<String>,
    },
    /// A subscription that begins. It ends with its connection.
    Subscribe {
        /// The channel.
        channel: String,
    },
    /// A message that has arrived: called and answered when it did. The reply is the message.
    Receive {
        /// The channel.
        channel: String,
    },
}

/// What is asked of one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyOp {
    /// `GET`
    Get,
    /// `SET`
    Set(String),
    /// `GETSET`
    Swap(String),
    /// Sets the second value if the key holds the first, or nothing if that is none: 1, or 0.
    Compare(Option<String>, String),
    /// `INCRBY`
    Increment(i64),
    /// `APPEND`
    Append(String),
    /// `DEL`
    Delete,
    /// `SADD` of one member
    Join(String),
    /// `SREM` of one member
    Leave(String),
    /// `SMEMBERS`, in any order
    Members,
    /// `HSET` of one field
    PutField(String, String),
    /// `HDEL` of one field
    DropField(String),
    /// `HINCRBY`
    IncrementField(String, i64),
    /// `HGETALL`: fields and values in turn, in any order
    Fields,
    /// `ZADD` of one member, whole scores
    Score(String, i64),
    /// `ZINCRBY`
    Raise(String, i64),
    /// `ZREM` of one member
    Unscore(String),
    /// `ZPOPMIN`: member and score, or an empty list
    PopLowest,
    /// `ZRANGE … WITHSCORES` of all: members and scores in turn
    Ranking,
}

/// A part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// An element put at the end of a list. The reply is of no interest.
    Append(String, String),
    /// All elements of a list.
    Read(String),
}

impl Operation {
    /// When it was surely over: never, if its outcome is unknown.
    pub fn completed(&self) -> u64 {
        match &self.outcome {
            Outcome::Answered(at, _) | Outcome::Refused(at, _) => *at,
            Outcome::Unknown(_) => u64::MAX,
        }
    }

    /// When the client went on.
    pub fn returned(&self) -> u64 {
        match &self.outcome {
            Outcome::Answered(at, _) | Outcome::Refused(at, _) | Outcome::Unknown(at) => *at,
        }
    }

    /// The reply, if there was one and it was no error.
    pub fn reply(&self) -> Option<&Reply> {
        match &self.outcome {
            Outcome::Answered(_, reply) => Some(reply),
            _ => None,
        }
    }

    /// Whether an error reply said that it never takes effect.
    pub fn is_rejected(&self) -> bool {
        matches!(self.outcome, Outcome::Refused(..))
    }
}

impl Reply {
    /// A text.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    /// The text, if it is one.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The parts of a list; none of anything else.
    pub fn parts(&self) -> &[Reply] {
        match self {
            Self::List(parts) => parts,
            _ => &[],
        }
    }
}

/// How much of a long reply people are shown.
const SHOWN_MAX: usize = 24;

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nothing"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Text(text) => f.write_str(text),
            Self::List(parts) => {
                let skipped = parts.len().saturating_sub(SHOWN_MAX);
                f.write_str(if skipped > 0 { "[… " } else { "[" })?;
                for (i, part) in parts[skipped..].iter().enumerate() {
                    write!(f, "{}{part}", if i > 0 { " " } else { "" })?;
                }
                f.write_str("]")
            }
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key { key, ask } => write!(f, "{key}: {ask}"),
            Self::Transaction(steps) => {
                for (i, step) in steps.iter().enumerate() {
                    f.write_str(if i > 0 { "; " } else { "" })?;
                    match step {
                        Step::Append(key, element) => write!(f, "append {element} to {key}")?,
                        Step::Read(key) => write!(f, "read {key}")?,
                    }
                }
                Ok(())
            }
            Self::Push { queue, elements } => write!(f, "{queue}: push {}", elements.join(" ")),
            Self::Pop { queue, .. } => write!(f, "{queue}: pop"),
            Self::Lend { key, ttl_ms } => write!(f, "{key}: set with TTL {ttl_ms} ms"),
            Self::Look { key } => write!(f, "{key}: read"),
            Self::Acquire { lock, token, ttl_ms } => write!(f, "{lock}: acquire as {token} for {ttl_ms} ms"),
            Self::Release { lock, token } => write!(f, "{lock}: release as {token}"),
            Self::Add { stream, value } => write!(f, "{stream}: add {value}"),
            Self::Deliver { stream, group, .. } => write!(f, "{stream}: read new entries in group {group}"),
            Self::Claim { stream, group } => write!(f, "{stream}: claim in group {group}"),
            Self::Confirm { stream, group, id } => write!(f, "{stream}: acknowledge {id} in group {group}"),
            Self::Pending { stream, group } => write!(f, "{stream}: list pending entries in group {group}"),
            Self::Entries { stream } => write!(f, "{stream}: read all entries"),
            Self::Publish { channel, message } => write!(f, "{channel}: publish {message}"),
            Self::Announce { channel, messages } => write!(f, "{channel}: publish {}", messages.join(" ")),
            Self::Subscribe { channel } => write!(f, "{channel}: subscribe"),
            Self::Receive { channel } => write!(f, "{channel}: receive"),
        }
    }
}

impl fmt::Display for KeyOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get => f.write_str("get"),
            Self::Set(value) => write!(f, "set {value}"),
            Self::Swap(value) => write!(f, "swap for {value}"),
            Self::Compare(old, new) => {
                write!(f, "set {new} if it is {}", old.as_deref().unwrap_or("nothing"))
            }
            Self::Increment(by) => write!(f, "increment by {by}"),
            Self::Append(tail) => write!(f, "append {tail}"),
            Self::Delete => f.write_str("delete"),
            Self::Join(member) => write!(f, "add member {member}"),
            Self::Leave(member) => write!(f, "remove member {member}"),
            Self::Members => f.write_str("members"),
            Self::PutField(field, value) => write!(f, "set field {field} to {value}"),
            Self::DropField(field) => write!(f, "delete field {field}"),
            Self::IncrementField(field, by) => write!(f, "increment field {field} by {by}"),
            Self::Fields => f.write_str("fields"),
            Self::Score(member, score) => write!(f, "score {member} {score}"),
            Self::Raise(member, by) => write!(f, "increment score of {member} by {by}"),
            Self::Unscore(member) => write!(f, "remove sorted set member {member}"),
            Self::PopLowest => f.write_str("pop lowest"),
            Self::Ranking => f.write_str("ranking"),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |micros: u64| micros as f64 / 1e6;
        write!(f, "{:.6}–", seconds(self.called))?;
        match &self.outcome {
            Outcome::Answered(at, _) | Outcome::Refused(at, _) => write!(f, "{:.6}", seconds(*at))?,
            Outcome::Unknown(_) => f.write_str("?")?,
        }
        write!(f, " client {} on server {}, {} → ", self.client, self.server, self.action)?;
        match &self.outcome {
            Outcome::Answered(_, reply) => write!(f, "{reply}"),
            Outcome::Refused(_, error) => write!(f, "rejected: {error}"),
            Outcome::Unknown(_) => f.write_str("no reply"),
        }
    }
}
