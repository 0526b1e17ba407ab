//! The client-side cache of a [`Pipeline`]: it never holds a value that its own connection has overwritten.
//!
//! The cache takes the value of each read, and drops it at an invalidation. A client may use it once it has the reply to a
//! write, so the invalidation must precede the next reply. That also fails if a key's tracking has ended unnoticed.

use bytes::BytesMut;
use quorate_chaos::message_payload;
use quorate_resp::Value;

use crate::pipelines::{Pipeline, Step};

pub(crate) fn is_invalidation(value: &Value) -> bool {
    matches!(value, Value::Push(items) if items[0].as_str() == Some("invalidate"))
}

/// `output` is what the node wrote to the connection, and `value` is the final value of the key.
pub(super) fn check(pipeline: &Pipeline, mut output: BytesMut, value: &str) -> Result<(), String> {
    let (mut is_tracking, mut cached): (bool, Option<String>) = (false, None);
    for &(letter, step) in &pipeline.steps {
        for _ in 0..step.replies() {
            let reply = loop {
                match Value::decode(&mut output).expect("a node writes valid RESP") {
                    Some(push) if is_invalidation(&push) => cached = None,
                    Some(push) if message_payload(&push).is_some() => {}
                    Some(reply) => break reply,
                    None => return Ok(()),
                }
            };
            let current: String = value.chars().filter(|written| *written < letter).collect();
            if let Some(stale) = cached.as_ref().filter(|cached| **cached != current) {
                return Err(format!(
                    "the cache has {stale:?} instead of {current:?} at the reply to step {letter}"
                ));
            }
            let read = match (step, &reply) {
                (Step::Get, read) => Some(read),
                (Step::Transaction, Value::Array(replies)) => replies.last(),
                _ => None,
            };
            if let Some(read) = read.filter(|read| is_tracking && read.as_error().is_none()) {
                cached = Some(read.as_str().unwrap_or_default().to_owned());
            }
            is_tracking |= step == Step::Track;
        }
    }
    Ok(())
}
