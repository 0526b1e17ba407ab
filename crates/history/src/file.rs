//! The history file format: JSON lines, with a header, then one line per fault and per operation.
//!
//! ```text
//! {"quorate_history":1,"title":"…","servers":["127.0.0.1:7001"]}
//! {"fault":{"name":"kill 2","from":1000,"to":2000}}
//! {"client":1,"connection":1,"server":0,"called":5,"action":{"key":{"key":"a","ask":"get"}},"outcome":{"answered":[9,null]}}
//! ```
//!
//! A torn last line is ignored, because the recorder may have crashed.

use std::io::{self, BufRead, Write};

use serde::{Deserialize, Serialize};

use crate::{Fault, History, Operation};

/// The only version so far.
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Header {
    quorate_history: u32,
    #[serde(default)]
    title: String,
    #[serde(default)]
    servers: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct FaultLine {
    fault: Fault,
}

/// Why a history file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// An I/O error.
    #[error("cannot read the history: {0}")]
    Io(io::Error),
    /// The line with this number, counted from 1, is invalid.
    #[error("invalid history record on line {0}: {1}")]
    Line(usize, serde_json::Error),
    /// The header is missing, or has a later version.
    #[error("not a history file, or written by a later version")]
    Header,
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Writes a history.
///
/// # Errors
/// The writer fails.
pub fn write(history: &History, mut out: impl Write) -> io::Result<()> {
    let head =
        Header { quorate_history: VERSION, title: history.title.clone(), servers: history.servers.clone() };
    line(&mut out, &head)?;
    for fault in &history.faults {
        line(&mut out, &FaultLine { fault: fault.clone() })?;
    }
    history.operations.iter().try_for_each(|operation| line(&mut out, operation))?;
    out.flush()
}

fn line(out: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, value)?;
    out.write_all(b"\n")
}

/// Reads a history.
///
/// # Errors
/// The input is not a history file, or is corrupt anywhere but in its last line.
pub fn read(mut input: impl BufRead) -> Result<History, FileError> {
    let mut text = String::new();
    input.read_line(&mut text)?;
    let head: Header = serde_json::from_str(&text).map_err(|_| FileError::Header)?;
    if head.quorate_history != VERSION {
        return Err(FileError::Header);
    }
    let mut history = History { title: head.title, servers: head.servers, ..History::default() };
    for number in 2.. {
        text.clear();
        if input.read_line(&mut text)? == 0 {
            break;
        }
        let read = if text.starts_with("{\"fault\"") {
            serde_json::from_str::<FaultLine>(&text).map(|line| history.faults.push(line.fault))
        } else {
            serde_json::from_str(&text).and_then(validate).map(|operation| history.operations.push(operation))
        };
        match read {
            Err(_) if !text.ends_with('\n') => break,
            read => read.map_err(|error| FileError::Line(number, error))?,
        }
    }
    Ok(history)
}

/// Rejects an operation that ends before it starts, which all checkers rely on.
fn validate(operation: Operation) -> serde_json::Result<Operation> {
    if operation.returned() < operation.called {
        return Err(serde::de::Error::custom("the operation ends before it starts"));
    }
    Ok(operation)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{Action, KeyOp, Outcome, Reply};

    fn history() -> History {
        let operation =
            |action, outcome| Operation { client: 1, connection: 2, server: 0, called: 5, action, outcome };
        let key = |op| Action::Key { key: "a\u{1}".into(), op };
        let nested = Reply::List(vec![Reply::Nil, Reply::Integer(-3), Reply::List(vec![Reply::text("5")])]);
        History {
            title: "a \"title\"\n".into(),
            servers: vec!["127.0.0.1:7001".into()],
            operations: vec![
                operation(key(KeyOp::Get), Outcome::Answered(9, Reply::Nil)),
                operation(key(KeyOp::Compare(None, "b".into())), Outcome::Answered(9, nested)),
                operation(Action::Pop { queue: "q".into(), waits: true }, Outcome::Unknown(7)),
                operation(Action::Transaction(Vec::new()), Outcome::Refused(8, "ERR no".into())),
            ],
            faults: vec![Fault { name: "kill".into(), from: 1, to: 2, lasting: false }],
        }
    }

    #[test]
    fn history_round_trips() {
        let mut bytes = Vec::new();
        write(&history(), &mut bytes).expect("written");
        assert_eq!(read(&bytes[..]).expect("a history"), history());

        // A torn last line loses only that operation.
        bytes.truncate(bytes.len() - 9);
        let mut shorter = history();
        shorter.operations.pop();
        assert_eq!(read(&bytes[..]).expect("a history"), shorter);
    }

    #[test]
    fn invalid_files_are_rejected() {
        assert_matches!(read(&b""[..]), Err(FileError::Header));
        assert_matches!(read(&b"{\"quorate_history\":2}\n"[..]), Err(FileError::Header));
        assert_matches!(read(&b"{\"quorate_history\":1}\n{}\n"[..]), Err(FileError::Line(2, _)));
        let mut early = history();
        early.operations[0].outcome = Outcome::Unknown(4);
        let mut bytes = Vec::new();
        write(&early, &mut bytes).expect("written");
        assert!(matches!(read(&bytes[..]), Err(FileError::Line(3, _))), "over before it has begun");
    }
}
