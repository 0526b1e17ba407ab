//! The replication handshake (`REPLCONF`, `PSYNC`, `SYNC`), for Redis replicas and for tools that fetch an RDB file.
//!
//! The RDB file includes every write that any node acknowledged before the request.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_commands::{Args, Error};
use quorate_resp::Reply;

use super::backend::{Backend, ReadMode};
use super::replica_feed::{SyncRequest, feed};
use super::unavailable::Failed;
use super::{ConnectedClient, Session};
use crate::clients::audit;
use crate::clients::replicas::{RdbParts, Replica};

/// The longest address that a replica may announce.
const HOST_BYTES_MAX: usize = 255;

/// The options that a connection has set with `REPLCONF`.
#[derive(Debug, Default)]
pub(super) struct Handshake {
    /// `capa eof`: it accepts an RDB file that ends with a mark instead of having a length.
    supports_eof_mark: bool,
    /// `rdb-only`: it wants no replication stream.
    rdb_only: bool,
    /// `rdb-filter-only`.
    parts: Option<RdbParts>,
    host: Option<String>,
    port: u16,
}

impl Handshake {
    /// `REPLCONF option value …`
    pub(super) fn replconf(
        &mut self,
        args: Args<'_>,
        client: &ConnectedClient,
        reply: &mut Reply,
    ) -> Result<(), Error> {
        if args.len().is_multiple_of(2) {
            return Err(Error::Syntax);
        }
        for i in (1..args.len()).step_by(2) {
            if args.is(i, "ack") {
                // `REPLCONF ACK` has no reply.
                if let (Some(replica), Ok(offset)) = (client.replica.get(), args.integer(i + 1)) {
                    replica.acknowledge(u64::try_from(offset).unwrap_or(0));
                }
                return Ok(());
            }
            if args.is(i, "listening-port") {
                self.port = u16::try_from(args.integer(i + 1)?).map_err(|_| Error::NotInteger)?;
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
                self.host = Some(host).filter(|host| !host.is_empty());
                continue;
            }
            if args.is(i, "rdb-only") {
                self.rdb_only = args.integer(i + 1)? == 1;
                continue;
            }
            if args.is(i, "rdb-filter-only") {
                self.parts = Some(parse_filter(args.at(i + 1))?);
                continue;
            }
            let known = ["capa", "version"];
            if !known.iter().any(|known| args.is(i, known)) {
                let option = String::from_utf8_lossy(&args[i]).into_owned();
                return Err(Error::text(format!("ERR Unrecognized REPLCONF option: {option}")));
            }
            self.supports_eof_mark |= args.is(i, "capa") && args.is(i + 1, "eof");
        }
        reply.ok();
        Ok(())
    }
}

impl<B: Backend> Session<B> {
    /// `PSYNC replicationid offset`
    pub(super) async fn psync(&mut self, args: Args<'_>) -> Result<(), Failed> {
        let next = args.integer(2)?;
        self.start_replication(args, Some((args.at(1), next))).await
    }

    /// `SYNC`: like `PSYNC ? -1`, for replicas without partial resync.
    pub(super) async fn sync(&mut self, args: Args<'_>) -> Result<(), Failed> {
        self.start_replication(args, None).await
    }

    async fn start_replication(
        &mut self,
        args: Args<'_>,
        position: Option<(&[u8], i64)>,
    ) -> Result<(), Failed> {
        if self.client.replica.get().is_some() {
            return Err(Error::text("ERR This connection is already a replica").into());
        }
        self.confirm_command(ReadMode::Index, args).await?;
        audit::accepted(&self.client, if position.is_some() { "PSYNC" } else { "SYNC" });
        let host = self.handshake.host.clone().unwrap_or_else(|| {
            let (host, _) = super::server::host_and_port(&self.client.origin.addr);
            host.to_owned()
        });
        let replica = Arc::new(Replica::new(host, self.handshake.port));
        let context = self.backend.context();
        let request = SyncRequest {
            is_psync: position.is_some(),
            supports_eof_mark: self.handshake.supports_eof_mark,
            rdb_only: self.handshake.rdb_only,
            parts: self.handshake.parts.unwrap_or(RdbParts::ALL),
        };
        let requested = position.map(|(id, next)| (std::str::from_utf8(id), u64::try_from(next)));
        let resumed = match requested {
            Some((Ok(id), Ok(next))) => {
                let stream = context.replicas.streams.claim(id, &replica).await;
                stream
                    .and_then(|stream| Some((stream.backlog_from(next)?, stream)))
                    .map(|(missed, stream)| (stream, missed))
            }
            _ => None,
        };
        let syncs = &context.replicas.streams.syncs;
        match (&resumed, position.is_none_or(|(id, _)| id == b"?")) {
            (Some(_), _) => syncs.partial_ok.fetch_add(1, Relaxed),
            (None, is_new) => {
                syncs.partial_err.fetch_add(u64::from(!is_new), Relaxed);
                syncs.full.fetch_add(1, Relaxed)
            }
        };
        self.client.replica.get_or_init(|| Arc::clone(&replica));
        // There is no reply: all further output goes through the push queue.
        tokio::spawn(feed(Arc::clone(&self.backend), self.client.handle(), replica, request, resumed));
        Ok(())
    }
}

/// Parses the value of `rdb-filter-only`, which may be empty.
fn parse_filter(names: &[u8]) -> Result<RdbParts, Error> {
    let mut parts = RdbParts { keys: false, functions: false };
    for name in names.split(u8::is_ascii_whitespace).filter(|name| !name.is_empty()) {
        if !name.eq_ignore_ascii_case(b"functions") {
            let name = String::from_utf8_lossy(name);
            return Err(Error::text(format!("ERR Unsupported rdb-filter-only option: {name}")));
        }
        parts.functions = true;
    }
    Ok(parts)
}
