//! The checks of `XREADGROUP` against the memory ceiling. They run before its first change.

use std::collections::BTreeMap;

use quorate_keyspace::{Group, StreamEntries, StreamId};

use super::{Options, Wanted, first_new_id};
use crate::blocking::BlockState;
use crate::{Error, State, Write};

/// The overhead of an entry in the pending list, and in the reply.
const ENTRY_BYTES: usize = 70;

/// Rejects an `XREADGROUP` whose new pending entries or copied names would pass the memory ceiling, or whose reply would
/// be too large.
pub(super) fn check_memory(
    write: &Write<'_>,
    options: &Options<'_>,
    wanted: &[(&&[u8], Wanted)],
) -> Result<(), Error> {
    let (name, consumer) = options.group.expect("the caller has validated the stream and group");
    let (mut count, mut field_bytes, mut name_bytes) = (0_usize, 0_usize, 0_usize);
    for (key, requested) in wanted {
        let Some(stream) = write.stream(key)? else { continue };
        let (Some(group), entries) = (stream.group(name), stream.entries()) else { continue };
        if group.consumer(consumer).is_none() {
            name_bytes += consumer.len();
        }
        if !matches!(requested, Wanted::New) {
            continue;
        }
        let Some(start) = first_new_id(group, write.state.feature_level) else { continue };
        let new = entries.range(start, StreamId::MAX).take(options.count_max()).count();
        count += new;
        if new > 0 {
            field_bytes += crate::ceiling::proportional_bytes(entries.data_bytes(), new, entries.len());
            // A pending delivery has both names.
            name_bytes += options.block_millis.map_or(0, |_| name.len() + consumer.len());
        }
        write.state.check_buffer(field_bytes + count * ENTRY_BYTES)?;
    }
    if write.state.feature_level >= State::COPIED_NAMES_GROWTH {
        write.state.check_bookkeeping(name_bytes)?;
    }
    let is_only_new = wanted.iter().all(|(_, requested)| matches!(requested, Wanted::New));
    if count == 0 && is_only_new && options.block_millis.is_some() {
        write.check_blocking(options.keys)?;
    }
    check_repeated_claims(write, options)?;
    if count == 0 || options.no_ack { Ok(()) } else { write.state.check_overdraft(count * ENTRY_BYTES) }
}

/// Rejects a blocked `XREADGROUP … CLAIM` that may claim too much again for repeated keys. The reply of a first attempt
/// has a limit of its own.
fn check_repeated_claims(write: &Write<'_>, options: &Options<'_>) -> Result<(), Error> {
    let is_retry = matches!(write.block_state, BlockState::Retrying(_));
    if !is_retry || options.claim.is_none() || write.state.feature_level < State::REPEATED_CLAIMS_BUFFER {
        return Ok(());
    }
    let (name, _) = options.group.expect("the caller has validated the stream and group");
    let mut repeats: BTreeMap<&[u8], usize> = BTreeMap::new();
    for key in options.keys {
        repeats.entry(key).and_modify(|count| *count += 1).or_insert(0);
    }
    let mut bytes = 0_usize;
    for (key, count) in repeats.into_iter().filter(|(_, count)| *count > 0) {
        let Some(stream) = write.stream(key)? else { continue };
        let Some(group) = stream.group(name) else { continue };
        let each = claim_bytes_max(stream.entries(), group, options.count_max());
        bytes = bytes.saturating_add(each.saturating_mul(count));
    }
    write.state.check_buffer(bytes)
}

/// Returns an upper bound of the reply's size for `count` of the group's pending or new entries.
fn claim_bytes_max(entries: &StreamEntries, group: &Group, count: usize) -> usize {
    let mut lookup = entries.lookup();
    let pending = group.pending_from(StreamId::MIN).filter_map(|pending| lookup.get(pending.id));
    let new = group.last_id().next().into_iter().flat_map(|start| entries.range(start, StreamId::MAX));
    let (mut total, mut largest) = (0, 0);
    for entry in pending.chain(new) {
        let mut bytes = ENTRY_BYTES;
        entry.for_each(|field, value| bytes += field.len() + value.len());
        (total, largest) = (total + bytes, largest.max(bytes));
    }
    total.min(largest.saturating_mul(count))
}
