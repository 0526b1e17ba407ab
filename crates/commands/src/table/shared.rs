//! Rows and arguments that several groups share.

use crate::Flag::{Loading, Stale};
use crate::command::ArgumentKind::{Integer, UnixTime};
use crate::{Argument, Command, Flags, Route, introspection};

const EX: Argument = Argument::new("seconds", Integer).token("EX");
const PX: Argument = Argument::new("milliseconds", Integer).token("PX");
const EXAT: Argument = Argument::new("unix-time-seconds", UnixTime).token("EXAT");
const PXAT: Argument = Argument::new("unix-time-milliseconds", UnixTime).token("PXAT");

pub(super) const EXPIRY_OR_KEEPTTL: Argument =
    Argument::one_of("expiration", &[EX, PX, EXAT, PXAT, Argument::word("keepttl", "KEEPTTL")]).optional();

pub(super) const EXPIRY_OR_PERSIST: Argument =
    Argument::one_of("expiration", &[EX, PX, EXAT, PXAT, Argument::word("persist", "PERSIST")]).optional();

pub(super) const EXPIRY_CONDITION: Argument = Argument::one_of(
    "condition",
    &[
        Argument::word("nx", "NX"),
        Argument::word("xx", "XX"),
        Argument::word("gt", "GT"),
        Argument::word("lt", "LT"),
    ],
)
.optional();

/// Returns the row of a container's `HELP` subcommand. `defaults` supplies the group and the ACL categories.
pub(super) const fn help_row(parent: &'static str, since: &'static str, defaults: Command) -> Command {
    Command {
        name: "help",
        parent: Some(parent),
        arity: 2,
        flags: Flags::of(&[Loading, Stale]),
        since,
        summary: "Lists the subcommands.",
        stateless: true,
        route: Route::Read(introspection::help),
        ..defaults
    }
}
