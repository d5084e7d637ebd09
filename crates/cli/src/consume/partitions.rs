//! `consume` without a group: reads ranges of offsets, or follows partitions.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use ottla_admin::offset_spec::OffsetSpec;
use ottla_admin::omissions;
use ottla_client_sdk::{
    Admin, Client, Consumer, ConsumerOptions, ConsumerRecord, Error, Isolation, Position, StartAt, Str,
    Topic, TopicPartition,
};

use super::ranges::{OffsetRange, ranges};
use super::{ConsumeArgs, LOOK_EVERY, RecordPrinter};
use crate::failure::NotFound;
use crate::output::remark;
use crate::session::stopped;

/// How often to check topics for new partitions, and whether they were recreated.
const TOPIC_CHECK_EVERY: Duration = Duration::from_secs(2);

/// Reads the selected offsets; returns true if a signal has interrupted that.
pub(super) async fn run(
    args: &ConsumeArgs,
    options: ConsumerOptions,
    client: &Client,
    printer: &mut RecordPrinter<'_>,
) -> Result<bool> {
    let mut topics = Vec::new();
    for name in &args.topics {
        topics.push(client.topic(name).await?);
    }
    let admin = client.admin();
    let (ranges, ends) = ranges(args, &topics, client).await?;
    let unreachable = ends.omissions(args.to);
    if args.follow {
        unreachable.iter().for_each(|text| remark(&format!("ottla: {text}")));
    }
    let consumer = options.start_at(StartAt::Nowhere).start()?;
    let mut stop = pin!(stopped());
    if consume_partitions(args, &admin, topics, ranges, consumer, printer, stop.as_mut()).await? {
        return Ok(true);
    }
    let finish = async {
        printer.print_latest().await?;
        printer.out.flush()?;
        // The first records satisfy `--count` wherever the log ends.
        let is_from_end = args.tail.is_some() || matches!(args.from, Some(OffsetSpec::BeforeEnd(_)));
        if !args.follow && (printer.remaining != Some(0) || args.latest || is_from_end) {
            unreachable.into_iter().for_each(omissions::report);
        }
        Ok(false)
    };
    // Both are cancel-safe: a record is written without awaiting.
    tokio::select! {
        biased;
        finished = finish => finished,
        () = stop => Ok(true),
    }
}

/// Waits until a topic has more partitions than the known ones, which must be sorted.
async fn new_partitions(admin: &Admin, known: Vec<TopicPartition>) -> Vec<TopicPartition> {
    // The last partition of each topic determines its count.
    let counts: BTreeMap<&str, i32> =
        known.iter().map(|place| (place.topic.as_str(), place.partition + 1)).collect();
    loop {
        tokio::time::sleep(TOPIC_CHECK_EVERY).await;
        for (topic, count) in &counts {
            // If no broker answers, the consumer reports that.
            let Ok(found) = admin.describe_topic(topic).await else { continue };
            if found.partitions_count() > *count {
                let new = *count..found.partitions_count();
                return new.map(|index| TopicPartition::new(topic, index)).collect();
            }
        }
    }
}

/// Waits until one of these topics has been deleted and created again, and returns its name.
async fn recreated_topic(admin: &Admin, topics: Vec<Arc<Topic>>) -> Str {
    loop {
        tokio::time::sleep(TOPIC_CHECK_EVERY).await;
        for topic in &topics {
            // If no broker answers or the topic is missing, the consumer reports that.
            let Ok(found) = admin.describe_topic(&topic.name).await else { continue };
            if found.id != topic.id && !found.id.is_zero() && !topic.id.is_zero() {
                return topic.name.clone();
            }
        }
    }
}

/// The wanted offsets have lost their meaning, including the end.
fn topic_was_recreated(topic: &str) -> NotFound {
    NotFound(format!("topic {topic} was deleted and created again before it was read to its end"))
}

/// Assigns all of them, and continues where reading has already started.
fn assign(consumer: &Consumer, ranges: &BTreeMap<TopicPartition, OffsetRange>) {
    let assigned = consumer.assignment();
    consumer.assign(ranges.iter().map(|(place, range)| {
        let position = match consumer.position(place) {
            Some(offset) => Position::Offset(offset),
            // Its position is being looked up, since the topic was recreated or the log has lost its first records.
            None if assigned.contains(place) => Position::Beginning,
            None => Position::Offset(range.begin),
        };
        (place.clone(), position)
    }));
}

/// Reports an error after which reading continues.
///
/// # Errors
/// An error that ends reading.
async fn recover(
    error: Error,
    consumer: &Consumer,
    admin: &Admin,
    open: &BTreeMap<TopicPartition, OffsetRange>,
    follows: bool,
) -> Result<(), Error> {
    match error {
        // The reader of the output may be slower than retention.
        Error::OffsetOutOfRange { ref topic, partition, offset } => {
            let place = TopicPartition::new(topic, partition);
            let wanted = [(place.clone(), Position::Beginning)];
            let found = admin.find_offsets(&wanted, Isolation::Uncommitted).await?;
            let Some(beginning) = found.get(&place).map(|it| it.offset).filter(|it| *it > offset) else {
                return Err(error);
            };
            if open.get(&place).is_some_and(|range| offset < range.to) {
                omissions::report(format!(
                    "{place}: offsets {offset} to {} were deleted before they were read",
                    beginning - 1
                ));
            }
            consumer.seek(&place, Position::Beginning).map(drop)
        }
        error if follows && error.is_retriable() => {
            remark(&format!("ottla: {error}; retrying"));
            Ok(())
        }
        error => Err(error),
    }
}

/// Prints a record if it is wanted; returns true if it was the last one.
async fn show(
    record: &ConsumerRecord,
    open: &mut BTreeMap<TopicPartition, OffsetRange>,
    consumer: &Consumer,
    printer: &mut RecordPrinter<'_>,
) -> Result<bool> {
    let place = TopicPartition { topic: record.topic_name().clone(), partition: record.partition() };
    let Some(range) = open.get_mut(&place) else { return Ok(false) };
    if range.restarts_at(record.offset()) {
        if !printer.args.follow {
            bail!(topic_was_recreated(&place.topic));
        }
        remark(&format!(
            "ottla: {place}: the topic was deleted and created again; continuing at its beginning"
        ));
    }
    printer.progress.add(range.advance(record.offset()));
    let to = range.to;
    if range.contains(record.offset()) && printer.add(record).await? {
        return Ok(true);
    }
    if record.offset() + 1 >= to {
        // Avoids fetching the rest of the partition.
        consumer.pause(&place)?;
        open.remove(&place);
    }
    Ok(false)
}

/// Reads what is wanted; returns true if a signal has interrupted that.
async fn consume_partitions(
    args: &ConsumeArgs,
    admin: &Admin,
    mut topics: Vec<Arc<Topic>>,
    mut open: BTreeMap<TopicPartition, OffsetRange>,
    mut consumer: Consumer,
    printer: &mut RecordPrinter<'_>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<bool> {
    assign(&consumer, &open);
    if !args.follow {
        printer.show_progress(open.values().map(|range| range.to.abs_diff(range.begin)).sum());
    }
    // Partitions that were named on the command line stay the same.
    let may_grow = args.follow && args.partitions.is_none();
    let mut growth = pin!(new_partitions(admin, open.keys().cloned().collect()));
    let mut recreation = pin!(recreated_topic(admin, topics.clone()));
    let mut is_interrupted = false;
    let mut look = tokio::time::interval(LOOK_EVERY);
    while !open.is_empty() && printer.remaining != Some(0) {
        // All are cancel-safe: `recv` loses no record.
        tokio::select! {
            biased;
            () = &mut stop => {
                is_interrupted = true;
                break;
            }
            record = consumer.recv() => match record {
                Ok(record) => {
                    if show(&record, &mut open, &consumer, printer).await? {
                        break;
                    }
                }
                Err(error) => recover(error, &consumer, admin, &open, args.follow).await?,
            },
            new = &mut growth, if may_grow => {
                open.extend(new.into_iter().map(|place| (place, OffsetRange::of_new_partition(args.from))));
                assign(&consumer, &open);
                growth.set(new_partitions(admin, open.keys().cloned().collect()));
            }
            topic = &mut recreation, if !args.follow => {
                if open.keys().any(|place| place.topic == topic) {
                    bail!(topic_was_recreated(&topic));
                }
                topics.retain(|other| other.name != topic);
                recreation.set(recreated_topic(admin, topics.clone()));
            }
            _ = look.tick() => {
                // The last offsets may contain no visible record, but transaction markers or gaps of compaction.
                open.retain(|place, range| consumer.position(place).is_none_or(|position| position < range.to));
                if printer.on_idle(true)? {
                    if !args.follow && !open.is_empty() {
                        omissions::report("--idle-exit expired before the requested range was read to its end");
                    }
                    printer.on_idle_exit(open.keys().cloned().collect()).await;
                    break;
                }
            }
        }
    }
    consumer.close().await;
    Ok(is_interrupted)
}
