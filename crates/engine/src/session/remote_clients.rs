//! The peer protocol for commands that affect clients of other nodes.
//!
//! ```text
//! request, in RESP           reply, i64 (LE)
//! CLIENT KILL …              the number of killed clients
//! CLIENT UNBLOCK id [how]    1 if it was blocked
//! KNOWS id                   1 if the client exists
//! CHANGED id [key …]         1 if it was sent an invalidation of these keys, or of all keys
//! WATCHES number             1; that node has monitors, and is sent this node's commands for a while
//! RAN line                   1; this node's monitors are shown a command of the sender
//! MISSED                     1; this node's monitors have missed commands, and are disconnected
//! TLSPORT                    the TLS port that this node advertises to Redis Cluster clients, or 0
//! ```
//!
//! An unknown client or request yields 0; only a malformed message is an error. Requests are sent by
//! `Backend::query_other_nodes` and `parts::clients::relay`.

use bytes::{Bytes, BytesMut};
use quorate_commands::Args;
use quorate_resp::{Decoder, Limits, Request, encode_request};

use super::backend::Backend;
use super::{blocking, kill};
use crate::clients::notifications::outbox::Outgoing;
use crate::clients::notifications::tracking;

#[derive(Debug, thiserror::Error)]
#[error("the message is malformed")]
pub(crate) struct MalformedRequests;

/// Handles another node's requests in order.
pub(crate) async fn handle_requests<B: Backend>(
    backend: &B,
    body: &[u8],
) -> Result<Bytes, MalformedRequests> {
    let (mut body, mut decoder) = (BytesMut::from(body), Decoder::new(Limits::default()));
    let mut replies = BytesMut::new();
    while !body.is_empty() {
        let request = decoder.decode(&mut body).ok().flatten().ok_or(MalformedRequests)?;
        replies.extend_from_slice(&handle_request(backend, &request).await.to_le_bytes());
    }
    Ok(replies.freeze())
}

async fn handle_request<B: Backend>(backend: &B, request: &Request) -> i64 {
    let args: Vec<&[u8]> = request.args().collect();
    let (args, context) = (Args::new(&args), backend.context());
    let number = |at: usize| args.get(at).and_then(quorate_resp::parse_u64).unwrap_or(0);
    let limits = || context.tunables().output_limits;
    match args.at(0) {
        // Forwarded as the client wrote it, so in any case.
        name if name.eq_ignore_ascii_case(b"CLIENT") && args.is(1, "KILL") => {
            kill::kill_for_peer(context, args)
        }
        name if name.eq_ignore_ascii_case(b"CLIENT") => blocking::unblock_for_peer(backend, args).await,
        b"KNOWS" => {
            i64::from(context.clients.get(number(1)).is_some_and(|client| !client.is_push_queue_closed()))
        }
        b"CHANGED" => {
            let keys = Some(args.from(2)).filter(|keys| !keys.is_empty());
            i64::from(tracking::notify_redirect_target(&context.clients, number(1), keys, &limits()))
        }
        b"WATCHES" => {
            let watches = u32::try_from(number(1)).ok().filter(|number| *number != context.clients.number());
            watches.into_iter().for_each(|number| context.notifications.monitors.add_remote(number));
            1
        }
        b"RAN" => {
            let line = Bytes::copy_from_slice(args.get(1).unwrap_or_default());
            context.notifications.monitors.feed_local(&line, &limits());
            1
        }
        b"MISSED" => {
            context.notifications.monitors.disconnect_all();
            1
        }
        b"TLSPORT" => context.cluster_emulation().map_or(0, |emulation| emulation.tls_port().into()),
        // A request of a later version.
        _ => 0,
    }
}

pub(crate) fn encode(args: &[&[u8]]) -> Bytes {
    let mut body = BytesMut::new();
    encode_request(args, &mut body);
    body.freeze()
}

/// Encodes the announcement that this node has monitors.
pub(crate) fn encode_monitor_announcement(number: u32) -> Bytes {
    encode(&[b"WATCHES", number.to_string().as_bytes()])
}

pub(crate) fn encode_outgoing(messages: &[Outgoing]) -> Bytes {
    let mut body = BytesMut::new();
    for message in messages {
        match message {
            Outgoing::Invalidation { to, keys, .. } => {
                let to = to.to_string();
                let keys = keys.iter().flatten().map(|key| &**key);
                let args: Vec<&[u8]> = [b"CHANGED", to.as_bytes()].into_iter().chain(keys).collect();
                encode_request(args, &mut body);
            }
            Outgoing::MonitorLine(line) => encode_request([b"RAN", &line[..]], &mut body),
            Outgoing::MonitorGap => encode_request([b"MISSED"], &mut body),
        }
    }
    body.freeze()
}
