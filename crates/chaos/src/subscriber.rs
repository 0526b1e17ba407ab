//! A client that subscribes to a channel until the run ends, and resubscribes after every disconnect.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_history::{Action, Operation};
use quorate_resp::Value;

use crate::client::Client;

/// How often to check whether the run is over.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn listen(mut client: Client<'_>) -> Vec<Operation> {
    let channel = client.run.shared.channel();
    while !client.run.final_reads_done.load(Ordering::Relaxed) {
        if client.perform(Action::Subscribe { channel: channel.clone() }).is_none() {
            continue;
        }
        let Some(mut open) = client.take_open() else { continue };
        while !client.run.final_reads_done.load(Ordering::Relaxed) {
            let Ok(value) = open.connection.receive_within(POLL_INTERVAL) else { break };
            if let Some(message) = value.as_ref().and_then(message_payload) {
                client.record_message(&open, &channel, message);
            }
        }
    }
    client.into_operations()
}

/// Returns the payload, if `value` is a Pub/Sub message.
pub fn message_payload(value: &Value) -> Option<&str> {
    match value.as_array()? {
        [kind, _, message] if kind.as_bytes() == Some(b"message") => message.as_str(),
        _ => None,
    }
}
