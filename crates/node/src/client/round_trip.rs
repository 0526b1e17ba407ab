//! Runs requests on an in-process session, and decodes their replies.

use std::collections::VecDeque;
use std::mem::DropGuard;

use bytes::{Bytes, BytesMut};
use quorate_engine::Node;
use quorate_engine::session::{Flow, Session};
use quorate_resp::{Request, Value};

use super::{CallError, modes, to_request};

/// The reply to one request.
pub(super) struct Reply {
    pub(super) value: Value,
    /// Whether it is the error of a script that has written, or a transaction's reply with one.
    pub(super) has_partial_script: bool,
}

/// Returns one reply for each request, up to the first with an unknown outcome.
///
/// The session stays usable, even if the future is dropped.
pub(super) async fn round_trip(session: &mut Session<Node>, mut requests: VecDeque<Request>) -> Vec<Reply> {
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
    let is_partial = |value: &Value| {
        value
            .as_error()
            .is_some_and(|text| partial_scripts.iter().any(|error| error == text.trim_ascii_end()))
    };
    let mut replies = Vec::with_capacity(request_count);
    while let Ok(Some(value)) = Value::decode(&mut output) {
        let has_partial_script = match &value {
            Value::Array(values) => !partial_scripts.is_empty() && values.iter().any(is_partial),
            value => is_partial(value),
        };
        match value {
            // Another connection can redirect its invalidations here.
            Value::Push(_) => {}
            Value::Error(text) => replies
                .push(Reply { value: Value::Error(session.backend().error_text(text)), has_partial_script }),
            value => replies.push(Reply { value, has_partial_script }),
        }
    }
    if flow == Flow::Continue {
        DropGuard::dismiss(session);
    }
    if replies.len() <= request_count { replies } else { Vec::new() }
}

/// Returns the result of a call with one request.
pub(super) fn only_reply(
    node: &Node,
    args: &[impl AsRef<[u8]>],
    replies: Option<Vec<Reply>>,
) -> Result<Value, CallError> {
    let error = match replies.and_then(|mut replies| replies.pop()) {
        Some(Reply { value: Value::Error(text), has_partial_script }) => {
            CallError::of_reply(node, text, has_partial_script)
        }
        Some(Reply { value, .. }) => return Ok(value),
        None => CallError::unanswered(node, modes::may_write(&to_request(args))),
    };
    Err(error.in_command(args.first().map(AsRef::as_ref)))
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
