//! `SORT` and `SORT_RO`.
//!
//! The sort is stable and compares bytes regardless of locale, so the result is the same on every node.

mod order;
mod pattern;

use quorate_keyspace::{Blob, ListValue, Value};
use quorate_resp::Reply;

use self::pattern::Pattern;
use crate::ceiling::proportional_bytes;
use crate::command::{KeyFlag, KeyFlags};
use crate::scripting::SORT_COST_FACTOR;
use crate::{Args, Error, EventClass, KeyPosition, Read, State, User, Write, lookup};

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC|DESC] [ALPHA] [STORE destination]`
pub(crate) fn sort(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let options = Options::parse(args, true, write.user, write.state.feature_level)?;
    let result = options.run(&write.as_read(), &args[1])?;
    let Some(destination) = options.store else {
        write_result(&result, reply);
        return Ok(());
    };
    let stored_bytes =
        |element: &Option<Blob>| element.as_deref().map_or(0, <[u8]>::len) + LIST_ELEMENT_BYTES;
    write.state.check_growth(result.iter().map(stored_bytes).sum())?;
    reply.count(result.len());
    if !result.is_empty() {
        // A missing value is stored as an empty string.
        let elements = result.iter().map(|element| element.as_deref().unwrap_or_default());
        let list = ListValue::from_elements(elements, write.list_limit());
        write.set(destination, Value::list(list), None);
        write.notify(EventClass::List, "sortstore", destination);
    } else if write.remove(destination).is_some() {
        write.notify(EventClass::Generic, "del", destination);
    }
    Ok(())
}

/// `SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC|DESC] [ALPHA]`
pub(crate) fn sort_ro(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let result = Options::parse(args, false, read.user, read.state.feature_level)?.run(read, &args[1])?;
    write_result(&result, reply);
    Ok(())
}

/// Finds the key after the last `STORE`.
pub(crate) fn destination(args: Args<'_>) -> Option<KeyPosition> {
    let mut found = None;
    let mut i = 2;
    while i < args.len() {
        if args.is(i, "STORE") && i + 1 < args.len() {
            let flags = KeyFlags::of(&[KeyFlag::Ow, KeyFlag::Update]);
            found = Some(KeyPosition { index: i + 1, flags });
        }
        i += match () {
            () if args.is(i, "LIMIT") => 3,
            () if args.is(i, "GET") || args.is(i, "BY") => 2,
            () => 1,
        };
    }
    found
}

fn write_result(result: &[Option<Blob>], reply: &mut Reply) {
    reply.array(result.len());
    for element in result {
        reply.bulk_or_null(element.as_deref());
    }
}

/// The most bytes that `BY` and `GET` patterns may fetch. Many elements can resolve to the same large value, and each
/// gets a copy.
const FOUND_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The maximum overhead of a list element.
const LIST_ELEMENT_BYTES: usize = 8;
/// The overhead of an element while sorting: its slot, its weight and the sort buffer.
const SORTED_ELEMENT_BYTES: usize = 64;

/// Accounts for the bytes that patterns fetch.
struct LookupBudget<'a> {
    args: Args<'a>,
    bytes: usize,
    /// The bytes that the memory ceiling leaves for them.
    bytes_max: usize,
    feature_level: u32,
}

impl<'a> LookupBudget<'a> {
    fn new(read: &Read<'_>, args: Args<'a>) -> LookupBudget<'a> {
        LookupBudget {
            args,
            bytes: 0,
            bytes_max: read.buffer_bytes_max(),
            feature_level: read.state.feature_level,
        }
    }

    fn add(&mut self, found: Option<Blob>) -> Result<Option<Blob>, Error> {
        self.bytes += size_of_val(&found) + found.as_deref().map_or(0, <[u8]>::len);
        self.args.charge(1);
        if self.bytes > FOUND_BYTES_MAX {
            self.args.hit_limit();
            return Err(Error::reworded(
                self.feature_level,
                "ERR SORT finds more than 512 MB by its patterns",
                "ERR the BY and GET patterns of SORT match more than 512 MB of values; sort fewer elements",
            ));
        }
        if self.bytes > self.bytes_max { Err(Error::MemoryCeiling) } else { Ok(found) }
    }
}

/// The parsed options.
struct Options<'a> {
    by: By<'a>,
    offset: i64,
    /// Negative: all.
    count: i64,
    get: Vec<Pattern<'a>>,
    descending: bool,
    alpha: bool,
    store: Option<&'a [u8]>,
    args: Args<'a>,
}

/// The sort key.
#[derive(Clone, Copy)]
enum By<'a> {
    /// The element itself.
    Element,
    /// The value that a pattern looks up.
    Pattern(Pattern<'a>),
    /// No sorting.
    Nothing,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, may_store: bool, user: Option<&User>, level: u32) -> Result<Options<'a>, Error> {
        // The keys that patterns resolve to are not known in advance, so the user must be allowed to read all keys.
        let may_look_up = match (user, lookup(args.at(0))) {
            (Some(user), Some(command)) => user.may_read_all(level, command, args),
            _ => user.is_none(),
        };
        let denied = |option: &str| {
            let text = format!("ERR {option} option of SORT denied due to insufficient ACL permissions.");
            Err(Error::text(text))
        };
        let mut options = Options {
            by: By::Element,
            offset: 0,
            count: -1,
            get: Vec::new(),
            descending: false,
            alpha: false,
            store: None,
            args,
        };
        let mut unsorted = false;
        let mut i = 2;
        while i < args.len() {
            let left = args.len() - i - 1;
            if args.is(i, "ASC") {
                options.descending = false;
            } else if args.is(i, "DESC") {
                options.descending = true;
            } else if args.is(i, "ALPHA") {
                options.alpha = true;
            } else if args.is(i, "LIMIT") && left >= 2 {
                (options.offset, options.count) = (args.integer(i + 1)?, args.integer(i + 2)?);
                i += 2;
            } else if may_store && args.is(i, "STORE") && left >= 1 {
                options.store = Some(args.at(i + 1));
                i += 1;
            } else if args.is(i, "BY") && left >= 1 {
                let pattern = Pattern::new(args.at(i + 1));
                if pattern.varies() && !may_look_up {
                    return denied("BY");
                }
                options.by = By::Pattern(pattern);
                // Any constant `BY` pattern disables sorting.
                unsorted |= !pattern.varies();
                i += 1;
            } else if args.is(i, "GET") && left >= 1 {
                if !may_look_up {
                    return denied("GET");
                }
                options.get.push(Pattern::new(args.at(i + 1)));
                i += 1;
            } else {
                return Err(Error::Syntax);
            }
            i += 1;
        }
        if unsorted {
            options.by = By::Nothing;
        }
        Ok(options)
    }

    /// Returns the sorted elements, or the `GET` values for each.
    fn run(&self, read: &Read<'_>, key: &[u8]) -> Result<Vec<Option<Blob>>, Error> {
        let elements = self.elements(read, key)?;
        if self.get.is_empty() {
            return Ok(elements.into_iter().map(Some).collect());
        }
        let (mut found, mut copied) = (Vec::new(), LookupBudget::new(read, self.args));
        for element in &elements {
            for pattern in &self.get {
                found.push(copied.add(pattern.look_up(read, element))?);
            }
        }
        Ok(found)
    }

    /// The requested elements, in their order.
    fn elements(&self, read: &Read<'_>, key: &[u8]) -> Result<Vec<Blob>, Error> {
        let Some(entry) = read.get(key) else { return Ok(Vec::new()) };
        let value = entry.value();
        let is_set = value.as_set().is_some();
        let (start, end) = self.bounds(order::len(value)?);
        let sorts_for_script =
            self.args.is_from_script() && read.state.feature_level >= State::NEWER_COMMANDS;
        let (by, alpha) = match self.by {
            // Stored results must not depend on a set's internal order, and scripts rely on a stable one.
            By::Nothing if is_set && (self.store.is_some() || sorts_for_script) => (By::Element, true),
            by => (by, self.alpha),
        };
        let len = order::len(value)?;
        let copied = if matches!(by, By::Nothing) { end - start } else { len };
        read.check_buffer(
            proportional_bytes(value.heap_bytes(), copied, len) + copied * SORTED_ELEMENT_BYTES,
        )?;
        let visits = if matches!(by, By::Nothing) { copied } else { copied * SORT_COST_FACTOR };
        self.args.charge_elements(visits, len, value.heap_bytes());
        if matches!(by, By::Nothing) {
            return Ok(order::native(value, start..end, self.descending));
        }
        let mut elements = order::native(value, 0..len, false);
        match (by, alpha) {
            (By::Pattern(pattern), true) => {
                let mut copied = LookupBudget::new(read, self.args);
                let text = |element: &Blob| copied.add(pattern.look_up(read, element));
                order::by_text(&mut elements, self.descending, text)?;
            }
            (_, true) => order::by_itself(&mut elements, self.descending),
            (By::Pattern(pattern), false) => {
                order::by_number(&mut elements, self.descending, |element| pattern.look_up(read, element))?
            }
            (_, false) => {
                order::by_number(&mut elements, self.descending, |element| Some(element.clone()))?;
            }
        }
        elements.truncate(end);
        elements.drain(..start);
        Ok(elements)
    }

    /// Applies `LIMIT` to `len` elements and returns the start and end index.
    fn bounds(&self, len: usize) -> (usize, usize) {
        let start = usize::try_from(self.offset).unwrap_or(0).min(len);
        match usize::try_from(self.count) {
            Ok(count) => (start, start.saturating_add(count).min(len)),
            Err(_) => (start, len),
        }
    }
}
