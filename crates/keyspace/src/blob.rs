//! Immutable byte strings with small-string optimisation, for keys, fields and short values.
//!
//! Up to 23 bytes are stored inline. Up to [`UNSHARED_BYTES_MAX`] are boxed and copied on clone: reference counts would
//! add 16 bytes to each, whereas a bucket is copied only once per snapshot, in a few microseconds. Longer strings are
//! reference-counted, and the longest use a buffer that can grow in place.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::compact::{Compact, MOVED_BYTES_MAX, Progress, Step};
use crate::size_class;

/// Immutable bytes, 24 bytes in size, cheap to clone. Compared by content.
#[derive(Clone)]
pub struct Blob(Repr);

/// Bytes kept inside the blob itself.
const INLINE_BYTES_MAX: usize = 23;
/// The most bytes that a clone copies, here and in small values. Copying a bucket of 64 pairs then takes microseconds.
pub(crate) const UNSHARED_BYTES_MAX: usize = 256;
/// The most bytes stored in an `Arc<[u8]>`. Longer ones use a `Vec`, so that the first in-place change needs no copy.
const SHARED_BYTES_MAX: usize = 16 * 1024;

#[derive(Clone)]
enum Repr {
    Inline { len: InlineLen, data: [u8; INLINE_BYTES_MAX] },
    Boxed(Box<[u8]>),
    Shared(Arc<[u8]>),
    Large(Arc<Vec<u8>>),
}

// A larger blob makes every entry of every map larger.
const _: () = assert!(size_of::<Blob>() == 24 && size_of::<Option<Blob>>() == 24);

/// The lengths 0 to 23 as an enum, so that the compiler can store the tag of `Repr` in the byte's other 232 values.
#[derive(Clone, Copy)]
#[rustfmt::skip]
#[repr(u8)]
enum InlineLen {
    L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15,
    L16, L17, L18, L19, L20, L21, L22, L23,
}

impl InlineLen {
    #[rustfmt::skip]
    const ALL: [InlineLen; INLINE_BYTES_MAX + 1] = {
        use InlineLen::*;
        [
            L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15,
            L16, L17, L18, L19, L20, L21, L22, L23,
        ]
    };
}

/// The representation that a length selects.
enum StorageClass {
    Inline,
    Boxed,
    Shared,
    Large,
}

impl StorageClass {
    fn of(len: usize) -> StorageClass {
        if len <= INLINE_BYTES_MAX {
            StorageClass::Inline
        } else if len <= UNSHARED_BYTES_MAX {
            StorageClass::Boxed
        } else if len <= SHARED_BYTES_MAX {
            StorageClass::Shared
        } else {
            StorageClass::Large
        }
    }
}

impl Blob {
    /// The empty byte string.
    pub const EMPTY: Blob = Blob(Repr::Inline { len: InlineLen::L0, data: [0; INLINE_BYTES_MAX] });

    /// A copy of these bytes.
    pub fn new(bytes: &[u8]) -> Blob {
        match StorageClass::of(bytes.len()) {
            StorageClass::Inline => Blob::inline(bytes),
            StorageClass::Boxed => Blob(Repr::Boxed(bytes.into())),
            StorageClass::Shared => Blob(Repr::Shared(bytes.into())),
            StorageClass::Large => Blob(Repr::Large(Arc::new(bytes.to_vec()))),
        }
    }

    /// Copies these bytes into a blob whose clones share them, for data that is stored in two places.
    pub(crate) fn shared(bytes: &[u8]) -> Blob {
        match StorageClass::of(bytes.len()) {
            StorageClass::Inline => Blob::inline(bytes),
            _ => Blob(Repr::Shared(bytes.into())),
        }
    }

    fn inline(bytes: &[u8]) -> Blob {
        let mut data = [0; INLINE_BYTES_MAX];
        data[..bytes.len()].copy_from_slice(bytes);
        Blob(Repr::Inline { len: InlineLen::ALL[bytes.len()], data })
    }

    /// The bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline { len, data } => &data[..*len as usize],
            Repr::Boxed(bytes) => bytes,
            Repr::Shared(bytes) => bytes,
            Repr::Large(bytes) => bytes,
        }
    }

    /// Converts the blob into a growable buffer. Large, unshared bytes are not copied.
    pub(crate) fn into_buffer(self) -> Arc<Vec<u8>> {
        match self.0 {
            Repr::Large(bytes) => bytes,
            Repr::Boxed(bytes) => Arc::new(bytes.into_vec()),
            repr => Arc::new(Blob(repr).as_bytes().to_vec()),
        }
    }

    /// Compacts a blob that may share its bytes with one other, which `find_twin` looks up. Both then share the copy.
    pub(crate) fn compact_with_twin<'a>(
        &mut self,
        step: &mut Step<'_>,
        find_twin: impl FnOnce(&[u8]) -> Option<&'a mut Blob>,
    ) -> Progress {
        let Repr::Shared(bytes) = &mut self.0 else { return self.compact(step) };
        if Arc::strong_count(bytes) != 2 || !is_movable(bytes) {
            return self.compact(step);
        }
        step.count_lookup(bytes.len());
        if let Some(Blob(Repr::Shared(twin))) = find_twin(bytes)
            && Arc::ptr_eq(bytes, twin)
        {
            *bytes = Arc::from(&bytes[..]);
            *twin = Arc::clone(bytes);
            step.count_move(bytes.len());
        }
        Ok(())
    }

    /// The inverse of [`Blob::into_buffer`].
    pub(crate) fn from_buffer(mut buffer: Arc<Vec<u8>>) -> Blob {
        if !matches!(StorageClass::of(buffer.len()), StorageClass::Large) {
            return Blob::new(&buffer);
        }
        if let Some(bytes) = Arc::get_mut(&mut buffer) {
            bytes.shrink_to_fit();
        }
        Blob(Repr::Large(buffer))
    }

    /// The buffer of a large blob.
    pub(crate) fn buffer(&self) -> Option<&Arc<Vec<u8>>> {
        match &self.0 {
            Repr::Large(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the heap size of a blob of this length, for memory accounting.
    pub(crate) fn heap_bytes(len: usize) -> usize {
        match StorageClass::of(len) {
            StorageClass::Inline => 0,
            StorageClass::Boxed => size_class::round_up(len),
            StorageClass::Shared => size_class::round_up(REFCOUNT_BYTES + len),
            StorageClass::Large => 48 + size_class::round_up(len),
        }
    }

    /// Like [`Blob::heap_bytes`], for a blob created by `shared`.
    pub(crate) fn shared_heap_bytes(len: usize) -> usize {
        match StorageClass::of(len) {
            StorageClass::Inline => 0,
            _ => size_class::round_up(REFCOUNT_BYTES + len),
        }
    }
}

/// The size of an `Arc`'s reference counts.
const REFCOUNT_BYTES: usize = 16;

impl Compact for Blob {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        match &mut self.0 {
            Repr::Inline { .. } => Ok(()),
            Repr::Boxed(bytes) => bytes.compact(step),
            Repr::Shared(bytes) => {
                if Arc::strong_count(bytes) == 1 && is_movable(bytes) {
                    *bytes = Arc::from(&bytes[..]);
                    step.count_move(bytes.len());
                } else {
                    step.count_probe();
                }
                Ok(())
            }
            Repr::Large(buffer) => buffer.compact(step),
        }
    }
}

/// Whether compaction moves an `Arc` of these bytes.
fn is_movable(bytes: &[u8]) -> bool {
    REFCOUNT_BYTES + bytes.len() <= MOVED_BYTES_MAX
}

impl Default for Blob {
    fn default() -> Blob {
        Blob::EMPTY
    }
}

impl Deref for Blob {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl AsRef<[u8]> for Blob {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl From<&[u8]> for Blob {
    fn from(bytes: &[u8]) -> Blob {
        Blob::new(bytes)
    }
}

impl From<Vec<u8>> for Blob {
    /// Reuses the vector's allocation if the representation allows it.
    fn from(mut bytes: Vec<u8>) -> Blob {
        match StorageClass::of(bytes.len()) {
            StorageClass::Inline => Blob::inline(&bytes),
            StorageClass::Boxed => Blob(Repr::Boxed(bytes.into_boxed_slice())),
            StorageClass::Shared => Blob(Repr::Shared(bytes.into())),
            StorageClass::Large => {
                bytes.shrink_to_fit();
                Blob(Repr::Large(Arc::new(bytes)))
            }
        }
    }
}

impl PartialEq for Blob {
    fn eq(&self, other: &Blob) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Blob {}

impl PartialOrd for Blob {
    fn partial_cmp(&self, other: &Blob) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Blob {
    fn cmp(&self, other: &Blob) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl std::hash::Hash for Blob {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_bytes().escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_keeps_its_bytes() {
        for len in (0..=300).chain([SHARED_BYTES_MAX - 1, SHARED_BYTES_MAX, SHARED_BYTES_MAX + 1]) {
            let bytes: Vec<u8> = (0..len).map(|i| i as u8).collect();
            let blob = Blob::new(&bytes);
            assert_eq!(&*blob, &bytes[..], "length {len}");
            assert_eq!(blob.clone(), Blob::from(bytes.clone()), "length {len}");
            assert_eq!(blob, Blob::shared(&bytes), "length {len}");
            assert_eq!(**blob.into_buffer(), bytes, "length {len}");
        }
    }
}
