//! The processes of commands that a test runs.

use std::process::{Child, Command, Output};

/// The exit status and the output of a command.
#[derive(Debug)]
pub struct Outcome {
    /// The exit status.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Outcome {
    /// Runs a command to its end.
    pub fn of(command: &mut Command) -> Outcome {
        command.output().expect("the command starts").into()
    }

    /// Returns standard output, followed by standard error.
    pub fn printed(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    /// Asserts the exit status, and that the command has printed `text`.
    #[track_caller]
    pub fn expect(&self, code: i32, text: &str) {
        assert!(self.code == code && self.printed().contains(text), "expected {code} and {text:?}: {self:?}");
    }

    /// Asserts the exit status, and that standard error has `text`.
    #[track_caller]
    pub fn expect_error(&self, code: i32, text: &str) {
        assert!(self.code == code && self.err.contains(text), "expected {code} and {text:?}: {self:?}");
    }

    /// Asserts that the command has succeeded.
    #[track_caller]
    pub fn success(self) -> Outcome {
        assert_eq!(self.code, 0, "{self:?}");
        self
    }

    /// Parses standard output.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

impl From<Output> for Outcome {
    fn from(Output { status, stdout, stderr }: Output) -> Outcome {
        let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
        Outcome {
            code: status.code().expect("the command was not killed"),
            out: text(stdout),
            err: text(stderr),
        }
    }
}

/// A process that is killed when this is dropped.
#[derive(Debug)]
pub struct Running(pub Child);

impl Running {
    /// Starts a command.
    pub fn start(command: &mut Command) -> Running {
        Running(command.spawn().expect("the command starts"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
