//! Simulated computers on one thread. Each has a runtime with its own clock, and all advance tick by tick.
//!
//! A computer can be paused while its clock runs, and can die with or without closing its connections. [`network`]
//! carries their traffic, and [`sockets`] is its API. Nothing arrives within the tick in which it was sent, so the
//! order of computers within a tick does not matter.

pub(crate) mod network;
pub(crate) mod sockets;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, advance, sleep_until};

use self::network::Network;

thread_local! {
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static RUNNING: Cell<u32> = const { Cell::new(0) };
}

/// Returns the computer that the caller runs on.
pub(crate) fn here() -> u32 {
    RUNNING.get()
}

/// Returns the true time at the start of this tick.
pub(crate) fn now() -> Duration {
    NOW.get()
}

/// All computers, by their numbers.
pub(crate) struct Sim {
    tick: Duration,
    computers: BTreeMap<u32, Computer>,
}

struct Computer {
    program: Box<dyn Fn() -> BoxFuture<'static, ()>>,
    /// How much too fast its monotonic clock runs, in thousandths.
    gain_per_thousand: u32,
    process: Option<Process>,
}

struct Process {
    runtime: Runtime,
    /// Its start, in true time and by its own clock.
    began: (Duration, Instant),
    paused_until: Option<Duration>,
}

impl Sim {
    /// Starts this thread's simulation at time zero.
    pub(crate) fn new(tick: Duration, network: Network) -> Sim {
        NOW.set(Duration::ZERO);
        network.install();
        Sim { tick, computers: BTreeMap::new() }
    }

    /// Adds a computer, which runs `program` now and at each further start.
    pub(crate) fn add<F>(&mut self, number: u32, gain_per_thousand: u32, program: impl Fn() -> F + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let program = Box::new(move || Box::pin(program()) as BoxFuture<'static, ()>);
        self.computers.insert(number, Computer { program, gain_per_thousand, process: None });
        self.start(number);
    }

    pub(crate) fn start(&mut self, number: u32) {
        self.kill(number);
        network::with(|network| network.set_power(number, true));
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("it needs nothing of the system");
        let began = (now(), runtime.block_on(async { Instant::now() }));
        let computer = self.computer(number);
        runtime.spawn((computer.program)());
        computer.process = Some(Process { runtime, began, paused_until: None });
    }

    /// Kills a computer's process. Its connections close, which peers notice if it has power.
    pub(crate) fn kill(&mut self, number: u32) {
        // Close them first, so that destructors send nothing.
        network::with(|network| network.close_all(number));
        self.computer(number).process = None;
    }

    /// Pauses a computer. Its sockets still receive, and its clocks keep running.
    pub(crate) fn pause(&mut self, number: u32, length: Duration) {
        if let Some(process) = &mut self.computer(number).process {
            process.paused_until = process.paused_until.max(Some(now() + length));
        }
    }

    /// Ends all pauses now.
    pub(crate) fn resume_all(&mut self) {
        for process in self.computers.values_mut().filter_map(|computer| computer.process.as_mut()) {
            process.paused_until = process.paused_until.min(Some(now()));
        }
    }

    pub(crate) fn is_paused(&self, number: u32) -> bool {
        self.computers[&number].process.as_ref().is_some_and(|process| process.paused_until.is_some())
    }

    /// Spawns a task on a computer, if its process is running.
    pub(crate) fn spawn(&self, number: u32, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.computers[&number].process {
            process.runtime.spawn(task);
        }
    }

    /// Advances all computers by one tick.
    pub(crate) fn step(&mut self) {
        let (from, until) = (now(), now() + self.tick);
        network::with(Network::deliver);
        for (number, Computer { gain_per_thousand, process, .. }) in &mut self.computers {
            let Some(process) = process.as_mut().filter(|process| process.paused_until <= Some(from)) else {
                continue;
            };
            let (began, was_paused) = (process.began, process.paused_until.take().is_some());
            let shown = |time: Duration| {
                let millis = (time - began.0).as_millis() as u64;
                began.1 + Duration::from_millis(millis + millis * u64::from(*gain_per_thousand) / 1_000)
            };
            RUNNING.set(*number);
            process.runtime.block_on(async {
                if was_paused {
                    advance(shown(from) - Instant::now()).await;
                }
                sleep_until(shown(until)).await;
            });
        }
        NOW.set(until);
    }

    fn computer(&mut self, number: u32) -> &mut Computer {
        self.computers.get_mut(&number).expect("it was added")
    }
}
