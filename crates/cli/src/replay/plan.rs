//! The first pass of a replay, which finds out and shows what would be read and written.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use anyhow::{Context as _, Result, bail, ensure};
use ottla_admin::lookups::ends;
use ottla_admin::offset_spec::OffsetSpec;
use ottla_admin::omissions;
use ottla_admin::replay_progress::RANGES_MAX;
use ottla_admin::time_range::TimeRange;
use ottla_admin::times::{likely_time, now_ms};
use ottla_client_sdk::{Admin, Client, Isolation, Position, Topic, TopicPartition};
use ottla_protocol::text::counted;
use serde::Serialize;
use serde_json::json;

use super::ReplayArgs;
use super::checkpoint;
use super::duplicates::Duplicates;
use super::reader::Reader;
use super::route::{Outgoing, Route, Router};
use crate::arguments::Partitions;
use crate::consume::ends::await_transactions;
use crate::output::{OutputWriter, remark};
use crate::produce::TopicSettings;
use crate::progress::Progress;
use crate::session::{Session, can_ask};

#[derive(Default)]
pub struct Plan {
    pub group: String,
    pub partitions: Vec<Selection>,
    pub already_done: u64,
    pub unusable: u64,
    reads: BTreeSet<String>,
    writes: BTreeMap<String, Writes>,
    pub duplicates: Duplicates,
}

/// The selected part of a partition of the source.
pub struct Selection {
    pub place: TopicPartition,
    /// Ascending ranges of offsets. The records between them are outside the selected times, and are left for another run.
    pub ranges: Vec<Range<i64>>,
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
        let mut partitions = select(args, source, &session.client).await?;
        let mut plan = Plan { group: group.to_owned(), ..Plan::default() };
        if !args.again {
            plan.duplicates =
                Duplicates::with_history(&session.admin(), args, source, group, !checkpoints.is_empty())
                    .await;
        }
        let times = TimeRange::of(args.from, args.to);
        let mut bar = Progress::of_offsets(
            partitions.iter().flat_map(|it| &it.ranges).map(|it| it.end.abs_diff(it.start)).sum(),
        );
        if let Some(from_ms) = times.from_ms.filter(|_| !args.skip_unusable) {
            let is_sent = |it: &Selection| {
                !args.again && checkpoints.get(&it.place).is_some_and(|done| done.contains(it.log.start - 1))
            };
            let trimmed = partitions.iter().filter(|it| it.log.start > 0 && !is_sent(it));
            report_deleted_since(from_ms, trimmed.collect(), &session.admin()).await?;
        }
        let reader = Reader::new(&session.client);
        for Selection { place, ranges, log, has_work } in &mut partitions {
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
                && !args.skip_unusable
            {
                omissions::report(format!(
                    "records of {place} between offsets {first_open} and {} were deleted before they were replayed",
                    log.start - 1
                ));
            }
            let offsets = ranges.pop().expect("each partition starts with one range");
            let mut range_start = Some(offsets.start);
            let mut scan = reader.scan(place, offsets.clone());
            while let Some(record) = scan.next().await? {
                bar.add(1);
                let (offset, is_done) = (record.offset(), done.contains(record.offset()));
                if !times.contains(record.timestamp_ms()) {
                    if !is_done {
                        ranges.extend(
                            range_start.take().map(|start| start..offset).filter(|it| !it.is_empty()),
                        );
                    }
                    ensure!(
                        ranges.len() < RANGES_MAX,
                        "the timestamps in {place} are too far out of order to store the progress of this time range: select it with --filter on record.timestamp instead"
                    );
                    continue;
                }
                range_start.get_or_insert(offset);
                let route = router.route(&record, is_done).await?;
                *has_work |= matches!(route, Route::Send(_) | Route::Unusable(_));
                match route {
                    Route::Excluded => {}
                    Route::Done => plan.already_done += 1,
                    Route::Send(outgoing) => {
                        plan.duplicates.add(place, &outgoing);
                        plan.add(outgoing);
                    }
                    Route::Unusable(reason) => {
                        plan.unusable += 1;
                        bar.suspend(|| router.list_unusable(&record, &reason));
                        if session.out.is_json() {
                            let partition = record.partition();
                            let row = json!({"kind": "unusable", "partition": partition, "offset": offset, "reason": reason});
                            let written = session.out.json(&row);
                            session.out.close_on_error(written);
                        }
                    }
                }
            }
            ranges.extend(range_start.map(|start| start..offsets.end));
        }
        drop(bar);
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

    fn add(&mut self, outgoing: Outgoing) {
        let is_reset = outgoing.headers().count() < outgoing.record.headers().len();
        let writes = self.writes.entry(outgoing.topic).or_default();
        writes.records += 1;
        writes.by_header += u64::from(outgoing.partition.is_some());
        writes.tombstones += u64::from(outgoing.record.value().is_none());
        writes.attempts_reset += u64::from(is_reset);
    }
}

/// The times of deleted records are unknown. They are taken to be before `from_ms` if retention or the first remaining
/// record suggests that.
async fn report_deleted_since(from_ms: i64, trimmed: Vec<&Selection>, admin: &Admin) -> Result<()> {
    let Some(first) = trimmed.first() else { return Ok(()) };
    // Retention deletes only records that are older than it. A purge within that time cannot be told from it.
    let retention_ms = TopicSettings::of(admin, &first.place.topic).await.and_then(|it| it.retention_ms);
    if retention_ms.is_some_and(|ms| now_ms().saturating_sub(ms) <= from_ms) {
        return Ok(());
    }
    let wanted = Vec::from_iter(trimmed.iter().map(|it| (it.place.clone(), Position::Timestamp(0))));
    let firsts = admin.find_offsets(&wanted, Isolation::Committed).await?;
    for Selection { place, log, .. } in trimmed {
        if firsts.get(place).and_then(|first| first.timestamp_ms).is_none_or(|ms| ms > from_ms) {
            omissions::report(format!(
                "--from: the records of {place} before offset {} have been deleted, and may have been in the time range: use --from beginning for the records that remain",
                log.start
            ));
        }
    }
    Ok(())
}

async fn select(args: &ReplayArgs, source: &Topic, client: &Client) -> Result<Vec<Selection>> {
    let admin = &client.admin();
    let indexes = BTreeSet::from_iter(Partitions::of(args.partitions.as_ref(), source)?);
    let places: Vec<_> = indexes.into_iter().map(|index| TopicPartition::new(&source.name, index)).collect();
    let find = async |spec: OffsetSpec| {
        let wanted: Vec<_> = places.iter().map(|place| (place.clone(), spec.position())).collect();
        admin.find_offsets(&wanted, Isolation::Committed).await
    };
    let from = args.from.unwrap_or(OffsetSpec::Beginning);
    // Records from before the end time may have arrived at any later offset.
    let to = args.to.filter(|to| !matches!(to, OffsetSpec::Time(_))).unwrap_or(OffsetSpec::End);
    let mut ends = ends(admin, &places, Isolation::Committed).await?;
    let held_back = await_transactions(client, &mut ends, args.from, args.to).await?;
    let (beginnings, froms, tos) = (find(OffsetSpec::Beginning).await?, find(from).await?, find(to).await?);
    if let Some(deleted) = from.deleted(beginnings.values().map(|found| found.offset)) {
        omissions::report(format!("--from: {deleted}"));
    }
    for (option, spec) in [("--from", from), ("--to", to)] {
        if let Some(beyond) = spec.beyond(ends.values().map(|end| end.log_end))
            && (option == "--from"
                || matches!(spec, OffsetSpec::Offset(offset) if likely_time(offset).is_some()))
        {
            bail!("{option}: {beyond}");
        }
    }
    let selection = |place: &TopicPartition| {
        let (beginning, end) = (beginnings.get(place)?.offset, ends.get(place)?);
        let log = beginning..end.offset.max(beginning);
        let start = from.offset(froms.get(place)?.offset, beginning).clamp(log.start, log.end);
        let stop = to.offset(tos.get(place)?.offset, beginning).clamp(start, log.end);
        if held_back.contains(place) {
            omissions::report(format!(
                "the replay ends before an open transaction in {place} at offset {stop}: repeat it when that has ended"
            ));
        }
        Some(Selection {
            place: place.clone(),
            ranges: Vec::from_iter(std::iter::once(start..stop)),
            log,
            has_work: false,
        })
    };
    places
        .iter()
        .map(|place| selection(place).with_context(|| format!("the offsets of {place} are unknown")))
        .collect()
}
