//! Translates history actions to Redis commands, and their replies to history replies.
//!
//! It is generic over the connection, so that simulations can use it too.

use std::io;

use quorate_history::{Action, KeyOp, Reply, Step, UserChange};
use quorate_resp::Value;

/// Why a request has no successful reply.
#[derive(Debug)]
pub enum RequestError {
    /// An error reply.
    Rejected(String),
    /// The connection is broken.
    Lost(io::Error),
}

impl From<io::Error> for RequestError {
    fn from(error: io::Error) -> Self {
        Self::Lost(error)
    }
}

impl From<RequestError> for io::Error {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Rejected(text) => Self::other(text),
            RequestError::Lost(error) => error,
        }
    }
}

/// A RESP connection to a server, real or simulated.
pub trait Transport {
    /// Sends pipelined requests without reading their replies.
    fn send(&mut self, requests: &[&[&str]]) -> impl Future<Output = io::Result<()>>;

    /// Receives the next reply.
    fn reply(&mut self) -> impl Future<Output = Result<Value, RequestError>>;
}

/// Timeout of blocking commands, in seconds and in milliseconds.
const BLOCK_TIMEOUT_S: &str = "1";
const BLOCK_TIMEOUT_MS: &str = "1000";
/// Attempts of a compare-and-set with `WATCH`.
const WATCH_ATTEMPTS_MAX: usize = 8;
/// A count that is large enough to return everything.
const COUNT_ALL: &str = "1000000";

const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
const COMPARE: &str = "local now = redis.call('GET', KEYS[1]) \
     if now == ARGV[1] or (not now and ARGV[1] == '') then redis.call('SET', KEYS[1], ARGV[2]) return 1 end return 0";
/// In a script, `TIME` follows the timestamp of the log entry.
const APPEND: &str = "local time = redis.call('TIME') \
     return {redis.call('RPUSH', KEYS[1], ARGV[1]), time[1] * 1000 + math.floor(time[2] / 1000)}";
/// The `INFO` fields of the latest loss report.
const LOSS_FIELDS: [&str; 2] = ["quorate_loss_after_ms:", "quorate_loss_reported_ms:"];

/// Executes an action, and returns the reply in the form that the checkers expect.
///
/// # Errors
/// See [`RequestError`].
pub async fn execute(connection: &mut impl Transport, action: &Action) -> Result<Reply, RequestError> {
    match action {
        Action::Key { key, op } => key_command(connection, key, op).await,
        Action::Transaction(steps) => transaction(connection, steps).await,
        Action::Push { queue, elements } => {
            let words = ["RPUSH", queue].into_iter().chain(elements.iter().map(String::as_str));
            call(connection, &words.collect::<Vec<_>>()).await
        }
        Action::Pop { queue, waits: false } => call(connection, &["LPOP", queue]).await,
        Action::Pop { queue, waits: true } => {
            Ok(match call(connection, &["BLPOP", queue, BLOCK_TIMEOUT_S]).await? {
                Reply::List(mut parts) => parts.pop().unwrap_or(Reply::Nil),
                other => other,
            })
        }
        Action::Lend { key, ttl_ms } => call(connection, &["SET", key, key, "PX", &ttl_ms.to_string()]).await,
        Action::Look { key } => call(connection, &["GET", key]).await,
        Action::Acquire { lock, token, ttl_ms } => {
            call(connection, &["SET", lock, token, "NX", "PX", &ttl_ms.to_string()]).await
        }
        Action::Release { lock, token } => call(connection, &["EVAL", RELEASE, "1", lock, token]).await,
        Action::Publish { channel, message } => call(connection, &["PUBLISH", channel, message]).await,
        Action::Announce { channel, messages } => {
            let each: Vec<_> = messages.iter().map(|message| ["PUBLISH", channel, message]).collect();
            let requests: Vec<&[&str]> = each.iter().map(<[&str; 3]>::as_slice).collect();
            multi_exec(connection, &requests).await
        }
        Action::Subscribe { channel } => call(connection, &["SUBSCRIBE", channel]).await,
        Action::Receive { .. } => Ok(Reply::Nil),
        Action::Append { list, element } => call(connection, &["EVAL", APPEND, "1", list, element]).await,
        Action::ReadAppends { list } => call(connection, &["LRANGE", list, "0", "-1"]).await,
        Action::LossReport => {
            let info = call(connection, &["INFO", "quorate"]).await?;
            Ok(loss_report(info.as_text().unwrap_or_default()))
        }
        Action::ChangeUser { user, change } => change_user(connection, user, change).await,
        Action::LogIn { user, password } => call(connection, &["AUTH", user, password]).await,
        Action::Access { user, writes: true } => call(connection, &["INCR", user]).await,
        Action::Access { user, writes: false } => call(connection, &["GET", user]).await,
        _ => stream_command(connection, action).await,
    }
}

async fn change_user(
    connection: &mut impl Transport,
    user: &str,
    change: &UserChange,
) -> Result<Reply, RequestError> {
    match change {
        UserChange::Define { password, is_permitted } => {
            let (password, keys) =
                (format!(">{password}"), if *is_permitted { "allkeys" } else { "resetkeys" });
            call(connection, &["ACL", "SETUSER", user, "reset", "on", &password, keys, "+get", "+incr"]).await
        }
        UserChange::EndLogins => call(connection, &["CLIENT", "KILL", "USER", user]).await,
        UserChange::Delete => call(connection, &["ACL", "DELUSER", user]).await,
    }
}

async fn call_raw(connection: &mut impl Transport, words: &[&str]) -> Result<Value, RequestError> {
    connection.send(&[words]).await?;
    connection.reply().await
}

async fn call(connection: &mut impl Transport, words: &[&str]) -> Result<Reply, RequestError> {
    call_raw(connection, words).await.map(|value| reply_of(&value))
}

async fn key_command(connection: &mut impl Transport, key: &str, op: &KeyOp) -> Result<Reply, RequestError> {
    let number = |number: &i64| number.to_string();
    let words: &[&str] = match op {
        KeyOp::Get => &["GET", key],
        KeyOp::Set(value) => &["SET", key, value],
        KeyOp::Swap(value) => &["GETSET", key, value],
        KeyOp::Compare(old, new) => return compare_and_set(connection, key, old.as_deref(), new).await,
        KeyOp::Increment(by) => &["INCRBY", key, &number(by)],
        KeyOp::Append(tail) => &["APPEND", key, tail],
        KeyOp::Delete => &["DEL", key],
        KeyOp::Join(member) => &["SADD", key, member],
        KeyOp::Leave(member) => &["SREM", key, member],
        KeyOp::Members => &["SMEMBERS", key],
        KeyOp::PutField(field, value) => &["HSET", key, field, value],
        KeyOp::DropField(field) => &["HDEL", key, field],
        KeyOp::IncrementField(field, by) => &["HINCRBY", key, field, &number(by)],
        KeyOp::Fields => &["HGETALL", key],
        KeyOp::Score(member, score) => &["ZADD", key, &number(score), member],
        KeyOp::Raise(member, by) => &["ZINCRBY", key, &number(by), member],
        KeyOp::Unscore(member) => &["ZREM", key, member],
        KeyOp::PopLowest => &["ZPOPMIN", key],
        KeyOp::Ranking => &["ZRANGE", key, "0", "-1", "WITHSCORES"],
    };
    call(connection, words).await
}

/// Compare-and-set. Half of the calls use a script and half use `WATCH`, since applications use both.
async fn compare_and_set(
    connection: &mut impl Transport,
    key: &str,
    old: Option<&str>,
    new: &str,
) -> Result<Reply, RequestError> {
    if new.bytes().last().is_none_or(|digit| digit % 2 == 0) {
        return call(connection, &["EVAL", COMPARE, "1", key, old.unwrap_or_default(), new]).await;
    }
    for _ in 0..WATCH_ATTEMPTS_MAX {
        call(connection, &["WATCH", key]).await?;
        if call(connection, &["GET", key]).await?.as_text() != old {
            call(connection, &["UNWATCH"]).await?;
            return Ok(Reply::Integer(0));
        }
        call(connection, &["MULTI"]).await?;
        if exec(connection, &[&["SET", key, new], &["EXEC"]]).await? != Reply::Nil {
            return Ok(Reply::Integer(1));
        }
    }
    Err(RequestError::Rejected("the transaction was aborted by a concurrent write on every attempt".into()))
}

/// Sends a transaction whose last request is `EXEC`, and returns the reply to `EXEC`.
async fn exec(connection: &mut impl Transport, requests: &[&[&str]]) -> Result<Reply, RequestError> {
    connection.send(requests).await?;
    for _ in 1..requests.len() {
        match connection.reply().await {
            // If a command is rejected, `EXEC` aborts the whole transaction.
            Ok(_) | Err(RequestError::Rejected(_)) => {}
            Err(lost) => return Err(lost),
        }
    }
    connection.reply().await.map(|value| reply_of(&value))
}

/// Runs a single step as a plain command, and several between `MULTI` and `EXEC`.
async fn transaction(connection: &mut impl Transport, steps: &[Step]) -> Result<Reply, RequestError> {
    let requests: Vec<Vec<&str>> = steps
        .iter()
        .map(|step| match step {
            Step::Append(list, element) => vec!["RPUSH", list, element],
            Step::Read(list) => vec!["LRANGE", list, "0", "-1"],
        })
        .collect();
    if let [request] = &requests[..] {
        return Ok(Reply::List(vec![call(connection, request).await?]));
    }
    multi_exec(connection, &requests.iter().map(Vec::as_slice).collect::<Vec<_>>()).await
}

/// Runs requests between `MULTI` and `EXEC`.
async fn multi_exec(connection: &mut impl Transport, requests: &[&[&str]]) -> Result<Reply, RequestError> {
    // Wait for the reply: if `MULTI` is rejected, pipelined commands would run outside the transaction.
    call_raw(connection, &["MULTI"]).await?;
    let last = ["EXEC"];
    exec(connection, &[requests, &[last.as_slice()]].concat()).await
}

async fn stream_command(connection: &mut impl Transport, action: &Action) -> Result<Reply, RequestError> {
    match action {
        Action::Add { stream, value } => call(connection, &["XADD", stream, "*", "v", value]).await,
        Action::Entries { stream } => {
            Ok(entries(&call_raw(connection, &["XRANGE", stream, "-", "+"]).await?))
        }
        Action::Deliver { stream, group, waits } => {
            let mut words = vec!["XREADGROUP", "GROUP", group, "consumer", "COUNT", "4"];
            words.extend(if *waits { ["BLOCK", BLOCK_TIMEOUT_MS].as_slice() } else { &[] });
            words.extend(["STREAMS", stream, ">"]);
            let reply = match call_raw(connection, &words).await {
                Err(RequestError::Rejected(text)) if text.starts_with("NOGROUP") => {
                    create_group(connection, stream, group).await?;
                    call_raw(connection, &words).await?
                }
                reply => reply?,
            };
            let of_stream = reply.as_array().and_then(|streams| streams.first()?.as_array()?.get(1));
            Ok(of_stream.map_or(Reply::List(Vec::new()), entries))
        }
        Action::Claim { stream, group } => {
            let reply =
                call_raw(connection, &["XAUTOCLAIM", stream, group, "other", "0", "0-0", "COUNT", "4"])
                    .await?;
            Ok(reply.as_array().and_then(|parts| parts.get(1)).map_or(Reply::List(Vec::new()), entries))
        }
        Action::Confirm { stream, group, id } => call(connection, &["XACK", stream, group, id]).await,
        Action::Pending { stream, group } => {
            let reply = call_raw(connection, &["XPENDING", stream, group, "-", "+", COUNT_ALL]).await?;
            let ids = reply.as_array().unwrap_or_default().iter();
            Ok(Reply::List(ids.filter_map(|entry| Some(reply_of(entry.as_array()?.first()?))).collect()))
        }
        _ => Ok(Reply::Nil),
    }
}

/// Creates a consumer group, unless another client just did.
async fn create_group(
    connection: &mut impl Transport,
    stream: &str,
    group: &str,
) -> Result<(), RequestError> {
    match call_raw(connection, &["XGROUP", "CREATE", stream, group, "0", "MKSTREAM"]).await {
        Err(RequestError::Rejected(text)) if text.starts_with("BUSYGROUP") => Ok(()),
        result => result.map(drop),
    }
}

/// Extracts the loss report from the text of `INFO`. A missing field counts as no report.
fn loss_report(info: &str) -> Reply {
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.parse::<i64>().ok());
    Reply::List(LOSS_FIELDS.into_iter().map(|name| Reply::Integer(field(name).unwrap_or(0))).collect())
}

/// Converts stream entries to pairs of id and value.
fn entries(value: &Value) -> Reply {
    let pair = |entry: &Value| {
        let [id, fields] = entry.as_array()? else { return None };
        Some(Reply::List(vec![reply_of(id), reply_of(fields.as_array()?.get(1)?)]))
    };
    Reply::List(value.as_array().unwrap_or_default().iter().filter_map(pair).collect())
}

fn reply_of(value: &Value) -> Reply {
    let list = |parts: &[Value]| Reply::List(parts.iter().map(reply_of).collect());
    match value {
        Value::Integer(number) => Reply::Integer(*number),
        Value::Array(parts) | Value::Set(parts) | Value::Push(parts) => list(parts),
        _ => value.as_bytes().map_or(Reply::Nil, |bytes| Reply::text(String::from_utf8_lossy(bytes))),
    }
}
