//! Offsets and sizes of the partitions on a page. What cannot be found out is unknown, never 0.

use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Html, html};
use ottla_admin::lookups::{Leaders, Lookups, PATIENCE};
use ottla_admin::omissions;
use ottla_admin::tiers::{RemoteSizes, remote_sizes};
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{
    Admin, Error, ErrorCode, FoundOffset, Isolation, Partition, Position, Topic, TopicPartition,
};
use tokio::time::timeout;

use crate::format;

/// For how many partitions a page looks up offsets.
const PARTITIONS_MAX: usize = 50_000;

#[derive(Default)]
pub(super) struct Figures {
    offsets: BTreeMap<TopicPartition, Range<i64>>,
    /// Of the leaders' replicas.
    sizes: BTreeMap<TopicPartition, i64>,
    pub remote_sizes: RemoteSizes,
    /// Whether the visitor may not see sizes.
    hides_sizes: bool,
}

impl Figures {
    pub async fn of(admin: &Admin, topics: &[&Topic]) -> Figures {
        let mut leaders = BTreeMap::new();
        for topic in topics {
            leaders.extend(topic.partitions.iter().filter_map(|one| Some((place(topic, one), one.leader?))));
        }
        let mut figures = Figures::default();
        if leaders.is_empty() {
            return figures;
        }
        if leaders.len() > PARTITIONS_MAX {
            let most = count_text(PARTITIONS_MAX as i64);
            omissions::report(format!("record counts are only available for the first {most} partitions"));
        }
        let (mut asked, mut lookups) = (Leaders::default(), Lookups::partial(admin, PATIENCE));
        for (place, leader) in leaders.iter().take(PARTITIONS_MAX) {
            asked.add(*leader, place.clone());
        }
        let (offsets, directories) =
            tokio::join!(offsets(&mut lookups, &asked), timeout(PATIENCE, admin.describe_log_directories()));
        figures.offsets = offsets.unwrap_or_default();
        match directories {
            Ok(Ok(directories)) => {
                figures.remote_sizes = remote_sizes(&directories);
                for directory in directories {
                    let replicas = directory.replicas.into_iter();
                    figures
                        .sizes
                        .extend(replicas.filter(|(place, _)| leaders.get(place) == Some(&directory.broker)));
                }
            }
            Ok(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                figures.hides_sizes = true;
            }
            Ok(Err(error)) => omissions::report(format!("sizes are unknown: {error}")),
            Err(_elapsed) => omissions::report("sizes are unknown, because a broker did not respond in time"),
        }
        figures
    }

    pub fn offsets(&self, topic: &Topic, partition: &Partition) -> Option<&Range<i64>> {
        self.offsets.get(&place(topic, partition))
    }

    /// The number of offsets, which is more than that of records after compaction and with transactions.
    pub fn records(&self, topic: &Topic, partitions: &[Partition]) -> Option<i64> {
        partitions.iter().map(|one| self.offsets(topic, one).map(|range| range.end - range.start)).sum()
    }

    pub fn size(&self, topic: &Topic, partitions: &[Partition]) -> Option<i64> {
        partitions.iter().map(|one| self.sizes.get(&place(topic, one)).copied()).sum()
    }

    pub fn records_text(&self, topic: &Topic, partitions: &[Partition]) -> String {
        or_unknown(self.records(topic, partitions).map(count_text))
    }

    pub fn size_text(&self, topic: &Topic, partitions: &[Partition]) -> String {
        or_unknown(self.size(topic, partitions).map(bytes_text))
    }

    /// What the figures mean, and why some are missing.
    pub fn footnote(&self) -> Html {
        html! {
            p.muted.small {
                @if self.hides_sizes { strong { "Sizes require the Describe permission on the cluster." } " " }
                "Record counts are based on offsets, so they include compacted records and transaction markers. Size is the disk usage of one replica."
            }
        }
    }
}

pub(super) fn or_unknown(figure: Option<String>) -> String {
    figure.unwrap_or_else(|| format::UNKNOWN.to_owned())
}

fn place(topic: &Topic, partition: &Partition) -> TopicPartition {
    TopicPartition { topic: topic.name.clone(), partition: partition.index }
}

async fn offsets(
    lookups: &mut Lookups<'_>,
    leaders: &Leaders,
) -> Result<BTreeMap<TopicPartition, Range<i64>>, Error> {
    let starts = lookups.offsets(leaders, Position::Beginning, Isolation::Uncommitted).await?;
    let ends = lookups.offsets(leaders, Position::End, Isolation::Uncommitted).await?;
    let range = |(place, start): (TopicPartition, FoundOffset)| {
        let end = ends.get(&place)?;
        Some((place, start.offset..end.offset))
    };
    Ok(starts.into_iter().filter_map(range).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_with_an_unknown_part_is_unknown() {
        let mut topic = Topic::default();
        topic.partitions = vec![Partition::default(); 2];
        topic.partitions[1].index = 1;
        let known = place(&topic, &topic.partitions[0]);
        let figures = Figures {
            offsets: [(known.clone(), 3..10)].into(),
            sizes: [(known, 0)].into(),
            ..Figures::default()
        };
        assert_eq!(figures.records(&topic, &topic.partitions[..1]), Some(7));
        assert_eq!(figures.size(&topic, &topic.partitions[..1]), Some(0));
        assert_eq!(figures.records_text(&topic, &topic.partitions), format::UNKNOWN);
        assert_eq!(figures.size_text(&topic, &topic.partitions), format::UNKNOWN);
    }
}
