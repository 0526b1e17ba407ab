//! The Rust side of one run: the host, the options that the script has set, and why it failed.

use quorate_lua::{Aborted, Frame, Limit, Natives, Raise, Value};

use super::args::{Args, coerced_bytes, error_table};
use super::globals;
use super::register::Registration;
use super::revision::Revision;
use crate::codec::json::JsonOptions;
use crate::random::Rand48;
use crate::{Abort, Host, Input, Limits};

pub(super) struct Run<'h> {
    pub(super) limits: Limits,
    pub(super) revision: Revision,
    /// None while `FUNCTION LOAD` runs a library.
    pub(super) host: Option<&'h mut dyn Host>,
    pub(super) random: Rand48,
    pub(super) resp3: bool,
    /// The options of `cjson`, then those of each `cjson.new()`.
    pub(super) json: Vec<JsonOptions>,
    pub(super) registration: Registration,
    /// The arguments of the last command, whose buffers the next one reuses.
    pub(super) command: Vec<Vec<u8>>,
    /// [`Host::retained_bytes`] after the last command.
    pub(super) retained_bytes: usize,
    /// The most elements that the reply of a command has had.
    pub(super) longest_reply: usize,
    /// The error that has ended the script.
    pub(super) failure: Option<Failure>,
    /// Whether the script's result or error is the error reply of one of its commands.
    pub(super) error_propagated: bool,
    abort: Option<Abort>,
}

/// An error that no `pcall` has caught.
pub(super) struct Failure {
    pub(super) message: Vec<u8>,
    /// `@user_script:1`
    location: Option<String>,
}

impl<'h> Run<'h> {
    pub(super) fn new(limits: Limits, mut host: Option<&'h mut dyn Host>) -> Run<'h> {
        let seed = host.as_mut().map_or(0, |host| host.seed());
        let random = Rand48::default();
        random.seed(seed as u32 ^ (seed >> 32) as u32);
        Run {
            limits,
            revision: Revision::of(limits.runtime),
            host,
            random,
            resp3: false,
            json: vec![JsonOptions::default()],
            registration: Registration::default(),
            command: Vec::new(),
            retained_bytes: 0,
            longest_reply: 0,
            failure: None,
            error_propagated: false,
            abort: None,
        }
    }

    pub(super) fn depends_on(&mut self, input: Input) {
        if let Some(host) = &mut self.host {
            host.depends_on(input);
        }
    }

    /// Aborts the run, if the caller returns the result.
    pub(super) fn abort(&mut self, reason: Abort) -> Aborted {
        self.abort.get_or_insert(reason);
        Aborted
    }

    /// The reason for an abort, given the limit that the Lua state reports.
    pub(super) fn abort_reason(&self, limit: Option<Limit>) -> Abort {
        match limit {
            Some(Limit::Steps) => Abort::Steps,
            Some(Limit::Depth) => Abort::Depth,
            Some(Limit::Memory) => self.out_of_memory(),
            Some(Limit::Native) | None => self.abort.expect("an abort by Rust records its reason"),
        }
    }

    /// The memory limit that is lower: the script's own, or its share of the ceiling.
    pub(super) fn out_of_memory(&self) -> Abort {
        if self.heap_bytes_max() < self.limits.memory_bytes_max { Abort::Ceiling } else { Abort::Memory }
    }

    pub(super) fn heap_bytes_max(&self) -> usize {
        (self.free_bytes() / 2).min(self.limits.memory_bytes_max)
    }

    /// Aborts unless a library call may hold this many bytes outside the Lua heap.
    pub(super) fn check_copies(&mut self, bytes: usize) -> Result<(), Aborted> {
        let by_ceiling = self.free_bytes() / 4;
        if bytes <= by_ceiling.min(self.limits.memory_bytes_max) {
            return Ok(());
        }
        Err(self.abort(if by_ceiling < self.limits.memory_bytes_max {
            Abort::Ceiling
        } else {
            Abort::Memory
        }))
    }

    fn free_bytes(&self) -> usize {
        self.limits.free_bytes.saturating_sub(self.retained_bytes)
    }

    /// The error reply of a script or function that has failed.
    pub(super) fn failure_reply(&mut self, name: &str) -> Vec<u8> {
        let Some(Failure { mut message, location }) = self.failure.take() else {
            return format!("ERR Error running script {name}, execution failure").into_bytes();
        };
        if let Some(location) = location {
            message.extend_from_slice(format!(" script: {name}, on {location}.").as_bytes());
        }
        message
    }

    /// Ends a run that was not aborted.
    pub(super) fn finish(&mut self) {
        if let Some(host) = self.host.as_mut().filter(|_| self.error_propagated) {
            host.error_propagated();
        }
    }
}

impl Natives for Run<'_> {
    fn call(&mut self, frame: Frame<'_>, id: u32, instance: u32) -> Result<(), Raise> {
        let (name, function) = globals::native(id);
        function(self, Args { frame, name, instance })
    }
}

/// The error handler of a run. It records the error while the failed frames are still on the stack.
pub(super) fn record_failure(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let message = match args.get(1) {
        Value::Table(error) => {
            run.error_propagated = error.is_tagged();
            coerced_bytes(args.field(error, "err")?).map_or(b"ERR unknown error".to_vec(), Into::into)
        }
        other => error_message(other),
    };
    args.charge(message.len() / 32)?;
    let location =
        args.location(c"@user").map(|(source, line)| format!("{}:{line}", String::from_utf8_lossy(source)));
    run.failure = Some(Failure { message, location });
    args.push_result(args.get(1))
}

/// `__redis__err__handler`, which scripts can pass to `xpcall`: it returns `{err, source, line}`.
pub(super) fn describe_error(_: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    // A new table, because the error may be one that scripts share.
    let described = match args.get(1) {
        Value::Table(error) => {
            let copy = args.table(0, 4)?;
            args.entries(error)
                .try_for_each(|(key, value)| args.charge(2).and_then(|()| args.set(copy, key, value)))?;
            copy
        }
        other => error_table(args.frame, &error_message(other))?,
    };
    if let Some((source, line)) = args.location(c"@user") {
        args.set_field(described, "source", args.string(source)?)?;
        args.set_field(described, "line", f64::from(line))?;
    }
    args.push_result(described)
}

fn error_message(error: Value<'_>) -> Vec<u8> {
    [b"ERR ", &*coerced_bytes(error).unwrap_or(error.type_name().as_bytes().into())].concat()
}
