//! Chooses the reaction to brokers that cannot reach each other or the controller. This is a pure function.
//!
//! A candidate says which brokers without a connection to the controller keep serving, which brokers are degraded for
//! their links, and whether another coordinator takes the quorum over. A model of the partitions gives each candidate a
//! [`Score`]. Among equal ones, the first wins: it degrades nobody, and lets sessions expire as Kafka does.
//!
//! These constraints hold for every candidate:
//!
//! * Only replicas that have all committed records are elected, and an ISR keeps two members ([`Routes`]).
//! * A broker whose heartbeats reach the controller is never fenced.
//! * A handover of the quorum does not rely on brokers that may not reach the successor, and does not add to their number.
//! * Slow brokers are always degraded, since [`Routes`] takes one out of an ISR only if that makes the partition faster.
//!
//! The model counts a replica as a member of the ISR although a reaction keeps it out, and assumes both the leader
//! that is certain to result and the preferred one. So a reaction does not look needless because it has worked.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::features::COORDINATOR_FEATURE;
use ottla_cluster::image::{
    BrokerCondition, Degradation, DegradationCause, LatencyKind, MetadataImage, MinInsync, PartitionImage,
    Slowness,
};
use ottla_cluster::limits::DEGRADED_ISR_MIN;
use ottla_cluster::links::Link;
use ottla_protocol::ids::BrokerId;

use super::routes::Routes;
use crate::partition_change::{Incumbent, clean_leader, has_directory};
use crate::placement::is_active;

/// Of more layouts than this, an even sample is judged, so that the choice stays quick in a large cluster.
const LAYOUTS_MAX: usize = 500;

/// The coordinators, as the controller sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    /// The controller's `node.id`.
    pub me: i32,
    /// The other voters that respond to it. Empty if it may not hand over now.
    pub responding: Vec<i32>,
    /// Those that do not respond.
    pub unresponsive: Vec<i32>,
    /// Whether a broker that reaches the controller may be assumed to reach its successor. If handovers always relied on
    /// that, they could go round in circles.
    pub may_assume_links: bool,
}

impl Voters {
    /// The voters that could be elected without the controller's own vote, which may take longer than an election lasts.
    /// `reaches` says whether an unresponsive voter is known to be running and to reach a candidate.
    pub fn electable(&self, reaches: impl Fn(i32, i32) -> bool) -> Vec<i32> {
        let voter_count = 1 + self.responding.len() + self.unresponsive.len();
        let votes = |candidate: i32| {
            self.responding.len() + self.unresponsive.iter().filter(|it| reaches(**it, candidate)).count()
        };
        self.responding.iter().copied().filter(|it| 2 * votes(*it) > voter_count).collect()
    }
}

/// The present faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) broken_links: BTreeSet<Link>,
    pub(crate) slow: BTreeSet<BrokerId>,
    /// The brokers that are running but do not reach the controller, with the coordinators that they do reach.
    pub(crate) searching: BTreeMap<BrokerId, BTreeSet<i32>>,
    /// The brokers that no coordinator hears from, but whose sessions have not expired yet.
    pub(crate) silent: BTreeSet<BrokerId>,
    pub(crate) voters: Voters,
}

/// The brokers to degrade, each with its broken links.
pub(crate) type Degraded = BTreeMap<BrokerId, BTreeSet<Link>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Choice {
    pub(crate) degraded: Degraded,
    /// The brokers that serve although they do not reach the controller.
    pub(crate) kept: BTreeSet<BrokerId>,
    /// The coordinators of which one should take the quorum over; empty if the controller stays.
    pub(crate) successors: Vec<i32>,
}

/// Numbers of partitions, by decreasing importance. Only a gain in these is worth a handover of the quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Service {
    /// `committing` and `prompt` without the preferred leaders, which may be unable to take over.
    certain: (usize, usize),
    /// They commit, at the latest when their leader has removed a follower for its lag.
    committing: usize,
    /// They commit without such a wait.
    prompt: usize,
    /// They also wait for no slow broker.
    fast: usize,
    /// They commit with at least two copies.
    redundant: usize,
    /// They commit, and their leader reaches the controller.
    connected: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    service: Service,
    replicas_in_sync: usize,
    /// The broken links between brokers that lead. Transactions need these, even if replication does not.
    links_between_leaders: Reverse<usize>,
}

/// What the outcome for a partition depends on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Layout {
    /// Those with a usable directory, the preferred leader first.
    replicas: Vec<BrokerId>,
    /// Those that are in sync or eligible, or would be without a reaction.
    members: Vec<BrokerId>,
    /// Those of them that are not in the ISR.
    absent: Vec<BrokerId>,
    /// The absent ones that can be elected without catching up first.
    eligible: Vec<BrokerId>,
    leader: BrokerId,
    min_isr: usize,
}

struct Model<'a> {
    image: &'a MetadataImage,
    facts: &'a Facts,
    /// The partitions that a fault concerns: each layout with their number.
    layouts: Vec<(Layout, usize)>,
    /// The brokers that are running and not about to stop.
    running: BTreeSet<BrokerId>,
}

/// The state of the cluster after one reaction.
struct Candidate<'a> {
    /// The brokers that serve.
    conditions: BTreeMap<BrokerId, BrokerCondition>,
    disconnected: &'a BTreeSet<BrokerId>,
}

/// `min_isr` returns a topic's `min.insync.replicas`.
pub(crate) fn choose(image: &MetadataImage, facts: &Facts, min_isr: &dyn Fn(&str) -> MinInsync) -> Choice {
    let model = Model::new(image, facts, min_isr);
    let searching: BTreeSet<BrokerId> =
        facts.searching.keys().filter(|id| model.running.contains(id)).copied().collect();
    let (score, choice) = model.best(&searching);

    let is_degraded = |node: i32| has_broker(image, node) && image.degradation(BrokerId(node)).is_some();
    let merit = |service: Service, disconnected: &BTreeSet<BrokerId>, controller: i32| {
        (service, 2 * disconnected.len() < model.running.len(), !is_degraded(controller))
    };
    let (mut best, mut successors) = (merit(score.service, &searching, facts.voters.me), Vec::new());
    let mut services = BTreeMap::new();
    // Relying on the vote of a node that is cut off is only worth it if all brokers would reach the successor, and
    // fencing that node would not do. The links between that node and the controller's broker are probably broken as well.
    let is_needed = LazyCell::new(|| {
        let me = BrokerId(facts.voters.me);
        let mut likely = facts.clone();
        likely.broken_links.extend(
            searching.iter().flat_map(|id| [(*id, me), (me, *id)]).map(|(from, to)| Link { from, to }),
        );
        !Model::new(image, &likely, min_isr).best(&searching).1.kept.is_empty()
    });
    let reaches = |node: i32, voter: i32| {
        has_broker(image, node)
            && searching.contains(&BrokerId(node))
            && model.disconnected_from(voter).is_empty()
            && *is_needed
    };
    for voter in facts.voters.electable(reaches).into_iter().filter(|voter| !is_degraded(*voter)) {
        let disconnected = model.disconnected_from(voter);
        if disconnected.len() > searching.len() {
            continue;
        }
        // The successor may not hear from those brokers through any coordinator, so it cannot be relied on to keep them.
        let without = || model.best_of(vec![BTreeSet::new()], &disconnected).0.service;
        let service = *services.entry(disconnected.clone()).or_insert_with(without);
        let merit = merit(service, &disconnected, voter);
        if merit > best {
            (best, successors) = (merit, vec![voter]);
        } else if merit == best && !successors.is_empty() {
            successors.push(voter);
        }
    }
    if successors.is_empty() {
        return choice;
    }
    // The successor decides about the brokers. Until then, none is fenced or unfenced.
    let kept = searching.into_iter().filter(|id| is_active(image, *id)).collect();
    Choice { kept, successors, ..choice }
}

/// Whether a coordinator shares its process with a broker.
fn has_broker(image: &MetadataImage, node: i32) -> bool {
    image.broker(BrokerId(node)).is_some_and(|it| it.features.contains_key(COORDINATOR_FEATURE))
}

/// The cause that describes these links of a broker.
pub(super) fn cause_of(id: BrokerId, links: &BTreeSet<Link>) -> Option<DegradationCause> {
    let inbound =
        links.iter().find(|link| link.to == id).map(|link| DegradationCause::UnreachableFrom(link.from));
    inbound.or(links.first().map(|link| DegradationCause::CannotReach(link.to)))
}

impl<'a> Model<'a> {
    fn new(image: &'a MetadataImage, facts: &'a Facts, min_isr: &dyn Fn(&str) -> MinInsync) -> Self {
        // A handover of the quorum can cut off any broker.
        let is_suspect = |id: &BrokerId| facts.slow.contains(id) || !facts.searching.is_empty();
        let is_broken =
            |from: &BrokerId, to: &BrokerId| facts.broken_links.contains(&Link { from: *from, to: *to });
        let is_concerned = |it: &PartitionImage| {
            it.replicas.iter().any(|id| is_suspect(id) || it.replicas.iter().any(|to| is_broken(id, to)))
        };
        let mut counts: BTreeMap<Layout, usize> = BTreeMap::new();
        let has_choice = !facts.broken_links.is_empty() || !facts.searching.is_empty();
        for topic in image.topics().take_while(|_| has_choice) {
            let mut configured = None;
            for it in topic.partitions.iter().filter(|it| is_concerned(it)) {
                let usable =
                    it.replicas.iter().filter(|id| has_directory(image, **id, it.directory_on(**id)));
                let replicas: Vec<BrokerId> = usable.copied().collect();
                let lists = [&it.isr, &it.eligible, &it.degraded, &it.returning];
                let members: Vec<BrokerId> = replicas
                    .iter()
                    .filter(|id| lists.iter().any(|list| list.contains(id)))
                    .copied()
                    .collect();
                let absent = members.iter().filter(|id| !it.isr.contains(id)).copied().collect();
                let min_isr = it
                    .replication_factor()
                    .min(configured.get_or_insert_with(|| min_isr(&topic.name)).of(it));
                let eligible = it.eligible.clone();
                *counts
                    .entry(Layout { replicas, members, absent, eligible, leader: it.leader, min_isr })
                    .or_default() += 1;
            }
        }
        let step = counts.len().div_ceil(LAYOUTS_MAX).max(1);
        let running = image.brokers().filter(|it| {
            !it.in_controlled_shutdown
                && !facts.silent.contains(&it.id)
                && (!it.fenced || facts.searching.contains_key(&it.id))
        });
        Self {
            image,
            facts,
            layouts: counts.into_iter().step_by(step).collect(),
            running: running.map(|it| it.id).collect(),
        }
    }

    /// The brokers that may not reach `voter` as the controller.
    fn disconnected_from(&self, voter: i32) -> BTreeSet<BrokerId> {
        let Facts { searching, voters, broken_links, .. } = self.facts;
        let is_local = |id: BrokerId, node: i32| id.0 == node && has_broker(self.image, node);
        // Links that nobody has tested are not assumed to work if the fault extends beyond the controller's node.
        let is_confined =
            broken_links.iter().all(|it| is_local(it.from, voters.me) || is_local(it.to, voters.me));
        let assumes_links = searching.is_empty() || (voters.may_assume_links && is_confined);
        let reaches = |id: &BrokerId| match searching.get(id) {
            Some(reached) => reached.contains(&voter),
            // The broker in the controller's process reaches every coordinator that the controller does.
            None if is_local(*id, voters.me) || is_local(*id, voter) => true,
            None if !has_broker(self.image, voter) => assumes_links,
            // Nobody tests the links to a broker that is out of service.
            None => {
                assumes_links && self.running.contains(&BrokerId(voter)) && self.follows(*id, BrokerId(voter))
            }
        };
        self.running.iter().filter(|id| !reaches(id)).copied().collect()
    }

    /// The best reaction of a controller that these brokers do not reach.
    fn best(&self, disconnected: &BTreeSet<BrokerId>) -> (Score, Choice) {
        let has_broken_link =
            |id: &BrokerId| self.facts.broken_links.iter().any(|it| it.peer_of(*id).is_some());
        let unaffected = disconnected.iter().filter(|id| !has_broken_link(id)).copied().collect();
        let mut options = vec![BTreeSet::new(), unaffected, disconnected.clone()];
        options.dedup();
        self.best_of(options, disconnected)
    }

    /// The best reaction that keeps one of these sets of disconnected brokers serving.
    fn best_of(
        &self,
        options: Vec<BTreeSet<BrokerId>>,
        disconnected: &BTreeSet<BrokerId>,
    ) -> (Score, Choice) {
        let mut best: Option<(Score, Choice)> = None;
        for kept in options {
            let serving = self.running.iter().filter(|id| !disconnected.contains(id) || kept.contains(id));
            let serving: BTreeSet<BrokerId> = serving.copied().collect();
            for degraded in self.degradations(&serving, disconnected) {
                let conditions = serving.iter().map(|id| (*id, self.condition(*id, &degraded))).collect();
                let score = self.score(&Candidate { conditions, disconnected });
                if best.as_ref().is_none_or(|(best, _)| score > *best) {
                    best = Some((score, Choice { degraded, kept: kept.clone(), successors: Vec::new() }));
                }
            }
        }
        best.expect("doing nothing is always a candidate")
    }

    /// The sets of brokers that could be degraded: none, and up to two that each contain an end of every broken link.
    fn degradations(&self, serving: &BTreeSet<BrokerId>, disconnected: &BTreeSet<BrokerId>) -> Vec<Degraded> {
        let links = self
            .facts
            .broken_links
            .iter()
            .filter(|it| serving.contains(&it.from) && serving.contains(&it.to));
        let links: Vec<Link> = links.copied().collect();
        let (first, likeliest) = self.cover(&links, |id| !disconnected.contains(&id));
        // A choice that has been carried out is not exchanged for a similar one.
        let (present, _) =
            self.cover(&links, |id| !disconnected.contains(&id) && self.image.degradation(id).is_some());
        let covered = |it: &Degraded| it.values().map(BTreeSet::len).sum::<usize>();
        let is_as_good = |it: &Degraded| covered(it) == covered(&first) && it.len() <= first.len();
        if is_as_good(&present) {
            return vec![Degraded::new(), present];
        }
        let (second, _) = self.cover(&links, |id| !disconnected.contains(&id) && Some(id) != likeliest);
        // The broker with the most broken links is the likeliest to have further faults.
        let second = Some(second).filter(is_as_good);
        [Degraded::new(), first].into_iter().chain(second).collect()
    }

    /// Takes the broker with the most broken links until none is left. Also returns the first one that it has taken.
    fn cover(&self, links: &[Link], may_degrade: impl Fn(BrokerId) -> bool) -> (Degraded, Option<BrokerId>) {
        let mut left = Degraded::new();
        for (link, end) in
            links.iter().flat_map(|it| [(*it, it.from), (*it, it.to)]).filter(|(_, end)| may_degrade(*end))
        {
            left.entry(end).or_default().insert(link);
        }
        let suspicion = |&(&id, links): &(&BrokerId, &BTreeSet<Link>)| {
            let inbound = links.iter().filter(|link| link.to == id).count();
            let only_outbound =
                links.iter().filter(|it| it.from == id && !links.contains(&Link { from: it.to, to: id }));
            let (image, peers) = (self.image, inbound + only_outbound.count());
            let replicas = image.usage().broker_load(id).replicas;
            (
                peers,
                image.degradation(id).is_some(),
                replicas == 0,
                inbound,
                image.is_cordoned(id),
                Reverse(replicas),
            )
        };
        let (mut degraded, mut likeliest) = (Degraded::new(), None);
        while let Some((&id, _)) = left.iter().filter(|(_, links)| !links.is_empty()).max_by_key(suspicion) {
            let own = left.remove(&id).expect("it was just found");
            for link in &own {
                link.peer_of(id).and_then(|peer| left.get_mut(&peer)).map(|links| links.remove(link));
            }
            degraded.insert(id, own);
            likeliest.get_or_insert(id);
        }
        (degraded, likeliest)
    }

    /// The condition that a broker would get. The model ignores its times and measurements.
    fn condition(&self, id: BrokerId, degraded: &Degraded) -> BrokerCondition {
        let links = degraded.get(&id).cloned().unwrap_or_default();
        let slowness = Slowness { kind: LatencyKind::Sync, latency_us: 0, peer_latency_us: 0 };
        let slow = self.facts.slow.contains(&id).then_some(DegradationCause::Slow(slowness));
        let cause = slow.or(cause_of(id, &links));
        BrokerCondition {
            degradation: cause.map(|cause| Degradation { since_ms: 0, cause, recovery_ms: 0, isr_min: 0 }),
            broken_links: links,
            ..BrokerCondition::default()
        }
    }

    fn score(&self, candidate: &Candidate<'_>) -> Score {
        let leads = |id: BrokerId| {
            let is_preferred = self.image.usage().broker_load(id).leaders > 0;
            is_preferred && candidate.conditions.get(&id).is_some_and(|it| it.degradation.is_none())
        };
        let between_leaders = self.facts.broken_links.iter().filter(|it| leads(it.from) && leads(it.to));
        let mut score = Score { links_between_leaders: Reverse(between_leaders.count()), ..Score::default() };
        let mut preferred_outcomes = Vec::new();
        for (layout, count) in &self.layouts {
            let online = layout.replicas.iter().filter_map(|id| Some((*id, candidate.conditions.get(id)?)));
            let routes = Routes { online: online.collect(), min_isr: layout.min_isr };
            let Some((leader, members)) = self.settle(layout, candidate, &routes) else { continue };
            self.add_outcome(&mut score, *count, candidate, &routes, leader, &members);
            let rank = |id: BrokerId| routes.rank(id, &members, false);
            let preferred = clean_leader(members.iter().copied(), rank, || None);
            let preferred = preferred.filter(|_| !candidate.disconnected.contains(&leader)).unwrap_or(leader);
            preferred_outcomes.push((*count, routes, preferred, members));
        }
        score.service.certain = (score.service.committing, score.service.prompt);
        for (count, routes, leader, mut members) in preferred_outcomes {
            self.join(candidate, &routes, leader, &mut members);
            self.add_outcome(&mut score, count, candidate, &routes, leader, &members);
        }
        score
    }

    fn follows(&self, follower: BrokerId, leader: BrokerId) -> bool {
        !self.facts.broken_links.contains(&Link { from: follower, to: leader })
    }

    /// Adds the replicas that can fetch from `leader`. Only a leader that reaches the controller can change its ISR.
    fn join(
        &self,
        candidate: &Candidate<'_>,
        routes: &Routes<'_>,
        leader: BrokerId,
        members: &mut Vec<BrokerId>,
    ) {
        if !candidate.disconnected.contains(&leader) {
            let online = routes.online.iter().map(|(id, _)| *id);
            *members = online.filter(|id| members.contains(id) || self.follows(*id, leader)).collect();
        }
    }

    /// The leader and the members after all handovers, if each leader has `acks=1` records that only its followers get.
    fn settle(
        &self,
        layout: &Layout,
        candidate: &Candidate<'_>,
        routes: &Routes<'_>,
    ) -> Option<(BrokerId, Vec<BrokerId>)> {
        let mut members: Vec<BrokerId> =
            layout.members.iter().filter(|id| candidate.conditions.contains_key(id)).copied().collect();
        let mut absent = layout.absent.clone();
        // Fencing elects a leader before the new degradations are recorded.
        let recorded =
            routes.online.iter().filter_map(|(id, _)| Some((*id, &self.image.broker(*id)?.condition)));
        let recorded = Routes { online: recorded.collect(), min_isr: routes.min_isr };
        let is_electable =
            |id: &BrokerId, absent: &[BrokerId]| !absent.contains(id) || layout.eligible.contains(id);
        let mut leader = if members.contains(&layout.leader) {
            layout.leader
        } else {
            let rank = |id: BrokerId| recorded.rank(id, &members, false);
            let in_sync = members.iter().copied().filter(|id| !absent.contains(id));
            let eligible = members.iter().copied().filter(|id| layout.eligible.contains(id));
            clean_leader(in_sync, rank, || eligible.min_by_key(|id| rank(*id)))?
        };
        for _ in &layout.replicas {
            let is_connected = !candidate.disconnected.contains(&leader);
            let can_take_over = |id: &BrokerId| is_connected && self.follows(*id, leader);
            self.join(candidate, routes, leader, &mut members);
            absent.retain(|id| !can_take_over(id));
            let electable = members.iter().copied().filter(|id| is_electable(id, &absent));
            let incumbent = Incumbent { id: leader, must_leave: false, is_removed: false };
            let handover = incumbent.handover(electable, None, |id| routes.rank(id, &members, false));
            // The leader names the first successor that gets its records. A required handover happens even if there is none.
            let named = handover.successors.iter().copied().find(can_take_over);
            let forced = handover.successors.first().copied().filter(|_| handover.is_required);
            let Some(next) = named.or(forced) else { break };
            leader = next;
        }
        if candidate.disconnected.contains(&leader) {
            // An eligible replica that is elected becomes the whole ISR.
            members.retain(|id| *id == leader || !(absent.contains(id) || absent.contains(&leader)));
        }
        Some((leader, members))
    }

    /// Adds `count` partitions with this leader to the score.
    fn add_outcome(
        &self,
        score: &mut Score,
        count: usize,
        candidate: &Candidate<'_>,
        routes: &Routes<'_>,
        leader: BrokerId,
        members: &[BrokerId],
    ) {
        let is_connected = !candidate.disconnected.contains(&leader);
        let follows = |id: &BrokerId| self.follows(*id, leader);
        let isr = || members.iter().filter(|id| !routes.is_kept_out(**id, leader, members));
        let (in_sync, is_prompt) = (isr().filter(|id| follows(id)).count(), isr().all(follows));
        if in_sync >= routes.min_isr && (is_prompt || is_connected) {
            let count_if = |holds: bool| if holds { count } else { 0 };
            let service = &mut score.service;
            service.committing += count;
            service.prompt += count_if(is_prompt);
            service.fast += count_if(is_prompt && !isr().any(|id| self.facts.slow.contains(id)));
            service.redundant += count_if(in_sync >= DEGRADED_ISR_MIN);
            service.connected += count_if(is_connected);
        }
        score.replicas_in_sync += count * in_sync;
    }
}
