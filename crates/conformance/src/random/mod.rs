//! Seeded generation of valid and invalid commands from the command table.

mod draw;
mod generate;
mod reference;
mod setup;
mod values;

pub use quorate_keyspace::Rng;

pub use self::draw::{Draw, seeded};
pub use self::generate::{Generator, Request, Step};
pub use self::reference::{Known, Reference, Tokens};
pub use self::setup::values;
pub use self::values::{FAMILIES, WORDS};
