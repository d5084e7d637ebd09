//! Finds out whether there are records at an offset, or only transaction markers, aborted records and gaps. No API reports that, so this
//! fetches.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse};

use super::attempt::{batches, fetch_request};
use super::single::SingleFetcher;
use crate::consumer::FetchedBatches;
use crate::{Admin, Error, Isolation, TopicPartition};

/// Ottla does not count the reads of this client as traffic, and findings do not take it for a member of a group.
const CLIENT_ID: &str = "ottla-lag-probe";
const FETCH_BYTES_MAX: usize = 8 << 20;
/// The most partitions of one request that are then read one by one, because they may have a gap.
const SINGLE_READS_MAX: usize = 64;

/// What a `read_committed` consumer finds from an offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peeked {
    /// A batch with records, of which the last has this offset.
    Records(i64),
    /// No record before this offset.
    NothingBefore(i64),
    /// The first batch did not fit into the response.
    TooLarge,
    /// Nothing is known yet, because too many partitions had to be read one by one. The caller can ask again.
    Postponed,
}

impl SingleFetcher {
    /// A fetcher for [`SingleFetcher::peek`], with the brokers and credentials of `admin`.
    #[must_use]
    pub fn for_lag(admin: &Admin) -> SingleFetcher {
        SingleFetcher::new(&admin.client.renamed(CLIENT_ID), Isolation::Committed)
    }

    /// Reads from several partitions of one leader in one request. Partitions with an error are left out.
    ///
    /// A batch that is too large and a gap both leave a partition empty. So an empty partition is read again on its own if it may have a
    /// gap: because its topic `is_compacted`, it has an open transaction, or the size of its batch cannot have been the reason.
    pub fn peek<'a>(
        &'a self,
        leader: i32,
        offsets: &[(&TopicPartition, i64)],
        bytes_max: usize,
        is_compacted: &'a (dyn Fn(&str) -> bool + Sync),
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, Peeked>, Error>> {
        let mut reads: Vec<_> =
            offsets.iter().map(|(place, offset)| self.read(place, *offset, bytes_max)).collect();
        reads.sort_unstable_by(|one, other| one.place.cmp(&other.place));
        Box::pin(async move {
            let Some(first) = reads.first() else { return Ok(BTreeMap::new()) };
            let slot = self.slot(leader);
            let connection = slot.get_or_try_init(|| self.client.dedicated_connection(leader)).await?;
            let version = connection.version::<FetchRequest>(first.versions())?;
            let request = fetch_request(&reads, FETCH_BYTES_MAX);
            let response = connection.call_within(&request, version, self.client.request_max()).await?;
            let offsets = reads.iter().map(|read| (&read.place, read.offset)).collect();
            let (mut found, doubtful) = judge(response, &offsets, is_compacted);
            for read in reads.iter().filter(|read| doubtful.contains(&read.place)) {
                if let Some(peeked) =
                    self.attempt(leader, read).await.ok().and_then(|it| first_of(it.batches, read.offset))
                {
                    found.insert(read.place.clone(), peeked);
                }
            }
            Ok(found)
        })
    }
}

/// What the response shows, and the partitions that may have a gap.
fn judge(
    response: FetchResponse,
    offsets: &BTreeMap<&TopicPartition, i64>,
    is_compacted: &dyn Fn(&str) -> bool,
) -> (BTreeMap<TopicPartition, Peeked>, Vec<TopicPartition>) {
    let (mut found, mut doubtful, mut has_batch) = (BTreeMap::new(), Vec::new(), false);
    for topic in response.responses {
        for data in topic.partitions.into_iter().filter(|data| data.error_code == 0) {
            let place = TopicPartition { topic: topic.topic.clone(), partition: data.partition_index };
            let bytes = batches(&data).cloned().unwrap_or_default();
            let has_open_transaction = data.last_stable_offset < data.high_watermark;
            let (key, rules) = ((place.topic.clone(), place.partition), (Isolation::Committed, false));
            let fetched = FetchedBatches::new(key, 0, bytes, data.aborted_transactions, rules);
            if fetched.end().is_some() || fetched.begins_with_damage() {
                has_batch = true;
                let peeked = offsets.get(&place).and_then(|offset| first_of(fetched, *offset));
                found.extend(peeked.map(|peeked| (place, peeked)));
            } else if response.throttle_time_ms > 0 {
                // A quota has withheld the records.
            } else if has_batch && !has_open_transaction && !is_compacted(&place.topic) {
                found.insert(place, Peeked::TooLarge);
            } else if doubtful.len() == SINGLE_READS_MAX {
                found.insert(place, Peeked::Postponed);
            } else {
                // Brokers return the first batch of a response whatever its size (KIP-74).
                doubtful.push(place);
            }
        }
    }
    (found, doubtful)
}

fn first_of(batches: FetchedBatches, offset: i64) -> Option<Peeked> {
    let (next, _) = batches.end()?;
    Some(batches.first_visible_batch(offset).ok()?.map_or(Peeked::NothingBefore(next), Peeked::Records))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::fetch::{FetchableTopicResponse, PartitionData};

    use super::*;

    #[test]
    fn partitions_beyond_the_limit_of_single_reads_are_postponed() {
        let empty = |partition_index| PartitionData { partition_index, ..Default::default() };
        let topic =
            FetchableTopicResponse { partitions: (0..100).map(empty).collect(), ..Default::default() };
        let (found, doubtful) =
            judge(FetchResponse { responses: vec![topic], ..Default::default() }, &BTreeMap::new(), &|_| {
                true
            });
        assert_eq!(doubtful.len(), SINGLE_READS_MAX);
        assert_eq!(Vec::from_iter(found.into_values()), [Peeked::Postponed; 100 - SINGLE_READS_MAX]);
    }
}
