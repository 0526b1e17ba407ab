//! Output of `quorate dev`: text with a live status line, or one JSON object per event.

use std::fmt::{self, Write as _};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use quorate_engine::admin::ClusterStatus;
use serde::Serialize;

use super::child::ExitReason;
use super::plan::NodePlan;
use crate::output::{CLEAR_LINE, escaped};

/// Interval between unchanged status lines when the output is not a terminal.
const IDLE_STATUS_INTERVAL: Duration = Duration::from_secs(30);

/// An event to show to the user.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(super) enum Event {
    Starting {
        dir: String,
        nodes: usize,
    },
    NodeStarted {
        node: u32,
        pid: u32,
        resp: String,
        admin: String,
        sentinel: String,
        peer: String,
        log: String,
    },
    NodeReady {
        node: u32,
    },
    NodeDied {
        node: u32,
        reason: ExitReason,
        log_tail: Vec<String>,
    },
    Checked {
        wrote: u32,
        read: Vec<u32>,
        elapsed_ms: u64,
    },
    CheckSkipped {
        reason: String,
    },
    Up {
        elapsed_ms: u64,
        hints: Vec<String>,
    },
    LeaderKilled {
        node: u32,
    },
    Stopping,
    Stopped,
    Failed {
        reason: String,
    },
}

impl Event {
    pub(super) fn started(plan: &NodePlan, pid: u32) -> Self {
        Self::NodeStarted {
            node: plan.number,
            pid,
            resp: plan.resp.to_string(),
            admin: plan.admin_url(),
            sentinel: plan.sentinel.to_string(),
            peer: plan.peer.to_string(),
            log: plan.log.display().to_string(),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starting { dir, nodes } => write!(f, "Starting {nodes} nodes; data and logs in {dir}"),
            Self::NodeStarted { node, pid, resp, admin, sentinel, peer, .. } => {
                write!(
                    f,
                    "node {node}: redis {resp}  admin {admin}  sentinel {sentinel}  peers {peer}  process {pid}"
                )
            }
            Self::NodeReady { node } => write!(f, "node {node}: ready"),
            Self::NodeDied { node, reason, log_tail } => {
                write!(f, "node {node}: {reason}; restarting in 1 s")?;
                // The log cannot explain a SIGKILL.
                let mut lines = log_tail.iter().filter(|_| !reason.is_sigkill());
                lines.try_for_each(|line| write!(f, "\n  | {line}"))
            }
            Self::Checked { wrote, read, elapsed_ms } if read.is_empty() => {
                write!(f, "Checked: written and read on node {wrote} in {elapsed_ms} ms")
            }
            Self::Checked { wrote, read, elapsed_ms } => {
                let read: Vec<String> = read.iter().map(u32::to_string).collect();
                write!(
                    f,
                    "Checked: written on node {wrote}, read on {} in {elapsed_ms} ms",
                    read.join(" and ")
                )
            }
            Self::CheckSkipped { reason } => write!(f, "Skipped the write and read check: {reason}"),
            Self::Up { elapsed_ms, hints } => {
                write!(
                    f,
                    "The cluster is up after {}.{} s. Try:",
                    elapsed_ms / 1000,
                    elapsed_ms % 1000 / 100
                )?;
                hints.iter().try_for_each(|hint| write!(f, "\n  {hint}"))
            }
            Self::LeaderKilled { node } => write!(f, "node {node}: leader killed by --kill-leader-every"),
            Self::Stopping => f.write_str("Stopping; press Ctrl-C again to kill the nodes"),
            Self::Stopped => f.write_str("Stopped; the data is kept"),
            Self::Failed { reason } => f.write_str(reason),
        }
    }
}

/// The contents of the status line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Summary {
    event: &'static str,
    pub(super) nodes: usize,
    pub(super) ready: usize,
    /// The leader's number.
    pub(super) leader: Option<u32>,
    quorum: bool,
    term: u64,
    committed: u64,
    keys: u64,
    clients: u64,
}

impl Summary {
    /// Summarizes a status; `None` means that no node responded.
    pub(super) fn new(nodes: usize, status: Option<&ClusterStatus>) -> Self {
        let members = || status.iter().flat_map(|s| s.nodes.values());
        let reports = || members().filter(|node| node.alive).filter_map(|node| node.report.as_ref());
        let leader = status.and_then(|s| s.nodes.get(&s.leader?)).map(|node| node.number);
        Self {
            event: "status",
            // Other nodes may have joined.
            nodes: nodes.max(members().count()),
            ready: reports().filter(|report| report.ready).count(),
            leader,
            quorum: status.is_some_and(|s| s.quorum),
            term: status.map_or(0, |s| s.term),
            committed: status.map_or(0, |s| s.committed),
            // The node that has applied the most has the most recent count.
            keys: reports().max_by_key(|report| report.applied).map_or(0, |report| report.keys),
            clients: reports().map(|report| report.clients).sum(),
        }
    }

    /// Whether anything other than the counters has changed.
    fn has_changed(&self, before: Option<&Self>) -> bool {
        before.is_none_or(|b| {
            (b.ready, b.leader, b.quorum, b.term) != (self.ready, self.leader, self.quorum, self.term)
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} ready, ", self.ready, self.nodes)?;
        match self.leader {
            Some(node) => write!(f, "leader node {node}")?,
            None => f.write_str("no leader")?,
        }
        if !self.quorum {
            f.write_str(", NO QUORUM")?;
        }
        write!(
            f,
            ", term {}, committed {}, {} keys, {} clients",
            self.term, self.committed, self.keys, self.clients
        )
    }
}

/// Writes events and status lines.
pub(super) struct Screen {
    out: Box<dyn Write + Send>,
    json: bool,
    terminal: bool,
    summary: Option<Summary>,
    last_line: Instant,
}

impl Screen {
    /// Writes to standard output.
    pub(super) fn new(json: bool) -> Self {
        let terminal = !json && std::io::stdout().is_terminal();
        Self::to(Box::new(std::io::stdout()), json, terminal)
    }

    /// Writes to `out`.
    pub(super) fn to(out: Box<dyn Write + Send>, json: bool, terminal: bool) -> Self {
        Self { out, json, terminal, summary: None, last_line: Instant::now() }
    }

    /// Shows an event, above the status line where there is one.
    pub(super) fn emit(&mut self, event: &Event) {
        let mut text = String::new();
        if self.json {
            text = serde_json::to_string(event).expect("events are always JSON");
        } else {
            let clear = if self.terminal { CLEAR_LINE } else { "" };
            let _ = write!(text, "{clear}{event}");
        }
        text.push('\n');
        self.write(&text);
    }

    /// Updates the status line. Without a terminal it prints only changes, and a periodic repeat.
    pub(super) fn show(&mut self, summary: Summary) {
        let due = self.last_line.elapsed() >= IDLE_STATUS_INTERVAL;
        let text = match (self.json, self.terminal) {
            (false, true) => format!("{CLEAR_LINE}{summary}"),
            _ if !due && !summary.has_changed(self.summary.as_ref()) => return,
            (true, _) => serde_json::to_string(&summary).expect("always JSON") + "\n",
            (false, false) => format!("{summary}\n"),
        };
        self.last_line = Instant::now();
        self.summary = Some(summary);
        self.write(&text);
    }

    /// Reports a failed start as JSON. In text mode, `main` prints the error.
    pub(super) fn failed(&mut self, reason: &str) {
        if self.json {
            self.emit(&Event::Failed { reason: reason.to_owned() });
        }
    }

    /// Ignores write errors: a closed pipe must not stop the cluster.
    fn write(&mut self, text: &str) {
        let text = escaped(text);
        let _ = self.out.write_all(text.as_bytes()).and_then(|()| self.out.flush());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_render_as_json_and_text() {
        let checked = Event::Checked { wrote: 1, read: vec![2, 3], elapsed_ms: 4 };
        let json = serde_json::to_value(&checked).expect("JSON");
        assert_eq!(
            json,
            serde_json::json!({"event": "checked", "wrote": 1, "read": [2, 3], "elapsed_ms": 4})
        );
        assert_eq!(checked.to_string(), "Checked: written on node 1, read on 2 and 3 in 4 ms");
        assert_eq!(
            serde_json::to_value(Event::Stopping).expect("JSON"),
            serde_json::json!({"event": "stopping"})
        );
        let died = |reason| Event::NodeDied { node: 2, reason, log_tail: vec!["disk full".into()] };
        assert!(died(ExitReason::Status(1)).to_string().ends_with("\n  | disk full"));
        assert!(!died(ExitReason::Signal(9)).to_string().contains("disk full"));
        assert_eq!(
            serde_json::to_value(died(ExitReason::Status(1))).expect("JSON")["reason"],
            "exited with status 1"
        );
    }

    #[test]
    fn counters_do_not_count_as_a_change() {
        let before = Summary::new(3, None);
        assert_eq!(
            before.to_string(),
            "0/3 ready, no leader, NO QUORUM, term 0, committed 0, 0 keys, 0 clients"
        );
        assert!(before.has_changed(None));
        assert!(!Summary { committed: 9, keys: 9, ..before.clone() }.has_changed(Some(&before)));
        assert!(Summary { leader: Some(2), ..before.clone() }.has_changed(Some(&before)));
    }
}
