//! Conditional restores: their encoding in `POST /v1/undo`, and their outcome.
//!
//! ```text
//! restore := db:u8 conditional:u8 [version:u64] expires_ms:i64 length:u32 key length:u32 payload      little-endian
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_resp::Value;
use serde::{Deserialize, Serialize};

/// The largest request: a string of the largest size, with its key.
pub const REQUEST_BYTES_MAX: usize = 513 << 20;
/// The most keys in a request.
pub const REQUEST_KEYS_MAX: usize = 8192;

/// A key to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRestore {
    /// Its database.
    pub db: u8,
    /// Its name.
    pub key: Bytes,
    /// The `WATCH` version that it must still have, or `None` to restore it in any case.
    pub version: Option<u64>,
    /// When it expires, in milliseconds since the Unix epoch; 0 for never.
    pub expires_ms: i64,
    /// Its value, as `DUMP` returns it.
    pub payload: Bytes,
}

/// The result of restoring keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RestoreOutcome {
    /// A log index that includes all of these writes.
    pub index: u64,
    /// The number of keys that were restored.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub restored: usize,
    /// The number of keys that were left alone, because their version had changed.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub changed: usize,
    /// The keys that got an error reply.
    pub failed: Vec<FailedRestore>,
}

/// A key that could not be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FailedRestore {
    /// Its position in the request, from 0.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub position: usize,
    /// The error reply.
    pub error: String,
}

/// Why a request body is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MalformedRestores {
    /// The key at this position is truncated or has an invalid field.
    #[error("invalid request body: key {0} is malformed; expected the binary format of `quorate undo`")]
    Key(usize),
    /// There are too many keys.
    #[error("invalid request body: expected at most {REQUEST_KEYS_MAX} keys")]
    TooMany,
}

impl KeyRestore {
    /// Appends the key to a request body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(self.db);
        out.put_u8(self.version.is_some().into());
        if let Some(version) = self.version {
            out.put_u64_le(version);
        }
        out.put_i64_le(self.expires_ms);
        for part in [&self.key, &self.payload] {
            // A longer part exceeds `REQUEST_BYTES_MAX` too.
            out.put_u32_le(u32::try_from(part.len()).unwrap_or(u32::MAX));
            out.put_slice(part);
        }
    }

    fn decode(bytes: &mut Bytes) -> Option<KeyRestore> {
        let db = bytes.try_get_u8().ok()?;
        let version = match bytes.try_get_u8().ok()? {
            0 => None,
            1 => Some(bytes.try_get_u64_le().ok()?),
            _ => return None,
        };
        let expires_ms = bytes.try_get_i64_le().ok().filter(|at| *at >= 0)?;
        let mut part = || {
            let length = bytes.try_get_u32_le().ok()? as usize;
            (length <= bytes.len()).then(|| bytes.split_to(length))
        };
        Some(KeyRestore { db, key: part()?, version, expires_ms, payload: part()? })
    }
}

/// Decodes a request body.
///
/// # Errors
/// See [`MalformedRestores`].
pub fn decode_restores(mut bytes: Bytes) -> Result<Vec<KeyRestore>, MalformedRestores> {
    let mut restores = Vec::new();
    while !bytes.is_empty() {
        if restores.len() == REQUEST_KEYS_MAX {
            return Err(MalformedRestores::TooMany);
        }
        restores.push(KeyRestore::decode(&mut bytes).ok_or(MalformedRestores::Key(restores.len()))?);
    }
    Ok(restores)
}

impl RestoreOutcome {
    /// Counts the replies of the transactions from `position` on.
    pub fn count(&mut self, position: usize, replies: &[u8]) {
        let mut replies = BytesMut::from(replies);
        let replies = std::iter::from_fn(|| Value::decode(&mut replies).ok().flatten());
        for (position, reply) in (position..).zip(replies) {
            let reply = reply.as_array().and_then(<[Value]>::first).unwrap_or(&reply);
            match reply.as_error() {
                Some(error) => self.fail(position, String::from_utf8_lossy(error).into_owned()),
                None if reply.is_null() => self.changed += 1,
                None => self.restored += 1,
            }
        }
    }

    /// Records the error reply of the key at `position`.
    pub fn fail(&mut self, position: usize, error: String) {
        // `EXECABORT` only wraps the cause.
        let cause = error.split_once("because of: ").map(|(_, cause)| cause.to_owned());
        self.failed.push(FailedRestore { position, error: cause.unwrap_or(error) });
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn fuzzing_any_restores() {
        let first =
            KeyRestore { db: 3, key: "k".into(), version: Some(9), expires_ms: 5, payload: "v".into() };
        let restores = [first.clone(), KeyRestore { version: None, ..first }];
        let mut valid = Vec::new();
        restores.iter().for_each(|restore| restore.encode(&mut valid));
        assert_eq!(decode_restores(valid.clone().into()).expect("a valid body"), restores);
        let too_many = valid.repeat(REQUEST_KEYS_MAX / 2 + 1);
        assert_matches!(decode_restores(too_many.into()), Err(MalformedRestores::TooMany));
        quorate_fuzzing::Parser::new("node-restores", crate::fuzzing::restores, vec![valid]).fuzz(2000);
    }

    #[test]
    fn each_reply_is_counted_at_its_position() {
        let mut outcome = RestoreOutcome::default();
        let replies =
            "*1\r\n+OK\r\n*-1\r\n*1\r\n-ERR bad\r\n-EXECABORT Transaction discarded because of: OOM full\r\n";
        outcome.count(10, replies.as_bytes());
        let failed: Vec<_> = outcome.failed.iter().map(|failed| (failed.position, &*failed.error)).collect();
        assert_eq!((outcome.restored, outcome.changed), (1, 1));
        assert_eq!(failed, [(12, "ERR bad"), (13, "OOM full")]);
    }
}
