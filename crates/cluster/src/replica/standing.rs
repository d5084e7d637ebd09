//! Detects that other brokers have replaced this one, or may have, while its metadata does not say so.
//!
//! A broker whose heartbeats get no response cannot tell from that alone whether the quorum is lost, in which
//! case it has to continue, or whether it was fenced. So it asks the other brokers. Their silence and the
//! controller's are measured side by side, so that the timeouts do not add up.
//!
//! A process that was stalled (SIGSTOP, a paused container) may have been replaced meanwhile, and finds requests
//! waiting when it resumes. So acknowledgements with `acks=1` need a *lease*, which each update extends a little.
//! After a stall it stays expired until the controller has responded and its metadata is applied. If the
//! controller does not respond promptly, a majority of the brokers confirms the standing instead, so that a
//! cluster without a quorum continues. `acks=all` needs no lease, since the followers confirm each write.
//!
//! A driver calls the detector in this order, with times from one monotonic clock:
//!
//! 1. [`StandingDetector::update`] several times a second, and whenever it has applied metadata. It passes the
//!    standing to the partitions. If [`StandingDetector::stalled_ms`] has changed, it sends a heartbeat and asks
//!    the other brokers immediately.
//! 2. `handle_heartbeat_sent` for each heartbeat. For its response, `handle_heartbeat_response` and then
//!    `handle_controller_confirmation`.
//! 3. While `asks_peers`, `handle_peer_response` for each response of another broker, and then
//!    `handle_peer_confirmation` if it says that this broker is not fenced.
//! 4. For a write with `acks=1`, it reads [`StandingDetector::lease_end_ms`] before the append, and acknowledges
//!    if that time has not passed after the append. Otherwise the write waits until a later update has extended the
//!    lease beyond the present, or the standing is [`BrokerStanding::Replaced`]. If `stalled_ms` is then later than the
//!    lease that was read, the write is acknowledged only if the partition still has the same leader epoch, and the
//!    standing does not affect it. A partition that no other replica can lead needs none of this.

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
/// A lease lasts half a session, but at most [`STEP_MS_MAX`]: a broker can also lose its leadership before its
/// session ends, because its followers report that it does not respond. It lasts at least this long, which has to
/// exceed the time between two updates.
const LEASE_MS_MIN: i64 = 400;
/// After a stall, other brokers can confirm the standing only when the controller has had this long to respond.
/// They know whether this broker is fenced, but not whether it has lost partitions in another way.
const CONTROLLER_PRIORITY_MS: i64 = 250;

/// Whether a broker can rely on the leaderships in its metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BrokerStanding {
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

impl BrokerStanding {
    /// Whether a partition may have lost its leader on this broker, if these replicas can be elected.
    pub fn affects<'a>(&self, mut candidates: impl Iterator<Item = &'a BrokerId>) -> bool {
        match self {
            Self::Trusted => false,
            Self::Isolated { unreachable } => candidates.any(|id| unreachable.contains(id)),
            Self::Replaced => true,
        }
    }
}

/// Derives a broker's [`BrokerStanding`] from its heartbeats and its contact with other brokers.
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
    standing: BrokerStanding,
    lease_end_ms: i64,
    stalled_ms: i64,
    /// Set from a stall until the standing is confirmed.
    confirmations: Option<Confirmations>,
}

/// Who has responded to a request that was sent after the last stall.
#[derive(Debug, Default)]
struct Confirmations {
    has_controller: bool,
    /// The brokers according to which this one is not fenced.
    peers: BTreeSet<BrokerId>,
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
            standing: BrokerStanding::Trusted,
            lease_end_ms: i64::MAX,
            stalled_ms: i64::MIN,
            confirmations: None,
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

    /// The controller has responded to a heartbeat that was sent at `sent_ms`.
    pub fn handle_controller_confirmation(&mut self, sent_ms: i64) {
        if let Some(confirmations) = self.confirmations.as_mut().filter(|_| sent_ms >= self.stalled_ms) {
            confirmations.has_controller = true;
        }
    }

    /// Another broker has responded to a request that was sent at `sent_ms` that this one is not fenced.
    pub fn handle_peer_confirmation(&mut self, id: BrokerId, sent_ms: i64) {
        if let Some(confirmations) = self.confirmations.as_mut().filter(|_| sent_ms >= self.stalled_ms) {
            confirmations.peers.insert(id);
        }
    }

    /// The last time at which a write with `acks=1` may be acknowledged, unless an update extends the lease.
    #[must_use]
    pub fn lease_end_ms(&self) -> i64 {
        self.lease_end_ms
    }

    /// When the last stall was noticed; `i64::MIN` if there was none. It is later than the end of every lease from
    /// before that stall, and earlier than the end of every later one.
    #[must_use]
    pub fn stalled_ms(&self) -> i64 {
        self.stalled_ms
    }

    /// Whether writes wait for the outcome of a stall. More frequent updates shorten that wait.
    #[must_use]
    pub fn is_confirming(&self) -> bool {
        self.confirmations.is_some() && self.standing != BrokerStanding::Replaced
    }

    /// Whether the other brokers have to be asked, several times per session timeout.
    #[must_use]
    pub fn asks_peers(&self) -> bool {
        self.confirmations.is_some()
            || self
                .silence
                .as_ref()
                .is_some_and(|silence| silence.duration_ms > self.session_ms / ASK_DIVISOR)
    }

    /// Whether no heartbeat has had a response for the session timeout.
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        self.silence.as_ref().is_some_and(|silence| silence.duration_ms > self.session_ms)
    }

    /// Returns the standing with the applied metadata `image`. To be called several times a second.
    pub fn update(&mut self, now_ms: i64, image: &MetadataImage) -> &BrokerStanding {
        let gap_ms = self.updated_ms.replace(now_ms).map_or(0, |before_ms| now_ms - before_ms);
        let step_ms = gap_ms.min(STEP_MS_MAX);
        self.running_ms += step_ms;
        if let Some(silence) = &mut self.silence {
            silence.duration_ms += step_ms;
        }
        let is_long = |silence: &&Silence| silence.duration_ms > self.session_ms / ISOLATION_DIVISOR;
        let is_behind = image.index() < self.answered_index;
        let has_witness = self.silence.as_ref().is_some_and(|silence| !silence.witnesses.is_empty());
        if image.broker(self.me).is_none_or(|own| own.fenced) {
            // The metadata has no leadership of this broker that could be outdated.
            self.standing = BrokerStanding::Trusted;
        } else if has_witness || (self.is_fenced && is_behind) {
            self.standing = BrokerStanding::Replaced;
        } else if let Some(silence) = self.silence.as_ref().filter(is_long) {
            self.standing = self.standing_among_peers(silence, image);
        } else if !is_behind {
            // A response alone ends no suspicion: the heartbeat may just have unfenced this broker.
            self.standing = BrokerStanding::Trusted;
        }
        self.update_lease(now_ms, gap_ms, image);
        &self.standing
    }

    /// `gap_ms` is the time since the previous update.
    fn update_lease(&mut self, now_ms: i64, gap_ms: i64, image: &MetadataImage) {
        let lease_ms = (self.session_ms / 2).clamp(LEASE_MS_MIN, STEP_MS_MAX);
        if image.brokers().all(|broker| broker.id == self.me) {
            (self.confirmations, self.lease_end_ms) = (None, i64::MAX);
        } else if gap_ms > lease_ms {
            (self.confirmations, self.stalled_ms) = (Some(Confirmations::default()), now_ms);
            self.lease_end_ms = self.lease_end_ms.min(now_ms - 1);
        } else if self.confirmations.as_ref().is_none_or(|it| self.is_confirmed(it, now_ms, image)) {
            (self.confirmations, self.lease_end_ms) = (None, now_ms + lease_ms);
        }
    }

    /// Whether the standing and the metadata account for what has happened during the last stall, as far as this
    /// broker can find out.
    fn is_confirmed(&self, confirmations: &Confirmations, now_ms: i64, image: &MetadataImage) -> bool {
        let waited_ms = now_ms - self.stalled_ms;
        // A fenced broker may have much older metadata than this one.
        let serving = || image.brokers().filter(|broker| broker.id == self.me || !broker.fenced);
        let agreeing = serving().filter(|it| it.id == self.me || confirmations.peers.contains(&it.id));
        let is_known_from_peers = match self.standing {
            // The partitions may not have been told yet.
            BrokerStanding::Replaced => return false,
            BrokerStanding::Isolated { .. } => true,
            BrokerStanding::Trusted => agreeing.count() * 2 > serving().count(),
        };
        let is_known =
            confirmations.has_controller || (is_known_from_peers && waited_ms > CONTROLLER_PRIORITY_MS);
        // After a whole session, this broker knows as much as one that was never stalled.
        (is_known && image.index() >= self.answered_index) || waited_ms > self.session_ms
    }

    fn standing_among_peers(&self, silence: &Silence, image: &MetadataImage) -> BrokerStanding {
        let is_silent = |id: &BrokerId| {
            self.contacts_ms.get(id).map_or(silence.duration_ms, |at_ms| self.running_ms - at_ms)
                > self.session_ms
        };
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.me);
        let unreachable: BTreeSet<_> = others.filter(is_silent).collect();
        if unreachable.len() * 2 < image.brokers().count() {
            BrokerStanding::Trusted
        } else {
            BrokerStanding::Isolated { unreachable }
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
        fn after(&mut self, duration_ms: i64, peers: &[i32]) -> BrokerStanding {
            for _ in 0..duration_ms / 100 {
                self.now_ms += 100;
                self.detector.handle_heartbeat_sent();
                peers.iter().for_each(|id| self.detector.handle_contact(BrokerId(*id)));
                self.detector.update(self.now_ms, &self.image);
            }
            self.detector.update(self.now_ms, &self.image).clone()
        }

        /// Lets a minute pass without an update, and then notices that.
        fn stall(&mut self) {
            let lease_end_ms = self.detector.lease_end_ms();
            self.now_ms += 60_000;
            assert!(lease_end_ms < self.now_ms, "the lease ends without an update");
            assert!(!self.has_lease_after(0));
            assert!(self.detector.stalled_ms() > lease_end_ms && self.detector.asks_peers());
        }

        fn has_lease_after(&mut self, duration_ms: i64) -> bool {
            self.after(duration_ms, &[]);
            self.detector.lease_end_ms() >= self.now_ms
        }

        fn hear_controller(&mut self, index: i64, is_fenced: bool, sent_ms: i64) {
            self.detector.handle_heartbeat_response(index, is_fenced);
            self.detector.handle_controller_confirmation(sent_ms);
        }
    }

    fn isolated_from(ids: &[i32]) -> BrokerStanding {
        BrokerStanding::Isolated { unreachable: ids.iter().copied().map(BrokerId).collect() }
    }

    #[test]
    fn isolation_takes_one_session_timeout() {
        let mut broker = Broker::one_of(3, false);
        assert!(!broker.detector.asks_peers());
        assert_eq!(broker.after(SESSION_MS, &[]), BrokerStanding::Trusted);
        assert!(broker.detector.asks_peers() && !broker.detector.is_disconnected());
        assert_eq!(broker.after(100, &[]), isolated_from(&[2, 3]));
        assert_eq!(broker.after(100, &[2]), BrokerStanding::Trusted);
        assert_eq!(broker.after(SESSION_MS, &[]), isolated_from(&[2, 3]));
    }

    #[test]
    fn followers_may_fall_silent_before_the_controller() {
        let mut broker = Broker::one_of(3, false);
        broker.after(100, &[2, 3]);
        assert_eq!(broker.after(1500, &[]), BrokerStanding::Trusted);
        broker.detector.handle_heartbeat_response(10, false);
        assert_eq!(broker.after(SESSION_MS - 1500, &[]), isolated_from(&[2, 3]));
    }

    #[test]
    fn only_a_minority_is_isolated() {
        assert_eq!(Broker::one_of(1, false).after(60_000, &[]), BrokerStanding::Trusted);
        assert_eq!(Broker::one_of(2, false).after(60_000, &[]), isolated_from(&[2]));
        assert_eq!(Broker::one_of(5, false).after(60_000, &[2, 3]), BrokerStanding::Trusted);
        assert_eq!(Broker::one_of(5, false).after(60_000, &[2]), isolated_from(&[3, 4, 5]));
    }

    #[test]
    fn a_stall_of_the_process_is_not_isolation() {
        let mut broker = Broker::one_of(3, false);
        broker.now_ms += 60_000;
        assert_eq!(broker.after(100, &[]), BrokerStanding::Trusted);
    }

    #[test]
    fn the_lease_lasts_while_the_process_runs_and_forever_on_a_single_broker() {
        assert!(Broker::one_of(3, false).has_lease_after(60_000));
        let mut single = Broker::one_of(1, false);
        assert_eq!(single.detector.lease_end_ms(), i64::MAX);
        single.now_ms += 60_000;
        assert!(single.has_lease_after(0));
    }

    #[test]
    fn a_stall_needs_a_later_heartbeat_and_the_metadata_of_its_response() {
        let mut broker = Broker::one_of(3, false);
        broker.stall();
        broker.hear_controller(10, false, 0);
        assert!(!broker.has_lease_after(0), "this response has waited during the stall");
        broker.hear_controller(12, false, broker.now_ms);
        broker.detector.handle_peer_confirmation(BrokerId(2), broker.now_ms);
        assert!(!broker.has_lease_after(1000), "it may have been fenced and unfenced");
        broker.image.set_index(12);
        assert!(broker.has_lease_after(0) && !broker.detector.is_confirming());
        assert!(broker.detector.stalled_ms() < broker.detector.lease_end_ms());
        broker.stall();
        broker.hear_controller(12, false, broker.now_ms);
        assert!(broker.has_lease_after(0));
    }

    #[test]
    fn without_a_controller_a_majority_of_brokers_confirms_the_standing() {
        let mut broker = Broker::one_of(5, false);
        broker.stall();
        broker.detector.handle_peer_confirmation(BrokerId(2), broker.now_ms);
        broker.detector.handle_peer_confirmation(BrokerId(3), 0);
        assert!(!broker.has_lease_after(1000));
        broker.detector.handle_peer_confirmation(BrokerId(3), broker.now_ms);
        assert!(broker.has_lease_after(0));

        let mut broker = Broker::one_of(3, false);
        broker.stall();
        broker.detector.handle_peer_confirmation(BrokerId(2), broker.now_ms);
        assert!(!broker.has_lease_after(200), "the controller may still respond");
        assert!(broker.has_lease_after(100));
    }

    #[test]
    fn a_broker_that_was_replaced_during_a_stall_gets_no_lease() {
        let mut broker = Broker::one_of(3, false);
        broker.stall();
        broker.detector.handle_peer_response(BrokerId(2), true);
        broker.detector.handle_peer_confirmation(BrokerId(3), broker.now_ms);
        assert!(!broker.has_lease_after(60_000) && !broker.detector.is_confirming());
        broker.hear_controller(11, false, broker.now_ms);
        broker.image.set_index(11);
        assert!(broker.has_lease_after(0));
    }

    #[test]
    fn a_stall_without_any_response_ends_in_isolation() {
        let mut broker = Broker::one_of(3, false);
        broker.stall();
        assert!(!broker.has_lease_after(SESSION_MS - STEP_MS_MAX));
        assert!(broker.has_lease_after(100));
        assert_eq!(broker.after(0, &[]), isolated_from(&[2, 3]));
        broker.stall();
        assert!(broker.has_lease_after(300), "an isolated broker does not wait for a whole session again");
    }

    #[test]
    fn one_witness_suffices_until_it_retracts() {
        let mut broker = Broker::one_of(3, false);
        broker.detector.handle_peer_response(BrokerId(2), true);
        broker.detector.handle_peer_response(BrokerId(3), false);
        assert_eq!(broker.after(60_000, &[]), BrokerStanding::Replaced);
        broker.detector.handle_peer_response(BrokerId(2), false);
        assert_eq!(broker.after(0, &[]), BrokerStanding::Trusted);
    }

    #[test]
    fn a_fenced_broker_is_replaced_until_its_metadata_catches_up() {
        let mut broker = Broker::one_of(3, false);
        broker.detector.handle_heartbeat_response(11, false);
        assert_eq!(broker.after(0, &[]), BrokerStanding::Trusted, "lag alone is normal");
        broker.detector.handle_heartbeat_response(12, true);
        assert_eq!(broker.after(0, &[]), BrokerStanding::Replaced);
        broker.detector.handle_heartbeat_response(13, false);
        assert_eq!(broker.after(0, &[]), BrokerStanding::Replaced);
        broker.image.set_index(13);
        assert_eq!(broker.after(0, &[]), BrokerStanding::Trusted);
    }

    #[test]
    fn a_starting_broker_is_not_replaced() {
        for (fenced, index) in [(true, 11), (false, 9)] {
            let mut broker = Broker::one_of(3, fenced);
            broker.detector.handle_heartbeat_response(index, true);
            assert_eq!(broker.after(0, &[]), BrokerStanding::Trusted);
        }
    }
}
