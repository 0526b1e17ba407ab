//! The local host: its clock, its memory, and process statistics. Nothing here is replicated.

pub(crate) mod allocator;
pub(crate) mod budget;
mod cgroup;
pub mod clock;
pub(crate) mod memory;
pub(crate) mod pressure;
pub(crate) mod process;
pub(crate) mod recent;
