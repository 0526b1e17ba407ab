//! Several nodes in one process: what each of them owes to the others, with clocks, disks and versions of their own.

mod clocks;
mod essential;
mod expiry;
mod full_disk;
mod idle;
mod levels;
mod site;
mod stopping;
