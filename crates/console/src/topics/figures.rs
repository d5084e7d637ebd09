//! Offsets and sizes of the partitions on a page. What cannot be found out is unknown, never 0.

use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Markup, html};
use ottla_admin::lookups::PATIENCE;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{Admin, Error, ErrorCode, Isolation, Partition, Position, Topic, TopicPartition};
use tokio::time::timeout;

use crate::format;

/// For how many partitions a page looks up offsets.
const PARTITIONS_MAX: usize = 5000;

pub(super) struct Figures {
    offsets: BTreeMap<TopicPartition, Range<i64>>,
    /// Of the leaders' replicas.
    sizes: BTreeMap<TopicPartition, i64>,
    /// Why figures are missing.
    gaps: Vec<String>,
}

impl Figures {
    pub async fn of(admin: &Admin, topics: &[&Topic]) -> Figures {
        let mut leaders = BTreeMap::new();
        for topic in topics {
            leaders.extend(topic.partitions.iter().filter_map(|one| Some((place(topic, one), one.leader?))));
        }
        let mut figures = Figures { offsets: BTreeMap::new(), sizes: BTreeMap::new(), gaps: Vec::new() };
        if leaders.is_empty() {
            return figures;
        }
        if leaders.len() > PARTITIONS_MAX {
            figures.gaps.push(format!("Records are counted in at most {PARTITIONS_MAX} partitions."));
        }
        let places: Vec<_> = leaders.keys().take(PARTITIONS_MAX).cloned().collect();
        let (offsets, directories) = tokio::join!(
            timeout(PATIENCE, offsets(admin, &places)),
            timeout(PATIENCE, admin.describe_log_directories())
        );
        match offsets {
            Ok(Ok(offsets)) => figures.offsets = offsets,
            failed => figures.gaps.push(gap("Offsets", failed.ok().and_then(Result::err))),
        }
        match directories {
            Ok(Ok(directories)) => {
                for directory in directories {
                    let replicas = directory.replicas.into_iter();
                    figures
                        .sizes
                        .extend(replicas.filter(|(place, _)| leaders.get(place) == Some(&directory.broker)));
                }
            }
            failed => figures.gaps.push(gap("Sizes", failed.ok().and_then(Result::err))),
        }
        figures
    }

    pub fn offsets(&self, topic: &Topic, partition: &Partition) -> Option<&Range<i64>> {
        self.offsets.get(&place(topic, partition))
    }

    /// The number of offsets, which is more than that of records after compaction and with transactions.
    pub fn records(&self, topic: &Topic, partitions: &[Partition]) -> String {
        let counts =
            partitions.iter().map(|one| self.offsets(topic, one).map(|range| range.end - range.start));
        or_unknown(counts.sum::<Option<i64>>().map(count_text))
    }

    pub fn size(&self, topic: &Topic, partitions: &[Partition]) -> String {
        let sizes = partitions.iter().map(|one| self.sizes.get(&place(topic, one)).copied());
        or_unknown(sizes.sum::<Option<i64>>().map(bytes_text))
    }

    /// What the figures mean, and why some are missing.
    pub fn footnote(&self) -> Markup {
        html! {
            p.muted.small {
                @for gap in &self.gaps { strong { (gap) } " " }
                "Records are counted by offsets, so compacted ones and transaction markers count, too. Sizes are of one replica."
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
    admin: &Admin,
    places: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Range<i64>>, Error> {
    let at = |position| -> Vec<_> { places.iter().map(|place| (place.clone(), position)).collect() };
    let starts = admin.find_offsets(&at(Position::Beginning), Isolation::Uncommitted).await?;
    let ends = admin.find_offsets(&at(Position::End), Isolation::Uncommitted).await?;
    Ok(starts
        .into_iter()
        .zip(ends.values())
        .map(|((place, start), end)| (place, start.offset..end.offset))
        .collect())
}

/// `error` is `None` if the time was up.
fn gap(what: &str, error: Option<Error>) -> String {
    match error {
        Some(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            format!("{what} are unknown: they need the right Describe on the cluster.")
        }
        Some(error) => format!("{what} are unknown: {error}."),
        None => format!("{what} are unknown: a broker did not answer in time."),
    }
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
            gaps: Vec::new(),
        };
        assert_eq!(figures.records(&topic, &topic.partitions[..1]), "7");
        assert_eq!(figures.size(&topic, &topic.partitions[..1]), bytes_text(0));
        assert_eq!(figures.records(&topic, &topic.partitions), format::UNKNOWN);
        assert_eq!(figures.size(&topic, &topic.partitions), format::UNKNOWN);
    }
}
