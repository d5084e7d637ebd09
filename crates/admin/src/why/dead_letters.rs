//! Finds the dead letters of a share group that have not been replayed.
//!
//! Nothing is requested of the topic or of the replays' groups unless the cluster lists them. A healthy group has no dead-letter topic yet,
//! and asking for it would add to the errors that brokers remember.

use futures_util::future::{BoxFuture, join_all};
use ottla_client_sdk::internals::{SingleFetcher, command, counted, option, visible_group_settings};
use ottla_client_sdk::{Admin, ConsumerRecord, Error, Isolation, Operation, Position, Topic, TopicPartition};

use super::{Cause, Finding, needed};
use crate::dead_letters::{DeadLetter, GROUP_HEADER, TOPIC_SETTING};
use crate::filter::{Condition, Filter};
use crate::lookups::{Leaders, Lookups, PATIENCE, briefly};
use crate::replay_progress::{Checkpoint, Checkpoints, group_id};
use crate::times::ago;

/// In how many partitions the first dead letters are read, and how much of each.
const READ_PARTITIONS_MAX: usize = 16;
const READ_BYTES_MAX: usize = 256 << 10;
/// The message with which brokers mark a record that a consumer has rejected.
const REJECTED: &str = "Offset rejected by client.";

/// `None` if there are none, or the user may not describe the group's settings or the topic.
pub(super) fn find<'a>(admin: &'a Admin, id: &'a str) -> BoxFuture<'a, Option<Finding>> {
    Box::pin(async move {
        let settings = needed("the dead letters", PATIENCE, visible_group_settings(admin, id)).await?;
        let setting = settings.into_iter().find(|entry| entry.key == TOPIC_SETTING)?;
        let name = setting.value.filter(|name| !name.is_empty())?;
        let topic = needed("the dead letters", PATIENCE, admin.list_topics())
            .await?
            .into_iter()
            .find(|it| it.name == name)?;

        let (leaders, mut lookups) = (Leaders::of([&topic]), Lookups::partial(admin, PATIENCE));
        let starts = lookups.offsets(&leaders, Position::Beginning, Isolation::Uncommitted).await.ok()?;
        let ends = lookups.offsets(&leaders, Position::End, Isolation::Uncommitted).await.ok()?;
        let condition = group_condition(id);
        let mut replayed =
            needed("the replays of dead letters", PATIENCE, replayed(admin, &topic, &condition))
                .await
                .unwrap_or_default();
        let mut waiting = Checkpoints::new();
        for (place, start) in starts {
            let Some(end) = ends.get(&place) else { continue };
            let left = replayed.remove(&place).unwrap_or_default().gaps(start.offset..end.offset);
            if left.count() > 0 {
                waiting.insert(place, left);
            }
        }

        let (own, foreign): (Vec<_>, Vec<_>) = read(admin, &name, &waiting)
            .await
            .into_iter()
            .map(|record| (record.timestamp_ms(), DeadLetter::of(&record).ok().flatten()))
            .partition(|(_, letter)| letter.as_ref().is_some_and(|it| it.group.as_deref() == Some(id)));
        let count = waiting.values().map(Checkpoint::count).sum::<i64>() - foreign.len() as i64;
        let own: Vec<_> = own.into_iter().filter_map(|(ms, letter)| Some((ms, letter?))).collect();
        // A topic that was chosen by name may be shared with other groups.
        let filter = if setting.is_default { String::new() } else { option("header", &condition) };
        (count > 0).then(|| finding(&name, count, &own, &filter))
    })
}

/// Only a hint unless a record has used up its deliveries, since consumers reject records on purpose.
fn finding(topic: &str, count: i64, letters: &[(i64, DeadLetter)], filter: &str) -> Finding {
    let is_rejected = |letter: &DeadLetter| letter.message.as_deref() == Some(REJECTED);
    let line = |(timestamp_ms, letter): &(i64, DeadLetter)| {
        let fate = match letter.delivery_count.filter(|_| !is_rejected(letter)) {
            Some(deliveries) => format!("was given up after {deliveries} deliveries,"),
            None => "was rejected".to_owned(),
        };
        let (partition, offset) = letter.partition.zip(letter.offset)?;
        Some(format!("offset {offset} of {}-{partition} {fate} {}", letter.topic, ago(*timestamp_ms)))
    };
    let text = format!(
        "Topic {topic} has {} for records that were rejected or used up their deliveries, and have not been replayed.",
        counted(count, "dead letter")
    );
    let mut remedy = format!(
        "Correct the cause, then send the records again with {}, before retention deletes them from their original topic.",
        command("replay", topic, filter)
    );
    // Purging a shared topic would also discard the dead letters of other groups.
    if filter.is_empty() {
        remedy += &format!(" To discard the dead letters, use {}.", command("topic purge", topic, ""));
    }
    let finding = Finding::new(Cause::DeadLetters, text, letters.iter().filter_map(line).collect(), remedy);
    let is_hint = letters.iter().all(|(_, letter)| is_rejected(letter));
    finding.about(topic).hint_if(is_hint)
}

/// The value of `--header` that selects the group's dead letters.
fn group_condition(id: &str) -> String {
    match id.chars().all(|sign| sign.is_ascii_alphanumeric() || "._-".contains(sign)) {
        true => format!("{GROUP_HEADER}={id}"),
        false => format!("{GROUP_HEADER}={}", serde_json::Value::from(id)),
    }
}

/// The progress of the two replays that send all of the group's dead letters back: without a filter, and with `condition`.
async fn replayed(admin: &Admin, topic: &Topic, condition: &str) -> Result<Checkpoints, Error> {
    let of_group = Filter { headers: Vec::from_iter(Condition::of_header(condition)), ..Filter::default() };
    let ids = [Filter::default(), of_group].map(|filter| group_id(topic, None, &filter.canonical()));
    let mut all = Checkpoints::new();
    let mut groups = admin.list_groups().await?;
    groups.retain(|group| ids.contains(&group.id));
    for group in groups {
        for (place, committed) in admin.describe_committed_offsets(&group.id).await? {
            all.entry(place).or_default().merge(Checkpoint::parse(&committed.metadata).unwrap_or_default());
        }
    }
    Ok(all)
}

/// The first of the records at the `waiting` offsets, if the user may read them.
async fn read(admin: &Admin, topic: &str, waiting: &Checkpoints) -> Vec<ConsumerRecord> {
    let operations = briefly(PATIENCE, admin.topic_authorized_operations(topic)).await;
    if !operations.is_some_and(|all| all.contains(&Operation::Read)) {
        return Vec::new();
    }
    let fetcher = SingleFetcher::for_lag(admin);
    let mut reads = Vec::new();
    for (place, offsets) in waiting.iter().take(READ_PARTITIONS_MAX) {
        reads.push(briefly(PATIENCE, read_first(&fetcher, place, offsets)));
    }
    join_all(reads).await.into_iter().flatten().flatten().collect()
}

async fn read_first(
    fetcher: &SingleFetcher,
    place: &TopicPartition,
    offsets: &Checkpoint,
) -> Result<Vec<ConsumerRecord>, Error> {
    let (mut fetched, mut all) = (fetcher.fetch(place, offsets.start(), READ_BYTES_MAX).await?, Vec::new());
    while let Some((records, _)) = fetched.next_batch()? {
        all.extend(records.into_iter().filter(|record| offsets.contains(record.offset())));
    }
    Ok(all)
}
