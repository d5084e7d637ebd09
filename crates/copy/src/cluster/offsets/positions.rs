//! Reads the positions of groups on the source, and stores them on the target.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client_sdk::internals::{Attempts, CollectMap as _, ask_coordinator, check, commit_copied};
use ottla_client_sdk::{
    Client, CommittedOffset, Error as ClientError, ErrorCode, GroupListing, GroupType, TopicPartition,
};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};

use crate::error::Error;
use crate::model::{Position, Topic};
use crate::options::Selection;
use crate::report::{Lack, Note};

/// From version 2 on a request can ask for all topics; later ones than 7 have another shape.
const OFFSET_FETCH_VERSIONS: (i16, i16) = (2, 7);
/// Groups that are asked at a time.
const GROUPS_MAX: usize = 16;
/// How long to wait for a transaction that changes a group's positions. It usually ends within milliseconds.
const UNSTABLE_MAX: Duration = Duration::from_secs(3);
/// One commit is one batch of the target's `__consumer_offsets`.
const COMMIT_BYTES_MAX: usize = 500_000;
/// What a position takes there besides its names and metadata, at most.
const POSITION_BYTES: usize = 100;
pub(in crate::cluster) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The number of partitions of each topic that is copied.
type Copied<'a> = BTreeMap<&'a str, i32>;

#[derive(Default)]
pub(in crate::cluster) struct PositionReader {
    /// Groups with a transaction that has outlasted the wait. It is not waited for in each round.
    unstable: RefCell<BTreeSet<String>>,
}

impl PositionReader {
    /// See [`Source::positions`](crate::ends::Source::positions).
    pub(in crate::cluster) async fn read(
        &self,
        client: &Client,
        selection: &Selection,
        topics: &[Topic],
    ) -> Result<(Vec<Position>, Vec<Note>), Error> {
        if selection.skips_groups {
            return Ok(Default::default());
        }
        let copied: Copied<'_> =
            topics.iter().map(|topic| (topic.name.as_str(), topic.partitions)).collect_map();
        let mut notes = Vec::from_iter(without_coordinator(client).await.map_err(Error::Source)?);
        let mut groups = client.admin().list_groups().await.map_err(Error::Source)?;
        groups.retain(|group| selection.has_group(&group.id));
        // Two brokers list a group while it moves between them.
        groups.dedup_by(|a, b| a.id == b.id);
        let answers = stream::iter(&groups).map(async |it| (it, self.of_group(client, it, &copied).await));
        let mut answers = std::pin::pin!(answers.buffer_unordered(GROUPS_MAX));
        let mut positions = Vec::new();
        while let Some((group, answer)) = answers.next().await {
            match answer {
                Ok((some, note)) => {
                    positions.extend(some);
                    notes.extend(note);
                }
                // It was deleted meanwhile.
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
                Err(error) if is_refusal(&error) => notes.push(Note::new(
                    format!("group {}", group.id),
                    format!("its committed offsets cannot be read: {error}"),
                    "fix the cause and copy again before the topics are opened, or set them with `ottla group reset`",
                ).unmirrored().lacking(Lack::Group(group.id.clone()))),
                Err(error) => return Err(Error::Source(error)),
            }
        }
        positions.sort();
        Ok((positions, notes))
    }

    async fn of_group(
        &self,
        client: &Client,
        listing: &GroupListing,
        copied: &Copied<'_>,
    ) -> Result<(Vec<Position>, Option<Note>), ClientError> {
        let group = listing.id.as_str();
        if listing.group_type == GroupType::Share {
            return Ok((share_positions(client, group, copied).await?, None));
        }
        let was_unstable = self.unstable.borrow_mut().remove(group);
        let mut attempts = Attempts::new(group, if was_unstable { Duration::ZERO } else { UNSTABLE_MAX });
        loop {
            match committed_positions(client, group, copied, true).await {
                Err(error) if error.code() == Some(ErrorCode::UnstableOffsetCommit) => {
                    if attempts.pause(error).await.is_err() {
                        break;
                    }
                }
                answer => return Ok((answer?, None)),
            }
        }
        self.unstable.borrow_mut().insert(group.to_owned());
        let note = Note::new(
            format!("group {group}"),
            "an open transaction is changing its committed offsets, so the previous ones were read",
            "stop the group's members before the copy ends; otherwise they may process that transaction's records again",
        );
        Ok((committed_positions(client, group, copied, false).await?, Some(note)))
    }
}

/// Brokers list only the groups that they coordinate, so those of a partition without a leader are missing without an error.
async fn without_coordinator(client: &Client) -> Result<Option<Note>, ClientError> {
    // A request for the topic by name would be an error or a denial if it is missing or hidden.
    let topics = client.admin().list_topics().await?;
    let mut partitions = topics.iter().filter(|it| it.name == OFFSETS_TOPIC).flat_map(|it| &it.partitions);
    Ok(partitions.any(|partition| partition.leader.is_none()).then(|| {
        Note::new(
            "groups",
            format!("some may be missing, since partitions of {OFFSETS_TOPIC} have no leader on the source"),
            "start the brokers that are down before the copy ends",
        )
        .unmirrored()
        .lacking(Lack::Groups)
    }))
}

/// Whether the error concerns one group and will stay, as opposed to an outage or a failed login.
fn is_refusal(error: &ClientError) -> bool {
    match error {
        ClientError::Unsupported { .. } => true,
        ClientError::Group { .. } | ClientError::Partition { .. } => {
            !error.is_retriable() || error.code() == Some(ErrorCode::UnknownTopicOrPartition)
        }
        _ => false,
    }
}

fn is_copied(copied: &Copied<'_>, topic: &str, partition: i32) -> bool {
    copied.get(topic).is_some_and(|count| (0..*count).contains(&partition))
}

/// With `require_stable`, fails with `UnstableOffsetCommit` at once.
pub(in crate::cluster) async fn committed_positions(
    client: &Client,
    group: &str,
    copied: &Copied<'_>,
    require_stable: bool,
) -> Result<Vec<Position>, ClientError> {
    let request =
        OffsetFetchRequest { group_id: group.into(), topics: None, require_stable, ..Default::default() };
    let refused = |code| ClientError::Group { group: group.to_owned(), code };
    let judge = |response: &OffsetFetchResponse| check(response.error_code, refused);
    let response = ask_coordinator(client, group, &request, OFFSET_FETCH_VERSIONS, judge).await?;
    let mut positions = Vec::new();
    for topic in &response.topics {
        for said in topic.partitions.iter().filter(|it| is_copied(copied, &topic.name, it.partition_index)) {
            check(said.error_code, refused)?;
            positions.extend((said.committed_offset >= 0).then(|| Position {
                group: group.to_owned(),
                is_share: false,
                topic: topic.name.to_string(),
                partition: said.partition_index,
                offset: said.committed_offset,
                metadata: said.metadata.as_ref().map(ToString::to_string).unwrap_or_default(),
            }));
        }
    }
    Ok(positions)
}

async fn share_positions(
    client: &Client,
    group: &str,
    copied: &Copied<'_>,
) -> Result<Vec<Position>, ClientError> {
    let mut offsets = client.admin().share_offsets(group).await?;
    offsets.retain(|place, _| is_copied(copied, &place.topic, place.partition));
    let positions = offsets.into_iter().filter_map(|(place, progress)| {
        Some(Position {
            group: group.to_owned(),
            is_share: true,
            topic: place.topic.to_string(),
            partition: place.partition,
            offset: progress.start_offset?,
            metadata: String::new(),
        })
    });
    Ok(positions.collect())
}

#[derive(Default)]
pub(in crate::cluster) struct PositionWriter {
    /// The start offsets of share groups that this run has stored or found equal, by group.
    share_offsets: RefCell<BTreeMap<String, BTreeMap<TopicPartition, i64>>>,
}

impl PositionWriter {
    /// See [`Sink::commit`](crate::ends::Sink::commit). Each position comes with whether it replaces one of the target's clients.
    pub(in crate::cluster) async fn store(
        &self,
        client: &Client,
        positions: impl Iterator<Item = (&Position, bool)>,
        is_last: bool,
    ) -> Result<Vec<Note>, Error> {
        let mut groups: BTreeMap<(&str, bool), Vec<(&Position, bool)>> = BTreeMap::new();
        for (position, replaces) in positions {
            groups.entry((&position.group, position.is_share)).or_default().push((position, replaces));
        }
        let stored = stream::iter(groups).map(async |((group, is_share), positions)| {
            let stored = match is_share {
                true => self.store_share(client, group, &positions).await,
                false => store_committed(client, group, &Vec::from_iter(positions.iter().map(|it| it.0))).await,
            };
            let is_needed = is_last && positions.iter().any(|(_, replaces)| *replaces);
            match stored {
                // In a replaced topic it would have no start offset, and skip all records.
                Err(error) if is_needed && error.code() == Some(ErrorCode::NonEmptyGroup) => Err(Error::Refused(format!(
                    "share group {group} has members on the target, so its start offsets cannot be replaced: stop them, wait until \
                     `ottla group describe` shows none, and run the command again"
                ))),
                stored => stored.or_else(|error| not_stored(group, error, is_last).map(Some)),
            }
        });
        let notes: Vec<Option<Note>> = stored.buffer_unordered(GROUPS_MAX).try_collect().await?;
        Ok(notes.into_iter().flatten().collect())
    }

    /// A start offset does not tell whether it was copied or reached by members. So it only goes back if this run has stored it.
    async fn store_share(
        &self,
        client: &Client,
        group: &str,
        positions: &[(&Position, bool)],
    ) -> Result<Option<Note>, ClientError> {
        let held = match client.admin().share_offsets(group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => BTreeMap::new(),
            held => held?,
        };
        let mut ours = self.share_offsets.borrow().get(group).cloned().unwrap_or_default();
        let (mut changed, mut is_ahead) = (Vec::new(), false);
        for &(position, replaces) in positions {
            let place = place_of(position);
            let start = held.get(&place).and_then(|progress| progress.start_offset);
            if start > Some(position.offset) && !replaces && start != ours.get(&place).copied() {
                is_ahead = true;
                continue;
            }
            changed.extend((start != Some(position.offset)).then(|| (place.clone(), position.offset)));
            ours.insert(place, position.offset);
        }
        if !changed.is_empty() {
            client.admin().set_share_offsets(group, &changed).await?;
        }
        self.share_offsets.borrow_mut().insert(group.to_owned(), ours);
        Ok(is_ahead.then(|| {
            Note::new(
                format!("group {group}"),
                "it has start offsets on the target already, which were kept although the source's are lower",
                "unless its members have read those records on the target, move it back with `ottla group reset`",
            )
        }))
    }
}

fn not_stored(group: &str, error: ClientError, is_last: bool) -> Result<Note, Error> {
    let why = match (error.code(), &error) {
        (Some(ErrorCode::PolicyViolation), ClientError::Partition { topic, .. }) => {
            return Err(Error::TakenOver(topic.clone()));
        }
        // Once the topics are open, no run can make up for it.
        (Some(ErrorCode::GroupAuthorizationFailed | ErrorCode::TopicAuthorizationFailed), _) if is_last => {
            return Err(Error::Refused(format!(
                "storing the committed offsets of group {group} on the target requires the Read permission on the group and \
                 its topics: grant it, or exclude the group, and run the command again"
            )));
        }
        (Some(ErrorCode::GroupIdNotFound), _) => "a group of another type has its id there".to_owned(),
        (Some(ErrorCode::NonEmptyGroup), _) => "it has members there".to_owned(),
        _ if is_refusal(&error) => error.to_string(),
        _ => return Err(Error::Target(error)),
    };
    let note = Note::new(
        format!("group {group}"),
        format!("its committed offsets cannot be stored on the target: {why}"),
        "check its offsets with `ottla group describe`, and correct them with `ottla group reset`",
    );
    // A group may have moved to the target on purpose.
    Ok(if error.code() == Some(ErrorCode::NonEmptyGroup) {
        note
    } else {
        note.unmirrored().lacking(Lack::Group(group.to_owned()))
    })
}

fn place_of(position: &Position) -> TopicPartition {
    TopicPartition::new(&position.topic, position.partition)
}

async fn store_committed(
    client: &Client,
    group: &str,
    positions: &[&Position],
) -> Result<Option<Note>, ClientError> {
    let commit = async |positions: &[&Position], has_metadata: bool| {
        let offsets = positions.iter().map(|position| {
            let metadata = if has_metadata { position.metadata.as_str() } else { "" };
            (place_of(position), CommittedOffset::new(position.offset, metadata))
        });
        let offsets: Vec<_> = offsets.collect();
        match commit_copied(client, group, &offsets).await {
            Err(error) if error.code() == Some(ErrorCode::OffsetMetadataTooLarge) => Ok(false),
            stored => stored.map(|()| true),
        }
    };
    let size = |it: &&Position| POSITION_BYTES + group.len() + it.topic.len() + it.metadata.len();
    let count_max = COMMIT_BYTES_MAX / positions.iter().map(size).max().unwrap_or(POSITION_BYTES);
    let mut note = None;
    for some in positions.chunks(count_max.max(1)) {
        if !commit(some, true).await? {
            // Only partitions with too much metadata are refused, so the second commit gives the others theirs back.
            commit(some, false).await?;
            commit(some, true).await?;
            note = Some(Note::new(
                format!("group {group}"),
                "some committed offsets were stored without their metadata, which is too long for the target",
                "if the application needs it, raise offset.metadata.max.bytes on the target before the copy ends",
            ).lacking(Lack::Group(group.to_owned())));
        }
    }
    Ok(note)
}
