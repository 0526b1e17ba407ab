//! How hashes, sets and sorted sets are kept: a small one as its bytes alone, which a clone copies, and any other behind a
//! count of references, shared with its clones until it is changed.
//!
//! Leaves to others: what the bytes are, and when a value takes another form. Invariant: a value of no more than
//! [`UNSHARED_BYTES_MAX`](crate::blob::UNSHARED_BYTES_MAX) bytes in one piece is small, whatever it has been.

use std::sync::Arc;

/// A hash, a set or a sorted set as it is worked with.
pub(crate) trait MutableForm: Clone + Default {
    /// That of a small one.
    fn from_small(data: Vec<u8>) -> Self;

    /// Whether it is a small one.
    fn is_small(&self) -> bool;

    /// The bytes of a small one; any other as it is.
    fn into_small(self) -> Result<Box<[u8]>, Self>;

    /// Takes the form that fits after a change.
    fn normalize(&mut self) {}
}

/// A value as it is kept.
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

    /// Changes the value, unshared from its clones, and keeps it as it then has to be.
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
