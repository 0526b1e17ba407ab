//! The settings of a node: name, type, unit, default, bounds and what it does, each written once.
//!
//! For: everybody who needs a default or a bound. Flags, environment, file, help and `docs/configuration.md` are made from
//! this table, and the options of programs that embed a node begin with its defaults.
//! It also has the `HOST:PORT` parser, and the escaping of input for terminals.
//! Leaves to others: how lists are written (`quorate-server`, `quorate-cli`), what contradicts each other
//! (`quorate-server`), and the settings of the cluster, which `CONFIG SET` changes (`quorate-commands`).
//!
//! Invariant: a default or a bound of a setting stands here and nowhere else. Constants alone; nothing is read or kept.

mod address;
mod choices;
mod number;
mod printable;
mod table;

pub use self::address::{AddressError, HostPort};
pub use self::choices::{
    Choice, DebugAccess, LogEngine, LogFormat, PeerTls, ReadMode, Roles, TlsAuthClients,
};
pub use self::number::{Bounds, Number, OutOfBounds, Unit};
pub use self::printable::printable;
pub use self::table::*;

/// One setting. `D` is the type of its default, and `A` what is allowed beyond what the type says.
#[derive(Debug, Clone, Copy)]
pub struct Setting<D: 'static, A = ()> {
    /// Its name in the file; flag and variable follow from it.
    pub name: &'static str,
    /// The heading under which help and documentation show it.
    pub group: &'static str,
    /// What it does, in a few sentences.
    pub doc: &'static str,
    /// What holds where nobody says anything.
    pub default: D,
    /// Its unit and bounds.
    pub allowed: A,
}

/// An address, a path or another text.
pub type Text = Setting<&'static str>;
/// `yes` or `no`.
pub type Switch = Setting<bool>;
/// A setting that has no value unless it is given one.
pub type Unset = Setting<()>;
