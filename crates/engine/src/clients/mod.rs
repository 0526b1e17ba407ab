//! The registry of this node's clients: their push queues, blocked clients, statistics and logs.
//!
//! The layers above use it to deliver the effects of applied entries, and to run sessions. Commands are in `session`,
//! and sockets in `quorate-server`.

pub(crate) mod acl_log;
pub(crate) mod apply_pauses;
pub(crate) mod audit;
pub(crate) mod blocked;
mod buffer_limits;
pub(crate) mod call_stats;
mod client_line;
pub(crate) mod context;
pub(crate) mod host_hooks;
pub(crate) mod identity;
pub(crate) mod incidents;
pub(crate) mod key_access;
pub(crate) mod key_sampler;
pub(crate) mod late_writes;
pub(crate) mod latency;
pub(crate) mod long_commands;
pub(crate) mod memory;
pub(crate) mod migrate_locks;
pub(crate) mod node_memory;
pub(crate) mod notifications;
pub(crate) mod outage;
pub(crate) mod outcomes;
pub(crate) mod partial_scripts;
pub(crate) mod passwords;
pub(crate) mod pause;
pub(crate) mod permissions;
pub(crate) mod push_queue;
pub(crate) mod registry;
pub(crate) mod replicas;
pub(crate) mod reported_time;
pub(crate) mod request_stats;
pub(crate) mod saves;
pub(crate) mod script_threads;
pub(crate) mod slowlog;
pub(crate) mod stats;
pub(crate) mod style;
pub(crate) mod trial_stats;
mod unknown_commands;
