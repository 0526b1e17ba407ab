//! Reports a script's commands, errors and log lines to the local node.
//!
//! A command's error is counted when it occurs, and not again if the script returns it.

use bytes::Bytes;
use quorate_keyspace::DbIndex;
use quorate_resp::Value;
use quorate_script::LogLevel;

use crate::{AclDenied, Args, CallOutcome, Command, Error, LocalNode, User};

pub(super) struct ScriptStats<'a> {
    node: Option<&'a dyn LocalNode>,
}

impl<'a> ScriptStats<'a> {
    pub(super) fn new(node: Option<&'a dyn LocalNode>) -> ScriptStats<'a> {
        ScriptStats { node }
    }

    /// Runs a command, and counts it.
    pub(super) fn run_counted(
        &self,
        db: DbIndex,
        command: &'static Command,
        args: Args<'_>,
        run: impl FnOnce() -> Value,
    ) -> Value {
        let Some(node) = self.node else { return run() };
        node.before_call(db, command, args);
        let (mut run, mut result) = (Some(run), None);
        node.call(command, &mut || {
            let value = run.take().expect("the node runs the command at most once")();
            let called =
                if matches!(value, Value::Error(_)) { CallOutcome::Failed } else { CallOutcome::Done };
            result = Some(value);
            called
        });
        let result = result.expect("the node runs the command");
        if let Value::Error(text) = &result {
            node.count_error(text);
        }
        result
    }

    /// Counts a rejected command and returns its error reply.
    pub(super) fn rejected(&self, command: Option<&'static Command>, error: &Error) -> Value {
        let text = Bytes::from(error.to_string());
        if let Some(node) = self.node {
            if let Some(command) = command {
                node.call(command, &mut || CallOutcome::Rejected);
            }
            node.count_error(&text);
        }
        Value::Error(text)
    }

    /// Counts a command that the user of the script may not run.
    pub(super) fn denied(
        &self,
        user: Option<&User>,
        denied: AclDenied,
        command: &'static Command,
        args: Args<'_>,
    ) -> Value {
        let Some(user) = user else { unreachable!("only a user can be denied something") };
        if let Some(node) = self.node {
            node.log_denial(user, denied, command, args);
        }
        let text = denied.message(user, command, args, false);
        self.rejected(Some(command), &Error::text(format!("NOPERM ACL failure in script: {text}")))
    }

    pub(super) fn log(&self, level: LogLevel, line: &[u8]) {
        if let Some(node) = self.node {
            node.log(level, line);
        }
    }

    /// Reports that the script's reply is an error that was already counted.
    pub(super) fn error_propagated(&self) {
        if let Some(node) = self.node {
            node.error_propagated();
        }
    }
}
