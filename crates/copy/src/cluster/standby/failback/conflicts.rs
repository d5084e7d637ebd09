//! Finds offsets at which two logs have different batches, although their last common offset has the same one.
//!
//! That happens if a log has lost its end and was written again, and a mirror went on behind the lost records without noticing. Since the log
//! was written again in a new leader epoch, it is enough to compare the beginning of each epoch.

use ottla_client_sdk::internals::{Attempts, check};
use ottla_client_sdk::{Error as ClientError, ErrorCode};
use ottla_protocol::generated::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::records::BatchHeader;

use super::saving::{Side, is_same, read_headers};
use crate::cluster::brokers::{Brokers, Log};
use crate::error::Error;

const VERSIONS: (i16, i16) = (2, 4);
const CONSUMER: i32 = -1;

/// The first batch of `old` below `until` at whose offsets `new` has other records. What only one of them has is not a conflict.
pub(in crate::cluster) async fn first_conflict(
    [old, new]: [Side<'_>; 2],
    until: i64,
) -> Result<Option<i64>, Error> {
    let (mut at, end) = (old.2.start.max(new.2.start), until.min(old.2.end).min(new.2.end));
    while at < end {
        let ((ours, our_next), (mut theirs, their_next)) =
            tokio::try_join!(read_headers(old, at, end), read_headers(new, at, end))?;
        theirs.retain(|it| it.records_count > 0);
        at = our_next.min(their_next);
        let mut verified_epoch = None;
        for header in ours.iter().filter(|it| it.base_offset.0 < at && it.records_count > 0) {
            match overlapping(&theirs, header) {
                // Either topic may have been compacted under earlier settings.
                Some(other) if is_same(header, other, true) => {
                    verified_epoch = Some(header.partition_leader_epoch.0)
                }
                Some(_) => return Ok(Some(header.base_offset.0)),
                None => {}
            }
        }
        if let Some(epoch) = verified_epoch.filter(|_| at < end) {
            at = at.max(epoch_end(old.0, old.1, epoch).await?);
        }
    }
    Ok(None)
}

fn overlapping<'a>(batches: &'a [BatchHeader], header: &BatchHeader) -> Option<&'a BatchHeader> {
    let first = batches.partition_point(|it| it.next_offset() <= header.base_offset);
    batches.get(first).filter(|it| it.base_offset < header.next_offset())
}

/// -1 if the leader does not know it.
async fn epoch_end(brokers: &Brokers, log: Log<'_>, leader_epoch: i32) -> Result<i64, Error> {
    let partitions =
        vec![OffsetForLeaderPartition { partition: log.index, leader_epoch, ..Default::default() }];
    let topics =
        vec![OffsetForLeaderTopic { topic: log.topic.name.into(), partitions, ..Default::default() }];
    let request = OffsetForLeaderEpochRequest { replica_id: CONSUMER, topics, ..Default::default() };
    let ask = async || {
        let leader = brokers.connect(log).await?;
        let version = leader.connection.version::<OffsetForLeaderEpochRequest>(VERSIONS)?;
        let response: OffsetForLeaderEpochResponse =
            leader.connection.send(&request, version, &[]).await?.await?;
        brokers.keep(leader);
        let answer = response.topics.first().and_then(|topic| topic.partitions.first());
        let answer = answer.ok_or_else(|| log.error(ErrorCode::UnknownServerError, None))?;
        check(answer.error_code, |code| log.error(code, None))?;
        Ok::<_, ClientError>(answer.end_offset)
    };
    let mut attempts = Attempts::new(format!("reading the leader epochs of {log}"), brokers.limits.call_max);
    loop {
        match ask().await {
            Ok(end) => return Ok(end),
            Err(error) => brokers.pause(&mut attempts, error, &[log.topic]).await?,
        }
    }
}
