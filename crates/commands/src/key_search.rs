//! Finds the keys of a request from its key specifications, for ACLs, client tracking and `COMMAND GETKEYS`.
//!
//! Commands with `BeginSearch::Unknown` supply their own search function. Every returned position is in bounds.

use quorate_resp::parse_i64;
use smallvec::SmallVec;

use crate::Args;
use crate::command::{BeginSearch, Command, FindKeys, KeyFlag, KeyFlags, KeySpec};

/// A key of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPosition {
    /// The argument index.
    pub index: usize,
    /// How the command accesses the key.
    pub flags: KeyFlags,
}

/// The keys of a request; usually few.
pub type KeyPositions = SmallVec<KeyPosition, 4>;

/// Returns a request's keys in specification order, or `None` if the arguments are malformed.
pub fn keys(command: &Command, args: Args<'_>) -> Option<KeyPositions> {
    search(command, args).ok()
}

/// Like [`keys`], but returns the keys that can be found even in a malformed request.
pub(crate) fn all_keys(command: &Command, args: Args<'_>) -> KeyPositions {
    search(command, args).unwrap_or_else(|found| found)
}

/// Returns `Err` with the keys found so far if the arguments do not fit every specification.
fn search(command: &Command, args: Args<'_>) -> Result<KeyPositions, KeyPositions> {
    if let Some(search) = command.own_search {
        return Ok(search(args));
    }
    let mut found = KeyPositions::new();
    let mut is_valid = true;
    for spec in command.keys.iter().filter(|spec| !spec.flags.has(KeyFlag::NotKey)) {
        let Some(begin) = begin(spec, args) else { continue };
        if begin >= args.len() && matches!(spec.begin, BeginSearch::Keyword(..)) {
            // A keyword at the very end introduces nothing.
            continue;
        }
        let flags = command.narrow_key_flags.map_or(spec.flags, |narrow| narrow(args));
        match range(spec, begin, args) {
            Some((first, last, step)) if last < args.len() && last >= first => {
                let indexes = (first..=last).step_by(step.max(1));
                found.extend(indexes.map(|index| KeyPosition { index, flags }));
            }
            _ => is_valid = false,
        }
    }
    found.extend(command.own_key.and_then(|find| find(args)));
    if is_valid { Ok(found) } else { Err(found) }
}

/// Finds the keys of `MIGRATE`: the key argument or, if that is empty, those after `KEYS`. An option's value may also
/// be `KEYS`.
pub(crate) fn keys_of_migrate(args: Args<'_>) -> KeyPositions {
    let flags = KeyFlags::of(&[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]);
    let at = options_of_migrate(args).last().map_or(6, |(at, values)| at + 1 + values);
    let indexes = match args.get(3) {
        Some(key) if at < args.len() && key.is_empty() => at + 1..args.len(),
        // Giving both is an error, which the command reports.
        Some(_) if at < args.len() => 0..0,
        Some(_) => 3..4,
        None => 0..0,
    };
    indexes.map(|index| KeyPosition { index, flags }).collect()
}

/// Iterates over the options of `MIGRATE` before `KEYS`: the index of each, and its number of values.
pub(crate) fn options_of_migrate(args: Args<'_>) -> impl Iterator<Item = (usize, usize)> {
    let mut next = 6;
    std::iter::from_fn(move || {
        let at = next;
        let values = match () {
            () if args.is(at, "AUTH") => 1,
            () if args.is(at, "AUTH2") => 2,
            () => 0,
        };
        next += 1 + values;
        (at < args.len() && !args.is(at, "KEYS")).then_some((at, values))
    })
}

/// The key after each `STORE` and `STOREDIST` of `GEORADIUS`, whose options begin at `first`.
pub(crate) fn destinations_of_georadius(args: Args<'_>, first: usize) -> KeyPositions {
    let options = options(args, first, &[("COUNT", 1), ("STORE", 1), ("STOREDIST", 1)]);
    destinations(args, options.filter(|at| args.is(*at, "STORE") || args.is(*at, "STOREDIST")))
}

/// The key after the last `STORE` of `SORT`.
pub(crate) fn destination_of_sort(args: Args<'_>) -> KeyPositions {
    let options = options(args, 2, &[("LIMIT", 2), ("BY", 1), ("GET", 1), ("STORE", 1)]);
    destinations(args, options.filter(|at| args.is(*at, "STORE")).last().into_iter())
}

/// The streams of `XREADGROUP`, whose group or consumer may itself be called `STREAMS`.
pub(crate) fn keys_of_xreadgroup(args: Args<'_>) -> KeyPositions {
    let mut options = options(args, 1, &[("GROUP", 2), ("COUNT", 1), ("BLOCK", 1), ("CLAIM", 1)]);
    let first = options.find(|at| args.is(*at, "STREAMS")).map_or(args.len(), |at| at + 1);
    let flags = KeyFlags::of(&[KeyFlag::Ro, KeyFlag::Access]);
    (first..first + (args.len() - first) / 2).map(|index| KeyPosition { index, flags }).collect()
}

/// The positions of the options from `first` on. `values` has the number of values of those that take any.
fn options(
    args: Args<'_>,
    first: usize,
    values: &'static [(&'static str, usize)],
) -> impl Iterator<Item = usize> {
    let next = move |at: &usize| {
        let option = values.iter().find(|(name, _)| *at < args.len() && args.is(*at, name));
        Some(at + 1 + option.map_or(0, |(_, count)| *count))
    };
    std::iter::successors(Some(first), next).take_while(move |at| *at < args.len())
}

/// The keys that follow these options and are overwritten.
fn destinations(args: Args<'_>, options: impl Iterator<Item = usize>) -> KeyPositions {
    let flags = KeyFlags::of(&[KeyFlag::Ow, KeyFlag::Update]);
    options
        .map(|at| at + 1)
        .filter(|index| *index < args.len())
        .map(|index| KeyPosition { index, flags })
        .collect()
}

/// Returns where the search begins, or `None` if the keyword is absent or the specification is `Unknown`.
fn begin(spec: &KeySpec, args: Args<'_>) -> Option<usize> {
    match spec.begin {
        BeginSearch::Index(index) => Some(index),
        BeginSearch::Keyword(word, from) if from >= 0 => {
            (from as usize..args.len()).find(|i| args.is(*i, word)).map(|at| at + 1)
        }
        BeginSearch::Keyword(word, from) => {
            let start = args.len().checked_sub(from.unsigned_abs() as usize)?;
            (1..=start).rev().find(|i| args.is(*i, word)).map(|at| at + 1)
        }
        BeginSearch::Unknown => None,
    }
}

/// Returns the first key, the last key and the step.
fn range(spec: &KeySpec, begin: usize, args: Args<'_>) -> Option<(usize, usize, usize)> {
    match spec.find {
        FindKeys::Range { last, step, .. } if last >= 0 => Some((begin, begin + last as usize, step)),
        FindKeys::Range { last, step, limit } if limit <= 1 => {
            Some((begin, args.len().checked_sub(last.unsigned_abs() as usize)?, step))
        }
        FindKeys::Range { step, limit, .. } => {
            let share = args.len().checked_sub(begin)? / limit;
            Some((begin, (begin + share).checked_sub(1)?, step))
        }
        FindKeys::KeyNum { count, first, step } => {
            let count = usize::try_from(parse_i64(args.get(begin + count)?)?).ok()?;
            let first = begin + first;
            let distance = count.checked_sub(1)?.checked_mul(step)?;
            Some((first, first.checked_add(distance)?, step))
        }
        FindKeys::Unknown => None,
    }
}
