//! Clusters over loopback: elections, replication, restarts, snapshots, membership, reads.

mod backlog;
mod disks;
mod harness;
mod holds;
mod members;
mod memory;
mod replication;
mod slow;
mod snapshots;
mod space;
