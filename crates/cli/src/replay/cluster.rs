//! A running cluster as a [`Source`]: the snapshots and the log that its nodes still have, over the admin API.
//!
//! Any node serves every request, so a load balancer may spread them, and a failed one is repeated on the next URL.

use std::cell::RefCell;
use std::io::Read;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use quorate_engine::cluster_log::{LogRange, decode_entries};
use quorate_recovery::replay::Entry;

use super::{Snapshot, Source, Span};
use crate::endpoint::{AdminArgs, Fallback};
use crate::exit::{Code, Failure};
use crate::http::{AdminClient, CallError, Download};

/// A little more than a node allows a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(65);
/// How long a request is repeated, once the cluster has been reached.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const LOG: &str = "/v1/log";

/// The history on the nodes' disks, up to the moment when it was opened.
pub(crate) struct ClusterSource {
    client: RefCell<AdminClient>,
    span: Span,
    first: u64,
}

impl ClusterSource {
    /// Connects to a cluster, and lists what its nodes have.
    pub(crate) fn open(admin: &AdminArgs) -> Result<Self, Failure> {
        let client = admin.endpoint(Fallback::DevCluster)?.client(REQUEST_TIMEOUT);
        let range: LogRange = client.send("GET", LOG, None)?;
        let cluster = range.cluster;
        let snapshots = range.snapshots.into_iter().map(|found| Snapshot {
            id: found.id,
            index: found.index,
            time_ms: found.time_ms,
            bytes: found.bytes,
        });
        let span = Span {
            cluster,
            from_empty: range.first == 0,
            snapshots: snapshots.collect(),
            last: range.last,
            end_ms: range.time_ms,
        };
        Ok(ClusterSource { client: RefCell::new(client), span, first: range.first })
    }

    /// Returns what the nodes had when the source was opened.
    pub(crate) fn span(&self) -> &Span {
        &self.span
    }

    /// Returns the first entry that the nodes had when the source was opened.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// Returns an index that includes every write that has been acknowledged by now.
    pub(crate) fn committed(&self) -> Result<u64, Failure> {
        Ok(self.retry(|client| client.send::<LogRange>("GET", LOG, None))?.last)
    }

    /// Sends an idempotent request, and repeats it during an election or while a node is down.
    pub(crate) fn retry<T>(
        &self,
        send: impl Fn(&AdminClient) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        let (mut client, mut deadline) = (self.client.borrow_mut(), None);
        loop {
            match send(&client) {
                Err(error) if error.is_transient() => {
                    if Instant::now() > *deadline.get_or_insert_with(|| Instant::now() + RETRY_TIMEOUT) {
                        return Err(error);
                    }
                }
                result => return result,
            }
            // A new connection lets a load balancer choose another node.
            *client = client.with_timeout(REQUEST_TIMEOUT);
            client.rotate();
            std::thread::sleep(RETRY_BACKOFF);
        }
    }
}

impl Source for ClusterSource {
    fn name(&self) -> String {
        "the nodes' log".to_owned()
    }

    fn spans(&self) -> &[Span] {
        std::slice::from_ref(&self.span)
    }

    fn open_snapshot(&self, _: &Span, snapshot: &Snapshot) -> Result<Box<dyn Read + '_>, Failure> {
        Ok(Box::new(Download::start(&self.client.borrow(), &snapshot.id, snapshot.bytes)?))
    }

    fn read_log(&self, _: &Span, from: u64) -> Result<Vec<Entry>, Failure> {
        let read = |client: &AdminClient| {
            let mut body = Vec::new();
            let mut stream = client.get_stream(&format!("{LOG}/entries?from={from}"))?;
            stream.read_to_end(&mut body).map_err(|error| CallError::NoResponse(error.into()))?;
            match decode_entries(body.into()) {
                Ok(entries) if entries.is_empty() => {
                    Err(CallError::NoResponse(anyhow!("entry {from} is not committed")))
                }
                entries => entries.map_err(|error| CallError::NoResponse(error.into())),
            }
        };
        self.retry(read).map_err(|error| {
            let code = if error.is_transient() { Code::Unavailable } else { Code::Failed };
            Failure::new(code, Failure::from(error).reason)
        })
    }
}
