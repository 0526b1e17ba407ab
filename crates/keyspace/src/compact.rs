//! Compaction (Redis' active defragmentation): an incremental pass that reallocates every small heap object.
//!
//! The pass does not know which pages are sparse. It relies on the allocator: without a thread cache, jemalloc serves
//! each request from the oldest slab that has space, so one pass packs all objects into the oldest slabs of the calling
//! thread's arena. The caller provides such a thread. Objects that are freed or trimmed during a pass leave gaps, which
//! the next pass fills.
//!
//! Invariants:
//! - Nothing observable changes, so nodes compact independently of each other.
//! - Data that a snapshot or another key shares is skipped, never copied.
//! - A step does a bounded amount of work, also inside one value, and always advances.
//! - The cursor is a path of [`Position`]s and holds no data, so the keyspace may change in any way between steps.
//!
//! A container moves its contents first, and then itself. Resuming therefore moves nothing twice, and counts no work
//! before the step has advanced.

#[cfg(test)]
mod tests;

use std::mem::take;
use std::sync::Arc;

use crate::{StringValue, Value, size_class};

/// The cursor of a compaction pass; see [`crate::Keyspace::compact`]. The default is the start of a pass.
#[derive(Debug, Default)]
pub struct Compaction {
    /// Where the next step resumes, innermost position first.
    path: Vec<Position>,
    moved: u64,
    skipped: u64,
}

impl Compaction {
    /// Returns the number of allocations that were moved.
    pub fn moved(&self) -> u64 {
        self.moved
    }

    /// Returns the number of subtrees and values that were skipped because they were shared. One of them can be a whole
    /// database, while a snapshot exists.
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    /// Runs one step of about `work_max`, and returns whether the pass is complete.
    pub(crate) fn step(&mut self, work_max: usize, compact: impl FnOnce(&mut Step<'_>) -> Progress) -> bool {
        let is_complete = compact(&mut Step { cursor: self, work_left: work_max }).is_ok();
        if is_complete {
            self.path.clear();
        }
        is_complete
    }
}

/// The work of one step. A unit of work is about two nanoseconds on a fragmented heap.
pub(crate) const STEP_WORK: usize = 100_000;
/// The work of visiting an element.
const VISIT_WORK: usize = 10;
/// The work of reading a reference count: a cache miss.
const PROBE_WORK: usize = 80;
/// The work of allocating and freeing, without the copy.
const MOVE_WORK: usize = 200;
/// The work of finding an element in a large map or tree.
const LOOKUP_WORK: usize = 500;
/// The bytes that one unit of work copies.
const BYTES_PER_WORK: usize = 4;

/// jemalloc's page size, which is fixed when it is built. On arm64 Linux, it is the largest that a kernel may have.
const PAGE_BYTES: usize = match (cfg!(target_arch = "aarch64"), cfg!(target_os = "macos")) {
    (true, false) => 64 * 1024,
    (true, true) => 16 * 1024,
    (false, _) => 4 * 1024,
};
/// jemalloc's largest size class that shares pages. Larger allocations own whole pages, and are not moved.
pub(crate) const MOVED_BYTES_MAX: usize = PAGE_BYTES * 7 / 2;

/// Data that owns heap allocations. Implementations match and destructure exhaustively, so that a new variant or field
/// does not compile until it is handled.
pub(crate) trait Compact {
    /// Moves the allocations, from the step's position on.
    fn compact(&mut self, step: &mut Step<'_>) -> Progress;
}

/// `Ok` if the data is done.
pub(crate) type Progress = Result<(), Paused>;

/// The step's work is spent, and its position is saved.
pub(crate) struct Paused;

/// A place in one container. A container that finds another kind of position has replaced the one in which the pass
/// paused. It must skip itself: if it started over, a key that keeps changing its type would stall the pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// One of a fixed series of containers, in ascending order.
    Part(u8),
    /// A key of a map, in ascending order: its hash, and its rank among the keys with that hash.
    Key(u64, usize),
    /// An item of a tree, in descending order, so that a growing tree cannot outrun the pass.
    Index(usize),
}

/// One step of a pass.
pub(crate) struct Step<'a> {
    cursor: &'a mut Compaction,
    work_left: usize,
}

impl Step<'_> {
    /// Returns where the current container resumes, or `None` at its start.
    pub(crate) fn position(&self) -> Option<Position> {
        self.cursor.path.last().copied()
    }

    /// Pauses before `next` if the step's work is spent.
    pub(crate) fn pause_if_spent(&mut self, next: Position) -> Progress {
        if self.work_left > 0 {
            return Ok(());
        }
        self.cursor.path.clear();
        self.cursor.path.push(next);
        Err(Paused)
    }

    /// Compacts the element at a position of the current container.
    pub(crate) fn visit(&mut self, at: Position, compact: impl FnOnce(&mut Self) -> Progress) -> Progress {
        self.pause_if_spent(at)?;
        // The rest of the path applies only to the element in which the pass paused.
        if self.cursor.path.pop() != Some(at) {
            self.cursor.path.clear();
        }
        compact(self).inspect_err(|Paused| self.cursor.path.push(at))?;
        self.cursor.path.clear();
        self.spend(VISIT_WORK);
        Ok(())
    }

    /// Compacts one of several containers of the same owner, unless it is done. Their numbers must ascend.
    pub(crate) fn part(&mut self, number: u8, compact: impl FnOnce(&mut Self) -> Progress) -> Progress {
        match self.position() {
            Some(Position::Part(next)) if next > number => Ok(()),
            Some(Position::Key(..) | Position::Index(_)) => Ok(()),
            Some(Position::Part(_)) | None => self.visit(Position::Part(number), compact),
        }
    }

    /// Compacts the contents of an `Arc` and then moves it, unless it is shared. `extract` takes or clones the contents,
    /// and must not allocate.
    pub(crate) fn move_arc<T>(
        &mut self,
        arc: &mut Arc<T>,
        extract: impl FnOnce(&mut T) -> T,
        compact: impl FnOnce(&mut T, &mut Self) -> Progress,
    ) -> Progress {
        let Some(contents) = Arc::get_mut(arc) else {
            self.cursor.skipped += 1;
            self.count_probe();
            return Ok(());
        };
        compact(contents, self)?;
        *arc = Arc::new(extract(contents));
        self.count_move(size_of::<T>());
        Ok(())
    }

    /// Like [`Step::move_arc`], for a box.
    pub(crate) fn move_box<T: Compact>(
        &mut self,
        boxed: &mut Box<T>,
        extract: impl FnOnce(&mut T) -> T,
    ) -> Progress {
        T::compact(boxed, self)?;
        let moved = Box::new(extract(boxed));
        drop(std::mem::replace(boxed, moved));
        self.count_move(size_of::<T>());
        Ok(())
    }

    /// Moves the buffer of a vector, and trims its capacity to the size class of its length.
    pub(crate) fn move_vec<T>(&mut self, items: &mut Vec<T>) {
        let bytes = size_of_val(items.as_slice());
        if items.capacity() > 0 && bytes <= MOVED_BYTES_MAX {
            let mut moved = Vec::with_capacity(size_class::capacity_for(items.len(), size_of::<T>()));
            moved.append(items);
            *items = moved;
            self.count_move(bytes);
        }
    }

    /// Counts an allocation that was moved.
    pub(crate) fn count_move(&mut self, bytes: usize) {
        self.cursor.moved += 1;
        self.spend(MOVE_WORK + bytes / BYTES_PER_WORK);
    }

    /// Counts an allocation that was inspected and left in place.
    pub(crate) fn count_probe(&mut self) {
        self.spend(PROBE_WORK);
    }

    /// Counts the lookup of a key of this length.
    pub(crate) fn count_lookup(&mut self, key_bytes: usize) {
        self.spend(LOOKUP_WORK + key_bytes);
    }

    fn spend(&mut self, work: usize) {
        self.work_left = self.work_left.saturating_sub(work);
    }
}

impl Compact for Value {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        match self {
            Value::String(string) => string.compact(step),
            Value::Hash(hash) => hash.compact(step),
            Value::Set(set) => set.compact(step),
            Value::List(list) => list.compact(step),
            Value::SortedSet(set) => set.compact(step),
            Value::Stream(stream) => stream.compact(step),
        }
    }
}

impl Compact for StringValue {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        match self {
            StringValue::Int(_) => Ok(()),
            StringValue::Bytes(blob) => blob.compact(step),
            StringValue::Raw(buffer) => buffer.compact(step),
        }
    }
}

impl<T: Compact + Default> Compact for Arc<T> {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        step.move_arc(self, take, T::compact)
    }
}

impl Compact for Vec<u8> {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        step.move_vec(self);
        Ok(())
    }
}

impl Compact for Box<[u8]> {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        if (1..=MOVED_BYTES_MAX).contains(&self.len()) {
            *self = Box::from(&self[..]);
            step.count_move(self.len());
        }
        Ok(())
    }
}

impl Compact for () {
    fn compact(&mut self, _: &mut Step<'_>) -> Progress {
        Ok(())
    }
}
