//! The transactional ids that this broker coordinates: one shard for each partition of `__transaction_state` that it leads. The decisions
//! are made by `ottla_cluster::transactions`; this module has their memory, log lines and metrics, and passes requests and markers on.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::{GuardedClock, now_ms};
use ottla_broker_clients::limits::REFUSAL_LINES_MAX;
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::metrics::budgets::{Level, Limit};
use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_broker_clients::metrics::transactions::TransactionsView;
use ottla_broker_node::config::transactions::TransactionsConfig;
use ottla_broker_replicas::disks::logs::Logs;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::machine::Client;
use ottla_cluster::topic_name::TRANSACTIONS_TOPIC;
use ottla_cluster::transactions::{
    Event, MarkerAttempt, MemoryPart, Reply, Request, TransactionMemory, TransactionShard, TransactionView,
};
use ottla_drivers::shard::Stage;
use ottla_drivers::transactions::{check_partitions, state_topic};
pub use ottla_drivers::transactions::{exists, partition_in};
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::records::Compression;
use ottla_transport::server::LogGate;
use tokio::sync::mpsc;

use super::shard::Shard;
use super::{Host, Shards, answered_within};
use crate::handler_response::HandlerResponse;
use crate::limits::{
    EARLY_EXPIRY_IDS_MAX, SUMMARIES_AT_ONCE_MAX, TRANSACTION_LINES_MAX, TRANSACTION_STORE_WAIT_MAX,
};
use crate::transactions::durations::UsualDurations;

pub type Transactions = Shards<TransactionHost>;

/// State that the transactional ids of all shards share.
pub struct TransactionHost {
    config: TransactionsConfig,
    metrics: Arc<Metrics>,
    memory: Arc<TransactionMemory>,
    /// No other lock is taken while this one is held.
    durations: Mutex<UsualDurations>,
    clock: Arc<GuardedClock>,
    /// The machines limit its length: each has a bounded number of markers in flight.
    markers: mpsc::UnboundedSender<MarkerAttempt>,
    /// Limits log lines about timeouts.
    timeout_lines: Mutex<LogGate>,
    /// Limits log lines about markers that cannot be written, separately so that timeouts do not suppress them.
    overdue_lines: Mutex<LogGate>,
    expiry_lines: Mutex<LogGate>,
}

impl Host for TransactionHost {
    type Machine = TransactionShard;
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;

    fn machine(&self, epoch: LeaderEpoch) -> TransactionShard {
        TransactionShard::new(self.config.machine.clone(), epoch.0)
            .within(self.memory.clone())
            .with_known_time(self.clock.read().knows_ages(self.config.machine.id_expiration_ms))
    }

    fn tell(&self, _: &Arc<Partition>, event: &Event, _: Option<&Client>) {
        let counted = &self.metrics.transactions;
        let open = |gate: &Mutex<LogGate>| {
            let open = gate.lock().expect("no code panics while it holds the gate").open(Instant::now());
            open.map(|held_back| (held_back > 0).then_some(held_back))
        };
        match event {
            // Without a receiver the broker is stopping, and the next coordinator writes the markers.
            Event::WriteMarkers(attempt) => drop(self.markers.send(attempt.clone())),
            Event::Ended { transactional_id, is_commit: true, duration_ms } => {
                counted.committed.add(1);
                let mut durations = self.durations.lock().expect("no code panics while it holds the lock");
                durations.note_commit(transactional_id, *duration_ms, Instant::now());
            }
            Event::Ended { is_commit: false, .. } => counted.aborted.add(1),
            Event::TimedOut { .. } => {
                counted.timed_out.add(1);
                if let Some(held_back) = open(&self.timeout_lines) {
                    tracing::info!(held_back, "{event}");
                }
            }
            Event::NoRoom { part, .. } => {
                let budget = match part {
                    MemoryPart::Ids => BudgetKind::TransactionalIds,
                    MemoryPart::OpenTransactions => BudgetKind::OpenTransactions,
                };
                self.metrics.refusals.note(budget, None, event);
            }
            Event::ExpiredEarly { .. } => {
                counted.expired_early.add(1);
                if let Some(held_back) = open(&self.expiry_lines) {
                    tracing::warn!(held_back, "{event}");
                }
            }
            Event::MarkersOverdue { .. } => {
                if let Some(held_back) = open(&self.overdue_lines) {
                    tracing::warn!(held_back, "{event}");
                }
            }
        }
    }

    fn loaded(&self, partition: &Partition, machine: &TransactionShard, records: u64, took: Duration) {
        self.metrics.transactions.load.observe(took);
        let (partition, counts) = (partition.key().index, machine.counts());
        tracing::info!(
            partition,
            ids = counts.ids,
            open = counts.open,
            records,
            ?took,
            "transactions are loaded"
        );
    }

    fn not_loaded(&self, partition: &Partition, error: &dyn Error) {
        tracing::error!(
            partition = %partition.key(),
            %error,
            "the transactional ids of this partition are unavailable, and their transactions stay open: its log cannot be loaded. It is loaded again when it has been repaired from another replica; if none has the records, see docs/repair/damaged-log.md"
        );
    }
}

impl Transactions {
    /// See [`Shards::of`]. Also returns the markers that the shards want written.
    pub fn new(
        config: TransactionsConfig,
        logs: Arc<Logs>,
        metrics: Arc<Metrics>,
    ) -> (Self, mpsc::UnboundedReceiver<MarkerAttempt>) {
        let (markers, attempts) = mpsc::unbounded_channel();
        let (memory, load_buffer_bytes) =
            (TransactionMemory::new(config.bytes_max), config.load_buffer_bytes);
        for (kind, part) in [
            (Limit::TRANSACTIONAL_IDS, MemoryPart::Ids),
            (Limit::OPEN_TRANSACTIONS, MemoryPart::OpenTransactions),
        ] {
            metrics.budgets.watch_part(kind, &memory, move |memory| {
                let (owned, most) = memory.owned(part);
                Level::of_owners(owned, most)
            });
        }
        let gate = || Mutex::new(LogGate::new(TRANSACTION_LINES_MAX));
        let host = TransactionHost {
            config,
            metrics,
            memory,
            clock: logs.clock.clone(),
            durations: Mutex::default(),
            markers,
            timeout_lines: gate(),
            overdue_lines: gate(),
            expiry_lines: Mutex::new(LogGate::new(REFUSAL_LINES_MAX)),
        };
        (Self::of(host, Compression::None, load_buffer_bytes, logs), attempts)
    }

    /// How long the transactions of this id's producer usually take; `None` if it has committed none here.
    pub fn usual_duration_ms(&self, transactional_id: &str) -> Option<i32> {
        self.context
            .host
            .durations
            .lock()
            .expect("no code panics while it holds the lock")
            .get_ms(transactional_id)
    }

    /// Counts the ids and transactions of all shards.
    #[must_use]
    pub fn view(&self) -> TransactionsView {
        let (held_bytes, now_ms) = (self.context.host.memory.held_bytes() as u64, now_ms());
        let mut view = TransactionsView { held_bytes, ..TransactionsView::default() };
        for shard in self.all() {
            let Ok(counts) = shard.read(TransactionShard::counts) else {
                let stage = shard.stage();
                view.shards_loading += u64::from(stage == Stage::Loading);
                view.shards_failed += u64::from(stage == Stage::Failed);
                continue;
            };
            view.ids += counts.ids as u64;
            view.open += counts.open as u64;
            let age_ms = counts.oldest_open_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
            view.oldest_ms = view.oldest_ms.max(u64::try_from(age_ms).unwrap_or(0));
        }
        view
    }

    /// The shard that has the transactional id.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while there is no `__transaction_state`, NOT_COORDINATOR if another broker leads the id's partition.
    pub fn shard_of(
        &self,
        image: &MetadataImage,
        transactional_id: &str,
    ) -> Result<Arc<Shard<TransactionHost>>, ErrorCode> {
        let topic = state_topic(image).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        self.get(partition_in(topic, transactional_id)).ok_or(ErrorCode::NotCoordinator)
    }

    /// Has the longest idle ids of the clients that have most removed, if memory is short.
    pub fn expire_early(&self) {
        let (surplus, shards) = (self.context.host.memory.surplus_ids(), self.all());
        for (owner, count) in surplus {
            // The earliest of the shards' times: then no shard has more than its part, and no older id stays in another.
            let each = count.div_ceil(shards.len().max(1)).min(EARLY_EXPIRY_IDS_MAX);
            let times =
                shards.iter().filter_map(|shard| shard.read(|it| it.idle_since_ms(&owner, each)).ok()?);
            let since_ms = times.min().unwrap_or(i64::MAX);
            for shard in &shards {
                shard.schedule(|machine| machine.expire_early(&owner, since_ms));
            }
        }
    }

    /// Sends a request to the shard of its id, which answers within [`TRANSACTION_STORE_WAIT_MAX`].
    pub fn ask(&self, image: &MetadataImage, request: Request) -> HandlerResponse<Reply> {
        let shard = match self.shard_of(image, request.transactional_id()) {
            Ok(shard) => shard,
            Err(code) => return HandlerResponse::Now(Reply::Refused(code)),
        };
        if let Err(code) = check_partitions(image, &request) {
            return HandlerResponse::Now(Reply::Refused(code));
        }
        let reply = answered_within(TRANSACTION_STORE_WAIT_MAX, shard.ask(&Client::default(), request));
        reply.map(|reply| reply.unwrap_or_else(Reply::Refused))
    }
}

impl Shard<TransactionHost> {
    /// Visits all transactional ids, some of them at a time, so that requests need not wait for the rest. Blocks.
    ///
    /// # Errors
    /// See [`Shard::read`]; some ids may have been visited.
    pub fn for_each_transaction(&self, mut look: impl FnMut(&TransactionView<'_>)) -> Result<(), ErrorCode> {
        self.read_in_steps(|machine, after| {
            let some: Vec<_> = machine.list(after).take(SUMMARIES_AT_ONCE_MAX).collect();
            some.iter().for_each(&mut look);
            // If there are fewer, they were the last.
            some.get(SUMMARIES_AT_ONCE_MAX - 1).map(|view| view.transactional_id.clone())
        })
    }
}

/// Panics: a state machine that answers one request with the reply to another is broken.
pub fn unexpected_reply(reply: &Reply) -> ! {
    panic!("a request of another kind is answered with {reply:?}")
}
