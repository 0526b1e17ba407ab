//! This crate has only a manifest. Cargo compiles a dependency again for each set of features, with all that depends on it.
//! As a default member of the workspace, this crate gives `cargo run` the features of `cargo test --workspace`.
//!
//! Packages are built with `-p quorate-cli`, and so without these features.
