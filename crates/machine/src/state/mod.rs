//! The replicated state, and how each kind of entry changes it.

pub mod cost;
pub mod dry_run;
pub mod effects;
pub mod execution;
mod expiry;
pub mod footprint;
pub mod internal;
pub mod machine;
pub mod voter_memory;

#[cfg(test)]
mod tests;
