//! The password that a new cluster begins with: the one in its nodes' `requirepass-file`.
//!
//! For: a cluster that is never open, not even before its administrator comes. Leaves to others: reading the file (the
//! server), passwords that are set later (`CONFIG SET`), which this one never overwrites.
//! Invariants: it is put in place once in a cluster's life, by an entry of the log, and only where the default user
//! needs no password; a node that has one serves nobody before that entry is applied.
//! Called by: the node's start (`put`), the apply task (`apply`).

use std::fmt;
use std::time::Duration;

use quorate_commands::State;
use quorate_commands::settings::SettingId;
use quorate_resp::Request;

use crate::requests::batcher::Batcher;
use crate::requests::group::Slot;
use crate::state::shared::SharedState;

/// A password that `Debug` does not show.
#[derive(Clone)]
pub struct FirstPassword(String);

impl FirstPassword {
    /// That password.
    pub fn new(text: impl Into<String>) -> FirstPassword {
        FirstPassword(text.into())
    }
}

impl fmt::Debug for FirstPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FirstPassword(…)")
    }
}

/// The first word of the request that only nodes make.
const NAME: &[u8] = b"first-password";
/// How long to wait before the log is told again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Whether it has been put in place.
const PLACED: SettingId = SettingId::of("first-auth-placed");

/// Has the password put in place, if that has never been done. `is_settled` says whether the state is known to be the
/// cluster's as it is now, and `tell` hears what is waited for.
pub(crate) async fn propose(
    password: &FirstPassword,
    pipeline: &Batcher,
    shared: &SharedState,
    is_settled: impl Fn() -> bool,
    report: impl Fn(String),
) {
    let mut reported = false;
    while !shared.read_async(|replicated| replicated.state.settings.switch(PLACED)).await {
        if !std::mem::replace(&mut reported, true) {
            report("waiting for a leader to set the initial password from requirepass-file".into());
        }
        let request = Request::from_args([NAME, password.0.as_bytes()]);
        // Whatever becomes of it, the state shows whether it has been done.
        if pipeline.write(vec![Slot::Internal(request)].into()).await.is_err() {
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }
    let difference = shared.read_async(|replicated| differs(&replicated.state, password)).await;
    // Without a leader there may be a newer one.
    if let Some(what) = difference.filter(|_| is_settled()) {
        tracing::warn!(
            "requirepass-file: {what}; the file only sets the initial password of a new cluster. Use \
             CONFIG SET requirepass to change the password on all nodes"
        );
    }
}

/// What is to be said of a file that does not hold the password in use, as after it was changed.
fn differs(state: &State, password: &FirstPassword) -> Option<&'static str> {
    if state.users.default_user().needs_no_password() {
        return Some("the cluster requires no password");
    }
    let admits = state.users.authenticate(b"default", password.0.as_bytes()).is_some();
    (!admits).then_some("the cluster's password differs from this file")
}

/// Carries out such a request; false if it is another one.
pub(crate) fn apply(state: &mut State, args: &[&[u8]]) -> bool {
    let [NAME, password] = args else { return false };
    if state.settings.switch(PLACED) {
        return true;
    }
    let default = state.users.default_user();
    let placed: (&[u8], &[u8]) = (PLACED.row().name.as_bytes(), b"yes");
    let is_open = default.needs_no_password() && default.is_enabled();
    let done = if is_open && state.configure(&[(b"requirepass", password), placed]).is_ok() {
        Ok(())
    } else {
        // There is another one already, or this one is none: the same on every node.
        state.configure(&[placed])
    };
    assert!(done.is_ok(), "setting a boolean cannot fail");
    true
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::Seed;

    use super::*;

    #[test]
    fn debug_shows_nothing() {
        assert_eq!(format!("{:?}", FirstPassword::new("secret")), "FirstPassword(…)");
    }

    #[test]
    fn a_file_that_holds_another_password_is_noticed() {
        let mut state = State::new(Seed([0; 16]));
        let (first, other) = (FirstPassword::new("first"), FirstPassword::new("other"));
        assert!(differs(&state, &first).is_some_and(|what| what.contains("no password")));
        assert!(apply(&mut state, &[NAME, b"first"]));
        assert_eq!(differs(&state, &first), None);
        assert!(differs(&state, &other).is_some_and(|what| what.contains("password differs")));
    }

    #[test]
    fn a_restore_without_users_applies_the_file_again() {
        let mut state = State::new(Seed([0; 16]));
        assert!(apply(&mut state, &[NAME, b"old"]));
        state.forget_users();
        assert!(apply(&mut state, &[NAME, b"new"]));
        assert_eq!(differs(&state, &FirstPassword::new("new")), None);
    }

    #[test]
    fn it_is_put_in_place_once_and_overwrites_nothing() {
        let mut state = State::new(Seed([0; 16]));
        let admits =
            |state: &State, password: &[u8]| state.users.authenticate(b"default", password).is_some();
        assert!(apply(&mut state, &[NAME, b"first"]));
        assert!(admits(&state, b"first") && !admits(&state, b""));
        state.configure(&[(b"requirepass", b"")]).expect("a password is taken away");
        assert!(apply(&mut state, &[NAME, b"again"]));
        assert!(admits(&state, b"anything"), "it was taken away on purpose");
        assert!(!apply(&mut state, &[b"forget", b"1"]));

        let mut state = State::new(Seed([0; 16]));
        state.configure(&[(b"requirepass", b"an older one")]).expect("a password");
        assert!(apply(&mut state, &[NAME, b"first"]));
        assert!(admits(&state, b"an older one") && !admits(&state, b"first"));
        assert!(state.settings.switch(PLACED));
    }
}
