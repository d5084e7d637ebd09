//! Metrics of the transactions that this broker coordinates.

use std::fmt::Error;

use ottla_process::metrics::{counter, gauge, histogram};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::{Counter, LatencyHistogram, Metrics, look};

#[derive(Debug, Default)]
pub struct TransactionMetrics {
    pub committed: Counter,
    /// For any reason.
    pub aborted: Counter,
    pub timed_out: Counter,
    pub expired_early: Counter,
    /// Time of loading one partition of `__transaction_state`.
    pub load: LatencyHistogram,
}

/// Counts over all shards at a scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionsView {
    pub ids: u64,
    /// Transactions that have begun, and whose markers are not all written.
    pub open: u64,
    /// Age of the oldest of them.
    pub oldest_ms: u64,
    pub held_bytes: u64,
    pub shards_loading: u64,
    pub shards_failed: u64,
}

pub(super) fn encode(e: &mut DescriptorEncoder, metrics: &Metrics) -> Result<(), Error> {
    let (now, counted) = (look(&metrics.transactions_view), &metrics.transactions);
    gauge(e, "transactional_ids", "Transactional ids that this broker coordinates", now.ids)?;
    gauge(
        e,
        "transactions_open",
        "Transactions that this broker coordinates and that are ongoing or wait for markers",
        now.open,
    )?;
    let help = "Age of the oldest open transaction that this broker coordinates";
    gauge(e, "transaction_oldest_open_seconds", help, now.oldest_ms / 1000)?;
    let help =
        "Memory of transactional ids and their transactions, limited by `ottla.transactions.bytes.max`";
    gauge(e, "transaction_memory_bytes", help, now.held_bytes)?;
    let help = "Transactions that this broker has ended, by `outcome` (commit, abort)";
    let mut family = e.encode_descriptor("transactions_ended", help, None, MetricType::Counter)?;
    for (outcome, count) in [("commit", &counted.committed), ("abort", &counted.aborted)] {
        family
            .encode_family(&[("outcome", outcome)])?
            .encode_counter::<NoLabelSet, _, f64>(&count.get(), None)?;
    }
    counter(
        e,
        "transactions_timed_out",
        "Aborts that a transaction's timeout has caused",
        counted.timed_out.get(),
    )?;
    let help = "Idle transactional ids that were removed before their time, because memory was short";
    counter(e, "transactional_ids_expired_early", help, counted.expired_early.get())?;
    let help = "Partitions of `__transaction_state` that are being loaded";
    gauge(e, "transaction_shards_loading", help, now.shards_loading)?;
    let help = "Partitions of `__transaction_state` that could not be loaded";
    gauge(e, "transaction_shards_failed", help, now.shards_failed)?;
    histogram(
        e,
        "transaction_load_duration",
        "Time to load one partition of `__transaction_state`",
        &counted.load,
    )
}
