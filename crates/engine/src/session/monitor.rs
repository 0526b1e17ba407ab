//! `MONITOR`: streams the commands of all clients in the cluster, in Redis' format and without passwords.
//!
//! Commands that a script calls are reported by the node that received the script.

use std::sync::Arc;

use quorate_commands::Command;
use quorate_resp::Request;

use super::admit::is_exec;
use super::backend::Backend;
use super::{Session, remote_clients};
use crate::clients::notifications::Notifications;
use crate::clients::notifications::monitors::{Issuer, line, may_show};

/// A connection's registration as a monitor. Dropping it unregisters.
#[derive(Debug)]
pub(super) struct MonitorGuard {
    client: u64,
    notifications: Arc<Notifications>,
}

impl Drop for MonitorGuard {
    fn drop(&mut self) {
        self.notifications.monitors.remove(self.client);
    }
}

impl<B: Backend> Session<B> {
    pub(super) async fn monitor(&mut self) {
        if self.monitor.is_none() {
            // Announce the monitor before replying, so that it misses nothing. `parts::clients::relay` repeats this.
            let number = self.backend.context().clients.number();
            self.backend.query_other_nodes(None, remote_clients::encode_monitor_announcement(number)).await;
            let notifications = Arc::clone(&self.backend.context().notifications);
            notifications.monitors.add(self.client.handle());
            self.client.set_monitoring(true);
            self.monitor = Some(MonitorGuard { client: self.client.id, notifications });
        }
        self.output.reply.ok();
    }

    /// Feeds a request to the monitors before it runs.
    pub(super) fn feed_monitors(&self, command: &Command, request: &Request) {
        let context = self.backend.context();
        if context.notifications.monitors.is_empty() {
            return;
        }
        if is_exec(command) && self.multi.is_open() {
            for (command, request) in self.multi.queued() {
                self.send_monitor_line(command, request);
            }
        }
        self.send_monitor_line(command, request);
    }

    fn send_monitor_line(&self, command: &Command, request: &Request) {
        if may_show(command) {
            let args: Vec<&[u8]> = request.args().collect();
            let line = line(self.db, Issuer::Client(&self.client), command, &args);
            self.backend.context().notifications.monitors.feed(&line, &self.tunables.output_limits);
        }
    }
}
