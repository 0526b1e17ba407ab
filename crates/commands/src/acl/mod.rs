//! Access control lists: users and their permissions for commands, keys and channels.
//!
//! Users are part of the replicated state (`docs/decisions/0017-users-are-part-of-the-state.md`). The apply task
//! changes them and checks the commands that scripts call. The node authenticates connections, checks each request of a
//! restricted user, and keeps the `ACL LOG`.
//!
//! [`User::is_unrestricted`] takes constant time. Only the SHA-256 of a password is stored, and `Debug` hides it.

mod absent;
mod canonical;
mod check;
mod command_set;
pub(crate) mod commands;
mod hashing;
mod password;
mod principal;
mod rule;
mod selector;
mod user;
mod users;

pub use self::canonical::InvalidUser;
pub(crate) use self::canonical::check_rules;
pub use self::check::{AclDenied, DenialReason};
pub use self::password::PasswordHash;
pub use self::principal::{Credential, Denial, Principal};
pub use self::user::User;
pub(crate) use self::users::{Account, RULES_BYTES_MAX, RULES_MAX};
pub use self::users::{DEFAULT_USER, Users};
