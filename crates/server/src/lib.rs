//! Quorate's network frontends (RESP, Sentinel, the admin HTTP API), and [`serve`], which runs them around a node.

pub mod admin;
mod archiver;
mod cluster;
mod control_runtime;
mod descriptors;
pub mod doctor;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod inspect;
mod lifecycle;
mod metrics;
mod multi_listener;
mod options;
mod ports;
pub mod resp;
mod secret;
mod secret_file;
mod sentinel;
mod serve;
pub mod services;
pub mod settings;
mod socket_options;
mod targets;
mod task_group;
#[cfg(test)]
mod test_node;
mod unusable_files;

pub use admin::settings::is_cluster_setting;
pub use archiver::{ArchiveBranch, ArchiveGap, ArchiveMoment, ArchiveRange, ArchiveStatus};
pub use metrics::LOG_LINES_DROPPED;
pub use options::{
    Binds, BoundAddresses, DebugAccess, HostPort, LogEngine, OptionsError, PeerPattern, PeerTls, ReadMode,
    Roles, ServeOptions, TlsAuthClients, is_this_host,
};
pub use quorate_connection::{RUNTIME_SHUTDOWN_TIMEOUT, runtime};
pub use quorate_engine::session::Log;
pub use quorate_engine::{Allocator, ProcessMemory};
pub use secret::{SECRET_BYTES_MAX, SECRET_BYTES_MIN, Secret, password};
pub use secret_file::Secrets;
pub use serve::{Hooks, ServeError, Started, serve};
pub use services::Restart;
