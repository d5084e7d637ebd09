//! How full each budget is. A budget reports here from its creation on, and the metrics and `ottla health` read the same list.

use std::collections::BTreeMap;
use std::fmt::Error;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_cluster::config::keys::broker;
use ottla_cluster::ownership::Owned;
use ottla_process::metrics::{gauges, signed};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

/// Names a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub name: &'static str,
    /// What raises it, if anything does.
    pub setting: Option<&'static str>,
    /// Whether clients are refused, slowed down or closed when it is full. Otherwise the broker only forgets something, and nobody is warned.
    pub refuses: bool,
}

const BY_MEMORY: Option<&str> = Some(broker::QUEUED_MAX_REQUEST_BYTES.name);
const OF_GROUPS: Option<&str> = Some(broker::OTTLA_GROUPS_BYTES_MAX.name);
const OF_TRANSACTIONS: Option<&str> = Some(broker::OTTLA_TRANSACTIONS_BYTES_MAX.name);

impl Limit {
    pub const CONNECTIONS: Self = Self::refusing("connections", Some(broker::MAX_CONNECTIONS.name));
    pub const LISTENER_CONNECTIONS: Self =
        Self::refusing("listener_connections", Some("listener.name.NAME.max.connections"));
    pub const ADDRESS_CONNECTIONS: Self =
        Self::refusing("address_connections", Some(broker::MAX_CONNECTIONS_PER_IP.name));
    pub const HANDSHAKES: Self = Self::refusing("handshakes", None);
    pub const REQUEST_BYTES: Self = Self::refusing("request_bytes", BY_MEMORY);
    pub const LOGIN_BYTES: Self = Self::refusing("login_bytes", None);
    pub const PARTITIONS: Self = Self::refusing("partitions", Some(broker::OTTLA_PARTITIONS_MAX.name));
    pub const TOPIC_SETTINGS: Self = Self::refusing("topic_settings", None);
    pub const QUOTAS: Self = Self::refusing("quotas", None);
    pub(crate) const QUOTA_BUCKETS: Self = Self::refusing("quota_buckets", None);
    pub const FETCH_SESSIONS: Self =
        Self::refusing("fetch_sessions", Some(broker::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS.name));
    pub const FETCH_SESSION_BYTES: Self = Self::refusing("fetch_session_bytes", BY_MEMORY);
    pub const WAITING_FETCHES: Self = Self::refusing("waiting_fetches", BY_MEMORY);
    pub const GROUPS: Self = Self::refusing("groups", OF_GROUPS);
    pub const GROUPS_PER_PARTITION: Self = Self::refusing("groups_per_partition", None);
    pub const SHARE_STATE: Self = Self::refusing("share_state", OF_GROUPS);
    pub const SHARE_SESSIONS: Self =
        Self::refusing("share_sessions", Some(broker::GROUP_SHARE_MAX_SHARE_SESSIONS.name));
    pub const SHARE_SESSION_BYTES: Self = Self::refusing("share_session_bytes", BY_MEMORY);
    pub const SHARE_DELIVERIES: Self = Self::refusing("share_deliveries", BY_MEMORY);
    pub const TRANSACTIONAL_IDS: Self = Self::refusing("transactional_ids", OF_TRANSACTIONS);
    pub const OPEN_TRANSACTIONS: Self = Self::refusing("open_transactions", OF_TRANSACTIONS);
    pub const REGISTRY_BODIES: Self = Self::refusing("registry_bodies", BY_MEMORY);
    pub const REGISTRY_VERSIONS: Self =
        Self::refusing("registry_versions", Some(broker::OTTLA_REGISTRY_VERSIONS_MAX.name));
    pub const REGISTRY_SUBJECTS: Self =
        Self::refusing("registry_subjects", Some(broker::OTTLA_REGISTRY_SUBJECTS_MAX.name));
    pub const REGISTRY_BYTES: Self =
        Self::refusing("registry_bytes", Some(broker::OTTLA_REGISTRY_BYTES_MAX.name));
    pub const FAULT_RULES: Self = Self::refusing("fault_rules", None);
    pub const AUDIT_QUEUE: Self = Self::forgetting("audit_queue", None);
    pub const REMOTE_READS: Self = Self::forgetting("remote_reads", BY_MEMORY);
    pub const PRODUCERS: Self = Self::forgetting("idempotent_producers", None);
    pub(crate) const OBSERVED_OPEN: Self = Self::forgetting("observed_open_connections", BY_MEMORY);
    pub(crate) const OBSERVED_CLOSED: Self = Self::forgetting("observed_closed_connections", BY_MEMORY);
    pub(crate) const HISTORY: Self = Self::forgetting("history", Some(broker::OTTLA_HISTORY_BYTES_MAX.name));
    pub(crate) const REMEMBERED_ERRORS: Self = Self::forgetting("remembered_errors", None);
    pub(crate) const REMEMBERED_WRITERS: Self = Self::forgetting("remembered_writers", None);

    const fn refusing(name: &'static str, setting: Option<&'static str>) -> Self {
        Self { name, setting, refuses: true }
    }

    const fn forgetting(name: &'static str, setting: Option<&'static str>) -> Self {
        Self { name, setting, refuses: false }
    }
}

/// How full a budget is.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Level {
    pub used: u64,
    /// 0 if there is none, or if the budget is switched off.
    pub limit: u64,
    /// From 0 to 1, at which the client that holds most is refused. By the rules of sharing, that is often well below the limit.
    pub fullness: f64,
}

impl Level {
    /// Of a budget that refuses nobody below its limit.
    pub fn of(used: u64, limit: u64) -> Self {
        Self { used, limit, fullness: 0.0 }.at_least(used as f64 / limit as f64)
    }

    /// Of a budget that keeps room beside its largest owner.
    pub fn of_owners(owned: Owned, limit: usize) -> Self {
        Self::of(owned.sum as u64, limit as u64).at_least(owned.with_reserve() as f64 / limit as f64)
    }

    pub(crate) fn at_least(self, fullness: f64) -> Self {
        if self.limit == 0 { self } else { Self { fullness: self.fullness.max(fullness).min(1.0), ..self } }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BudgetView {
    pub kind: Limit,
    pub level: Level,
}

type Source = (Limit, Arc<dyn Fn() -> Level + Send + Sync>);

/// All budgets of the broker, by name. The lock is a leaf.
#[derive(Default)]
pub struct Budgets(Mutex<BTreeMap<&'static str, Source>>);

impl Budgets {
    /// `level` must not hold the metrics, and may only take locks that are held briefly.
    pub fn watch(&self, kind: Limit, level: impl Fn() -> Level + Send + Sync + 'static) {
        self.lock().insert(kind.name, (kind, Arc::new(level)));
    }

    /// Like [`Budgets::watch`], for as long as somebody else holds `part`.
    pub fn watch_part<T: Send + Sync + 'static>(
        &self,
        kind: Limit,
        part: &Arc<T>,
        level: impl Fn(&T) -> Level + Send + Sync + 'static,
    ) {
        let part = Arc::downgrade(part);
        self.watch(kind, move || part.upgrade().map(|part| level(&part)).unwrap_or_default());
    }

    /// In the order of their names.
    pub fn list(&self) -> Vec<BudgetView> {
        let sources: Vec<Source> = self.lock().values().cloned().collect();
        sources.into_iter().map(|(kind, level)| BudgetView { kind, level: level() }).collect()
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let all = self.list();
        let help = "How full a `budget` is, from 0 to 1, at which its largest client gets no more; with the `setting` that raises it, and \
                    what it does `when_full` (refuses, forgets)";
        let mut family = e.encode_descriptor("budget_fullness_ratio", help, None, MetricType::Gauge)?;
        for BudgetView { kind, level } in &all {
            let labels = [
                ("budget", kind.name),
                ("setting", kind.setting.unwrap_or_default()),
                ("when_full", if kind.refuses { "refuses" } else { "forgets" }),
            ];
            family.encode_family(&labels)?.encode_gauge(&level.fullness)?;
        }
        let series =
            |of: fn(&Level) -> u64| all.iter().map(move |one| (one.kind.name, signed(of(&one.level))));
        let help = "What all clients together hold of a `budget`, in bytes or as a count";
        gauges(e, "budget_used", help, "budget", series(|level| level.used))?;
        let help =
            "What all clients together may hold of a `budget`; 0 if it has no limit, or is switched off";
        gauges(e, "budget_limit", help, "budget", series(|level| level.limit))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Source>> {
        self.0.lock().expect("no code panics while it holds the budgets")
    }
}
