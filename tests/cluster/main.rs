//! Tests of the guarantees on clusters of real processes, with `kill -9`, SIGSTOP, and lost and full disks.
//!
//! `QUORATE_LONG=1` runs the same tests with larger counts. The golden scripts of `quorate-commands` cover single
//! commands, and the simulation covers consensus step by step.
//!
//! Several independent clusters run at once, so no test depends on tight timing, and every wait is for a condition. A
//! failed test leaves nothing running. Clients of an undisturbed node must see no error at all.

mod addresses;
mod archive_lineage;
mod archiver;
mod backup;
mod bench;
mod blocking;
mod chaos;
mod client_state;
mod cluster_mode;
mod compat;
mod conversations;
mod databases;
mod declared;
mod deliveries;
mod direct_reads;
mod disk;
mod doctor;
mod durability;
mod eviction;
mod failover;
mod golden;
mod health;
mod idle_times;
mod last_copy;
mod late_writes;
mod load;
mod log_lines;
mod log_noise;
mod managed;
mod membership;
mod memory;
mod memory_ceiling;
mod metrics;
mod minority;
mod network;
mod outages;
mod priority;
mod pubsub;
mod recovery;
mod replay;
mod restart;
mod restore;
mod revocations;
mod secrets;
mod sentinel;
mod sites;
mod slow;
mod small_volumes;
mod snapshots;
mod stock_client;
mod supervisors;
mod support;
mod tls;
mod transactions;
mod unavailable;
mod undo;
mod unix_socket;
mod users;
mod wait;

pub(crate) use support::*;
