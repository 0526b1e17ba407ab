//! The machines of one thread or [`Interpreter`](super::Interpreter), and the index of their compiled code.
//!
//! A garbage collection visits all code in its Lua state. So a machine holds only a few MiB of it, and further scripts go
//! to a new machine. Beyond its share of the free memory, the pool drops whole machines.
//!
//! Invariant: all machines give the same results, so nothing here can affect a script.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::machine::{Kind, Machine};
use crate::{Abort, CompileError, Runtime};

/// A task may fill this fraction of the free memory, and so may all threads together.
const FREE_BYTES_DIVISOR: usize = 8;
const BYTES_MIN: usize = 16 << 20;
const BYTES_MAX: usize = 256 << 20;
/// More scripts than the replicated state keeps. Without this limit, those that it has evicted would fill the share.
const CHUNKS_MAX: usize = 50_000;

/// The number of pools that belong to threads.
static THREADS: AtomicUsize = AtomicUsize::new(0);

/// The owner of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// A thread, for reads and trials.
    Thread,
    /// A task, for the log.
    Task,
}

/// A script or a library.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) runtime: Runtime,
    pub(super) kind: Kind,
    pub(super) sha: &'a str,
    pub(super) code: &'a [u8],
}

pub(super) struct Pool {
    owner: Owner,
    /// By the order of creation. All have the same runtime, and only the last gets new code.
    machines: BTreeMap<u64, Member>,
    created: u64,
    /// By [`Kind`] and SHA-1: the machine, and the chunk's number in it.
    places: [BTreeMap<Box<str>, (u64, usize)>; 2],
    bytes: usize,
    /// [`Limits::free_bytes`](crate::Limits::free_bytes) of the last call.
    pub(super) free_bytes: usize,
}

struct Member {
    machine: Machine,
    /// Its keys in [`Pool::places`].
    keys: Vec<(Kind, Box<str>)>,
    /// Its part of [`Pool::bytes`].
    bytes: usize,
}

impl Pool {
    pub(super) fn new(owner: Owner) -> Pool {
        if owner == Owner::Thread {
            THREADS.fetch_add(1, Relaxed);
        }
        let (machines, places) = Default::default();
        Pool { owner, machines, created: 0, places, bytes: 0, free_bytes: 0 }
    }

    /// Calls `work` with a machine that has loaded the source.
    pub(super) fn run<R>(
        &mut self,
        source: Source<'_>,
        work: impl FnOnce(&mut Machine) -> Result<R, Abort>,
    ) -> Result<Result<R, Abort>, CompileError> {
        if self.machines.values().next().is_some_and(|member| member.machine.runtime != source.runtime) {
            (self.machines, self.places, self.bytes) = Default::default();
        }
        let place = self.places[source.kind as usize].get(source.sha).copied();
        let id = place.map_or_else(|| self.open_machine(source.runtime), |(id, _)| id);
        let member = self.machines.get_mut(&id).expect("a place is removed with its machine");
        let chunk = match place {
            Some((_, chunk)) => Ok(chunk),
            None => member.machine.compile(source.kind, source.code).inspect(|chunk| {
                member.keys.push((source.kind, source.sha.into()));
                self.places[source.kind as usize].insert(source.sha.into(), (id, *chunk));
            }),
        };
        let result = chunk.map(|chunk| {
            member.machine.load(chunk);
            work(&mut member.machine)
        });
        let is_kept = match &result {
            // Every long script ends its trial in this way. In the log, aborts are too rare to be worth a reuse.
            Ok(Err(abort)) => *abort == Abort::Steps && self.owner == Owner::Thread,
            _ => true,
        };
        if is_kept {
            member.machine.reset();
            self.bytes -= member.bytes;
            member.bytes = member.machine.bytes();
            self.bytes += member.bytes;
            self.shrink(id);
        } else {
            self.remove(id);
        }
        result
    }

    /// Returns a machine that can take more code.
    fn open_machine(&mut self, runtime: Runtime) -> u64 {
        if let Some((id, _)) = self.machines.last_key_value().filter(|(_, last)| !last.machine.is_full()) {
            return *id;
        }
        self.created += 1;
        let member = Member { machine: Machine::new(runtime), keys: Vec::new(), bytes: 0 };
        self.machines.insert(self.created, member);
        self.created
    }

    /// Drops machines other than `kept` until the rest fit. It scatters its choice: if it dropped the oldest, a cycle
    /// through slightly too many scripts would compile every one.
    fn shrink(&mut self, kept: u64) {
        while self.machines.len() > 1 && self.is_too_large() {
            let scattered = (self.created.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize;
            let mut others = self.machines.keys().copied().filter(|id| *id != kept);
            let id = others.nth(scattered % (self.machines.len() - 1)).expect("the index is in range");
            self.remove(id);
        }
    }

    fn is_too_large(&self) -> bool {
        let sharers = if self.owner == Owner::Thread { THREADS.load(Relaxed) } else { 1 };
        self.bytes > (self.free_bytes / FREE_BYTES_DIVISOR / sharers).clamp(BYTES_MIN, BYTES_MAX)
            || self.places.iter().map(BTreeMap::len).sum::<usize>() > CHUNKS_MAX
    }

    fn remove(&mut self, id: u64) {
        let member = self.machines.remove(&id).expect("the machine is in the pool");
        self.bytes -= member.bytes;
        for (kind, sha) in &member.keys {
            self.places[*kind as usize].remove(sha);
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        if self.owner == Owner::Thread {
            THREADS.fetch_sub(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_resp::{Protocol, Reply};

    use super::super::run::Run;
    use super::*;
    use crate::Limits;

    const LIMITS: Limits =
        Limits { runtime: Runtime::V4 { redis_version: "7.4.0" }, steps_max: 10_000, ..Limits::RUN };

    /// Runs a script. Returns whether it had to be compiled, and its reply.
    fn eval(pool: &mut Pool, sha: &str, code: &str) -> (bool, Result<String, Abort>) {
        let is_compiled = !pool.places[Kind::Script as usize].contains_key(sha);
        let source = Source { runtime: LIMITS.runtime, kind: Kind::Script, sha, code: code.as_bytes() };
        let result = pool.run(source, |machine| {
            let (mut run, mut reply) = (Run::new(LIMITS, None), Reply::new(Protocol::Resp2));
            assert!(machine.run_script(&mut run, &[], &[])?);
            machine.write_result(&mut run, &mut reply)?;
            Ok(String::from_utf8_lossy(reply.as_bytes()).into_owned())
        });
        (is_compiled, result.expect("it compiles"))
    }

    /// Runs `count` scripts of 2 kB in turn. Returns how many had to be compiled.
    fn cycle(pool: &mut Pool, count: usize) -> usize {
        let helpers =
            "local function f(a, b) if a > b then return a - 1 else return b + 1 end end ".repeat(25);
        let is_compiled = |n: &usize| {
            let (is_compiled, reply) = eval(pool, &n.to_string(), &format!("{helpers} return {n}"));
            assert_eq!(reply, Ok(format!(":{n}\r\n")));
            is_compiled
        };
        (0..count).filter(is_compiled).count()
    }

    #[test]
    fn many_scripts_are_compiled_once_while_memory_is_free() {
        let mut pool = Pool::new(Owner::Task);
        pool.free_bytes = 1 << 30;
        assert_eq!([cycle(&mut pool, 3000), cycle(&mut pool, 3000)], [3000, 0]);
        assert!(pool.bytes > BYTES_MIN, "{}", pool.bytes);
        assert!(pool.machines.values().all(|member| member.bytes < 8 << 20));

        pool.free_bytes = 0;
        assert!(cycle(&mut pool, 3000) > 0);
        let bytes: usize = pool.machines.values().map(|member| member.machine.bytes()).sum();
        assert_eq!(bytes, pool.bytes);
        assert!(bytes <= BYTES_MIN, "{bytes}");
    }

    #[test]
    fn the_number_of_small_scripts_is_bounded() {
        let mut pool = Pool::new(Owner::Task);
        pool.free_bytes = usize::MAX;
        for n in 0..=CHUNKS_MAX {
            assert!(eval(&mut pool, &n.to_string(), "return 1").0);
        }
        assert!((CHUNKS_MAX / 2..=CHUNKS_MAX).contains(&pool.places[Kind::Script as usize].len()));
    }

    #[test]
    fn a_thread_keeps_its_code_when_a_script_runs_out_of_steps() {
        for (owner, is_compiled_again) in [(Owner::Thread, false), (Owner::Task, true)] {
            let mut pool = Pool::new(owner);
            for is_compiled in [true, is_compiled_again] {
                assert_eq!(eval(&mut pool, "short", "return 1"), (is_compiled, Ok(":1\r\n".into())));
                assert_eq!(eval(&mut pool, "long", "while true do end"), (is_compiled, Err(Abort::Steps)));
            }
        }
    }
}
