//! Moves a consumer past a gap that compaction has left before the end of a log. No batch does that, so its position and its lag would
//! otherwise stay where they are until more records arrive.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout};

use super::Shared;
use super::assignment::FetchTarget;
use crate::client::Client;
use crate::connection::Connection;
use crate::error::Error;
use crate::offsets::TopicPartition;
use crate::reading::attempt::{PartitionRead, ReadContent, is_stored_locally};

/// How long a partition gets nothing, although it is behind its end, before each check. Reads from tiered storage often take less.
const STALL_MIN: Duration = Duration::from_secs(1);
/// The most checks between two fetches.
const CHECKS_MAX: usize = 16;
/// How long the fetches of the other partitions may wait for a request on another connection.
const LOOKUP_MAX: Duration = Duration::from_secs(1);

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
        let (before, mut due) = (std::mem::take(&mut self.0), Vec::new());
        {
            let assignment = shared.assignment();
            for target in targets.iter().filter(|target| assignment.is_stalled(target)) {
                let since = before
                    .get(&target.place)
                    .filter(|(at, _)| *at == target.fetch_offset)
                    .map_or_else(Instant::now, |(_, since)| *since);
                self.0.insert(target.place.clone(), (target.fetch_offset, since));
                if since.elapsed() >= STALL_MIN {
                    due.push((since, target));
                }
            }
        }
        due.sort_by_key(|(since, _)| *since);
        due.truncate(CHECKS_MAX);
        // A read from tiered storage would delay the other partitions, since brokers wait for it even with a `wait_ms` of 0.
        let are_local =
            join_all(due.iter().map(|(_, target)| is_local(&shared.options.client, target))).await;
        for ((_, target), is_local) in due.into_iter().zip(are_local) {
            if is_local && let Some(until) = find_gap(shared, connection, target).await? {
                shared.assignment().skip_gap(target, until);
            }
            self.0.insert(target.place.clone(), (target.fetch_offset, Instant::now()));
        }
        Ok(())
    }
}

fn is_local<'a>(client: &'a Client, target: &'a FetchTarget) -> BoxFuture<'a, bool> {
    let lookup = is_stored_locally(client, &target.place, target.fetch_offset);
    Box::pin(async move { timeout(LOOKUP_MAX, lookup).await.unwrap_or(false) })
}

/// The end of the gap at the target's offset, if there is one. Fails only if the fetcher's `connection` does.
///
/// Only the leader is asked: it reports what is stored locally, and a follower may have the same records only in tiered storage.
async fn find_gap(
    shared: &Shared,
    connection: &Connection,
    target: &FetchTarget,
) -> Result<Option<i64>, Error> {
    let client = &shared.options.client;
    let FetchTarget { place, topic_id, leader_epoch, fetch_offset: offset, .. } = target.clone();
    let leader = client.cluster().topic(&place.topic, Duration::MAX).and_then(|topic| {
        topic.partition(place.partition).filter(|partition| partition.leader_epoch == leader_epoch)?.leader
    });
    let Some(leader) = leader else { return Ok(None) };
    let isolation = shared.options.isolation;
    let read = PartitionRead { place, topic_id, leader_epoch, isolation, offset, bytes_max: 1, wait_ms: 0 };
    // The records may have moved to tiered storage since the first lookup.
    let is_local = is_local(client, target);
    // After other errors, the next fetch gets the same error, or the next check tries again.
    let outcome = if target.follower.is_some() {
        let at_leader = async {
            let connection = client.dedicated_connection(leader).await?;
            read.attempt(&connection, client.request_max(), is_local).await
        };
        timeout(2 * LOOKUP_MAX, at_leader).await.ok().and_then(Result::ok)
    } else {
        match read.attempt(connection, client.request_max(), is_local).await {
            Err(error) if error.is_connection() => return Err(error),
            outcome => outcome.ok(),
        }
    };
    Ok(match outcome.map(|outcome| outcome.content) {
        Some(ReadContent::GapUntil(until)) => Some(until),
        Some(ReadContent::Batches(..) | ReadContent::Nothing) | None => None,
    })
}
