//! The ACL that applies to a caller of the admin API.

use std::sync::Arc;

use quorate_commands::{Args, User};

/// The caller of a view: a Redis user, or by default a token or a local user, which has no ACL.
#[derive(Clone, Default)]
pub(crate) struct Viewer(Option<Arc<User>>);

/// Why a view cannot be shown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ViewError {
    #[error("invalid {name} {value:?}: expected {expected}")]
    Invalid { name: &'static str, value: String, expected: String },
    #[error("the ACL of this Redis user does not allow {0} for this request")]
    Denied(&'static str),
    #[error("this node cannot read keys now: {0}")]
    Unavailable(#[from] quorate_engine::group::Failure),
}

impl ViewError {
    pub(super) fn invalid(
        name: &'static str,
        value: impl ToString,
        expected: impl Into<String>,
    ) -> ViewError {
        ViewError::Invalid { name, value: value.to_string(), expected: expected.into() }
    }
}

impl Viewer {
    pub(crate) fn of_user(user: &Arc<User>) -> Viewer {
        Viewer(Some(Arc::clone(user)))
    }

    pub(crate) fn is_unrestricted(&self) -> bool {
        self.0.as_ref().is_none_or(|user| user.is_unrestricted())
    }

    /// Whether the caller could send this request to the RESP port.
    pub(super) fn may_run(&self, request: &[&[u8]]) -> bool {
        let args = Args::new(request);
        self.0.as_ref().is_none_or(|user| {
            quorate_commands::resolve(args).is_ok_and(|command| user.check(command, args).is_ok())
        })
    }

    /// Requires the permission for `command`, which may include a subcommand, with these arguments.
    pub(crate) fn require(&self, command: &'static str, args: &[&[u8]]) -> Result<(), ViewError> {
        let mut request: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        request.extend_from_slice(args);
        if self.may_run(&request) { Ok(()) } else { Err(ViewError::Denied(command)) }
    }

    /// Whether a listing may include this key.
    pub(super) fn may_list(&self, key: &[u8]) -> bool {
        self.may_run(&[b"TYPE", key])
    }

    /// Requires the permission to use a database.
    pub(super) fn require_database(&self, db: u8) -> Result<(), ViewError> {
        if db == 0 { Ok(()) } else { self.require("SELECT", &[db.to_string().as_bytes()]) }
    }
}

/// Checks the `limit` parameter of a listing.
pub(super) fn page_limit(limit: Option<usize>) -> Result<usize, ViewError> {
    const DEFAULT: usize = 100;
    const MAX: usize = 500;
    match limit.unwrap_or(DEFAULT) {
        limit @ 1..=MAX => Ok(limit),
        limit => Err(ViewError::invalid("limit", limit, format!("1 to {MAX}"))),
    }
}
