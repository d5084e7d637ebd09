//! Detects that other brokers have replaced this one, or may have, while its metadata does not say so.
//!
//! A broker whose heartbeats get no response cannot tell from that alone whether the quorum is lost, in which
//! case it has to continue, or whether it was fenced. So it asks the other brokers. Their silence and the
//! controller's are measured side by side, so that the timeouts do not add up.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ids::BrokerId;

use crate::image::MetadataImage;

/// Other brokers are asked after the session timeout divided by this.
const ASK_DIVISOR: i64 = 4;
/// The same for isolation, if the other brokers have been silent for longer than the controller: one that is cut
/// off together with this broker responds until it resigns.
const ISOLATION_DIVISOR: i64 = 2;
/// At most this much time counts between two updates. In a longer gap, this process itself was stalled.
const STEP_MS_MAX: i64 = 1000;

/// Whether a broker can rely on the leaderships in its metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// Nothing indicates that it was replaced. This includes a cluster that has only lost its quorum.
    #[default]
    Trusted,
    /// It reaches neither the controller nor a majority of the brokers. The others are down, or have replaced
    /// it. Partitions that one of them could lead refuse writes, but stay readable.
    Isolated {
        /// The brokers that it has no contact with.
        unreachable: BTreeSet<BrokerId>,
    },
    /// It is fenced, although its metadata says otherwise. It serves no partition as a leader.
    Replaced,
}

impl Standing {
    /// Whether a partition may have lost its leader on this broker, if these replicas can be elected.
    pub fn affects<'a>(&self, mut candidates: impl Iterator<Item = &'a BrokerId>) -> bool {
        match self {
            Self::Trusted => false,
            Self::Isolated { unreachable } => candidates.any(|id| unreachable.contains(id)),
            Self::Replaced => true,
        }
    }
}

/// Derives a broker's [`Standing`] from its heartbeats and its contact with other brokers.
#[derive(Debug)]
pub struct StandingDetector {
    me: BrokerId,
    session_ms: i64,
    updated_ms: Option<i64>,
    /// The time for which this process has run, without its stalls.
    running_ms: i64,
    /// The value of `running_ms` at the last contact with each broker.
    contacts_ms: BTreeMap<BrokerId, i64>,
    /// Set while no heartbeat has had a response since one was sent.
    silence: Option<Silence>,
    /// The metadata index of the last heartbeat response.
    answered_index: i64,
    /// Whether that response said that this broker is fenced.
    is_fenced: bool,
    standing: Standing,
}

/// What has happened since the first heartbeat without a response.
#[derive(Debug, Default)]
struct Silence {
    duration_ms: i64,
    /// The brokers whose last response said that this one is fenced.
    witnesses: BTreeSet<BrokerId>,
}

impl StandingDetector {
    /// `session_ms` is `broker.session.timeout.ms`.
    #[must_use]
    pub fn new(me: BrokerId, session_ms: i64) -> Self {
        Self {
            me,
            session_ms,
            updated_ms: None,
            running_ms: 0,
            contacts_ms: BTreeMap::new(),
            silence: None,
            answered_index: -1,
            is_fenced: false,
            standing: Standing::Trusted,
        }
    }

    /// A heartbeat is sent.
    pub fn handle_heartbeat_sent(&mut self) {
        self.silence.get_or_insert_default();
    }

    /// The controller has responded to a heartbeat, with the metadata at `index`.
    pub fn handle_heartbeat_response(&mut self, index: i64, is_fenced: bool) {
        (self.silence, self.answered_index, self.is_fenced) = (None, index, is_fenced);
    }

    /// Another broker has fetched from this one. It would report a change of the leader.
    pub fn handle_contact(&mut self, id: BrokerId) {
        self.contacts_ms.insert(id, self.running_ms);
    }

    /// Another broker has responded whether this one is fenced according to its metadata.
    pub fn handle_peer_response(&mut self, id: BrokerId, is_fenced: bool) {
        self.handle_contact(id);
        let Some(silence) = &mut self.silence else { return };
        if is_fenced {
            silence.witnesses.insert(id);
        } else {
            silence.witnesses.remove(&id);
        }
    }

    /// Whether the other brokers have to be asked, several times per session timeout.
    #[must_use]
    pub fn asks_peers(&self) -> bool {
        self.silence.as_ref().is_some_and(|silence| silence.duration_ms > self.session_ms / ASK_DIVISOR)
    }

    /// Whether no heartbeat has had a response for the session timeout.
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        self.silence.as_ref().is_some_and(|silence| silence.duration_ms > self.session_ms)
    }

    /// Returns the standing with the applied metadata `image`. To be called several times a second.
    pub fn update(&mut self, now_ms: i64, image: &MetadataImage) -> &Standing {
        let step_ms =
            self.updated_ms.replace(now_ms).map_or(0, |before_ms| now_ms - before_ms).min(STEP_MS_MAX);
        self.running_ms += step_ms;
        if let Some(silence) = &mut self.silence {
            silence.duration_ms += step_ms;
        }
        let is_long = |silence: &&Silence| silence.duration_ms > self.session_ms / ISOLATION_DIVISOR;
        let is_behind = image.index() < self.answered_index;
        let has_witness = self.silence.as_ref().is_some_and(|silence| !silence.witnesses.is_empty());
        if image.broker(self.me).is_none_or(|own| own.fenced) {
            // The metadata has no leadership of this broker that could be outdated.
            self.standing = Standing::Trusted;
        } else if has_witness || (self.is_fenced && is_behind) {
            self.standing = Standing::Replaced;
        } else if let Some(silence) = self.silence.as_ref().filter(is_long) {
            self.standing = self.standing_among_peers(silence, image);
        } else if !is_behind {
            // A response alone ends no suspicion: the heartbeat may just have unfenced this broker.
            self.standing = Standing::Trusted;
        }
        &self.standing
    }

    fn standing_among_peers(&self, silence: &Silence, image: &MetadataImage) -> Standing {
        let is_silent = |id: &BrokerId| {
            self.contacts_ms.get(id).map_or(silence.duration_ms, |at_ms| self.running_ms - at_ms)
                > self.session_ms
        };
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.me);
        let unreachable: BTreeSet<_> = others.filter(is_silent).collect();
        if unreachable.len() * 2 < image.brokers().count() {
            Standing::Trusted
        } else {
            Standing::Isolated { unreachable }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::records::RegisterBrokerRecord;

    use super::*;
    use crate::image::MetadataDelta;

    const SESSION_MS: i64 = 4000;

    /// Broker 1, whose metadata is at index 10 and which has just sent a heartbeat.
    struct Broker {
        detector: StandingDetector,
        image: MetadataImage,
        now_ms: i64,
    }

    impl Broker {
        fn one_of(count: i32, fenced: bool) -> Self {
            let mut image = MetadataImage::default();
            for broker_id in 1..=count {
                let record = RegisterBrokerRecord { broker_id, fenced, ..Default::default() };
                image.apply(&record.into(), &mut MetadataDelta::default()).unwrap();
            }
            image.set_index(10);
            let mut detector = StandingDetector::new(BrokerId(1), SESSION_MS);
            detector.update(0, &image);
            detector.handle_heartbeat_sent();
            Self { detector, image, now_ms: 0 }
        }

        /// The standing after a time in which only `peers` have fetched.
        fn after(&mut self, duration_ms: i64, peers: &[i32]) -> Standing {
            for _ in 0..duration_ms / 100 {
                self.now_ms += 100;
                self.detector.handle_heartbeat_sent();
                peers.iter().for_each(|id| self.detector.handle_contact(BrokerId(*id)));
                self.detector.update(self.now_ms, &self.image);
            }
            self.detector.update(self.now_ms, &self.image).clone()
        }
    }

    fn isolated_from(ids: &[i32]) -> Standing {
        Standing::Isolated { unreachable: ids.iter().copied().map(BrokerId).collect() }
    }

    #[test]
    fn isolation_takes_one_session_timeout() {
        let mut broker = Broker::one_of(3, false);
        assert!(!broker.detector.asks_peers());
        assert_eq!(broker.after(SESSION_MS, &[]), Standing::Trusted);
        assert!(broker.detector.asks_peers() && !broker.detector.is_disconnected());
        assert_eq!(broker.after(100, &[]), isolated_from(&[2, 3]));
        assert_eq!(broker.after(100, &[2]), Standing::Trusted);
        assert_eq!(broker.after(SESSION_MS, &[]), isolated_from(&[2, 3]));
    }

    #[test]
    fn followers_may_fall_silent_before_the_controller() {
        let mut broker = Broker::one_of(3, false);
        broker.after(100, &[2, 3]);
        assert_eq!(broker.after(1500, &[]), Standing::Trusted);
        broker.detector.handle_heartbeat_response(10, false);
        assert_eq!(broker.after(SESSION_MS - 1500, &[]), isolated_from(&[2, 3]));
    }

    #[test]
    fn only_a_minority_is_isolated() {
        assert_eq!(Broker::one_of(1, false).after(60_000, &[]), Standing::Trusted);
        assert_eq!(Broker::one_of(2, false).after(60_000, &[]), isolated_from(&[2]));
        assert_eq!(Broker::one_of(5, false).after(60_000, &[2, 3]), Standing::Trusted);
        assert_eq!(Broker::one_of(5, false).after(60_000, &[2]), isolated_from(&[3, 4, 5]));
    }

    #[test]
    fn a_stall_of_the_process_is_not_isolation() {
        let mut broker = Broker::one_of(3, false);
        broker.now_ms += 60_000;
        assert_eq!(broker.after(100, &[]), Standing::Trusted);
    }

    #[test]
    fn one_witness_suffices_until_it_retracts() {
        let mut broker = Broker::one_of(3, false);
        broker.detector.handle_peer_response(BrokerId(2), true);
        broker.detector.handle_peer_response(BrokerId(3), false);
        assert_eq!(broker.after(60_000, &[]), Standing::Replaced);
        broker.detector.handle_peer_response(BrokerId(2), false);
        assert_eq!(broker.after(0, &[]), Standing::Trusted);
    }

    #[test]
    fn a_fenced_broker_is_replaced_until_its_metadata_catches_up() {
        let mut broker = Broker::one_of(3, false);
        broker.detector.handle_heartbeat_response(11, false);
        assert_eq!(broker.after(0, &[]), Standing::Trusted, "lag alone is normal");
        broker.detector.handle_heartbeat_response(12, true);
        assert_eq!(broker.after(0, &[]), Standing::Replaced);
        broker.detector.handle_heartbeat_response(13, false);
        assert_eq!(broker.after(0, &[]), Standing::Replaced);
        broker.image.set_index(13);
        assert_eq!(broker.after(0, &[]), Standing::Trusted);
    }

    #[test]
    fn a_starting_broker_is_not_replaced() {
        for (fenced, index) in [(true, 11), (false, 9)] {
            let mut broker = Broker::one_of(3, fenced);
            broker.detector.handle_heartbeat_response(index, true);
            assert_eq!(broker.after(0, &[]), Standing::Trusted);
        }
    }
}
