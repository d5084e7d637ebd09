//! Notes a consumer's positions for ExplainClients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_clients::limits::{FETCH_SAMPLE_PERIOD, OBSERVED_POSITIONS_MAX};
use ottla_broker_clients::observations::FetchSample;
use ottla_partition::Partition;
use ottla_protocol::ids::Offset;

use super::Fetch;
use super::lookup::Lookup;
use super::pass::{Part, Pass};

/// The last sample that included the idle partitions of a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sampled {
    received: Instant,
    wait: Duration,
}

impl Fetch {
    /// Notes the positions if that is due, or if no later fetch may show them soon: before a long wait, and when one is out of range.
    /// Those of idle partitions are noted only when their last sample is outdated.
    pub(super) fn sample(&mut self, pass: &Pass, wait: Duration) {
        let wait = if wait > FETCH_SAMPLE_PERIOD && pass.summary.bytes == 0 { wait } else { Duration::ZERO };
        let received = self.call.received;
        let is_outdated =
            |last: Sampled| received + wait.saturating_sub(last.wait) >= last.received + FETCH_SAMPLE_PERIOD;
        let includes_idle = self.session.id != 0 && self.session.sampled.is_none_or(is_outdated);
        let is_out_of_range = pass.summary.is_urgent && pass.parts.iter().any(Part::is_out_of_range);
        if !(std::mem::take(&mut self.is_sample_due) || includes_idle || !wait.is_zero() || is_out_of_range) {
            return;
        }
        let mut idle = Vec::new();
        if includes_idle {
            self.session.sampled = Some(Sampled { received, wait });
            idle = self.idle_positions();
        }
        let read = pass.parts.iter().filter(|part| part.read.is_ok() || part.is_out_of_range());
        let partitions = &mut read
            .filter_map(|part| {
                Some((part.due.replica.as_ref().ok()?.key(), part.due.position.offset, part.read.is_ok()))
            })
            .chain(idle.iter().map(|(partition, offset)| (partition.key(), *offset, true)));
        let sample =
            FetchSample { received, wait, isolation_level: self.is_read_committed.into(), partitions };
        self.call.state.observations.sample(self.call.connection.id(), sample);
    }

    fn idle_positions(&self) -> Vec<(Arc<Partition>, Offset)> {
        let image = self.call.state.image();
        // The client's right to read them is checked whenever the metadata changes.
        let mut lookup = Lookup::new(&self.call, &image, None);
        // One more than fits, so that the overflow is noted.
        let idle = self.session.partitions.idle().take(OBSERVED_POSITIONS_MAX + 1);
        idle.filter_map(|(_, (key, known))| {
            Some((lookup.partition(key).ok()?.clone(), known.position.offset))
        })
        .collect()
    }
}
