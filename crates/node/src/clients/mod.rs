//! The clients of this node as everything else sees them: who is connected, what each is to be told, where it waits,
//! and what is counted and noted of them all.
//!
//! What it leaves to others: what clients ask (`session`), sockets (`quorate-server`).
//!
//! May be used by the storeys above it: by those that apply the log, to tell clients of it, and by sessions.

pub(crate) mod acl_log;
pub(crate) mod audit;
pub(crate) mod blocked;
mod buffer_limits;
pub(crate) mod call_stats;
pub(crate) mod context;
pub(crate) mod host_hooks;
pub(crate) mod key_access;
pub(crate) mod latency;
pub(crate) mod migrate_locks;
pub(crate) mod node_memory;
pub(crate) mod notifications;
pub(crate) mod pause;
pub(crate) mod permissions;
pub(crate) mod push_queue;
pub(crate) mod registry;
pub(crate) mod replicas;
pub(crate) mod saves;
pub(crate) mod slowlog;
pub(crate) mod stats;
pub(crate) mod style;
