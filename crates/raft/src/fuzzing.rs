//! Fuzz targets, for this crate's tests and for `fuzz/`. Each returns whether it accepts the input, and panics if an
//! accepted input does not survive a round trip.

use std::fmt::Debug;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::FutureExt;
use quorate_settings::ClusterId;
use quorate_storage::{NodeId, crc32c};
use tokio::io::{join, sink};

use crate::{
    PeerIdentity,
    transport::Channel,
    wire::{
        frame::{self, Frame, HEADER_BYTES, Parts},
        handshake, membership, message,
    },
};

const FRAME_BYTES_MAX: usize = 1 << 20;

/// Decodes a stream of frames, after fixing their checksums.
pub fn frames(stream: &[u8]) -> bool {
    let mut stream = stream.to_vec();
    let mut at = 0;
    while let Some(header) = stream.get(at..at + HEADER_BYTES) {
        let length = header.first_chunk().map_or(0, |length| u32::from_le_bytes(*length)) as usize;
        let end = at + HEADER_BYTES + length;
        let Some(body) = stream.get(at + HEADER_BYTES..end) else { break };
        let crc = crc32c(&[&header[..16], body].concat());
        stream[at + 16..at + 20].copy_from_slice(&crc.to_le_bytes());
        at = end;
    }
    let mut stream = BytesMut::from(&stream[..]);
    loop {
        match frame::decode(&mut stream, FRAME_BYTES_MAX) {
            Ok(Ok(received)) => {
                let body = Bytes::copy_from_slice(&received.body);
                let mut sent = Parts::default();
                sent.push_frame(Frame::new(received.class, received.kind, received.id, body));
                let mut sent = BytesMut::from(sent.copy_to_bytes(sent.remaining()));
                let again = frame::decode(&mut sent, FRAME_BYTES_MAX);
                assert_eq!(again.expect("what was just written"), Ok(received));
            }
            Ok(Err(missing)) => {
                assert!(
                    (1..=HEADER_BYTES + FRAME_BYTES_MAX).contains(&missing),
                    "it waits for what may come"
                );
                return stream.is_empty();
            }
            Err(_) => return false,
        }
    }
}

/// Decodes a Raft message; the first byte selects its type.
pub fn messages(bytes: &[u8]) -> bool {
    let Some((kind, body)) = bytes.split_first() else { return false };
    let body = Bytes::copy_from_slice(body);
    match kind {
        0 => round_trips(body, message::decode_append, |(append, options)| {
            message::encode_append(append, options).concat().into()
        }),
        1 => round_trips(body, message::decode_append_response, |(result, full)| {
            message::encode_append_response(&result, full)
        }),
        2 => round_trips(
            body,
            |body| message::decode_vote(body, Default::default()),
            |(vote, is_forced)| message::encode_vote(&vote, is_forced),
        ),
        3 => round_trips(body, message::decode_vote_response, |(reply, state)| {
            message::encode_vote_response(&reply, state)
        }),
        4 => round_trips(body, message::decode_transfer, |transfer| message::encode_transfer(&transfer)),
        5 => round_trips(body, message::decode_begin, |begin| message::encode_begin(&begin)),
        6 => {
            round_trips(body, message::decode_begin_response, |reply| message::encode_begin_response(&reply))
        }
        7 => round_trips(body, message::decode_plain_vote, |vote| message::encode_plain_vote(&vote)),
        8 => round_trips(body, message::decode_leader_down_response, |(gone, last)| {
            message::encode_leader_down_response(gone, last)
        }),
        9 => message::decode_offset(body).is_ok(),
        10 => round_trips(body, message::decode_receipt, |(last, what)| message::encode_receipt(last, what)),
        11 => message::durable_entry(&body).is_some() | message::has_waiting_clients(&body),
        _ => false,
    }
}

/// Checks that a decoded value survives being encoded and decoded again.
fn round_trips<T: Debug, E: Debug>(
    body: Bytes,
    decode: impl Fn(Bytes) -> Result<T, E>,
    encode: impl Fn(T) -> Bytes,
) -> bool {
    let Ok(read) = decode(body) else { return false };
    let text = format!("{read:?}");
    let again = decode(encode(read)).expect("what was just written");
    assert_eq!(format!("{again:?}"), text);
    true
}

/// Decodes a membership in the formats of the log and of snapshots.
pub fn memberships(bytes: &[u8]) -> bool {
    let entry = membership::decode(bytes);
    if let Ok(members) = &entry {
        assert_eq!(
            &membership::decode(&membership::encode(members)).expect("what was just written"),
            members
        );
    }
    let stored = membership::decode_stored(bytes);
    if let Ok((last, members)) = &stored {
        let again = membership::decode_stored(&membership::encode_stored(*last, members));
        assert_eq!(again.expect("what was just written"), (*last, members.clone()));
    }
    entry.is_ok() || stored.is_ok()
}

/// Runs both sides of the handshake on the input, after fixing its checksum.
pub fn handshakes(bytes: &[u8]) -> bool {
    let me = PeerIdentity { cluster: ClusterId(5), node: NodeId(1), incarnation: 3 };
    let sealed = |at: usize| {
        let mut bytes = bytes.to_vec();
        if let Some((head, rest)) = bytes.split_at_mut_checked(at)
            && let Some(place) = rest.first_chunk_mut()
        {
            *place = crc32c(head).to_le_bytes();
        }
        bytes
    };
    let (hello, reply) = (sealed(72), sealed(96));
    let secrets = [Bytes::from_static(b"one"), Bytes::from_static(b"two")];
    let mut is_welcome = false;
    for known in [&secrets[..0], &secrets[..]] {
        let accepted = handshake::accept(&mut join(&hello[..], sink()), me, known, |_| Ok(Channel::Control))
            .now_or_never();
        let connected =
            handshake::connect(&mut join(&reply[..], sink()), me, NodeId(2), Channel::Control, known)
                .now_or_never();
        is_welcome |= accepted.expect("nothing waits").is_ok() | connected.expect("nothing waits").is_ok();
    }
    is_welcome
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;
    use crate::{protocol::memory_rule::Confirmation, wire::kept};

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    fn fixture(file: &str) -> impl Iterator<Item = (String, Vec<u8>)> {
        kept::records(&format!("fixtures/v1/{file}.txt")).into_iter()
    }

    #[test]
    fn any_frames() {
        let valid: Vec<_> = fixture("frames").map(|(_, bytes)| bytes).collect();
        Parser::new("raft-frames", frames, [valid.clone(), vec![valid.concat()]].concat()).fuzz(4000);
    }

    #[test]
    fn any_messages() {
        let kind = |name: &str| match name {
            "append" => 0,
            "vote" => 2,
            "vote-answer" => 3,
            "transfer" => 4,
            "begin" => 5,
            "begin-answer" | "begin-not-needed" => 6,
            "offset" => 9,
            "plain-vote" => 7,
            reply => {
                assert!(reply.starts_with("append-"), "{reply} has no kind yet");
                1
            }
        };
        let mut valid: Vec<_> =
            fixture("messages").map(|(name, body)| [&[kind(&name)][..], &body].concat()).collect();
        valid.push([&[8][..], &message::encode_leader_down_response(true, None)].concat());
        let last = crate::LogId::new(3, 2, 8);
        let (receipt, response) = (
            message::encode_receipt(last, Confirmation::Held),
            message::encode_append_response(&Ok(None), false),
        );
        valid.push([&[10][..], &receipt].concat());
        valid.push([&[11][..], &message::with_heartbeat_extras(response, Some(last), true)].concat());
        Parser::new("raft-messages", messages, valid).fuzz(5000);
    }

    #[test]
    fn any_memberships() {
        let valid = kept::records("../raft-types/fixtures/v1/membership.txt")
            .into_iter()
            .map(|(_, bytes)| bytes)
            .collect();
        // The decoder trusts a length up to its limit of 16 MiB.
        Parser::new("raft-memberships", memberships, valid)
            .rejects_truncated()
            .allocates(48 << 20, 200)
            .fuzz(4000);
    }

    #[test]
    fn any_handshakes() {
        let valid = fixture("handshake").map(|(_, bytes)| bytes).filter(|bytes| handshakes(bytes)).collect();
        Parser::new("raft-handshakes", handshakes, valid).fuzz(3000);
    }
}
