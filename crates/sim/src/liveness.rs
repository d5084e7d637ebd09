//! Liveness under a lasting fault. When the cluster has recovered from the random faults, one network fault
//! begins and is never repaired. All safety invariants still apply, and also these:
//!
//! * A partition with enough replicas in the healthy part of the cluster never goes longer than
//!   [`WRITE_GAP_US_MAX`] without acknowledging a write with acks=all. If it has no producer, it ends up with an
//!   ISR that could commit one. The exception is a leader that nobody can fetch from and that may commit alone:
//!   it keeps its `acks=1` records, and has the lag limit in addition. That extra time also applies when a broker begins
//!   to lose large messages on all links, and the lag limit expires before the loss is detected.
//! * A leader that was replaced stops acknowledging writes with acks=1 (`history::replaced`).
//! * Once the controller routes around a blocked link, it continues to do so while a partition could use that link.
//! * In half of the runs, a second broker then stops for good. The partitions that still have enough healthy
//!   replicas resume within the same time, including those that need the broker with the fault.

use ottla_cluster::image::PartitionImage;
use ottla_controller::NEXT_IN_SYNC;
use ottla_protocol::generated::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use ottla_protocol::generated::elect_leaders::ElectLeadersRequest;
use ottla_protocol::ids::{BrokerId, ProducerId};
use ottla_storage::files::faulty::Survival;

use crate::client::{Producer, Workload};
use crate::env::CLIENTS_FROM;
use crate::link_faults::{Blocked, NetworkFault};
use crate::message::{Address, ControlRequest, Tp};
use crate::world::{LONG_LAG_MS, QUIET_US, World};

/// Shorter than the lag limit of half of the runs, so that evicting followers for their lag is not enough.
const WRITE_GAP_US_MAX: u64 = LONG_LAG_MS.unsigned_abs() * 1000 - 500_000;
/// A topic with two replicas, at the two ends of a broken link. Neither can be kept out of the ISR.
pub(crate) const PAIRED: &str = "paired";
/// Time for that topic to be created.
const CREATION_US: u64 = 1_000_000;
/// The interval of the checks, and the longest pause of a producer.
const STEP_US: u64 = 500_000;
/// The addresses and producer ids of this phase are beyond those of all earlier clients.
const PRODUCERS_FROM: Address = CLIENTS_FROM + 500;
const PRODUCER_ID: ProducerId = ProducerId(1 << 40);

/// The lasting fault, and the broker that has stopped since.
#[derive(Debug)]
struct Outage<'a> {
    fault: &'a NetworkFault,
    down: Option<BrokerId>,
}

impl World {
    /// To be called after [`World::finish`].
    pub(crate) fn run_with_lasting_fault(&mut self) {
        self.env.now_us += QUIET_US;
        let broker = self.any_broker();
        let fault = NetworkFault::draw(&mut self.env.random, broker, self.config.brokers);
        self.start_producers(crate::TOPIC);
        self.create_paired_topic(&fault);
        self.run_until(self.env.now_us + CREATION_US);
        if !self.history.violations.is_empty() {
            return;
        }
        self.start_producers(PAIRED);

        self.env.trace.count("lasting faults");
        self.env.trace.tell(|| format!("lasting fault: {fault:?}"));
        self.env.net.faults.push(fault.clone());
        self.history.watch_replaced_leaders();
        if fault.blocked == Blocked::MetadataFeed {
            // A stalled feed does no harm until the metadata changes.
            let request = ElectLeadersRequest {
                election_type: NEXT_IN_SYNC,
                topic_partitions: None,
                ..Default::default()
            };
            self.history.note_forced_election(&self.env);
            self.control(ControlRequest::Elect(request));
        }
        self.check_liveness(&Outage { fault: &fault, down: None });
        if self.history.violations.is_empty() && self.env.random.one_in(2) {
            let down = self.stop_another_broker(broker);
            self.check_liveness(&Outage { fault: &fault, down: Some(down) });
        }
    }

    fn check_liveness(&mut self, outage: &Outage<'_>) {
        if let Err(what) = self.await_writes(outage).and_then(|()| self.check_isrs(outage)) {
            self.history.violate(&self.env, format!("liveness: with {outage:?}, {what}"));
        }
    }

    /// Kills or stalls a broker other than `spared` for the rest of the run.
    fn stop_another_broker(&mut self, spared: Address) -> BrokerId {
        let others: Vec<Address> = self.brokers.keys().copied().filter(|it| *it != spared).collect();
        let victim = *self.env.random.pick(&others).expect("there are other brokers");
        self.env.trace.count("second faults");
        self.env.trace.tell(|| format!("second fault: broker {victim} stops"));
        let broker = self.brokers.get_mut(&victim).expect("brokers do not go");
        if self.env.random.one_in(2) {
            broker.crash(&mut self.env, Survival::All);
        } else {
            self.env.pause(victim, 3_600_000_000);
        }
        broker.id
    }

    fn create_paired_topic(&mut self, fault: &NetworkFault) {
        let mut broker_ids = vec![fault.broker.cast_signed(), fault.peers[0].cast_signed()];
        if self.env.random.one_in(2) {
            broker_ids.reverse();
        }
        let topics = vec![CreatableTopic {
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment { broker_ids, ..Default::default() }],
            ..self.new_topic(PAIRED)
        }];
        self.control(ControlRequest::Create(CreateTopicsRequest { topics, ..Default::default() }));
    }

    /// Starts two producers for each partition: the first with acks=all, the second with acks=1.
    fn start_producers(&mut self, topic: &str) {
        let topic = self.quorum.image().topic_by_name(topic).expect("the topic has been created");
        let producers = topic.partitions().flat_map(|(number, _)| {
            [Some(PRODUCER_ID), None].map(|id| {
                Box::new(Producer::new((topic.id, number), id, STEP_US).with_keys()) as Box<dyn Workload>
            })
        });
        let first = self.clients.last_key_value().map_or(PRODUCERS_FROM, |(last, _)| last + 1);
        self.start_clients(first, producers.collect());
    }

    /// Runs for the longest allowed gap, and then until no partition that can commit is in a gap.
    fn await_writes(&mut self, outage: &Outage<'_>) -> Result<(), String> {
        let (began_us, mut was_degraded) = (self.env.now_us, false);
        // Small responses may hide the loss of large ones for longer than the simulation's short recovery time.
        let is_always_reported = outage.down.is_none()
            && matches!(outage.fault.blocked, Blocked::Inbound | Blocked::Outbound | Blocked::Both);
        while self.history.violations.is_empty() {
            self.run_until(self.env.now_us + STEP_US);
            let is_degraded = self.quorum.image().degraded_brokers().any(|(_, it)| it.cause.is_link());
            if was_degraded && !is_degraded && is_always_reported && self.uses_blocked_link(outage.fault) {
                return Err("the degraded broker was restored".to_owned());
            }
            was_degraded = is_degraded;
            let with_acks_all = self.clients.values().step_by(2).map(|client| &client.workload);
            let expected =
                with_acks_all.filter(|it| self.has_healthy_replicas(outage, self.partition(it.tp())));
            let since_us = |tp: Tp| {
                let waits_for_lag =
                    self.keeps_records(outage, self.partition(tp)) || self.evicts_twice(outage);
                began_us + if waits_for_lag { 1000 * self.config.lag_ms_max.unsigned_abs() } else { 0 }
            };
            let oldest = expected
                .map(|it| (it.served_us().max(since_us(it.tp()).min(self.env.now_us)), it.tp()))
                .min();
            match oldest {
                Some((served_us, tp)) if self.env.now_us - served_us >= WRITE_GAP_US_MAX => {
                    let served_s = served_us as f64 / 1e6;
                    return Err(format!(
                        "no write was acknowledged since {served_s:.3} s: {:?}",
                        self.partition(tp)
                    ));
                }
                _ if oldest.map_or(self.env.now_us, |it| it.0) >= began_us + WRITE_GAP_US_MAX => break,
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether a follower that cannot reach its leader is in an ISR that can spare it, or would be without a degradation.
    fn uses_blocked_link(&self, fault: &NetworkFault) -> bool {
        self.quorum.image().topics().flat_map(|topic| topic.partitions()).any(|(_, it)| {
            let members =
                || it.isr.iter().chain(&it.degraded).chain(&it.returning).map(|id| id.0.cast_unsigned());
            members().count() > 2
                && members().any(|follower| fault.blocks_link(follower, it.leader.0.cast_unsigned()))
        })
    }

    /// Covers the partitions without producers, such as those of internal topics.
    fn check_isrs(&self, outage: &Outage<'_>) -> Result<(), String> {
        // Only writes reveal the loss of large messages.
        if outage.fault.blocked == Blocked::LargeMessages || !self.history.violations.is_empty() {
            return Ok(());
        }
        let can_commit = |it: &PartitionImage| {
            it.isr.contains(&it.leader)
                && it.isr.len() >= it.min_isr(self.config.min_insync_replicas)
                && it.isr.iter().all(|id| can_replicate(outage, *id, it.leader))
        };
        let mut partitions = self.quorum.image().topics().flat_map(|topic| topic.partitions());
        match partitions.find(|(_, it)| {
            self.has_healthy_replicas(outage, it) && !can_commit(it) && !self.keeps_records(outage, it)
        }) {
            Some((_, partition)) => Err(format!("a partition cannot commit: {partition:?}")),
            None => Ok(()),
        }
    }

    fn partition(&self, tp: Tp) -> &PartitionImage {
        self.quorum.image().partition(tp.0, tp.1).expect("the topics of this phase are not deleted")
    }

    /// Whether the leader may commit alone, and nobody can fetch from it.
    fn keeps_records(&self, outage: &Outage<'_>, partition: &PartitionImage) -> bool {
        let can_fetch =
            |id: &BrokerId| *id != partition.leader && can_replicate(outage, *id, partition.leader);
        self.config.min_insync_replicas == 1
            && !outage.fault.blocks_metadata()
            && outage.down != Some(partition.leader)
            && !partition.isr.iter().any(can_fetch)
    }

    /// Whether a leader may evict its followers before they report the loss of large messages. After the handover, the ISR then cannot
    /// do without the former leader, which is admitted untested and has to be evicted in turn.
    fn evicts_twice(&self, outage: &Outage<'_>) -> bool {
        outage.fault.blocked == Blocked::LargeMessages
            && outage.down.is_none()
            && outage.fault.peers.len() > 1
            && self.config.min_insync_replicas > 1
            && self.config.lag_ms_max < LONG_LAG_MS
    }

    /// Whether some replica could lead with enough others in sync. Fencing may leave a single in-sync replica,
    /// but routing around a link keeps two.
    fn has_healthy_replicas(&self, outage: &Outage<'_>, partition: &PartitionImage) -> bool {
        let needed = if outage.fault.blocks_metadata() { self.config.min_insync_replicas } else { 2 };
        let replicas = || partition.replicas.iter().copied();
        // After the second fault, a replica may have no way to fetch the committed records that it lacks.
        let can_catch_up = |id: &BrokerId| {
            let complete = || partition.isr.iter().chain(&partition.eligible);
            outage.down.is_none() || complete().any(|other| can_replicate(outage, *id, *other))
        };
        replicas()
            .filter(can_catch_up)
            .any(|leader| replicas().filter(|id| can_replicate(outage, *id, leader)).count() >= needed)
    }
}

/// Whether a replica can stay in sync with a leader, which may be itself.
fn can_replicate(outage: &Outage<'_>, replica: BrokerId, leader: BrokerId) -> bool {
    let Outage { fault, down } = *outage;
    if down.is_some_and(|down| [replica, leader].contains(&down)) {
        return false;
    }
    let (replica, leader) = (replica.0.cast_unsigned(), leader.0.cast_unsigned());
    let is_fenced = fault.blocks_metadata() && [replica, leader].contains(&fault.broker);
    !is_fenced && !fault.blocks_link(replica, leader)
}
