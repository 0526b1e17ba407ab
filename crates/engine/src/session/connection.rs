//! Dispatch of session commands, and `PING`, `ECHO`, `AUTH`, `HELLO`, `SELECT` and `RESET`.
//!
//! A login [catches up](super::catch_up) with the cluster's users first. Before it fails, it waits as long as a read would,
//! so that a password that was set through any node is never rejected.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_commands::{
    AclDenied, Args, DEFAULT_USER, DenialReason, Error, ImmediateCommand, SessionCommand,
};
use quorate_keyspace::DbIndex;
use quorate_resp::Protocol;

use super::acl_log::Context;
use super::backend::Backend;
use super::catch_up::Patience;
use super::diagnosis::MEMORY_DOCTOR;
use super::hello::{self, NO_PASSWORD_SET, WRONG_PASSWORD};
use super::unavailable::Failed;
use super::{Flow, Identity, Session, signed};

impl<B: Backend> Session<B> {
    /// Runs a command that depends only on the connection, and so need not wait for pending requests.
    pub(super) fn run_in_place(&mut self, kind: ImmediateCommand, args: Args<'_>) -> Result<(), Error> {
        use ImmediateCommand as Kind;
        match kind {
            Kind::Ping => self.ping(args)?,
            Kind::Echo => self.output.reply.bulk(&args[1]),
            Kind::Select => self.select(args)?,
            Kind::AclWhoami => self.output.reply.bulk(self.login.user().name()),
            Kind::Cluster => self.cluster(args)?,
            Kind::Module if args.is(1, "LIST") && args.len() == 2 => self.output.reply.array(0),
            Kind::Module => return Err(Error::text("ERR Quorate does not support modules")),
            // A node that shows itself as a master is one already.
            Kind::Replicaof
                if args.is(1, "NO") && args.is(2, "ONE") && self.backend.facts().shown_master().is_none() =>
            {
                self.output.reply.ok();
            }
            Kind::Replicaof => {
                return Err(Error::text(
                    "ERR REPLICAOF is not supported: a Quorate cluster replicates with Raft. Use `quorate \
                     cluster` to manage nodes, or `quorate import` to copy data from Redis",
                ));
            }
            Kind::Multi => self.multi.begin(&self.client, &mut self.output.reply)?,
            Kind::Discard => self.multi.discard(&self.client, &mut self.output.reply)?,
            Kind::Unwatch => self.multi.unwatch(&self.client, &mut self.output.reply),
            Kind::ClientReply => self.output.client_reply(args)?,
            Kind::ClientId => self.output.reply.integer(signed(self.client.id)),
            Kind::ClientGetname => self.client_getname(),
            Kind::ClientSetname => self.client_setname(args)?,
            Kind::ClientSetinfo => self.client_setinfo(args)?,
            Kind::ClientNoEvict => self.client_no_evict(args)?,
            Kind::ClientNoTouch => self.client_no_touch(args)?,
            Kind::ClientGetredir => self.tracking.client_getredir(&mut self.output.reply),
            Kind::ClientCaching => self.tracking.client_caching(args, &mut self.output.reply)?,
            Kind::ClientTrackinginfo => {
                self.tracking.client_trackinginfo(&self.client, &mut self.output.reply)
            }
        }
        Ok(())
    }

    /// Runs any other command. Most of them come after all earlier requests have completed.
    pub(super) async fn run_in_order(
        &mut self,
        kind: SessionCommand,
        args: Args<'_>,
    ) -> Result<Flow, Failed> {
        use SessionCommand as Kind;
        match kind {
            Kind::Immediate(kind) => self.run_in_place(kind, args)?,
            Kind::Quit => {
                self.output.reply.ok();
                return Ok(Flow::Close);
            }
            Kind::Reset => {
                let flow = self.subscriptions.unsubscribe_silently(&*self.backend, &self.client).await;
                self.finish_pushes();
                self.reset();
                if !self.must_authenticate() && self.login.is_pending() {
                    self.catch_up(Patience::Brief).await;
                }
                return Ok(flow);
            }
            Kind::Subscribe(what) => self.change_subscriptions(what, true, args)?,
            Kind::Unsubscribe(what) => self.change_subscriptions(what, false, args)?,
            Kind::Migrate => return self.migrate(args).await,
            Kind::ClientKill => return self.client_kill(args).await,
            Kind::ClientUnblock => return Ok(self.client_unblock(args).await?),
            Kind::Shutdown => return Ok(self.shut_down(args).await?),
            Kind::Auth => self.auth(args).await?,
            Kind::Hello => self.hello(args).await?,
            Kind::Watch => self.watch(args).await?,
            // `EXEC` is handled before this dispatch, and `TIME` is a read.
            Kind::Exec | Kind::Time => return Err(Error::Unsupported(format!("{kind:?}")).into()),
            Kind::ClientInfo => self.client_info(),
            Kind::ClientList => self.client_list(args).await?,
            Kind::ClientPause => self.client_pause(args)?,
            Kind::ClientReadmode => self.client_readmode(args)?,
            Kind::ClientTracking => {
                self.tracking
                    .client_tracking(args, &*self.backend, &self.client, &mut self.output.reply)
                    .await?;
            }
            Kind::ClientUnpause => self.client_unpause(),
            Kind::Monitor => self.monitor().await,
            Kind::Replconf => self.handshake.replconf(args, &self.client, &mut self.output.reply)?,
            Kind::Psync => self.psync(args).await?,
            Kind::Sync => self.sync(args).await?,
            Kind::AclCat => self.acl_cat(args)?,
            Kind::AclGenpass => self.acl_genpass(args)?,
            Kind::AclLog => self.acl_log(args)?,
            Kind::Bgrewriteaof => self.rewrite_log()?,
            Kind::Bgsave => self.save_in_background(args)?,
            Kind::ConfigResetstat => self.reset_stats(),
            Kind::ConfigSet => self.set_log_level(args)?,
            Kind::ConfigRewrite => self.output.reply.ok(),
            Kind::Debug => self.debug(args).await?,
            Kind::Info => self.info(args),
            Kind::Lastsave => self.last_save(),
            Kind::LatencyDoctor => self.latency_doctor(),
            Kind::LatencyGraph => self.latency_graph(args)?,
            Kind::LatencyHistogram => self.latency_histogram(args),
            Kind::LatencyHistory => self.latency_history(&args[2]),
            Kind::LatencyLatest => self.latency_latest(),
            Kind::LatencyReset => self.latency_reset(args),
            Kind::MemoryDoctor => self.output.reply.verbatim("txt", MEMORY_DOCTOR.as_bytes()),
            Kind::MemoryMallocStats => {
                self.output.reply.bulk(b"Stats not supported for the current allocator")
            }
            Kind::MemoryPurge => self.output.reply.ok(),
            Kind::MemoryStats => self.memory_stats().await,
            Kind::Role => self.role(),
            Kind::Save => self.save().await?,
            Kind::SlowlogGet => self.slowlog_get(args)?,
            Kind::SlowlogLen => self.output.reply.count(self.backend.context().slowlog.len()),
            Kind::SlowlogReset => self.slowlog_reset(),
            Kind::Wait => self.wait(args).await?,
            Kind::Waitaof => self.wait_aof(args).await?,
        }
        Ok(Flow::Continue)
    }

    fn ping(&mut self, args: Args<'_>) -> Result<(), Error> {
        match args.len() {
            1 | 2 if self.is_in_subscribed_mode() => {
                self.output.reply.array(2);
                self.output.reply.bulk(b"pong");
                self.output.reply.bulk(args.get(1).unwrap_or_default());
            }
            1 => self.output.reply.simple("PONG"),
            2 => self.output.reply.bulk(&args[1]),
            _ => return Err(Error::WrongArity("ping".into())),
        }
        Ok(())
    }

    fn select(&mut self, args: Args<'_>) -> Result<(), Error> {
        let number = args.integer(1)?;
        // Like Redis, reject a number outside C's `int` before checking it as a database.
        if i32::try_from(number).is_err() {
            let (min, max) = (i32::MIN, i32::MAX);
            return Err(Error::text(format!(
                "ERR value is out of range, value must between {min} and {max}"
            )));
        }
        let db = self.tunables.settings().database(number)?;
        self.set_db(db);
        self.output.reply.ok();
        Ok(())
    }

    /// Before `SELECT` rejects a number, waits for a higher `databases` that another node may have acknowledged.
    pub(super) async fn wait_for_database(&mut self, args: Args<'_>) {
        if args.integer(1).is_ok_and(|number| self.is_above_databases(number)) && !self.multi.is_running() {
            Box::pin(self.catch_up(Patience::Full)).await;
        }
    }

    /// Whether only the setting `databases` makes this number invalid.
    pub(super) fn is_above_databases(&self, number: i64) -> bool {
        DbIndex::new(number).is_some() && self.tunables.settings().database(number).is_err()
    }

    async fn auth(&mut self, args: Args<'_>) -> Result<(), Error> {
        let (user, password) = match args.len() {
            2 => (DEFAULT_USER, args.at(1)),
            3 => (args.at(1), args.at(2)),
            _ => return Err(Error::Syntax),
        };
        self.catch_up(Patience::Brief).await;
        if args.len() == 2 && !self.tunables.has_password {
            self.catch_up(Patience::Full).await;
            if !self.tunables.has_password {
                return Err(Error::text(NO_PASSWORD_SET));
            }
        }
        self.authenticate(user, password, args).await?;
        self.output.reply.ok();
        Ok(())
    }

    async fn authenticate(&mut self, name: &[u8], password: &[u8], args: Args<'_>) -> Result<(), Error> {
        let are_current = self.catch_up(Patience::Brief).await;
        let mut identity = Identity::authenticate(&self.tunables.users, name, password, are_current);
        if identity.is_none() && !are_current {
            let are_current = self.catch_up(Patience::Full).await;
            identity = Identity::authenticate(&self.tunables.users, name, password, are_current);
        }
        let Some(identity) = identity else {
            let denied = AclDenied { reason: DenialReason::Auth, arg_index: 0 };
            if let Some(command) = quorate_commands::lookup(args.at(0)) {
                self.record_denial(Context::Toplevel, &Bytes::copy_from_slice(name), denied, command, args);
            }
            let incidents = &self.backend.context().clients.incidents;
            incidents.record(crate::metrics::IncidentKind::LoginFailed, "", &self.client.source());
            return Err(Error::text(WRONG_PASSWORD));
        };
        if name == DEFAULT_USER && !identity.user.needs_no_password() {
            self.backend.context().passwords.remember(password);
        }
        self.login.authenticate(&self.client, identity);
        // A change that was applied meanwhile has not seen this login.
        self.refresh();
        Ok(())
    }

    async fn hello(&mut self, args: Args<'_>) -> Result<(), Error> {
        let protocol = hello::protocol(args)?;
        let (credentials, name) = hello_options(args)?;
        if let Some((user, password)) = credentials {
            self.authenticate(user, password, args).await?;
        }
        if self.must_authenticate() && !self.login.awaits_startup() {
            return Err(Error::text(hello::NOT_AUTHENTICATED));
        }
        if let Some(name) = name {
            let name = name.to_owned();
            self.client.set_names(|names| names.name = name);
        }
        if let Some(protocol) = protocol {
            self.set_protocol(protocol);
        }
        self.write_hello_reply();
        Ok(())
    }

    fn write_hello_reply(&mut self) {
        let facts = self.backend.facts();
        let role = if self.shown_master(&facts).is_some() { "replica" } else { "master" };
        let (version, mode) = (quorate_commands::REDIS_VERSION, self.backend.context().redis_mode());
        let id = signed(self.client.id);
        hello::write_reply(&mut self.output.reply, version, id, &[("mode", mode), ("role", role)]);
    }

    /// Releases watched keys, subscriptions, tracking and `MONITOR`. Call it before writing a connection's last reply,
    /// because a client that has read that reply may count the remaining ones.
    pub fn leave(&mut self) {
        self.multi.clear(&self.client);
        self.subscriptions.clear();
        self.tracking.turn_off(&self.client);
        self.monitor = None;
        self.client.set_monitoring(false);
        self.client.set_subscription_counts([0; 3]);
    }

    fn reset(&mut self) {
        self.leave();
        self.output.enable_replies();
        self.login.reset(&self.client, &self.tunables);
        self.set_protocol(Protocol::Resp2);
        self.set_db(DbIndex::default());
        self.client.set_names(|names| names.name.clear());
        self.read_mode = self.backend.read_mode();
        self.client.no_evict.store(false, Relaxed);
        self.client.no_touch.store(false, Relaxed);
        self.output.reply.simple("RESET");
    }
}

/// The user and password, and the client name, given to `HELLO`.
type HelloOptions<'a> = (Option<(&'a [u8], &'a [u8])>, Option<&'a str>);

/// Whether a `HELLO` includes a login.
pub(super) fn hello_logs_in(args: Args<'_>) -> bool {
    hello_options(args).is_ok_and(|(credentials, _)| credentials.is_some())
}

fn hello_options(args: Args<'_>) -> Result<HelloOptions<'_>, Error> {
    let (mut credentials, mut name) = (None, None);
    let mut at = 2;
    while at < args.len() {
        if args.is(at, "AUTH") && at + 2 < args.len() {
            credentials = Some((args.at(at + 1), args.at(at + 2)));
            at += 3;
        } else if args.is(at, "SETNAME") && at + 1 < args.len() {
            name = Some(super::client::valid_name(args.at(at + 1))?);
            at += 2;
        } else {
            let option = String::from_utf8_lossy(args.at(at));
            return Err(Error::text(format!("ERR Syntax error in HELLO option '{option}'")));
        }
    }
    Ok((credentials, name))
}
