//! The runtime and the limits of one run. Both decide results, so they follow from the replicated state.

/// The implementation that runs a script. The results of a released runtime never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runtime {
    /// Below feature level 5. It frees no memory during a run, and `pairs` sorts the keys.
    V1,
    /// At feature level 5. It collects garbage, and its libraries cost about as much as those of Redis.
    V2 {
        /// `redis.REDIS_VERSION`, as `major.minor.patch`.
        redis_version: &'static str,
    },
    /// At feature level 6. It is V2 with V1's sorted `pairs`, a reserve of steps, and correctly rounded powers.
    V3 {
        /// `redis.REDIS_VERSION`, as `major.minor.patch`.
        redis_version: &'static str,
    },
    /// From feature level 7. It is V3, but `pairs` and `next` visit the items that the loop appends to a list.
    V4 {
        /// `redis.REDIS_VERSION`, as `major.minor.patch`.
        redis_version: &'static str,
    },
}

/// The limits of one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The runtime, which defines how steps and memory are counted.
    pub runtime: Runtime,
    /// The budget: a Lua instruction is one step, and library functions count in proportion to their work.
    pub steps_max: u64,
    /// The largest Lua heap. V1 frees nothing during a run, so there it limits the sum of all allocations.
    pub memory_bytes_max: usize,
    /// The base cost of a command, in steps. `os.clock` shows it.
    pub command_steps: usize,
    /// The memory left for the run under the cluster's memory ceiling. Memory that its commands retain is deducted.
    /// Half of the rest is for the Lua heap, and a quarter for the copies of one library call, whose buffers double as
    /// they grow.
    pub free_bytes: usize,
}

impl Limits {
    /// The default for scripts and functions. Commands are undercharged, because ordinary scripts run one or two for
    /// each of very many keys. A script that only runs commands still ends within seconds.
    pub const RUN: Limits = Limits {
        runtime: Runtime::V1,
        steps_max: 100_000_000,
        memory_bytes_max: 256 * 1024 * 1024,
        command_steps: 50,
        free_bytes: usize::MAX,
    };
    /// The limits of a library's code while it registers its functions.
    pub const LOAD: Limits =
        Limits { steps_max: 5_000_000, memory_bytes_max: 32 * 1024 * 1024, ..Limits::RUN };
}
