//! Runs a parser on an input, and tells what went wrong: a panic, too much memory, too much time.
//!
//! Memory is all that the thread has allocated meanwhile, given back or not: what grows with the square of an input is
//! found out even if little of it is kept. Time is that of the processor, as far as the system tells it, and its bound is
//! far above what any machine takes for linear work.

use std::{
    cell::Cell,
    fs,
    panic::{self, AssertUnwindSafe},
    sync::Once,
    time::Duration,
};

use tikv_jemalloc_ctl::thread;

use crate::Accepts;

/// For the longest input, without optimisation.
const CPU_TIME_MAX: Duration = Duration::from_secs(10);

thread_local! {
    /// Panics here are expected: they are told once, in the end.
    static IS_SILENT: Cell<bool> = const { Cell::new(false) };
}

/// Whether the parser accepts the input, or what is wrong with the parser.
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

/// Fails where the test's program has another allocator: then nothing would be counted.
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

/// Time that this thread has had a processor, where the system tells it.
pub(crate) fn cpu_time() -> Duration {
    let schedstat = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanos = schedstat.split(' ').next().and_then(|nanos| nanos.parse().ok());
    Duration::from_nanos(nanos.unwrap_or_default())
}

/// Lets this thread panic without a word while a parser runs.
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
