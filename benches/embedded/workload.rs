//! The workload, which is compiled into the application of each store.
//!
//! `run.py` sends one line per connection to the application's control port:
//!
//! ```text
//! leads                  replies true or false
//! fill                   writes every key
//! read TASKS MILLIS      replies with the calls per second
//! write TASKS MILLIS     likewise
//! ```
//!
//! A failed call or a wrong value ends the process.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const VALUE: &[u8] = &[b'x'; 128];
static WRITES: AtomicU64 = AtomicU64::new(0);
static KEYS: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..1000).map(|number| format!("key:{number}")).collect());

/// A client of a store. Each task has a clone.
pub(crate) trait Store: Clone + Send + 'static {
    async fn leads(&self) -> Result<bool>;
    fn read(&mut self, key: &'static str) -> impl Future<Output = Result<Option<impl AsRef<[u8]>>>> + Send;
    fn write(&mut self, key: &'static str, value: &[u8]) -> impl Future<Output = Result<()>> + Send;
}

/// Serves the control port. It blocks its thread, so call it from `main`, which is not one of the runtime's workers.
pub(crate) async fn serve(port: u16, mut store: impl Store) -> Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    loop {
        let (mut control, _) = listener.accept()?;
        let mut line = String::new();
        BufReader::new(&control).read_line(&mut line)?;
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["leads"] => writeln!(control, "{}", store.leads().await?)?,
            ["fill"] => {
                for key in KEYS.iter() {
                    store.write(key, VALUE).await?;
                }
                writeln!(control, "{}", KEYS.len())?;
            }
            [call @ ("read" | "write"), tasks, millis] => {
                let duration = Duration::from_millis(millis.parse()?);
                writeln!(
                    control,
                    "{}",
                    throughput(&store, call == "write", tasks.parse()?, duration).await?
                )?;
            }
            _ => return Err(format!("invalid request {line:?}: expected leads, fill, read or write").into()),
        }
    }
}

async fn throughput(store: &impl Store, writes: bool, tasks: usize, duration: Duration) -> Result<f64> {
    let (is_over, started) = (Arc::new(AtomicBool::new(false)), Instant::now());
    let running: Vec<_> = (0..tasks)
        .map(|task| tokio::spawn(repeat(store.clone(), writes, task * KEYS.len() / tasks, is_over.clone())))
        .collect();
    std::thread::sleep(duration);
    is_over.store(true, Relaxed);
    let mut calls = 0;
    for task in running {
        calls += task.await??;
    }
    Ok(calls as f64 / started.elapsed().as_secs_f64())
}

/// Makes one call at a time, and returns their number.
async fn repeat(
    mut store: impl Store,
    writes: bool,
    first_key: usize,
    is_over: Arc<AtomicBool>,
) -> Result<usize> {
    let mut calls = 0;
    while !is_over.load(Relaxed) {
        let key = &KEYS[(first_key + calls) % KEYS.len()];
        if writes {
            // A new value each time, so that no store can skip the write.
            let value = [&WRITES.fetch_add(1, Relaxed).to_le_bytes(), &VALUE[size_of::<u64>()..]].concat();
            store.write(key, &value).await?;
        } else if store.read(key).await?.is_none_or(|value| value.as_ref().len() != VALUE.len()) {
            return Err(format!("wrong value of {key}: expected {} bytes", VALUE.len()).into());
        }
        calls += 1;
    }
    Ok(calls)
}
