//! Replies as Rust values.

use std::any::type_name;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, Hash};

use bytes::Bytes;
use quorate_resp::Value;
use serde::de::DeserializeOwned;
use serde_json::error::Category;

use super::{Json, numbers};
use crate::client::{CallError, CallErrorKind};

/// A type to which a reply converts. The conversion is exact, or fails. Applications cannot implement it.
///
/// | type | reply |
/// |---|---|
/// | `()` | any, which is ignored |
/// | `String`, `Vec<u8>`, `Bytes` | a string |
/// | integers except `u8`, and floats | a number that the type holds without loss, or a string with one |
/// | `bool` | 0 or 1, also as a string; `OK` is true, and null is false |
/// | [`Json<T>`](Json) | a string, for any type that implements `Deserialize` |
/// | `Option` | null, or the reply of its value; for a tuple, an empty list is `None` too |
/// | `Vec` and sets | a list, a set, or null; a map is a list of pairs |
/// | `HashMap`, `BTreeMap` | a map, a list of pairs with distinct keys, or null |
/// | tuples of up to 12 | a list of that length |
/// | [`Value`] | any, unchanged |
///
/// A flat list also converts to pairs, so the fields of a stream entry can be a map: `XRANGE` returns
/// `Vec<(String, HashMap<String, String>)>`. The separate values of a command such as `MGET`, `HMGET` or `ZRANGE` without
/// scores do not. Replies have the shapes of RESP3: `XREAD` returns a map from streams to such
/// lists. To see a reply's shape, convert it to `Value`, and print that.
#[diagnostic::on_unimplemented(note = "for a type of your own, use `quorate::Json<T>`")]
pub trait FromReply: Sized {
    /// The length of a tuple. That many elements of a flat list make one value.
    #[doc(hidden)]
    const WIDTH: Option<usize> = None;

    /// Whether it is a collection that would group a flat list.
    #[doc(hidden)]
    const PAIRS: bool = false;

    /// Whether its element at this position is such a collection.
    #[doc(hidden)]
    fn has_pairs_at(_position: usize) -> bool {
        false
    }

    #[doc(hidden)]
    fn from_reply(reply: &Value) -> Result<Self, Mismatch>;

    /// Returns the reply again if it does not convert.
    #[doc(hidden)]
    #[inline]
    fn from_owned(reply: Value) -> Result<Self, (Mismatch, Value)> {
        Self::from_reply(&reply).map_err(|mismatch| (mismatch, reply))
    }
}

/// A reply, or a part of one, that does not convert.
#[doc(hidden)]
#[derive(Debug)]
pub struct Mismatch {
    expected: &'static str,
    /// Describes the reply without its data, which may be secret.
    found: String,
    /// The element of the outermost list that contains it.
    pub(in crate::client) position: Option<usize>,
}

impl Mismatch {
    #[cold]
    pub(super) fn of<T>(reply: &Value, detail: &str) -> Mismatch {
        let kind = match reply {
            Value::Null => "null".to_owned(),
            Value::Integer(_) | Value::BigNumber(_) => "an integer".to_owned(),
            Value::Double(_) => "a float".to_owned(),
            Value::Boolean(_) => "a boolean".to_owned(),
            Value::Error(_) => "an error".to_owned(),
            Value::Array(items) | Value::Set(items) | Value::Push(items) => {
                format!("a list of {}", items.len())
            }
            Value::Map(pairs) => format!("a map of {}", pairs.len()),
            Value::Attributed { .. } => "a reply with attributes".to_owned(),
            _ => "a string".to_owned(),
        };
        let hint = if *reply == Value::Null { "; use an Option" } else { detail };
        Mismatch { expected: type_name::<T>(), found: kind + hint, position: None }
    }

    pub(in crate::client) fn into_error(self, reply: Value) -> CallError {
        let (expected, found) = (without_paths(self.expected), self.found);
        let message = format!("cannot convert the reply: expected {expected}, found {found}");
        CallError::new(CallErrorKind::Conversion, message).with_reply(reply)
    }
}

/// Shortens `alloc::vec::Vec<alloc::string::String>` to `Vec<String>`.
fn without_paths(name: &str) -> String {
    let is_path = |char: char| char.is_alphanumeric() || char == '_';
    let mut parts = Vec::from_iter(name.split("::"));
    let last = parts.pop().unwrap_or_default();
    parts.into_iter().map(|part| part.trim_end_matches(is_path)).chain([last]).collect()
}

fn bytes_of<T>(reply: &Value) -> Result<&Bytes, Mismatch> {
    match reply {
        Value::Bulk(bytes) | Value::Simple(bytes) | Value::Verbatim { text: bytes, .. } => Ok(bytes),
        other => Err(Mismatch::of::<T>(other, "")),
    }
}

/// Returns the elements of a list, or the pairs of a map.
fn elements_of<T>(reply: &Value) -> Result<Cow<'_, [Value]>, Mismatch> {
    match reply {
        Value::Array(items) | Value::Set(items) | Value::Push(items) => Ok(items.into()),
        Value::Map(pairs) => {
            Ok(pairs.iter().map(|(key, value)| Value::Array(vec![key.clone(), value.clone()])).collect())
        }
        other => Err(Mismatch::of::<T>(other, "")),
    }
}

fn element<T: FromReply>(position: usize, reply: &Value) -> Result<T, Mismatch> {
    T::from_reply(reply).map_err(|mismatch| Mismatch { position: Some(position), ..mismatch })
}

/// Converts the elements of the collection `C`.
fn elements<T: FromReply, C>(reply: &Value) -> Result<Vec<T>, Mismatch> {
    if *reply == Value::Null {
        return Ok(Vec::new());
    }
    let items = elements_of::<C>(reply)?;
    let is_flat = !matches!(items.first(), Some(Value::Array(_) | Value::Set(_) | Value::Map(_)));
    match T::WIDTH {
        Some(width @ 2..) if is_flat => (0..)
            .zip(items.chunks(width))
            .map(|(at, group)| element(at, &Value::Array(group.to_vec())))
            .collect(),
        _ => (0..).zip(items.iter()).map(|(at, item)| element(at, item)).collect(),
    }
}

/// The members of a set must stay distinct. Those of a list need not be.
fn set<T: FromReply, C: FromIterator<T>>(reply: &Value, len: fn(&C) -> usize) -> Result<C, Mismatch> {
    let members = elements::<T, C>(reply)?;
    let (count, set) = (members.len(), C::from_iter(members));
    match reply {
        Value::Set(_) if len(&set) != count => {
            Err(Mismatch::of::<C>(reply, " whose members convert to the same value"))
        }
        _ => Ok(set),
    }
}

fn map<K: FromReply, V: FromReply, C: FromIterator<(K, V)>>(
    reply: &Value,
    len: fn(&C) -> usize,
) -> Result<C, Mismatch> {
    let pairs: Vec<(K, V)> = match reply {
        Value::Map(pairs) => {
            let pair =
                |(at, (key, value)): (usize, &(Value, Value))| Ok((element(at, key)?, element(at, value)?));
            pairs.iter().enumerate().map(pair).collect::<Result<_, Mismatch>>()?
        }
        _ => elements::<(K, V), C>(reply)?,
    };
    let (count, map) = (pairs.len(), C::from_iter(pairs));
    if len(&map) == count { Ok(map) } else { Err(Mismatch::of::<C>(reply, " that repeats a key")) }
}

impl FromReply for () {
    fn from_reply(_: &Value) -> Result<(), Mismatch> {
        Ok(())
    }
}

impl FromReply for Value {
    fn from_reply(reply: &Value) -> Result<Value, Mismatch> {
        Ok(reply.clone())
    }

    fn from_owned(reply: Value) -> Result<Value, (Mismatch, Value)> {
        Ok(reply)
    }
}

impl FromReply for Bytes {
    fn from_reply(reply: &Value) -> Result<Bytes, Mismatch> {
        bytes_of::<Bytes>(reply).cloned()
    }

    /// The first clone of a `Bytes` allocates.
    #[inline]
    fn from_owned(reply: Value) -> Result<Bytes, (Mismatch, Value)> {
        match reply {
            Value::Bulk(bytes) => Ok(bytes),
            _ => Bytes::from_reply(&reply).map_err(|mismatch| (mismatch, reply)),
        }
    }
}

impl FromReply for Vec<u8> {
    fn from_reply(reply: &Value) -> Result<Vec<u8>, Mismatch> {
        bytes_of::<Vec<u8>>(reply).map(|bytes| bytes.to_vec())
    }
}

impl FromReply for String {
    fn from_reply(reply: &Value) -> Result<String, Mismatch> {
        let text = str::from_utf8(bytes_of::<String>(reply)?);
        text.map(str::to_owned).map_err(|_| Mismatch::of::<String>(reply, " that is not UTF-8"))
    }
}

impl FromReply for bool {
    fn from_reply(reply: &Value) -> Result<bool, Mismatch> {
        match (reply, reply.as_bytes()) {
            (Value::Boolean(flag), _) => Ok(*flag),
            (Value::Integer(1), _) | (_, Some(b"1")) | (Value::Simple(_), Some(b"OK")) => Ok(true),
            (Value::Integer(0) | Value::Null, _) | (_, Some(b"0")) => Ok(false),
            (Value::Integer(_) | Value::Bulk(_), _) => {
                Err(Mismatch::of::<bool>(reply, " other than 0 and 1"))
            }
            _ => Err(Mismatch::of::<bool>(reply, "")),
        }
    }
}

macro_rules! numbers {
    ($convert:ident: $($type:ty)+) => {$(
        impl FromReply for $type {
            fn from_reply(reply: &Value) -> Result<$type, Mismatch> {
                numbers::$convert(reply).ok_or_else(|| {
                    let detail = match reply {
                        Value::Integer(_) | Value::Double(_) => " that does not fit",
                        _ if reply.as_bytes().is_some() => " that is not a number of that type",
                        _ => "",
                    };
                    Mismatch::of::<$type>(reply, detail)
                })
            }
        }
    )+};
}

// A `u8` would make `Vec<u8>` a list of numbers.
numbers!(integer: i8 i16 i32 i64 i128 isize u16 u32 u64 u128 usize);
numbers!(single: f32);
numbers!(double: f64);

impl<T: DeserializeOwned> FromReply for Json<T> {
    fn from_reply(reply: &Value) -> Result<Json<T>, Mismatch> {
        serde_json::from_slice(bytes_of::<Json<T>>(reply)?).map(Json).map_err(|error| {
            // The error's own text quotes the data.
            let problem =
                if error.classify() == Category::Data { "JSON of another type" } else { "invalid JSON" };
            let detail = format!(" with {problem} at line {}, column {}", error.line(), error.column());
            Mismatch::of::<Json<T>>(reply, &detail)
        })
    }
}

fn is_none<T: FromReply>(reply: &Value) -> bool {
    match reply {
        Value::Null => true,
        Value::Array(items) | Value::Set(items) => T::WIDTH.is_some() && items.is_empty(),
        Value::Map(pairs) => T::WIDTH.is_some() && pairs.is_empty(),
        _ => false,
    }
}

impl<T: FromReply> FromReply for Option<T> {
    const PAIRS: bool = T::PAIRS;

    fn has_pairs_at(position: usize) -> bool {
        T::has_pairs_at(position)
    }

    fn from_reply(reply: &Value) -> Result<Option<T>, Mismatch> {
        if is_none::<T>(reply) { Ok(None) } else { T::from_reply(reply).map(Some) }
    }

    #[inline]
    fn from_owned(reply: Value) -> Result<Option<T>, (Mismatch, Value)> {
        if is_none::<T>(&reply) { Ok(None) } else { T::from_owned(reply).map(Some) }
    }
}

impl<T: FromReply> FromReply for Vec<T> {
    const PAIRS: bool = matches!(T::WIDTH, Some(2..));

    fn has_pairs_at(position: usize) -> bool {
        T::PAIRS || Self::PAIRS && T::WIDTH.is_some_and(|width| T::has_pairs_at(position % width))
    }

    fn from_reply(reply: &Value) -> Result<Vec<T>, Mismatch> {
        elements::<T, Self>(reply)
    }
}

impl<T: FromReply + Eq + Hash, S: BuildHasher + Default> FromReply for HashSet<T, S> {
    const PAIRS: bool = Vec::<T>::PAIRS;

    fn from_reply(reply: &Value) -> Result<Self, Mismatch> {
        set(reply, Self::len)
    }
}

impl<T: FromReply + Ord> FromReply for BTreeSet<T> {
    const PAIRS: bool = Vec::<T>::PAIRS;

    fn from_reply(reply: &Value) -> Result<Self, Mismatch> {
        set(reply, Self::len)
    }
}

impl<K: FromReply + Eq + Hash, V: FromReply, S: BuildHasher + Default> FromReply for HashMap<K, V, S> {
    const PAIRS: bool = true;

    fn from_reply(reply: &Value) -> Result<Self, Mismatch> {
        map(reply, Self::len)
    }
}

impl<K: FromReply + Ord, V: FromReply> FromReply for BTreeMap<K, V> {
    const PAIRS: bool = true;

    fn from_reply(reply: &Value) -> Result<Self, Mismatch> {
        map(reply, Self::len)
    }
}

macro_rules! tuples {
    () => {};
    ($first:ident $($name:ident)*) => {
        impl<$first: FromReply, $($name: FromReply),*> FromReply for ($first, $($name,)*) {
            const WIDTH: Option<usize> = Some([stringify!($first), $(stringify!($name)),*].len());

            fn has_pairs_at(position: usize) -> bool {
                [$first::PAIRS, $($name::PAIRS),*].get(position) == Some(&true)
            }

            fn from_reply(reply: &Value) -> Result<Self, Mismatch> {
                let items = elements_of::<Self>(reply)?;
                if Some(items.len()) != Self::WIDTH {
                    return Err(Mismatch::of::<Self>(reply, if items.is_empty() { "; use an Option" } else { "" }));
                }
                let mut positions = 0..;
                let mut next = || positions.next().expect("the range has no end");
                Ok((
                    { let at = next(); element::<$first>(at, &items[at])? },
                    $({ let at = next(); element::<$name>(at, &items[at])? },)*
                ))
            }
        }

        tuples!($($name)*);
    };
}

tuples!(A B C D E F G H I J K L);
