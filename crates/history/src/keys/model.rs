//! The sequential model of one Redis key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::reply_matches;
use crate::{KeyOp, Reply};

/// The value of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) enum Value {
    #[default]
    None,
    Text(String),
    Set(BTreeSet<String>),
    Hash(BTreeMap<String, String>),
    Scores(BTreeMap<String, i64>),
}

impl Value {
    /// Returns the value after an operation, or `None` if it would not give the observed reply. An operation on the
    /// wrong type never matches: histories contain none.
    pub(super) fn after(&self, op: &KeyOp, reply: Option<&Reply>) -> Option<Value> {
        match op {
            KeyOp::Get
            | KeyOp::Set(_)
            | KeyOp::Swap(_)
            | KeyOp::Compare(..)
            | KeyOp::Increment(_)
            | KeyOp::Append(_)
            | KeyOp::Delete => self.text(op, reply),
            KeyOp::Join(_) | KeyOp::Leave(_) | KeyOp::Members => self.set(op, reply),
            KeyOp::PutField(..) | KeyOp::DropField(_) | KeyOp::IncrementField(..) | KeyOp::Fields => {
                self.hash(op, reply)
            }
            KeyOp::Score(..) | KeyOp::Raise(..) | KeyOp::Unscore(_) | KeyOp::PopLowest | KeyOp::Ranking => {
                self.scores(op, reply)
            }
        }
    }

    fn text(&self, op: &KeyOp, reply: Option<&Reply>) -> Option<Value> {
        if let KeyOp::Set(value) = op {
            return reply_matches(reply, || Reply::text("OK")).then(|| Self::Text(value.clone()));
        }
        if *op == KeyOp::Delete {
            return reply_matches(reply, || (*self != Self::None).into()).then_some(Self::None);
        }
        let now = match self {
            Self::None => None,
            Self::Text(text) => Some(text.as_str()),
            _ => return None,
        };
        let seen = || now.map_or(Reply::Nil, Reply::text);
        match op {
            KeyOp::Get => reply_matches(reply, seen).then(|| self.clone()),
            KeyOp::Swap(value) => reply_matches(reply, seen).then(|| Self::Text(value.clone())),
            KeyOp::Compare(old, new) => {
                let matches = now == old.as_deref();
                let after = || if matches { Self::Text(new.clone()) } else { self.clone() };
                reply_matches(reply, || matches.into()).then(after)
            }
            KeyOp::Increment(by) => {
                let after = now.unwrap_or("0").parse::<i64>().ok()?.checked_add(*by)?;
                reply_matches(reply, || Reply::Integer(after)).then(|| Self::Text(after.to_string()))
            }
            KeyOp::Append(tail) => {
                let after = format!("{}{tail}", now.unwrap_or_default());
                reply_matches(reply, || Reply::Integer(after.len() as i64)).then(|| Self::Text(after.clone()))
            }
            _ => None,
        }
    }

    fn set(&self, op: &KeyOp, reply: Option<&Reply>) -> Option<Value> {
        let empty = BTreeSet::new();
        let now = match self {
            Self::None => &empty,
            Self::Set(members) => members,
            _ => return None,
        };
        let changes = match op {
            KeyOp::Join(member) => !now.contains(member),
            KeyOp::Leave(member) => now.contains(member),
            _ => {
                let matches = reply.is_none_or(|reply| sorted(reply, 1) == texts(now.iter()));
                return matches.then(|| self.clone());
            }
        };
        if !reply_matches(reply, || changes.into()) {
            return None;
        }
        let mut after = now.clone();
        match op {
            KeyOp::Join(member) => after.insert(member.clone()),
            KeyOp::Leave(member) => after.remove(member),
            _ => false,
        };
        Some(if after.is_empty() { Self::None } else { Self::Set(after) })
    }

    fn hash(&self, op: &KeyOp, reply: Option<&Reply>) -> Option<Value> {
        let empty = BTreeMap::new();
        let now = match self {
            Self::None => &empty,
            Self::Hash(fields) => fields,
            _ => return None,
        };
        let mut after = now.clone();
        let expected = match op {
            KeyOp::PutField(field, value) => after.insert(field.clone(), value.clone()).is_none().into(),
            KeyOp::DropField(field) => after.remove(field).is_some().into(),
            KeyOp::IncrementField(field, by) => {
                let sum = now.get(field).map_or("0", String::as_str).parse::<i64>().ok()?.checked_add(*by)?;
                after.insert(field.clone(), sum.to_string());
                Reply::Integer(sum)
            }
            _ => {
                let pairs = now.iter().flat_map(|(field, value)| [field, value]);
                let matches = reply.is_none_or(|reply| sorted(reply, 2) == texts(pairs));
                return matches.then(|| self.clone());
            }
        };
        let after = || if after.is_empty() { Self::None } else { Self::Hash(after) };
        reply_matches(reply, || expected).then(after)
    }

    fn scores(&self, op: &KeyOp, reply: Option<&Reply>) -> Option<Value> {
        let empty = BTreeMap::new();
        let now = match self {
            Self::None => &empty,
            Self::Scores(scores) => scores,
            _ => return None,
        };
        let ranked = |count: usize| {
            let mut ranked: Vec<_> = now.iter().map(|(member, score)| (*score, member)).collect();
            ranked.sort_unstable();
            let both =
                |(score, member): (i64, &String)| [Reply::text(member), Reply::text(score.to_string())];
            Reply::List(ranked.into_iter().take(count).flat_map(both).collect())
        };
        let mut after = now.clone();
        let expected = match op {
            KeyOp::Score(member, score) => after.insert(member.clone(), *score).is_none().into(),
            KeyOp::Unscore(member) => after.remove(member).is_some().into(),
            KeyOp::Raise(member, by) => {
                let sum = now.get(member).copied().unwrap_or_default().checked_add(*by)?;
                after.insert(member.clone(), sum);
                Reply::text(sum.to_string())
            }
            KeyOp::PopLowest => {
                let lowest = now.iter().min_by_key(|(member, score)| (**score, *member));
                if let Some((member, _)) = lowest {
                    after.remove(member);
                }
                ranked(1)
            }
            _ => return reply_matches(reply, || ranked(usize::MAX)).then(|| self.clone()),
        };
        let after = || if after.is_empty() { Self::None } else { Self::Scores(after) };
        reply_matches(reply, || expected).then(after)
    }
}

impl From<bool> for Reply {
    fn from(yes: bool) -> Self {
        Self::Integer(yes.into())
    }
}

fn texts<'a>(texts: impl Iterator<Item = &'a String>) -> Vec<&'a str> {
    texts.map(String::as_str).collect()
}

/// Returns the strings of an unordered reply, sorted in chunks of `group`.
fn sorted(reply: &Reply, group: usize) -> Vec<&str> {
    let texts: Vec<&str> = reply.parts().iter().map(|part| part.as_text().unwrap_or_default()).collect();
    let mut groups: Vec<&[&str]> = texts.chunks(group).collect();
    groups.sort_unstable();
    groups.concat()
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("nothing"),
            Self::Text(text) => f.write_str(text),
            Self::Set(members) => write!(f, "{members:?}"),
            Self::Hash(fields) => write!(f, "{fields:?}"),
            Self::Scores(scores) => write!(f, "{scores:?}"),
        }
    }
}
