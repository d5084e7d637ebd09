//! Balancing and draining: describes the cluster to the planner, and turns its plan into moves.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Admin, Error, Topic, TopicPartition};
use ottla_protocol::text::{counted, counted_as};
use serde::Serialize;

use crate::error::PlanError;
use crate::moves::Move;
use crate::moves::directories::Directories;
use crate::planner::{self, Broker, Partition, Plan, Role, TooFewBrokers};
use crate::{brokers, hidden_topics, omissions};

/// The most topics that an omission names.
const NAMED_MAX: usize = 10;

/// Evens out the cluster, or, if brokers are `drained`, only empties those. It is out of date if partitions are being moved.
///
/// # Errors
/// When a broker cannot be drained, and errors that the cluster returns.
pub async fn propose(admin: &Admin, drained: &[i32]) -> Result<Proposal, PlanError> {
    PlannerInput::take(admin, drained).await?.propose()
}

/// Reports the partitions that are still on `drained` brokers, since they could not move or were created meanwhile. Those that have
/// `moved` may still be listed by a broker that lags.
///
/// # Errors
/// Errors that the cluster returns.
pub fn check_drained<'a>(
    admin: &'a Admin,
    drained: &'a [i32],
    moved: &'a BTreeSet<TopicPartition>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let mut left = 0;
        for topic in admin.list_topics().await? {
            let held = topic.partitions.iter().filter(|it| it.replicas.iter().any(|id| drained.contains(id)));
            left += held.filter(|it| !moved.contains(&TopicPartition::new(&topic.name, it.index))).count();
        }
        if left > 0 {
            let left = counted_as(left, "partition still has", "partitions still have");
            omissions::report(format!("{left} replicas to drain: run this again"));
        }
        Ok(())
    })
}

/// Reports the topics that the plan would have to cover, but that the user may not describe.
async fn report_hidden(
    admin: &Admin,
    listed: &[Topic],
    directories: &Directories,
    drained: &[i32],
) -> Result<(), Error> {
    let mut names = Vec::from_iter(hidden_topics::unlisted(admin, listed).await?.unwrap_or_default());
    let of_broker = |id: i32| directories.all.iter().filter(move |it| it.broker == id);
    // An offline broker lists no replicas, and one with several directories omits those that were never written.
    if !drained.is_empty() && drained.iter().all(|id| of_broker(*id).count() == 1) {
        let replicas = drained.iter().flat_map(|id| of_broker(*id)).flat_map(|it| &it.replicas);
        let held: BTreeSet<&str> = replicas.map(|(place, _)| place.topic.as_str()).collect();
        names.retain(|name| held.contains(name.as_str()));
    }
    let hidden = hidden_topics::denied(admin, names).await?;
    if !hidden.is_empty() {
        omissions::report(format!(
            "the plan does not move the replicas of {} ({}{}): grant this user the Describe permission on all topics",
            counted(hidden.len(), "hidden topic"),
            hidden[..hidden.len().min(NAMED_MAX)].join(", "),
            if hidden.len() > NAMED_MAX { ", ..." } else { "" }
        ));
    }
    Ok(())
}

/// The cluster as the planner sees it, and what is needed to explain its plan.
struct PlannerInput {
    brokers: Vec<Broker>,
    partitions: Vec<Partition>,
    /// For each partition its name, its leader, and whether its preferred leader could lead.
    places: Vec<(TopicPartition, Option<i32>, bool)>,
    /// Of the brokers that report it.
    free_bytes: BTreeMap<i32, i64>,
    /// A cordoned broker that is not being drained.
    cordoned: Option<i32>,
    notes: Vec<String>,
}

impl PlannerInput {
    async fn take(admin: &Admin, drained: &[i32]) -> Result<PlannerInput, PlanError> {
        let cluster = admin.describe_cluster().await?;
        let (fenced, online) = (brokers::offline(admin, &cluster).await?, cluster.brokers);
        let (topics, directories) = (admin.list_topics().await?, Directories::ask(admin).await?);
        let role = |id: i32, role| if drained.contains(&id) { Role::Draining } else { role };
        let conditions = brokers::conditions(admin).await;
        let is_cordoned = |id: i32| conditions.iter().any(|it| it.broker == id && it.is_cordoned);
        let all = online
            .into_iter()
            .map(|it| if is_cordoned(it.id) { (it, Role::Offline) } else { (it, Role::Online) })
            .chain(fenced.into_iter().map(|it| (it, Role::Offline)));
        let registered: BTreeMap<i32, Broker> = all
            .map(|(it, usual)| (it.id, Broker { id: it.id, rack: it.rack, role: role(it.id, usual) }))
            .collect_map();
        let mut brokers = registered.clone();
        let (mut partitions, mut places) = (Vec::new(), Vec::new());
        let (mut leaderless, mut pinned) = (Vec::new(), Vec::new());
        for (number, topic) in topics.iter().enumerate() {
            for partition in topic.partitions.iter().filter(|it| !it.replicas.is_empty()) {
                let place = TopicPartition { topic: topic.name.clone(), partition: partition.index };
                let mut is_movable = partition.leader.is_some();
                let is_wanted =
                    drained.is_empty() || partition.replicas.iter().any(|id| drained.contains(id));
                if !is_movable && is_wanted {
                    leaderless.push(place.clone());
                }
                for &id in partition.replicas.iter().filter(|id| !registered.contains_key(id)) {
                    brokers.insert(id, Broker { id, rack: None, role: role(id, Role::Offline) });
                    // The controller refuses an assignment that names it.
                    is_movable &= drained.contains(&id);
                }
                if !is_movable && is_wanted && partition.leader.is_some() {
                    pinned.push(place.clone());
                }
                let (replicas, bytes) = (partition.replicas.clone(), directories.bytes(&place));
                let is_avoided = conditions.iter().any(|it| it.broker == replicas[0]);
                let may_lead = partition.in_sync_replicas.contains(&replicas[0]) && !is_avoided;
                places.push((place, partition.leader, may_lead));
                partitions.push(Partition { topic: number, replicas, bytes, is_movable });
            }
        }
        if let Some(id) = drained.iter().find(|id| !brokers.contains_key(id)) {
            return Err(PlanError::NotFound(format!(
                "broker {id} does not exist and has no replicas: `ottla cluster` lists the brokers"
            )));
        }
        let mut notes = Vec::new();
        for Broker { id, .. } in brokers.values().filter(|broker| broker.role == Role::Offline) {
            if is_cordoned(*id) {
                notes.push(format!(
                    "broker {id} is cordoned, so no replicas are assigned to it: run `ottla cluster uncordon {id}` to include it"
                ));
                continue;
            }
            let effect = if registered.contains_key(id) {
                "it keeps its replicas and is assigned no new ones"
            } else {
                "its partitions cannot move"
            };
            notes.push(format!("broker {id} is offline, so {effect}: start it, or use --drain {id}"));
        }
        for (stuck, why) in [
            (leaderless, "there is no leader to copy from"),
            (pinned, "a replica is on an unregistered broker"),
        ] {
            if let Some(place) = stuck.first() {
                let count = counted(stuck.len(), "partition");
                omissions::report(format!("{count} cannot move, since {why}, for example {place}"));
            }
        }
        report_hidden(admin, &topics, &directories, drained).await?;
        if registered.values().any(|it| it.rack.is_some()) && registered.values().any(|it| it.rack.is_none())
        {
            notes.push("some brokers have no broker.rack: together they count as one rack".to_owned());
        }
        let mut free_bytes = BTreeMap::new();
        for directory in &directories.all {
            if let Some(bytes) = directory.usable_bytes {
                let free: &mut i64 = free_bytes.entry(directory.broker).or_default();
                *free = free.saturating_add(bytes);
            }
        }
        let cordoned = brokers.keys().copied().find(|id| is_cordoned(*id) && !drained.contains(id));
        Ok(PlannerInput {
            brokers: brokers.into_values().collect(),
            partitions,
            places,
            free_bytes,
            cordoned,
            notes,
        })
    }

    fn propose(mut self) -> Result<Proposal, PlanError> {
        let plan = planner::plan(&self.brokers, &self.partitions).map_err(|TooFewBrokers(index)| {
            let (place, replicas) = (&self.places[index].0, self.partitions[index].replicas.len());
            let left = self.brokers.iter().filter(|broker| broker.role == Role::Online).count();
            if let Some(id) = self.cordoned {
                return PlanError::Invalid(format!(
                    "{place} has {}, but too few of the remaining brokers are online and not cordoned: run \
                     `ottla cluster uncordon {id}`, or add a broker",
                    counted(replicas, "replica")
                ));
            }
            PlanError::Invalid(format!(
                "{place} has {replicas}, but only {left} would remain: add a broker, or lower the \
                 number with `ottla topic move {} --to BROKERS --replicas COUNT`",
                place.topic,
                replicas = counted(replicas, "replica"),
                left = counted(left, "online broker")
            ))
        })?;
        let is_draining = self.brokers.iter().any(|broker| broker.role == Role::Draining);
        let mut notes = std::mem::take(&mut self.notes);
        notes.extend(self.shortfalls(&plan, is_draining));
        let row = |it: &Broker| {
            (it.id, BrokerChange { broker: it.id, rack: it.rack.clone(), ..BrokerChange::default() })
        };
        let mut rows: BTreeMap<i32, BrokerChange> = self.brokers.iter().map(row).collect_map();
        let (mut moves, mut elections, mut copies, mut bytes) = (Vec::new(), Vec::new(), 0, 0);
        for ((partition, (place, leader, may_lead)), to) in
            self.partitions.iter().zip(&self.places).zip(plan.replicas)
        {
            let one = Move::new(place, partition.replicas.clone(), to);
            let is_elected = one.changes_anything() || (*may_lead && !is_draining);
            let next_leader = if is_elected { Some(one.to[0]) } else { *leader };
            for id in &one.from {
                let row = rows.get_mut(id).expect("all brokers of replicas are known");
                row.replicas += 1;
                row.leaders += usize::from(*leader == Some(*id));
                row.bytes += partition.bytes;
            }
            for id in &one.to {
                let row = rows.get_mut(id).expect("the planner names known brokers");
                row.replicas_after += 1;
                row.leaders_after += usize::from(next_leader == Some(*id));
                row.bytes_after += partition.bytes;
            }
            copies += one.adding().count();
            bytes += one.adding().map(|_| partition.bytes).sum::<i64>();
            if one.changes_anything() {
                moves.push(one);
            } else if next_leader != *leader {
                elections.push(one);
            }
        }
        let lacks_space = |row: &&BrokerChange| {
            self.free_bytes.get(&row.broker).is_some_and(|free| row.bytes_after - row.bytes > *free)
        };
        let overfull = rows.values().find(lacks_space).map(|row| row.broker);
        notes.extend(
            overfull.map(|id| format!("broker {id} does not have enough free disk space for this plan")),
        );
        Ok(Proposal {
            moves,
            elections,
            copies,
            bytes,
            brokers: rows.into_values().collect(),
            overfull,
            notes,
        })
    }

    /// What the plan does not achieve, and why.
    fn shortfalls(&self, plan: &Plan, is_draining: bool) -> Vec<String> {
        if is_draining {
            let count = plan.lose_racks;
            let note = format!(
                "{count} will span fewer racks, since a rack has no brokers left",
                count = counted(count, "partition")
            );
            return (count > 0).then_some(note).into_iter().collect();
        }
        let has_racks = self.brokers.iter().any(|broker| broker.rack != self.brokers[0].rack);
        let why = |usual: &str| match has_racks && !plan.are_replicas_even {
            true => "each partition has to span as many racks as it can, and racks differ in size".to_owned(),
            false => usual.to_owned(),
        };
        let all = [
            (plan.are_replicas_even, "replicas", why("some partitions cannot be moved")),
            (
                plan.are_leaders_even,
                "leaders",
                "a leader must have a replica, and no swap of replicas improves the distribution".to_owned(),
            ),
            (plan.are_bytes_even, "bytes", why("partitions differ too much in size for any swap to help")),
        ];
        let uneven = all.into_iter().filter(|(is_even, ..)| !is_even);
        uneven.map(|(_, what, why)| format!("{what} stay uneven: {why}")).collect()
    }
}

/// A broker before and after the plan.
#[derive(Default, Serialize)]
pub struct BrokerChange {
    pub broker: i32,
    pub rack: Option<String>,
    pub replicas: usize,
    pub replicas_after: usize,
    pub leaders: usize,
    pub leaders_after: usize,
    pub bytes: i64,
    pub bytes_after: i64,
}

pub struct Proposal {
    pub moves: Vec<Move>,
    /// Partitions that stay, but are not led by their preferred replica.
    pub elections: Vec<Move>,
    /// How many replicas are copied, and their size.
    pub copies: usize,
    pub bytes: i64,
    pub brokers: Vec<BrokerChange>,
    /// A broker whose disks are too small for the plan.
    pub overfull: Option<i32>,
    pub notes: Vec<String>,
}
