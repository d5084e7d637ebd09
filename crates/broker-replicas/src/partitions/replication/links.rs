//! Records which other brokers this one cannot reach, from the results of fetches and probes.

use std::sync::MutexGuard;
use std::time::Duration;

use ottla_cluster::links::{BrokenLink, BrokerLinks, LinkFault, Outage, SILENCE_MS, Traffic};
use ottla_process::links::fault_of;
use ottla_protocol::ids::BrokerId;
use ottla_transport::client::ClientError;

use super::{Replication, Shared, clock};

/// How long a broker may send nothing although a response is due.
pub(crate) const SILENCE_MAX: Duration = Duration::from_millis(SILENCE_MS.unsigned_abs());
/// A message of this size needs packets of the full size, even with jumbo frames.
pub(crate) const LARGE_MESSAGE_BYTES: usize = 10_000;

impl Replication {
    /// The links from this broker to other serving brokers that have a lasting outage.
    #[must_use]
    pub fn broken_links(&self) -> Vec<BrokenLink> {
        let (broken, image) = (self.links().broken(), self.shared.image.borrow().clone());
        let describe = |(id, outage): (BrokerId, Outage)| {
            let address = image.broker(id)?.endpoint(&self.shared.listener)?.address();
            let duration_ms = clock::steady_ms() - outage.since_ms;
            Some(BrokenLink { node_id: id.0, address, fault: outage.fault, duration_ms })
        };
        broken.into_iter().filter_map(describe).collect()
    }

    pub(crate) fn links(&self) -> MutexGuard<'_, BrokerLinks> {
        self.shared.links()
    }

    pub(crate) fn note_failed_probe(&self, id: BrokerId, error: &ClientError) {
        self.shared.note_failure(id, Traffic::Probe, error);
    }
}

impl Shared {
    pub(super) fn links(&self) -> MutexGuard<'_, BrokerLinks> {
        self.links.lock().expect("no code panics while it holds the links")
    }

    pub(super) fn note_failure(&self, id: BrokerId, traffic: Traffic, error: &ClientError) {
        // Unlike the timeout of an attempt to connect, this one shows that some packets have passed.
        let fault =
            if matches!(error, ClientError::Timeout(_)) { LinkFault::Stalled } else { fault_of(error) };
        let mut links = self.links();
        let was_broken = links.broken().contains_key(&id);
        links.handle_failure(id, traffic, fault, clock::steady_ms());
        let is_news = !was_broken && links.broken().contains_key(&id);
        drop(links);
        if is_news {
            tracing::warn!(broker = id.0, %error, "cannot reach another broker; retrying");
        }
    }
}
