//! Finds out why moves cannot advance.

use std::collections::BTreeMap;

use ottla_client_sdk::{Admin, Partition, TopicPartition};

use super::{Move, describe_topics};
use crate::lookups::{PATIENCE, briefly};

/// One sentence for each reason, by the reason. Empty, too, if the cluster does not answer soon.
pub async fn find(admin: &Admin, moves: &[&Move]) -> BTreeMap<String, String> {
    let names: Vec<&str> = moves.iter().map(|one| one.topic.as_str()).collect();
    let asked =
        async { tokio::try_join!(admin.describe_cluster(), describe_topics(admin, names.into_iter())) };
    let Some((cluster, topics)) = briefly(PATIENCE, asked).await else { return BTreeMap::new() };
    let online: Vec<i32> = cluster.brokers.iter().map(|broker| broker.id).collect();
    let mut blocked: BTreeMap<String, Vec<TopicPartition>> = BTreeMap::new();
    for one in moves {
        let partition = topics.get(&one.topic).and_then(|topic| topic.partition(one.partition));
        if let Some(reason) = partition.and_then(|partition| obstacle(one, partition, &online)) {
            blocked.entry(reason).or_default().push(one.place());
        }
    }
    let mut sentences = BTreeMap::new();
    for (reason, places) in blocked {
        let more = if places.len() > 1 { format!(" (and {} more)", places.len() - 1) } else { String::new() };
        let sentence = format!(
            "the move of {}{more} cannot advance: {reason}, or cancel with `ottla topic move --cancel`",
            places[0]
        );
        sentences.insert(reason, sentence);
    }
    sentences
}

fn obstacle(one: &Move, partition: &Partition, online: &[i32]) -> Option<String> {
    // With fewer replicas than before, all that remain have to be in sync.
    let mut awaited =
        one.to.iter().filter(|id| !one.from.contains(id) || one.to.len() < one.from.len()).peekable();
    if awaited.peek().is_some() && partition.leader.is_none() {
        return Some("there is no leader to copy from. Start a broker with an in-sync replica".to_owned());
    }
    awaited.find_map(|id| {
        if !online.contains(id) {
            return Some(format!("the destination, broker {id}, is offline. Start it"));
        }
        let has_failed = partition.offline_replicas.contains(id);
        has_failed.then(|| format!("the log directory on broker {id} is full or has failed. Repair it"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_that_the_move_waits_for_is_an_obstacle() {
        let found = |to: &[i32], leader, online: &[i32]| {
            let mut partition = Partition::default();
            (partition.leader, partition.offline_replicas) = (leader, vec![5]);
            obstacle(&Move::new(&TopicPartition::new("t", 0), vec![1, 2, 3], to.to_vec()), &partition, online)
        };
        assert_eq!(found(&[1, 2, 4], Some(1), &[1, 4]), None);
        assert!(found(&[1, 2, 4], Some(1), &[1, 2, 3]).unwrap().contains("broker 4, is offline"));
        assert!(found(&[1, 2], Some(1), &[1, 3]).unwrap().contains("broker 2, is offline"));
        assert!(found(&[1, 2, 5], Some(1), &[1, 5]).unwrap().contains("directory on broker 5"));
        assert!(found(&[1, 2, 4], None, &[4]).unwrap().contains("no leader"));
    }
}
