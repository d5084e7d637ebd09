//! Chooses the brokers to degrade when brokers cannot reach each other.
//!
//! A link leads from the broker that connects to the inter-broker listener of another. Heartbeats report the
//! links that have a lasting outage (`cluster::links`). Such a link counts only if its target has sent a
//! heartbeat in the middle of the outage: a broker that is dead or suspended is left to fencing.
//!
//! The broker with the most broken links is chosen, then the next, until the others can all reach each other.
//! Of the two ends of a single link, one that is degraded already is kept, and otherwise the target is chosen.
//! If that would take more than half of the brokers, no part of the cluster is healthy, and none is chosen.
//!
//! Unlike a slow broker, such a broker stays degraded when another fails, since it would stop writes rather
//! than delay them.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::image::{DegradationCause, MetadataImage};
use ottla_protocol::ids::BrokerId;

use super::Report;
use crate::placement::active_count;

/// One direction between two brokers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    from: BrokerId,
    to: BrokerId,
}

impl Link {
    /// The other end, if `id` is one of the two.
    pub(super) fn peer_of(self, id: BrokerId) -> Option<BrokerId> {
        (self.from == id).then_some(self.to).or((self.to == id).then_some(self.from))
    }
}

/// The broken links between the brokers that have reports. A heartbeat within `margin_ms` of either end of an
/// outage proves nothing: the target may have stopped just after it, or resumed just before it.
pub(super) fn broken(reports: &BTreeMap<BrokerId, Report>, margin_ms: i64) -> Vec<Link> {
    let mut links = Vec::new();
    for (&from, report) in reports {
        for &(to, duration_ms) in &report.unreached_ms {
            let middle = report.received_ms - duration_ms + margin_ms..=report.received_ms - margin_ms;
            if reports.get(&to).is_some_and(|target| target.heard_ms.iter().any(|ms| middle.contains(ms))) {
                links.push(Link { from, to });
            }
        }
    }
    links
}

/// The brokers without which no link is broken.
pub(super) fn culprits(image: &MetadataImage, links: &[Link]) -> BTreeMap<BrokerId, DegradationCause> {
    let (mut left, mut culprits) = (links.to_vec(), BTreeMap::new());
    let culprits_max = active_count(image) / 2;
    while let Some((id, peer)) = most_suspect(image, &left) {
        if culprits.len() == culprits_max {
            return BTreeMap::new();
        }
        let cause = match left.iter().find(|link| link.to == id) {
            Some(link) => DegradationCause::UnreachableFrom(link.from),
            None => DegradationCause::CannotReach(peer),
        };
        culprits.insert(id, cause);
        left.retain(|link| link.peer_of(id).is_none());
    }
    culprits
}

/// The broker that explains the most of these links, and one of its peers.
fn most_suspect(image: &MetadataImage, links: &[Link]) -> Option<(BrokerId, BrokerId)> {
    let mut ends: BTreeMap<BrokerId, (BTreeSet<BrokerId>, usize)> = BTreeMap::new();
    for link in links {
        ends.entry(link.from).or_default().0.insert(link.to);
        let (peers, inbound) = ends.entry(link.to).or_default();
        peers.insert(link.from);
        *inbound += 1;
    }
    let (id, (peers, _)) = ends.into_iter().max_by_key(|(id, (peers, inbound))| {
        (peers.len(), image.degradation(*id).is_some(), *inbound, image.is_cordoned(*id))
    })?;
    Some((id, *peers.first()?))
}
