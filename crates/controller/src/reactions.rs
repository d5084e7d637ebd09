//! The controller's reactions to brokers that are running, but are slow, cannot reach each other, or cannot reach the
//! controller. No reaction may leave the partitions worse off than doing nothing.
//!
//! | module | job |
//! | --- | --- |
//! | [`evidence`] | derives from heartbeats who reaches whom, and who is slow |
//! | [`choice`] | compares the possible reactions by what the partitions can commit afterwards |
//! | [`hysteresis`] | delays the beginning and the end of a degradation |
//! | [`routes`] | derives each partition's leader and ISR from the degradations |
//!
//! The choice is made again whenever a heartbeat shows a fault, so no rule is needed to undo a reaction. All of this
//! is soft state: a new controller finds the degraded brokers in the metadata, and measures everything else anew.

pub(crate) mod choice;
mod evidence;
mod hysteresis;
pub(crate) mod routes;

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::config::EMPTY_CONFIG;
use ottla_cluster::config::keys::broker::{MIN_INSYNC_REPLICAS, OTTLA_SLOW_BROKER_DETECTION_ENABLE};
use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::ids::BrokerId;

use super::placement::is_active;
use super::{Controller, Outcome, SoftState, TickEvent};
pub use choice::Voters;
use choice::{Choice, Facts};
use evidence::Evidence;
use hysteresis::Hysteresis;
pub use hysteresis::StragglerTiming;

/// Heartbeats are gathered for this long before they are judged.
const GATHER_MS: i64 = 100;

/// Times are monotonic milliseconds.
#[derive(Clone, Debug)]
pub(super) struct Reactions {
    evidence: Evidence,
    hysteresis: Hysteresis,
    voters: Voters,
    /// The last choice, with the index of the metadata and the facts that it was made from.
    last: Option<(i64, Facts, Choice)>,
    /// When [`Controller::react`] has to be called; `None` while there is no fault.
    pub(super) due_ms: Option<i64>,
    /// Index of the last metadata in which no partition had to change for a degraded broker.
    settled_index: Option<i64>,
    /// The brokers that were unfenced without reaching the controller. The model can overrate what such a broker brings.
    /// If a later choice gives it up, the value has the brokers that reach the controller, and it stays fenced until they change.
    readmitted: BTreeMap<BrokerId, Option<BTreeSet<BrokerId>>>,
}

impl Reactions {
    pub(super) fn new(timing: StragglerTiming, session_ms: i64) -> Self {
        Self {
            evidence: Evidence::new(timing.link_ms, session_ms),
            hysteresis: Hysteresis::new(timing),
            voters: Voters::default(),
            last: None,
            due_ms: None,
            settled_index: None,
            readmitted: BTreeMap::new(),
        }
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        image: &MetadataImage,
        request: &BrokerHeartbeatRequest,
        now_ms: i64,
    ) {
        self.readmitted.remove(&BrokerId(request.broker_id));
        let has_symptom = self.evidence.handle_heartbeat(request, now_ms);
        let is_degraded = image.degradation(BrokerId(request.broker_id)).is_some();
        if has_symptom || is_degraded || request.want_shut_down || self.hysteresis.is_waiting() {
            self.react_at(now_ms + GATHER_MS);
        }
    }

    pub(super) fn react_at(&mut self, at_ms: i64) {
        self.due_ms = Some(self.due_ms.map_or(at_ms, |due_ms| due_ms.min(at_ms)));
    }
}

impl SoftState {
    /// A heartbeat has reached another coordinator at `at_ms`. Only its id, epoch and unreached brokers are known. If the
    /// controller has had none since, the broker keeps its whole session although its control connection may have ended.
    pub fn handle_searching(
        &mut self,
        image: &MetadataImage,
        heartbeat: &BrokerHeartbeatRequest,
        coordinator: i32,
        at_ms: i64,
    ) {
        let id = BrokerId(heartbeat.broker_id);
        let is_registered = image.broker(id).is_some_and(|it| it.epoch == heartbeat.broker_epoch);
        if is_registered && at_ms > self.silent_since_ms(id) {
            self.reactions.evidence.handle_contact(heartbeat, coordinator, at_ms);
            self.reactions.react_at(at_ms + GATHER_MS);
            self.forgive_reset(id);
        }
    }

    /// Sets which coordinators could take the quorum over. To be called before each tick.
    pub fn set_voters(&mut self, voters: Voters) {
        self.reactions.voters = voters;
    }
}

impl Controller<'_> {
    /// Chooses the reaction to the present faults, and carries it out. What is not committed is decided again.
    pub(super) fn react(&mut self, soft_state: &mut SoftState, now_ms: i64) -> Outcome<Vec<TickEvent>> {
        let mut searching =
            soft_state.reactions.evidence.searching(|id| soft_state.silent_since_ms(id), now_ms);
        let mut silent = soft_state.silent_brokers(&self.image, now_ms);
        let connected: BTreeSet<BrokerId> =
            self.image.serving_brokers().into_keys().filter(|id| !silent.contains(id)).collect();
        let was_tried = |id: BrokerId| {
            soft_state.reactions.readmitted.get(&id).is_some_and(|it| it.as_ref() == Some(&connected))
        };
        searching.retain(|id, _| silent.contains(id) || !was_tried(*id));
        silent.retain(|id| !searching.contains_key(id));
        let has_silent = !silent.is_empty();
        let Reactions { evidence, hysteresis, voters, last, due_ms, settled_index, .. } =
            &mut soft_state.reactions;
        *due_ms = None;
        evidence.forget_old(&self.image, now_ms);
        let detects_slow = self.topic_layers(&EMPTY_CONFIG).get(OTTLA_SLOW_BROKER_DETECTION_ENABLE);
        let slow = if detects_slow { evidence.slow_brokers(&self.image) } else { BTreeMap::new() };
        let facts = Facts {
            broken_links: evidence.broken_links(&self.image, &searching),
            slow: slow.keys().copied().collect(),
            searching: searching.iter().map(|(id, it)| (*id, it.keys().copied().collect())).collect(),
            silent,
            voters: voters.clone(),
        };
        let known = last.take().filter(|(index, known, _)| *index == self.image.index() && *known == facts);
        let choice = known.map_or_else(
            || choice::choose(&self.image, &facts, &|topic| self.min_insync(topic)),
            |(.., choice)| choice,
        );
        *last = Some((self.image.index(), facts, choice.clone()));

        let (mut records, mut response) = (Vec::new(), Vec::new());
        let own_min_isr = MIN_INSYNC_REPLICAS.value_in(&self.settings.fixed).unwrap_or(1);
        let awaits_fencing = |id: &BrokerId| is_active(&self.image, *id) && !choice.kept.contains(id);
        let is_failing_over =
            has_silent || searching.keys().any(awaits_fencing) || !choice.successors.is_empty();
        let wanted = hysteresis::Wanted {
            links: &choice.degraded,
            slow: &slow,
            detects_slow,
            own_min_isr,
            is_failing_over,
        };
        for (id, condition) in hysteresis.step(&self.image, &wanted, evidence, now_ms) {
            response.push(match condition.degradation {
                Some(it) => TickEvent::Degraded(id, it.cause),
                None => TickEvent::Restored(id),
            });
            records.extend(self.change_condition(id, |present| *present = condition));
        }
        // New partitions begin with all replicas in their ISRs.
        let may_have_new =
            self.image.degraded_brokers().next().is_some() && *settled_index != Some(self.image.index());
        if may_have_new || !records.is_empty() {
            records.extend(self.apply_conditions());
            *settled_index = records.is_empty().then(|| self.image.index());
        }

        for (&id, contacts) in &searching {
            let Some(broker) = self.image.broker(id).cloned() else { continue };
            // The last contact with another coordinator counts as a heartbeat.
            let last_contact_ms = contacts.values().copied().max().filter(|_| choice.kept.contains(&id));
            soft_state.extend_session(&broker, last_contact_ms);
            if let Some(given_up) = soft_state.reactions.readmitted.get_mut(&id) {
                *given_up = last_contact_ms.is_none().then(|| connected.clone());
            }
            if broker.fenced && last_contact_ms.is_some() {
                soft_state.reactions.readmitted.insert(id, None);
                records.extend(self.unfence(&broker));
                response.push(TickEvent::Readmitted(id));
            }
        }
        if !choice.successors.is_empty() {
            let cut_off = searching.into_keys().collect::<BTreeSet<_>>();
            response.push(TickEvent::QuorumHandover { successors: choice.successors, cut_off });
        }
        Outcome { records, response }
    }
}
