//! What a cluster of real processes promises, shown over sockets, with `kill -9`, SIGSTOP, lost and full disks.
//!
//! Each test is a sentence of the promise. `QUORATE_LONG=1` runs the same code with larger counts.
//! Leaves to others: what one command answers (golden scripts of `quorate-commands`), consensus step by step
//! (simulation).
//!
//! Invariants: clusters share nothing, and several run at once, so nothing is timed closely; every
//! wait is for a condition; a test that fails leaves nothing running; a client of a node that a test does not disturb meets
//! no error at all.

mod backup;
mod bench;
mod blocking;
mod cluster_mode;
mod compat;
mod conversations;
mod databases;
mod disk;
mod eviction;
mod failover;
mod golden;
mod hand_overs;
mod health;
mod listening;
mod load;
mod log_lines;
mod membership;
mod memory;
mod memory_ceiling;
mod messages;
mod minority;
mod moving;
mod nodes;
mod quiet;
mod recovery;
mod restart;
mod secrets;
mod sentinel;
mod slow;
mod small_volumes;
mod snapshots;
mod stock_client;
mod tls;
mod transactions;
mod unix_socket;
mod users;
mod waiting;

pub(crate) use nodes::{QUORATE, calm, count};
