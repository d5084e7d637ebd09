//! Asks brokers about many groups or partitions at once: for all of them, or for those that can be found out soon, so that one broker
//! that is down does not hold up a list or a page.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Admin, Error, FoundOffset, Isolation, Position, Topic, TopicPartition};
use tokio::time::timeout;

use crate::error::without_advice;
use crate::omissions;

/// How long to wait for an answer that is not essential.
pub const PATIENCE: Duration = Duration::from_secs(3);
const LOOKUPS_AT_ONCE_MAX: usize = 32;
const PARTITIONS_PER_LOOKUP_MAX: usize = 1000;

/// `None` if it fails or takes longer: older brokers do not tell everything, not every user may ask, and a broker may hang.
pub async fn briefly<T>(patience: Duration, lookup: impl Future<Output = Result<T, Error>>) -> Option<T> {
    timeout(patience, lookup).await.ok()?.ok()
}

/// Like [`briefly`], for a check that has to report what it could not find out. A cluster without the API
/// has nothing to check, and yields the default.
///
/// # Errors
/// A sentence that says why `subject` could not be checked.
pub async fn checked<T: Default>(
    subject: &str,
    patience: Duration,
    lookup: impl Future<Output = Result<T, Error>>,
) -> Result<T, String> {
    let why = match timeout(patience, lookup).await {
        Ok(Ok(found)) => return Ok(found),
        Ok(Err(Error::Unsupported { .. })) => return Ok(T::default()),
        Ok(Err(error)) => without_advice(&error),
        Err(_late) => format!("no response within {patience:?}"),
    };
    Err(format!("{subject} could not be checked: {why}"))
}

/// Partitions by the broker that leads them, so that one that does not answer hides only its own.
#[derive(Default)]
pub struct Leaders(BTreeMap<i32, Vec<TopicPartition>>);

impl Leaders {
    /// All partitions of the topics that have a leader.
    pub fn of<'a>(topics: impl IntoIterator<Item = &'a Topic>) -> Leaders {
        let mut leaders = Leaders::default();
        for topic in topics {
            for partition in &topic.partitions {
                let Some(leader) = partition.leader else { continue };
                leaders.add(leader, TopicPartition { topic: topic.name.clone(), partition: partition.index });
            }
        }
        leaders
    }

    pub fn add(&mut self, leader: i32, place: TopicPartition) {
        self.0.entry(leader).or_default().push(place);
    }

    pub(crate) fn filtered(&self, is_wanted: impl Fn(&TopicPartition) -> bool) -> Leaders {
        let wanted = |places: &[TopicPartition]| places.iter().filter(|it| is_wanted(it)).cloned().collect();
        Leaders(self.0.iter().map(|(leader, places)| (*leader, wanted(places))).collect_map())
    }

    /// The partitions of each request, with their leader.
    pub(crate) fn requests(&self) -> impl Iterator<Item = (i32, &[TopicPartition])> {
        self.0
            .iter()
            .flat_map(|(leader, places)| places.chunks(PARTITIONS_PER_LOOKUP_MAX).map(|some| (*leader, some)))
    }

    fn chunks(&self) -> impl Iterator<Item = &[TopicPartition]> {
        self.requests().map(|(_, places)| places)
    }
}

/// Lookups, and what becomes of those that fail.
pub struct Lookups<'a> {
    pub(crate) admin: &'a Admin,
    patience: Option<Duration>,
    /// Of what some were left out (`groups`, `topics` or `partitions`), and why.
    pub gaps: Vec<(&'static str, String)>,
}

impl<'a> Lookups<'a> {
    /// The first lookup that fails is an error.
    pub fn complete(admin: &'a Admin) -> Lookups<'a> {
        Lookups { admin, patience: None, gaps: Vec::new() }
    }

    /// Lookups that fail are an omission, and never an error. When none has ended for `patience`, so is the rest.
    pub fn partial(admin: &'a Admin, patience: Duration) -> Lookups<'a> {
        Lookups { admin, patience: Some(patience), gaps: Vec::new() }
    }

    /// Leaves out partitions that do not exist, have no leader, or that the user may not describe.
    pub(crate) async fn leaders(&mut self, places: &BTreeSet<TopicPartition>) -> Result<Leaders, Error> {
        Ok(Leaders::of(&self.topics(places).await?).filtered(|place| places.contains(place)))
    }

    /// The topics of the partitions, except those that do not exist or that the user may not describe.
    pub(crate) async fn topics(&mut self, places: &BTreeSet<TopicPartition>) -> Result<Vec<Topic>, Error> {
        let admin = self.admin;
        let mut names: Vec<&str> = places.iter().map(|place| place.topic.as_str()).collect();
        names.dedup();
        // Asking for a hidden topic by name would be a denial.
        let topics =
            if names.is_empty() { Vec::new() } else { self.all("topics", vec![admin.list_topics()]).await? };
        Ok(topics
            .into_iter()
            .flatten()
            .filter(|topic| names.binary_search(&topic.name.as_str()).is_ok())
            .collect())
    }

    /// Like [`Lookups::leaders`], but complete lookups leave out nothing: the client waits for a leader, or says what is wrong.
    pub(crate) async fn leaders_of_all(
        &mut self,
        places: &BTreeSet<TopicPartition>,
    ) -> Result<Leaders, Error> {
        const ANY_LEADER: i32 = -1;
        match self.patience {
            None => Ok(Leaders([(ANY_LEADER, places.iter().cloned().collect())].into())),
            Some(_) => self.leaders(places).await,
        }
    }

    /// # Errors
    /// Of complete lookups: errors that keep a leader from answering.
    pub async fn offsets(
        &mut self,
        leaders: &Leaders,
        position: Position,
        isolation: Isolation,
    ) -> Result<BTreeMap<TopicPartition, FoundOffset>, Error> {
        let lookups =
            leaders.chunks().map(|places| offsets(self.admin, places, position, isolation)).collect();
        Ok(self.all("partitions", lookups).await?.into_iter().flatten().collect())
    }

    /// Where readers of committed records stop.
    pub(crate) async fn ends(&mut self, leaders: &Leaders) -> Result<BTreeMap<TopicPartition, End>, Error> {
        let lookups = leaders.chunks().map(|places| ends(self.admin, places, Isolation::Committed)).collect();
        Ok(self.all("partitions", lookups).await?.into_iter().flatten().collect_map())
    }

    /// The results are in any order.
    pub(crate) async fn all<T>(
        &mut self,
        what: &'static str,
        lookups: Vec<impl Future<Output = Result<T, Error>>>,
    ) -> Result<Vec<T>, Error> {
        let mut lookups = stream::iter(lookups).buffer_unordered(LOOKUPS_AT_ONCE_MAX);
        let Some(patience) = self.patience else { return lookups.try_collect().await };
        let (mut found, mut failure) = (Vec::new(), None);
        loop {
            match timeout(patience, lookups.next()).await {
                Ok(Some(Ok(one))) => found.push(one),
                Ok(Some(Err(error))) => {
                    failure = Some(error.to_string());
                    // Thousands of groups could each take as long.
                    if matches!(error, Error::TimedOut { .. }) {
                        break;
                    }
                }
                Ok(None) => break,
                Err(_late) => {
                    failure = Some(format!("no response within {patience:?}"));
                    break;
                }
            }
        }
        if let Some(why) = &failure {
            omissions::report(format!("some {what} could not be looked up: {why}"));
        }
        self.gaps.extend(failure.map(|why| (what, why)));
        Ok(found)
    }
}

async fn offsets(
    admin: &Admin,
    places: &[TopicPartition],
    position: Position,
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, FoundOffset>, Error> {
    let wanted: Vec<_> = places.iter().map(|place| (place.clone(), position)).collect();
    admin.find_offsets(&wanted, isolation).await
}

/// The end of a partition for one isolation level.
#[derive(Clone, Copy, Debug)]
pub struct End {
    pub offset: i64,
    /// The end for readers of uncommitted records.
    pub log_end: i64,
    /// Whether the log goes on, with an open transaction.
    pub is_held_back: bool,
}

/// Looks up the ends of partitions.
///
/// # Errors
/// A partition that does not exist; errors that keep a leader from answering.
pub async fn ends(
    admin: &Admin,
    places: &[TopicPartition],
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, End>, Error> {
    // In this order, records that are written in between do not look like a transaction.
    let of_logs = offsets(admin, places, Position::End, Isolation::Uncommitted).await?;
    let found = offsets(admin, places, Position::End, isolation).await?;
    let ends = found.into_iter().map(|(place, end)| {
        let log_end = of_logs.get(&place).map_or(end.offset, |of_log| of_log.offset.max(end.offset));
        (place, End { offset: end.offset, log_end, is_held_back: log_end > end.offset })
    });
    Ok(ends.collect_map())
}
