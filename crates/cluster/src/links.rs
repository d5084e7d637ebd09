//! What a node knows about its failing connections to other nodes. Brokers report that to the controller,
//! which routes around broken links, and to `ottla health`. Times are monotonic milliseconds.

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::generated::broker_heartbeat::UnreachedBroker;
use ottla_protocol::ids::BrokerId;

pub use crate::timeouts::SILENCE_MS;

/// The connections that one broker opens to the inter-broker listener of another. A follower needs the link to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    /// The broker that connects.
    pub from: BrokerId,
    /// The broker that accepts the connections.
    pub to: BrokerId,
}

impl Link {
    /// The other end, if `id` is one of the two.
    #[must_use]
    pub fn peer_of(self, id: BrokerId) -> Option<BrokerId> {
        (self.from == id).then_some(self.to).or((self.to == id).then_some(self.from))
    }
}

/// How an attempt to reach another node has failed. The numbers are sent in responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// A connection or a request has timed out.
    Timeout = 1,
    /// The connection was refused.
    Refused = 2,
    /// The connection was closed or reset.
    Closed = 3,
    /// The host name does not resolve, or there is no route to the host.
    NoRoute = 4,
    /// TLS or authentication has failed, or the response is invalid.
    Rejected = 5,
    /// Connections succeed, but fetches or large probes get no response.
    Stalled = 6,
    /// The address leads to another node, possibly of another cluster.
    WrongNode = 7,
}

impl LinkFault {
    /// Whether the attempt was silent for a while before it failed.
    fn follows_silence(self) -> bool {
        matches!(self, Self::Timeout | Self::Stalled)
    }
}

/// The text fits before a duration, as in "timeouts for 12 s".
impl fmt::Display for LinkFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Timeout => "timeouts",
            Self::Refused => "connections refused",
            Self::Closed => "connections closed",
            Self::NoRoute => "unknown host or no route",
            Self::Rejected => "TLS or authentication failures",
            Self::Stalled => "stalled transfers",
            Self::WrongNode => "responses from another node or cluster",
        })
    }
}

/// A series of failed attempts without a success in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    /// When the link stopped working.
    pub since_ms: i64,
    /// How the last attempt has failed.
    pub fault: LinkFault,
    /// Whether a later attempt has failed as well. The loss of one connection says little about the link.
    pub is_lasting: bool,
}

impl Outage {
    /// The outage after another attempt, which began at `began_ms` and has just failed. `silence_ms` is [`SILENCE_MS`], except in the
    /// simulation.
    #[must_use]
    pub fn after(
        before: Option<Self>,
        fault: LinkFault,
        began_ms: i64,
        silence_ms: i64,
        now_ms: i64,
    ) -> Self {
        let since_ms = before.map_or(began_ms, |it| it.since_ms);
        Self { since_ms, fault, is_lasting: before.is_some() && now_ms - since_ms >= silence_ms }
    }
}

/// A link from this node that has a lasting outage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenLink {
    /// `node.id` of the other end.
    pub node_id: i32,
    /// The `host:port` that cannot be reached.
    pub address: String,
    /// How the last attempt has failed.
    pub fault: LinkFault,
    /// How long all attempts have failed.
    pub duration_ms: i64,
}

/// The two kinds of requests by which a broker observes another. They are counted separately, since small
/// probes pass where large packets do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// A follower's fetches.
    Fetch,
    /// Requests that only test the link.
    Probe,
}

/// The outages of one broker's links to the brokers that serve. Fencing takes care of the others.
#[derive(Clone, Debug)]
pub struct BrokerLinks {
    silence_ms: i64,
    serving: BTreeMap<BrokerId, i64>,
    outages: BTreeMap<(BrokerId, Traffic), Outage>,
}

impl BrokerLinks {
    /// `silence_ms` is [`SILENCE_MS`], except in the simulation.
    #[must_use]
    pub fn new(silence_ms: i64) -> Self {
        Self { silence_ms, serving: BTreeMap::new(), outages: BTreeMap::new() }
    }

    /// Takes the serving brokers with their epochs. Outages of brokers that were fenced or have restarted end.
    pub fn set_serving(&mut self, serving: BTreeMap<BrokerId, i64>) {
        self.outages.retain(|(id, _), _| serving.get(id) == self.serving.get(id));
        self.serving = serving;
    }

    /// Notes that a connection could not be made, or has failed.
    pub fn handle_failure(&mut self, id: BrokerId, traffic: Traffic, fault: LinkFault, now_ms: i64) {
        if self.serving.contains_key(&id) {
            let before = self.outages.get(&(id, traffic)).copied();
            let began_ms = if fault.follows_silence() { now_ms - self.silence_ms } else { now_ms };
            self.outages
                .insert((id, traffic), Outage::after(before, fault, began_ms, self.silence_ms, now_ms));
        }
    }

    /// Notes a response. While [`Self::is_suspect`], only a large probe counts as a success.
    pub fn handle_success(&mut self, id: BrokerId, traffic: Traffic) {
        self.outages.remove(&(id, traffic));
    }

    /// Notes the response to a fetch. References to relayed batches are small however many records they stand for, so they do not show that
    /// the link carries large messages again. An outage then continues until a probe succeeds.
    pub fn handle_fetched(&mut self, id: BrokerId, has_references: bool) {
        if has_references { self.handle_fetching_ended(id) } else { self.handle_success(id, Traffic::Fetch) }
    }

    /// Notes that nothing is fetched from a broker any more. An outage of the fetches continues until a probe
    /// succeeds: the controller may have moved the leaders away because of it.
    pub fn handle_fetching_ended(&mut self, id: BrokerId) {
        if let Some(outage) = self.outages.remove(&(id, Traffic::Fetch)) {
            let probes = self.outages.entry((id, Traffic::Probe)).or_insert(outage);
            probes.since_ms = probes.since_ms.min(outage.since_ms);
            probes.is_lasting |= outage.is_lasting;
        }
    }

    /// Whether the last fetch or the last probe has failed.
    #[must_use]
    pub fn is_suspect(&self, id: BrokerId) -> bool {
        [Traffic::Fetch, Traffic::Probe].into_iter().any(|traffic| self.outages.contains_key(&(id, traffic)))
    }

    /// The longest lasting outage of each broker that has one.
    #[must_use]
    pub fn broken(&self) -> BTreeMap<BrokerId, Outage> {
        let mut broken = BTreeMap::new();
        for ((id, _), outage) in self.outages.iter().filter(|(_, outage)| outage.is_lasting) {
            let longest: &mut Outage = broken.entry(*id).or_insert(*outage);
            if outage.since_ms < longest.since_ms {
                *longest = *outage;
            }
        }
        broken
    }

    /// The broken links, for a heartbeat.
    #[must_use]
    pub fn report(&self, now_ms: i64) -> Vec<UnreachedBroker> {
        let unreached = |(id, outage): (BrokerId, Outage)| UnreachedBroker {
            broker_id: id.0,
            duration_ms: now_ms - outage.since_ms,
            ..UnreachedBroker::default()
        };
        self.broken().into_iter().map(unreached).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: BrokerId = BrokerId(2);

    fn after_failed_fetches(fault: LinkFault, times_ms: &[i64]) -> BrokerLinks {
        let mut links = BrokerLinks::new(SILENCE_MS);
        links.set_serving([(PEER, 7)].into());
        times_ms.iter().for_each(|at_ms| links.handle_failure(PEER, Traffic::Fetch, fault, *at_ms));
        links
    }

    fn reported_ms(links: &BrokerLinks) -> Option<i64> {
        links.report(10_000).first().map(|it| it.duration_ms)
    }

    #[test]
    fn a_link_is_broken_only_after_repeated_failures_over_some_time() {
        assert_eq!(reported_ms(&after_failed_fetches(LinkFault::Timeout, &[3000])), None);
        assert_eq!(reported_ms(&after_failed_fetches(LinkFault::Timeout, &[3000, 5000])), Some(9000));
        assert_eq!(reported_ms(&after_failed_fetches(LinkFault::Refused, &[3000, 3100, 4000])), None);
        assert_eq!(reported_ms(&after_failed_fetches(LinkFault::Refused, &[3000, 5000])), Some(7000));
    }

    #[test]
    fn a_probe_ends_an_outage_of_fetches_only_after_fetching_has_ended() {
        let mut links = after_failed_fetches(LinkFault::Stalled, &[3000, 5000]);
        links.handle_success(PEER, Traffic::Probe);
        links.handle_failure(PEER, Traffic::Probe, LinkFault::Stalled, 8000);
        links.handle_fetching_ended(PEER);
        assert_eq!(reported_ms(&links), Some(9000));
        links.handle_success(PEER, Traffic::Probe);
        assert!(!links.is_suspect(PEER));
    }

    #[test]
    fn a_response_with_references_leaves_an_outage_to_the_probes() {
        for (has_references, expected) in [(false, None), (true, Some(9000))] {
            let mut links = after_failed_fetches(LinkFault::Stalled, &[3000, 5000]);
            links.handle_fetched(PEER, has_references);
            assert_eq!(reported_ms(&links), expected);
            links.handle_success(PEER, Traffic::Probe);
            assert!(!links.is_suspect(PEER));
        }
    }

    #[test]
    fn failures_of_a_fenced_or_restarted_broker_do_not_count() {
        let mut links = after_failed_fetches(LinkFault::Refused, &[3000, 5000]);
        links.set_serving([(PEER, 8)].into());
        assert!(!links.is_suspect(PEER));
        links.set_serving(BTreeMap::new());
        links.handle_failure(PEER, Traffic::Probe, LinkFault::Refused, 6000);
        assert!(!links.is_suspect(PEER));
    }
}
