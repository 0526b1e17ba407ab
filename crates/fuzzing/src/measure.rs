//! Runs a parser on one input, and detects panics and excessive memory or time.
//!
//! Memory is the total that the thread allocated, freed or not, so quadratic copying is detected even if little is
//! kept. Time is CPU time, where the system reports it. Its limit is far above what linear work takes on any machine.

use std::{
    cell::Cell,
    fs,
    panic::{self, AssertUnwindSafe},
    sync::Once,
    time::Duration,
};

use tikv_jemalloc_ctl::thread;

use crate::Accepts;

/// Enough for the longest input in an unoptimised build.
const CPU_TIME_MAX: Duration = Duration::from_secs(10);

thread_local! {
    /// Set while panics are expected. They are reported once, at the end.
    static IS_SILENT: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether the parser accepts the input, or how it failed.
pub(crate) fn run(accepts: Accepts, input: &[u8], bytes_max: u64) -> Result<bool, String> {
    install_panic_hook();
    let (bytes_before, time_before) = (allocated_bytes(), cpu_time());
    IS_SILENT.set(true);
    let accepted = panic::catch_unwind(AssertUnwindSafe(|| accepts(input)));
    IS_SILENT.set(false);
    let (bytes, time) = (allocated_bytes() - bytes_before, cpu_time().saturating_sub(time_before));
    let accepted = accepted.map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        format!("the parser panics: {}", text.unwrap_or_default())
    })?;
    if bytes > bytes_max {
        return Err(format!(
            "{} bytes make the parser allocate {bytes}, and {bytes_max} are enough",
            input.len()
        ));
    }
    if time > CPU_TIME_MAX {
        return Err(format!("{} bytes take the parser {time:?}", input.len()));
    }
    Ok(accepted)
}

/// Panics unless the test binary uses jemalloc, without which no allocation would be counted.
pub(crate) fn assert_counted() {
    let before = allocated_bytes();
    drop(std::hint::black_box(vec![0_u8; 1 << 16]));
    assert!(
        allocated_bytes() - before >= 1 << 16,
        "the program of the test needs `#[global_allocator] static ALLOCATOR: quorate_fuzzing::Allocator`"
    );
}

fn allocated_bytes() -> u64 {
    thread::allocatedp::read().map_or(0, |bytes| bytes.get())
}

/// Returns this thread's CPU time, or zero if the system does not report it.
pub(crate) fn cpu_time() -> Duration {
    let schedstat = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanos = schedstat.split(' ').next().and_then(|nanos| nanos.parse().ok());
    Duration::from_nanos(nanos.unwrap_or_default())
}

/// Installs a panic hook that prints nothing while `IS_SILENT` is set.
fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_SILENT.get() {
                before(info);
            }
        }));
    });
}
