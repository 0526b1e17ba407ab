//! Fuzz entry points, for this crate's tests and for `fuzz/`.

use crate::{Tolerances, check_history, read, write};

/// Parses a history file. An accepted history must survive a round trip, and all checkers must handle it.
pub fn history(bytes: &[u8]) -> bool {
    let Ok(history) = read(bytes) else { return false };
    let mut written = Vec::new();
    write(&history, &mut written).expect("writing to memory cannot fail");
    assert_eq!(read(&written[..]).expect("what was just written"), history);
    let _ = check_history(&history, &Tolerances::default());
    true
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;
    use crate::{Action, Fault, History, KeyOp, Operation, Outcome, POWER_CUT, Reply, Step};

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    /// Returns a sequential history with one operation of each kind.
    fn sample() -> History {
        let name = |name: &str| name.to_owned();
        let entry = || Reply::List(vec![Reply::List(vec![Reply::text("1-0"), Reply::text("v")])]);
        let pair = |first, second| Reply::List(vec![Reply::Integer(first), Reply::Integer(second)]);
        let key = |op| Action::Key { key: name("k"), op };
        let [stream, group, queue, channel, lock] = ["s", "g", "q", "c", "l"].map(str::to_owned);
        let exchanges = [
            (key(KeyOp::Set(name("5"))), Reply::text("OK")),
            (key(KeyOp::Increment(1)), Reply::Integer(6)),
            (key(KeyOp::Compare(Some(name("6")), name("a"))), Reply::Integer(1)),
            (key(KeyOp::Append(name("b"))), Reply::Integer(2)),
            (key(KeyOp::Get), Reply::text("ab")),
            (
                Action::Transaction(vec![Step::Append(name("t"), name("1")), Step::Read(name("t"))]),
                Reply::List(vec![Reply::Integer(1), Reply::List(vec![Reply::text("1")])]),
            ),
            (Action::Push { queue: queue.clone(), elements: vec![name("e"), name("f")] }, Reply::Integer(2)),
            (Action::Pop { queue, waits: true }, Reply::text("e")),
            (Action::Lend { key: name("lent"), ttl_ms: 5 }, Reply::text("OK")),
            (Action::Look { key: name("lent") }, Reply::text("x")),
            (Action::Acquire { lock: lock.clone(), token: name("t1"), ttl_ms: 9 }, Reply::text("OK")),
            (Action::Release { lock, token: name("t1") }, Reply::Integer(1)),
            (Action::Add { stream: stream.clone(), value: name("v") }, Reply::text("1-0")),
            (Action::Deliver { stream: stream.clone(), group: group.clone(), waits: false }, entry()),
            (Action::Claim { stream: stream.clone(), group: group.clone() }, entry()),
            (
                Action::Pending { stream: stream.clone(), group: group.clone() },
                Reply::List(vec![Reply::text("1-0")]),
            ),
            (Action::Confirm { stream: stream.clone(), group, id: name("1-0") }, Reply::Integer(1)),
            (Action::Entries { stream }, entry()),
            (Action::Subscribe { channel: channel.clone() }, Reply::Nil),
            (Action::Publish { channel: channel.clone(), message: name("m") }, Reply::Integer(1)),
            (Action::Receive { channel: channel.clone() }, Reply::text("m")),
            (Action::Announce { channel, messages: vec![name("n"), name("o")] }, Reply::Integer(1)),
            (Action::Append { list: name("a"), element: name("lost") }, pair(1, 7)),
            (Action::Append { list: name("a"), element: name("kept") }, pair(1, 9)),
            (Action::LossReport, pair(6, 8)),
            (Action::ReadAppends { list: name("a") }, Reply::List(vec![Reply::text("kept")])),
        ];
        let operations = (0_u32..).zip(exchanges).map(|(number, (action, reply))| {
            let called = 10 * u64::from(number);
            Operation {
                client: 1,
                connection: 1,
                server: 0,
                called,
                action,
                outcome: Outcome::Answered(called + 5, reply),
            }
        });
        History {
            title: name("all"),
            servers: vec![name("127.0.0.1:7001")],
            operations: operations.collect(),
            faults: vec![
                Fault { name: name("kill 1"), from: 1, to: 2, lasting: true },
                Fault { name: name(POWER_CUT), from: 226, to: 227, lasting: false },
            ],
        }
    }

    #[test]
    fn any_history() {
        let mut valid = Vec::new();
        write(&sample(), &mut valid).expect("writing to memory cannot fail");
        let words = ["null", "18446744073709551615", "{\"unknown\":7}", "\"refused\"", "[]", "\\u0000", "-1"];
        Parser::new("history-history", history, vec![valid])
            .words(words)
            .allocates(64 << 20, 2000)
            .fuzz(2000);
    }
}
