//! Small-value optimisation for hashes, sets and sorted sets.
//!
//! A small value is stored as plain bytes, which a clone copies. Any other is reference-counted and copied on write.
//! Invariant: a packed value of at most [`UNSHARED_BYTES_MAX`](crate::blob::UNSHARED_BYTES_MAX) bytes is always small.

use std::sync::Arc;

use crate::compact::{Compact, Progress, Step};

/// The mutable form of a hash, a set or a sorted set.
pub(crate) trait MutableForm: Clone + Default {
    /// Wraps the bytes of a small value.
    fn from_small(data: Vec<u8>) -> Self;

    /// Whether the value is small enough to be stored as plain bytes.
    fn is_small(&self) -> bool;

    /// Returns the bytes of a small value, or else the value itself.
    fn into_small(self) -> Result<Box<[u8]>, Self>;

    /// Adjusts the encoding after a change.
    fn normalize(&mut self) {}
}

/// The stored form of a value.
#[derive(Clone, Debug)]
pub(crate) enum Repr<F> {
    Small(Box<[u8]>),
    Shared(Arc<F>),
}

impl<F: MutableForm> Repr<F> {
    pub(crate) fn of(form: F) -> Repr<F> {
        match form.into_small() {
            Ok(data) => Repr::Small(data),
            Err(form) => Repr::Shared(Arc::new(form)),
        }
    }

    /// Changes the value, copying it first if it is shared, and then stores it in the form that fits its size.
    pub(crate) fn change<T>(&mut self, change: impl FnOnce(&mut F) -> T) -> T {
        match self {
            Repr::Small(data) => {
                let mut form = F::from_small(std::mem::take(data).into_vec());
                let result = change(&mut form);
                form.normalize();
                *self = Repr::of(form);
                result
            }
            Repr::Shared(shared) => {
                let form = Arc::make_mut(shared);
                let result = change(form);
                form.normalize();
                if form.is_small() {
                    *self = Repr::of(std::mem::take(form));
                }
                result
            }
        }
    }
}

impl<F: MutableForm + Compact> Compact for Repr<F> {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        match self {
            Repr::Small(data) => data.compact(step),
            Repr::Shared(shared) => shared.compact(step),
        }
    }
}
