//! Versioned bincode for rarely encoded structures, with a size limit on decoding.
//!
//! ```text
//! 0  2  version of the structure, u16
//! 2  …  bincode, legacy configuration: fixed-width little-endian integers, u64 lengths
//! ```

use serde::{Serialize, de::DeserializeOwned};

/// Stored or received bytes cannot be decoded by this version.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {what}: {reason}")]
pub struct FormatError {
    /// The structure that was being decoded.
    pub what: &'static str,
    /// Why decoding failed.
    pub reason: String,
}

/// The size limit of a structure, encoded or decoded.
const BYTES_MAX: usize = 16 << 20;

/// Encodes the version, then the value.
pub(crate) fn encode<T: Serialize>(version: u16, value: &T) -> Vec<u8> {
    let mut bytes = version.to_le_bytes().to_vec();
    let config = bincode::config::legacy();
    bincode::serde::encode_into_std_write(value, &mut bytes, config)
        .expect("encoding a plain structure into memory cannot fail");
    bytes
}

/// Splits off the version.
pub(crate) fn split_version<'a>(what: &'static str, bytes: &'a [u8]) -> Result<(u16, &'a [u8]), FormatError> {
    let (version, rest) = bytes
        .split_first_chunk::<2>()
        .ok_or_else(|| FormatError { what, reason: "too short to hold a version".into() })?;
    Ok((u16::from_le_bytes(*version), rest))
}

/// Decodes what [`split_version`] left. Bytes that remain are an error.
pub(crate) fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, FormatError> {
    let config = bincode::config::legacy().with_limit::<BYTES_MAX>();
    let (value, read) = bincode::serde::decode_from_slice(bytes, config)
        .map_err(|error| FormatError { what, reason: error.to_string() })?;
    if read != bytes.len() {
        return Err(FormatError { what, reason: format!("{} trailing bytes", bytes.len() - read) });
    }
    Ok(value)
}
