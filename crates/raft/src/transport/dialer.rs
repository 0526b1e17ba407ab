//! Opens connections to `host:port` without depending on a name server that may be slow or down.
//!
//! Every connection attempt starts a lookup, at most one per name at a time, which runs in the background. If the name has
//! been resolved before, the attempt waits only [`REFRESH_TIMEOUT`] for the result and then uses the last known addresses.
//! A failed lookup keeps them. The addresses of a name are tried concurrently, as in RFC 8305 (Happy Eyeballs).
//!
//! An address that the node itself has reported comes first, because a DNS cache may hold an old one or none.
//!
//! A stale address is safe: the handshake proves which node answers (`link`).
//!
//! Invariants: at most [`NAMES_MAX`] names are cached; no caller waits for a lookup longer than its own timeout.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, Shared, join_all},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use quorate_mutations::Mutation;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Connection, Net};

/// How long after its start a lookup is awaited when the name has a last known address.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(25);
/// A lookup that takes longer is logged as slow.
const SLOW_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The head start of each address over the next one of the same name.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);
/// Names in the cache. A cluster needs a few per member.
const NAMES_MAX: usize = 1024;

/// A cache of name lookups in front of a [`Net`].
pub(super) struct Dialer {
    net: Arc<dyn Net>,
    from: Option<IpAddr>,
    names: Names,
}

type Names = Arc<Mutex<BTreeMap<String, Name>>>;

#[derive(Default)]
struct Name {
    /// The last known addresses, the one that last accepted a connection first.
    addresses: Vec<String>,
    /// The address that the node of this name has reported, and when it expires.
    reported: Option<(String, Instant)>,
    lookup: Option<Lookup>,
    /// The last lookup was slow or failed, and that has been logged.
    is_degraded: bool,
}

#[derive(Clone)]
struct Lookup {
    started: Instant,
    /// Completes after the cache has been updated.
    done: Shared<BoxFuture<'static, Result<(), Arc<io::Error>>>>,
}

/// Why a name has no address.
#[derive(Debug, thiserror::Error)]
pub(super) enum LookupError {
    #[error("{0}")]
    Failed(Arc<io::Error>),
    #[error("the name lookup has not finished within {0:?}; check the name servers of this host")]
    Timeout(Duration),
}

impl Dialer {
    pub(super) fn new(net: Arc<dyn Net>, from: Option<IpAddr>) -> Self {
        Self { net, from, names: Names::default() }
    }

    /// The addresses of `host_port`: fresh ones if the lookup is fast, otherwise the last known ones. Waits up to `limit` if
    /// none is known.
    pub(super) async fn resolve(&self, host_port: &str, limit: Duration) -> Result<Vec<String>, LookupError> {
        let Some(reported) = self.reported(host_port) else { return self.look_up(host_port, limit).await };
        let mut addresses = self.look_up(host_port, Duration::ZERO).await.unwrap_or_default();
        addresses.retain(|address| *address != reported);
        addresses.insert(0, reported);
        Ok(addresses)
    }

    /// Prefers `address` to the result of a lookup, for `lifetime`. Returns whether that is a change.
    pub(super) fn report(&self, host_port: &str, address: SocketAddr, lifetime: Duration) -> bool {
        let address = address.to_string();
        let is_new = self.reported(host_port).as_ref() != Some(&address);
        entry(&mut self.names.lock(), host_port).reported = Some((address, Instant::now() + lifetime));
        is_new
    }

    fn reported(&self, host_port: &str) -> Option<String> {
        let (address, expiry) = self.names.lock().get(host_port)?.reported.clone()?;
        (Instant::now() < expiry).then_some(address)
    }

    async fn look_up(&self, host_port: &str, limit: Duration) -> Result<Vec<String>, LookupError> {
        if host_port.parse::<SocketAddr>().is_ok() {
            return Ok(vec![host_port.to_owned()]);
        }
        if Mutation::AddressForgotten.is_on() {
            let found = timeout(limit, self.net.resolve(host_port.to_owned())).await;
            let found = found.map_err(|_| LookupError::Timeout(limit))?;
            return found.map_err(|error| LookupError::Failed(Arc::new(error)));
        }
        let Lookup { started, done } = self.lookup(host_port);
        let is_known = !self.known(host_port).is_empty();
        let deadline = if is_known { started + REFRESH_TIMEOUT } else { Instant::now() + limit };
        let outcome = timeout_at(deadline, done).await;
        match (self.known(host_port), outcome) {
            (addresses, _) if !addresses.is_empty() => Ok(addresses),
            (_, Ok(Err(error))) => Err(LookupError::Failed(error)),
            _ => Err(LookupError::Timeout(limit)),
        }
    }

    /// Connects to whichever of the addresses of `host_port` accepts first. If none does, returns the last error.
    pub(super) async fn connect(&self, host_port: &str, addresses: &[String]) -> io::Result<Connection> {
        let mut untried = addresses.iter();
        let mut attempts = FuturesUnordered::new();
        let mut error = no_address();
        loop {
            attempts.extend(untried.next().map(|address| {
                self.net.connect(self.from, address.clone()).map(move |connected| (address, connected))
            }));
            tokio::select! {
                biased;
                attempt = attempts.next() => match attempt {
                    Some((address, Ok(connection))) => {
                        self.prefer(host_port, address);
                        return Ok(connection);
                    }
                    Some((_, Err(failed))) => error = failed,
                    None => return Err(error),
                },
                () = sleep(ATTEMPT_INTERVAL), if untried.len() > 0 => {}
            }
        }
    }

    /// Whether nothing listens at `host_port`: every address fails within `limit`, and one of them by refusing.
    pub(super) async fn is_refused(&self, host_port: &str, limit: Duration) -> bool {
        let Ok(addresses) = self.resolve(host_port, limit).await else { return false };
        let attempts = addresses.into_iter().map(|address| self.net.connect(self.from, address));
        let Ok(results) = timeout(limit, join_all(attempts)).await else { return false };
        let errors = || results.iter().map(|result| result.as_ref().err().map(io::Error::kind));
        errors().all(|kind| kind.is_some()) && errors().any(|kind| kind == Some(ErrorKind::ConnectionRefused))
    }

    /// Uses `host` for a name that has never been resolved, until a lookup succeeds. The cache does not survive a restart,
    /// but the source address of a peer's own connection usually is the address of its name.
    pub(super) fn assume(&self, host_port: &str, host: IpAddr) {
        let Some(port) = host_port.rsplit_once(':').and_then(|(_, port)| port.parse().ok()) else { return };
        if let Some(name) = self.names.lock().get_mut(host_port).filter(|name| name.addresses.is_empty()) {
            name.addresses.push(SocketAddr::new(host.to_canonical(), port).to_string());
        }
    }

    fn known(&self, host_port: &str) -> Vec<String> {
        self.names.lock().get(host_port).map(|name| name.addresses.clone()).unwrap_or_default()
    }

    fn prefer(&self, host_port: &str, address: &str) {
        if let Some(name) = self.names.lock().get_mut(host_port) {
            name.addresses.sort_by_key(|known| known != address);
        }
    }

    /// The running lookup of this name, started if there is none.
    fn lookup(&self, host_port: &str) -> Lookup {
        let mut names = self.names.lock();
        let name = entry(&mut names, host_port);
        if let Some(running) = &name.lookup {
            return running.clone();
        }
        let (found, started) = (self.net.resolve(host_port.to_owned()), Instant::now());
        let (cache, host_port) = (Arc::downgrade(&self.names), host_port.to_owned());
        let done = async move {
            let found =
                found.await.and_then(|found| (!found.is_empty()).then_some(found).ok_or_else(no_address));
            let Some(cache) = cache.upgrade() else { return Ok(()) };
            let mut cache = cache.lock();
            cache.get_mut(&host_port).map_or(Ok(()), |name| name.update(&host_port, found, started.elapsed()))
        };
        let lookup = Lookup { started, done: done.boxed().shared() };
        name.lookup = Some(lookup.clone());
        drop(names);
        // It must finish even if every caller gives up.
        if lookup.done.clone().now_or_never().is_none() {
            tokio::spawn(lookup.done.clone());
        }
        lookup
    }
}

impl Name {
    fn update(
        &mut self,
        host_port: &str,
        found: io::Result<Vec<String>>,
        took: Duration,
    ) -> Result<(), Arc<io::Error>> {
        self.lookup = None;
        let was_degraded = self.is_degraded;
        match found {
            Ok(mut addresses) => {
                addresses.sort_by_key(|address| Some(address) != self.addresses.first());
                self.addresses = addresses;
                self.is_degraded = took > SLOW_LOOKUP_TIMEOUT;
                if self.is_degraded && !was_degraded {
                    tracing::warn!(
                        name = host_port,
                        ?took,
                        "name lookup is slow; check the name servers of this host"
                    );
                }
                Ok(())
            }
            Err(error) => {
                // A name that never had an address is reported by the connection attempt that fails.
                self.is_degraded = !self.addresses.is_empty();
                if let Some(address) = self.addresses.first().filter(|_| !was_degraded) {
                    tracing::warn!(name = host_port, address, %error, "name lookup failed; using the last known address");
                }
                Err(Arc::new(error))
            }
        }
    }
}

/// Returns a name's entry. If the cache is full, a new one evicts another.
fn entry<'a>(names: &'a mut BTreeMap<String, Name>, host_port: &str) -> &'a mut Name {
    if names.len() >= NAMES_MAX && !names.contains_key(host_port) {
        let unresolved = names.iter().find(|(_, name)| name.addresses.is_empty());
        let evicted = unresolved.or(names.first_key_value()).map(|(host_port, _)| host_port.clone());
        evicted.and_then(|host_port| names.remove(&host_port));
    }
    names.entry(host_port.to_owned()).or_default()
}

fn no_address() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "the host name resolves to no address")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::transport::Listener;

    const NAME: &str = "store1.example:7";
    const LIMIT: Duration = Duration::from_secs(2);
    const SLOW: Duration = Duration::from_secs(5);

    /// Addresses that end in 1 drop packets, those that end in 2 refuse, and all others accept.
    #[derive(Default)]
    struct Fake {
        /// The latency of a lookup and its result; none for a failure.
        dns: Mutex<(Duration, Option<Vec<&'static str>>)>,
        lookups: AtomicUsize,
    }

    impl Net for Fake {
        fn resolve(&self, _name: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
            self.lookups.fetch_add(1, Ordering::Relaxed);
            let (latency, found) = self.dns.lock().clone();
            Box::pin(async move {
                sleep(latency).await;
                Ok(found.ok_or(ErrorKind::TimedOut)?.into_iter().map(str::to_owned).collect())
            })
        }

        fn connect(&self, _from: Option<IpAddr>, addr: String) -> BoxFuture<'static, io::Result<Connection>> {
            Box::pin(async move {
                if addr.ends_with("1:7") {
                    std::future::pending::<()>().await;
                }
                if addr.ends_with("2:7") {
                    return Err(ErrorKind::ConnectionRefused.into());
                }
                let (reader, writer) = (Box::new(tokio::io::empty()), Box::new(tokio::io::sink()));
                Ok(Connection { reader, writer, peer: addr.parse().unwrap(), socket: None })
            })
        }

        fn bind(&self, _: SocketAddr, _: bool) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
            Box::pin(async { Err(ErrorKind::Unsupported.into()) })
        }
    }

    fn dialer(latency: Duration, found: Option<Vec<&'static str>>) -> (Arc<Fake>, Dialer) {
        let net = Arc::new(Fake { dns: Mutex::new((latency, found)), ..Fake::default() });
        (net.clone(), Dialer::new(net, None))
    }

    /// The address that accepts, and how long it took.
    async fn dial(dialer: &Dialer) -> (String, Duration) {
        let began = Instant::now();
        let addresses = dialer.resolve(NAME, LIMIT).await.unwrap();
        (dialer.connect(NAME, &addresses).await.unwrap().peer.to_string(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_name_does_not_wait_for_a_slow_or_failing_name_server() {
        let (net, dialer) = dialer(Duration::ZERO, Some(vec!["127.0.0.3:7"]));
        assert_eq!(dial(&dialer).await.0, "127.0.0.3:7");
        *net.dns.lock() = (SLOW, None);
        assert_eq!(dial(&dialer).await, ("127.0.0.3:7".to_owned(), REFRESH_TIMEOUT));
        assert_eq!(dial(&dialer).await.1, Duration::ZERO, "the same lookup is still running");
        assert_eq!(net.lookups.load(Ordering::Relaxed), 2);
        sleep(SLOW).await;
        *net.dns.lock() = (SLOW, Some(vec!["127.0.0.4:7"]));
        assert_eq!(dial(&dialer).await.0, "127.0.0.3:7", "the failed lookup has kept the address");
        sleep(SLOW).await;
        assert_eq!(dial(&dialer).await.0, "127.0.0.4:7", "the slow lookup has replaced it");
        *net.dns.lock() = (Duration::from_millis(1), Some(vec!["127.0.0.5:7"]));
        sleep(SLOW).await;
        assert_eq!(dial(&dialer).await.0, "127.0.0.5:7", "a fast lookup counts at once");
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_lookup_continues_after_its_caller_has_given_up() {
        let (_, dialer) = dialer(SLOW, Some(vec!["127.0.0.3:7"]));
        assert_matches!(dialer.resolve(NAME, LIMIT).await, Err(LookupError::Timeout(LIMIT)));
        sleep(SLOW).await;
        assert_eq!(dial(&dialer).await.0, "127.0.0.3:7");
    }

    #[tokio::test(start_paused = true)]
    async fn an_assumed_address_serves_until_a_lookup_succeeds() {
        let (net, dialer) = dialer(Duration::ZERO, None);
        assert_matches!(dialer.resolve(NAME, LIMIT).await, Err(LookupError::Failed(_)));
        dialer.assume(NAME, "::ffff:127.0.0.9".parse().unwrap());
        assert_eq!(dial(&dialer).await.0, "127.0.0.9:7");
        *net.dns.lock() = (Duration::ZERO, Some(vec!["127.0.0.3:7"]));
        assert_eq!(dial(&dialer).await.0, "127.0.0.3:7");
        dialer.assume(NAME, "127.0.0.9".parse().unwrap());
        assert_eq!(dialer.known(NAME), ["127.0.0.3:7"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reported_address_outranks_the_name_server_until_it_expires() {
        let (net, dialer) = dialer(Duration::ZERO, None);
        let report = |address: &str| dialer.report(NAME, address.parse().unwrap(), SLOW);
        assert!(report("127.0.0.9:7") && !report("127.0.0.9:7"));
        assert_eq!(dial(&dialer).await, ("127.0.0.9:7".to_owned(), Duration::ZERO));
        *net.dns.lock() = (Duration::ZERO, Some(vec!["127.0.0.3:7"]));
        assert_eq!(dial(&dialer).await.0, "127.0.0.9:7");
        assert!(report("127.0.0.2:7"));
        assert_eq!(dial(&dialer).await.0, "127.0.0.3:7", "the reported address refuses");
        report("127.0.0.9:7");
        sleep(SLOW).await;
        assert_eq!(dial(&dialer).await.0, "127.0.0.3:7");
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_address_does_not_hide_the_next_one() {
        let (_, dialer) = dialer(Duration::ZERO, Some(vec!["127.0.0.1:7", "127.0.0.2:7", "127.0.0.3:7"]));
        assert_eq!(dial(&dialer).await, ("127.0.0.3:7".to_owned(), ATTEMPT_INTERVAL));
        assert_eq!(dial(&dialer).await.1, Duration::ZERO, "the address that worked is tried first");
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_is_closed_only_if_no_address_may_be_open() {
        let cases = [("127.0.0.12:7", true), ("127.0.0.1:7", false), ("127.0.0.3:7", false)];
        for (second, is_refused) in cases {
            let (_, dialer) = dialer(Duration::ZERO, Some(vec!["127.0.0.2:7", second]));
            assert_eq!(dialer.is_refused(NAME, LIMIT).await, is_refused, "{second}");
        }
    }
}
