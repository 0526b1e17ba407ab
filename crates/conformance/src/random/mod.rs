//! Seeded generation of valid and invalid commands from the command table.

mod chance;
mod generate;
mod reference;
mod setup;
mod values;

pub use self::chance::Chance;
pub use self::generate::{Generator, Request, Step};
pub use self::reference::{Known, Reference, Tokens};
pub use self::setup::values;
pub use self::values::FAMILIES;
