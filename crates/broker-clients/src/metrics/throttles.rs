//! Metrics of the pauses that quotas impose on clients.

use std::fmt::Error;
use std::time::Duration;

use ottla_cluster::quotas::QuotaKind;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;

use super::Counter;

/// In the order of [`QuotaKind::ALL`].
#[derive(Debug, Default)]
pub struct ThrottleMetrics([Pauses; QuotaKind::ALL.len()]);

#[derive(Debug, Default)]
struct Pauses {
    count: Counter,
    time_us: Counter,
}

impl ThrottleMetrics {
    pub fn count(&self, kind: QuotaKind, pause: Duration) {
        let pauses =
            &self.0[QuotaKind::ALL.iter().position(|known| *known == kind).expect("all kinds are listed")];
        pauses.count.add(1);
        pauses.time_us.add(u64::try_from(pause.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let all = || QuotaKind::ALL.iter().map(|kind| [("quota", kind.key())]).zip(&self.0);
        let help = "Requests after which a client had to pause, by `quota`";
        let mut family = e.encode_descriptor("throttled_requests", help, None, MetricType::Counter)?;
        for (labels, pauses) in all() {
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&pauses.count.get(), None)?;
        }
        let help = "Sum of the pauses that were imposed on connections, by `quota`";
        let mut family =
            e.encode_descriptor("throttle_time", help, Some(&Unit::Seconds), MetricType::Counter)?;
        for (labels, pauses) in all() {
            let seconds = Duration::from_micros(pauses.time_us.get()).as_secs_f64();
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&seconds, None)?;
        }
        Ok(())
    }
}
