//! A client that uses redis-rs. A lost connection is not restored, so the program requests a new one.
//!
//! ```text
//! redis-rs WAY KEY HOST:PORT…
//! redis-rs ROLE KEY HOST:PORT
//! ```

#[path = "outage/redis_rs.rs"]
mod outage;

use std::fmt::Display;
use std::time::Duration;

use redis::sentinel::{SentinelClient, SentinelNodeConnectionInfo, SentinelServerType};
use redis::{Client, Commands, Connection, IntoConnectionInfo, RedisConnectionInfo, RedisResult};

/// The pause between two numbers, since many of these programs share a machine.
const PAUSE: Duration = Duration::from_millis(10);
/// The timeout of a connection attempt and of a reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that is reopened after each error.
struct Connections {
    find: Box<dyn FnMut() -> RedisResult<Connection>>,
    now: Option<Connection>,
}

impl Connections {
    fn new(find: impl FnMut() -> RedisResult<Connection> + 'static) -> Connections {
        Connections { find: Box::new(find), now: None }
    }

    fn try_once<T>(&mut self, run: impl Fn(&mut Connection) -> RedisResult<T>) -> RedisResult<T> {
        let mut connection = match self.now.take() {
            Some(connection) => connection,
            None => {
                let connection = (self.find)()?;
                connection.set_read_timeout(Some(TIMEOUT))?;
                connection
            }
        };
        let reply = run(&mut connection)?;
        self.now = Some(connection);
        Ok(reply)
    }

    fn run<T>(&mut self, what: impl Display, run: impl Fn(&mut Connection) -> RedisResult<T>) -> T {
        loop {
            match self.try_once(&run) {
                Ok(reply) => return reply,
                Err(error) => eprintln!("{what}: {error}"),
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Returns the credentials of the application's user.
fn login() -> RedisConnectionInfo {
    let [user, password] = ["APP_USER", "APP_PASSWORD"].map(|name| std::env::var(name).expect(name));
    RedisConnectionInfo::default().set_username(user).set_password(password)
}

fn open(address: &str) -> RedisResult<Client> {
    Client::open(format!("redis://{address}").into_connection_info()?.set_redis_settings(login()))
}

fn main() -> RedisResult<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [way, key, nodes @ ..] = args.as_slice() else { panic!("WAY KEY HOST:PORT…") };
    if way == "subscriber" || way == "transactions" {
        return outage::run(way, key, &nodes[0]);
    }
    let urls: Vec<String> = nodes.iter().map(|node| format!("redis://{node}")).collect();
    let [mut writer, mut reader] = if way == "one" {
        let client = open(&nodes[0])?;
        [client.clone(), client]
            .map(|client| Connections::new(move || client.get_connection_with_timeout(TIMEOUT)))
    } else {
        let through = |kind| {
            let node = SentinelNodeConnectionInfo::default().set_redis_connection_info(login());
            let mut client = SentinelClient::build(urls.clone(), "mymaster".to_owned(), Some(node), kind)?;
            Ok::<_, redis::RedisError>(Connections::new(move || client.get_connection()))
        };
        [through(SentinelServerType::Master)?, through(SentinelServerType::Replica)?]
    };
    for number in 1.. {
        let _added: i64 = writer.run("a write", |connection| connection.sadd(key, number));
        let counted: i64 = reader.run("a read", |connection| connection.scard(key));
        assert_eq!(counted, number, "what was acknowledged is read");
        println!("{number}");
        std::thread::sleep(PAUSE);
    }
    Ok(())
}
