//! Metrics of the transactions that this broker coordinates.

use std::fmt::Error;

use ottla_process::metrics::{counter, gauge, histogram};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::{Counter, LatencyHistogram, Metrics, look};

#[derive(Debug, Default)]
pub(crate) struct TransactionMetrics {
    pub committed: Counter,
    /// For any reason.
    pub aborted: Counter,
    pub timed_out: Counter,
    /// Time of loading one partition of `__transaction_state`.
    pub load: LatencyHistogram,
}

/// Counts over all shards at a scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransactionsView {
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
        "Transactions that this broker coordinates and that have not ended",
        now.open,
    )?;
    let help = "Age of the oldest open transaction that this broker coordinates";
    gauge(e, "transaction_oldest_open_seconds", help, now.oldest_ms / 1000)?;
    let help = "Bytes of transactional ids and their transactions";
    gauge(e, "transaction_memory_bytes", help, now.held_bytes)?;
    let help = "Transactions that have ended, by outcome";
    let mut family = e.encode_descriptor("transactions_ended", help, None, MetricType::Counter)?;
    for (outcome, count) in [("commit", &counted.committed), ("abort", &counted.aborted)] {
        family
            .encode_family(&[("outcome", outcome)])?
            .encode_counter::<NoLabelSet, _, f64>(&count.get(), None)?;
    }
    counter(
        e,
        "transactions_timed_out",
        "Transactions that were aborted after their timeout",
        counted.timed_out.get(),
    )?;
    let help = "Partitions of the transactions' topic that are being loaded";
    gauge(e, "transaction_shards_loading", help, now.shards_loading)?;
    let help = "Partitions of the transactions' topic that could not be loaded";
    gauge(e, "transaction_shards_failed", help, now.shards_failed)?;
    histogram(
        e,
        "transaction_load_duration",
        "Loading one partition of the transactions' topic",
        &counted.load,
    )
}
