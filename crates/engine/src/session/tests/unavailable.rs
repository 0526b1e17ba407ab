//! Every command in every state in which a node cannot serve: the table in `session::unavailable`.

use std::time::Duration;

use quorate_commands::{Command, Flag, Route, all_commands};

use super::*;
use crate::requests::group::Failure;
use crate::session::Admission;
use crate::session::unavailable::sets_up_connection;

/// The commands that never get an error for the node's state.
const SET_UP: &str = "auth client|caching client|getname client|getredir client|id client|info client|readmode \
    client|reply client|setinfo client|setname client|tracking client|trackinginfo client|no-touch discard echo hello multi psubscribe \
    punsubscribe quit reset select ssubscribe subscribe sunsubscribe unsubscribe unwatch watch";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The client connects in this state.
    Starting(Admission),
    /// Whatever needs the cluster fails with this error: no quorum, a snapshot, a long command, or a shutdown.
    Failing(&'static str),
    Removed,
    Draining,
}

const STATES: [State; 7] = [
    State::Starting(Admission::Loading),
    State::Starting(Admission::NoLeader),
    State::Starting(Admission::Removed),
    State::Failing("CLUSTERDOWN No leader"),
    State::Failing("BUSY A script"),
    State::Removed,
    State::Draining,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// It has run, waits as it would in Redis, or has got an error that does not depend on the node's state.
    Served,
    Rejected,
    Closed,
    /// It was rejected, and the client is not notified.
    Lost,
}

/// Returns a client of a node in this state.
async fn client_in(state: State, is_silent: bool) -> TestClient {
    let node: Arc<InMemoryBackend> = Arc::default();
    if let State::Starting(admission) = state {
        node.set_admission(if admission == Admission::Removed { Admission::Loading } else { admission });
    }
    let mut client = TestClient::to(&node);
    if is_silent {
        client.run("CLIENT REPLY OFF").await;
    }
    let fail = |text: &str| (0..8).for_each(|_| node.fail_next(Failure::Refused(text.into())));
    match state {
        State::Starting(admission) => node.set_admission(admission),
        State::Failing(text) => fail(text),
        State::Removed => {
            node.set_admission(Admission::Removed);
            fail(crate::session::REMOVED);
        }
        State::Draining => node.set_admission(Admission::Draining),
    }
    client
}

async fn outcome(state: State, request: &str, is_silent: bool) -> Outcome {
    let mut client = client_in(state, is_silent).await;
    let reply = tokio::time::timeout(Duration::from_secs(60), client.run(request)).await.unwrap_or_default();
    let is_transient =
        |text: &str| text.split(['-', ' ']).any(|word| ["LOADING", "CLUSTERDOWN", "BUSY"].contains(&word));
    let errors = client.backend().context().stats.errors();
    let has_failed = errors.iter().any(|(code, _)| is_transient(code) || code == "EXECABORT");
    match (has_failed, client.closed) {
        (false, _) => Outcome::Served,
        (true, true) if reply.is_empty() => Outcome::Closed,
        (true, false) if reply.starts_with('-') && is_transient(&reply) => Outcome::Rejected,
        (true, _) => Outcome::Lost,
    }
}

pub(super) fn request_of(command: &Command) -> String {
    let name = command.full_name().replace('|', " ");
    let missing = (command.arity.unsigned_abs() as usize).saturating_sub(name.split(' ').count());
    name + &" 1".repeat(missing)
}

fn runnable() -> impl Iterator<Item = &'static Command> {
    all_commands().filter(|command| !matches!(command.route, Route::Container | Route::Unsupported))
}

#[test]
fn the_commands_that_set_up_a_connection_follow_from_the_table() {
    let mut derived: Vec<_> =
        runnable().filter(|command| sets_up_connection(command)).map(Command::full_name).collect();
    let mut listed: Vec<_> = SET_UP.split_whitespace().collect();
    derived.sort();
    listed.sort_unstable();
    assert_eq!(derived, listed);
}

#[tokio::test(start_paused = true)]
async fn every_command_in_every_state_runs_or_fails_as_its_client_expects() {
    let mut wrong = Vec::new();
    for command in runnable() {
        let (request, sets_up) = (request_of(command), sets_up_connection(command));
        let needs_no_users = command.flags.has(Flag::NoAuth) && command.name != "auth";
        for (state, is_silent) in STATES.into_iter().flat_map(|state| [(state, false), (state, true)]) {
            let failure = if sets_up || is_silent { Outcome::Closed } else { Outcome::Rejected };
            let uses_data = !matches!(command.route, Route::Session(_)) && !command.stateless;
            let expected: &[Outcome] = match state {
                State::Draining => &[Outcome::Served],
                _ if needs_no_users => &[Outcome::Served],
                State::Starting(Admission::Removed) => &[failure],
                _ if command.is_early => &[Outcome::Served],
                State::Starting(_) => &[failure],
                State::Removed if !command.flags.has(Flag::Loading) => &[failure],
                _ if uses_data => &[failure],
                State::Failing(_) | State::Removed => &[Outcome::Served, failure],
            };
            let found = outcome(state, &request, is_silent).await;
            if !expected.contains(&found) {
                wrong.push(format!(
                    "{request} in {state:?}, silent: {is_silent}: {found:?}, not {expected:?}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_cannot_be_set_up_is_closed() {
    let (starting, failing) = (STATES[0], STATES[3]);
    for (state, request) in [
        (failing, "SUBSCRIBE a"),
        (failing, "PSUBSCRIBE a*"),
        (failing, "WATCH a"),
        (starting, "HELLO 3 AUTH default secret"),
        // The cluster may have more databases than the default.
        (starting, "SELECT 20"),
    ] {
        assert_eq!(outcome(state, request, false).await, Outcome::Closed, "{request}");
    }
    let mut embedded = client_in(failing, false).await;
    embedded.session.trust();
    check(&mut embedded, &[("WATCH a", "-CLUSTERDOWN No leader|")]).await;

    let mut stream = client_in(failing, false).await;
    stream.session = crate::session::Session::of_stream(stream.backend());
    stream.run("WATCH a").await;
    assert!(stream.closed, "a client library may have pipelined the transaction");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_spans_the_end_of_a_start_is_aborted_as_a_whole() {
    let mut client = client_in(STATES[0], false).await;
    assert_eq!(client.run("MULTI\nINCR a").await, "+OK|-LOADING Redis is loading the dataset in memory|");
    client.backend().set_admission(Admission::Open);
    assert!(client.run("INCR b\nEXEC").await.starts_with("+QUEUED|-EXECABORT "));
    check(&mut client, &[("EXISTS a b", ":0|")]).await;
}

#[tokio::test(start_paused = true)]
async fn no_reply_follows_a_silent_write_that_was_rejected() {
    let mut client = client_in(STATES[3], false).await;
    let replies = client.run("SET a 1\nCLIENT REPLY OFF\nSET b 1\nCLIENT REPLY ON").await;
    assert_eq!((replies.as_str(), client.closed), ("-CLUSTERDOWN No leader|", true));

    // Redis drops this one silently too.
    let mut client = TestClient::new();
    client.backend().set_admission(Admission::OutOfMemory);
    assert_eq!(client.run("CLIENT REPLY OFF\nSET a 1\nCLIENT REPLY ON").await, "+OK|");
    assert!(!client.closed);
}

#[tokio::test(start_paused = true)]
async fn protected_mode_is_decided_once_the_password_is_known() {
    for (password, reply) in [("", "-DENIED "), ("secret", "-NOAUTH ")] {
        let mut client = client_in(STATES[0], false).await;
        client.session.defer_protected_mode();
        assert!(client.run("GET a").await.starts_with("-LOADING "));
        client.backend().configure(&[("requirepass", password)]);
        client.backend().set_admission(Admission::Open);
        assert!(client.run("GET a").await.starts_with(reply), "{reply}");
        assert_eq!(client.closed, password.is_empty());
    }

    // An idle client has been authenticated by the lack of a password, so a later password must not let it in.
    let mut idle = client_in(STATES[0], false).await;
    idle.session.defer_protected_mode();
    idle.backend().set_admission(Admission::Open);
    idle.session.refresh();
    idle.backend().configure(&[("requirepass", "secret")]);
    assert!(idle.run("GET a").await.starts_with("-DENIED "));
}

#[tokio::test]
async fn client_caching_ends_with_a_rejected_command() {
    let mut client = TestClient::new();
    client.run("HELLO 3\nCLIENT TRACKING ON OPTOUT\nCLIENT CACHING NO\nGET\nGET a").await;
    TestClient::to(&client.backend()).run("SET a 1").await;
    assert!(client.pushes().contains("invalidate"));
}
