//! Fuzz targets for this crate's tests and for `fuzz/`. Each returns whether it accepts the input, and panics if an
//! accepted input does not round-trip.

use std::fmt::Debug;

use serde::{Serialize, de::DeserializeOwned};

use crate::cluster::administration::Switchover;
use crate::cluster::directory_check::{HistoryQuery, NodeHistory};
use crate::membership::admin::{Call, Done, NodeReport, Refusal};
use crate::membership::introductions::Introduction;
use crate::membership::take_over::{Record, Standing};
use crate::replication::peers::{self, ClockReport, Discover, Discovered, Form, Join, Joined, Pong};
use crate::replication::read_index::ReadIndex;
use quorate_machine::log::batch::{self, BatchBuilder, EntryData};
use quorate_machine::state::machine;

/// Fuzzes the payload of a log entry.
pub fn entry(bytes: &[u8]) -> bool {
    // Must outlive the compared items.
    let mut written;
    let Ok(data) = EntryData::decode(bytes) else { return false };
    let EntryData::Batch { origin, sequence, deadline, requests, .. } = &data else {
        return true;
    };
    let Ok(items) = requests.clone().collect::<Result<Vec<_>, _>>() else { return false };
    let mut builder = BatchBuilder::with_capacity(0);
    items.iter().for_each(|item| builder.push_item(item));
    written = builder.seal(*origin, *sequence);
    if let Some(deadline) = deadline {
        batch::set_deadline(&mut written, *deadline);
    }
    batch::set_timestamp(&mut written, data.timestamp()).expect("what was just written");
    let Ok(EntryData::Batch { requests: again, .. }) = EntryData::decode(&written) else {
        panic!("it is a batch")
    };
    assert_eq!(again.collect::<Result<Vec<_>, _>>().as_ref(), Ok(&items));
    true
}

/// Fuzzes the first block of a snapshot.
pub fn head(bytes: &[u8]) -> bool {
    let Ok(replicated) = machine::decode_head(bytes) else { return false };
    let written = machine::encode_head(&replicated);
    let again = machine::decode_head(&written).expect("what was just written");
    assert_eq!(machine::encode_head(&again), written);
    true
}

/// Fuzzes the peer RPCs outside Raft.
pub fn message(bytes: &[u8]) -> bool {
    let pong = Pong::decode(bytes);
    if let Some(pong) = &pong {
        assert_eq!(Pong::decode(&pong.encode()).as_ref(), Some(pong));
    }
    let word = ClockReport::decode(bytes);
    assert!(word.is_none() || ClockReport::decode(&ClockReport::encode(word)) == word);
    let read_index = ReadIndex::decode(bytes);
    assert!(read_index.is_none_or(|read_index| read_index.encode() == bytes));
    let lease = peers::decode_lease(bytes);
    if let Some((read_index, lease)) = lease {
        let written = peers::encode_lease(read_index, lease);
        let (read_index, lease) = peers::decode_lease(&written).expect("what was just written");
        assert_eq!(peers::encode_lease(read_index, lease), written);
    }
    let cold = [
        round_trips::<Discover>,
        round_trips::<Discovered>,
        round_trips::<Form>,
        round_trips::<Join>,
        round_trips::<Result<Joined, Refusal>>,
        round_trips::<Call>,
        round_trips::<Result<Done, Refusal>>,
        round_trips::<NodeReport>,
        round_trips::<peers::PeerReport>,
        round_trips::<HistoryQuery>,
        round_trips::<NodeHistory>,
        round_trips::<Introduction>,
        round_trips::<Standing>,
        round_trips::<Record>,
        round_trips::<Switchover>,
    ];
    let is_cold = cold.iter().filter(|same| same(bytes)).count() > 0;
    pong.is_some() || word.is_some() || read_index.is_some() || lease.is_some() || is_cold
}

/// Fuzzes the log entries that the admin API and peers send.
pub fn served_entries(bytes: &[u8]) -> bool {
    let Ok(entries) = crate::cluster_log::decode_entries(bytes.to_vec().into()) else { return false };
    assert_eq!(crate::cluster_log::encode_entries(&entries), bytes);
    true
}

/// Checks that an accepted JSON message round-trips.
fn round_trips<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) -> bool {
    let Ok(read) = peers::parse::<T>(bytes) else { return false };
    let again = peers::parse::<T>(&peers::json(&read)).expect("what was just written");
    assert_eq!(format!("{again:?}"), format!("{read:?}"));
    true
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;
    use crate::node::released::kept;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    #[test]
    fn any_entry() {
        let valid = kept::records("fixtures/v1/entries.txt").into_iter().map(|(_, bytes)| bytes);
        let mut batch = BatchBuilder::with_capacity(0);
        let credential = quorate_commands::Credential::Password(quorate_commands::PasswordHash::of(b"p"));
        batch.set_principal(Some(quorate_commands::Principal { name: b"ann", version: 2, credential }));
        batch.push_internal([&b"kill-user"[..], b"bob"].into_iter());
        let origin = batch::Origin { node: quorate_raft::NodeId(1), incarnation: 1 };
        let valid = valid.chain([batch.seal(origin, 1).to_vec()]);
        Parser::new("node-entry", entry, valid.collect()).rejects_truncated().fuzz(6000);
    }

    #[test]
    fn any_head_of_a_snapshot() {
        let files = ["fixtures/v1/head.txt", "fixtures/v1/head-limits.txt"];
        let valid = files.into_iter().flat_map(kept::records).map(|(_, bytes)| bytes);
        Parser::new("node-head", head, valid.collect()).rejects_truncated().fuzz(3000);
    }

    #[test]
    fn any_message_of_a_node() {
        let file = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/v1/messages.json"))
            .expect("a fixture");
        let messages: serde_json::Map<String, serde_json::Value> =
            serde_json::from_slice(&file).expect("JSON");
        let several = messages.into_iter().flat_map(|(_, message)| match message {
            serde_json::Value::Array(messages) => messages,
            message => vec![message],
        });
        let mut valid: Vec<_> = several.map(|message| message.to_string().into_bytes()).collect();
        valid.retain(|bytes| message(bytes));
        assert!(valid.len() > 10, "most are read as some message");
        let checks = vec![(1, 2), (3, 4)];
        let pong = Pong { wall: quorate_keyspace::Millis(5), applied: 7, sender_is_member: true, checks };
        valid.push(pong.encode().to_vec());
        let words = ["null", "{}", "[]", "-1", "1e99", "\\ud800", "true", "\"\"", "[[[["];
        Parser::new("node-message", message, valid).words(words).fuzz(4000);
    }
}
