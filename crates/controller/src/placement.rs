//! Chooses the brokers for replicas. Each choice takes the broker with the lowest load, first within the topic, then over all topics, so
//! that leaders and followers are spread for many small topics as well as for a large one. Each partition is on as many racks as
//! possible.

use std::collections::BTreeMap;

use ottla_cluster::image::{BrokerImage, MetadataImage};
use ottla_cluster::limits::DEGRADED_ISR_MIN;
use ottla_cluster::topic_name::{SCHEMAS_TOPIC, is_internal};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::PartitionRecord;
use ottla_protocol::ids::{BrokerId, Uuid};

use super::Refusal;

/// Chooses replicas for `count` new partitions of the topic `name`, which may be new. The first replica of each is on a broker that may lead;
/// fenced brokers are used only if the others do not suffice. See [`candidates`] for cordoned ones.
pub(super) fn place(
    image: &MetadataImage,
    name: &str,
    count: usize,
    replication_factor: i16,
    entropy: &mut dyn FnMut() -> u64,
) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    let replicas = usize::try_from(replication_factor).unwrap_or(0);
    let mut loads = Loads::new(image, name, replicas, entropy);
    let active: Vec<BrokerId> = loads.active().collect();
    if active.is_empty() || loads.brokers.len() < replicas {
        return Err((ErrorCode::InvalidReplicationFactor, too_few(image, &loads, replication_factor)));
    }
    // Leaders are placed first, so that the followers can even out the remaining differences.
    let mut placed: Vec<Vec<BrokerId>> = Vec::with_capacity(count);
    for _ in 0..count {
        let leader = loads.next_leader(&active).expect("at least one broker is active");
        loads.add_leader(leader);
        loads.add_replica(leader, leader);
        placed.push(vec![leader]);
    }
    for chosen in &mut placed {
        while chosen.len() < replicas {
            let next = loads.next_follower(chosen).expect("as many brokers as replicas were counted");
            loads.add_replica(chosen[0], next);
            chosen.push(next);
        }
    }
    Ok(placed)
}

/// A new partition with these replicas. Those that may lead are in sync, and the first of them with the best [`leader_rank`] leads.
pub(super) fn new_partition(
    image: &MetadataImage,
    topic: Uuid,
    number: i32,
    replicas: &[BrokerId],
) -> PartitionRecord {
    let isr: Vec<i32> = replicas.iter().filter(|id| is_active(image, **id)).map(|id| id.0).collect();
    PartitionRecord {
        partition_id: number,
        topic_id: topic,
        leader: isr.iter().copied().min_by_key(|id| leader_rank(image, BrokerId(*id))).unwrap_or(-1),
        isr,
        replicas: replicas.iter().map(|id| id.0).collect(),
        directories: replicas.iter().map(|id| directory(image, *id)).collect(),
        leader_epoch: image.first_leader_epoch().0,
        partition_epoch: 0,
        ..PartitionRecord::default()
    }
}

/// Checks replicas that a client chose for a new partition.
pub(super) fn validate_assignment(image: &MetadataImage, replicas: &[i32]) -> Result<Vec<BrokerId>, Refusal> {
    let chosen = validate_replicas(image, replicas, &[])?;
    if !chosen.iter().any(|id| is_active(image, *id)) {
        let text =
            "All brokers specified in the manual partition assignment are fenced or in controlled shutdown.";
        return Err((ErrorCode::InvalidReplicaAssignment, text.to_owned()));
    }
    Ok(chosen)
}

/// Checks replicas that a client chose: registered brokers, each once. A cordoned broker has to be among the `present` replicas.
pub(super) fn validate_replicas(
    image: &MetadataImage,
    replicas: &[i32],
    present: &[BrokerId],
) -> Result<Vec<BrokerId>, Refusal> {
    let refuse = |text: String| Err((ErrorCode::InvalidReplicaAssignment, text));
    if replicas.is_empty() {
        return refuse("The manual partition assignment includes an empty replica list.".to_owned());
    }
    let mut seen = Vec::with_capacity(replicas.len());
    for &id in replicas {
        if image.broker(BrokerId(id)).is_none() {
            return refuse(format!(
                "The manual partition assignment includes broker {id}, but no such broker is registered."
            ));
        }
        if seen.contains(&BrokerId(id)) {
            return refuse(format!(
                "The manual partition assignment includes the broker {id} more than once."
            ));
        }
        if image.is_cordoned(BrokerId(id)) && !present.contains(&BrokerId(id)) {
            return refuse(format!(
                "The manual partition assignment includes broker {id}, but it is cordoned."
            ));
        }
        seen.push(BrokerId(id));
    }
    Ok(seen)
}

/// Among the replicas that may lead, only those with the lowest rank do.
pub(super) fn leader_rank(image: &MetadataImage, id: BrokerId) -> (bool, bool) {
    (image.degradation(id).is_some(), image.is_cordoned(id))
}

/// Whether a broker may lead and join an ISR.
pub(super) fn is_active(image: &MetadataImage, id: BrokerId) -> bool {
    image.broker(id).is_some_and(|broker| !broker.fenced && !broker.in_controlled_shutdown)
}

/// The directory of a new replica on a broker. It is known if the broker has only one; otherwise the broker chooses and reports it.
pub(super) fn directory(image: &MetadataImage, id: BrokerId) -> Uuid {
    match image.broker(id).map(|broker| broker.log_dirs.as_slice()) {
        Some([only]) => *only,
        _ => Uuid::ZERO,
    }
}

/// The brokers that may get replicas of the topic `name`. Cordoned brokers are left out, unless an internal topic needs them for its
/// `factor` replicas: offsets must not lose their redundancy to a cordon.
pub(super) fn candidates<'a>(
    image: &'a MetadataImage,
    name: &str,
    factor: usize,
) -> impl Iterator<Item = &'a BrokerImage> + use<'a> {
    let uncordoned = image.brokers().filter(|it| is_active(image, it.id) && !image.is_cordoned(it.id));
    let needs_all = (is_internal(name) || name == SCHEMAS_TOPIC) && uncordoned.count() < factor;
    image.brokers().map(|broker| &**broker).filter(move |broker| needs_all || !image.is_cordoned(broker.id))
}

/// The load of every registered broker that may get replicas of a topic.
pub(super) struct Loads<'a> {
    brokers: BTreeMap<BrokerId, Load<'a>>,
    /// By leader, how often each broker follows it in the topic: when a broker fails, the others should share its work.
    followers: BTreeMap<BrokerId, BTreeMap<BrokerId, usize>>,
}

struct Load<'a> {
    rack: Option<&'a str>,
    is_active: bool,
    /// It is degraded, and the topic has too few replicas for it to leave the ISRs.
    would_slow_writes: bool,
    /// Random: decides between brokers with equal loads.
    rank: u64,
    leaders_of_topic: usize,
    leaders: usize,
    replicas_of_topic: usize,
    replicas: usize,
}

impl<'a> Loads<'a> {
    /// The load over all topics; the leaders and replicas of the topic `name` are also counted separately.
    pub(super) fn new(
        image: &'a MetadataImage,
        name: &str,
        factor: usize,
        entropy: &mut dyn FnMut() -> u64,
    ) -> Self {
        let topic = image.topic_by_name(name);
        let brokers = candidates(image, name, factor).map(|broker| {
            let total = image.usage().broker_load(broker.id);
            let load = Load {
                rack: broker.rack.as_deref(),
                is_active: is_active(image, broker.id),
                would_slow_writes: factor <= DEGRADED_ISR_MIN && broker.condition.degradation.is_some(),
                rank: entropy(),
                leaders_of_topic: 0,
                leaders: total.leaders,
                replicas_of_topic: 0,
                replicas: total.replicas,
            };
            (broker.id, load)
        });
        let mut loads = Self { brokers: brokers.collect(), followers: BTreeMap::new() };
        for partition in topic.iter().flat_map(|topic| &topic.partitions) {
            if let Some(leader) = partition.replicas.first() {
                loads.note_leader(*leader);
                partition.replicas.iter().for_each(|id| loads.note_replica(*leader, *id));
            }
        }
        loads
    }

    /// Brokers that may lead, by id.
    pub(super) fn active(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers.iter().filter(|(_, load)| load.is_active).map(|(id, _)| *id)
    }

    /// The candidate that leads the fewest partitions.
    pub(super) fn next_leader(&self, candidates: &[BrokerId]) -> Option<BrokerId> {
        let load = |id: &BrokerId| {
            let load = self.brokers.get(id)?;
            Some((load.would_slow_writes, load.leaders_of_topic, load.leaders, load.rank))
        };
        candidates.iter().copied().filter_map(|id| Some((load(&id)?, id))).min().map(|(_, id)| id)
    }

    /// The next replica after `chosen`, whose first is the leader: preferably an active broker in the rack that has the fewest of them.
    pub(super) fn next_follower(&self, chosen: &[BrokerId]) -> Option<BrokerId> {
        // The key is computed for each broker and each replica, so it looks up as little as it can.
        let racks: Vec<_> = chosen.iter().filter_map(|id| Some(self.brokers.get(id)?.rack)).collect();
        let followers = chosen.first().and_then(|leader| self.followers.get(leader));
        let key = |id: BrokerId, load: &Load<'_>| {
            let pair = followers.and_then(|followers| followers.get(&id).copied());
            let crowd = racks.iter().filter(|rack| **rack == load.rack).count();
            (
                !load.is_active,
                crowd,
                load.would_slow_writes,
                load.replicas_of_topic,
                pair.unwrap_or(0),
                load.replicas,
                load.rank,
            )
        };
        let free = self.brokers.iter().filter(|(id, _)| !chosen.contains(id));
        free.map(|(id, load)| (key(*id, load), *id)).min().map(|(_, id)| id)
    }

    /// Counts `id` as the preferred leader of one more partition of the topic.
    pub(super) fn add_leader(&mut self, id: BrokerId) {
        self.note_leader(id);
        if let Some(load) = self.brokers.get_mut(&id) {
            load.leaders += 1;
        }
    }

    fn note_leader(&mut self, id: BrokerId) {
        if let Some(load) = self.brokers.get_mut(&id) {
            load.leaders_of_topic += 1;
        }
    }

    /// Counts `id` as the preferred leader of one partition less of the topic.
    pub(super) fn remove_leader(&mut self, id: BrokerId) {
        if let Some(load) = self.brokers.get_mut(&id) {
            load.leaders_of_topic = load.leaders_of_topic.saturating_sub(1);
            load.leaders = load.leaders.saturating_sub(1);
        }
    }

    /// Counts one more replica of the topic on `id`. `leader` is the partition's preferred leader.
    pub(super) fn add_replica(&mut self, leader: BrokerId, id: BrokerId) {
        self.note_replica(leader, id);
        if let Some(load) = self.brokers.get_mut(&id) {
            load.replicas += 1;
        }
    }

    fn note_replica(&mut self, leader: BrokerId, id: BrokerId) {
        if let Some(load) = self.brokers.get_mut(&id) {
            load.replicas_of_topic += 1;
        }
        if leader != id {
            *self.followers.entry(leader).or_default().entry(id).or_default() += 1;
        }
    }
}

fn too_few(image: &MetadataImage, loads: &Loads<'_>, replication_factor: i16) -> String {
    let registered = loads.brokers.len();
    let cordoned = image.brokers().count() - registered;
    if cordoned > 0 {
        return format!(
            "Unable to replicate the partition {replication_factor} time(s): {cordoned} broker(s) are cordoned, and only {} other \
             broker(s) are online.",
            loads.active().count()
        );
    }
    if loads.active().next().is_none() && registered > 0 {
        return "All brokers are currently fenced or in controlled shutdown.".to_owned();
    }
    format!(
        "Unable to replicate the partition {replication_factor} time(s): The target replication factor of \
         {replication_factor} cannot be reached because only {registered} broker(s) are registered."
    )
}
