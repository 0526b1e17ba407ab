//! Little-endian fields of the snapshot records for blocked clients, pending deliveries and locks.

use quorate_keyspace::Millis;

pub(super) fn put_len(len: usize, out: &mut Vec<u8>) {
    out.extend(u32::try_from(len).expect("requests and pending deliveries are bounded").to_le_bytes());
}

pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_len(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Writes an optional time; `i64::MIN` stands for `None`.
pub(super) fn put_time(time: Option<Millis>, out: &mut Vec<u8>) {
    out.extend(time.map_or(i64::MIN, |time| time.0).to_le_bytes());
}

pub(crate) fn take_array<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    let (array, rest) = from.split_first_chunk()?;
    *from = rest;
    Some(*array)
}

pub(super) fn take_u64(from: &mut &[u8]) -> Option<u64> {
    take_array(from).map(u64::from_le_bytes)
}

pub(super) fn take_len(from: &mut &[u8]) -> Option<usize> {
    usize::try_from(u32::from_le_bytes(take_array(from)?)).ok()
}

pub(crate) fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_len(from)?;
    from.split_off(..len)
}

pub(super) fn take_time(from: &mut &[u8]) -> Option<Option<Millis>> {
    let time = i64::from_le_bytes(take_array(from)?);
    Some((time != i64::MIN).then_some(Millis(time)))
}
