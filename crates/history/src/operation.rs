//! The types that make up a history. Times are microseconds since the history began.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The clients' operations, and the faults that were injected meanwhile.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// A human-readable description.
    pub title: String,
    /// The server names, indexed by [`Operation::server`].
    pub servers: Vec<String>,
    /// In any order.
    pub operations: Vec<Operation>,
    /// In order of their start.
    pub faults: Vec<Fault>,
}

/// An injected fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// A human-readable description.
    pub name: String,
    /// The start time.
    pub from: u64,
    /// The end time.
    pub to: u64,
    /// Whether the servers failed to recover afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
}

/// One request or transaction, and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client. Each client performs one operation at a time.
    pub client: u32,
    /// The connection, unique within the history.
    pub connection: u32,
    /// The server that received the request.
    pub server: u32,
    /// The time of the call.
    pub called: u64,
    /// The request.
    pub action: Action,
    /// The outcome.
    pub outcome: Outcome,
}

/// The outcome of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The time of the reply, and the reply.
    Answered(u64, Reply),
    /// The time and text of an error reply. The operation never takes effect.
    Refused(u64, String),
    /// The time at which the client gave up. The operation may take effect at any time, or never.
    Unknown(u64),
}

/// A reply, independent of the protocol version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Reply {
    /// A null.
    Nil,
    /// An integer.
    Integer(i64),
    /// A string or a status, such as `OK`.
    Text(String),
    /// An array.
    List(Vec<Reply>),
}

/// A request. Each group of variants has its own checker, and no key name is shared between groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// An operation on one independent key. Must be linearizable.
    Key {
        /// The key.
        key: String,
        /// The operation.
        #[serde(rename = "ask")]
        op: KeyOp,
    },
    /// Atomic appends to and reads of lists. Must be strictly serialisable. The reply has one part per step.
    Transaction(Vec<Step>),
    /// Pushes elements to a FIFO queue. The reply is ignored.
    Push {
        /// The queue.
        queue: String,
        /// The elements, in order.
        elements: Vec<String>,
    },
    /// Pops the oldest element of a queue. The reply is nil if the queue is empty.
    Pop {
        /// The queue.
        queue: String,
        /// Whether the pop blocks. Its element is put back if the store does not learn that the reply arrived.
        waits: bool,
    },
    /// Sets a key with a TTL. Each key is set once.
    Lend {
        /// The key.
        key: String,
        /// The TTL in milliseconds.
        ttl_ms: u64,
    },
    /// Reads a key with a TTL. The reply is any string, or nil.
    Look {
        /// The key.
        key: String,
    },
    /// Acquires a lock if it is free. The reply is `OK`, or nil.
    Acquire {
        /// The lock.
        lock: String,
        /// The holder's token.
        token: String,
        /// The TTL in milliseconds.
        ttl_ms: u64,
    },
    /// Releases a lock if the token still holds it. The reply is 1, or 0.
    Release {
        /// The lock.
        lock: String,
        /// The holder's token.
        token: String,
    },
    /// Adds an entry to a stream (`XADD`). The reply is its id.
    Add {
        /// The stream.
        stream: String,
        /// The entry's value.
        value: String,
    },
    /// Reads new entries in a consumer group (`XREADGROUP`). The reply lists pairs of id and value.
    Deliver {
        /// The stream.
        stream: String,
        /// The group.
        group: String,
        /// Whether the read blocks, like a blocking `Pop`.
        waits: bool,
    },
    /// Claims other consumers' entries (`XAUTOCLAIM`). The reply is like that of `Deliver`.
    Claim {
        /// The stream.
        stream: String,
        /// The group.
        group: String,
    },
    /// Acknowledges an entry (`XACK`). The reply is 1, or 0.
    Confirm {
        /// The stream.
        stream: String,
        /// The group.
        group: String,
        /// The entry's id.
        id: String,
    },
    /// Lists the ids of the group's delivered but unacknowledged entries (`XPENDING`).
    Pending {
        /// The stream.
        stream: String,
        /// The group.
        group: String,
    },
    /// Reads all entries of a stream (`XRANGE`), as pairs of id and value.
    Entries {
        /// The stream.
        stream: String,
    },
    /// Publishes a message.
    Publish {
        /// The channel.
        channel: String,
        /// The message.
        message: String,
    },
    /// Publishes several messages in one transaction.
    Announce {
        /// The channel.
        channel: String,
        /// The messages, in order.
        messages: Vec<String>,
    },
    /// Subscribes to a channel until the connection closes.
    Subscribe {
        /// The channel.
        channel: String,
    },
    /// The arrival of a message. The call and reply times are the arrival time, and the reply is the message.
    Receive {
        /// The channel.
        channel: String,
    },
    /// Appends to the one list whose end a power cut may lose. The reply has two integers: the element's position,
    /// counted from 1, and the cluster time of the write in milliseconds.
    Append {
        /// The list.
        list: String,
        /// The element.
        element: String,
    },
    /// Reads all elements of the list of `Append`, after the last fault.
    ReadAppends {
        /// The list.
        list: String,
    },
    /// Queries the latest loss report. The reply has two cluster times in milliseconds: the time from which writes may
    /// be missing, and the time of the report. Both are 0 if there is no report.
    LossReport,
    /// Changes a user. The reply is ignored.
    ChangeUser {
        /// The user.
        user: String,
        /// The change.
        change: UserChange,
    },
    /// Logs the connection in (`AUTH`). The reply is ignored.
    LogIn {
        /// The user.
        user: String,
        /// The password.
        password: String,
    },
    /// Uses the key that has the name of the connection's user. The reply is ignored.
    Access {
        /// The user.
        user: String,
        /// Whether it writes the key.
        writes: bool,
    },
}

/// A change of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UserChange {
    /// Creates the user, or replaces its rules (`ACL SETUSER`). Its logins stay valid.
    Define {
        /// Its only password.
        password: String,
        /// Whether it may use its key.
        is_permitted: bool,
    },
    /// Ends its logins (`CLIENT KILL USER`).
    EndLogins,
    /// Deletes it, and so ends its logins (`ACL DELUSER`).
    Delete,
}

/// An operation on one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyOp {
    /// `GET`
    Get,
    /// `SET`
    Set(String),
    /// `GETSET`
    Swap(String),
    /// Compare-and-set: sets the second value if the key holds the first (`None`: is missing). The reply is 1, or 0.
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
    /// `HGETALL`: alternating fields and values, in any order
    Fields,
    /// `ZADD` of one member, with an integer score
    Score(String, i64),
    /// `ZINCRBY`
    Raise(String, i64),
    /// `ZREM` of one member
    Unscore(String),
    /// `ZPOPMIN`: member and score, or an empty list
    PopLowest,
    /// `ZRANGE 0 -1 WITHSCORES`: alternating members and scores
    Ranking,
}

/// A step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Appends an element to a list. The reply is ignored.
    Append(String, String),
    /// Reads all elements of a list.
    Read(String),
}

impl Operation {
    /// Returns the time by which the operation had certainly completed: `u64::MAX` if its outcome is unknown.
    pub fn completed(&self) -> u64 {
        match &self.outcome {
            Outcome::Answered(at, _) | Outcome::Refused(at, _) => *at,
            Outcome::Unknown(_) => u64::MAX,
        }
    }

    /// Returns the time at which the client got the reply or gave up.
    pub fn returned(&self) -> u64 {
        match &self.outcome {
            Outcome::Answered(at, _) | Outcome::Refused(at, _) | Outcome::Unknown(at) => *at,
        }
    }

    /// Returns the reply, if the operation succeeded.
    pub fn reply(&self) -> Option<&Reply> {
        match &self.outcome {
            Outcome::Answered(_, reply) => Some(reply),
            _ => None,
        }
    }

    /// Returns whether the operation got an error reply, and so never takes effect.
    pub fn is_rejected(&self) -> bool {
        matches!(self.outcome, Outcome::Refused(..))
    }
}

impl Reply {
    /// Creates a string reply.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    /// Returns the string, if the reply is one.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the elements of a list, or an empty slice for any other reply.
    pub fn parts(&self) -> &[Reply] {
        match self {
            Self::List(parts) => parts,
            _ => &[],
        }
    }
}

/// How many elements of a long list are displayed.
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
            Self::Key { key, op } => write!(f, "{key}: {op}"),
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
            Self::Append { list, element } => write!(f, "{list}: append {element}"),
            Self::ReadAppends { list } => write!(f, "{list}: read all elements"),
            Self::LossReport => f.write_str("query the loss report"),
            Self::ChangeUser { user, change: UserChange::Define { password, is_permitted } } => {
                let access = if *is_permitted { "with" } else { "without" };
                write!(f, "{user}: define with password {password}, {access} access")
            }
            Self::ChangeUser { user, change: UserChange::EndLogins } => write!(f, "{user}: end all logins"),
            Self::ChangeUser { user, change: UserChange::Delete } => write!(f, "{user}: delete"),
            Self::LogIn { user, password } => write!(f, "{user}: log in with password {password}"),
            Self::Access { user, writes } => write!(f, "{user}: {}", if *writes { "write" } else { "read" }),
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
