//! When the next record of a retry topic is due. Spring for Apache Kafka pauses the partition until then, so its group looks stuck.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{BoxFuture, join_all};
use ottla_client_sdk::internals::SingleFetcher;
use ottla_client_sdk::{Admin, TopicPartition};

use crate::dead_letters::retry_due_ms;
use crate::lag::{ConsumedPartition, first_record};
use crate::lookups::{PATIENCE, briefly};

/// The most records that are read to recognize retry topics, and then in their other partitions.
const TOPICS_MAX: usize = 100;
const RECORDS_MAX: usize = 1000;

/// A partition, and the offset at which a group continues in it.
type Next = (TopicPartition, i64);

#[derive(Debug, Default)]
pub(super) struct Backoffs(BTreeMap<Next, i64>);

impl Backoffs {
    /// Reads the first unread record of one partition of each topic, and in retry topics that of all partitions.
    pub fn of<'a>(
        admin: &Admin,
        partitions: impl IntoIterator<Item = &'a ConsumedPartition>,
    ) -> BoxFuture<'static, Backoffs> {
        // Share groups do not pause. A record is only known to be there if the user may read it.
        let unread = partitions
            .into_iter()
            .filter(|it| it.share_lag.is_none() && it.readable.one_at >= Some(it.next()));
        let mut rest: Vec<Next> = Vec::from_iter(BTreeSet::from_iter(unread.map(next)));
        let mut topics = BTreeSet::new();
        let samples: Vec<Next> =
            rest.extract_if(.., |(place, _)| topics.insert(place.topic.clone())).collect();
        let fetcher = SingleFetcher::for_lag(admin);
        Box::pin(async move {
            let mut found = read(&fetcher, samples, TOPICS_MAX).await;
            let retry_topics: BTreeSet<_> = found.keys().map(|(place, _)| place.topic.clone()).collect();
            rest.retain(|(place, _)| retry_topics.contains(&place.topic));
            found.extend(read(&fetcher, rest, RECORDS_MAX).await);
            Backoffs(found)
        })
    }

    /// When the first unread record is or was due, by the clock of the application.
    pub fn due_ms(&self, partition: &ConsumedPartition) -> Option<i64> {
        self.0.get(&next(partition)).copied()
    }
}

fn next(partition: &ConsumedPartition) -> Next {
    (partition.place.clone(), partition.next())
}

async fn read(fetcher: &SingleFetcher, wanted: Vec<Next>, count_max: usize) -> BTreeMap<Next, i64> {
    let asked = wanted.into_iter().take(count_max).map(|(place, offset)| async move {
        let record = briefly(PATIENCE, first_record(fetcher, &place, offset)).await??;
        Some(((place, offset), retry_due_ms(record.headers())?))
    });
    join_all(asked).await.into_iter().flatten().collect()
}
