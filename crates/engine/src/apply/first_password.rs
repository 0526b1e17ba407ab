//! A new cluster's initial password, from `requirepass-file`, so that the cluster is never open.
//!
//! Invariants: a log entry sets it once in a cluster's life, and only if the default user needs no password, so it
//! never overwrites one from `CONFIG SET`. A node that has one serves no client before that entry is applied.

use std::fmt;
use std::time::Duration;

use quorate_commands::State;

use crate::apply::shared::SharedState;
use crate::requests::batcher::Batcher;
use quorate_machine::level;
use quorate_machine::state::internal::{self, FIRST_PASSWORD_SET};

/// A password that `Debug` does not show.
#[derive(Clone)]
pub struct FirstPassword(String);

impl FirstPassword {
    /// Wraps a password.
    pub fn new(text: impl Into<String>) -> FirstPassword {
        FirstPassword(text.into())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for FirstPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FirstPassword(…)")
    }
}

const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Proposes the initial password unless the cluster has had one. `is_settled` says whether the local state is known to
/// be current, and `report` receives the reason for a delay.
pub(crate) async fn propose(
    password: &FirstPassword,
    batcher: &Batcher,
    shared: &SharedState,
    is_settled: impl Fn() -> bool,
    report: impl Fn(String),
) {
    let mut reported = false;
    while !shared.read_async(|replicated| replicated.state.settings.switch(FIRST_PASSWORD_SET)).await {
        if !std::mem::replace(&mut reported, true) {
            report("waiting for a leader to set the initial password from requirepass-file".into());
        }
        shared.wait_for_level(level::MIN).await;
        // A restored cluster may be about to rise to this level. Beside an older member it does not.
        let _ = tokio::time::timeout(LEVEL_TIMEOUT, shared.wait_for_level(State::HASHED_PASSWORDS)).await;
        // Whatever the outcome, the state shows whether it took effect.
        if batcher.write_internal(internal::first_password(&password.0, shared.level())).await.is_err() {
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }
    let difference = shared.read_async(|replicated| differs(&replicated.state, password)).await;
    // Without a leader, the local state may be stale.
    if let Some(what) = difference.filter(|_| is_settled()) {
        tracing::warn!(
            "requirepass-file: {what}; the file only sets the initial password of a new cluster. Use \
             CONFIG SET requirepass to change the password on all nodes"
        );
    }
}

/// Describes how the file differs from the password in use, if it does.
fn differs(state: &State, password: &FirstPassword) -> Option<&'static str> {
    if state.users.default_user().needs_no_password() {
        return Some("the cluster requires no password");
    }
    let admits = state.users.authenticate(b"default", password.0.as_bytes()).is_some();
    (!admits).then_some("the cluster's password differs from this file")
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::Seed;

    use super::*;
    use quorate_machine::state::internal::set_first_password;

    #[test]
    fn debug_output_hides_the_password() {
        assert_eq!(format!("{:?}", FirstPassword::new("secret")), "FirstPassword(…)");
    }

    #[test]
    fn a_file_that_holds_another_password_is_noticed() {
        let mut state = State::new(Seed([0; 16]));
        let (first, other) = (FirstPassword::new("first"), FirstPassword::new("other"));
        assert!(differs(&state, &first).is_some_and(|what| what.contains("no password")));
        set_first_password(&mut state, b"first");
        assert_eq!(differs(&state, &first), None);
        assert!(differs(&state, &other).is_some_and(|what| what.contains("password differs")));
    }

    #[test]
    fn a_restore_without_users_applies_the_file_again() {
        let mut state = State::new(Seed([0; 16]));
        set_first_password(&mut state, b"old");
        state.forget_users();
        set_first_password(&mut state, b"new");
        assert_eq!(differs(&state, &FirstPassword::new("new")), None);
    }

    #[test]
    fn the_initial_password_is_set_once_and_never_overwrites_another() {
        let mut state = State::new(Seed([0; 16]));
        let admits =
            |state: &State, password: &[u8]| state.users.authenticate(b"default", password).is_some();
        set_first_password(&mut state, b"first");
        assert!(admits(&state, b"first") && !admits(&state, b""));
        state.configure(&[(b"requirepass", b"")]).expect("a password is taken away");
        set_first_password(&mut state, b"again");
        assert!(admits(&state, b"anything"), "it was taken away on purpose");

        let mut state = State::new(Seed([0; 16]));
        state.configure(&[(b"requirepass", b"an older one")]).expect("a password");
        set_first_password(&mut state, b"first");
        assert!(admits(&state, b"an older one") && !admits(&state, b"first"));
        assert!(state.settings.switch(FIRST_PASSWORD_SET));
    }
}
