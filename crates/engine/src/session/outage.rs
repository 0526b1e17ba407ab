//! Requests to a node that is [out](crate::replication::out). To its clients it looks like a Redis that has crashed, which is
//! the failure that every library handles. Monitors still get their replies.
//!
//! Once the outage is [enforced](Outage::Enforced), a request that needs the cluster fails after a backoff that starts at
//! zero, so that each connection of a pool does not cost its client another `hold-max`. The error is `-LOADING`, as from a
//! Redis that is restarting: workers that reconnect wait through that, and exit at `-CLUSTERDOWN`.

use std::time::Duration;

use quorate_commands::{Args, Command, Route, SessionCommand, write_config};
use quorate_resp::{Reply, Request};

use super::backend::{Backend, Caller, ReadMode};
use super::call_stats::CallContext;
use super::execute::ArgList;
use super::stats::StatsIndex;
use super::{Flow, Session};
use crate::clients::outage::Outage;

const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl<B: Backend> Session<B> {
    /// Whether an outage has reached this stage. The published one ends slightly late.
    #[inline]
    pub(super) fn has_outage(&self, stage: Outage) -> bool {
        self.backend.context().outage.stage() >= stage && self.backend.is_out()
    }

    /// Whether the client must go to another node. An in-process caller cannot.
    #[inline]
    pub(super) fn is_sent_away(&self, stage: Outage) -> bool {
        self.has_outage(stage) && !self.login.is_direct_caller()
    }

    pub(super) fn caller(&self) -> Caller {
        if self.login.is_direct_caller() { Caller::InProcess } else { Caller::Remote }
    }

    /// Returns what follows the error for a request that the node could not serve.
    pub(super) fn flow_after_failure(&self) -> Flow {
        if self.is_sent_away(Outage::Detected) { Flow::Close } else { Flow::Continue }
    }

    /// Returns the error for a request that would only wait for the end of an enforced outage.
    #[cold]
    pub(super) fn outage_rejection(&self, command: &Command, args: Args<'_>) -> Option<String> {
        let route = command.route_of(args.as_slice().iter().copied());
        let cause = self.backend.readiness().err().filter(|_| self.needs_cluster(command, route))?;
        Some(format!("LOADING This node is out of service: {cause}; the command was not executed"))
    }

    pub(super) fn has_backoff(&self) -> bool {
        self.is_sent_away(Outage::Enforced) && !self.backend.context().outage.backoff.lock().is_zero()
    }

    /// Waits for the backoff of an enforced outage, or for the end of that outage.
    pub(super) async fn back_off(&mut self) {
        let began = tokio::time::Instant::now();
        while self.is_sent_away(Outage::Enforced) {
            let left = self.backend.context().outage.backoff.lock().saturating_sub(began.elapsed());
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left.min(RECOVERY_POLL_INTERVAL)).await;
        }
    }

    pub(super) fn needs_cluster(&self, command: &Command, route: Route) -> bool {
        // `staleness-max` is the limit for local reads.
        let reads_need_it = self.read_mode != ReadMode::Local;
        match route {
            Route::Write(_) | Route::Session(SessionCommand::Subscribe(_)) => true,
            Route::Read(_) => reads_need_it && !command.stateless && !is_config_get(command),
            Route::Session(SessionCommand::Watch) => reads_need_it,
            Route::Session(SessionCommand::Exec) => {
                self.multi.has(|queued| self.needs_cluster(queued, queued.route))
            }
            Route::Session(_) | Route::Container | Route::Unsupported => false,
        }
    }

    /// Whether a read is one that monitors send, and that this node must answer by itself.
    #[inline]
    pub(super) fn is_for_monitor(&self, command: &Command) -> bool {
        self.has_outage(Outage::Announced) && is_config_get(command)
    }

    /// `CONFIG GET` without a read index or the state lock, from the settings that this node has applied.
    #[cold]
    pub(super) fn config_get_locally(&mut self, request: &Request, stats: StatsIndex, silent: bool) {
        let (context, mut reply) = (self.backend.context(), Reply::new(self.protocol()));
        let args: ArgList<'_> = request.args().collect();
        let node = CallContext::new(context, None);
        write_config(self.tunables.settings(), Some(&node), Args::new(&args), &mut reply);
        context.stats.called(stats, Duration::ZERO, false);
        drop(node);
        self.write_reply(silent, |output| output.raw(reply.as_bytes()));
    }
}

fn is_config_get(command: &Command) -> bool {
    (command.parent, command.name) == (Some("config"), "get")
}
