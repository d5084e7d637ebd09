//! Information about one connection.

use super::ClientKey;
use super::memory::MemoryBudget;
use crate::limits::PIPELINING_REMEMBERED_REQUESTS;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// One connection, as a service sees it.
#[derive(Debug)]
pub struct ConnectionInfo {
    id: u64,
    peer: SocketAddr,
    local: SocketAddr,
    listener: Arc<str>,
    connected_at: SystemTime,
    principal: OnceLock<Arc<str>>,
    /// A leaf.
    groups: Mutex<Arc<[String]>>,
    groups_set_ms: AtomicU64,
    /// A leaf.
    unmapped_name: Mutex<Option<Arc<str>>>,
    client_id: OnceLock<Box<str>>,
    is_stored_user: AtomicBool,
    is_over: AtomicBool,
    is_one_way: AtomicBool,
    frame_bytes_max: AtomicUsize,
    /// For how many more requests the client counts as one that pipelines.
    pipelining_left: AtomicUsize,
    accepted: Instant,
    /// Milliseconds after `accepted` at which the connection is closed; `u64::MAX` for never.
    login_ms_max: AtomicU64,
    /// Microseconds after `accepted` until which no request is read; 0 if the connection is not muted.
    muted_until_us: AtomicU64,
    memory: OnceLock<Arc<MemoryBudget>>,
    forwarded: OnceLock<Arc<ConnectionInfo>>,
    forwarder: Option<i32>,
}

/// Set in the id of a forwarded connection, whose other bits are the id of the connection that carries it.
const FORWARDED_BIT: u64 = 1 << 63;

impl ConnectionInfo {
    /// Describes a connection; public for the tests of services.
    pub fn new(id: u64, peer: SocketAddr, local: SocketAddr, listener: Arc<str>) -> ConnectionInfo {
        ConnectionInfo {
            id,
            peer,
            local,
            listener,
            connected_at: SystemTime::now(),
            principal: OnceLock::new(),
            groups: Mutex::default(),
            unmapped_name: Mutex::default(),
            groups_set_ms: AtomicU64::new(0),
            client_id: OnceLock::new(),
            is_stored_user: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            is_one_way: AtomicBool::new(false),
            frame_bytes_max: AtomicUsize::new(usize::MAX),
            pipelining_left: AtomicUsize::new(0),
            accepted: Instant::now(),
            login_ms_max: AtomicU64::new(u64::MAX),
            muted_until_us: AtomicU64::new(0),
            memory: OnceLock::new(),
            forwarded: OnceLock::new(),
            forwarder: None,
        }
    }

    /// Makes this connection carry the requests of a client that is connected to the node `forwarder`, from `peer` and on `listener`.
    /// Returns the description of that client's connection, which never counts as a node's. Only the first call has an effect.
    pub fn forward_for(&self, forwarder: i32, peer: SocketAddr, listener: &str) -> &Arc<ConnectionInfo> {
        self.forwarded.get_or_init(|| {
            let client = ConnectionInfo::new(self.id | FORWARDED_BIT, peer, self.local, listener.into());
            client.set_stored_user();
            Arc::new(ConnectionInfo { forwarder: Some(forwarder), ..client })
        })
    }

    /// The result of [`ConnectionInfo::forward_for`], if that was called.
    #[inline]
    pub fn forwarded(&self) -> Option<&Arc<ConnectionInfo>> {
        self.forwarded.get()
    }

    /// The node that forwards this client's requests; `None` if the client is connected here.
    #[inline]
    pub fn forwarder(&self) -> Option<i32> {
        self.forwarder
    }

    /// Unique among the connections of a server since its start, ascending from 1.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The client's address.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// The address that the client has connected to.
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// Name of the listener that accepted it.
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// When it was accepted.
    pub fn connected_at(&self) -> SystemTime {
        self.connected_at
    }

    /// When it was accepted, by the monotonic clock.
    #[inline]
    pub fn accepted(&self) -> Instant {
        self.accepted
    }

    /// Whether the client has lately sent a request before it had the response to the previous one.
    pub fn is_pipelining(&self) -> bool {
        self.pipelining_left.load(Ordering::Relaxed) > 0
    }

    /// Called by the connection's task before it passes a request to the service.
    pub(crate) fn note_request(&self, is_pipelined: bool) {
        let left = self.pipelining_left.load(Ordering::Relaxed).saturating_sub(1);
        let left = if is_pipelined { PIPELINING_REMEMBERED_REQUESTS } else { left };
        self.pipelining_left.store(left, Ordering::Relaxed);
    }

    /// Limits the size of the next frames, below the server's own limit; `None` removes the limit. While there is one, the client
    /// counts as unauthenticated: its requests share a small memory budget with those of other such clients.
    pub fn limit_frames(&self, bytes_max: Option<usize>) {
        // A thread that sees that there is no limit any more also sees the principal.
        self.frame_bytes_max.store(bytes_max.unwrap_or(usize::MAX), Ordering::Release);
    }

    pub(crate) fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max.load(Ordering::Acquire)
    }

    /// Has the connection closed when this much time has passed since it was accepted; `None` removes that limit, once the client has
    /// logged in. Until then the client gets one reply at a time, and may be closed in favour of others when the server is full.
    pub fn limit_login(&self, within: Option<Duration>) {
        let ms = within.map_or(u64::MAX, |within| u64::try_from(within.as_millis()).unwrap_or(u64::MAX));
        self.login_ms_max.store(ms, Ordering::Relaxed);
    }

    /// How long after it was accepted the client must have logged in; `None` if it need not, or has.
    pub fn login_max(&self) -> Option<Duration> {
        let ms_max = self.login_ms_max.load(Ordering::Relaxed);
        (ms_max < u64::MAX).then(|| Duration::from_millis(ms_max))
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.login_max().is_some_and(|max| self.accepted.elapsed() > max)
    }

    /// Has no request read for this long from now on, also none that has arrived already (KIP-219). Replies are still sent. A mute that
    /// ends later stays.
    pub fn mute(&self, time: Duration) {
        let until_us = self.accepted.elapsed().saturating_add(time).as_micros();
        self.muted_until_us.fetch_max(u64::try_from(until_us).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// How much longer no request is read.
    pub fn muted_for(&self) -> Duration {
        match self.muted_until_us.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            until_us => Duration::from_micros(until_us).saturating_sub(self.accepted.elapsed()),
        }
    }

    /// Reads no clock, so it stays true until [`ConnectionInfo::unmute_if_due`].
    pub(crate) fn is_muted(&self) -> bool {
        self.muted_until_us.load(Ordering::Relaxed) != 0
    }

    /// Returns whether the mute has ended.
    pub(crate) fn unmute_if_due(&self) -> bool {
        let due = |until_us| (Duration::from_micros(until_us) <= self.accepted.elapsed()).then_some(0);
        self.muted_until_us.try_update(Ordering::Relaxed, Ordering::Relaxed, due).is_ok()
    }

    /// Makes a mute due now. Returns whether there is one.
    pub(crate) fn cut_mute_short(&self) -> bool {
        self.muted_until_us.fetch_min(1, Ordering::Relaxed) != 0
    }

    /// How long ago it was accepted.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.accepted)
    }

    /// The identity that the client has proven, if it has.
    pub fn principal(&self) -> Option<&str> {
        self.principal.get().map(|principal| &**principal)
    }

    /// The Kerberos principal, or the subject of the certificate or token, in the latest authentication. That
    /// authentication may have failed, so the name is only for the audit trail.
    pub fn unmapped_name(&self) -> Option<Arc<str>> {
        self.unmapped_name.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces [`ConnectionInfo::unmapped_name`].
    pub fn set_unmapped_name(&self, name: Option<&str>) {
        *self.unmapped_name.lock().unwrap_or_else(PoisonError::into_inner) = name.map(Arc::from);
    }

    /// The principals of the user's groups, as of the latest authentication.
    pub fn groups(&self) -> Arc<[String]> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// When the groups were last set, in milliseconds since 1970, and higher each time; 0 before that. A cache of permissions has to read
    /// this before it reads the groups.
    pub fn groups_set_ms(&self) -> u64 {
        self.groups_set_ms.load(Ordering::Acquire)
    }

    /// Replaces [`ConnectionInfo::groups`].
    pub fn set_groups(&self, groups: Arc<[String]>) {
        *self.groups.lock().unwrap_or_else(PoisonError::into_inner) = groups;
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        self.groups_set_ms.store(now_ms.max(self.groups_set_ms() + 1), Ordering::Release);
    }

    /// What the client has first called itself; empty before that.
    pub fn client_id(&self) -> &str {
        self.client_id.get().map_or("", |client_id| client_id)
    }

    /// Sets [`ConnectionInfo::client_id`]. Only the first id that is not empty counts, since Java's admin client sends none while it
    /// authenticates. Returns whether the connection has this id now.
    pub fn set_client_id(&self, client_id: &str) -> bool {
        if client_id.is_empty() {
            return self.client_id.get().is_none();
        }
        **self.client_id.get_or_init(|| client_id.into()) == *client_id
    }

    /// The client in whose name the connection takes whatever clients share. Allocates nothing.
    pub fn client(&self) -> ClientKey {
        self.principal.get().cloned().map_or_else(|| ClientKey::at(self.peer.ip()), ClientKey::User)
    }

    /// Sets the identity that the client has proven. Only the first call has an effect; returns whether this was it.
    pub fn set_principal(&self, principal: String) -> bool {
        self.principal.set(principal.into()).is_ok()
    }

    /// Whether the client has proven its identity by a password that is stored in the cluster, not in the server's configuration,
    /// or by a certificate of an authority that is stored there.
    pub fn is_stored_user(&self) -> bool {
        self.is_stored_user.load(Ordering::Relaxed)
    }

    /// Sets what [`ConnectionInfo::is_stored_user`] returns to true.
    pub fn set_stored_user(&self) {
        self.is_stored_user.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_memory(&self, memory: &Arc<MemoryBudget>) {
        self.memory.get_or_init(|| memory.clone());
    }

    /// Whether memory for requests and replies is so short that clients which leave replies unread, or requests unfinished, are
    /// closed. A service should postpone large replies until that has helped.
    pub fn is_memory_short(&self) -> bool {
        self.memory.get().is_some_and(|memory| memory.is_short())
    }

    /// Records that the client expects no reply to a request whose [`Answer::None`](super::Answer::None) comes later.
    pub fn set_one_way(&self) {
        self.is_one_way.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_one_way(&self) -> bool {
        self.is_one_way.load(Ordering::Relaxed)
    }

    /// Whether the connection has ended. The service is notified just after that. A request that another thread handles may be
    /// still in progress then.
    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Records that the connection has ended.
    pub fn set_over(&self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.forwarded().inspect(|client| client.set_over());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_client_id_that_is_not_empty_is_kept() {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let connection = ConnectionInfo::new(1, address, address, "TEST".into());
        assert_eq!(
            ["", "admin", "", "other"].map(|id| connection.set_client_id(id)),
            [true, true, false, false]
        );
        assert_eq!(connection.client_id(), "admin");
    }
}
