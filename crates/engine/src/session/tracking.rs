//! A connection's side of client-side caching: `CLIENT TRACKING|CACHING|TRACKINGINFO|GETREDIR`.
//!
//! The slot that registers keys for tracking directly precedes the slot that reads them. Invalidations are sent by
//! `crate::clients::notifications::tracking`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_commands::{Args, Command, Error};
use quorate_resp::{Reply, Request};

use super::backend::Backend;
use super::pending::Pending;
use super::{ConnectedClient, Registration, Tunables, remote_clients, signed};
use crate::clients::notifications::tracking::read_keys;
use crate::clients::notifications::{Action, Author, Notification, Notifications, TrackedRead, Tracker};
use crate::requests::group::{Act, Slot};

const NOT_TRACKING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled";

/// The most prefixes per client. Every change is compared with all of them.
const PREFIXES_MAX: usize = 1024;
/// A prefix's entries in the session's set and in the node's table.
const PREFIX_BYTES: usize = 256;

/// A connection's tracking state. Allocates nothing while tracking is off.
#[derive(Debug, Default)]
pub(super) struct Tracking(Option<Box<TrackingMode>>);

/// The state while tracking is on. Dropping it turns tracking off.
#[derive(Debug)]
struct TrackingMode {
    options: Options,
    /// `CLIENT CACHING` applies to the next command.
    caching: bool,
    prefixes: BTreeSet<Bytes>,
    client: u64,
    notifications: Arc<Notifications>,
}

/// The options of `CLIENT TRACKING ON`.
#[derive(Debug, Default, Clone, Copy)]
struct Options {
    redirect: u64,
    bcast: bool,
    optin: bool,
    optout: bool,
    noloop: bool,
}

impl TrackingMode {
    /// Returns whether the next request's keys are tracked, and consumes `CLIENT CACHING`.
    fn take_caching_choice(&mut self) -> bool {
        let Options { bcast, optin, optout, .. } = self.options;
        let caching = std::mem::take(&mut self.caching);
        !(bcast || optin && !caching || optout && caching)
    }
}

impl Drop for TrackingMode {
    fn drop(&mut self) {
        self.notifications.tracking.disable(self.client);
    }
}

impl Tracking {
    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// `CLIENT TRACKING ON|OFF [options]`
    pub(super) async fn client_tracking(
        &mut self,
        args: Args<'_>,
        backend: &impl Backend,
        client: &Registration,
        reply: &mut Reply,
    ) -> Result<(), Error> {
        let (options, prefixes) = tracking_options(args)?;
        if options.redirect != 0 && !can_redirect_to(backend, options.redirect).await {
            return Err(Error::text("ERR The client ID you want redirect to does not exist"));
        }
        if args.is(2, "ON") {
            self.turn_on(options, prefixes, client, &backend.context().notifications)?;
        } else if args.is(2, "OFF") {
            self.turn_off(client);
        } else {
            return Err(Error::Syntax);
        }
        reply.ok();
        Ok(())
    }

    pub(super) fn turn_off(&mut self, client: &ConnectedClient) {
        self.0 = None;
        client.set_tracking_mode(None);
    }

    fn turn_on(
        &mut self,
        options: Options,
        mut prefixes: Vec<Bytes>,
        client: &Registration,
        notifications: &Arc<Notifications>,
    ) -> Result<(), Error> {
        let old = self.0.as_deref();
        check_options(options, old.map(|old| old.options), !prefixes.is_empty())?;
        let own = old.map(|old| old.prefixes.clone()).unwrap_or_default();
        if options.bcast {
            check_prefixes(&prefixes, &own)?;
            if prefixes.is_empty() {
                prefixes.push(Bytes::new());
            }
        }
        let Options { redirect, bcast, noloop, .. } = options;
        let tracker = Tracker { client: client.handle(), redirect, bcast, noloop };
        notifications.tracking.enable(tracker, prefixes.iter().cloned());
        let mode = self.0.get_or_insert_with(|| {
            let (prefixes, client, notifications) = (BTreeSet::new(), client.id, Arc::clone(notifications));
            Box::new(TrackingMode { options, caching: false, prefixes, client, notifications })
        });
        mode.options = options;
        mode.prefixes.extend(prefixes);
        let bytes = mode.prefixes.iter().map(|prefix| PREFIX_BYTES + prefix.len()).sum();
        client.memory.prefix_bytes.store(bytes, Relaxed);
        client.set_tracking_mode(Some((redirect, bcast)));
        Ok(())
    }

    pub(super) fn client_caching(&mut self, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
        let Some(mode) = self.0.as_deref_mut() else { return Err(Error::text(NOT_TRACKING)) };
        if args.is(2, "YES") {
            if !mode.options.optin {
                return Err(Error::text(
                    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
                ));
            }
        } else if args.is(2, "NO") {
            if !mode.options.optout {
                return Err(Error::text(
                    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
                ));
            }
        } else {
            return Err(Error::Syntax);
        }
        mode.caching = true;
        reply.ok();
        Ok(())
    }

    pub(super) fn client_trackinginfo(&self, client: &ConnectedClient, reply: &mut Reply) {
        let mut flags: Vec<&[u8]> = Vec::new();
        let (mut redirect, mut prefixes) = (-1, Vec::new());
        match self.0.as_deref() {
            None => flags.push(b"off"),
            Some(mode) => {
                let Options { bcast, optin, optout, noloop, .. } = mode.options;
                let caching = mode.caching;
                for (holds, flag) in [
                    (true, &b"on"[..]),
                    (bcast, b"bcast"),
                    (optin, b"optin"),
                    (optin && caching, b"caching-yes"),
                    (optout, b"optout"),
                    (optout && caching, b"caching-no"),
                    (noloop, b"noloop"),
                    (client.has_broken_redirect(), b"broken_redirect"),
                ] {
                    if holds {
                        flags.push(flag);
                    }
                }
                redirect = signed(mode.options.redirect);
                prefixes.extend(mode.prefixes.iter().cloned());
            }
        }
        reply.map(3);
        reply.bulk(b"flags");
        reply.set(flags.len());
        flags.into_iter().for_each(|flag| reply.bulk(flag));
        reply.bulk(b"redirect");
        reply.integer(redirect);
        reply.bulk(b"prefixes");
        reply.array(prefixes.len());
        prefixes.iter().for_each(|prefix| reply.bulk(prefix));
    }

    pub(super) fn client_getredir(&self, reply: &mut Reply) {
        reply.integer(self.0.as_ref().map_or(-1, |mode| signed(mode.options.redirect)));
    }

    /// Ends `CLIENT CACHING`, because the request that it was meant for was rejected, or reads no data.
    pub(super) fn end_caching_choice(&mut self) {
        self.0.iter_mut().for_each(|mode| mode.caching = false);
    }

    /// Returns the keys to track for a request that runs alone.
    pub(super) fn keys_to_track(&mut self, command: &Command, request: &Request) -> Vec<Bytes> {
        let Some(mode) = self.0.as_deref_mut() else { return Vec::new() };
        if !mode.take_caching_choice() {
            return Vec::new();
        }
        let args: Vec<&[u8]> = request.args().collect();
        read_keys(command, Args::new(&args))
    }

    /// Adds the slots that must precede a request: they register its keys, and mark its changes for `NOLOOP`.
    pub(super) fn push_slots<'r>(
        &mut self,
        requests: impl Iterator<Item = (&'static Command, &'r Request)>,
        pending: &mut Pending,
        client: &Registration,
        tunables: &Tunables,
    ) {
        let Some(mode) = self.0.as_deref_mut() else { return };
        let is_tracked = mode.take_caching_choice();
        let id = client.id;
        let (mut keys, mut has_script, mut keys_before_write) = (Vec::new(), false, None);
        for (command, request) in requests {
            has_script |= command.runs_script;
            let args: Vec<&[u8]> = request.args().collect();
            keys.extend(read_keys(command, Args::new(&args)));
            if command.is_write() {
                keys_before_write.get_or_insert(keys.len());
            }
        }
        if mode.options.noloop {
            let reads_afterwards = has_script || keys_before_write.is_some_and(|count| count < keys.len());
            let author = Some(Author { client: id, reads_afterwards: is_tracked && reads_afterwards });
            let mark = Action::new(move |effects, _| effects.push(Notification::Author(author)));
            pending.push(Slot::Act(Act(mark)));
        }
        if has_script {
            let client = client.handle();
            let keep = Action::new(move |_, _| client.tracks_script_reads.store(is_tracked, Relaxed));
            pending.push(Slot::Act(Act(keep)));
        }
        if keys.is_empty() || !is_tracked {
            return;
        }
        let read = Box::new(TrackedRead::new(id, keys, tunables.tracked_keys_max, tunables.output_limits));
        let remember = Action::new(move |effects, _| effects.push(Notification::Read(read)));
        pending.push(Slot::Act(Act(remember)));
    }
}

/// Returns whether a client of any node can receive invalidations.
async fn can_redirect_to(backend: &impl Backend, id: u64) -> bool {
    let clients = &backend.context().clients;
    if clients.remote_node_of(id).is_some() {
        let request = remote_clients::encode(&[b"KNOWS", id.to_string().as_bytes()]);
        return backend.query_other_nodes(Some(id), request).await.sum > 0;
    }
    clients.get(id).is_some_and(|other| !other.is_push_queue_closed())
}

fn tracking_options(args: Args<'_>) -> Result<(Options, Vec<Bytes>), Error> {
    let (mut options, mut prefixes) = (Options::default(), Vec::new());
    let mut at = 3;
    while at < args.len() {
        let has_value = at + 1 < args.len();
        if args.is(at, "REDIRECT") && has_value {
            if options.redirect != 0 {
                return Err(Error::text("ERR A client can only redirect to a single other client"));
            }
            let id = args.integer(at + 1)?;
            options.redirect = u64::try_from(id).unwrap_or(0);
            if options.redirect == 0 {
                return Err(Error::text("ERR The client ID you want redirect to does not exist"));
            }
            at += 1;
        } else if args.is(at, "PREFIX") && has_value {
            prefixes.push(Bytes::copy_from_slice(&args[at + 1]));
            at += 1;
        } else if args.is(at, "BCAST") {
            options.bcast = true;
        } else if args.is(at, "OPTIN") {
            options.optin = true;
        } else if args.is(at, "OPTOUT") {
            options.optout = true;
        } else if args.is(at, "NOLOOP") {
            options.noloop = true;
        } else {
            return Err(Error::Syntax);
        }
        at += 1;
    }
    Ok((options, prefixes))
}

fn check_options(new: Options, old: Option<Options>, has_prefixes: bool) -> Result<(), Error> {
    let switches_bcast = old.is_some_and(|old| old.bcast != new.bcast);
    let switches_opt = old.is_some_and(|old| new.optin && old.optout || new.optout && old.optin);
    let text = if has_prefixes && !new.bcast {
        "ERR PREFIX option requires BCAST mode to be enabled"
    } else if switches_bcast {
        "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode."
    } else if new.bcast && (new.optin || new.optout) {
        "ERR OPTIN and OPTOUT are not compatible with BCAST"
    } else if new.optin && new.optout {
        "ERR You can't specify both OPTIN mode and OPTOUT mode"
    } else if switches_opt {
        "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode."
    } else {
        return Ok(());
    };
    Err(Error::text(text))
}

fn check_prefixes(new: &[Bytes], own: &BTreeSet<Bytes>) -> Result<(), Error> {
    let overlap = |a: &[u8], b: &[u8]| a.starts_with(b) || b.starts_with(a);
    let reject = |prefix: &[u8], what: &str, other: &[u8]| {
        let (prefix, other) = (String::from_utf8_lossy(prefix), String::from_utf8_lossy(other));
        Err(Error::text(format!(
            "ERR Prefix '{prefix}' overlaps with {what} prefix '{other}'. Prefixes for a single client must not overlap."
        )))
    };
    if new.len() + own.len() > PREFIXES_MAX {
        return Err(Error::text("ERR Too many prefixes for a single client"));
    }
    for (i, prefix) in new.iter().enumerate() {
        if let Some(other) = own.iter().find(|other| overlap(other, prefix)) {
            return reject(prefix, "an existing", other);
        }
        if let Some(other) = new[i + 1..].iter().find(|other| overlap(prefix, other)) {
            return reject(prefix, "another provided", other);
        }
    }
    Ok(())
}
