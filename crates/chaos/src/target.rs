//! The servers under test: a list of addresses, or the master that Sentinels name.

use std::io;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use quorate_client::Connection;
use quorate_resp::Value;
use quorate_tls::Client as Tls;

use crate::connection::{call, open};
use crate::lock;

const SENTINEL_TIMEOUT: Duration = Duration::from_secs(2);
const CONFIGURE_BACKOFF: Duration = Duration::from_millis(100);

/// Credentials and TLS settings.
#[derive(Clone, Default)]
pub struct Login {
    /// `None` means the default user.
    pub user: Option<String>,
    /// `None` skips `AUTH`.
    pub password: Option<String>,
    /// `None` means plain TCP.
    pub tls: Option<Tls>,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The Sentinels to query for the master.
#[derive(Debug, Clone)]
pub struct Sentinels {
    /// The name of the master.
    pub name: String,
    /// `HOST:PORT` of each Sentinel.
    pub addresses: Vec<String>,
}

/// The servers under test.
#[derive(Debug, Clone)]
pub struct Target {
    login: Login,
    timeout: Duration,
    sentinels: Option<Sentinels>,
    /// The given addresses, or all masters seen so far.
    known: Arc<Mutex<Vec<String>>>,
}

impl Target {
    /// Targets any of `addresses` (`HOST:PORT`). `timeout` bounds the wait for a reply.
    pub fn servers(addresses: Vec<String>, login: Login, timeout: Duration) -> Self {
        Self { login, timeout, sentinels: None, known: Arc::new(Mutex::new(addresses)) }
    }

    /// Targets the master that the Sentinels currently name.
    pub fn master(sentinels: Sentinels, login: Login, timeout: Duration) -> Self {
        Self { login, timeout, sentinels: Some(sentinels), known: Arc::default() }
    }

    /// Changes a setting with `CONFIG SET`. It retries, because a new cluster rejects a setting until it has reached the
    /// setting's feature level.
    ///
    /// # Errors
    /// The last attempt's error, if none succeeds within `timeout`.
    pub fn configure(&self, name: &str, value: &str, timeout: Duration) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            let result = self.call_server(0, &["CONFIG", "SET", name, value]);
            if result.is_ok() || Instant::now() > deadline {
                return result;
            }
            thread::sleep(CONFIGURE_BACKOFF);
        }
    }

    /// Returns the servers' addresses, indexed by their number in the history.
    pub(crate) fn names(&self) -> Vec<String> {
        lock(&self.known).clone()
    }

    /// Returns the number of servers to choose from.
    pub(crate) fn count(&self) -> usize {
        if self.sentinels.is_some() { 1 } else { lock(&self.known).len() }
    }

    /// Connects to the server at index `preferred`, or to the master with Sentinels. Also returns its number.
    pub(crate) fn connect(&self, preferred: usize) -> io::Result<(Connection, u32)> {
        let address = match &self.sentinels {
            Some(sentinels) => self.query_master(sentinels, preferred)?,
            None => {
                let known = lock(&self.known);
                known.get(preferred % known.len().max(1)).cloned().ok_or(io::ErrorKind::NotFound)?
            }
        };
        let connection = open(&address, &self.login, self.timeout)?;
        let mut known = lock(&self.known);
        let number = known.iter().position(|known| *known == address).unwrap_or_else(|| {
            known.push(address);
            known.len() - 1
        });
        Ok((connection, u32::try_from(number).unwrap_or(u32::MAX)))
    }

    fn query_master(&self, sentinels: &Sentinels, preferred: usize) -> io::Result<String> {
        let mut failure = io::Error::other("no Sentinel returned the master's address");
        let count = sentinels.addresses.len();
        for address in (0..count).map(|i| &sentinels.addresses[(preferred + i) % count]) {
            let login = Login { user: None, password: None, tls: self.login.tls.clone() };
            let request = ["SENTINEL", "get-master-addr-by-name", &sentinels.name];
            let reply = open(address, &login, SENTINEL_TIMEOUT)
                .and_then(|mut sentinel| call(&mut sentinel, &request));
            match reply.as_ref().map(Value::as_array) {
                Ok(Some([host, port])) => {
                    let [host, port] = [host, port].map(|part| part.as_str().unwrap_or_default());
                    return Ok(if host.contains(':') {
                        format!("[{host}]:{port}")
                    } else {
                        format!("{host}:{port}")
                    });
                }
                Ok(_) => {}
                Err(error) => failure = io::Error::new(error.kind(), error.to_string()),
            }
        }
        Err(failure)
    }

    /// Checks that at least one server serves this user.
    ///
    /// # Errors
    /// The last server's error, if none does.
    pub(crate) fn check(&self) -> io::Result<()> {
        let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "no server address given");
        for index in 0..self.count() {
            match self.check_server(index) {
                Ok(()) => return Ok(()),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Checks that a server replies to a read.
    pub(crate) fn check_server(&self, index: usize) -> io::Result<()> {
        self.call_server(index, &["EXISTS", "chaos:probe"])
    }

    /// Sends one request on a new connection, and checks that it succeeds.
    fn call_server(&self, index: usize, words: &[&str]) -> io::Result<()> {
        call(&mut self.connect(index)?.0, words).map(drop)
    }
}
