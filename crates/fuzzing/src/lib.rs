//! A mutation-based fuzzer for parsers that runs within `cargo test` on stable Rust.
//!
//! ```text
//! valid inputs ──► seeded random mutations ──► the parser ──► no panic, bounded memory, bounded time
//! ```
//!
//! Each parser has one test, which supplies valid inputs, preferably from our encoders or from fixtures. Its entry
//! point, in the crate's `fuzzing.rs`, asserts any further properties, such as round trips. `fuzz/` runs the same entry
//! points for hours, guided by coverage.
//!
//! A seed always yields the same input, whatever ran before. No wall-clock time is measured, so a busy machine changes
//! nothing.
//!
//! ```text
//! QUORATE_SEED=17        only this input
//! QUORATE_SEEDS=100000   this many inputs per parser, or a range such as 500..900
//! QUORATE_FUZZ=3         multiplies each parser's number of inputs
//! QUORATE_CORPUS=DIR     writes the valid inputs to subdirectories of DIR, for fuzz/
//! ```

mod measure;
mod mutate;
mod random;
mod shrink;

use std::{fmt::Write as _, ops::Range, path::Path};

pub use self::random::Draw;
pub use rand_xoshiro::{SplitMix64, rand_core::SeedableRng};
pub use tikv_jemallocator::Jemalloc as Allocator;

/// The maximum input length: long enough to tell linear from quadratic time.
pub const INPUT_BYTES_MAX: usize = 64 << 10;

/// One input in this many has the maximum length.
const LONG_ONE_IN: u64 = 100;
/// The maximum number of truncations of each valid input.
const TRUNCATIONS_MAX: usize = 64;

/// A parser's entry point. Returns whether it accepts the bytes, and panics if an accepted input violates a property.
pub type Accepts = fn(&[u8]) -> bool;

/// A parser to fuzz, with examples and tokens of its language.
#[derive(Debug)]
pub struct Parser {
    name: &'static str,
    accepts: Accepts,
    valid: Vec<Vec<u8>>,
    words: Vec<Vec<u8>>,
    rejects_truncated: bool,
    bytes_base: u64,
    bytes_per_byte: u64,
}

impl Parser {
    /// Creates a parser from its name in `fuzz/`, its entry point, and inputs that it accepts.
    ///
    /// # Panics
    /// `valid` is empty.
    #[must_use]
    pub fn new(name: &'static str, accepts: Accepts, valid: Vec<Vec<u8>>) -> Parser {
        assert!(!valid.is_empty(), "a parser needs at least one valid input");
        Parser {
            name,
            accepts,
            valid,
            words: Vec::new(),
            rejects_truncated: false,
            bytes_base: 1 << 20,
            bytes_per_byte: 200,
        }
    }

    /// Adds a dictionary of tokens that random mutations would not find.
    #[must_use]
    pub fn words<W: AsRef<[u8]>>(mut self, words: impl IntoIterator<Item = W>) -> Parser {
        self.words.extend(words.into_iter().map(|word| word.as_ref().to_vec()));
        self
    }

    /// Requires that every truncation of a valid input is rejected.
    #[must_use]
    pub fn rejects_truncated(mut self) -> Parser {
        self.rejects_truncated = true;
        self
    }

    /// Limits the parser's total allocations for an input to `bytes_base`, plus `bytes_per_byte` for each input byte.
    #[must_use]
    pub fn allocates(mut self, bytes_base: u64, bytes_per_byte: u64) -> Parser {
        (self.bytes_base, self.bytes_per_byte) = (bytes_base, bytes_per_byte);
        self
    }

    /// Runs the parser on the valid inputs, on their prefixes, and on `inputs` mutated ones.
    ///
    /// # Panics
    /// The parser fails on an input. The message has the shrunk input and the command that replays it.
    pub fn fuzz(self, inputs: u64) {
        if let Some(dir) = std::env::var_os("QUORATE_CORPUS") {
            return self.write_corpus(&Path::new(&dir).join(self.name));
        }
        measure::assert_counted();
        let seeds = seeds(inputs);
        if seeds.end - seeds.start != 1 {
            self.check_examples();
        }
        for seed in seeds {
            let input = self.input(seed);
            if let Err(reason) = self.try_on(&input) {
                self.fail(&input, &reason, Some(seed));
            }
        }
    }

    /// Returns the input of a seed.
    fn input(&self, seed: u64) -> Vec<u8> {
        let mut rng = SplitMix64::seed_from_u64(seed);
        let mut input = rng.pick(&self.valid).clone();
        let mutator = mutate::Mutator { valid: &self.valid, words: &self.words };
        if seed % LONG_ONE_IN == LONG_ONE_IN - 1 {
            mutate::lengthen(&mut input, &mut rng);
        }
        for _ in 0..=rng.below(4) {
            mutator.mutate(&mut input, &mut rng);
        }
        input.truncate(INPUT_BYTES_MAX);
        input
    }

    /// Checks that the valid inputs are accepted, which proves that the corpus exercises the parser, and runs their
    /// prefixes.
    fn check_examples(&self) {
        for valid in &self.valid {
            match self.try_on(valid) {
                Ok(true) => {}
                Ok(false) => panic!("this input is not accepted:\n{}", text(valid)),
                Err(reason) => self.fail(valid, &reason, None),
            }
            let step = valid.len().div_ceil(TRUNCATIONS_MAX).max(1);
            for cut in (0..valid.len()).step_by(step).chain(valid.len().checked_sub(1)) {
                match self.try_on(&valid[..cut]) {
                    Ok(accepted) => assert!(
                        !(accepted && self.rejects_truncated),
                        "cut at {cut} of {}, it is accepted:\n{}",
                        valid.len(),
                        text(&valid[..cut])
                    ),
                    Err(reason) => self.fail(&valid[..cut], &reason, None),
                }
            }
        }
    }

    /// Returns whether the parser accepts an input, or how it failed.
    fn try_on(&self, input: &[u8]) -> Result<bool, String> {
        let bytes_max = self.bytes_base + self.bytes_per_byte * input.len() as u64;
        measure::run(self.accepts, input, bytes_max)
    }

    fn fail(&self, input: &[u8], reason: &str, seed: Option<u64>) -> ! {
        let smallest = shrink::shrink(input, |input| self.try_on(input).is_err());
        let mut message = format!(
            "{}: {reason}\nthe smallest input that does it, {} bytes:\n{}",
            self.name,
            smallest.len(),
            text(&smallest)
        );
        if let Some(seed) = seed {
            let package = std::env::var("CARGO_PKG_NAME").unwrap_or_default();
            write!(message, "\nreplay: QUORATE_SEED={seed} cargo test -p {package} {}", test_name())
                .expect("writing to a String cannot fail");
        }
        panic!("{message}");
    }

    fn write_corpus(&self, dir: &Path) {
        std::fs::create_dir_all(dir).expect("the corpus directory can be created");
        // Several tests may have examples for one parser.
        let test = test_name().replace("::", "-");
        for (number, valid) in self.valid.iter().enumerate() {
            std::fs::write(dir.join(format!("{test}-{number}")), valid)
                .expect("the corpus directory is writable");
        }
    }
}

/// Returns the name of the test that runs on this thread.
fn test_name() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
}

fn seeds(inputs: u64) -> Range<u64> {
    let number = |text: &str| text.parse::<u64>().expect("a number, or a range such as 500..900");
    if let Ok(seed) = std::env::var("QUORATE_SEED") {
        let seed = number(&seed);
        return seed..seed + 1;
    }
    match std::env::var("QUORATE_SEEDS") {
        Err(_) => 0..inputs * std::env::var("QUORATE_FUZZ").map_or(1, |times| number(&times)),
        Ok(text) => match text.split_once("..") {
            Some((first, end)) => number(first)..number(end),
            None => 0..number(&text),
        },
    }
}

/// Formats bytes as a Rust literal.
fn text(input: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 4000;
    let shown = &input[..input.len().min(SHOWN_BYTES_MAX)];
    let more = if shown.len() < input.len() { " and more" } else { "" };
    format!("b\"{}\"{more}", shown.escape_ascii())
}

#[cfg(test)]
mod tests;
