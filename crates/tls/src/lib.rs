//! `quorate-tls-core` with rustls' provider `ring`, for applications that set `quorate::Components::tls`.
//!
//! Such an application depends on this crate by name, and has had `ring` in every release, with or without default
//! features. No crate of ours depends on it, so that other applications can do without `ring`.

pub use quorate_tls_core::*;
