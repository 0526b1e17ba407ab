//! Tests of several nodes in one process, each with its own clock, disk and version.

mod clocks;
mod copy_ages;
mod critical_tasks;
mod expiry;
mod full_disk;
mod idle;
mod leases;
mod levels;
mod outages;
mod site;
mod snapshots;
mod stopping;
