//! Small fixed histories: valid ones pass, and the verdict of an invalid one names the operations that prove it.

use quorate_history::AnomalyKind::*;
use quorate_history::{
    Action, AnomalyKind, History, KeyOp, Operation, Outcome, Reply, Step, Tolerances, UserChange,
    check_history,
};

/// The time of a call, its action and its outcome.
type Call = (u64, Action, Outcome);

/// Builds a history in which each operation has its own client.
fn history(operations: Vec<Call>) -> History {
    let each = |(at, (called, action, outcome))| Operation {
        client: at as u32,
        connection: at as u32,
        server: 0,
        called,
        action,
        outcome,
    };
    History { operations: operations.into_iter().enumerate().map(each).collect(), ..History::default() }
}

/// Asserts the kinds of the anomalies and their operations.
fn check(what: &str, operations: Vec<Call>, expected: &[(AnomalyKind, &[usize])]) {
    let history = history(operations);
    let verdict = check_history(&history, &Tolerances::default());
    let found: Vec<(AnomalyKind, &[usize])> =
        verdict.anomalies.iter().map(|anomaly| (anomaly.kind, anomaly.operations.as_slice())).collect();
    assert_eq!(found, expected, "{what}: {}", verdict.describe(&history));
}

fn key(called: u64, over: u64, op: KeyOp, reply: Reply) -> Call {
    let outcome = if over == 0 { Outcome::Unknown(called) } else { Outcome::Answered(over, reply) };
    (called, Action::Key { key: "k".into(), op }, outcome)
}

fn set(called: u64, over: u64, value: &str) -> Call {
    key(called, over, KeyOp::Set(value.into()), Reply::text("OK"))
}

fn get(called: u64, over: u64, value: &str) -> Call {
    key(called, over, KeyOp::Get, if value.is_empty() { Reply::Nil } else { Reply::text(value) })
}

fn increment(called: u64, over: u64, sum: i64) -> Call {
    key(called, over, KeyOp::Increment(1), Reply::Integer(sum))
}

#[test]
fn keys_are_linearizable() {
    check("concurrent with a write", vec![set(1, 9, "a"), get(2, 3, ""), get(4, 5, "a")], &[]);
    check("no reply, and late", vec![set(1, 0, "a"), get(2, 3, ""), set(4, 5, "b"), get(6, 7, "a")], &[]);
    check(
        "a read that goes back",
        vec![set(1, 9, "a"), get(2, 3, "a"), get(4, 5, "")],
        &[(NotLinearizable, &[0, 1, 2])],
    );
    let lost = vec![get(1, 2, ""), set(3, 4, "a"), get(5, 6, "a"), set(7, 8, "b"), get(9, 10, "a")];
    check("a lost write", lost, &[(NotLinearizable, &[1, 3, 4])]);
    let mut stale = vec![get(1, 2, ""), set(3, 4, "a"), set(5, 6, "b"), get(7, 8, "a")];
    stale.extend((0..4).map(|_| get(7, 100, "b")));
    check("a stale read beside others that are not over", stale, &[(NotLinearizable, &[1, 2, 3])]);
    let counts = vec![increment(1, 2, 1), increment(3, 4, 2), increment(5, 6, 2), increment(7, 8, 3)];
    check("an increment lost", counts, &[(NotLinearizable, &[1, 2])]);
    let unknown = vec![increment(1, 0, 0), increment(2, 0, 0), increment(3, 4, 3), increment(5, 6, 4)];
    check("increments without a reply", unknown, &[]);
    let once = vec![increment(1, 0, 0), increment(3, 4, 3)];
    check("one without a reply that counts twice", once, &[(NotLinearizable, &[1])]);
    // Only the unanswered write explains why the comparison fails.
    let compare = |old: &str, done| KeyOp::Compare(Some(old.into()), format!("{done}"));
    let compared = vec![set(1, 2, "a"), set(3, 0, "b"), key(5, 6, compare("a", 0), Reply::Integer(0))];
    check("a comparison", compared, &[]);
}

/// Parses a transaction: `a1` appends 1 to list `a`, and `a?12` is a read of `a` that returned 1 and 2.
fn transaction(called: u64, over: u64, steps: &str) -> Call {
    let (mut parsed, mut replies) = (Vec::new(), Vec::new());
    for step in steps.split_whitespace() {
        let (list, rest) = step.split_at(1);
        match rest.strip_prefix('?') {
            Some(read) => {
                parsed.push(Step::Read(list.into()));
                replies.push(Reply::List(read.chars().map(Reply::text).collect()));
            }
            None => {
                parsed.push(Step::Append(list.into(), rest.into()));
                replies.push(Reply::Integer(1));
            }
        }
    }
    let outcome = match over {
        0 => Outcome::Unknown(called),
        1 => Outcome::Refused(called + 1, "ERR".into()),
        _ => Outcome::Answered(over, Reply::List(replies)),
    };
    (called, Action::Transaction(parsed), outcome)
}

/// A description, the transactions, and the expected anomalies.
type Case = (&'static str, &'static [(u64, u64, &'static str)], &'static [(AnomalyKind, &'static [usize])]);

#[test]
fn transactions_are_strictly_serialisable() {
    let cases: [Case; 13] = [
        ("one after the other", &[(2, 3, "a1 b?"), (4, 5, "a?1 b2"), (6, 7, "a?1 b?2")], &[]),
        ("no reply, and seen", &[(2, 0, "a1 b2"), (4, 5, "a?1 b?2")], &[]),
        ("no reply, and not seen", &[(2, 0, "a1 b2"), (4, 5, "a? b?")], &[]),
        ("two writers", &[(2, 90, "a1 b1"), (3, 90, "a2 b2"), (4, 90, "a?12 b?21")], &[(G0, &[0, 1])]),
        ("a refused one", &[(2, 1, "a1"), (4, 5, "a?1")], &[(AbortedRead, &[0, 1])]),
        (
            "half of one",
            &[(2, 90, "a1 a2"), (3, 90, "a?1"), (91, 92, "a?12")],
            &[(IntermediateRead, &[0, 1]), (GSingle, &[0, 1])],
        ),
        ("two that saw each other", &[(2, 90, "a1 b?1"), (3, 90, "b1 a?1")], &[(G1c, &[0, 1])]),
        ("read skew", &[(2, 90, "a1 b1"), (3, 90, "a?1 b?"), (91, 92, "a?1 b?1")], &[(GSingle, &[0, 1])]),
        ("write skew", &[(2, 90, "a? b1"), (3, 90, "b? a1"), (91, 92, "a?1 b?1")], &[(G2, &[0, 1])]),
        ("a stale read", &[(2, 3, "a1"), (4, 5, "a?"), (6, 7, "a?1")], &[(GSingle, &[0, 1])]),
        ("a lost append", &[(2, 3, "a1"), (4, 5, "a?")], &[(GSingle, &[0, 1])]),
        ("an append twice", &[(2, 3, "a1"), (4, 5, "a?11")], &[(Duplicate, &[0, 1])]),
        (
            "another list",
            &[(2, 3, "a1"), (4, 90, "a2"), (5, 90, "a?12"), (91, 92, "a?2")],
            &[(IncompatibleOrder, &[0, 1, 2, 3])],
        ),
    ];
    for (what, transactions, expected) in cases {
        let calls = transactions.iter().map(|&(called, over, steps)| transaction(called, over, steps));
        check(what, calls.collect(), expected);
    }
}

fn push(called: u64, elements: &str) -> Call {
    let elements = elements.chars().map(|element| element.to_string()).collect();
    (called, Action::Push { queue: "q".into(), elements }, Outcome::Answered(called + 1, Reply::Integer(1)))
}

/// A blocking pop. `-` found nothing, and `?` got no reply.
fn pop(called: u64, element: &str) -> Call {
    let outcome = match element {
        "-" => Outcome::Answered(called + 1, Reply::Nil),
        "?" => Outcome::Unknown(called + 1),
        element => Outcome::Answered(called + 1, Reply::text(element)),
    };
    (called, Action::Pop { queue: "q".into(), waits: true }, outcome)
}

#[test]
fn queues_deliver_each_element_once() {
    check("in order", vec![push(1, "ab"), pop(3, "a"), pop(5, "b"), pop(7, "-")], &[]);
    check("lost", vec![push(1, "ab"), pop(3, "b"), pop(5, "-")], &[(Lost, &[0, 1])]);
    check("with a reply that was lost", vec![push(1, "ab"), pop(3, "?"), pop(5, "b"), pop(7, "-")], &[]);
    let two = vec![push(1, "abc"), pop(3, "?"), pop(5, "c"), pop(7, "-")];
    check("one lost reply explains one element", two, &[(Lost, &[0, 2])]);
    check(
        "overtaken",
        vec![push(1, "a"), push(3, "b"), pop(5, "b"), pop(7, "a")],
        &[(OutOfOrder, &[0, 2, 3])],
    );
    let back = vec![push(1, "a"), push(3, "b"), pop(5, "?"), pop(7, "b"), pop(9, "a")];
    check("put back after its client had gone", back, &[]);
    check("passed over", vec![push(1, "a"), pop(3, "-"), pop(5, "a")], &[(OutOfOrder, &[0, 1, 2])]);
    check("nobody pushed it", vec![pop(3, "a")], &[(NeverWritten, &[0])]);
    check("twice, and the first reply may have been lost", vec![push(1, "a"), pop(3, "a"), pop(5, "a")], &[]);

    let anomalies = |next_on_the_same_connection| {
        let mut twice = history(vec![push(1, "a"), pop(3, "a"), pop(5, "a"), next_on_the_same_connection]);
        twice.operations[3].connection = 1;
        check_history(&twice, &Tolerances::default()).counts.into_keys().collect::<Vec<_>>()
    };
    assert_eq!(anomalies(push(7, "b")), [HandedOutTwice], "the write has confirmed the delivery");
    assert_eq!(anomalies(pop(7, "-")), [], "a pop that finds nothing is not logged");
}

#[test]
fn redelivery_requires_a_possible_node_timeout() {
    let holds = |again, next| {
        let mut twice = history(vec![push(1, "a"), pop(3, "a"), pop(again, "a"), push(next, "b")]);
        twice.operations[3].connection = 1;
        check_history(&twice, &Tolerances::default()).is_valid()
    };
    assert!(holds(4_000_000, 5_000_000));
    assert!(!holds(1_000_000, 5_000_000), "too soon");
    assert!(!holds(4_000_000, 1_000_000), "its server was reachable");

    let slow = |over| (3, pop(3, "c").1, Outcome::Answered(over, Reply::text("c")));
    check("it got another", vec![push(1, "abc"), slow(4_000_000), pop(5, "b"), pop(7, "a")], &[]);
    let quick = vec![push(1, "abc"), slow(20), pop(5, "b"), pop(7, "a")];
    check("too soon for that", quick, &[(OutOfOrder, &[0, 2, 3])]);
    let after =
        vec![push(1, "c"), slow(4_000_000), push(5_000_000, "ab"), pop(6_000_000, "b"), pop(7_000_000, "a")];
    check("it was over by then", after, &[(OutOfOrder, &[2, 3, 4])]);
    check("and lost that one", vec![push(1, "abc"), pop(3, "?"), pop(5, "b"), pop(7, "a"), pop(9, "-")], &[]);
}

#[test]
fn key_may_outlive_its_ttl_during_an_outage() {
    let lend = Action::Lend { key: "k".into(), ttl_ms: 100 };
    let set = (1, lend, Outcome::Answered(2, Reply::text("OK")));
    let look = (3_000_000, Action::Look { key: "k".into() }, Outcome::Answered(4_000_000, Reply::text("k")));
    check("read in the middle of the pause", vec![set, look], &[]);
}

#[test]
fn locks_and_keys_respect_their_ttl() {
    let ms = 1000;
    let acquire = |called: u64, token: &str, is_free: bool| {
        let reply = if is_free { Reply::text("OK") } else { Reply::Nil };
        let action = Action::Acquire { lock: "l".into(), token: token.into(), ttl_ms: 100 };
        (called * ms, action, Outcome::Answered((called + 1) * ms, reply))
    };
    let release = |called: u64, token: &str, done: i64| {
        let action = Action::Release { lock: "l".into(), token: token.into() };
        (called * ms, action, Outcome::Answered((called + 1) * ms, Reply::Integer(done)))
    };
    let turns =
        vec![acquire(1, "a", true), acquire(3, "b", false), release(50, "a", 1), acquire(52, "b", true)];
    check("in turns", turns, &[]);
    check("after its time", vec![acquire(1, "a", true), acquire(102, "b", true), release(104, "a", 0)], &[]);
    check("held by two", vec![acquire(1, "a", true), acquire(50, "b", true)], &[(HeldByTwo, &[0, 1])]);
    check("taken away", vec![acquire(1, "a", true), release(50, "a", 0)], &[(Early, &[0, 1])]);
    let free = vec![acquire(1, "a", true), release(50, "a", 1), acquire(60, "b", false)];
    check("free, and refused", free, &[(Late, &[0, 2])]);

    let set_with_ttl = |called: u64| {
        let action = Action::Lend { key: "k".into(), ttl_ms: 100 };
        (called * ms, action, Outcome::Answered((called + 1) * ms, Reply::text("OK")))
    };
    let read = |called: u64, is_there: bool| {
        let reply = if is_there { Reply::text("v") } else { Reply::Nil };
        (called * ms, Action::Look { key: "k".into() }, Outcome::Answered((called + 1) * ms, reply))
    };
    check(
        "as long as it should",
        vec![set_with_ttl(1), read(3, true), read(92, true), read(103, false)],
        &[],
    );
    check("gone early", vec![set_with_ttl(1), read(50, false)], &[(Early, &[0, 1])]);
    check("back again", vec![set_with_ttl(1), read(101, false), read(103, true)], &[(Late, &[0, 1, 2])]);
    let mut late = vec![set_with_ttl(1)];
    // Requests succeed throughout, so there is a leader.
    late.extend((0..40).map(|i| get(50 * ms * i + 1, 50 * ms * i + 2, "")));
    late.push(read(1900, true));
    check("there long after", late, &[(Late, &[0, 41])]);
    check("there as long as no client gets a reply", vec![set_with_ttl(1), read(1900, true)], &[]);
}

#[test]
fn a_request_is_judged_by_the_changes_that_were_acknowledged_before_it() {
    let user = || "u".to_owned();
    let define =
        |password: &str, is_permitted| UserChange::Define { password: password.into(), is_permitted };
    let ok = |at| Outcome::Answered(at, Reply::Nil);
    // The first definition ends at 2, and the access runs from 20 to 21.
    let found = |change: UserChange, (called, outcome): (u64, Outcome), login: u64, access: Outcome| {
        let mut history = history(vec![
            (1, Action::ChangeUser { user: user(), change: define("old", true) }, ok(2)),
            (called, Action::ChangeUser { user: user(), change }, outcome),
            (login, Action::LogIn { user: user(), password: "old".into() }, ok(login + 1)),
            (20, Action::Access { user: user(), writes: false }, access),
        ]);
        history.operations[3].connection = 2;
        check_history(&history, &Tolerances::default()).counts.keys().copied().collect::<Vec<_>>()
    };
    let (before, during, denied) =
        (|| (10, ok(11)), || (10, ok(21)), || Outcome::Refused(21, "NOPERM".into()));
    for change in [define("old", false), UserChange::EndLogins, UserChange::Delete] {
        assert_eq!(found(change.clone(), before(), 5, ok(21)), [RevokedAccess], "{change:?}");
        assert_eq!(found(change.clone(), during(), 5, ok(21)), [], "{change:?}");
        assert_eq!(found(change.clone(), (10, Outcome::Unknown(11)), 5, ok(21)), [], "{change:?}");
    }
    assert_eq!(found(UserChange::EndLogins, before(), 15, ok(21)), [], "a later login");
    assert_eq!(found(define("new", true), before(), 5, ok(21)), [], "a login outlasts its password");
    assert_eq!(found(define("new", true), before(), 15, ok(21)), [RevokedAccess]);
    assert_eq!(found(define("old", true), before(), 5, denied()), [WrongDenial]);
    assert_eq!(found(define("old", false), during(), 5, denied()), []);
}

#[test]
fn messages_arrive_in_their_order() {
    let found = |received: &[&str]| {
        let (channel, messages) = ("c".to_owned(), ["a", "b", "c"].map(str::to_owned).into());
        let mut operations = vec![
            (1, Action::Subscribe { channel: channel.clone() }, Outcome::Answered(2, Reply::Nil)),
            (3, Action::Announce { channel: channel.clone(), messages }, Outcome::Answered(4, Reply::Nil)),
        ];
        operations.extend((5..).zip(received).map(|(at, message)| {
            let action = Action::Receive { channel: channel.clone() };
            (at, action, Outcome::Answered(at, Reply::text(*message)))
        }));
        let mut history = history(operations);
        for operation in &mut history.operations {
            operation.connection = matches!(operation.action, Action::Announce { .. }).into();
        }
        check_history(&history, &Tolerances::default()).counts.keys().copied().collect::<Vec<_>>()
    };
    assert_eq!(found(&["a", "b", "c"]), []);
    assert_eq!(found(&["a"]), [], "the others may be on their way");
    assert_eq!(found(&["a", "c"]), [Lost]);
    assert_eq!(found(&["a", "c", "b"]), [OutOfOrder], "those that were sent as one have an order");
}

#[test]
fn an_abandoned_write_takes_effect_within_the_bound() {
    let add = |stream: &str| Action::Add { stream: stream.into(), value: stream.into() };
    let entries = |stream: &str, id: &str| {
        let entry = Reply::List(vec![Reply::text(id), Reply::text(stream)]);
        let outcome = Outcome::Answered(90_000_001, Reply::List(vec![entry]));
        (90_000_000, Action::Entries { stream: stream.into() }, outcome)
    };
    for (called, id, is_late) in
        [(30_000_000, "9-0", true), (20_000_000, "9-0", false), (30_000_000, "4-0", false)]
    {
        let operations = vec![
            (1, add("old"), Outcome::Unknown(2)),
            (called, add("new"), Outcome::Answered(called + 1, Reply::text("5-0"))),
            entries("old", id),
            entries("new", "5-0"),
        ];
        let expected: &[(AnomalyKind, &[usize])] = if is_late { &[(LateWrite, &[0, 1])] } else { &[] };
        check(&format!("{id} after a call at {called}"), operations, expected);
    }
}
