//! A bare state for measurements. Applying a request retains nothing and allocates nothing outside the state.
//!
//! Used by the tests and benchmarks of memory accounting and of stalls.

use quorate_commands::{Args, EventClasses, Events, State, WriteContext, resolve, write};
use quorate_keyspace::{Millis, Rng, Seed, Version};
use quorate_resp::{Protocol, Reply};

/// A state, with the context needed to apply requests to it.
#[derive(Debug)]
pub struct Measured {
    /// The state.
    pub state: State,
    rng: Rng,
    events: Events,
    reply: Reply,
    version: Version,
}

impl Measured {
    /// The time of every request, in 2023.
    pub const NOW: Millis = Millis(1_700_000_000_000);

    /// Creates an empty state.
    pub fn new() -> Measured {
        Measured {
            state: State::new(Seed([7; 16])),
            rng: Rng::from_u64(1),
            events: Events::new(EventClasses::NONE),
            reply: Reply::new(Protocol::Resp2),
            version: Version(0),
        }
    }

    /// Applies a request as its own entry.
    ///
    /// # Panics
    /// The command is unknown, or replies with an error.
    pub fn run(&mut self, words: &[&[u8]]) {
        let succeeds = self.try_run(words);
        assert!(succeeds, "{}: {}", words[0].escape_ascii(), self.reply.as_bytes().escape_ascii());
    }

    /// Applies a request as its own entry, and returns whether it succeeds.
    pub fn try_run(&mut self, words: &[&[u8]]) -> bool {
        let args = Args::new(words);
        let Ok(command) = resolve(args) else { return false };
        self.version.0 += 1 << 20;
        self.reply.truncate(0);
        let context = WriteContext::new(Measured::NOW, self.version, &mut self.rng, &mut self.events);
        write(&mut self.state, context, command, args, &mut self.reply);
        !self.reply.as_bytes().starts_with(b"-")
    }

    /// Applies a request whose arguments are separated by single spaces.
    ///
    /// # Panics
    /// As [`Measured::run`].
    pub fn run_line(&mut self, line: &str) {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        self.run(&words);
    }
}

impl Default for Measured {
    fn default() -> Measured {
        Measured::new()
    }
}
