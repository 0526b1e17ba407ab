//! `REPLCONF`, `PSYNC` and `SYNC`: a stock Redis becomes a replica of this node, or a program takes a copy.
//!
//! For: the handshake. Leaves to others: what a replica is sent (`crate::clients::replicas`).
//! Invariant: the copy holds everything that was acknowledged on any node before it was asked for.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_commands::{Args, Error};

use super::Session;
use super::backend::{Backend, ReadMode};
use super::replica_feed::{Wish, feed};
use crate::clients::audit;
use crate::clients::replicas::{Parts, Replica};
use crate::requests::group::Failure;

/// Longest address that a replica may say to be reached at, in bytes.
const HOST_BYTES_MAX: usize = 255;

/// How far a connection is on its way to be a replica's, and what that has said of itself.
#[derive(Debug, Default)]
pub(super) struct Handshake {
    /// It knows how to take a copy whose length is not known before.
    takes_mark: bool,
    /// It wants a copy, and not what follows.
    copy_only: bool,
    /// The only parts of the copy that it wants.
    parts: Option<Parts>,
    host: Option<String>,
    port: u16,
}

impl<B: Backend> Session<B> {
    pub(super) fn replconf(&mut self, args: Args<'_>) -> Result<(), Error> {
        if args.len().is_multiple_of(2) {
            return Err(Error::Syntax);
        }
        for i in (1..args.len()).step_by(2) {
            if args.is(i, "ack") {
                // It is not answered.
                if let (Some(replica), Ok(offset)) = (self.client.replica.get(), args.integer(i + 1)) {
                    replica.acknowledge(u64::try_from(offset).unwrap_or(0));
                }
                return Ok(());
            }
            if args.is(i, "listening-port") {
                self.following.port = u16::try_from(args.integer(i + 1)?).map_err(|_| Error::NotInteger)?;
                continue;
            }
            if args.is(i, "ip-address") {
                let host = String::from_utf8_lossy(args.at(i + 1)).into_owned();
                if host.len() > HOST_BYTES_MAX || host.contains(|c: char| c.is_whitespace() || c.is_control())
                {
                    return Err(Error::text(
                        "ERR REPLCONF ip-address provided by replica instance is too long or not a valid address",
                    ));
                }
                self.following.host = Some(host).filter(|host| !host.is_empty());
                continue;
            }
            if args.is(i, "rdb-only") {
                self.following.copy_only = args.integer(i + 1)? == 1;
                continue;
            }
            if args.is(i, "rdb-filter-only") {
                self.following.parts = Some(filter(args.at(i + 1))?);
                continue;
            }
            let known = ["capa", "version"];
            if !known.iter().any(|known| args.is(i, known)) {
                let option = String::from_utf8_lossy(&args[i]).into_owned();
                return Err(Error::text(format!("ERR Unrecognized REPLCONF option: {option}")));
            }
            self.following.takes_mark |= args.is(i, "capa") && args.is(i + 1, "eof");
        }
        self.reply.ok();
        Ok(())
    }

    /// `PSYNC replicationid offset`
    pub(super) async fn psync(&mut self, args: Args<'_>) -> Result<(), Error> {
        let next = args.integer(2)?;
        self.begin_to_follow(Some((args.at(1), next))).await
    }

    /// `SYNC`: as `PSYNC ? -1`, for replicas that know no histories.
    pub(super) async fn sync(&mut self) -> Result<(), Error> {
        self.begin_to_follow(None).await
    }

    async fn begin_to_follow(&mut self, place: Option<(&[u8], i64)>) -> Result<(), Error> {
        if self.client.replica.get().is_some() {
            return Err(Error::text("ERR This connection is already a replica"));
        }
        match self.backend.barrier(ReadMode::Index).await {
            Ok(_) => {}
            Err(Failure::Refused(text)) => return Err(Error::text(text)),
            Err(Failure::Unknown) => return Err(Error::text("CLUSTERDOWN The cluster is down")),
        }
        audit::accepted(&self.client, if place.is_some() { "PSYNC" } else { "SYNC" });
        let host = self.following.host.clone().unwrap_or_else(|| {
            let (host, _) = super::server::host_and_port(&self.client.origin.addr);
            host.to_owned()
        });
        let replica = Arc::new(Replica::new(host, self.following.port));
        let front = self.backend.front();
        let wish = Wish {
            takes_place: place.is_some(),
            takes_mark: self.following.takes_mark,
            copy_only: self.following.copy_only,
            parts: self.following.parts.unwrap_or(Parts::ALL),
        };
        let known = place.map(|(id, next)| (std::str::from_utf8(id), u64::try_from(next)));
        let known = match known {
            Some((Ok(id), Ok(next))) => {
                let stream = front.followers.places.claim(id, &replica).await;
                stream
                    .and_then(|stream| Some((stream.from(next)?, stream)))
                    .map(|(missed, stream)| (stream, missed))
            }
            _ => None,
        };
        let syncs = &front.followers.places.syncs;
        match (&known, place.is_none_or(|(id, _)| id == b"?")) {
            (Some(_), _) => syncs.gone_on.fetch_add(1, Relaxed),
            (None, is_new) => {
                syncs.refused.fetch_add(u64::from(!is_new), Relaxed);
                syncs.whole.fetch_add(1, Relaxed)
            }
        };
        self.client.replica.get_or_init(|| Arc::clone(&replica));
        // All that is sent from now on comes as mail; there is no reply.
        tokio::spawn(feed(Arc::clone(&self.backend), self.client.handle(), replica, wish, known));
        Ok(())
    }
}

/// The parts of a copy that are named, which may be none.
fn filter(names: &[u8]) -> Result<Parts, Error> {
    let mut parts = Parts { keys: false, functions: false };
    for name in names.split(u8::is_ascii_whitespace).filter(|name| !name.is_empty()) {
        if !name.eq_ignore_ascii_case(b"functions") {
            let name = String::from_utf8_lossy(name);
            return Err(Error::text(format!("ERR Unsupported rdb-filter-only option: {name}")));
        }
        parts.functions = true;
    }
    Ok(parts)
}
