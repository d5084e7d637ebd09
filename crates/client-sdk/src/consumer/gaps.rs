//! Moves a consumer past a gap that compaction has left before the end of a log. No batch does that, so its position and its lag would
//! otherwise stay where they are until more records arrive.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Shared;
use super::assignment::FetchTarget;
use crate::connection::Connection;
use crate::error::Error;
use crate::offsets::TopicPartition;
use crate::reading::attempt::{PartitionRead, ReadContent, is_stored_locally};

/// How long a partition gets nothing, although it is behind its end, before each check. Reads from tiered storage often take less.
const STALL_MIN: Duration = Duration::from_secs(1);
/// The most checks between two fetches.
const CHECKS_MAX: usize = 16;

/// The partitions of one broker that are behind their ends and get nothing: their offsets, and since when or since their last check.
#[derive(Default)]
pub(super) struct Stalls(BTreeMap<TopicPartition, (i64, Instant)>);

impl Stalls {
    /// Handles a response without any records. In other responses, a partition may be empty because the others have filled them.
    pub async fn check(
        &mut self,
        shared: &Shared,
        connection: &Connection,
        targets: &[FetchTarget],
    ) -> Result<(), Error> {
        let stalled: Vec<&FetchTarget> = {
            let assignment = shared.assignment();
            targets.iter().filter(|target| assignment.is_stalled(target)).collect()
        };
        let (client, before, mut checks) = (&shared.options.client, std::mem::take(&mut self.0), 0);
        for target in stalled {
            let FetchTarget { place, topic_id, leader_epoch, fetch_offset: offset, .. } = target.clone();
            let mut since = before
                .get(&place)
                .filter(|(at, _)| *at == offset)
                .map_or_else(Instant::now, |(_, since)| *since);
            if since.elapsed() >= STALL_MIN && checks < CHECKS_MAX {
                let isolation = shared.options.isolation;
                let read = PartitionRead {
                    place,
                    topic_id,
                    leader_epoch,
                    isolation,
                    offset,
                    bytes_max: 1,
                    wait_ms: 0,
                };
                let is_local = is_stored_locally(client, &target.place, offset);
                match read.attempt(connection, client.request_max(), is_local).await.map(|it| it.content) {
                    Ok(ReadContent::GapUntil(until)) => shared.assignment().skip_gap(target, until),
                    Err(error) if error.is_connection() => return Err(error),
                    // The next fetch gets the same records, or the same error.
                    Ok(ReadContent::Batches(..) | ReadContent::Nothing) | Err(_) => {}
                }
                (since, checks) = (Instant::now(), checks + 1);
            }
            self.0.insert(target.place.clone(), (offset, since));
        }
        Ok(())
    }
}
