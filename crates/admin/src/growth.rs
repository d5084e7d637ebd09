//! Whom added partitions affect: the keys of a topic, the groups that read it, and Kafka Streams applications. It changes nothing.

pub(crate) mod streams;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use ottla_client_sdk::internals::{CollectMap as _, command, option};
use ottla_client_sdk::{
    Admin, DescribedGroup, Error, ErrorCode, GroupListing, GroupType, Isolation, Operation, Position,
    Resource, Topic,
};

use self::streams::{Counts, Misfit, Topology};
use crate::lag;
use crate::lookups::{Leaders, Lookups, PATIENCE, briefly};

/// How long all groups together are examined.
const EXAMINATION_MAX: Duration = Duration::from_secs(8);
const GROUPS_AT_ONCE_MAX: usize = 32;
/// The most names in a sentence.
const NAMES_MAX: usize = 10;

/// A topic that is about to get more partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrownTopic {
    pub name: String,
    pub partitions_before: i32,
    pub partitions_after: i32,
}

/// A group that reads one of the topics, or keeps its state there.
struct Reader {
    id: String,
    topics: BTreeSet<String>,
    kind: Kind,
}

enum Kind {
    /// Brokers do not know its `auto.offset.reset`, which is `latest` by default.
    Consumer {
        has_members: bool,
    },
    /// A share group of a Kafka cluster, without `share.auto.offset.reset=earliest`.
    Share,
    Streams(Topology),
}

/// For each topic, the warnings in complete sentences, with settings and commands between backticks. Call it before the partitions are
/// added. It takes about 15 seconds at most, and says so if it could not examine all groups.
pub fn warnings<'a>(
    admin: &'a Admin,
    topics: &'a [GrownTopic],
) -> BoxFuture<'a, BTreeMap<String, Vec<String>>> {
    Box::pin(async move {
        if topics.is_empty() {
            return BTreeMap::new();
        }
        let (all, listed, operations) = tokio::join!(
            briefly(PATIENCE, admin.list_topics()),
            briefly(PATIENCE, admin.list_groups()),
            briefly(PATIENCE, admin.cluster_authorized_operations()),
        );
        let is_listed = all.is_some() && listed.is_some();
        let (all, listed) = (all.unwrap_or_default(), listed.unwrap_or_default());
        let counts = streams::counts(&all);
        // A lookup that fails makes the warnings more cautious; it does not make the change incomplete.
        let examined =
            async { tokio::join!(readers(admin, &listed, &counts), empty_topics(admin, &all, topics)) };
        let (((readers, unexamined), empty), _omissions) = crate::omissions::collect(examined).await;
        let gap = if !is_listed {
            Some("The groups and topics could not be listed, so other groups may be affected.".to_owned())
        } else if unexamined > 0 {
            Some(format!(
                "{unexamined} of {} groups could not be examined, and may be affected.",
                listed.len()
            ))
        } else {
            let is_restricted = operations.is_some_and(|it| !it.contains(&Operation::Describe));
            is_restricted.then(|| {
                "Groups that you may not describe were not examined, and may be affected.".to_owned()
            })
        };
        let of_topic = |topic: &GrownTopic| {
            let keys = (!empty.contains(&topic.name)).then(|| {
                format!(
                    "Existing keys of topic {} may map to different partitions, so consumers may receive a key's records out of order.",
                    topic.name
                )
            });
            let groups = of_readers(topic, topics, &readers, &counts);
            (topic.name.clone(), keys.into_iter().chain(groups).chain(gap.clone()).collect())
        };
        topics.iter().map(of_topic).collect_map()
    })
}

/// The grown topics that are known to have no records.
async fn empty_topics(admin: &Admin, all: &[Topic], grown: &[GrownTopic]) -> BTreeSet<String> {
    let topics = || all.iter().filter(|topic| grown.iter().any(|it| topic.name == it.name));
    let leaders = Leaders::of(topics());
    let mut lookups = Lookups::partial(admin, PATIENCE);
    let bounds = briefly(EXAMINATION_MAX, async {
        let starts = lookups.offsets(&leaders, Position::Beginning, Isolation::Uncommitted).await?;
        Ok((starts, lookups.offsets(&leaders, Position::End, Isolation::Uncommitted).await?))
    });
    let (starts, ends) = bounds.await.unwrap_or_default();
    let is_empty = |topic: &&Topic| {
        let own = starts.iter().filter(|(place, _)| place.topic == topic.name);
        let empty =
            own.filter(|(place, start)| ends.get(place).is_some_and(|end| end.offset == start.offset));
        empty.count() == topic.partitions.len()
    };
    topics().filter(is_empty).map(|topic| topic.name.to_string()).collect()
}

/// The groups that added partitions can harm, by id, and how many could not be examined.
async fn readers(admin: &Admin, listed: &[GroupListing], counts: &Counts) -> (Vec<Reader>, usize) {
    // The time may not suffice for all, and a cluster can have many abandoned groups.
    let (empty, live): (Vec<_>, Vec<_>) =
        listed.iter().partition(|group| group.state.as_deref() == Some("Empty"));
    let asked: Vec<_> =
        live.into_iter().chain(empty).map(|group| reader(admin, group, listed, counts)).collect();
    let answers = stream::iter(asked).buffer_unordered(GROUPS_AT_ONCE_MAX);
    let answers: Vec<_> = answers.take_until(tokio::time::sleep(EXAMINATION_MAX)).collect().await;
    let is_gone = |error: &Error| error.code() == Some(ErrorCode::GroupIdNotFound);
    let examined = answers.iter().filter(|it| it.as_ref().err().is_none_or(is_gone)).count();
    let mut readers: Vec<Reader> = answers.into_iter().flatten().flatten().collect();
    readers.sort_by(|a, b| a.id.cmp(&b.id));
    (readers, listed.len() - examined)
}

fn reader<'a>(
    admin: &'a Admin,
    listing: &'a GroupListing,
    listed: &'a [GroupListing],
    counts: &'a Counts,
) -> BoxFuture<'a, Result<Option<Reader>, Error>> {
    Box::pin(async move {
        let group = admin.describe_group(&listing.id).await?;
        let committed = lag::committed(admin, &group).await?;
        let assigned = group.members.iter().flat_map(|member| &member.partitions);
        let subscribed = group.members.iter().flat_map(|member| &member.topics);
        let topics = assigned.chain(committed.keys()).map(|place| &place.topic).chain(subscribed);
        let topics: BTreeSet<String> = topics.map(ToString::to_string).collect();
        let kind = if let Some(topology) = Topology::of(admin, &group, &topics, listed, counts).await? {
            Some(Kind::Streams(topology))
        } else if group.group_type == GroupType::Share {
            share_group_may_skip(admin, &group).await.then_some(Kind::Share)
        } else {
            // Kafka Streams and Kafka Connect have `earliest` as their default.
            let is_earliest = group.assignor == streams::ASSIGNOR || group.id.starts_with("connect-");
            (!is_earliest).then_some(Kind::Consumer { has_members: !group.members.is_empty() })
        };
        Ok(kind.map(|kind| Reader { id: group.id, topics, kind }))
    })
}

/// Ottla's share groups read an added partition from its beginning, whatever their settings say.
pub(crate) async fn share_group_may_skip(admin: &Admin, group: &DescribedGroup) -> bool {
    if briefly(PATIENCE, admin.explain_group(&group.id)).await.is_some() {
        return false;
    }
    let settings = briefly(PATIENCE, admin.describe_configs(&Resource::Group(group.id.clone()))).await;
    let mut settings = settings.iter().flatten();
    !settings.any(|it| it.key == "share.auto.offset.reset" && it.value.as_deref() == Some("earliest"))
}

/// The warnings about the groups of one topic. `grown` are all topics that get partitions at the same time.
fn of_readers(topic: &GrownTopic, grown: &[GrownTopic], readers: &[Reader], counts: &Counts) -> Vec<String> {
    let name = &topic.name;
    let groups = |is_wanted: fn(&Kind) -> bool| {
        let own = readers.iter().filter(|it| it.topics.contains(name) && is_wanted(&it.kind));
        Some(Vec::from_iter(own.map(|it| it.id.as_str()))).filter(|ids| !ids.is_empty())
    };
    let mut sentences = Vec::new();
    if let Some(ids) = groups(|kind| matches!(kind, Kind::Consumer { has_members: true })) {
        sentences.push(format!(
            "{} may skip the first records of the new partitions of topic {name}: with `auto.offset.reset=latest`, the default, a consumer starts at their end when it notices them, which can take five minutes. To prevent that, run the consumers with `auto.offset.reset=earliest`, or pause the producers until `ottla group describe` shows a member for each new partition.",
            named("Group", &ids)
        ));
    }
    if let Some(ids) = groups(|kind| matches!(kind, Kind::Consumer { has_members: false })) {
        let id = if let [id] = ids[..] { id } else { "GROUP" };
        sentences.push(format!(
            "{} (no active members) will skip the records in the new partitions of topic {name} if the consumers start with `auto.offset.reset=latest`. To prevent that, run {} after the partitions are added and before the consumers start.",
            named("Group", &ids),
            reset_command(id, name, topic.partitions_before..topic.partitions_after)
        ));
    }
    if let Some(ids) = groups(|kind| matches!(kind, Kind::Share)) {
        sentences.push(format!(
            "{} may skip the first records of the new partitions of topic {name}. To prevent that, first set `share.auto.offset.reset=earliest` with `ottla config set group`.",
            named("Share group", &ids)
        ));
    }
    for Reader { id, kind, .. } in readers {
        let Kind::Streams(topology) = kind else { continue };
        let mut misfits = topology.misfits_after(counts, grown);
        misfits.retain(|it| it.source == *name || it.topic == *name);
        if let Some((application, remedy)) = misfits.first().map(|it| it.application(id)) {
            let verb = if misfits.iter().any(|it| it.is_certain) { "will" } else { "may" };
            let reasons: Vec<String> = misfits.iter().take(NAMES_MAX).map(Misfit::text).collect();
            sentences.push(format!(
                "The {application} {id} {verb} stop processing: {}. {remedy}",
                reasons.join("; ")
            ));
        }
    }
    sentences
}

/// The command that makes a group read these partitions from their beginning.
pub(crate) fn reset_command(group: &str, topic: &str, partitions: impl Iterator<Item = i32>) -> String {
    let indexes = Vec::from_iter(partitions);
    let ranges = indexes.chunk_by(|a, b| a + 1 == *b).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    let partitions = Vec::from_iter(ranges).join(",");
    command(
        "group reset",
        group,
        &format!("{} --partitions {partitions} --to beginning", option("topic", topic)),
    )
}

/// `group a`, `groups a and b`, or `groups a, b and 3 more`.
pub(crate) fn named(noun: &str, names: &[impl ToString]) -> String {
    let mut words: Vec<String> = names.iter().take(NAMES_MAX).map(ToString::to_string).collect();
    words.extend((names.len() > NAMES_MAX).then(|| format!("{} more", names.len() - NAMES_MAX)));
    match words.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{noun}s {} and {last}", others.join(", ")),
        _ => format!("{noun} {}", words.concat()),
    }
}
