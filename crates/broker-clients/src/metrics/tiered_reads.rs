//! Metrics of clients' reads from the bucket.

use std::fmt::Error;

use ottla_process::metrics::counter;
use ottla_tier::TierError;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::Counter;

#[derive(Debug, Default)]
pub struct TieredReadMetrics {
    unavailable: Counter,
    missing: Counter,
    damaged: Counter,
    pub memory_waits: Counter,
    pub rate_waits: Counter,
}

impl TieredReadMetrics {
    pub fn count_failure(&self, error: &TierError) {
        match error {
            TierError::Store(_) => self.unavailable.add(1),
            TierError::Missing(_) => self.missing.add(1),
            TierError::Damaged { .. } => self.damaged.add(1),
        }
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let help = "Clients' reads and lookups in the bucket that have failed, by `cause` (unavailable, missing, damaged)";
        let mut family = e.encode_descriptor("remote_read_failures", help, None, MetricType::Counter)?;
        for (cause, count) in
            [("unavailable", &self.unavailable), ("missing", &self.missing), ("damaged", &self.damaged)]
        {
            family
                .encode_family(&[("cause", cause)])?
                .encode_counter::<NoLabelSet, _, f64>(&count.get(), None)?;
        }
        let help = "Reads from the bucket that found the budget `remote_reads` full";
        counter(e, "remote_read_memory_waits", help, self.memory_waits.get())?;
        let help = "Pauses of up to a second for `remote.log.manager.fetch.max.bytes.per.second`";
        counter(e, "remote_read_rate_waits", help, self.rate_waits.get())
    }
}
