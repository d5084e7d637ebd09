//! Metrics of the records that this broker delivers to share groups, and of the state that it stores for them.

use std::fmt::Error;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_cluster::share::partition::Counts;
use ottla_process::metrics::{counter, gauge};
use prometheus_client::encoding::DescriptorEncoder;

use super::Counter;

/// The led partitions of `__share_group_state` that do not serve.
#[derive(Debug, Default)]
pub struct ShardsView {
    pub loading: u64,
    pub failed: u64,
}

impl ShardsView {
    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let help = "Partitions of `__share_group_state` that are being loaded";
        gauge(e, "share_shards_loading", help, self.loading)?;
        let help = "Partitions of `__share_group_state` that could not be loaded";
        gauge(e, "share_shards_failed", help, self.failed)
    }
}

#[derive(Debug, Default)]
pub struct ShareMetrics {
    pub sessions: AtomicU64,
    pub partitions: AtomicU64,
    pub locks: AtomicU64,
    pub dead_letters: Counter,
    pub dead_letters_failed: Counter,
    delivered: Counter,
    accepted: Counter,
    released: Counter,
    rejected: Counter,
    renewed: Counter,
    expired: Counter,
    exhausted: Counter,
}

impl ShareMetrics {
    pub fn count(&self, counts: Counts) {
        let Counts { delivered, accepted, released, rejected, renewed, expired, exhausted } = counts;
        let all = [
            (&self.delivered, delivered),
            (&self.accepted, accepted),
            (&self.released, released),
            (&self.rejected, rejected),
            (&self.renewed, renewed),
            (&self.expired, expired),
            (&self.exhausted, exhausted),
        ];
        all.into_iter()
            .filter(|(_, records)| *records > 0)
            .for_each(|(counter, records)| counter.add(records));
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        for (name, help, value) in [
            ("share_sessions", "Sessions of share consumers", &self.sessions),
            (
                "share_partitions",
                "Led partitions that are being delivered, once for each share group",
                &self.partitions,
            ),
            ("share_locks", "Records that are locked by share consumers", &self.locks),
        ] {
            gauge(e, name, help, value.load(Ordering::Relaxed))?;
        }
        for (name, help, value) in [
            ("share_delivered_records", "Deliveries of records to share consumers", &self.delivered),
            ("share_accepted_records", "Records that share consumers have accepted", &self.accepted),
            (
                "share_released_records",
                "Records that share consumers have released, or left behind when their session ended",
                &self.released,
            ),
            ("share_rejected_records", "Records that share consumers have rejected", &self.rejected),
            ("share_renewed_locks", "Locks of records that were renewed", &self.renewed),
            ("share_expired_locks", "Locks of records that have expired", &self.expired),
            (
                "share_exhausted_records",
                "Records that were given up at the limit of deliveries",
                &self.exhausted,
            ),
            ("share_dead_letters", "Records written to dead-letter topics", &self.dead_letters),
            (
                "share_failed_dead_letters",
                "Failed attempts to write dead letters, which are repeated; the log says why",
                &self.dead_letters_failed,
            ),
        ] {
            counter(e, name, help, value.get())?;
        }
        Ok(())
    }
}
