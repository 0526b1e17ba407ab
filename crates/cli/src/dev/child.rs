//! Process supervisor for one node: starts, restarts and stops it.
//!
//! Each supervisor is a task that receives commands from the cluster's task and sends events to it.
//!
//! Invariant: a node has at most one process, and none once its supervisor has ended.

use std::fmt;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde::{Serialize, Serializer};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::event::Event;
use super::plan::NodePlan;

const RESTART_BACKOFF: Duration = Duration::from_secs(1);
/// Time limit for a graceful shutdown. The process is killed afterwards.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// How much of the end of a log is read to show why a node died.
const TAIL_BYTES: u64 = 8 << 10;
const TAIL_LINES: usize = 12;

/// A command to a supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Control {
    /// Kill the process to simulate a crash. It is restarted.
    Kill,
    /// Shut the process down gracefully and end the supervisor.
    Stop,
    /// Kill the process and end the supervisor.
    StopNow,
}

/// How a node's process ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ExitReason {
    /// The process could not be spawned.
    NotStarted(String),
    Status(i32),
    Signal(i32),
    /// The system reports neither an exit code nor a signal.
    Unknown(String),
}

const SIGKILL: i32 = 9;

impl ExitReason {
    /// Whether the process got SIGKILL, presumably from the user or `--kill-leader-every`.
    pub(super) fn is_sigkill(&self) -> bool {
        *self == ExitReason::Signal(SIGKILL)
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExitReason::NotStarted(why) => write!(f, "failed to start: {why}"),
            ExitReason::Status(0) => f.write_str("stopped"),
            ExitReason::Status(code) => write!(f, "exited with status {code}"),
            ExitReason::Signal(signal) => write!(f, "was killed by signal {signal}"),
            ExitReason::Unknown(what) => f.write_str(what),
        }
    }
}

impl Serialize for ExitReason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Keeps one node running until it is stopped. A closed `controls` channel means [`Control::StopNow`].
pub(super) async fn supervise(
    plan: NodePlan,
    mut controls: mpsc::Receiver<Control>,
    events: mpsc::UnboundedSender<Event>,
) {
    let node = plan.number;
    loop {
        let reason = match start(&plan) {
            Err(error) => ExitReason::NotStarted(error.to_string()),
            Ok((mut child, pid)) => {
                // `Child::wait` would close the pipe, which makes the node stop.
                let _stdin = child.stdin.take();
                let _ = events.send(Event::started(&plan, pid));
                match wait_for_exit(&mut child, &mut controls).await {
                    Some(status) => exit_reason(status),
                    None => return,
                }
            }
        };
        let log_tail = tail(&plan.log);
        let _ = events.send(Event::NodeDied { node, reason, log_tail });
        if wait_before_restart(&mut controls).await.is_break() {
            return;
        }
    }
}

/// Waits for the process to exit, by itself or by [`Control::Kill`]. Returns `None` after a command to stop.
async fn wait_for_exit(
    child: &mut Child,
    controls: &mut mpsc::Receiver<Control>,
) -> Option<std::io::Result<ExitStatus>> {
    loop {
        let control = tokio::select! {
            status = child.wait() => return Some(status),
            control = controls.recv() => control.unwrap_or(Control::StopNow),
        };
        match control {
            Control::Kill => {
                let _ = child.start_kill();
            }
            Control::StopNow => {
                let _ = child.kill().await;
                return None;
            }
            Control::Stop => {
                stop(child, controls).await;
                return None;
            }
        }
    }
}

async fn stop(child: &mut Child, controls: &mut mpsc::Receiver<Control>) {
    terminate(child);
    let forced = async { while !matches!(controls.recv().await, Some(Control::StopNow) | None) {} };
    let stopped = async {
        tokio::select! { _ = child.wait() => (), () = forced => () }
    };
    let _ = timeout(STOP_TIMEOUT, stopped).await;
    // A no-op if the process has already been reaped.
    let _ = child.kill().await;
}

fn terminate(child: &Child) {
    // The child has not been reaped, so its pid cannot have been reused.
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid {
        let _ = kill_process(pid, Signal::TERM);
    }
}

async fn wait_before_restart(controls: &mut mpsc::Receiver<Control>) -> std::ops::ControlFlow<()> {
    let stop = async { while matches!(controls.recv().await, Some(Control::Kill)) {} };
    tokio::select! {
        () = sleep(RESTART_BACKOFF) => std::ops::ControlFlow::Continue(()),
        () = stop => std::ops::ControlFlow::Break(()),
    }
}

fn start(plan: &NodePlan) -> std::io::Result<(Child, u32)> {
    let mut log = plan.open_log()?;
    writeln!(log, "--- node {} starts", plan.number)?;
    let [program, args @ ..] = plan.command.as_slice() else {
        return Err(std::io::Error::other("the plan has no program"));
    };
    let mut command = Command::new(program);
    // These variables are meant for one production node, not for every node of a local cluster.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("QUORATE_")) {
        command.env_remove(name);
    }
    let child = command
        .args(args)
        // The child sees EOF on this pipe when the parent dies, even by SIGKILL.
        .stdin(Stdio::piped())
        .stdout(log.try_clone()?)
        .stderr(log)
        // Only the parent receives the terminal's Ctrl-C. It then stops the children gracefully.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let pid = child.id().ok_or_else(|| std::io::Error::other("the process exited immediately"))?;
    Ok((child, pid))
}

fn exit_reason(status: std::io::Result<ExitStatus>) -> ExitReason {
    use std::os::unix::process::ExitStatusExt;
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => ExitReason::Status(code),
            (None, Some(signal)) => ExitReason::Signal(signal),
            (None, None) => ExitReason::Unknown(status.to_string()),
        },
        Err(error) => ExitReason::Unknown(format!("has an unknown exit status: {error}")),
    }
}

/// Returns the last lines that the most recent process wrote to the log.
fn tail(log: &Path) -> Vec<String> {
    let read = || -> std::io::Result<Vec<u8>> {
        let mut file = std::fs::File::open(log)?;
        let length = file.seek(SeekFrom::End(0))?;
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let text = read().map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let newest_first = text.lines().rev().take_while(|line| !line.starts_with("--- node "));
    let mut lines: Vec<_> = newest_first.take(TAIL_LINES).map(str::to_owned).collect();
    lines.reverse();
    lines
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::SocketAddr;

    use super::*;

    /// A node whose program is a shell script.
    fn plan(dir: &Path, script: &str) -> NodePlan {
        let nowhere: SocketAddr = ([127, 0, 0, 1], 1).into();
        NodePlan {
            number: 1,
            resp: nowhere,
            admin: nowhere,
            sentinel: nowhere,
            peer: nowhere,
            dir: dir.to_owned(),
            log: dir.join("log.txt"),
            command: ["/bin/sh", "-c", script].map(Into::into).to_vec(),
        }
    }

    struct Supervised {
        controls: mpsc::Sender<Control>,
        events: mpsc::UnboundedReceiver<Event>,
        task: tokio::task::JoinHandle<()>,
        _dir: tempfile::TempDir,
    }

    fn supervised(script: &str) -> Supervised {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (controls, received) = mpsc::channel(4);
        let (sender, events) = mpsc::unbounded_channel();
        let task = tokio::spawn(supervise(plan(dir.path(), script), received, sender));
        Supervised { controls, events, task, _dir: dir }
    }

    impl Supervised {
        async fn next(&mut self) -> Event {
            timeout(Duration::from_secs(20), self.events.recv())
                .await
                .expect("in time")
                .expect("still supervised")
        }
        async fn started(&mut self) -> u32 {
            match self.next().await {
                Event::NodeStarted { node: 1, pid, .. } => pid,
                other => panic!("{other:?} instead of a start"),
            }
        }
        async fn end(self, control: Control) {
            self.controls.send(control).await.expect("still supervised");
            timeout(Duration::from_secs(20), self.task).await.expect("ends in time").expect("no panic");
        }
    }

    fn is_running(pid: u32) -> bool {
        let pid = Pid::from_raw(i32::try_from(pid).expect("a pid")).expect("not 0");
        rustix::process::test_kill_process(pid).is_ok()
    }

    #[tokio::test]
    async fn a_killed_node_is_started_again() {
        let mut node = supervised("exec cat");
        let first = node.started().await;
        node.controls.send(Control::Kill).await.expect("still supervised");
        let died = node.next().await;
        assert_matches!(&died, Event::NodeDied { reason, .. } if reason.to_string() == "was killed by signal 9");
        let second = node.started().await;
        assert_ne!(first, second);
        assert!(!is_running(first) && is_running(second));
        node.end(Control::StopNow).await;
        assert!(!is_running(second));
    }

    #[tokio::test]
    async fn failed_node_reports_its_log_tail() {
        let mut node = supervised("echo starting; echo no such disk >&2; exit 7");
        node.started().await;
        let expected = Event::NodeDied {
            node: 1,
            reason: ExitReason::Status(7),
            log_tail: vec!["starting".into(), "no such disk".into()],
        };
        assert_eq!(node.next().await, expected);
        // A stop during the restart backoff takes effect immediately.
        node.end(Control::Stop).await;
    }

    #[tokio::test]
    async fn graceful_stop_sends_sigterm() {
        // The shell runs a trap between commands, so a blocking `read` could delay it for ever.
        let mut node = supervised("trap 'echo planned; exit 0' TERM; echo up; while :; do sleep 0.01; done");
        let pid = node.started().await;
        let log = node._dir.path().join("log.txt");
        while !tail(&log).contains(&"up".to_owned()) {
            sleep(Duration::from_millis(10)).await;
        }
        let dir = tempfile::tempdir().expect("a temporary directory");
        let keep = dir.path().join("log.txt");
        std::fs::hard_link(&log, &keep).or_else(|_| std::fs::copy(&log, &keep).map(drop)).expect("kept");
        node.end(Control::Stop).await;
        assert!(!is_running(pid));
        assert!(tail(&keep).contains(&"planned".to_owned()), "{:?}", tail(&keep));
    }

    #[tokio::test]
    async fn a_node_that_does_not_stop_is_killed_on_demand() {
        let mut node = supervised("trap '' TERM; while :; do sleep 0.05; done");
        let pid = node.started().await;
        node.controls.send(Control::Stop).await.expect("still supervised");
        node.end(Control::StopNow).await;
        assert!(!is_running(pid));
    }

    #[tokio::test]
    async fn closing_the_control_channel_kills_the_node() {
        let mut node = supervised("exec cat");
        let pid = node.started().await;
        assert!(is_running(pid));
        drop(node.controls);
        timeout(Duration::from_secs(20), node.task).await.expect("ends in time").expect("no panic");
        assert!(!is_running(pid));
    }

    #[tokio::test]
    async fn missing_binary_is_reported() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut plan = plan(dir.path(), "");
        plan.command = vec!["/nowhere/quorate".into()];
        let (controls, received) = mpsc::channel(4);
        let (sender, mut events) = mpsc::unbounded_channel();
        let task = tokio::spawn(supervise(plan, received, sender));
        let died = events.recv().await.expect("an event");
        assert_matches!(&died, Event::NodeDied { reason: ExitReason::NotStarted(_), .. });
        drop(controls);
        task.await.expect("no panic");
    }
}
