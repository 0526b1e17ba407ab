//! Feeds parsers with bytes that nobody would write, within `cargo test` and on stable Rust.
//!
//! ```text
//! valid inputs ──► changed by chance, of a seed ──► the parser ──► no panic, little memory, little time
//! ```
//!
//! For: one test for each parser. What else must hold of an input (that what is accepted survives a round trip, say) the
//! parser's entry point asserts itself: it is in the file `fuzzing.rs` of its crate, and `fuzz/` runs the same one for
//! hours, guided by coverage.
//! Leaves to others: what is valid. Every parser brings examples, best made by our own encoders or kept in fixtures.
//!
//! Invariants: the same seed makes the same input, whatever ran before; nothing is measured in the time of a clock on a
//! wall, so that a busy machine changes nothing.
//!
//! | variable | effect |
//! |---|---|
//! | `QUORATE_SEED=17` | this one input |
//! | `QUORATE_SEEDS=100000` | so many inputs for each parser, or `500..900` |
//! | `QUORATE_FUZZ=3` | so many times the inputs that each parser asks for |
//! | `QUORATE_CORPUS=FOLDER` | writes the valid inputs into folders below this one, for `fuzz/` |

mod chance;
mod measure;
mod mutate;
mod shrink;

use std::{fmt::Write as _, ops::Range, path::Path};

pub use self::chance::Chance;
pub use tikv_jemallocator::Jemalloc as Allocator;

/// Inputs are at most this long. Their length is what tells linear from quadratic time.
pub const INPUT_BYTES_MAX: usize = 64 << 10;

/// One input in so many is as long as an input may be.
const LONG_ONE_IN: u64 = 100;
/// Valid inputs are cut at no more places than this.
const TRUNCATIONS_MAX: usize = 64;

/// A parser: whether it accepts these bytes. It panics if anything is wrong with what it accepts.
pub type Accepts = fn(&[u8]) -> bool;

/// A parser and what is known of its language.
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
    /// A parser by the name that it has in `fuzz/`, and inputs that it accepts.
    ///
    /// # Panics
    /// There are none.
    #[must_use]
    pub fn new(name: &'static str, accepts: Accepts, valid: Vec<Vec<u8>>) -> Parser {
        assert!(!valid.is_empty(), "a parser needs something to begin with");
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

    /// Words of the parser's language, which chance would not find.
    #[must_use]
    pub fn words<W: AsRef<[u8]>>(mut self, words: impl IntoIterator<Item = W>) -> Parser {
        self.words.extend(words.into_iter().map(|word| word.as_ref().to_vec()));
        self
    }

    /// An input that ends early is refused, wherever it ends.
    #[must_use]
    pub fn rejects_truncated(mut self) -> Parser {
        self.rejects_truncated = true;
        self
    }

    /// What the parser may allocate for an input, all in all: so many bytes, and so many for each byte of it.
    #[must_use]
    pub fn allocates(mut self, bytes_base: u64, bytes_per_byte: u64) -> Parser {
        (self.bytes_base, self.bytes_per_byte) = (bytes_base, bytes_per_byte);
        self
    }

    /// Feeds the valid inputs, their beginnings, and so many that are changed by chance.
    ///
    /// # Panics
    /// The parser does not stand one of them. The message has the smallest input found that shows it, and the line that
    /// repeats it.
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

    /// The input of a seed.
    fn input(&self, seed: u64) -> Vec<u8> {
        let mut chance = Chance::new(seed);
        let mut input = chance.pick(&self.valid).clone();
        let mutator = mutate::Mutator { valid: &self.valid, words: &self.words };
        if seed % LONG_ONE_IN == LONG_ONE_IN - 1 {
            mutate::lengthen(&mut input, &mut chance);
        }
        for _ in 0..=chance.below(4) {
            mutator.mutate(&mut input, &mut chance);
        }
        input.truncate(INPUT_BYTES_MAX);
        input
    }

    /// Valid inputs are accepted as they are. So the corpus really leads into the parser.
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

    /// Whether the parser accepts an input, or what is wrong with the parser.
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
                .expect("a string takes everything");
        }
        panic!("{message}");
    }

    fn write_corpus(&self, dir: &Path) {
        std::fs::create_dir_all(dir).expect("a folder that can be made");
        // Several tests may have examples for one parser.
        let test = test_name().replace("::", "-");
        for (number, valid) in self.valid.iter().enumerate() {
            std::fs::write(dir.join(format!("{test}-{number}")), valid)
                .expect("a folder that can be written");
        }
    }
}

/// The test that runs on this thread, as `cargo test` knows it.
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

/// Bytes as a Rust literal.
fn text(input: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 4000;
    let shown = &input[..input.len().min(SHOWN_BYTES_MAX)];
    let more = if shown.len() < input.len() { " and more" } else { "" };
    format!("b\"{}\"{more}", shown.escape_ascii())
}

#[cfg(test)]
mod tests;
