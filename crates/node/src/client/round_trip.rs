//! Runs requests on an in-process session, and decodes their replies.

use std::collections::VecDeque;
use std::mem::DropGuard;

use bytes::{Bytes, BytesMut};
use quorate_engine::Node;
use quorate_engine::session::{Flow, Session};
use quorate_resp::{Request, Value};

use super::{PARTIAL_EFFECT, mark_after_write};

/// Returns one reply for each request, up to the first with an unknown outcome.
///
/// The session stays usable, even if the future is dropped.
pub(super) async fn round_trip(session: &mut Session<Node>, mut requests: VecDeque<Request>) -> Vec<Value> {
    if session.client().has_pushes() {
        // Nothing reads them, and they would fill the output buffer.
        session.take_pushes();
        session.take_output();
    }
    let mut session = DropGuard::new(session, Session::reopen);
    let (request_count, mut output) = (requests.len(), BytesMut::new());
    let flow = session.execute_all(&mut requests, &mut output).await;
    // There is no await from here on, so the reply of a blocking command certainly reaches its caller.
    session.client().note_written(&**session.backend());
    let partial_scripts = session.take_partial_scripts();
    let mut replies = Vec::with_capacity(request_count);
    while let Ok(Some(reply)) = Value::decode(&mut output) {
        match reply {
            Value::Push(parts) if !confirms_subscription(&parts) => {}
            // `SUBSCRIBE` confirms each of its channels.
            Value::Push(_) if request_count == 1 => replies = vec![reply],
            Value::Error(text)
                if let Some((_, is_raised)) =
                    partial_scripts.iter().find(|(error, _)| error == text.trim_ascii_end()) =>
            {
                replies.push(match is_raised {
                    true => Value::Error([&text[..], PARTIAL_EFFECT.as_bytes()].concat().into()),
                    false => mark_after_write(text),
                });
            }
            Value::Error(text) => replies.push(Value::Error(session.backend().error_text(text))),
            reply => replies.push(reply),
        }
    }
    if flow == Flow::Continue {
        DropGuard::dismiss(session);
    }
    if replies.len() <= request_count { replies } else { Vec::new() }
}

/// Copies a reply's strings out of the buffer of its round trip, which they would keep allocated.
pub(super) fn unshare(reply: &mut Value) {
    match reply {
        Value::Simple(text)
        | Value::Error(text)
        | Value::Bulk(text)
        | Value::BigNumber(text)
        | Value::Verbatim { text, .. } => *text = Bytes::copy_from_slice(text),
        Value::Array(items) | Value::Set(items) | Value::Push(items) => items.iter_mut().for_each(unshare),
        Value::Map(pairs) => pairs.iter_mut().flat_map(|(key, value)| [key, value]).for_each(unshare),
        Value::Attributed { attributes, value } => {
            attributes.iter_mut().flat_map(|(key, value)| [key, value]).for_each(unshare);
            unshare(value);
        }
        _ => {}
    }
}

fn confirms_subscription(push: &[Value]) -> bool {
    push.first().and_then(Value::as_bytes).is_some_and(|kind| kind.ends_with(b"subscribe"))
}
