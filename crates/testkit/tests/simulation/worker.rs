//! A worker process that runs one seed after another, each in a fork of itself.
//!
//! A fresh process per seed would spend a third of its time on tables that openraft initialises once.

use std::io::{BufRead, BufReader, PipeReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};

use fork::Fork;
use quorate_mutations::{Mutation, VARIABLE};

/// The argument that makes this binary a worker.
pub(crate) const ARGUMENT: &str = "worker";
/// Starts the line after a run's output. The exit status follows.
const END: &str = "the run has ended with ";

pub(crate) struct Worker {
    process: Child,
    output: BufReader<PipeReader>,
}

/// The result of a seed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SeedResult {
    pub(crate) status: ExitStatus,
    pub(crate) output: String,
}

impl Worker {
    pub(crate) fn start(mutation: Option<Mutation>) -> Worker {
        let (output, writer) = std::io::pipe().expect("a pipe can be made");
        let mut command = Command::new(std::env::current_exe().expect("a process knows its program"));
        command.arg(ARGUMENT).envs(mutation.map(|mutation| (VARIABLE, mutation.name())));
        // Huge pages save a fifth of a run's time, since most of its memory is freshly mapped.
        command.env("_RJEM_MALLOC_CONF", "thp:always");
        command.stdin(Stdio::piped()).stdout(writer.try_clone().expect("and shared")).stderr(writer);
        Worker { process: command.spawn().expect("it can be started again"), output: BufReader::new(output) }
    }

    pub(crate) fn run(&mut self, seed: u64) -> SeedResult {
        writeln!(self.process.stdin.as_ref().expect("it is a pipe"), "{seed}").expect("the worker lives");
        let mut output = String::new();
        for line in (&mut self.output).lines().map_while(Result::ok) {
            if let Some(status) = line.strip_prefix(END) {
                return SeedResult {
                    status: ExitStatus::from_raw(status.parse().expect("a number")),
                    output,
                };
            }
            output.extend([&line, "\n"]);
        }
        panic!("the worker has ended at seed {seed}: {output}");
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.process.wait();
    }
}

/// Runs the seeds that arrive on the standard input. The process must have no other thread.
pub(crate) fn serve(run: fn(u64) -> ExitCode) -> ExitCode {
    base2histogram::LogScale::get(base2histogram::LogScale::DEFAULT_WIDTH);
    for line in std::io::stdin().lines().map_while(Result::ok) {
        match fork::fork().expect("there is room for a process") {
            Fork::Child => return run(line.parse().expect("a seed is a number")),
            Fork::Parent(child) => println!("{END}{}", fork::waitpid(child).expect("it is a child")),
        }
    }
    ExitCode::SUCCESS
}
