//! The roles of `../outages.py` with redis-rs. The program opens a new connection after an error.

use std::time::Duration;

use redis::{Commands, Connection, RedisResult};

use crate::{Connections, TIMEOUT, open};

/// The pause after `WATCH`, so that an outage is likely to begin there, and after an error.
const PAUSE: Duration = Duration::from_millis(200);

/// Runs the role until the process is killed, or the server rejects a subscription.
pub(crate) fn run(role: &str, key: &str, address: &str) -> RedisResult<()> {
    let client = open(address)?;
    let mut connections = Connections::new(move || client.get_connection_with_timeout(TIMEOUT));
    println!("loaded");
    std::io::stdin().read_line(&mut String::new())?;
    if role == "subscriber" {
        loop {
            match connections.try_once(|connection| subscribe(connection, key)) {
                Err(error) if error.code().is_some() => return Err(error),
                result => report(result),
            }
        }
    }
    for number in 1..=u64::MAX {
        report(connections.try_once(|connection| pair(connection, key, number)));
        report(connections.try_once(|connection| conflict(connection, key, number)));
    }
    Ok(())
}

fn report(result: RedisResult<()>) {
    if let Err(error) = result {
        eprintln!("{error}");
        std::thread::sleep(PAUSE);
    }
}

fn subscribe(connection: &mut Connection, key: &str) -> RedisResult<()> {
    let mut pubsub = connection.as_pubsub();
    pubsub.subscribe(key)?;
    pubsub.set_read_timeout(None)?;
    loop {
        println!("received {}", pubsub.get_message()?.get_payload::<String>()?);
    }
}

fn pair(connection: &mut Connection, key: &str, number: u64) -> RedisResult<()> {
    let replies: Option<(u64, u64)> = redis::pipe()
        .atomic()
        .sadd(format!("{key}:first"), number)
        .sadd(format!("{key}:second"), number)
        .query(connection)?;
    if replies.is_some() {
        println!("committed {number}");
    }
    Ok(())
}

fn conflict(connection: &mut Connection, key: &str, number: u64) -> RedisResult<()> {
    let watched = format!("{key}:watched");
    redis::cmd("WATCH").arg(&watched).exec(connection)?;
    std::thread::sleep(PAUSE);
    let _count: u64 = connection.incr(&watched, 1)?;
    let replies: Option<(u64,)> =
        redis::pipe().atomic().sadd(format!("{key}:unguarded"), number).query(connection)?;
    if replies.is_none() {
        println!("aborted {number}");
    }
    Ok(())
}
