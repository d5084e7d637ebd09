//! Holds clients to their quotas. A request is served and charged; a client that is in debt then is told so, and its connection is not read
//! until the debt of that moment is paid (KIP-219). So the connections that share a quota take turns, and together keep its rate.
//! Those pauses add up, which consumers need not suffer: theirs are short, and records are withheld from them instead.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use ottla_broker_node::config::quotas::QuotasConfig;
use ottla_cluster::quotas::{ClientQuotas, QuotaKind};
use ottla_protocol::wire::Str;
use ottla_transport::server::ConnectionInfo;
use ottla_transport::token_bucket::Rate;

use super::quota_buckets::{BucketKey, QuotaBuckets, Terms};
use crate::limits::{FETCH_QUOTA_PAUSE_MAX, QUOTA_BUCKETS_BYTES_MAX};
use crate::metrics::Metrics;
use crate::metrics::refusals::BudgetKind;

/// The quotas of users and client ids, and their usage at this broker.
pub struct Quotas {
    /// Whether `current` has any. Nothing else is touched by requests while it has none.
    is_any: AtomicBool,
    /// Held from a charge to its mute, so that no mute by an old quota follows a change. Locked before `buckets`.
    current: RwLock<Arc<ClientQuotas>>,
    buckets: Mutex<QuotaBuckets>,
    config: QuotasConfig,
    metrics: Arc<Metrics>,
}

/// Charges what one request uses to its client.
pub struct Meter {
    quotas: Arc<Quotas>,
    connection: Arc<ConnectionInfo>,
    user: Str,
    client_id: Str,
    /// The first quota that has muted the connection during this request.
    muted_by: OnceLock<QuotaKind>,
    /// By how many microseconds this request has prolonged the connection's mute.
    muted_us: AtomicU64,
}

impl Quotas {
    pub fn new(config: QuotasConfig, current: &Arc<ClientQuotas>, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            is_any: AtomicBool::new(current.has_client_quotas()),
            current: RwLock::new(current.clone()),
            buckets: Mutex::new(QuotaBuckets::new(QUOTA_BUCKETS_BYTES_MAX, metrics.clone())),
            config,
            metrics,
        })
    }

    /// Takes over the quotas of new metadata. Returns true if they have changed: mutes may be too long then.
    pub fn update(&self, new: &Arc<ClientQuotas>) -> bool {
        if Arc::ptr_eq(&self.current(), new) {
            return false;
        }
        let mut current = self.current.write().expect("no code panics while it holds the quotas");
        *current = new.clone();
        self.is_any.store(new.has_client_quotas(), Ordering::Relaxed);
        self.buckets().clear_overflow();
        true
    }

    /// The meter for a request that takes time and may use `kind`; `None` if its client has a quota for neither, or has yet to log in.
    pub fn meter(
        self: &Arc<Self>,
        connection: &Arc<ConnectionInfo>,
        client_id: Option<&str>,
        kind: QuotaKind,
    ) -> Option<Arc<Meter>> {
        if !self.is_any.load(Ordering::Relaxed) || connection.login_max().is_some() {
            return None;
        }
        let user =
            connection.principal().map_or("ANONYMOUS", |name| name.strip_prefix("User:").unwrap_or(name));
        let (client_id, current) = (client_id.unwrap_or_default(), self.current());
        current
            .resolve(kind, user, client_id)
            .or_else(|| current.resolve(QuotaKind::Request, user, client_id))?;
        let (user, client_id) = (user.into(), client_id.into());
        let (quotas, connection) = (self.clone(), connection.clone());
        Some(Arc::new(Meter {
            quotas,
            connection,
            user,
            client_id,
            muted_by: OnceLock::new(),
            muted_us: AtomicU64::new(0),
        }))
    }

    /// Forgets idle clients.
    pub fn sweep(&self) {
        self.buckets().sweep(Instant::now());
    }

    fn terms(&self, kind: QuotaKind, value: f64) -> Terms {
        let QuotasConfig { window, burst, mutations_burst, .. } = self.config;
        let (per_second, burst, pause_max) = match kind {
            QuotaKind::Produce | QuotaKind::Fetch => (value, burst, Duration::MAX),
            // As in Kafka: a stalled thread must not cost a member its heartbeats, nor a low quota lock out administrators.
            QuotaKind::Request => (value / 100.0, burst, window),
            QuotaKind::ControllerMutation => (value, mutations_burst, Duration::MAX),
        };
        Terms { rate: Rate { per_second, burst }, pause_max }
    }

    fn current(&self) -> RwLockReadGuard<'_, Arc<ClientQuotas>> {
        self.current.read().expect("no code panics while it holds the quotas")
    }

    fn buckets(&self) -> MutexGuard<'_, QuotaBuckets> {
        self.buckets.lock().expect("no code panics while it holds the buckets")
    }
}

impl Meter {
    /// Counts bytes, seconds or partitions; a negative amount is given back. Returns whether the client is in debt.
    pub fn charge(&self, kind: QuotaKind, amount: f64) -> bool {
        !self.take(&self.quotas.current(), kind, amount).is_zero()
    }

    /// [`Meter::charge`], and mutes the connection if the client is in debt.
    pub fn throttle(&self, kind: QuotaKind, amount: f64) {
        let current = self.quotas.current();
        let pause_max = if kind == QuotaKind::Fetch { FETCH_QUOTA_PAUSE_MAX } else { Duration::MAX };
        let pause = self.take(&current, kind, amount).min(pause_max);
        if !pause.is_zero() {
            let added_us = pause.saturating_sub(self.connection.muted_for()).as_micros();
            self.muted_us.fetch_add(added_us.try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
            self.connection.mute(pause);
            self.muted_by.get_or_init(|| kind);
            self.quotas.metrics.throttles.count(kind, pause);
        }
    }

    /// The throttle time for a response that is sent now: what is left of the mute.
    pub fn throttle_time_ms(&self) -> i32 {
        i32::try_from(self.connection.muted_for().as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
    }

    /// By how much this request has prolonged the mute since the last call.
    pub fn take_muted(&self) -> Duration {
        Duration::from_micros(self.muted_us.swap(0, Ordering::Relaxed))
    }

    /// The connection and the quota, if this request has had it muted.
    pub fn muted(&self) -> Option<(&ConnectionInfo, QuotaKind)> {
        self.muted_by.get().map(|kind| (&*self.connection, *kind))
    }

    /// Whether the quota that has muted the connection is shared with strangers, for lack of memory.
    pub fn lacks_bucket(&self) -> bool {
        let bucket = self.muted_by.get().and_then(|kind| self.bucket(&self.quotas.current(), *kind));
        self.quotas.metrics.refusals.count(BudgetKind::QuotaBuckets) > 0
            && bucket.is_some_and(|(key, _)| !self.quotas.buckets().has(&key))
    }

    pub fn has_quota(&self, kind: QuotaKind) -> bool {
        self.quotas.current().resolve(kind, &self.user, &self.client_id).is_some()
    }

    /// How many of the `asked` bytes a fetch may return now, though a first batch is returned whatever its size. `None` if it may return
    /// no records.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is positive, and the cast saturates"
    )]
    pub fn fetch_bytes_max(&self, asked: usize) -> Option<usize> {
        let Some((key, terms)) = self.bucket(&self.quotas.current(), QuotaKind::Fetch) else {
            return Some(asked);
        };
        let (client, id) = (self.connection.client(), self.connection.id());
        let allowed = self.quotas.buckets().fetch_allowance(key, &client, id, terms, Instant::now());
        (allowed > 0.0).then(|| asked.min(allowed.ceil() as usize))
    }

    /// Records are withheld from this fetch: its connection waits for its turn.
    pub fn withhold(&self) {
        if let Some((key, _)) = self.bucket(&self.quotas.current(), QuotaKind::Fetch) {
            self.quotas.buckets().wait_in_line(&key, self.connection.id(), Instant::now());
        }
    }

    /// Charges the records of a response, and mutes the connection if the client is in debt.
    pub fn charge_fetched(&self, bytes: usize) {
        self.throttle(QuotaKind::Fetch, bytes as f64);
        if bytes > 0
            && let Some((key, _)) = self.bucket(&self.quotas.current(), QuotaKind::Fetch)
        {
            self.quotas.buckets().leave_line(&key, self.connection.id());
        }
    }

    fn take(&self, current: &ClientQuotas, kind: QuotaKind, amount: f64) -> Duration {
        let Some((key, terms)) = self.bucket(current, kind) else { return Duration::ZERO };
        let client = self.connection.client();
        self.quotas.buckets().take(key, &client, amount, terms, Instant::now())
    }

    /// Where and how the client's usage is counted; `None` if it has no such quota.
    fn bucket(&self, current: &ClientQuotas, kind: QuotaKind) -> Option<(BucketKey, Terms)> {
        let quota = current.resolve(kind, &self.user, &self.client_id)?;
        let key = BucketKey {
            kind,
            user: quota.by_user.then(|| self.user.clone()),
            client_id: quota.by_client_id.then(|| self.client_id.clone()),
        };
        Some((key, self.quotas.terms(kind, quota.value)))
    }
}
