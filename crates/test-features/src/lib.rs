//! This crate has no code. Cargo compiles a dependency again for each set of features, with all that depends on it.
//! As a default member of the workspace, this crate gives `cargo run` the features of `cargo test --workspace`.
//!
//! Packages are built with `-p quorate-cli`, and so without these features.

// Cargo would report these dependencies as unused.
use num_traits as _;
use quorate_mutations as _;
use tokio as _;
