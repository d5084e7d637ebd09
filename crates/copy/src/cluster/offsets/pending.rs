//! The committed offsets that a restore or a migration stores when it ends.
//!
//! Its claim on a topic lists their groups, and the coordinators make those groups wait until the topic is
//! opened. That cannot stop a consumer that already has a position, so the groups of such consumers are named.
//! A mirror expects no offsets, and therefore holds back no group.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use ottla_client_sdk::internals::{CollectMap as _, is_own_changelog};
use ottla_client_sdk::{Client, Error as ClientError, ErrorCode};
use ottla_protocol::copies::group_hash;
use ottla_protocol::generated::alter_copies::DescribedCopy;

use super::positions::{PositionReader, committed_positions};
use super::waiting::Waiting;
use crate::cluster::catalog::REQUESTS_MAX;
use crate::cluster::copies::is_opened;
use crate::ends::Source;
use crate::error::Error;
use crate::model::{Position, Topic};
use crate::options::Selection;
use crate::report::{Lack, Note};

/// The offsets of one group, by topic.
type ByTopic<'a> = BTreeMap<&'a str, Vec<&'a Position>>;

#[derive(Default)]
pub(in crate::cluster) struct PendingOffsets {
    /// The source's offsets when the run began, by topic.
    expected: BTreeMap<String, Vec<Position>>,
    /// Set if the run resumes another one, which may have selected more groups.
    note_of_resumption: Option<Note>,
    /// The claimed topics that [`lacks_offsets`] applied to.
    claimed: RefCell<BTreeSet<String>>,
    /// The groups that were consuming a topic when it was claimed.
    pub notes: RefCell<Vec<Note>>,
}

impl PendingOffsets {
    /// Fails if consumers on the target wait for offsets that are not among the source's, or if a running source cannot
    /// return all offsets: they could not be added once the topics are open.
    pub(in crate::cluster) async fn read(
        source: &dyn Source,
        topics: &[Topic],
        target: &Client,
        selection: &Selection,
    ) -> Result<Self, Error> {
        // The engine reports the other notes when it reads the offsets that it stores.
        let (positions, notes) = source.positions(topics).await?;
        if let Some(Note { subject, problem, .. }) = notes.iter().find(|note| note.lack.is_some()) {
            return Err(Error::Refused(format!(
                "{subject}: {problem}. No topic was opened, since committed offsets cannot be copied afterwards: remove the cause, \
                 select other groups with --group, or use --no-groups"
            )));
        }
        let mut pending = Self::default();
        for position in positions {
            pending.expected.entry(position.topic.clone()).or_default().push(position);
        }
        let waiting = Waiting::read(target, |name| topics.iter().any(|it| it.name == name)).await?;
        pending.note_of_resumption = waiting.check_resumption(selection, |topic, group| {
            pending.expected.get(topic).is_some_and(|all| all.iter().any(|it| it.group == group))
        })?;
        Ok(pending)
    }

    /// The groups that a claim on this topic has to list.
    pub(in crate::cluster) fn group_hashes(&self, topic: &str, copy: &DescribedCopy) -> Vec<i32> {
        let hashes = self.of_topic(topic, copy).iter().map(|it| group_hash(&it.group));
        hashes.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Names the groups that would not start at their copied offsets. A topic that the target does not have
    /// comes with the default copy. Changes nothing.
    pub(in crate::cluster) async fn check(
        &self,
        client: &Client,
        topics: &[(&str, DescribedCopy)],
    ) -> Vec<Note> {
        let mut notes = assigned(client, &self.of_topics(topics, |copy| !copy.has_pending_groups)).await;
        notes.extend(overridden(client, &self.of_topics(topics, |copy| !copy.closed)).await);
        notes.extend(self.note_of_resumption.clone());
        notes
    }

    /// Names the groups that lack offsets in topics that an earlier run has opened. Brokers accept no copied
    /// offsets there, since consumers may have started without them.
    pub(in crate::cluster) async fn check_finished(&self, client: &Client, topics: &[&Topic]) -> Vec<Note> {
        let topics = topics.iter().filter(|it| self.expected.contains_key(&it.name));
        let topics = Vec::from_iter(topics.map(|it| it.outline()));
        if topics.is_empty() {
            return Vec::new();
        }
        let (found, unread) =
            match PositionReader::default().read(client, &Selection::default(), &topics).await {
                Ok(answer) => answer,
                Err(error) => return unchecked("groups", error.of_target().with_cause()),
            };
        let found: BTreeSet<_> = found.iter().map(|it| (&it.group, &it.topic, it.partition)).collect();
        let mut missing: BTreeMap<&str, Vec<&Position>> = BTreeMap::new();
        for it in topics.iter().flat_map(|topic| &self.expected[&topic.name]) {
            if !found.contains(&(&it.group, &it.topic, it.partition)) {
                missing.entry(&it.group).or_default().push(it);
            }
        }
        let problem =
            "its offsets were not found on the target, and are not copied into topics that are already open";
        let notes = missing.iter().map(|(group, positions)| with_reset(group, problem.to_owned(), positions));
        let unread = unread.iter().filter(|it| it.kind.is_some() && !missing.is_empty());
        notes.chain(unread.flat_map(|it| unchecked(&it.subject, "the target did not return them"))).collect()
    }

    /// Looks for consumers that started just before the claim. `topics` has the state before the claim.
    pub(in crate::cluster) async fn after_claim(&self, client: &Client, topics: &[(&str, DescribedCopy)]) {
        let lacking = topics.iter().filter(|(_, copy)| lacks_offsets(copy));
        self.claimed.borrow_mut().extend(lacking.map(|(name, _)| (*name).to_owned()));
        let notes = assigned(client, &self.of_topics(topics, |copy| !copy.has_pending_groups)).await;
        self.notes.borrow_mut().extend(notes);
    }

    /// Names the groups for which the offsets that were just stored are not in effect, or are not enough.
    pub(in crate::cluster) async fn verify(&self, client: &Client, stored: &[Position]) -> Vec<Note> {
        let claimed = self.claimed.borrow().clone();
        let stored: Vec<&Position> = stored.iter().filter(|it| claimed.contains(&it.topic)).collect();
        let stateful = ask_groups(client, &stored, async |group, _| {
            let Some(changelog) = claimed.iter().find(|topic| is_own_changelog(group, topic)) else {
                return Ok(Vec::new());
            };
            let note = Note::new(
                format!("group {group}"),
                format!(
                    "its application is running, and may have loaded its state from an incomplete {changelog}"
                ),
                "stop the application, delete its local state, and start it again",
            )
            .lacking(Lack::Group(group.to_owned()));
            let is_running = !client.admin().describe_group(group).await?.members.is_empty();
            Ok(Vec::from_iter(is_running.then_some(note)))
        });
        [stateful.await, overridden(client, &stored).await].concat()
    }

    fn of_topic(&self, topic: &str, copy: &DescribedCopy) -> &[Position] {
        self.expected.get(topic).filter(|_| lacks_offsets(copy)).map_or(&[], Vec::as_slice)
    }

    fn of_topics(
        &self,
        topics: &[(&str, DescribedCopy)],
        is_wanted: fn(&DescribedCopy) -> bool,
    ) -> Vec<&Position> {
        let wanted = topics.iter().filter(|(_, copy)| is_wanted(copy));
        wanted.flat_map(|(name, copy)| self.of_topic(name, copy)).collect()
    }
}

/// After a mirror's round, groups have their offsets and may have moved here on purpose. That is not so in a
/// failback, which replaces whatever they commit.
fn lacks_offsets(copy: &DescribedCopy) -> bool {
    !is_opened(copy) && (copy.round_time_ms < 0 || copy.is_failback)
}

/// Names the groups with members that own partitions of the positions' topics.
async fn assigned(client: &Client, positions: &[&Position]) -> Vec<Note> {
    ask_groups(client, positions, async |group, topics| {
        let members = client.admin().describe_group(group).await?.members;
        let owned: BTreeSet<&str> =
            members.iter().flat_map(|it| &it.partitions).map(|it| it.topic.as_str()).collect();
        let notes = topics.iter().filter(|(topic, _)| owned.contains(**topic)).map(|(topic, positions)| {
            let problem = format!(
                "its consumers are already assigned to topic {topic} on the target, so they may ignore the copied \
                 offsets, and skip or repeat records"
            );
            with_reset(group, problem, positions)
        });
        Ok(notes.collect())
    })
    .await
}

/// Names the groups that have committed other offsets than these. That includes consumers that join no group.
async fn overridden(client: &Client, positions: &[&Position]) -> Vec<Note> {
    let committed: Vec<&Position> = positions.iter().copied().filter(|it| !it.is_share).collect();
    ask_groups(client, &committed, async |group, topics| {
        let all_partitions = topics.keys().map(|topic| (*topic, i32::MAX)).collect_map();
        let found = committed_positions(client, group, &all_partitions, false).await?;
        let found = found.iter().map(|it| ((it.topic.as_str(), it.partition), it.offset)).collect_map();
        let mut notes = Vec::new();
        for (topic, positions) in topics {
            let mut differing = positions.clone();
            differing.retain(|it| found.get(&(*topic, it.partition)).is_some_and(|own| *own != it.offset));
            let problem = format!(
                "it has committed its own offsets for topic {topic} on the target, so the copied offsets have no effect"
            );
            notes.extend((!differing.is_empty()).then(|| with_reset(group, problem, &differing)));
        }
        Ok(notes)
    })
    .await
}

fn with_reset(group: &str, problem: String, positions: &[&Position]) -> Note {
    let offsets = positions.iter().map(|it| format!("{}-{} to {}", it.topic, it.partition, it.offset));
    let advice = format!(
        "stop its consumers, and once the topic is open, use `ottla group reset` to set {}",
        Vec::from_iter(offsets).join(", ")
    );
    Note::new(format!("group {group}"), problem, advice).lacking(Lack::Group(group.to_owned()))
}

fn unchecked(subject: &str, why: impl std::fmt::Display) -> Vec<Note> {
    let problem = format!("cannot check whether the copied offsets take effect: {why}");
    vec![Note::new(subject, problem, "check the offsets with `ottla group describe`")]
}

/// Calls `ask` for each of the positions' groups that exists on the target. A failure becomes a note.
async fn ask_groups(
    client: &Client,
    positions: &[&Position],
    ask: impl AsyncFn(&str, &ByTopic<'_>) -> Result<Vec<Note>, ClientError>,
) -> Vec<Note> {
    if positions.is_empty() {
        return Vec::new();
    }
    let existing: BTreeSet<String> = match client.admin().list_groups().await {
        Ok(listed) => listed.into_iter().map(|group| group.id).collect(),
        Err(error) => return unchecked("groups", error),
    };
    let mut groups: BTreeMap<&str, ByTopic<'_>> = BTreeMap::new();
    for position in positions.iter().filter(|it| existing.contains(&it.group)) {
        groups.entry(&position.group).or_default().entry(&position.topic).or_default().push(position);
    }
    let notes = stream::iter(&groups).map(async |(group, topics)| match ask(group, topics).await {
        Ok(notes) => notes,
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Vec::new(),
        Err(error) => unchecked(&format!("group {group}"), error),
    });
    notes.buffered(REQUESTS_MAX).concat().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_wait_unless_a_mirror_has_stored_their_offsets() {
        let (group, topic, metadata) = ("g".to_owned(), "t".to_owned(), String::new());
        let position = Position { group, is_share: false, topic, partition: 0, offset: 5, metadata };
        let pending =
            PendingOffsets { expected: [("t".to_owned(), vec![position])].into(), ..Default::default() };
        let interrupted = DescribedCopy { origin: "c/1".into(), closed: true, ..Default::default() };
        let mirrored = DescribedCopy { round_time_ms: 7, ..interrupted.clone() };
        let failed_back = DescribedCopy { is_failback: true, ..mirrored.clone() };
        let copies = [DescribedCopy::default(), interrupted, mirrored, failed_back];
        assert_eq!(copies.map(|copy| pending.group_hashes("t", &copy).len()), [1, 1, 0, 1]);
        assert!(pending.group_hashes("other", &DescribedCopy::default()).is_empty());
    }
}
