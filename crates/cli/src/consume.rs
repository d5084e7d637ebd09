//! `ottla consume`: reads records.

mod decoding;
mod format;
mod member;
mod search;
mod share;

use std::collections::BTreeMap;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use ottla_admin::lookups::{End, ends};
use ottla_admin::offset_spec::{OFFSET_SPEC_FORMS, OffsetSpec, parse_offset_spec};
use ottla_admin::record_json::JsonRecord;
use ottla_admin::schemas::Part;
use ottla_admin::times;
use ottla_admin::units;
use ottla_client_sdk::{
    Admin, Consumer, ConsumerRecord, Error, FoundOffset, Isolation, Position, StartAt, Str, Topic,
    TopicPartition,
};
use ottla_protocol::text::counted;
use tokio::time::Instant;

use crate::arguments::{self, Partitions};
use crate::failure::{NotFound, UNHEALTHY};
use crate::output::{OutputWriter, remark};
use crate::patterns;
use crate::progress::Progress;
use crate::session::{Session, interrupted, stopped};
use decoding::{Decoding, PartArg};
use format::Format;
use search::{FilterArgs, Search};

/// How often to check what causes no event: ends that were reached without a record, idleness, and buffered output.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How often to check topics for new partitions, and whether they were recreated.
const TOPIC_CHECK_EVERY: Duration = Duration::from_secs(2);

/// Arguments of `consume`.
#[derive(Debug, Args)]
#[command(
    after_help = "Filters can be repeated, and all must match. They cannot be combined with --group or --share, which would consume the other records unseen.

Examples:
  ottla consume orders                                # all existing records
  ottla consume orders --from end --follow            # new records only
  ottla consume orders --from 10m --to 5m             # from 10 to 5 minutes ago
  ottla consume orders --from -3 --partitions 0       # the last three records of partition 0
  ottla consume orders --key order-17                 # all records with this key
  ottla consume orders --where 'total>100' --header tenant=acme
  ottla consume orders --group readers                # as a member of a group
  ottla consume jobs --share workers                  # as a member of a share group
  ottla consume orders --decode                       # Avro, Protobuf or JSON Schema as JSON
  ottla consume orders --format '{partition} {offset} {key}={value}'
  ottla consume --regex 'orders-.*' --kcat-format '%t %k %s\\n'"
)]
pub struct ConsumeArgs {
    /// The topics to read
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Treats the topics as regular expressions that must match the whole name; internal topics and topics created later are not read
    #[arg(short, long)]
    regex: bool,
    /// Where to start reading [default: beginning]. With --group, only beginning and end are allowed, and they apply to
    /// partitions without a committed offset
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_offset_spec, long_help = format!("Where to start reading [default: beginning]. With --group, only beginning and end are allowed, and they apply to partitions without a committed offset. Accepts {OFFSET_SPEC_FORMS}"))]
    from: Option<OffsetSpec>,
    /// Where to stop reading, exclusive [default: the current end]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_offset_spec, conflicts_with_all = ["follow", "group"], long_help = format!("Where to stop reading, exclusive [default: the current end]. Accepts {OFFSET_SPEC_FORMS}"))]
    to: Option<OffsetSpec>,
    /// Waits for new records until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Reads as a member of this consumer group and commits offsets, until Ctrl-C
    #[arg(short, long, value_name = "ID")]
    group: Option<String>,
    /// The rebalance protocol for --group [default: classic]
    #[arg(long, value_name = "NAME", requires = "group", conflicts_with = "share")]
    group_protocol: Option<Protocol>,
    /// Reads as a member of this share group and acknowledges each printed record, until Ctrl-C. The group's
    /// share.auto.offset.reset setting determines where a new group starts (at the end by default)
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "from", "to", "partitions", "uncommitted"])]
    share: Option<String>,
    /// Reads only these partitions, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions, conflicts_with = "group")]
    partitions: Option<Partitions>,
    /// Exits after printing this many records
    #[arg(short = 'n', long, value_parser = units::parse_count)]
    count: Option<u64>,
    /// Exits when no record has arrived for this long; in a group, the timer starts with the first assignment
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    idle_exit: Option<Duration>,
    /// Output template with the placeholders {topic}, {partition}, {offset}, {timestamp}, {key}, {value}, {headers}; {value} by
    /// default
    #[arg(long, value_name = "TEXT")]
    format: Option<String>,
    /// Output template in the syntax of kcat's -f; no newline is added: %t topic, %p partition, %o offset, %T timestamp, %k key,
    /// %s or %v value, %h headers (a=1,b=NULL), %K and %S lengths of key and value (-1 for null), %R value length as four bytes
    /// (big-endian), %% a percent sign; \n, \r, \t, \\ and \xNN are escapes
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["format", "key_separator"])]
    kcat_format: Option<String>,
    /// Prints the key and the value, separated by this text; \t is a tab
    #[arg(short, long, value_name = "TEXT", conflicts_with = "format")]
    key_separator: Option<String>,
    /// Decodes keys and values to JSON using the schema registry. Data that cannot be decoded is printed as {"base64": ...}, and the exit code is 1
    #[arg(long)]
    decode: bool,
    /// Like --decode, but only for keys or only for values
    #[arg(long, value_name = "PART")]
    decode_only: Option<PartArg>,
    /// Includes records of open and aborted transactions; by default only committed records are read
    #[arg(long)]
    uncommitted: bool,
    /// Reads from replicas in this rack (the brokers' broker.rack), if the brokers have a replica.selector.class; by
    /// default client.rack of --command-config
    #[arg(long, value_name = "NAME", conflicts_with = "share")]
    rack: Option<String>,
    #[command(flatten)]
    filters: FilterArgs,
}

/// How the members of a consumer group get their partitions.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Protocol {
    /// The group leader assigns the partitions
    Classic,
    /// The group coordinator assigns the partitions (KIP-848)
    Consumer,
}

/// Prints records until the run has to end.
struct RecordPrinter<'a> {
    out: &'a mut OutputWriter,
    format: Format,
    decoding: &'a mut Decoding,
    search: Option<&'a mut Search>,
    progress: Progress,
    remaining: Option<u64>,
    idle_exit: Option<Duration>,
    /// Waits for more records, even after errors.
    follows: bool,
    last: Instant,
}

/// Runs the command.
///
/// # Errors
/// A topic or partition that does not exist; errors that keep brokers from answering.
pub async fn run(mut args: ConsumeArgs, session: &mut Session) -> Result<ExitCode> {
    if args.from.zip(args.to).is_some_and(|(from, to)| from.is_after(to)) {
        bail!("--from is after --to, so nothing would be read: swap them");
    }
    if !args.regex && args.topics.iter().any(|topic| Format::kcat_placeholder(topic).is_some()) {
        bail!("a topic name cannot contain %: -f means --follow; use --kcat-format for a kcat format string");
    }
    let format = match (&args.kcat_format, &args.format, &args.key_separator) {
        (Some(format), ..) => Format::parse_kcat(format),
        (None, Some(format), _) => Format::parse_option(&format!("{}\n", arguments::unescape(format))),
        (None, None, Some(separator)) => {
            let plain = arguments::unescape(separator).replace('{', "{{").replace('}', "}}");
            Format::parse(&format!("{{key}}{plain}{{value}}\n"))
        }
        (None, None, None) => Format::parse("{value}\n"),
    }?;
    let isolation = if args.uncommitted { Isolation::Uncommitted } else { Isolation::Committed };
    let mut options = session.client.consumer().isolation(isolation);
    if let Some(rack) = &args.rack {
        options = options.rack(rack);
    }
    args.topics = patterns::topics(&session.admin(), args.topics, args.regex).await?;
    let mut decoding = Decoding::start(&args, &format, session).await?;
    let mut search = Search::start(&args.filters, session)?;
    let is_interrupted = if let Some(group) = &args.share {
        share::run(&args, group, options, format, &mut decoding, session).await?
    } else if args.group.is_some() {
        member::run(&args, options, format, &mut decoding, session).await?
    } else {
        let mut topics = Vec::new();
        for name in &args.topics {
            topics.push(session.client.topic(name).await?);
        }
        let ranges = ranges(&args, &topics, session, isolation).await?;
        let consumer = options.start_at(StartAt::Nowhere).start()?;
        let admin = session.admin();
        let mut printer = RecordPrinter::new(&args, format, &mut decoding, &mut session.out);
        printer.search = search.as_mut();
        consume_partitions(&args, &admin, topics, ranges_to_read(&args, ranges), consumer, printer).await?
    };
    // The count of failures comes behind the records.
    session.out.flush()?;
    let has_failures = decoding.end() | search.is_some_and(Search::end);
    if is_interrupted && !args.is_endless() {
        return Ok(interrupted("the requested range was not read to its end"));
    }
    Ok(if has_failures { ExitCode::from(UNHEALTHY) } else { ExitCode::SUCCESS })
}

impl ConsumeArgs {
    /// Whether only a signal can end it.
    fn is_endless(&self) -> bool {
        (self.follow || self.group.is_some() || self.share.is_some())
            && self.count.is_none()
            && self.idle_exit.is_none()
    }
}

impl<'a> RecordPrinter<'a> {
    fn new(
        args: &ConsumeArgs,
        format: Format,
        decoding: &'a mut Decoding,
        out: &'a mut OutputWriter,
    ) -> RecordPrinter<'a> {
        let (remaining, idle_exit, follows) = (args.count, args.idle_exit, args.follow);
        let (search, progress) = (None, Progress::of_offsets(0));
        RecordPrinter {
            out,
            format,
            decoding,
            search,
            progress,
            remaining,
            idle_exit,
            follows,
            last: Instant::now(),
        }
    }

    /// Prints a record unless a filter rejects it; returns true if it was the last one that is wanted.
    async fn print(&mut self, record: &ConsumerRecord) -> Result<bool> {
        if let Some(search) = &mut self.search
            && !search.matches(record).await
        {
            self.last = Instant::now();
            return Ok(false);
        }
        let key = self.decoding.decode(record, Part::Key).await;
        let value = self.decoding.decode(record, Part::Value).await;
        self.last = Instant::now();
        let write = |out: &mut OutputWriter| {
            if out.is_json() {
                return out.json(
                    &JsonRecord::from(record).with_decoded(Part::Key, &key).with_decoded(Part::Value, &value),
                );
            }
            let (key, value) = (decoding::shown(record.key(), &key), decoding::shown(record.value(), &value));
            self.format.write(record, key.as_deref(), value.as_deref(), out)
        };
        if self.search.is_some() && self.out.is_terminal() {
            self.progress.suspend(|| write(self.out).and_then(|()| self.out.flush()))?;
        } else {
            write(self.out)?;
        }
        if let Some(remaining) = &mut self.remaining {
            *remaining -= 1;
        }
        Ok(self.remaining == Some(0))
    }

    /// Called when no record has arrived for a moment; returns true if that has lasted long enough. Only counts once
    /// partitions are assigned.
    fn on_idle(&mut self, is_assigned: bool) -> Result<bool> {
        self.out.flush()?;
        self.out.check_reader()?;
        if !is_assigned {
            self.last = Instant::now();
            return Ok(false);
        }
        Ok(self.idle_exit.is_some_and(|limit| self.last.elapsed() >= limit))
    }
}

/// The offsets of a partition to show. The end may be unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OffsetRange {
    /// Where reading starts, and continues later. Wanted records may not exist yet.
    begin: i64,
    from: i64,
    /// Set if no record was late enough: the range starts at the first record with this timestamp (milliseconds since
    /// 1970) or a later one.
    since_ms: Option<i64>,
    to: i64,
}

impl OffsetRange {
    /// The range between two positions, with the offsets that were found for them, in a log with this beginning and
    /// end.
    fn between(
        from: (OffsetSpec, FoundOffset),
        to: (OffsetSpec, FoundOffset),
        beginning: i64,
        end: i64,
    ) -> OffsetRange {
        let meant =
            |(spec, found): (OffsetSpec, FoundOffset)| spec.offset(found.offset, beginning).max(beginning);
        let end = end.max(beginning);
        let since_ms = match from {
            (OffsetSpec::Time(ms), found) if found.timestamp_ms.is_none() => Some(ms),
            _ => None,
        };
        let (from, to) = (meant(from), meant(to).min(end));
        OffsetRange { begin: from.min(end), from, since_ms, to }
    }

    /// The range in a partition that was added later, and has no records before its first one.
    fn of_new_partition(from: Option<OffsetSpec>) -> OffsetRange {
        let found = |spec| (spec, FoundOffset::default());
        let from = found(from.unwrap_or(OffsetSpec::Beginning));
        OffsetRange { to: i64::MAX, ..OffsetRange::between(from, found(OffsetSpec::End), 0, 0) }
    }

    /// Whether the range has started at this record. If a record is in the range, all later ones are.
    fn has_begun(&mut self, offset: i64, timestamp_ms: i64) -> bool {
        if offset < self.from || self.since_ms.is_some_and(|since_ms| timestamp_ms < since_ms) {
            return false;
        }
        (self.from, self.since_ms) = (0, None);
        true
    }

    /// Whether this record is below those that have been read. Then its topic was recreated, and the wanted offsets
    /// have lost their meaning.
    fn restarts_at(&mut self, offset: i64) -> bool {
        let is_before = offset < self.begin;
        if is_before {
            (self.begin, self.from) = (offset, 0);
        }
        is_before
    }

    /// Notes that the record at this offset has been read; returns by how many offsets that advances.
    fn advance(&mut self, offset: i64) -> u64 {
        let before = std::mem::replace(&mut self.begin, offset + 1);
        u64::try_from(self.begin - before).unwrap_or(0)
    }
}

/// The ranges that have something to read. With `--follow` they have no end.
fn ranges_to_read(
    args: &ConsumeArgs,
    mut ranges: BTreeMap<TopicPartition, OffsetRange>,
) -> BTreeMap<TopicPartition, OffsetRange> {
    if args.follow {
        ranges.values_mut().for_each(|range| range.to = i64::MAX);
    }
    ranges.retain(|_, range| range.from < range.to);
    ranges
}

fn places(args: &ConsumeArgs, topics: &[Arc<Topic>]) -> Result<Vec<TopicPartition>> {
    let mut places = Vec::new();
    for topic in topics {
        let indexes = Partitions::of(args.partitions.as_ref(), topic)?;
        places.extend(indexes.into_iter().map(|index| TopicPartition::new(&topic.name, index)));
    }
    Ok(places)
}

async fn ranges(
    args: &ConsumeArgs,
    topics: &[Arc<Topic>],
    session: &Session,
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, OffsetRange>> {
    let places = places(args, topics)?;
    let admin = session.admin();
    let wanted =
        |position: Position| places.iter().map(|place| (place.clone(), position)).collect::<Vec<_>>();
    let from = args.from.unwrap_or(OffsetSpec::Beginning);
    let to = args.to.unwrap_or(OffsetSpec::End);
    let beginnings = admin.find_offsets(&wanted(Position::Beginning), isolation).await?;
    let froms = admin.find_offsets(&wanted(from.position()), isolation).await?;
    // In this order, a transaction that ends meanwhile cannot shorten a range without a remark.
    let ends = ends(&admin, &places, isolation).await?;
    let tos = admin.find_offsets(&wanted(to.position()), isolation).await?;
    let ranges = beginnings.into_iter().filter_map(|(place, beginning)| {
        let (from, to) = ((from, *froms.get(&place)?), (to, *tos.get(&place)?));
        let range = OffsetRange::between(from, to, beginning.offset, ends.get(&place)?.offset);
        Some((place, range))
    });
    let ranges = ranges.collect();
    // An offset that is not there yet may be meant as the limit, or be waited for.
    let is_like_time =
        |spec| matches!(spec, OffsetSpec::Offset(offset) if times::likely_time(offset).is_some());
    for (option, spec, is_odd) in
        [("--from", from, !args.follow || is_like_time(from)), ("--to", to, is_like_time(to))]
    {
        if let Some(beyond) = spec.beyond(ends.values().map(|end| end.log_end)).filter(|_| is_odd) {
            remark(&format!("ottla: {option}: {beyond}"));
        }
    }
    if !args.follow {
        remark_on_open_transactions(&ranges, &ends);
    }
    Ok(ranges)
}

/// Says that records may be missing which were written, and even committed.
fn remark_on_open_transactions(
    ranges: &BTreeMap<TopicPartition, OffsetRange>,
    ends: &BTreeMap<TopicPartition, End>,
) {
    let is_reached = |place, end: &End| ranges.get(place).is_some_and(|range| range.to >= end.offset);
    let mut held = ends.iter().filter(|(place, end)| end.is_held_back && is_reached(*place, end));
    let Some((place, end)) = held.next() else { return };
    let others = match held.count() {
        0 => String::new(),
        count => format!(", and in {count}", count = counted(count, "more partition")),
    };
    remark(&format!(
        "ottla: reading ends before an open transaction in {place} at offset {}{others}: see `ottla transaction list --topic {}`",
        end.offset, place.topic
    ));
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
async fn recover(error: Error, consumer: &Consumer, admin: &Admin, follows: bool) -> Result<(), Error> {
    match error {
        // The reader of the output may be slower than retention.
        Error::OffsetOutOfRange { ref topic, partition, offset } => {
            let place = TopicPartition::new(topic, partition);
            let wanted = [(place.clone(), Position::Beginning)];
            let found = admin.find_offsets(&wanted, Isolation::Uncommitted).await?;
            if found.get(&place).is_none_or(|beginning| beginning.offset <= offset) {
                return Err(error);
            }
            remark(&format!(
                "ottla: {place}: offset {offset} is no longer in the log; continuing at its beginning"
            ));
            consumer.seek(&place, Position::Beginning)
        }
        error if follows && error.is_retriable() => {
            remark(&format!("ottla: {error}; retrying"));
            Ok(())
        }
        error => Err(error),
    }
}

/// The progress through the offsets to read. A search prints few records, so it also has a bar if they go to the terminal.
fn progress(
    args: &ConsumeArgs,
    open: &BTreeMap<TopicPartition, OffsetRange>,
    printer: &RecordPrinter<'_>,
) -> Progress {
    let offsets =
        if args.follow { 0 } else { open.values().map(|range| range.to.abs_diff(range.begin)).sum() };
    match printer.search {
        Some(_) if printer.format.ends_line() => Progress::of_offsets(offsets),
        // The bar would overwrite an unfinished line.
        Some(_) => Progress::of_offsets(offsets).beside_data(),
        None => Progress::of_offsets(offsets.min(args.count.unwrap_or(u64::MAX))).beside_data(),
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
        if !printer.follows {
            bail!(topic_was_recreated(&place.topic));
        }
        remark(&format!(
            "ottla: {place}: the topic was deleted and created again; continuing at its beginning"
        ));
    }
    printer.progress.add(range.advance(record.offset()));
    let has_begun = range.has_begun(record.offset(), record.timestamp_ms());
    let to = range.to;
    if has_begun && record.offset() < to && printer.print(record).await? {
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
    mut printer: RecordPrinter<'_>,
) -> Result<bool> {
    assign(&consumer, &open);
    printer.progress = progress(args, &open, &printer);
    // Partitions that were named on the command line stay the same.
    let may_grow = args.follow && args.partitions.is_none();
    let mut growth = pin!(new_partitions(admin, open.keys().cloned().collect()));
    let mut recreation = pin!(recreated_topic(admin, topics.clone()));
    let mut stop = pin!(stopped());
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
                    if show(&record, &mut open, &consumer, &mut printer).await? {
                        break;
                    }
                }
                Err(error) => recover(error, &consumer, admin, printer.follows).await?,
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
                    break;
                }
            }
        }
    }
    consumer.close().await;
    Ok(is_interrupted)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The range in a log from 10 to 500 whose last record has the timestamp `latest_ms`.
    fn range(from: OffsetSpec, latest_ms: i64) -> OffsetRange {
        let found = |spec: OffsetSpec| {
            let mut found = FoundOffset::default();
            (found.offset, found.timestamp_ms) = match spec {
                OffsetSpec::Time(ms) if ms <= latest_ms => (499, Some(latest_ms)),
                OffsetSpec::Offset(offset) => (offset, None),
                _ => (500, None),
            };
            (spec, found)
        };
        OffsetRange::between(found(from), found(OffsetSpec::End), 10, 500)
    }

    #[test]
    fn what_is_not_there_yet_is_waited_for() {
        let mut later = range(OffsetSpec::Offset(1000), 0);
        assert_eq!((later.begin, later.from, later.to), (500, 1000, 500));
        assert!(!later.has_begun(500, 0) && !later.has_begun(999, 0) && later.has_begun(1000, 0));

        let mut tomorrow = range(OffsetSpec::Time(70), 60);
        assert_eq!((tomorrow.begin, tomorrow.to), (500, 500));
        assert!(!tomorrow.has_begun(500, 69) && tomorrow.has_begun(501, 70));
        assert!(tomorrow.has_begun(502, 1), "what follows may be older");
    }

    #[test]
    fn what_is_there_begins_at_once() {
        for (spec, begin) in
            [(OffsetSpec::Offset(0), 10), (OffsetSpec::Time(50), 499), (OffsetSpec::BeforeEnd(3), 497)]
        {
            let mut range = range(spec, 60);
            assert_eq!((range.begin, range.to), (begin, 500), "{spec:?}");
            assert!(range.has_begun(begin, 1), "{spec:?}");
        }
    }

    #[test]
    fn a_topic_that_is_created_again_is_wanted_from_its_first_record() {
        for (spec, read) in
            [(OffsetSpec::End, 0), (OffsetSpec::Offset(1000), 0), (OffsetSpec::Offset(20), 30)]
        {
            let mut range = range(spec, 60);
            for offset in range.begin..range.begin + read {
                assert!(!range.restarts_at(offset) && range.has_begun(offset, 1), "{spec:?}");
                range.advance(offset);
            }
            assert!(range.restarts_at(0) && range.has_begun(0, 1), "{spec:?}");
            assert_eq!(range.advance(0), 1);
            assert!(!range.restarts_at(1) && range.has_begun(1, 1), "{spec:?}");
        }
    }

    #[test]
    fn offsets_without_a_record_count_as_read() {
        let mut range = range(OffsetSpec::Offset(0), 60);
        assert_eq!((range.begin, range.advance(10), range.advance(14), range.advance(499)), (10, 1, 4, 485));
    }

    #[test]
    fn a_partition_that_comes_later_is_read_from_its_first_record() {
        for from in [None, Some(OffsetSpec::End), Some(OffsetSpec::BeforeEnd(3))] {
            let mut range = OffsetRange::of_new_partition(from);
            assert_eq!((range.begin, range.to), (0, i64::MAX), "{from:?}");
            assert!(range.has_begun(0, 1), "{from:?}");
        }
        assert!(!OffsetRange::of_new_partition(Some(OffsetSpec::Time(70))).has_begun(0, 69));
    }
}
