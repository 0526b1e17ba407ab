//! The table of node settings: name, type, unit, default, bounds and description.
//!
//! Flags, environment variables, the configuration file, help, `docs/configuration.md`, the server's options and the
//! defaults of the embedding API all derive from this table. The crate also has the `HOST:PORT` parser, the cluster
//! id, terminal escaping, shell quoting and rounded sizes.
//!
//! List syntax and checks across settings are in `quorate-server` and `quorate-cli`. Cluster settings (`CONFIG SET`)
//! are in `quorate-commands`.
//!
//! Invariant: a setting's default and bounds are defined only here. The crate does no I/O and has no state.

// This crate is compiled before those that use the system, so their errors do not bury this one.
#[cfg(not(any(target_os = "linux", target_os = "android", target_os = "macos")))]
compile_error!("unsupported operating system: Quorate needs Linux, or macOS for development");

mod address;
mod choices;
mod cluster_id;
mod generate;
mod number;
mod printable;
mod row;
mod shell;
mod size;
mod table;

pub use self::address::{AddressError, HostPort};
pub use self::choices::*;
pub use self::cluster_id::{ClusterId, InvalidClusterId, id_as_number};
pub use self::number::{Bounds, InvalidNumber, Number, OutOfBounds, Unit};
pub use self::printable::printable;
pub use self::row::Row;
pub use self::shell::shell_word;
pub use self::size::{human_bytes, short_bytes};
pub use self::table::*;

/// One setting. `D` is the type of its default, and `A` its constraints.
#[derive(Debug, Clone, Copy)]
pub struct Setting<D: 'static, A = ()> {
    /// Its name in the configuration file. The flag and the environment variable derive from it.
    pub name: &'static str,
    /// The heading under which help and documentation show it.
    pub group: &'static str,
    /// Its description, in a few sentences.
    pub doc: &'static str,
    /// The default value.
    pub default: D,
    /// Its unit and bounds.
    pub allowed: A,
}

/// An address, a path or another text.
pub type Text = Setting<&'static str>;
/// `yes` or `no`.
pub type Switch = Setting<bool>;
/// A setting without a default.
pub type Unset = Setting<()>;
/// The path of a file, without a default.
pub type FilePath = Setting<(), FileContents>;

/// The contents of the file that a setting names. The node and the doctor warn if every user can read a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileContents {
    /// Nothing secret.
    NoSecret,
    /// One token or shared secret per line.
    Tokens,
    /// One password.
    Password,
    /// A secret in another format, which the code that loads the file checks.
    OtherSecret,
}
