//! Who belongs to a cluster: what may be asked of it, which changes are safe, what its programs know.
//!
//! Plain values and pure functions of them. What it leaves to others: asking, deciding and carrying out (`cluster`).
//!
//! The lowest storey: everything above may use it, and it uses nothing of this crate.

pub mod admin;
pub mod level;
pub(crate) mod rules;
pub(crate) mod validation;
