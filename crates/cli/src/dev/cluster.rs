//! Lifecycle of a local cluster: startup, monitoring, leader kills and shutdown.
//!
//! Invariant: however [`run`] ends, every supervisor, and thus every child, has ended before it returns.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::check;
use super::child::{Control, supervise};
use super::event::{Event, Screen, Summary};
use super::plan::Plan;
use crate::exit::{Failure, in_one_line};
use crate::http::AdminClient;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(100);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Startup fails once a node has exited this many times.
const STARTUP_EXITS_MAX: u32 = 3;

pub(super) struct RunOptions {
    pub(super) kill_leader_every: Option<Duration>,
    pub(super) start_timeout: Duration,
}

/// Runs the cluster until the first message on `stops`, or until startup fails. A second message kills the nodes.
pub(super) async fn run(
    plan: &Plan,
    options: &RunOptions,
    screen: &mut Screen,
    mut stops: mpsc::Receiver<()>,
) -> Result<(), Failure> {
    screen.emit(&Event::Starting { dir: plan.dir.display().to_string(), nodes: plan.nodes.len() });
    let mut nodes = Nodes::start(plan);
    let life = async {
        nodes.bring_up(options, screen).await?;
        nodes.watch(options, screen).await
    };
    let result = tokio::select! {
        result = life => result,
        _ = stops.recv() => Ok(()),
    };
    nodes.stop(screen, stops).await;
    result
}

/// Returns a channel with one message per SIGINT, SIGTERM or SIGHUP.
pub(super) fn signals() -> std::io::Result<mpsc::Receiver<()>> {
    let (stop, stops) = mpsc::channel(2);
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let (mut signal, stop) = (signal(kind)?, stop.clone());
        tokio::spawn(async move {
            while signal.recv().await.is_some() {
                // The channel holds two messages; a third signal would change nothing.
                let _ = stop.try_send(());
            }
        });
    }
    Ok(stops)
}

/// The supervisors of all nodes.
struct Nodes {
    /// Startup drops the nodes that were removed from the cluster. Their processes still run.
    plan: Plan,
    /// The nodes that started without data. They join even if they were removed.
    blank: Vec<u32>,
    controls: BTreeMap<u32, mpsc::Sender<Control>>,
    tasks: Vec<JoinHandle<()>>,
    events: mpsc::UnboundedReceiver<Event>,
    client: AdminClient,
}

impl Nodes {
    fn start(plan: &Plan) -> Self {
        let blank = plan.nodes.iter().filter(|node| !node.dir.join("identity").exists());
        let blank = blank.map(|node| node.number).collect();
        let (sender, events) = mpsc::unbounded_channel();
        let (mut controls, mut tasks) = (BTreeMap::new(), Vec::new());
        for node in &plan.nodes {
            let (control, received) = mpsc::channel(4);
            controls.insert(node.number, control);
            tasks.push(tokio::spawn(supervise(node.clone(), received, sender.clone())));
        }
        let urls: Vec<String> = plan.nodes.iter().map(|node| node.admin_url()).collect();
        Self {
            plan: plan.clone(),
            blank,
            controls,
            tasks,
            events,
            client: AdminClient::new(&urls, ADMIN_TIMEOUT),
        }
    }

    /// Waits until every member is ready, then runs the smoke test.
    async fn bring_up(&mut self, options: &RunOptions, screen: &mut Screen) -> Result<(), Failure> {
        let start = Instant::now();
        let mut reason = "no node responded".to_owned();
        let brought_up = async {
            self.wait_ready(screen, &mut reason).await?;
            self.check(screen, &mut reason).await
        };
        match tokio::time::timeout(options.start_timeout, brought_up).await {
            Ok(result) => result?,
            Err(_) => {
                let bound = options.start_timeout.as_secs_f32();
                return Err(anyhow!("the cluster did not come up within {bound} s: {reason}").into());
            }
        }
        let elapsed_ms = crate::output::millis(start.elapsed());
        screen.emit(&Event::Up { elapsed_ms, hints: self.hints() });
        Ok(())
    }

    async fn wait_ready(&mut self, screen: &mut Screen, reason: &mut String) -> Result<(), Failure> {
        let mut waiting: Vec<u32> = self.plan.nodes.iter().map(|node| node.number).collect();
        let mut deaths: BTreeMap<u32, u32> = BTreeMap::new();
        loop {
            while let Ok(event) = self.events.try_recv() {
                if let Event::NodeDied { node, reason, log_tail } = &event {
                    let count = deaths.entry(*node).or_default();
                    *count += 1;
                    if *count == STARTUP_EXITS_MAX {
                        let lines = log_tail.iter().map(|line| format!("\n  | {line}")).collect::<String>();
                        return Err(
                            anyhow!("the cluster did not come up: node {node} {reason}{lines}").into()
                        );
                    }
                    waiting.push(*node);
                    waiting.sort_unstable();
                    waiting.dedup();
                }
                screen.emit(&event);
            }
            let ready = self.ready(&waiting).await;
            for node in ready {
                waiting.retain(|number| *number != node);
                screen.emit(&Event::NodeReady { node });
            }
            self.drop_removed(&mut waiting).await;
            if waiting.is_empty() {
                return Ok(());
            }
            *reason = self.why_not_ready(&waiting);
            sleep(STARTUP_POLL_INTERVAL).await;
        }
    }

    /// Stops waiting for the nodes that a ready node does not list as members, since they never become ready.
    async fn drop_removed(&mut self, waiting: &mut Vec<u32>) {
        let may_be_removed = |number: u32| waiting.contains(&number) && !self.blank.contains(&number);
        let ready = self.plan.nodes.iter().find(|node| !waiting.contains(&node.number));
        let Some(ready) = ready.filter(|_| waiting.iter().copied().any(may_be_removed)) else { return };
        let client = AdminClient::new(&[ready.admin_url()], ADMIN_TIMEOUT);
        let Ok(Ok(status)) = spawn_blocking(move || client.status()).await else { return };
        let is_member = |number: u32| status.nodes.values().any(|member| member.number == number);
        self.plan
            .nodes
            .retain(|node| !status.quorum || is_member(node.number) || !may_be_removed(node.number));
        waiting.retain(|number| self.plan.nodes.iter().any(|node| node.number == *number));
    }

    /// Returns those of `numbers` that report ready.
    async fn ready(&self, numbers: &[u32]) -> Vec<u32> {
        let nodes = self.plan.nodes.iter().filter(|node| numbers.contains(&node.number));
        let clients: Vec<_> =
            nodes.map(|node| (node.number, AdminClient::new(&[node.admin_url()], ADMIN_TIMEOUT))).collect();
        let probe = move || {
            clients.into_iter().filter(|(_, client)| client.is_ok("/readyz")).map(|(n, _)| n).collect()
        };
        spawn_blocking(probe).await.unwrap_or_default()
    }

    fn why_not_ready(&self, waiting: &[u32]) -> String {
        let log = |number: &u32| {
            let node = self.plan.nodes.iter().find(|node| node.number == *number);
            node.map_or_else(String::new, |node| {
                format!("node {number} is not ready, see {}", node.log.display())
            })
        };
        waiting.iter().map(log).collect::<Vec<_>>().join("; ")
    }

    /// Runs the smoke test until it passes. An election may make it fail at first.
    async fn check(&mut self, screen: &mut Screen, reason: &mut String) -> Result<(), Failure> {
        loop {
            let plan = self.plan.clone();
            match spawn_blocking(move || check::write_and_read(&plan)).await.context("the check panicked")? {
                Ok(event) => {
                    screen.emit(&event);
                    return Ok(());
                }
                Err(error) => *reason = in_one_line(&error),
            }
            while let Ok(event) = self.events.try_recv() {
                screen.emit(&event);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn hints(&self) -> Vec<String> {
        let port = |i: usize| self.plan.nodes[i % self.plan.nodes.len()].resp.port();
        let url = self.plan.nodes[0].admin_url();
        vec![
            format!("redis-cli -p {} set hello world", port(0)),
            format!("redis-cli -p {} get hello", port(1)),
            format!("quorate cluster status --watch --url {url}"),
            "kill -9 any node's process: it restarts after a second".to_owned(),
            "Ctrl-C to stop; the data is kept".to_owned(),
        ]
    }

    /// Shows the status and kills the leader periodically, if configured. Never returns.
    async fn watch(&mut self, options: &RunOptions, screen: &mut Screen) -> Result<(), Failure> {
        let mut ticker = interval(POLL_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_kill = Instant::now();
        loop {
            tokio::select! {
                Some(event) = self.events.recv() => screen.emit(&event),
                _ = ticker.tick() => {
                    let summary = self.poll_status().await;
                    let due = options.kill_leader_every.is_some_and(|every| last_kill.elapsed() >= every);
                    // A node that has joined is no child of this process.
                    let leader = summary.leader.filter(|node| self.controls.contains_key(node));
                    // Only while all nodes are ready: a second node down could cost the quorum.
                    if let (true, Some(node)) = (due && summary.ready == summary.nodes, leader) {
                        last_kill = Instant::now();
                        self.send(node, Control::Kill);
                        screen.emit(&Event::LeaderKilled { node });
                    }
                    screen.show(summary);
                }
            }
        }
    }

    async fn poll_status(&self) -> Summary {
        let client = self.client.clone();
        let status = spawn_blocking(move || client.status().ok()).await.ok().flatten();
        Summary::new(self.plan.nodes.len(), status.as_ref())
    }

    fn send(&self, node: u32, control: Control) {
        if let Some(sender) = self.controls.get(&node) {
            // A full queue already holds several such commands.
            let _ = sender.try_send(control);
        }
    }

    /// Stops all nodes concurrently. Another message on `stops` kills them.
    async fn stop(mut self, screen: &mut Screen, mut stops: mpsc::Receiver<()>) {
        screen.emit(&Event::Stopping);
        self.controls.keys().for_each(|node| self.send(*node, Control::Stop));
        for mut task in std::mem::take(&mut self.tasks) {
            tokio::select! {
                _ = &mut task => {}
                Some(()) = stops.recv() => {
                    self.controls.keys().for_each(|node| self.send(*node, Control::StopNow));
                    let _ = task.await;
                }
            }
        }
        screen.emit(&Event::Stopped);
    }
}

#[cfg(test)]
mod tests;
