//! The allocator of the program `quorate`. Whoever links this crate allocates with it.
//!
//! Every allocation runs code that is compiled where the allocator is named. Here that is optimised, also where the
//! program's own crate is not.

/// Returns memory to the system sooner and fragments less than the system's allocator under a store's load.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
