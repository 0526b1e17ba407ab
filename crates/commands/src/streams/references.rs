//! Deletion policies for entries that consumer groups refer to: `XDELEX`, `XACKDEL`, and options of `XADD` and `XTRIM`.
//!
//! A group refers to an entry that it has not read yet or that is pending.

use std::ops::Range;

use quorate_keyspace::{Place, Scope, StreamEntry, StreamId, StreamValue, Trim, TrimTo, Trimmed};
use quorate_resp::Reply;

use super::id;
use crate::{Args, Error, EventClass, Write};

/// The policy for an entry that groups refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeletePolicy {
    /// `KEEPREF`: delete the entry and leave it in the pending lists.
    Keep,
    /// `DELREF`: delete the entry and remove it from the pending lists.
    Delete,
    /// `ACKED`: keep the entry.
    Acked,
}

impl DeletePolicy {
    /// Parses an option, and returns its canonical name and policy.
    pub(super) fn from_option(word: &[u8]) -> Option<(&'static str, DeletePolicy)> {
        [("KEEPREF", DeletePolicy::Keep), ("DELREF", DeletePolicy::Delete), ("ACKED", DeletePolicy::Acked)]
            .into_iter()
            .find(|(option, _)| word.eq_ignore_ascii_case(option.as_bytes()))
    }

    /// Deletes an entry if the policy allows it.
    fn remove(self, stream: &mut StreamValue, id: StreamId) -> Removal {
        if self == DeletePolicy::Acked && stream.is_referenced(id) {
            return Removal::Kept;
        }
        if self == DeletePolicy::Delete {
            stream.acknowledge_in_all_groups(id);
        }
        if stream.entries_mut().delete(id) { Removal::Removed } else { Removal::Missing }
    }

    /// Trims a stream under this policy.
    pub(super) fn trim(self, args: Args<'_>, stream: &mut StreamValue, trim: Trim) -> Trimmed {
        match self {
            DeletePolicy::Keep => stream.entries_mut().trim(trim),
            DeletePolicy::Delete => {
                let before = stream.entries().clone();
                let trimmed = stream.entries_mut().trim(trim);
                let gone = before.range(StreamId::MIN, StreamId::MAX).take(trimmed.count);
                args.charge(trimmed.count);
                gone.for_each(|entry| stream.acknowledge_in_all_groups(entry.id()));
                trimmed
            }
            DeletePolicy::Acked => trim_acked(args, stream, trim),
        }
    }
}

/// Trims only entries that no group refers to. An approximate trim stops at the first referenced entry.
fn trim_acked(args: Args<'_>, stream: &mut StreamValue, trim: Trim) -> Trimmed {
    let surplus = stream.entries().clone().trim(trim).count;
    args.charge(surplus);
    let ids = |stream: &StreamValue, start, end| -> Vec<StreamId> {
        stream.entries().range(start, end).take(surplus).map(|entry: StreamEntry<'_>| entry.id()).collect()
    };
    let first_kept =
        ids(stream, StreamId::MIN, StreamId::MAX).into_iter().find(|id| stream.is_referenced(*id));
    let Some(first_kept) = first_kept else { return stream.entries_mut().trim(trim) };
    let mut trimmed = stream.entries_mut().trim(Trim { to: TrimTo::Id(first_kept), ..trim });
    if trim.approximate {
        return trimmed;
    }
    // Only entries that every group has read, within the trim's threshold, are candidates.
    let read_by_all = stream.groups().map(|group| group.last_id()).min().unwrap_or(StreamId::MAX);
    let end = match trim.to {
        TrimTo::Len(_) => read_by_all,
        TrimTo::Id(min) => read_by_all.min(min.previous().unwrap_or(StreamId::MIN)),
    };
    let entries = stream.entries().range(first_kept, end).map(|entry| entry.id()).inspect(|_| args.charge(1));
    let unwanted = entries.filter(|id| !stream.is_referenced(*id)).take(surplus - trimmed.count);
    for id in unwanted.collect::<Vec<_>>() {
        trimmed.count += usize::from(stream.entries_mut().trim_one(id));
    }
    trimmed
}

/// The result of deleting one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    Removed,
    Missing,
    /// Groups refer to it.
    Kept,
}

impl Removal {
    fn write(self, reply: &mut Reply) {
        reply.integer(match self {
            Removal::Removed => 1,
            Removal::Missing => -1,
            Removal::Kept => 2,
        });
    }
}

/// Reads `[KEEPREF|DELREF|ACKED] IDS numids id [id ...]`, in either order: the choice, and where the ids are.
fn parse(args: Args<'_>, mut i: usize) -> Result<(DeletePolicy, Range<usize>), Error> {
    let (mut references, mut ids) = (None, None);
    while i < args.len() {
        if let Some((_, choice)) = DeletePolicy::from_option(&args[i])
            && references.is_none()
        {
            references = Some(choice);
            i += 1;
        } else if args.is(i, "IDS") && ids.is_none() && i + 1 < args.len() {
            let count = args.integer(i + 1).ok().and_then(|count| usize::try_from(count).ok());
            let count = count
                .filter(|count| *count > 0)
                .ok_or(Error::text("ERR Number of IDs must be a positive integer"))?;
            if count > args.len() - i - 2 {
                return Err(Error::text("ERR The `numids` parameter must match the number of arguments"));
            }
            ids = Some(i + 2..i + 2 + count);
            i += 2 + count;
        } else {
            return Err(Error::Syntax);
        }
    }
    Ok((references.unwrap_or(DeletePolicy::Keep), ids.ok_or(Error::Syntax)?))
}

/// `XDELEX key [KEEPREF|DELREF|ACKED] IDS numids id [id ...]`
pub(crate) fn xdelex(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let found = write.stream(&args[1])?.is_some();
    let (references, ids) = parse(args, 2)?;
    remove_all(write, args, found.then_some(ids.clone()), ids.len(), reply, |stream, id| {
        references.remove(stream, id)
    })
}

/// `XACKDEL key group [KEEPREF|DELREF|ACKED] IDS numids id [id ...]`
pub(crate) fn xackdel(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let name = args.at(2);
    let found = write.stream(&args[1])?.is_some_and(|stream| stream.group(name).is_some());
    let (references, ids) = parse(args, 3)?;
    remove_all(write, args, found.then_some(ids.clone()), ids.len(), reply, |stream, id| {
        if !stream.change_group(name, |_, group| group.acknowledge(id)).unwrap_or(false) {
            return Removal::Missing;
        }
        match references.remove(stream, id) {
            Removal::Kept => Removal::Kept,
            // The entry was acknowledged, even if it had been deleted already.
            Removal::Removed | Removal::Missing => Removal::Removed,
        }
    })
}

/// Deletes the IDs in the argument range and replies with each result. `None` reports all as missing.
fn remove_all(
    write: &mut Write<'_>,
    args: Args<'_>,
    ids: Option<Range<usize>>,
    count: usize,
    reply: &mut Reply,
    mut remove: impl FnMut(&mut StreamValue, StreamId) -> Removal,
) -> Result<(), Error> {
    let mut removals = vec![Removal::Missing; count];
    if let Some(ids) = ids {
        let key = &args[1];
        let ids: Vec<StreamId> = ids.map(|i| id::strict(&args[i], 0)).collect::<Result<_, _>>()?;
        let deleted = write.edit_stream_metadata(key, Scope::At(Place::References(&ids)), |stream| {
            let before = stream.entries().len();
            removals = ids.iter().map(|id| remove(stream, *id)).collect();
            before - stream.entries().len()
        });
        if deleted > 0 {
            // Deleting entries, unlike changing group state, modifies the key.
            write.edit_stream(key, Scope::Value, |_| ());
            write.notify(EventClass::Stream, "xdel", key);
        }
    }
    reply.array(removals.len());
    removals.into_iter().for_each(|removal| removal.write(reply));
    Ok(())
}
