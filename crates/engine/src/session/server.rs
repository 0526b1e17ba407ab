//! Commands about the node as a whole: `ROLE`, `SHUTDOWN`, `WAIT`, `WAITAOF` and `CONFIG RESETSTAT`.

use std::time::Duration;

use quorate_commands::{Args, Error, UNBLOCKED, Unblock};

use super::backend::Backend;
use super::blocking::{BLOCK_TIMEOUT_MAX, LocalBlockGuard};
use super::client::timeout_millis;
use super::{Flow, NodeFacts, Session, signed};

impl<B: Backend> Session<B> {
    pub(super) fn last_save(&mut self) {
        let last = self.backend.context().saves.last_unix_seconds(&self.backend.facts());
        self.output.reply.integer(signed(last));
    }

    pub(super) fn reset_stats(&mut self) {
        self.backend.context().stats.reset();
        self.backend.context().clients.limit_disconnections.reset();
        self.output.reply.ok();
    }

    pub(super) async fn wait(&mut self, args: Args<'_>) -> Result<(), Error> {
        let (wanted, timeout) = (args.integer(1)?, timeout_millis(&args[2])?);
        let (_, others) = self.wait_for_replicas(Copies::Held, false, wanted, timeout).await?;
        self.output.reply.integer(others);
        Ok(())
    }

    pub(super) fn role(&mut self) {
        let facts = self.backend.facts();
        let master = self.report_master(&facts);
        let reply = &mut self.output.reply;
        let offset = signed(facts.applied);
        if let Some(master) = master {
            let (host, port) = host_and_port(&master.address);
            reply.array(5);
            reply.bulk(b"slave");
            reply.bulk(host.as_bytes());
            reply.integer(port);
            let (state, offset) =
                if master.link_down_time.is_none() { ("connected", offset) } else { ("connect", -1) };
            reply.bulk(state.as_bytes());
            reply.integer(offset);
            return;
        }
        reply.array(3);
        reply.bulk(b"master");
        reply.integer(offset);
        // Redis replicas are listed after the cluster's nodes, as in INFO.
        let replicas = self.backend.context().replicas.streams.replicas();
        reply.array(facts.connected().count() + replicas.len());
        for member in facts.connected() {
            let (host, port) = host_and_port(&member.resp);
            reply.array(3);
            reply.bulk(host.as_bytes());
            reply.bulk_integer(port);
            reply.bulk_integer(signed(member.durable.unwrap_or(0)));
        }
        for replica in replicas {
            reply.array(3);
            reply.bulk(replica.host.as_bytes());
            reply.bulk_integer(replica.port.into());
            reply.bulk_integer(signed(facts.applied.saturating_sub(replica.lag_bytes())));
        }
    }

    pub(super) async fn shut_down(&mut self, args: Args<'_>) -> Result<Flow, Error> {
        let (mut abort, mut others, mut save, mut nosave) = (false, false, false, false);
        for word in args.from(1) {
            match word.to_ascii_lowercase().as_slice() {
                b"abort" => abort = true,
                b"nosave" => nosave = true,
                b"save" => save = true,
                b"now" | b"force" => others = true,
                _ => return Err(Error::Syntax),
            }
        }
        if abort && (others || save || nosave) || save && nosave {
            return Err(Error::Syntax);
        }
        if abort {
            return Err(Error::text("ERR No shutdown in progress."));
        }
        tracing::info!(client = %self.client.origin.addr, "shutdown requested by a client");
        // A graceful shutdown leaves every acknowledged write on disk, so only the RDB file depends on the form.
        if save && self.backend.context().saves.file.is_some() {
            self.save_and_shut_down().await;
        } else {
            self.backend.shutdown();
        }
        Ok(Flow::Close)
    }

    /// `WAITAOF`: like `WAIT`, and also reports whether the writes are fsynced locally.
    pub(super) async fn wait_aof(&mut self, args: Args<'_>) -> Result<(), Error> {
        let local = args.integer(1)?;
        if !(0..=1).contains(&local) {
            return Err(Error::text("ERR value is out of range, must be between 0 and 1"));
        }
        let replicas = args.integer(2)?;
        if replicas < 0 {
            return Err(Error::NotPositive);
        }
        let timeout = timeout_millis(&args[3])?;
        let (here, others) = self.wait_for_replicas(Copies::Fsynced, local == 1, replicas, timeout).await?;
        self.output.reply.array(2);
        self.output.reply.integer(here.into());
        self.output.reply.integer(others);
        Ok(())
    }

    /// Returns whether the writes are fsynced here, and how many other nodes have such `copies`. A majority holds a
    /// write before its reply. `CLIENT UNBLOCK` can end the wait.
    async fn wait_for_replicas(
        &mut self,
        copies: Copies,
        here: bool,
        others: i64,
        timeout: Duration,
    ) -> Result<(bool, i64), Error> {
        let shown = |(here, others): (bool, usize)| (here, signed(others));
        let now = tokio::time::Instant::now();
        if self.multi.is_running() {
            // Commands in a transaction never block.
            return Ok(shown(copies.wait(&*self.backend, false, 0, Some(now)).await));
        }
        let others = usize::try_from(others.max(0)).unwrap_or(usize::MAX);
        let until = (!timeout.is_zero()).then(|| now + timeout.min(BLOCK_TIMEOUT_MAX));
        let client = self.client.handle();
        let mut wait = LocalBlockGuard::new(&client);
        let ended = tokio::select! {
            biased;
            reached = copies.wait(&*self.backend, here, others, until) => match wait.finish().await {
                None => return Ok(shown(reached)),
                Some(how) => how,
            },
            how = wait.unblocked() => how,
        };
        match ended {
            Unblock::Error => Err(Error::text(UNBLOCKED)),
            Unblock::Timeout | Unblock::Gone => {
                Ok(shown(copies.wait(&*self.backend, false, 0, Some(now)).await))
            }
        }
    }
}

/// The copies of a write that `WAIT` and `WAITAOF` count.
#[derive(Clone, Copy)]
enum Copies {
    /// In memory or on disk.
    Held,
    Fsynced,
}

impl Copies {
    async fn wait(
        self,
        backend: &impl Backend,
        here: bool,
        others: usize,
        until: Option<tokio::time::Instant>,
    ) -> (bool, usize) {
        match self {
            Copies::Held => (true, backend.replicated(others, until).await),
            Copies::Fsynced => backend.durable(here, others, until).await,
        }
    }
}

impl NodeFacts {
    /// Returns the cluster's id for `INFO` and metrics: empty while the node has none.
    #[must_use]
    pub fn cluster_text(&self) -> String {
        self.cluster.known().map(|id| id.to_string()).unwrap_or_default()
    }

    /// Forty hexadecimal digits that stay the same as long as the cluster does.
    pub(super) fn replication_id(&self) -> String {
        format!("{}00000000", self.cluster)
    }
}

/// Splits an address into host and port.
pub(super) fn host_and_port(address: &str) -> (&str, i64) {
    match address.rsplit_once(':') {
        Some((host, port)) => (host.trim_matches(['[', ']']), port.parse().unwrap_or(0)),
        None => (address, 0),
    }
}

#[cfg(test)]
mod tests {
    use quorate_settings::ClusterId;

    use super::*;

    #[test]
    fn addresses_are_split_at_the_port() {
        assert_eq!(host_and_port("10.0.0.1:6379"), ("10.0.0.1", 6379));
        assert_eq!(host_and_port("[::1]:7001"), ("::1", 7001));
        assert_eq!(host_and_port("db.example:31415"), ("db.example", 31415));
        assert_eq!(host_and_port(""), ("", 0));
    }

    #[test]
    fn a_replication_id_has_forty_digits() {
        let facts = NodeFacts { cluster: ClusterId(0xabc1 << 112), ..NodeFacts::default() };
        assert_eq!(facts.replication_id(), format!("abc1{}", "0".repeat(36)));
    }
}
