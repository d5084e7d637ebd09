//! How far a group is behind, in records and in time. `None` is a lag that is not known, and is never shown as 0.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client_sdk::{
    Admin, Client, DescribedGroup, Error, GroupType, Isolation, Position, StartAt, TopicPartition,
};
use tokio::time::{Instant, timeout};

use crate::format;
use crate::leaders::Leaders;

/// The most partitions whose first unread record is fetched for its timestamp: those with the most lag.
pub(super) const TIMED_PARTITIONS_MAX: usize = 50;
const TIMING_MAX: Duration = Duration::from_secs(2);
/// How often to look whether a partition has only markers and aborted records left.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FETCH_BYTES_MAX: usize = 1 << 20;
const PARTITION_BYTES_MAX: usize = 16 << 10;

/// A group's progress in a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// In a share group the start offset.
    pub committed: Option<i64>,
    /// Where readers of committed records stop.
    pub end: Option<i64>,
    pub lag: Option<i64>,
    /// The age of the first unread record.
    pub lag_ms: Option<i64>,
}

pub(super) type Partitions = BTreeMap<TopicPartition, Progress>;

/// The partitions that are assigned or have an offset, without their ends.
pub(super) async fn partitions(admin: &Admin, group: &DescribedGroup) -> Result<Partitions, Error> {
    let mut partitions = Partitions::new();
    for place in group.members.iter().flat_map(|member| &member.partitions) {
        partitions.insert(place.clone(), Progress::default());
    }
    if group.group_type == GroupType::Share {
        for (place, offset) in admin.share_offsets(&group.id).await? {
            partitions.insert(
                place,
                Progress { committed: offset.start_offset, lag: offset.lag, ..Progress::default() },
            );
        }
    } else {
        for (place, committed) in admin.describe_committed_offsets(&group.id).await? {
            partitions.insert(place, Progress { committed: Some(committed.offset), ..Progress::default() });
        }
    }
    Ok(partitions)
}

/// Adds ends and lags in records, with the same few requests for any number of groups.
pub(super) async fn measure(admin: &Admin, groups: &mut [&mut Partitions]) {
    let mut places = BTreeSet::new();
    for partitions in groups.iter() {
        places.extend(partitions.keys().cloned());
    }
    let leaders = Leaders::of(admin, &places).await;
    let (ends, log_ends) = tokio::join!(
        leaders.offsets(admin, Position::End, Isolation::Committed),
        leaders.offsets(admin, Position::End, Isolation::Uncommitted),
    );
    for (place, progress) in groups.iter_mut().flat_map(|partitions| partitions.iter_mut()) {
        progress.end = ends.get(place).copied();
        progress.lag = progress.lag.or(lag(progress.committed, progress.end, log_ends.get(place).copied()));
        progress.lag_ms = progress.lag.filter(|lag| *lag == 0);
    }
}

/// A reader of uncommitted records may be between `end` and `log_end`. Beyond that, an offset says nothing about what was read.
fn lag(committed: Option<i64>, end: Option<i64>, log_end: Option<i64>) -> Option<i64> {
    let (end, log_end) = (end?, log_end?);
    // Nobody commits in a partition that has never had a record.
    let committed = committed.or((log_end == 0).then_some(0))?;
    (committed <= log_end).then(|| end.saturating_sub(committed).max(0))
}

/// Adds lags in time. They stay unknown in topics that the visitor may not read.
pub(super) async fn measure_time(client: &Client, partitions: &mut Partitions) {
    let mut behind: Vec<(i64, TopicPartition, i64)> = partitions
        .iter()
        .filter_map(|(place, progress)| {
            Some((-progress.lag.filter(|lag| *lag > 0)?, place.clone(), progress.committed?))
        })
        .collect();
    behind.sort_unstable();
    behind.truncate(TIMED_PARTITIONS_MAX);
    if behind.is_empty() {
        return;
    }
    let options = client.consumer().start_at(StartAt::Beginning).wait_max(POLL_INTERVAL);
    let options = options.fetch_bytes(FETCH_BYTES_MAX).prefetch_bytes(FETCH_BYTES_MAX);
    let Ok(mut consumer) = options.partition_bytes(PARTITION_BYTES_MAX).start() else { return };
    consumer.assign(behind.iter().map(|(_, place, offset)| (place.clone(), Position::Offset(*offset))));
    let deadline = Instant::now() + TIMING_MAX;
    while !behind.is_empty() && Instant::now() < deadline {
        let received = timeout(POLL_INTERVAL, consumer.recv()).await;
        behind.retain(|(_, place, _)| {
            let Some(progress) = partitions.get_mut(place) else { return false };
            let is_here = |topic: &str, partition| place.topic == topic && place.partition == partition;
            match &received {
                Ok(Ok(record)) if is_here(record.topic(), record.partition()) => {
                    let known = Some(record.timestamp_ms()).filter(|ms| *ms >= 0);
                    progress.lag_ms = known.map(|ms| (format::now_ms() - ms).max(0));
                }
                Ok(Err(Error::Topic { topic, .. })) if is_here(topic, place.partition) => {}
                Ok(Err(Error::Partition { topic, partition, .. })) if is_here(topic, *partition) => {}
                Err(_elapsed) if progress.end.is_some() && consumer.position(place) >= progress.end => {
                    progress.lag_ms = Some(0);
                }
                _ => return true,
            }
            // It cannot fail for a partition that is assigned.
            let _paused = consumer.pause(place);
            false
        });
    }
    consumer.close().await;
}

/// A lag over several partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Total {
    Exactly(i64),
    /// Some partitions are unknown. More than 0.
    AtLeast(i64),
    Unknown,
}

impl Total {
    pub fn records(partitions: &Partitions) -> Total {
        Total::of(&mut partitions.values().map(|progress| progress.lag), i64::saturating_add)
    }

    pub fn time(partitions: &Partitions) -> Total {
        Total::of(&mut partitions.values().map(|progress| progress.lag_ms), i64::max)
    }

    fn of(lags: &mut dyn Iterator<Item = Option<i64>>, combine: fn(i64, i64) -> i64) -> Total {
        let (mut total, mut is_complete) = (None, true);
        for lag in lags {
            is_complete &= lag.is_some();
            total = Some(combine(total.unwrap_or(0), lag.unwrap_or(0)));
        }
        match total {
            Some(total) if is_complete => Total::Exactly(total),
            Some(total) if total > 0 => Total::AtLeast(total),
            _ => Total::Unknown,
        }
    }

    pub fn value(self) -> Option<i64> {
        match self {
            Total::Exactly(value) | Total::AtLeast(value) => Some(value),
            Total::Unknown => None,
        }
    }

    pub fn text(self, format: fn(i64) -> String) -> String {
        match self {
            Total::Exactly(value) => format(value),
            Total::AtLeast(value) => format!("≥ {}", format(value)),
            Total::Unknown => "unknown".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_unknown_without_a_commit_without_an_end_and_beyond_the_log() {
        assert_eq!(lag(Some(3), Some(10), Some(12)), Some(7));
        assert_eq!(lag(Some(11), Some(10), Some(12)), Some(0));
        assert_eq!(lag(None, Some(0), Some(0)), Some(0));
        assert_eq!(lag(Some(13), Some(10), Some(12)), None);
        assert_eq!(lag(None, Some(10), Some(10)), None);
        assert_eq!(lag(Some(3), None, None), None);
    }

    #[test]
    fn a_total_with_unknown_parts_is_never_zero() {
        let text = |lags: &[Option<i64>]| {
            Total::of(&mut lags.iter().copied(), i64::saturating_add).text(format::count)
        };
        assert_eq!(text(&[Some(0), Some(0)]), "0");
        assert_eq!(text(&[Some(2), Some(3)]), "5");
        assert_eq!(text(&[Some(2), None]), "≥ 2");
        assert_eq!(text(&[Some(0), None]), "unknown");
        assert_eq!(text(&[]), "unknown");
    }
}
