//! The moves of some topics: those in progress, and those that would take them to brokers or into a log directory.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use ottla_client_sdk::{Admin, Error, TopicPartition};

use super::directories::Directories;
use super::plan_file::{aim_at_directory, check_uncordoned};
use super::{Event, Move, Observer, in_progress};
use crate::error::PlanError;
use crate::lookups::{PATIENCE, checked};
use crate::placement::place_replicas;
use crate::{hidden_topics, omissions};

/// Moves in progress, between brokers and between log directories.
pub struct Ongoing<'a> {
    pub moves: Vec<Move>,
    topics: &'a [String],
    between_brokers: Vec<TopicPartition>,
    directories: Directories,
}

impl<'a> Ongoing<'a> {
    /// Of these topics, or of all if there are none.
    ///
    /// # Errors
    /// Errors that the cluster returns.
    pub async fn of(admin: &Admin, topics: &'a [String]) -> Result<Ongoing<'a>, Error> {
        let asked = checked("moves between log directories", PATIENCE, Directories::ask(admin)).await;
        let directories = asked.inspect_err(|why| omissions::report(why.as_str())).unwrap_or_default();
        let mut all = reassignments(admin, topics).await?;
        let between_brokers = all.keys().cloned().collect();
        let mut known = None;
        for directory in &directories.all {
            for place in
                directory.future_replicas.iter().map(|it| &it.place).filter(|it| is_meant(topics, it))
            {
                let known = match &mut known {
                    Some(known) => known,
                    None => known.insert(admin.list_topics().await?),
                };
                let topic = known.binary_search_by(|topic| topic.name.cmp(&place.topic)).ok();
                let Some(partition) = topic.and_then(|at| known[at].partition(place.partition)) else {
                    for name in hidden_topics::denied(admin, vec![place.topic.to_string()]).await? {
                        omissions::report(format!(
                            "topic {name} is being moved between log directories, but this user lacks the Describe permission on it"
                        ));
                    }
                    continue;
                };
                let staying = || Move::new(place, partition.replicas.clone(), partition.replicas.clone());
                all.entry(place.clone())
                    .or_insert_with(staying)
                    .set_directory(directory.broker, &directory.path);
            }
        }
        Ok(Ongoing { moves: all.into_values().collect(), topics, between_brokers, directories })
    }

    /// Cancels them, and returns the ways back. Their throttles stay until they are released.
    ///
    /// # Errors
    /// Errors that the cluster returns.
    pub async fn cancel(&self, admin: &Admin, observer: Observer<'_>) -> Result<Vec<Move>, Error> {
        let mut staying: BTreeMap<i32, Vec<(TopicPartition, String)>> = BTreeMap::new();
        let mut undone = Vec::new();
        for one in &self.moves {
            let place = one.place();
            let mut back = Move::new(&place, one.to.clone(), one.from.clone());
            // A move to the directory that a replica is in cancels that to another.
            for (broker, _) in one.directories() {
                if let Some(replica) = self.directories.replica(&place, broker) {
                    back.set_directory(broker, replica.path);
                    staying.entry(broker).or_default().push((place.clone(), replica.path.to_owned()));
                }
            }
            undone.push(back);
        }
        for (broker, paths) in staying {
            admin.move_to_log_directories(broker, &paths).await?.into_values().collect::<Result<(), _>>()?;
        }
        if !self.between_brokers.is_empty() {
            admin.cancel_reassignments(&self.between_brokers).await?;
            if !reassignments(admin, self.topics).await?.is_empty() {
                let text = "some partitions are still moving back, until their old replicas have all records: `ottla topic move` shows them";
                observer(Event::Remark(text.to_owned()));
            }
        }
        Ok(undone)
    }
}

fn is_meant(topics: &[String], place: &TopicPartition) -> bool {
    topics.is_empty() || topics.iter().any(|topic| place.topic == *topic)
}

async fn reassignments(admin: &Admin, topics: &[String]) -> Result<BTreeMap<TopicPartition, Move>, Error> {
    let mut all = in_progress(admin).await?;
    all.retain(|place, _| is_meant(topics, place));
    Ok(all)
}

/// A move for each partition of the topics, also for those that stay.
/// `replicas` is their new number.
///
/// # Errors
/// When a broker is offline or cordoned or there are too few, and errors that the cluster returns.
pub fn to_brokers<'a>(
    admin: &'a Admin,
    topics: &'a [String],
    brokers: &'a [i32],
    replicas: Option<u16>,
) -> BoxFuture<'a, Result<Vec<Move>, PlanError>> {
    Box::pin(async move {
        check_online(admin, brokers).await?;
        let now = targets(admin, topics).await?;
        let count = |held: &Vec<i32>| replicas.map_or(held.len(), usize::from);
        if let Some((at, held)) = now.iter().find(|(_, held)| count(held) > brokers.len()) {
            return Err(PlanError::Invalid(format!(
                "{at} needs {} replicas: specify at least that many brokers, or lower --replicas",
                count(held)
            )));
        }
        let then = place_replicas(now.iter().map(|(_, held)| (held.as_slice(), count(held))), brokers);
        let conditions = crate::brokers::conditions(admin).await;
        let moves = now.into_iter().zip(then).map(|((at, from), to)| Move::new(&at, from, to));
        moves.map(|one| check_uncordoned(&one, &one.from, &conditions).map(|()| one)).collect()
    })
}

/// A move into a log directory for each replica that its broker has of the topics, or of those `partitions`, which are sorted.
///
/// # Errors
/// When the broker lacks a replica or the directory, and errors that the cluster returns.
pub fn to_directory<'a>(
    admin: &'a Admin,
    topics: &'a [String],
    partitions: Option<&'a [i32]>,
    broker: i32,
    path: &'a str,
) -> BoxFuture<'a, Result<Vec<Move>, PlanError>> {
    Box::pin(async move {
        check_online(admin, &[broker]).await?;
        let mut held = targets(admin, topics).await?;
        held.retain(|(_, replicas)| replicas.contains(&broker));
        if let Some(indexes) = partitions {
            held.retain(|(place, _)| indexes.binary_search(&place.partition).is_ok());
        }
        for topic in topics {
            let found: Vec<i32> =
                held.iter().filter(|(at, _)| at.topic == *topic).map(|(at, _)| at.partition).collect();
            let missing = match partitions {
                Some(named) => {
                    named.iter().find(|it| found.binary_search(it).is_err()).map(|it| format!("{topic}-{it}"))
                }
                None => found.is_empty().then(|| topic.clone()),
            };
            if let Some(what) = missing {
                return Err(PlanError::NotFound(format!(
                    "broker {broker} has no replica of {what}: `ottla topic describe {topic}` shows them"
                )));
            }
        }
        let directories = Directories::ask(admin).await?;
        let aimed = held.into_iter().map(|(place, replicas)| {
            let mut one = Move::new(&place, replicas.clone(), replicas);
            aim_at_directory(&mut one, broker, path, &directories).map(|()| one)
        });
        aimed.collect()
    })
}

async fn check_online(admin: &Admin, brokers: &[i32]) -> Result<(), PlanError> {
    let online = admin.describe_cluster().await?.brokers;
    match brokers.iter().find(|id| !online.iter().any(|broker| broker.id == **id)) {
        Some(absent) => Err(PlanError::NotFound(format!(
            "there is no broker {absent} online: `ottla cluster` shows all brokers"
        ))),
        None => Ok(()),
    }
}

/// The partitions of topics, with the replicas that they have once the moves in progress are done.
async fn targets(admin: &Admin, topics: &[String]) -> Result<Vec<(TopicPartition, Vec<i32>)>, Error> {
    let mut all = Vec::new();
    for (_, name) in topics.iter().enumerate().filter(|(at, name)| !topics[..*at].contains(name)) {
        let partitions = admin.describe_topic(name).await?.partitions.into_iter();
        all.extend(
            partitions.map(|partition| (TopicPartition::new(name, partition.index), partition.replicas)),
        );
    }
    let mut moving = in_progress(admin).await?;
    for (place, replicas) in &mut all {
        if let Some(one) = moving.remove(place) {
            *replicas = one.to;
        }
    }
    Ok(all)
}
