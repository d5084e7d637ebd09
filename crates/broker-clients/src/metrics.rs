//! The broker's metrics. Everything is a relaxed atomic that is accessed without a lookup, so a request costs only a few additions. Names
//! and labels are created only when `/metrics` is requested.

pub mod budgets;
pub mod cluster;
pub mod disks;
pub mod docs;
pub mod exposition;
pub mod groups;
pub mod pipelines;
pub mod refusals;
pub mod registry;
pub mod relay;
pub mod selection;
pub mod share;
pub mod throttles;
pub mod tiered_reads;
pub mod tiering;
pub mod transactions;
pub mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ottla_coordinator::QuorumStatus;
use ottla_process::audit::EventQueue;
pub use ottla_process::metrics::{Counter, DirectorySpace, LatencyHistogram};
use ottla_storage::directory::Strays;
use ottla_storage::pacing::Usage;

use crate::metrics::groups::GroupsView;
use crate::metrics::transactions::{TransactionMetrics, TransactionsView};
pub use cluster::{ClusterView, ReplicationMetrics};

/// API keys 0 to 127 have a slot each; all others share the last one.
const API_SLOTS: usize = 129;
/// Error codes -1 (UNKNOWN_SERVER_ERROR) to 158.
const ERROR_SLOTS: usize = 160;

/// Metrics of one API.
#[derive(Debug, Default)]
pub struct ApiMetrics {
    /// Answered requests (with acks=0: finished ones), with the time from the arrival of the whole frame to the finished reply.
    pub latency: LatencyHistogram,
    /// Allocated at the API's first error. Index: code + 1.
    errors: OnceLock<Box<[Counter; ERROR_SLOTS]>>,
}

impl ApiMetrics {
    /// Counts one answered request.
    pub fn observe(&self, took: Duration) {
        self.latency.observe(took);
    }

    /// Counts one error code in a response (once per partition or topic); 0 is ignored.
    pub fn error(&self, code: i16) {
        if code == 0 {
            return;
        }
        let slots = self.errors.get_or_init(|| Box::new([const { Counter::new() }; ERROR_SLOTS]));
        let index = usize::try_from(code + 1).unwrap_or(0).min(ERROR_SLOTS - 1);
        slots[index].add(1);
    }

    /// (code, count) of the errors seen.
    pub fn errors(&self) -> impl Iterator<Item = (i16, u64)> {
        self.errors.get().into_iter().flat_map(|slots| {
            slots.iter().enumerate().filter_map(|(index, count)| {
                let code = i16::try_from(index).expect("few slots") - 1;
                (count.get() > 0).then(|| (code, count.get()))
            })
        })
    }
}

/// Size of one topic's logs on this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSize {
    /// The topic's name.
    pub topic: String,
    /// Number of its partitions on this broker.
    pub partitions: u64,
    /// Bytes of their segments.
    pub size_bytes: u64,
}

/// What clients have written to a topic on this broker, and read from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicTraffic {
    /// Empty for all topics beyond `METRICS_SERIES_MAX`.
    pub topic: Arc<str>,
    /// Records in, bytes in, records out, bytes out.
    pub counts: [u64; 4],
}

/// High watermark of a partition that this broker leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's number.
    pub index: i32,
    /// First offset that consumers do not see yet.
    pub high_watermark: i64,
}

/// State of the logs at a scrape.
#[derive(Clone, Debug, Default)]
pub struct LogsView {
    /// Each topic with a replica here.
    pub topics: Vec<LogSize>,
    /// Partitions that are offline because a write or a sync failed.
    pub partitions_offline: u64,
    /// Log directories that are offline.
    pub log_dirs_offline: u64,
    /// Bytes in the journals of all log directories.
    pub journal_bytes: u64,
    /// Syncs of those journals.
    pub journal_syncs: u64,
    /// Memory of the write buffers behind them.
    pub write_buffer_bytes: u64,
    /// Space in all log directories.
    pub log_dirs: Vec<DirectorySpace>,
    /// What was set aside in each online directory, with the directory's path.
    pub strays: Vec<(String, Strays)>,
    /// What uses the disk of each online directory, with the directory's path.
    pub disks: Vec<(String, Usage)>,
    /// Led partitions with committed records, at most `METRICS_SERIES_MAX`.
    pub led: Vec<LedPartition>,
    /// Number of such partitions beyond that limit.
    pub led_omitted: u64,
    /// Most records that a follower lacks in any led partition, by broker.
    pub follower_lag: BTreeMap<i32, u64>,
    /// Age of the oldest open transaction in any led partition.
    pub oldest_transaction_ms: u64,
    /// Offsets between the last stable offsets of led partitions and their high watermarks.
    pub unstable_records: u64,
}

/// State of the connections at a scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkView {
    /// Bytes read from clients.
    pub received_bytes: u64,
    /// Bytes written to clients.
    pub sent_bytes: u64,
    /// Connections open now.
    pub connections: u64,
    /// Connections admitted since the start.
    pub connections_accepted: u64,
    /// Connections closed because of a limit.
    pub connections_refused: u64,
    /// Failed accepts, for example because of missing file descriptors.
    pub accept_errors: u64,
    /// Bytes of requests that are not answered yet, and of replies that are not read.
    pub request_memory_bytes: u64,
}

/// Metrics of the log cleaner.
#[derive(Debug, Default)]
pub struct CleanerMetrics {
    /// Completed cleanings of a log.
    pub runs: Counter,
    /// Bytes of segments that were replaced by cleaned ones.
    pub cleaned_bytes: Counter,
    /// Bytes of the cleaned segments.
    pub kept_bytes: Counter,
    /// When the last cleaning ended, in ms since 1970; 0 before the first.
    pub last_run_ms: AtomicU64,
    /// Logs that cannot be cleaned.
    pub uncleanable: AtomicU64,
}

/// Source of current values, called at each scrape on a thread that may block.
type View<T> = Mutex<Option<Arc<dyn Fn() -> T + Send + Sync>>>;

/// All metrics of the process.
pub struct Metrics {
    apis: Box<[ApiMetrics; API_SLOTS]>,
    /// Time of one append (validated batch into the page cache, under the partition's lock).
    pub append: LatencyHistogram,
    /// Bytes appended to logs.
    pub appended_bytes: Counter,
    /// Batches appended to logs.
    pub appended_batches: Counter,
    /// Records appended to logs.
    pub appended_records: Counter,
    /// Produced records that did not have the schema that their topic demands.
    pub schema_invalid_records: Counter,
    /// Time of one fdatasync.
    pub fdatasync: LatencyHistogram,
    /// Bytes of records handed to consumers.
    pub fetched_bytes: Counter,
    /// Compaction of logs.
    pub cleaner: CleanerMetrics,
    /// Completed rebalances of groups.
    pub group_rebalances: Counter,
    /// Time of loading one partition of `__consumer_offsets`.
    pub group_load: LatencyHistogram,
    /// Deliveries to share groups.
    pub share: share::ShareMetrics,
    pub throttles: throttles::ThrottleMetrics,
    pub tiering: tiering::TieringMetrics,
    pub tiered_reads: tiered_reads::TieredReadMetrics,
    pub zones: zones::ZoneTraffic,
    pub relay: relay::RelayMetrics,
    pub budgets: budgets::Budgets,
    pub refusals: refusals::Refusals,
    pub registry: registry::RegistryMetrics,
    /// Errors that found no room in the memory of errors, or had to leave it early.
    pub errors_forgotten: Counter,
    /// Times that a rule of `ottla fault` has hit a request to this broker.
    pub fault_hits: Counter,
    /// Transactions that this broker coordinates.
    pub transactions: TransactionMetrics,
    /// Changes of the partitions that this broker leads.
    pub replication: ReplicationMetrics,
    network: View<NetworkView>,
    cluster: View<Option<ClusterView>>,
    logs: View<LogsView>,
    traffic: View<Vec<TopicTraffic>>,
    history_evictions: View<u64>,
    unusable_keys: View<BTreeSet<String>>,
    groups: View<GroupsView>,
    transactions_view: View<TransactionsView>,
    audit_queue: View<Option<Arc<EventQueue>>>,
    share_shards: View<share::ShardsView>,
    quorum: View<Option<QuorumStatus>>,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Metrics::new()
    }
}

impl Metrics {
    /// All zero.
    pub fn new() -> Metrics {
        Metrics {
            apis: Box::new(std::array::from_fn(|_| ApiMetrics::default())),
            append: LatencyHistogram::default(),
            appended_bytes: Counter::new(),
            appended_batches: Counter::new(),
            appended_records: Counter::new(),
            schema_invalid_records: Counter::new(),
            fdatasync: LatencyHistogram::default(),
            fetched_bytes: Counter::new(),
            errors_forgotten: Counter::new(),
            fault_hits: Counter::new(),
            cleaner: CleanerMetrics::default(),
            group_rebalances: Counter::new(),
            group_load: LatencyHistogram::default(),
            audit_queue: View::default(),
            share: share::ShareMetrics::default(),
            throttles: throttles::ThrottleMetrics::default(),
            tiering: tiering::TieringMetrics::default(),
            tiered_reads: tiered_reads::TieredReadMetrics::default(),
            zones: zones::ZoneTraffic::default(),
            relay: relay::RelayMetrics::default(),
            budgets: budgets::Budgets::default(),
            refusals: refusals::Refusals::default(),
            registry: registry::RegistryMetrics::default(),
            transactions: TransactionMetrics::default(),
            replication: ReplicationMetrics::default(),
            network: Mutex::new(None),
            cluster: Mutex::new(None),
            logs: Mutex::new(None),
            traffic: Mutex::new(None),
            history_evictions: Mutex::new(None),
            unusable_keys: Mutex::new(None),
            groups: Mutex::new(None),
            transactions_view: Mutex::new(None),
            share_shards: Mutex::new(None),
            quorum: Mutex::new(None),
        }
    }

    /// Counts one appended batch.
    pub fn appended(&self, size_bytes: usize, records: i32, took: Duration) {
        self.append.observe(took);
        self.count_appended(size_bytes, records);
    }

    /// Counts one batch of an append that is timed as a whole.
    pub fn count_appended(&self, size_bytes: usize, records: i32) {
        self.appended_bytes.add(size_bytes as u64);
        self.appended_batches.add(1);
        self.appended_records.add(u64::from(records.unsigned_abs()));
    }

    /// Metrics of an API by its wire key, accessed by index. Unknown and private keys share one slot.
    pub fn api(&self, key: i16) -> &ApiMetrics {
        let slot = usize::try_from(key).map_or(API_SLOTS - 1, |key| key.min(API_SLOTS - 1));
        &self.apis[slot]
    }

    /// All APIs in the order of their keys. `None` is the slot that the other keys share.
    pub(crate) fn apis_in_order(&self) -> impl Iterator<Item = (Option<i16>, &ApiMetrics)> {
        self.apis.iter().enumerate().map(|(slot, api)| {
            let key = i16::try_from(slot).expect("few slots");
            ((slot < API_SLOTS - 1).then_some(key), api)
        })
    }

    /// Sets the source of connection metrics.
    pub fn set_network(&self, view: impl Fn() -> NetworkView + Send + Sync + 'static) {
        *self.network.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    /// Sets the source of cluster metrics, once this broker has joined the cluster.
    pub fn set_cluster(&self, view: impl Fn() -> ClusterView + Send + Sync + 'static) {
        *self.cluster.lock().expect("no panic while it is held") = Some(Arc::new(move || Some(view())));
    }

    /// Sets the source of group metrics.
    pub fn set_groups(&self, view: impl Fn() -> GroupsView + Send + Sync + 'static) {
        *self.groups.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    /// Sets the source of the transaction coordinator's metrics.
    pub fn set_transactions(&self, view: impl Fn() -> TransactionsView + Send + Sync + 'static) {
        *self.transactions_view.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    /// Sets the source of the audit topic's metrics.
    pub fn set_audit_queue(&self, queue: Option<Arc<EventQueue>>) {
        *self.audit_queue.lock().expect("no panic while it is held") = Some(Arc::new(move || queue.clone()));
    }

    /// Sets the source of the share coordinator's metrics.
    pub fn set_share_shards(&self, view: impl Fn() -> share::ShardsView + Send + Sync + 'static) {
        *self.share_shards.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    /// Sets the source of quorum metrics, if this process is a node of the metadata quorum.
    pub fn set_quorum(&self, view: impl Fn() -> Option<QuorumStatus> + Send + Sync + 'static) {
        *self.quorum.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    /// Sets the source of the number of series that the history has evicted.
    pub fn set_history_evictions(&self, view: impl Fn() -> u64 + Send + Sync + 'static) {
        *self.history_evictions.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    /// Sets the source of the keytabs and OAuth key sets that cannot be loaded.
    pub fn set_unusable_keys(&self, view: impl Fn() -> BTreeSet<String> + Send + Sync + 'static) {
        *self.unusable_keys.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    /// Sets the source of the traffic by topic.
    pub fn set_traffic(&self, view: impl Fn() -> Vec<TopicTraffic> + Send + Sync + 'static) {
        *self.traffic.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    /// Sets the source of log metrics.
    pub fn set_logs(&self, view: impl Fn() -> LogsView + Send + Sync + 'static) {
        *self.logs.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }
}

/// The current values of a source; defaults before there is one.
fn look<T: Default>(view: &View<T>) -> T {
    // Called without the lock: a source that panics then fails one scrape, but not all later ones.
    let source = view.lock().expect("no panic while it is held").clone();
    source.map_or_else(T::default, |ask| ask())
}
