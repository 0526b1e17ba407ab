//! HyperLogLog commands. The strings have Redis' dense and sparse formats, so values are portable.
//!
//! A client can write any bytes, so they are validated on every read. Unlike in Redis, `PFCOUNT` does not write the
//! cached cardinality, but it trusts a valid one. `counts` remembers its results outside the state.

mod counts;
mod debugging;
mod dense;
mod estimate;
mod sketch;
mod sparse;

use quorate_keyspace::{Entry, StringValue, Value};
use quorate_resp::Reply;

use crate::operands::distinct;
use crate::{Args, Error, EventClass, Read, Write};
pub(crate) use debugging::{pfdebug, pfselftest};
use sketch::{Encoding, Sketch};

/// `PFADD key [element [element ...]]`
pub(crate) fn pfadd(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    let sparse_bytes_max = write.state.settings.hll_sparse_max_bytes();
    let added = match write.get(key).map(sketch_of).transpose()? {
        None => {
            let mut sketch = Sketch::new();
            for element in args.from(2) {
                sketch.add(element, sparse_bytes_max)?;
            }
            sketch.invalidate_cache();
            write.put_sketch(key, sketch);
            true
        }
        Some(sketch) if sketch.encoding() == Encoding::Dense => {
            // Dense sketches are large, so edit in place, and only if a register changes.
            let changed = args.from(2).iter().any(|element| sketch.would_change(element));
            if changed {
                write.edit_sketch(key, |sketch| {
                    for element in args.from(2) {
                        sketch.add(element, sparse_bytes_max).expect("a dense one has all registers");
                    }
                    sketch.invalidate_cache();
                });
            }
            changed
        }
        Some(sketch) => {
            let mut sketch = sketch.to_owned();
            let mut changed = false;
            for element in args.from(2) {
                changed |= sketch.add(element, sparse_bytes_max)?;
            }
            if changed {
                sketch.invalidate_cache();
                write.edit_sketch(key, |old| *old = sketch);
            }
            changed
        }
    };
    if added {
        write.notify(EventClass::String, "pfadd", key);
    } else {
        write.mark_raw(key);
    }
    reply.integer(i64::from(added));
    Ok(())
}

/// `PFCOUNT key [key ...]`
pub(crate) fn pfcount(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let count = match args.from(1) {
        [key] => match read.get(key) {
            Some(entry) => {
                let sketch = sketch_of(entry)?;
                args.charge_bytes(sketch.byte_len());
                match entry.value().as_string().ok_or(Error::WrongType)? {
                    StringValue::Raw(buffer) => counts::remembered(buffer, || sketch.count())?,
                    StringValue::Int(_) | StringValue::Bytes(_) => sketch.count()?,
                }
            }
            None => 0,
        },
        keys => {
            let mut registers = sketch::Registers::default();
            for entry in distinct(keys.iter().filter_map(|key| read.get(key))) {
                let sketch = sketch_of(entry)?;
                args.charge_bytes(sketch.byte_len());
                registers.merge(&sketch)?;
            }
            registers.count()
        }
    };
    reply.integer(count as i64);
    Ok(())
}

/// `PFMERGE destkey [sourcekey [sourcekey ...]]`
pub(crate) fn pfmerge(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let target = &args[1];
    let sparse_bytes_max = write.state.settings.hll_sparse_max_bytes();
    let mut registers = sketch::Registers::default();
    let mut dense = false;
    for entry in distinct(args.from(1).iter().filter_map(|key| write.get(key))) {
        let sketch = sketch_of(entry)?;
        args.charge_bytes(sketch.byte_len());
        dense |= sketch.encoding() == Encoding::Dense;
        registers.merge(&sketch)?;
    }
    let old = write.get(target).map(sketch_of).transpose()?;
    let mut merged = old.map_or_else(Sketch::new, |old| old.to_owned());
    if dense {
        merged.make_dense()?;
    }
    merged.raise_to(&registers, sparse_bytes_max)?;
    merged.invalidate_cache();
    write.put_sketch(target, merged);
    write.notify(EventClass::String, "pfadd", target);
    reply.ok();
    Ok(())
}

/// Returns an entry's sketch, or `WRONGTYPE`.
fn sketch_of(entry: &Entry) -> Result<Sketch<&[u8]>, Error> {
    let bytes: &[u8] = match entry.value().as_string().ok_or(Error::WrongType)? {
        StringValue::Int(_) => b"",
        StringValue::Bytes(bytes) => bytes,
        StringValue::Raw(bytes) => bytes,
    };
    Sketch::of(bytes).ok_or(Error::text("WRONGTYPE Key is not a valid HyperLogLog string value."))
}

impl Write<'_> {
    /// Stores a sketch; the expiry of a live key stays.
    fn put_sketch(&mut self, key: &[u8], sketch: Sketch<Vec<u8>>) {
        if self.get(key).is_some() {
            self.edit_sketch(key, |old| *old = sketch);
            return;
        }
        let mut string = StringValue::Raw(sketch.into_bytes().into());
        string.fit_capacity();
        self.set(key, Value::String(string), None);
    }

    /// Edits an existing sketch in place.
    fn edit_sketch(&mut self, key: &[u8], edit: impl FnOnce(&mut Sketch<Vec<u8>>)) {
        let all = 0..usize::MAX;
        self.edit_string(key, &[all], |string| {
            let bytes = string.make_raw();
            let mut sketch = Sketch::of(std::mem::take(bytes)).expect("the sketch was found");
            edit(&mut sketch);
            *bytes = sketch.into_bytes();
            string.fit_capacity();
        });
    }
}
