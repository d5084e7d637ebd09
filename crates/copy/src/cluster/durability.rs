//! Gives the topics on a target at least as many replicas as they have on the source, and names those that are
//! less durable than there or than the target's default. Replicas are never removed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ottla_admin::planner::Resizer;
use ottla_client_sdk::internals::{self, Attempts, CollectMap as _};
use ottla_client_sdk::{self as sdk, Broker, Client, ErrorCode, Operation, Resource, TopicPartition};
use ottla_protocol::generated::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use tokio::time::{Instant, sleep, timeout};

use super::settings::{self, MIN_INSYNC, number};
use super::target::Target;
use crate::error::Error;
use crate::model::Topic;
use crate::report::{Lack, Note};

/// How long the end of a copy waits for new replicas to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// How long it waits for a broker's metadata to show a reassignment that the controller has completed.
const METADATA_LAG_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for reading the defaults. A broker that has just failed is still listed.
const DEFAULTS_MAX: Duration = Duration::from_secs(10);
const BROKERS_ASKED_MAX: usize = 3;
/// A topic with this many replicas does not count as one that was given few on purpose.
pub(super) const SAFE_REPLICAS: i16 = 3;
/// The response has the replication factor from version 5 on.
const CREATE_TOPICS_VERSIONS: (i16, i16) = (5, 7);

/// The number of replicas that a source gives to new topics, up to [`SAFE_REPLICAS`]. It is 1 if that is unknown.
pub(super) async fn source_default(client: &Client) -> i16 {
    let asked = async {
        let brokers = client.admin().describe_cluster().await.ok().filter(|it| it.brokers.len() > 1)?.brokers;
        let granted = client.admin().cluster_authorized_operations().await.ok()?;
        granted.contains(&Operation::DescribeConfigs).then_some(())?;
        let (default, _) = defaults(client, &brokers).await?;
        i16::try_from(default.min(brokers.len())).ok()
    };
    timeout(DEFAULTS_MAX, asked).await.ok().flatten().unwrap_or(1).min(SAFE_REPLICAS)
}

/// The replication factor and the settings that the target would give to this missing topic by default, if it tells.
pub(super) async fn default_topic(
    client: &Client,
    name: &str,
) -> Result<Option<CreatableTopicResult>, sdk::Error> {
    let topic =
        CreatableTopic { name: name.into(), num_partitions: 1, replication_factor: -1, ..Default::default() };
    let timeout_ms = i32::try_from(DEFAULTS_MAX.as_millis()).expect("a few seconds");
    let request =
        CreateTopicsRequest { topics: vec![topic], validate_only: true, timeout_ms, ..Default::default() };
    let judge = |response: &CreateTopicsResponse| {
        let code = response.topics.first().map_or(0, |it| it.error_code);
        internals::check(code, |code| sdk::Error::Topic { topic: name.to_owned(), code, message: None })
    };
    match internals::ask_controller(client, &request, CREATE_TOPICS_VERSIONS, judge).await {
        Ok(response) => Ok(response.topics.into_iter().next()),
        Err(error) if error.is_retriable() => Err(error),
        Err(_) => Ok(None),
    }
}

/// The notes for a copy that has not added replicas yet. Changes nothing.
pub(super) async fn check(client: &Client, topics: &[&Topic]) -> Result<Vec<Note>, Error> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let layout = Layout::read(client, topics).await.map_err(Error::Target)?;
    Ok(notes(shortfalls(client, topics, &layout, true).await?))
}

/// Names the topics that an earlier run has opened and that have fewer replicas than on the source. No run
/// changes an open topic.
pub(super) async fn check_finished(client: &Client, topics: &[&Topic]) -> Result<Vec<Note>, Error> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let layout = Layout::read(client, topics).await.map_err(Error::Target)?;
    let found = topics.iter().filter_map(|topic| {
        let (source, target) = (wanted(topic), layout.replicas(topic, false)?);
        (target < source).then(|| (Shortfall::BelowSource { source, target }, topic.name.clone()))
    });
    Ok(notes(found.collect()))
}

/// Starts the reassignments that add the missing replicas.
pub(super) async fn add_replicas(target: &Target, topics: &[&Topic]) -> Result<Vec<Note>, Error> {
    let client = target.client();
    let mut attempts = Attempts::new("waiting for new partitions", target.brokers.limits.call_max);
    // Any broker may answer, also one whose metadata does not have the new topics and partitions yet.
    let layout = loop {
        let layout = Layout::read(client, topics).await.map_err(Error::Target)?;
        let Some(topic) = topics.iter().find(|it| !layout.has_all_partitions(it)) else { break layout };
        let code = ErrorCode::UnknownTopicOrPartition;
        let unknown = sdk::Error::Topic { topic: topic.name.clone(), code, message: None };
        attempts.pause(unknown).await.map_err(Error::Target)?;
    };
    let mut notes = Vec::new();
    for topic in topics {
        let moves = layout.moves(topic);
        if !moves.is_empty()
            && let Err(error) = client.admin().reassign_partitions(&moves).await
        {
            notes.push(
                Note::new(
                    format!("topic {}", topic.name),
                    format!("it has fewer replicas than on the source, and adding them has failed: {error}"),
                    "remove the cause, and add replicas with `ottla topic move TOPIC --to BROKERS --replicas COUNT`",
                )
                .unmirrored()
                .lacking(Lack::Topic(topic.name.clone())),
            );
        }
    }
    Ok(notes)
}

/// The notes on the replicas that the topics have in the end. A failure becomes a note, too, since it must
/// not keep the topics closed.
pub(super) async fn verify(client: &Client, topics: &[Topic]) -> Vec<Note> {
    let (topics, began) = (Vec::from_iter(topics), Instant::now());
    let found = async {
        loop {
            let layout = Layout::read(client, &topics).await.map_err(Error::Target)?;
            let is_pending = |topic: &&Topic| {
                layout.is_catching_up(topic)
                    || (began.elapsed() < METADATA_LAG_MAX && !layout.moves(topic).is_empty())
            };
            if !topics.iter().any(is_pending) || began.elapsed() >= CATCH_UP_MAX {
                return shortfalls(client, &topics, &layout, false).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    found.await.map_or_else(|error| vec![unchecked(&error.with_cause())], notes)
}

/// The replicated topics that are missing on the target or have fewer replicas there, with the source's count.
pub(super) async fn lacking<'a>(client: &Client, topics: &'a [Topic]) -> Result<Vec<(&'a str, i16)>, Error> {
    let listed = client.admin().list_topics().await.map_err(Error::Target)?;
    let fewest = |topic: &sdk::Topic| topic.partitions.iter().map(|it| it.replicas.len()).min();
    let counts = listed.iter().filter_map(|it| Some((it.name.as_str(), fewest(it)?))).collect_map();
    let lacking = topics.iter().filter(|it| counts.get(it.name.as_str()).copied().unwrap_or(1) < wanted(it));
    Ok(lacking.map(|it| (it.name.as_str(), it.replication_factor)).collect())
}

/// The shortfalls that a mirror has reported, so that it names each topic once.
#[derive(Default)]
pub(super) struct ReplicaWatch(RefCell<BTreeSet<(Shortfall, String)>>);

impl ReplicaWatch {
    /// The topics that [`add_replicas`] would change; the notes that are new, and all current problems.
    pub(super) async fn poll(
        &self,
        client: &Client,
        topics: &[&Topic],
    ) -> Result<(Vec<String>, Vec<Note>), Error> {
        let layout = Layout::read(client, topics).await.map_err(Error::Target)?;
        let found = shortfalls(client, topics, &layout, true).await?;
        let known = self.0.replace(found.clone());
        let problems: BTreeSet<Note> = found.iter().filter_map(|(it, _)| it.problem()).collect();
        let told = notes(&found - &known).into_iter().chain(problems).collect();
        let growing = topics.iter().filter(|topic| !layout.moves(topic).is_empty());
        Ok((growing.map(|topic| topic.name.clone()).collect(), told))
    }
}

/// Where the target's replicas are, and where new ones can go.
#[derive(Default)]
struct Layout {
    topics: BTreeMap<String, sdk::Topic>,
    /// Those that are online.
    brokers: Vec<Broker>,
    cordoned: BTreeSet<i32>,
    /// The numbers of replicas before and after each reassignment that is in progress.
    moving: BTreeMap<TopicPartition, (usize, usize)>,
}

impl Layout {
    async fn read(client: &Client, topics: &[&Topic]) -> Result<Self, sdk::Error> {
        let admin = client.admin();
        // A mirror aligns its topics one at a time, and must not list all for each. A request for a missing topic would be an error.
        let listed = if let [topic] = topics
            && internals::cached_topic(client, &topic.name).is_some()
            && let Ok(there) = admin.describe_topic(&topic.name).await
        {
            vec![there]
        } else {
            admin.list_topics().await?
        };
        let mut layout = Self {
            topics: listed.into_iter().map(|topic| (topic.name.to_string(), topic)).collect_map(),
            brokers: admin.describe_cluster().await?.brokers,
            ..Self::default()
        };
        let may_lack = |topic: &&Topic| {
            layout.partitions(topic).any(|(_, it)| it.in_sync_replicas.len() < wanted(topic))
        };
        if layout.brokers.len() > 1 && topics.iter().any(may_lack) {
            let conditions = match admin.list_broker_conditions().await {
                Err(sdk::Error::Unsupported { .. }) => Vec::new(),
                conditions => conditions?,
            };
            layout.cordoned = conditions.iter().filter(|it| it.is_cordoned).map(|it| it.broker).collect();
            for it in admin.list_reassignments().await? {
                let without = |some: &[i32]| it.replicas.len().saturating_sub(some.len());
                layout.moving.insert(it.place.clone(), (without(&it.adding), without(&it.removing)));
            }
        }
        Ok(layout)
    }

    fn partitions(&self, topic: &Topic) -> impl Iterator<Item = (TopicPartition, &sdk::Partition)> {
        let partitions = self.topics.get(&topic.name).into_iter().flat_map(|there| &there.partitions);
        partitions.map(|it| (TopicPartition::new(&topic.name, it.index), it))
    }

    fn has_all_partitions(&self, topic: &Topic) -> bool {
        self.topics.get(&topic.name).is_some_and(|there| there.partitions_count() >= topic.partitions)
    }

    /// The new replicas of the partitions that can get more. Reassignments in progress are left alone.
    fn moves(&self, topic: &Topic) -> Vec<(TopicPartition, Vec<i32>)> {
        let mut resizer =
            Resizer::new(&self.brokers, &self.cordoned, self.partitions(topic).map(|(_, it)| it));
        let mut moves = Vec::new();
        for (place, partition) in self.partitions(topic).filter(|(place, _)| !self.moving.contains_key(place))
        {
            let mut replicas = partition.replicas.clone();
            resizer.grow(&mut replicas, wanted(topic));
            moves.extend((replicas != partition.replicas).then_some((place, replicas)));
        }
        moves
    }

    /// The fewest replicas that a partition has when the reassignments in progress have ended, and if
    /// `is_planned`, also the topic's [`Self::moves`]. `None` if the topic does not exist.
    fn replicas(&self, topic: &Topic, is_planned: bool) -> Option<usize> {
        let moves = self.moves(topic).into_iter().filter(|_| is_planned).collect_map();
        let counts = self.partitions(topic).map(|(place, it)| match self.moving.get(&place) {
            Some((_, after)) => *after,
            None => moves.get(&place).unwrap_or(&it.replicas).len(),
        });
        counts.min()
    }

    fn is_catching_up(&self, topic: &Topic) -> bool {
        let mut moving = self.partitions(topic).filter_map(|(place, _)| self.moving.get(&place));
        moving.any(|(before, after)| *before < wanted(topic).min(*after))
    }
}

fn wanted(topic: &Topic) -> usize {
    usize::try_from(topic.replication_factor).unwrap_or(0)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shortfall {
    BelowSource {
        source: usize,
        target: usize,
    },
    BelowDefault {
        default: usize,
        target: usize,
    },
    CatchingUp,
    /// The source's brokers supply a higher `min.insync.replicas`, and their settings are not copied.
    MinInsync {
        source: usize,
        target: usize,
    },
    UnknownDefaults,
}

impl Shortfall {
    /// What `ottla health` reports on a standby. It names no topic, so that it stays accepted when topics are
    /// added. A standby with fewer brokers than its source is the operator's choice, and not a problem.
    fn problem(self) -> Option<Note> {
        let problem = match self {
            Self::MinInsync { source, target } => {
                format!("some inherit {MIN_INSYNC}={source} on the source, but have {target} on the standby")
            }
            Self::UnknownDefaults => {
                "they cannot be compared with the standby's default.replication.factor".to_owned()
            }
            Self::BelowSource { .. } | Self::BelowDefault { .. } | Self::CatchingUp => return None,
        };
        Some(
            Note::new("topics", problem, "`ottla migrate --follow --dry-run` shows the details").unmirrored(),
        )
    }
}

/// Returns each shortfall with the name of its topic.
async fn shortfalls(
    client: &Client,
    topics: &[&Topic],
    layout: &Layout,
    is_planned: bool,
) -> Result<BTreeSet<(Shortfall, String)>, Error> {
    let brokers = usize::from(settings::count_brokers(client).await?.unsigned_abs());
    let defaults = timeout(DEFAULTS_MAX, defaults(client, &layout.brokers)).await.ok().flatten();
    let (default, default_min_insync) = defaults.unwrap_or((1, 1));
    let default = default.min(brokers);
    let (mut found, mut inheriting) = (BTreeSet::new(), Vec::new());
    for topic in topics {
        let source = wanted(topic);
        let of_new_topic = source.min(brokers).max(if topic.is_below_default { 1 } else { default });
        let target = layout.replicas(topic, is_planned).unwrap_or(of_new_topic);
        let kinds = [
            (target < source, Shortfall::BelowSource { source, target }),
            (target < default, Shortfall::BelowDefault { default, target }),
            (!is_planned && layout.is_catching_up(topic), Shortfall::CatchingUp),
            (defaults.is_none() && target < brokers, Shortfall::UnknownDefaults),
        ];
        found.extend(kinds.into_iter().find(|(applies, _)| *applies).map(|(_, it)| (it, topic.name.clone())));
        let inherited = topic.settings.get(MIN_INSYNC).filter(|it| !it.is_own).and_then(number);
        let inherited = inherited.map(|count| (count as usize).min(source).min(target));
        inheriting.extend(inherited.filter(|count| *count > 1).map(|count| (topic.name.as_str(), count)));
    }
    let names: Vec<&str> = inheriting.iter().map(|(name, _)| *name).collect();
    let described = settings::describe(client, &names).await.map_err(Error::Target)?;
    for ((name, source), present) in inheriting.into_iter().zip(described) {
        let present = present.ok().flatten().and_then(|all| number(all.get(MIN_INSYNC)?));
        let target = present.map_or(default_min_insync, |count| count as usize);
        if present.is_none() && defaults.is_none() {
            found.insert((Shortfall::UnknownDefaults, name.to_owned()));
        } else if target < source {
            found.insert((Shortfall::MinInsync { source, target }, name.to_owned()));
        }
    }
    Ok(found)
}

/// `default.replication.factor` and `min.insync.replicas` of the first broker that answers.
async fn defaults(client: &Client, brokers: &[Broker]) -> Option<(usize, usize)> {
    let answers = stream::iter(brokers).map(async |broker| {
        let entries = client.admin().describe_configs(&Resource::Broker(broker.id)).await.ok()?;
        let value =
            |key: &str| entries.iter().find(|it| it.key == key)?.value.as_ref()?.parse::<usize>().ok();
        value("default.replication.factor").zip(value(MIN_INSYNC))
    });
    let mut answers =
        std::pin::pin!(answers.buffer_unordered(BROKERS_ASKED_MAX).filter_map(std::future::ready));
    answers.next().await
}

/// One note for each kind of shortfall, since it mostly concerns many topics.
fn notes(shortfalls: BTreeSet<(Shortfall, String)>) -> Vec<Note> {
    let shortfalls = Vec::from_iter(shortfalls);
    let notes = shortfalls.chunk_by(|a, b| a.0 == b.0).map(|same| {
        let names = Vec::from_iter(same.iter().map(|(_, name)| name.as_str())).join(", ");
        match same[0].0 {
            Shortfall::BelowSource { source, target } => Note::new(
                format!("topics with replication factor {source}"),
                format!("their replication factor is reduced to {target} on the target: {names}"),
                "start all brokers before the copy, or add replicas later with `ottla topic move TOPIC --to BROKERS --replicas COUNT`",
            ),
            Shortfall::BelowDefault { default, target } => Note::new(
                format!("topics with replication factor {target}"),
                format!("they have fewer replicas than the target's default.replication.factor={default}: {names}"),
                format!("unless that is intended, add replicas with `ottla topic move TOPIC --to BROKERS --replicas {default}`"),
            ),
            Shortfall::CatchingUp => Note::new(
                "topics that are being reassigned",
                format!("they have fewer replicas than on the source until the new ones have caught up: {names}"),
                "keep the source or the backup until `ottla topic describe` shows all replicas in sync",
            ),
            Shortfall::MinInsync { source, target } => Note::new(
                format!("topics that inherit {MIN_INSYNC}={source} from the source's brokers"),
                format!("they have {MIN_INSYNC}={target} on the target: {names}"),
                "raise it for the target's brokers or for these topics with `ottla config set`",
            ),
            Shortfall::UnknownDefaults => unchecked(
                "the target's defaults cannot be read, which requires the DescribeConfigs permission on the cluster",
            ),
        }
    });
    notes.collect()
}

fn unchecked(why: &str) -> Note {
    let problem = format!("their replication settings were not fully checked: {why}");
    Note::new("topics", problem, "check them with `ottla topic describe`")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Brokers from 1 on in these racks, and a topic with these replicas that has three on the source.
    fn cluster(racks: &str, replicas: &[&[i32]]) -> (Layout, Topic) {
        let (mut layout, mut there) = (Layout::default(), sdk::Topic::default());
        for (id, rack) in (1..).zip(racks.chars()) {
            let mut broker = Broker::default();
            (broker.id, broker.rack) = (id, Some(rack.to_string()));
            layout.brokers.push(broker);
        }
        for (index, replicas) in (0..).zip(replicas) {
            let mut partition = sdk::Partition::default();
            (partition.index, partition.replicas) = (index, replicas.to_vec());
            there.partitions.push(partition);
        }
        layout.topics.insert("t".to_owned(), there);
        (layout, Topic { name: "t".to_owned(), replication_factor: 3, ..Topic::default() })
    }

    #[test]
    fn new_replicas_are_spread_over_racks_and_brokers() {
        let (layout, topic) = cluster("aabbcc", &[&[1], &[2], &[1, 2, 3, 4]]);
        let replicas = Vec::from_iter(layout.moves(&topic).into_iter().map(|(_, replicas)| replicas));
        assert_eq!(replicas, [[1, 5, 3], [2, 6, 4]]);
        assert_eq!([true, false].map(|is_planned| layout.replicas(&topic, is_planned)), [Some(3), Some(1)]);
    }

    #[test]
    fn metadata_without_a_new_topic_or_partition_is_incomplete() {
        let (layout, topic) = cluster("aaa", &[&[1], &[2]]);
        let is_complete = |partitions| layout.has_all_partitions(&Topic { partitions, ..topic.clone() });
        assert_eq!([1, 2, 3].map(is_complete), [true, true, false]);
        assert!(!Layout::default().has_all_partitions(&topic));
    }

    #[test]
    fn a_lower_minimum_is_a_problem_but_a_smaller_standby_is_not() {
        let (source, target) = (2, 1);
        assert!(Shortfall::MinInsync { source, target }.problem().is_some_and(|it| it.kind.is_some()));
        assert_eq!(Shortfall::BelowSource { source, target }.problem(), None);
    }

    #[test]
    fn cordoned_brokers_and_moving_partitions_are_left_alone() {
        let (mut layout, topic) = cluster("aaa", &[&[1], &[1, 2]]);
        layout.moving.insert(TopicPartition::new("t", 1), (1, 2));
        layout.cordoned.insert(2);
        assert_eq!(layout.moves(&topic), [(TopicPartition::new("t", 0), vec![1, 3])]);
        assert_eq!((layout.replicas(&topic, true), layout.is_catching_up(&topic)), (Some(2), true));
    }
}
