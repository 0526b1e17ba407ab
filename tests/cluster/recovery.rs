//! Recovery keeps what the disks hold, within the memory that serving needs.
