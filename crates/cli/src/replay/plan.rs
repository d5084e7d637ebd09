//! The first pass of a replay, which finds out and shows what would be read and written.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ottla_admin::lookups::ends;
use ottla_admin::offset_spec::OffsetSpec;
use ottla_admin::time_range::{OrderCheck, TimeRange};
use ottla_client_sdk::internals::partition_with;
use ottla_client_sdk::{Admin, Isolation, Topic, TopicPartition};
use ottla_protocol::text::counted;
use serde::Serialize;
use serde_json::json;

use super::ReplayArgs;
use super::checkpoint;
use super::duplicates::Duplicates;
use super::reader::Reader;
use super::route::{Outgoing, Route, Router};
use super::topics::Topics;
use crate::arguments::Partitions;
use crate::output::{OutputWriter, remark};
use crate::progress::Progress;
use crate::session::{Session, can_ask};
use crate::{produce, search};

/// Time limit for checking whether records of the time range lie after `--to`.
const ORDER_PROBE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Plan {
    pub group: String,
    pub partitions: Vec<Selection>,
    pub already_done: u64,
    pub unusable: u64,
    reads: BTreeSet<String>,
    writes: BTreeMap<String, Writes>,
    duplicates: Duplicates,
}

/// The selected part of a partition of the source.
pub struct Selection {
    pub place: TopicPartition,
    pub offsets: Range<i64>,
    /// The offsets that a `read_committed` consumer could read when the command started.
    pub log: Range<i64>,
    /// Whether any record is to be sent or is unusable.
    pub has_work: bool,
}

/// The numbers of records that go to one topic.
#[derive(Default, Serialize)]
struct Writes {
    records: u64,
    by_header: u64,
    tombstones: u64,
    /// Records that are sent without the headers of their earlier attempts.
    attempts_reset: u64,
    /// Records whose header and key select different partitions, where the user may expect the key to decide.
    #[serde(skip)]
    against_key: u64,
    /// Records that the default partitioner places, although it has not placed them in the source.
    #[serde(skip)]
    against_source: u64,
}

impl Plan {
    /// Reads the selected range, and reports unusable records as it finds them.
    ///
    /// # Errors
    /// The source or the progress cannot be read, or they do not fit together.
    pub async fn make(
        args: &ReplayArgs,
        source: &Topic,
        group: &str,
        router: &mut Router<'_>,
        session: &mut Session,
    ) -> Result<Plan> {
        // In this order, a concurrent replay cannot make the progress appear to be beyond the end.
        let mut checkpoints = checkpoint::load(&session.admin(), group).await?;
        let mut partitions = select(args, source, &session.admin()).await?;
        let mut plan = Plan { group: group.to_owned(), ..Plan::default() };
        if !args.again {
            plan.duplicates =
                Duplicates::with_history(&session.admin(), source, group, !checkpoints.is_empty()).await;
        }
        let mut order = OrderCheck::new(TimeRange::of(args.from, args.to));
        let mut bar =
            Progress::of_offsets(partitions.iter().map(|it| it.offsets.end.abs_diff(it.offsets.start)).sum());
        let reader = Reader::new(&session.client);
        for Selection { place, offsets, log, has_work } in &mut partitions {
            let done = checkpoints.remove(place).filter(|_| !args.again).unwrap_or_default();
            ensure!(
                done.end() <= log.end,
                "the progress is beyond the end of {place}, whose log was truncated: use --again to start over"
            );
            // With a filter, the progress does not show how far records were examined and excluded.
            let first_open = done.next_from(0);
            if done.end() > 0
                && first_open < log.start
                && args.from.is_none()
                && args.filters.filter().is_empty()
            {
                remark(&format!(
                    "warning: records of {place} between offsets {first_open} and {} were deleted before they were replayed",
                    log.start - 1
                ));
            }
            let mut scan = reader.scan(place, offsets.clone());
            while let Some(record) = scan.next().await? {
                bar.add(1);
                let route = router.route(&record, done.contains(record.offset())).await?;
                order.observe(&record, !matches!(route, Route::Excluded));
                *has_work |= matches!(route, Route::Send(_) | Route::Unusable(_));
                match route {
                    Route::Excluded => {}
                    Route::Done => plan.already_done += 1,
                    Route::Send(outgoing) => {
                        plan.duplicates.add(place, &outgoing);
                        plan.add(outgoing, source, args);
                    }
                    Route::Unusable(reason) => {
                        plan.unusable += 1;
                        bar.suspend(|| router.list_unusable(&record, &reason));
                        if session.out.is_json() {
                            let (partition, offset) = (record.partition(), record.offset());
                            let row = json!({"kind": "unusable", "partition": partition, "offset": offset, "reason": reason});
                            let written = session.out.json(&row);
                            session.out.close_on_error(written);
                        }
                    }
                }
            }
        }
        drop(bar);
        let rest: Vec<_> =
            partitions.iter().map(|it| (it.place.clone(), it.offsets.end..it.log.end)).collect();
        order.probe(&session.client, Isolation::Committed, &rest, ORDER_PROBE_MAX).await;
        report_time_order(&order, args);
        Ok(Plan { partitions, reads: router.read_topics.clone(), ..plan })
    }

    pub fn records(&self) -> u64 {
        self.writes.values().map(|writes| writes.records).sum()
    }

    pub fn destinations(&self) -> impl Iterator<Item = &String> {
        self.writes.keys()
    }

    /// Whether the user has seen the topics of this record. The second pass may select more records than the
    /// first, for example if the schema registry has become available.
    pub fn covers(&self, outgoing: &Outgoing) -> bool {
        self.writes.contains_key(&outgoing.topic)
            && outgoing.payload_topic().is_none_or(|topic| self.reads.contains(topic))
    }

    /// # Errors
    /// Standard output cannot be written.
    pub fn show(&self, args: &ReplayArgs, out: &mut OutputWriter) -> io::Result<()> {
        let row = json!({
            "kind": "plan",
            "source": args.source,
            "payloads_from": self.reads,
            "writes": self.writes,
            "already_done": self.already_done,
            "unusable": self.unusable,
            "group": self.group,
        });
        let mut lines =
            vec![format!("read {}: {}", args.source, counted(self.partitions.len(), "partition"))];
        lines.extend(
            self.reads
                .iter()
                .map(|topic| format!("read {topic}: the payloads of dead letters that have none")),
        );
        for (topic, Writes { records, by_header, tombstones, attempts_reset, .. }) in &self.writes {
            let mut line = format!("write {topic}: {}", counted(records, "record"));
            if *by_header > 0 {
                line += &format!(", {by_header} to the original partition");
            }
            if *tombstones > 0 {
                line += &format!(", {}", counted(tombstones, "tombstone"));
            }
            if *attempts_reset > 0 {
                line += &format!(", {attempts_reset} with Spring's retry headers removed");
            }
            lines.push(line);
        }
        let fate = if args.skip_unusable { "skipped permanently" } else { "left for a later run" };
        for (what, count, note) in [
            ("already replayed or skipped", self.already_done, "not sent without --again"),
            ("unusable", self.unusable, fate),
        ] {
            lines.extend((count > 0).then(|| format!("{what}: {}, {note}", counted(count, "record"))));
        }
        lines.push(format!("progress: group {}", self.group));
        if out.is_json() {
            out.json(&row)?;
        }
        // Whoever is asked for consent has to see the plan, even if standard output is redirected.
        if !args.yes && !args.dry_run && can_ask() && !out.is_terminal() {
            lines.iter().for_each(|line| remark(line));
        }
        lines.iter().try_for_each(|line| out.line(line))?;
        out.flush()
    }

    /// `configured` is the partitioner in the client configuration file.
    pub fn warn(&self, args: &ReplayArgs, topics: &Topics, configured: Option<&str>) {
        self.duplicates.warnings().iter().for_each(|warning| remark(&format!("warning: {warning}")));
        for (topic, writes) in &self.writes {
            match topics.settings(topic) {
                Some(settings) if settings.is_compacted => remark(&format!(
                    "warning: topic {topic} is compacted: a replayed record replaces any newer value of its key, and restores a deleted key"
                )),
                Some(_) => {}
                None => remark(&format!(
                    "warning: cannot check whether topic {topic} is compacted, which requires the DescribeConfigs permission"
                )),
            }
            if writes.against_source > 0 {
                remark(&format!(
                    "warning: topic {topic}: keys are placed with murmur2_random, which does not match the source's partition for {}; choose the --partitioner of the topic's producers, such as consistent_random for librdkafka",
                    counted(writes.against_source, "record")
                ));
            }
            if writes.against_key > 0 {
                remark(&format!(
                    "warning: topic {topic}: for {}, the headers name a different partition than the partitioner would choose; the headers take precedence unless you use --by-key",
                    counted(writes.against_key, "record")
                ));
            }
        }
        if args.partitioner.is_none()
            && self.writes.values().any(|writes| writes.by_header < writes.records)
            && let Some(warning) = configured.and_then(produce::ignored_partitioner)
        {
            remark(&format!("warning: {warning}"));
        }
    }

    fn add(&mut self, outgoing: Outgoing, source: &Topic, args: &ReplayArgs) {
        let is_reset = outgoing.headers().count() < outgoing.record.headers().len();
        let Outgoing { record, topic, partition, partitions_count, letter } = outgoing;
        let expects_key = args.partitioner.is_some() || letter.is_some_and(|letter| letter.topic != topic);
        let partitioner = args.partitioner.map(Into::into).unwrap_or_default();
        let of_key =
            partition.and(record.key()).and_then(|key| partition_with(partitioner, key, partitions_count));
        let default_key = record
            .key()
            .filter(|_| partition.is_none() && args.partitioner.is_none() && partitions_count > 1);
        let in_source =
            default_key.and_then(|key| partition_with(partitioner, key, source.partitions_count()));
        let writes = self.writes.entry(topic).or_default();
        writes.records += 1;
        writes.against_source += u64::from(in_source.is_some_and(|index| index != record.partition()));
        writes.by_header += u64::from(partition.is_some());
        writes.tombstones += u64::from(record.value().is_none());
        writes.attempts_reset += u64::from(is_reset);
        writes.against_key += u64::from(expects_key && of_key.is_some() && of_key != partition);
    }
}

/// Another filter has its own progress. So if this run sends its records anyway, the suggested command must
/// start where this one ends.
fn report_time_order(order: &OrderCheck, args: &ReplayArgs) {
    if args.dry_run || !args.yes {
        return search::report_time_order(order);
    }
    let Some(finding) = order.finding().or_else(|| order.caveat()) else { return };
    remark(&format!("ottla: {finding}"));
    if let Some(to_ms) = order.range().to_ms {
        remark(&format!(
            "  hint: to send only the late records afterwards, omit --to and use --from @{to_ms} --filter \"{}\"",
            order.range().filter()
        ));
    }
}

async fn select(args: &ReplayArgs, source: &Topic, admin: &Admin) -> Result<Vec<Selection>> {
    let indexes = BTreeSet::from_iter(Partitions::of(args.partitions.as_ref(), source)?);
    let places: Vec<_> = indexes.into_iter().map(|index| TopicPartition::new(&source.name, index)).collect();
    let find = async |spec: OffsetSpec| {
        let wanted: Vec<_> = places.iter().map(|place| (place.clone(), spec.position())).collect();
        admin.find_offsets(&wanted, Isolation::Committed).await
    };
    let (from, to) = (args.from.unwrap_or(OffsetSpec::Beginning), args.to.unwrap_or(OffsetSpec::End));
    let ends = ends(admin, &places, Isolation::Committed).await?;
    let (beginnings, froms, tos) = (find(OffsetSpec::Beginning).await?, find(from).await?, find(to).await?);
    if let Some(deleted) = from.deleted(beginnings.values().map(|found| found.offset)) {
        remark(&format!("warning: --from: {deleted}"));
    }
    for (option, spec) in [("--from", from), ("--to", to)] {
        if let Some(beyond) = spec.beyond(ends.values().map(|end| end.log_end)) {
            remark(&format!("warning: {option}: {beyond}"));
        }
    }
    let selection = |place: &TopicPartition| {
        let (beginning, end) = (beginnings.get(place)?.offset, ends.get(place)?);
        let log = beginning..end.offset.max(beginning);
        let start = from.offset(froms.get(place)?.offset, beginning).clamp(log.start, log.end);
        let stop = to.offset(tos.get(place)?.offset, beginning).clamp(start, log.end);
        if end.is_held_back && stop == log.end {
            remark(&format!(
                "warning: the replay ends before an open transaction in {place} at offset {stop}: repeat it when that has ended"
            ));
        }
        Some(Selection { place: place.clone(), offsets: start..stop, log, has_work: false })
    };
    places
        .iter()
        .map(|place| selection(place).with_context(|| format!("the offsets of {place} are unknown")))
        .collect()
}
