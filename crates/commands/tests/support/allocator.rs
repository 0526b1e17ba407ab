//! The server's allocator, and its counters for this thread. They include its rounding to size classes.

use tikv_jemalloc_ctl::thread;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The bytes that this thread has allocated and not freed.
pub(crate) fn held_bytes() -> i64 {
    let allocated = thread::allocatedp::read().expect("the allocator counts").get();
    allocated.wrapping_sub(thread::deallocatedp::read().expect("the allocator counts").get()) as i64
}
