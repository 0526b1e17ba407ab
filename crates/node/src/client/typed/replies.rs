//! Replies as Rust values.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, Hash};

use bytes::Bytes;
use quorate_resp::Value;
use serde::de::DeserializeOwned;

use super::Json;

/// A type to which a reply converts. Applications cannot implement it.
///
/// | type | reply |
/// |---|---|
/// | `()` | any, which is ignored |
/// | `String`, `Vec<u8>`, `Bytes` | a string |
/// | integers except `u8`, and floats | a number that fits, or a string that holds one |
/// | `bool` | 0 or 1, also as a string; `OK` is true, and null is false |
/// | [`Json<T>`](Json) | a string, for any type that implements `Deserialize` |
/// | `Option` | null, or the reply of its value |
/// | `Vec` and sets | a list or a set; a map is a list of pairs |
/// | `HashMap`, `BTreeMap` | a map, or a list of pairs |
/// | tuples of up to 12 | a list of that length |
/// | [`Value`] | any, unchanged |
///
/// A flat list also converts to pairs, so the fields of a stream entry can be a map: `XRANGE` returns
/// `Vec<(String, HashMap<String, String>)>`. Replies have the shapes of RESP3: `XREAD` returns a map from streams to such
/// lists, or null. To see a reply's shape, convert it to `Value`, and print that.
#[diagnostic::on_unimplemented(note = "for a type of your own, use `quorate::Json<T>`")]
pub trait FromReply: Sized {
    /// How many elements of a flat list make one value.
    #[doc(hidden)]
    const WIDTH: usize = 1;

    #[doc(hidden)]
    fn from_reply(reply: Value) -> Result<Self, Mismatch>;
}

/// A reply, or a part of one, that does not convert.
#[doc(hidden)]
#[derive(Debug)]
pub struct Mismatch {
    pub(super) expected: &'static str,
    /// Describes the reply without its data, which may be secret.
    pub(super) found: String,
    /// The element of the outermost list that contains it.
    pub(super) position: Option<usize>,
}

impl Mismatch {
    #[cold]
    fn of<T>(reply: &Value, detail: &str) -> Mismatch {
        let kind = match reply {
            Value::Null => "null".to_owned(),
            Value::Integer(_) | Value::BigNumber(_) => "an integer".to_owned(),
            Value::Double(_) => "a float".to_owned(),
            Value::Boolean(_) => "a boolean".to_owned(),
            Value::Error(text) => format!("the error {}", String::from_utf8_lossy(text)),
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
}

fn bytes_of<T>(reply: Value) -> Result<Bytes, Mismatch> {
    match reply {
        Value::Bulk(bytes) | Value::Simple(bytes) | Value::Verbatim { text: bytes, .. } => Ok(bytes),
        other => Err(Mismatch::of::<T>(&other, "")),
    }
}

/// Returns the elements of a list, or the pairs of a map.
fn elements_of<T>(reply: Value) -> Result<Vec<Value>, Mismatch> {
    match reply {
        Value::Array(items) | Value::Set(items) | Value::Push(items) => Ok(items),
        Value::Map(pairs) => {
            Ok(pairs.into_iter().map(|(key, value)| Value::Array(vec![key, value])).collect())
        }
        other => Err(Mismatch::of::<T>(&other, "")),
    }
}

fn element<T: FromReply>((position, reply): (usize, Value)) -> Result<T, Mismatch> {
    T::from_reply(reply).map_err(|mismatch| Mismatch { position: Some(position), ..mismatch })
}

fn collect<T: FromReply, C: FromIterator<T>>(reply: Value) -> Result<C, Mismatch> {
    let items = elements_of::<C>(reply)?;
    let is_flat = !matches!(items.first(), Some(Value::Array(_) | Value::Set(_) | Value::Map(_)));
    if T::WIDTH == 1 || !is_flat {
        return items.into_iter().enumerate().map(element).collect();
    }
    let mut items = items.into_iter();
    let groups = std::iter::from_fn(|| {
        (items.len() > 0).then(|| Value::Array(items.by_ref().take(T::WIDTH).collect()))
    });
    groups.enumerate().map(element).collect()
}

impl FromReply for () {
    fn from_reply(_: Value) -> Result<(), Mismatch> {
        Ok(())
    }
}

impl FromReply for Value {
    fn from_reply(reply: Value) -> Result<Value, Mismatch> {
        Ok(reply)
    }
}

impl FromReply for Bytes {
    fn from_reply(reply: Value) -> Result<Bytes, Mismatch> {
        bytes_of::<Bytes>(reply)
    }
}

impl FromReply for Vec<u8> {
    fn from_reply(reply: Value) -> Result<Vec<u8>, Mismatch> {
        bytes_of::<Vec<u8>>(reply).map(Vec::from)
    }
}

impl FromReply for String {
    fn from_reply(reply: Value) -> Result<String, Mismatch> {
        String::from_utf8(bytes_of::<String>(reply)?.into())
            .map_err(|_| Mismatch::of::<String>(&Value::Bulk(Bytes::new()), " that is not UTF-8"))
    }
}

impl FromReply for bool {
    fn from_reply(reply: Value) -> Result<bool, Mismatch> {
        match (&reply, reply.as_bytes()) {
            (Value::Boolean(flag), _) => Ok(*flag),
            (Value::Integer(1), _) | (_, Some(b"1")) | (Value::Simple(_), Some(b"OK")) => Ok(true),
            (Value::Integer(0) | Value::Null, _) | (_, Some(b"0")) => Ok(false),
            (Value::Integer(_) | Value::Bulk(_), _) => {
                Err(Mismatch::of::<bool>(&reply, " other than 0 and 1"))
            }
            _ => Err(Mismatch::of::<bool>(&reply, "")),
        }
    }
}

macro_rules! numbers {
    ($($type:ty)+) => {$(
        impl FromReply for $type {
            fn from_reply(reply: Value) -> Result<$type, Mismatch> {
                // Parsing the text checks the range, and that nothing is cut off.
                let (number, detail) = match (&reply, reply.as_str()) {
                    (Value::Integer(number), _) => (number.to_string().parse().ok(), " that does not fit"),
                    (Value::Double(number), _) => (number.to_string().parse().ok(), " that does not fit"),
                    (_, Some(text)) => (text.parse().ok(), " that is not a number of that type"),
                    (_, None) => (None, ""),
                };
                number.ok_or_else(|| Mismatch::of::<$type>(&reply, detail))
            }
        }
    )+};
}

// A `u8` would make `Vec<u8>` a list of numbers.
numbers!(i8 i16 i32 i64 i128 isize u16 u32 u64 u128 usize f32 f64);

impl<T: DeserializeOwned> FromReply for Json<T> {
    fn from_reply(reply: Value) -> Result<Json<T>, Mismatch> {
        let mismatch = |error| {
            Mismatch::of::<Json<T>>(&Value::Bulk(Bytes::new()), &format!(" with other content: {error}"))
        };
        serde_json::from_slice(&bytes_of::<Json<T>>(reply)?).map(Json).map_err(mismatch)
    }
}

impl<T: FromReply> FromReply for Option<T> {
    fn from_reply(reply: Value) -> Result<Option<T>, Mismatch> {
        if matches!(reply, Value::Null) { Ok(None) } else { T::from_reply(reply).map(Some) }
    }
}

impl<T: FromReply> FromReply for Vec<T> {
    fn from_reply(reply: Value) -> Result<Vec<T>, Mismatch> {
        collect::<T, Self>(reply)
    }
}

impl<T: FromReply + Eq + Hash, S: BuildHasher + Default> FromReply for HashSet<T, S> {
    fn from_reply(reply: Value) -> Result<Self, Mismatch> {
        collect::<T, Self>(reply)
    }
}

impl<T: FromReply + Ord> FromReply for BTreeSet<T> {
    fn from_reply(reply: Value) -> Result<Self, Mismatch> {
        collect::<T, Self>(reply)
    }
}

impl<K: FromReply + Eq + Hash, V: FromReply, S: BuildHasher + Default> FromReply for HashMap<K, V, S> {
    fn from_reply(reply: Value) -> Result<Self, Mismatch> {
        collect::<(K, V), Self>(reply)
    }
}

impl<K: FromReply + Ord, V: FromReply> FromReply for BTreeMap<K, V> {
    fn from_reply(reply: Value) -> Result<Self, Mismatch> {
        collect::<(K, V), Self>(reply)
    }
}

macro_rules! tuples {
    () => {};
    ($first:ident $($name:ident)*) => {
        impl<$first: FromReply, $($name: FromReply),*> FromReply for ($first, $($name,)*) {
            const WIDTH: usize = [stringify!($first), $(stringify!($name)),*].len();

            fn from_reply(reply: Value) -> Result<Self, Mismatch> {
                let items = elements_of::<Self>(reply)?;
                if items.len() != Self::WIDTH {
                    return Err(Mismatch::of::<Self>(&Value::Array(items), ""));
                }
                let mut items = items.into_iter().enumerate();
                let mut next = || items.next().expect("the length was checked");
                Ok((element::<$first>(next())?, $(element::<$name>(next())?,)*))
            }
        }

        tuples!($($name)*);
    };
}

tuples!(A B C D E F G H I J K L);
