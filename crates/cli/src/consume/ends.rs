//! Finds where reading without a group ends, and which records lie out of reach after that end.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_admin::lookups::{self, End, PATIENCE, briefly};
use ottla_admin::offset_spec::OffsetSpec;
use ottla_admin::time_range::TimeRange;
use ottla_client_sdk::internals::{SingleFetcher, find_offsets_once};
use ottla_client_sdk::{Client, Error, ErrorCode, FoundOffset, Isolation, Position, TopicPartition};
use ottla_protocol::text::counted;
use tokio::time::Instant;

use super::{ConsumeArgs, FETCH_BYTES_MAX, LOOK_EVERY, SEARCHES_AT_ONCE_MAX};

/// How long to wait for open transactions that hold back other records.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Ends {
    pub offsets: BTreeMap<TopicPartition, End>,
    /// The partitions whose leader is isolated.
    pub unconfirmed: Vec<TopicPartition>,
    /// The partitions in which an open transaction holds back requested records that are not part of it.
    held_back: Vec<TopicPartition>,
}

impl Ends {
    pub async fn find(
        args: &ConsumeArgs,
        client: &Client,
        beginnings: &BTreeMap<TopicPartition, FoundOffset>,
    ) -> Result<Ends> {
        let mut offsets = unconfirmed_ends(client, beginnings, args.isolation()).await?;
        let unconfirmed = Vec::from_iter(offsets.keys().cloned());
        let places = Vec::from_iter(beginnings.keys().filter(|it| !offsets.contains_key(it)).cloned());
        offsets.extend(lookups::ends(&client.admin(), &places, args.isolation()).await?);
        let mut ends = Ends { offsets, unconfirmed, held_back: Vec::new() };
        if !args.follow {
            ends.held_back = await_transactions(client, &mut ends.offsets, args.from, args.to).await?;
        }
        Ok(ends)
    }

    /// What a reader lacks that reads up to `to`.
    pub fn omissions(&self, to: Option<OffsetSpec>) -> Vec<String> {
        let is_reached = |end| !matches!(to, Some(OffsetSpec::Offset(offset)) if offset <= end);
        let unconfirmed = self.unconfirmed.iter().map(|place| (place, self.offsets[place].offset));
        let mut texts = Vec::from_iter(unconfirmed.filter(|(_, end)| is_reached(*end)).map(|(place, end)| {
            format!(
                "{place}: the broker cannot confirm that it is still the leader, so records from offset {end} on may exist \
                 on other brokers: see `ottla health`"
            )
        }));
        if let [place, others @ ..] = &self.held_back[..] {
            let others = match others.len() {
                0 => String::new(),
                count => format!(" and in {}", counted(count, "more partition")),
            };
            texts.push(format!(
                "reading ends before an open transaction in {place} at offset {}{others}, which holds back later records: see \
                 `ottla transaction list --topic {}`",
                self.offsets[place].offset, place.topic
            ));
        }
        texts
    }
}

/// Moves the ends past the transactions that hold back requested records, if they end soon. Returns the partitions in
/// which such a transaction is still open.
pub(crate) async fn await_transactions(
    client: &Client,
    ends: &mut BTreeMap<TopicPartition, End>,
    from: Option<OffsetSpec>,
    to: Option<OffsetSpec>,
) -> Result<Vec<TopicPartition>> {
    let times = TimeRange::of(from, to);
    let from = match from {
        Some(OffsetSpec::End) => return Ok(Vec::new()),
        Some(OffsetSpec::Offset(offset)) => offset,
        _ => 0,
    };
    let to = match to {
        Some(OffsetSpec::Beginning | OffsetSpec::BeforeEnd(_)) => return Ok(Vec::new()),
        Some(OffsetSpec::Offset(offset)) => offset,
        _ => i64::MAX,
    };
    let fetcher = &SingleFetcher::new(client, Isolation::Uncommitted);
    let open = ends.iter().filter(|(_, end)| end.is_held_back && end.offset < to);
    let searches = open.map(|(place, end)| async move {
        let is_held = holds_back(fetcher, place, *end, from..to, times).await?;
        Ok::<_, Error>(is_held.then(|| place.clone()))
    });
    let found: Vec<_> = stream::iter(searches).buffered(SEARCHES_AT_ONCE_MAX).try_collect().await?;
    let mut held_back = Vec::from_iter(found.into_iter().flatten());
    let start = Instant::now();
    while !held_back.is_empty() && start.elapsed() < TRANSACTION_TIMEOUT {
        tokio::time::sleep(4 * LOOK_EVERY).await;
        let wanted = Vec::from_iter(held_back.iter().map(|place| (place.clone(), Position::End)));
        for (place, found) in client.admin().find_offsets(&wanted, Isolation::Committed).await? {
            let Some(end) = ends.get_mut(&place) else { continue };
            end.offset = found.offset.min(end.log_end);
            if end.offset >= end.log_end.min(to) {
                held_back.retain(|other| *other != place);
            }
        }
    }
    Ok(held_back)
}

/// The ends of the partitions whose leader is isolated, as its fetch responses have them. Such a leader serves reads, but refuses to look
/// up the end, since it may have been replaced.
async fn unconfirmed_ends(
    client: &Client,
    beginnings: &BTreeMap<TopicPartition, FoundOffset>,
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, End>> {
    let wanted: Vec<_> = beginnings.keys().map(|place| (place.clone(), Position::End)).collect();
    let mut refused = find_offsets_once(client, &wanted, isolation).await;
    refused.retain(|(_, found)| {
        found.as_ref().is_err_and(|it| it.code() == Some(ErrorCode::NotLeaderOrFollower))
    });
    let refused: Vec<_> = refused.into_iter().map(|(place, _)| (place, Position::End)).collect();
    let mut ends = BTreeMap::new();
    // Another leader is preferred, if there is one.
    if refused.is_empty()
        || briefly(PATIENCE, client.admin().find_offsets(&refused, isolation)).await.is_some()
    {
        return Ok(ends);
    }
    let fetcher = SingleFetcher::new(client, isolation);
    for (place, _) in refused {
        let offset = fetcher.fetch(&place, beginnings[&place].offset, 1).await?.end;
        ends.insert(place, End { offset, log_end: offset, is_held_back: false });
    }
    Ok(ends)
}

/// Whether a requested record after the last stable offset has no transaction, or one that may have been committed.
///
/// Records of open transactions are not missing from a result, and a transactional producer nearly always has some. Transaction markers
/// are not visible, but leave gaps in the offsets.
async fn holds_back(
    fetcher: &SingleFetcher,
    place: &TopicPartition,
    end: End,
    offsets: Range<i64>,
    times: TimeRange,
) -> Result<bool, Error> {
    let (mut next, mut open_producer, mut has_other_producer) = (end.offset, None, false);
    while next < end.log_end {
        let mut fetched = match fetcher.fetch(place, next, FETCH_BYTES_MAX).await {
            // The first records of the transaction have been deleted.
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => return Ok(true),
            fetched => fetched?,
        };
        let start = next;
        while let Some((records, _)) = fetched.next_batch()? {
            for record in records.iter().filter(|record| (start..end.log_end).contains(&record.offset())) {
                let producer = record.transaction_producer_id();
                if record.offset() == end.offset {
                    open_producer = producer;
                }
                let is_requested =
                    offsets.contains(&record.offset()) && times.contains(record.timestamp_ms());
                if has_other_producer && record.offset() > next || is_requested && producer.is_none() {
                    return Ok(true);
                }
                has_other_producer |= is_requested && producer != open_producer;
                next = record.offset() + 1;
            }
        }
        if fetched.offsets.end <= start {
            break;
        }
        if has_other_producer && fetched.offsets.end.min(end.log_end) > next {
            return Ok(true);
        }
        next = fetched.offsets.end;
    }
    Ok(false)
}
