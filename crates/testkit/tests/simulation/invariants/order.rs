//! The order of one connection, checked for each [`Pipeline`] against the final value of its key.
//!
//! - Writes take effect in order, and at most once.
//! - An acknowledged write is present, and a rejected one is absent. A read sees exactly the earlier writes.
//! - No write runs behind one that was dropped without an error reply, or because its client had left.
//! - A subscription receives exactly the messages that were published between its start and its end.
//!
//! The replies are those that the node wrote. A client that has closed misses some, and cannot tell a rejection from a gap.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_chaos::message_payload;
use quorate_resp::Value;

use super::cache;
use super::losses::Loss;
use crate::pipelines::{Pipeline, Step};

/// The start of the reply to a write that was dropped because its client had left.
const ABANDONED: &[u8] = b"CLUSTERDOWN The client closed the connection";

/// A step, and what the node wrote for it.
struct Exchange {
    letter: char,
    step: Step,
    /// The reply to its last request.
    reply: Option<Value>,
    /// The messages between the previous step's reply and its own.
    messages: String,
}

impl Exchange {
    /// Returns its error, which for a transaction may be that of the append.
    fn error(&self) -> Option<&[u8]> {
        let reply = self.reply.as_ref()?;
        reply.as_array().and_then(<[Value]>::first).unwrap_or(reply).as_error()
    }
}

/// `output` is what the node wrote to the connection, with the times, and `value` is the final value of the key.
pub(crate) fn check(
    pipeline: &Pipeline,
    output: &[(Duration, Bytes)],
    value: &str,
    losses: &[Loss],
    has_memory_limit: bool,
) -> Result<(), String> {
    let bytes: BytesMut = output.iter().flat_map(|(_, bytes)| bytes.iter()).collect();
    let may_be_lost = |at| losses.iter().any(|loss| (loss.from..=loss.until).contains(at));
    let result = match_replies(pipeline, bytes.clone()).and_then(|exchanges| {
        check_order(&exchanges, value)?;
        // A loss takes a suffix of the log, so it can contradict a reply but leaves no gap.
        if !output.iter().any(|(at, _)| may_be_lost(at)) {
            check_replies(&exchanges, value)?;
            cache::check(pipeline, bytes.clone(), value)?;
        }
        // At the memory ceiling, a write fails when it is applied. As in Redis, that error can be lost or suppressed.
        if !has_memory_limit {
            check_gaps(&exchanges, value)?;
        }
        check_messages(&exchanges)
    });
    let Pipeline { key, steps, .. } = pipeline;
    result.map_err(|why| format!("{key}: {why}\n  value: {value:?}\n  steps: {steps:?}\n  output: {bytes:?}"))
}

fn match_replies(pipeline: &Pipeline, mut output: BytesMut) -> Result<Vec<Exchange>, String> {
    let mut next_reply = |messages: &mut String| loop {
        let value = Value::decode(&mut output).expect("a node writes valid RESP")?;
        match message_payload(&value) {
            Some(payload) => messages.push_str(payload),
            None if cache::is_invalidation(&value) => {}
            None => return Some(value),
        }
    };
    let mut exchanges = Vec::new();
    for &(letter, step) in &pipeline.steps {
        let (mut reply, mut messages) = (None, String::new());
        for _ in 0..step.replies() {
            reply = next_reply(&mut messages);
        }
        exchanges.push(Exchange { letter, step, reply, messages });
    }
    next_reply(&mut String::new()).map_or(Ok(exchanges), |reply| Err(format!("{reply:?} has no request")))
}

fn check_order(exchanges: &[Exchange], value: &str) -> Result<(), String> {
    let mut writes = exchanges.iter().filter(|exchange| exchange.step.appends());
    match value.chars().find(|letter| !writes.any(|write| write.letter == *letter)) {
        Some(letter) => Err(format!("write {letter} ran out of order, or twice")),
        None => Ok(()),
    }
}

fn check_replies(exchanges: &[Exchange], value: &str) -> Result<(), String> {
    for exchange @ Exchange { letter, step, reply, .. } in exchanges {
        let Some(reply) = reply else { continue };
        let so_far: String = value.chars().filter(|written| written <= letter).collect();
        let length = Value::Integer(so_far.len() as i64);
        let read = if so_far.is_empty() { Value::Null } else { Value::Bulk(so_far.into()) };
        let is_push = |kind| matches!(reply, Value::Push(items) if items[0].as_str() == Some(kind));
        let has_run = value.contains(*letter);
        let is_right = match step {
            Step::Hello => reply.as_map().is_some(),
            Step::Track => reply.as_str() == Some("OK"),
            Step::Subscribe => is_push("subscribe"),
            Step::Unsubscribe => is_push("unsubscribe"),
            _ if exchange.error().is_some() => !has_run,
            Step::Append | Step::SilentAppend => has_run && *reply == length,
            Step::Transaction => has_run && *reply == Value::Array(vec![length, read]),
            Step::Get => *reply == read,
            // The count omits the subscribers of a node that was unreachable.
            Step::Publish => matches!(reply, Value::Integer(0 | 1)),
        };
        if !is_right {
            return Err(format!("step {letter} ({step:?}) got the wrong reply {reply:?}"));
        }
    }
    Ok(())
}

fn check_gaps(exchanges: &[Exchange], value: &str) -> Result<(), String> {
    for (index, dropped) in exchanges.iter().enumerate() {
        if !dropped.step.appends() || value.contains(dropped.letter) {
            continue;
        }
        let how = match dropped.error() {
            None => "without an error reply",
            Some(error) if error.starts_with(ABANDONED) => "after its client had left",
            Some(_) => continue,
        };
        // A subscription change waits for a starting node, and holds back the `-LOADING` of the requests that arrived
        // with it. A crash during the next write loses that error.
        let may_lose_error = dropped.reply.is_none() && dropped.step != Step::SilentAppend;
        let mut behind = exchanges[index..]
            .iter()
            .take_while(|next| !(may_lose_error && next.step.changes_subscription()));
        if let Some(Exchange { letter, .. }) = behind.find(|next| value.contains(next.letter)) {
            return Err(format!("write {letter} ran behind {}, which was dropped {how}", dropped.letter));
        }
    }
    Ok(())
}

/// Compares the messages with the publications at each confirmation of a subscription change.
fn check_messages(exchanges: &[Exchange]) -> Result<(), String> {
    let (mut is_subscribed, mut published, mut received) = (false, String::new(), String::new());
    for exchange @ Exchange { letter, step, messages, .. } in exchanges {
        received.push_str(messages);
        if *step == Step::Publish && is_subscribed && exchange.error().is_none() {
            published.push(*letter);
        }
        if step.changes_subscription() && exchange.reply.is_some() {
            if received != published {
                return Err(format!("the messages before step {letter} are {received:?}, not {published:?}"));
            }
            is_subscribed = *step == Step::Subscribe;
        }
    }
    Ok(())
}
