//! Detects that an unclean election has truncated records that were read (KIP-320): asks new leaders for the end offset
//! of the epoch that was read last.

use std::collections::BTreeMap;

use ottla_protocol::generated::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

use super::assignment::TruncationCheck;
use crate::ErrorCode;
use crate::client::{Client, Route};
use crate::error::{Error, check};

/// Before version 3 only replicas may send this request.
const OFFSET_FOR_LEADER_EPOCH_VERSIONS: (i16, i16) = (3, 4);

/// For each check, the end offset of its epoch in the leader's log; `None` when the leader does not know the epoch.
/// Brokers that do not support the request are assumed to have all records.
pub(super) async fn find_ends(
    client: &Client,
    checks: &[TruncationCheck],
) -> Vec<Result<Option<i64>, Error>> {
    let mut by_leader: BTreeMap<i32, Vec<&TruncationCheck>> = BTreeMap::new();
    for check in checks {
        by_leader.entry(check.leader).or_default().push(check);
    }
    let mut answers = BTreeMap::new();
    for (leader, checks) in by_leader {
        answers.insert(leader, ask(client, leader, &checks).await);
    }
    checks.iter().map(|check| judge(check, &answers[&check.leader])).collect()
}

async fn ask(
    client: &Client,
    leader: i32,
    checks: &[&TruncationCheck],
) -> Result<OffsetForLeaderEpochResponse, Error> {
    let mut request =
        OffsetForLeaderEpochRequest { replica_id: -1, ..OffsetForLeaderEpochRequest::default() };
    for check in checks {
        let partition = OffsetForLeaderPartition {
            partition: check.place.partition,
            current_leader_epoch: check.leader_epoch,
            leader_epoch: check.fetched_epoch,
            ..OffsetForLeaderPartition::default()
        };
        match request.topics.last_mut() {
            Some(topic) if topic.topic == check.place.topic => topic.partitions.push(partition),
            _ => request.topics.push(OffsetForLeaderTopic {
                topic: check.place.topic.clone(),
                partitions: vec![partition],
                ..OffsetForLeaderTopic::default()
            }),
        }
    }
    client.call(Route::Promptly(leader), &request, OFFSET_FOR_LEADER_EPOCH_VERSIONS).await
}

fn judge(
    asked: &TruncationCheck,
    answer: &Result<OffsetForLeaderEpochResponse, Error>,
) -> Result<Option<i64>, Error> {
    let response = match answer {
        Ok(response) => response,
        Err(Error::Unsupported { .. }) => return Ok(Some(i64::MAX)),
        Err(error) => return Err(error.clone()),
    };
    let refused = |code| Error::partition(&asked.place.topic, asked.place.partition, code);
    let said = response
        .topics
        .iter()
        .filter(|topic| topic.topic == asked.place.topic)
        .flat_map(|topic| &topic.partitions)
        .find(|partition| partition.partition == asked.place.partition)
        .ok_or_else(|| refused(ErrorCode::UnknownServerError))?;
    check(said.error_code, refused)?;
    Ok((said.leader_epoch >= 0 && said.end_offset >= 0).then_some(said.end_offset))
}
