//! Resolves the host names of other nodes, and remembers their addresses for times when the name service fails.
//!
//! A lookup cannot be cancelled, and may block for half a minute. So lookups run on threads of their own instead of the runtime's
//! blocking threads, which also write to disks, and everybody who waits for the same name shares them.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fmt, io};

use tokio::sync::watch;

use crate::limits::{
    HOST_ADDRESSES_MAX, HOST_LOOKUPS_MAX, HOST_REFRESH_INTERVAL, LOOKUP_PATIENCE, LOOKUP_RETRY_INTERVAL,
    REMEMBERED_HOSTS_MAX, UNKNOWN_HOST_REFRESH_INTERVAL,
};

/// Returns the addresses of a host name, with any port. It may block.
type Resolver = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// The result of a lookup: at least one address, or the text of the error.
pub(super) type Resolution = Result<Vec<SocketAddr>, String>;

/// The last known addresses of other nodes, by host name.
pub struct AddressBook {
    resolver: Resolver,
    /// Each host with the time of its last use. No other lock is taken under this one.
    hosts: Mutex<HashMap<String, (Instant, Arc<Host>)>>,
}

impl fmt::Debug for AddressBook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AddressBook").finish_non_exhaustive()
    }
}

impl AddressBook {
    /// An empty address book that resolves names with this function.
    pub fn new(resolver: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { resolver: Arc::new(resolver), hosts: Mutex::default() })
    }

    /// The address book of this process, which uses the system's resolver.
    #[must_use]
    pub fn system() -> &'static Arc<Self> {
        static SYSTEM: LazyLock<Arc<AddressBook>> =
            LazyLock::new(|| AddressBook::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));
        &SYSTEM
    }

    /// Resolves the name in `host:port` in the background, unless that was done recently. Call this regularly for every node that this
    /// one may need later: after a failover, nodes connect to each other that never did before.
    pub fn refresh(&self, address: &str) {
        let Some((name, _port)) = named_host(address) else { return };
        let host = self.host(name);
        let state = host.state();
        let interval =
            if state.resolved.is_empty() { UNKNOWN_HOST_REFRESH_INTERVAL } else { HOST_REFRESH_INTERVAL };
        if state.began.is_none_or(|began| began.elapsed() >= interval) {
            host.begin_lookup(state);
        }
    }

    pub(super) fn host(&self, name: &str) -> Arc<Host> {
        let mut hosts = self.hosts.lock().expect("no panic under this lock");
        if let Some((used, host)) = hosts.get_mut(name) {
            *used = Instant::now();
            return host.clone();
        }
        if hosts.len() >= REMEMBERED_HOSTS_MAX
            && let Some((oldest, _)) = hosts.iter().min_by_key(|(_, (used, _))| *used)
        {
            let oldest = oldest.clone();
            hosts.remove(&oldest);
        }
        let host = Arc::new(Host {
            name: name.to_owned(),
            resolver: self.resolver.clone(),
            resolutions: watch::Sender::new(Ok(Vec::new())),
            state: Mutex::default(),
        });
        hosts.insert(name.to_owned(), (Instant::now(), host.clone()));
        host
    }
}

/// The name and port in `host:port`; `None` if the host is an IP address, or there is no port.
pub(super) fn named_host(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let is_ip = address.parse::<SocketAddr>().is_ok() || host.parse::<IpAddr>().is_ok();
    (!is_ip).then_some((host, port.parse().ok()?))
}

/// One host name. Its addresses have no meaningful port, since all listeners of the host share them.
pub(super) struct Host {
    name: String,
    resolver: Resolver,
    /// Announces the result of each lookup. The initial value is never read.
    resolutions: watch::Sender<Resolution>,
    state: Mutex<HostState>,
}

#[derive(Default)]
struct HostState {
    /// The result of the last successful lookup.
    resolved: Vec<SocketAddr>,
    /// The address of the last successful connection.
    worked: Option<SocketAddr>,
    /// Lookups that have not ended.
    running: usize,
    /// When the newest lookup began.
    began: Option<Instant>,
    /// When the first lookup since the last result began.
    unanswered_since: Option<Instant>,
    /// Whether the use of a remembered address was logged, and the name has not resolved promptly since.
    is_outage_logged: bool,
}

impl Host {
    fn state(&self) -> MutexGuard<'_, HostState> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Subscribes to the results of all lookups that end from now on.
    pub(super) fn lookup(self: &Arc<Self>) -> Lookup {
        Lookup { host: self.clone(), resolutions: self.resolutions.subscribe() }
    }

    /// The addresses to try while the name does not resolve. The one that worked last comes first, unless the name has moved since.
    pub(super) fn remembered(&self) -> Vec<SocketAddr> {
        let state = self.state();
        let mut addresses = state.resolved.clone();
        match addresses.iter().position(|address| Some(*address) == state.worked) {
            Some(index) => addresses[..=index].rotate_right(1),
            None => addresses.extend(state.worked),
        }
        addresses
    }

    /// Notes that a connection was made to one of the host's addresses.
    pub(super) fn note_worked(&self, address: SocketAddr) {
        self.state().worked = Some(address);
    }

    /// Logs the use of a remembered address, once in each outage.
    pub(super) fn log_outage(&self, address: SocketAddr, error: &str) {
        if !std::mem::replace(&mut self.state().is_outage_logged, true) {
            let (host, address) = (&self.name, address.ip());
            tracing::warn!(host, %address, error, "cannot resolve the host name of a node; using its last known address");
        }
    }

    /// Begins a lookup, unless a recent one is still running. An older one may have lost its packet.
    fn begin_lookup(self: &Arc<Self>, mut state: MutexGuard<'_, HostState>) {
        let is_recent = state.began.is_some_and(|began| began.elapsed() < LOOKUP_RETRY_INTERVAL);
        if state.unanswered_since.is_some() && is_recent || state.running >= HOST_LOOKUPS_MAX {
            return;
        }
        let began = Instant::now();
        state.running += 1;
        state.began = Some(began);
        state.unanswered_since.get_or_insert(began);
        drop(state);
        let host = self.clone();
        // Nobody joins the thread: the process must be able to exit while a name server hangs.
        let thread = std::thread::Builder::new().name("ottla-lookup".to_owned());
        if let Err(error) = thread.spawn(move || host.end_lookup((host.resolver)(&host.name), began)) {
            self.end_lookup(Err(error), began);
        }
    }

    fn end_lookup(&self, result: io::Result<Vec<SocketAddr>>, began: Instant) {
        let resolution = match result {
            Ok(addresses) if addresses.is_empty() => Err("the host name has no address".to_owned()),
            Ok(addresses) => Ok(addresses),
            Err(error) => Err(error.to_string()),
        };
        let mut state = self.state();
        state.running -= 1;
        state.unanswered_since = None;
        if let Ok(addresses) = &resolution {
            state.resolved = addresses.iter().copied().take(HOST_ADDRESSES_MAX).collect();
        }
        let is_prompt = resolution.is_ok() && began.elapsed() < LOOKUP_PATIENCE;
        let ends_outage = is_prompt && std::mem::take(&mut state.is_outage_logged);
        drop(state);
        if ends_outage {
            tracing::info!(host = self.name, "the host name of a node resolves again");
        }
        self.resolutions.send_modify(|last| *last = resolution);
    }
}

/// Waits for the addresses of one host. All methods are cancel-safe.
#[derive(Clone)]
pub(super) struct Lookup {
    host: Arc<Host>,
    resolutions: watch::Receiver<Resolution>,
}

impl Lookup {
    /// The next result, however long it takes.
    pub(super) async fn next(&mut self) -> Resolution {
        loop {
            if let Some(resolution) = self.next_within(LOOKUP_PATIENCE).await {
                return resolution;
            }
        }
    }

    /// The next result, unless the name server hangs. Only the first connection of an outage waits to find that out.
    pub(super) async fn next_if_prompt(&mut self) -> Option<Resolution> {
        let waited = self.host.state().unanswered_since.map_or(Duration::ZERO, |since| since.elapsed());
        self.next_within(LOOKUP_PATIENCE.saturating_sub(waited)).await
    }

    /// Repeats the lookup until the name resolves to an address that is not one of these.
    pub(super) async fn until_moved(mut self, known: &[SocketAddr]) -> Vec<SocketAddr> {
        loop {
            // A result that arrives meanwhile ends the pause.
            drop(tokio::time::timeout(LOOKUP_PATIENCE, self.resolutions.clone().changed()).await);
            match self.next().await {
                Ok(addresses) if addresses.iter().any(|address| !known.contains(address)) => {
                    return addresses;
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    async fn next_within(&mut self, limit: Duration) -> Option<Resolution> {
        if !self.resolutions.has_changed().expect("the host has the sender") {
            self.host.begin_lookup(self.host.state());
        }
        tokio::time::timeout(limit, self.resolutions.changed()).await.ok()?.expect("the host has the sender");
        Some(self.resolutions.borrow_and_update().clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn address(last: u8) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, last], 0))
    }

    #[test]
    fn only_names_are_looked_up() {
        assert_eq!(named_host("db1:9092"), Some(("db1", 9092)));
        for other in ["127.0.0.1:9092", "[::1]:9092", "::1:9092", "db1", "db1:port"] {
            assert_eq!(named_host(other), None, "{other}");
        }
    }

    #[test]
    fn the_host_that_was_unused_for_longest_is_forgotten() {
        let book = AddressBook::new(|_| Ok(Vec::new()));
        for name in ["unused", "used"] {
            book.host(name).note_worked(address(1));
        }
        for number in 0..REMEMBERED_HOSTS_MAX {
            book.host(&format!("host-{number}"));
            book.host("used");
        }
        assert_eq!(book.hosts.lock().unwrap().len(), REMEMBERED_HOSTS_MAX);
        assert_eq!(book.host("used").remembered(), [address(1)]);
        assert_eq!(book.host("unused").remembered(), []);
    }

    #[tokio::test]
    async fn the_address_that_worked_comes_first_unless_the_name_has_moved() {
        let host = AddressBook::new(|_| Ok(vec![address(1), address(2)])).host("db1");
        host.lookup().next().await.unwrap();
        host.note_worked(address(2));
        assert_eq!(host.remembered(), [2, 1].map(address));
        host.note_worked(address(3));
        assert_eq!(host.remembered(), [1, 2, 3].map(address));
    }

    #[tokio::test]
    async fn lookups_that_hang_are_shared_and_repeated_up_to_a_limit() {
        let (release, released) = mpsc::channel::<()>();
        let released = Mutex::new(released);
        let book = AddressBook::new(move |_| {
            released.lock().unwrap().recv().unwrap_err();
            Ok(vec![address(1)])
        });
        let host = book.host("db1");
        for repeated in 1..=2 * HOST_LOOKUPS_MAX {
            for _ in 0..3 {
                assert_eq!(host.lookup().next_within(Duration::ZERO).await, None);
            }
            assert_eq!(host.state().running, repeated.min(HOST_LOOKUPS_MAX));
            host.state().began = Instant::now().checked_sub(LOOKUP_RETRY_INTERVAL);
        }
        let mut lookup = host.lookup();
        drop(release);
        assert_eq!(lookup.next().await, Ok(vec![address(1)]));
    }

    #[test]
    fn an_outage_is_logged_again_only_after_the_name_has_resolved_promptly() {
        let host = AddressBook::new(|_| Ok(Vec::new())).host("db1");
        host.log_outage(address(1), "no answer");
        host.state().running = 3;
        host.end_lookup(Err(io::Error::other("unknown")), Instant::now());
        host.end_lookup(Ok(vec![address(1)]), Instant::now().checked_sub(LOOKUP_PATIENCE).unwrap());
        assert!(host.state().is_outage_logged);
        host.end_lookup(Ok(vec![address(1)]), Instant::now() + Duration::from_secs(3600));
        assert!(!host.state().is_outage_logged);
    }
}
