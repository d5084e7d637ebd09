//! The findings that come from the shapes of a group's curves. A healthy group has none, so a rule that lacks evidence says nothing.

use ottla_client_sdk::internals::{command, counted, option};

use super::{BACKLOG_MS, Course, FAILING_MS, REPEATS_MIN, Track, Trend, Wait};
use crate::units::{compact_text, count_text};
use crate::why::shapes::{LASTING_MS, lopsided};
use crate::why::stuck::Status;
use crate::why::{Cause, Finding, hindrance, is_disconnected, other_suspect, span};

/// One jump is a finding for this long, if it is over this many offsets. A rebalance may repeat a few records.
pub(super) const JUMP_AGE_MS_MAX: i64 = 600_000;
pub(super) const JUMP_MIN: i64 = 20;
/// Retention is about to overtake a group that gets nowhere if it will within this time.
const OVERTAKEN_IN_MS_MAX: f64 = 3_600_000.0;
/// The default of `max.poll.interval.ms`. Until then a member may be busy with a record.
const BUSY_MS_MAX: i64 = 300_000;

impl Wait {
    /// `(6 min, 98 restarts)`
    pub fn text(&self) -> String {
        let least = if self.is_longer || self.may_be_longer { "at least " } else { "" };
        let attempts = match (self.restarts, self.recommits) {
            (0, 0) => String::new(),
            (0, count) => format!(", {} commits of the same offset", count_text(count)),
            (count, _) => format!(", {} restarts", count_text(count)),
        };
        format!("({least}{}{attempts})", span(self.ms))
    }
}

impl Track {
    fn standing(&self, wait: &Wait) -> String {
        let doubt = if self.is_unverified() { ", unless only aborted records remain" } else { "" };
        match self.offset {
            Some(offset) => format!("at offset {offset} of {} {}{doubt}", self.place, wait.text()),
            None => format!("without a committed offset in {} {}{doubt}", self.place, wait.text()),
        }
    }
}

impl Course {
    /// Adds its findings to those about the present, and removes what it refutes. Problems stay before hints.
    pub fn revise(&self, findings: &mut Vec<Finding>) {
        let has = |cause: Cause| findings.iter().any(|it| it.cause == cause);
        let mut standing = self.standstills();
        standing.retain(|(track, wait)| {
            // In a crash loop the member is often gone, and a record may still be the cause.
            let is_gone = wait.restarts == 0
                && track.member_id.as_ref().is_some_and(|id| is_disconnected(findings, id));
            hindrance(findings, &track.place.topic).is_none_or(|it| it.is_hint)
                && !is_gone
                && (track.offset.is_some() || !has(Cause::NotCommitting))
        });
        let is_expelled = findings.iter().any(|it| it.cause == Cause::EndlessRebalances && !it.is_hint);
        let mut found =
            Vec::from_iter(self.restarts_without_offsets().filter(|_| standing.is_empty() && !is_expelled));
        for tracks in self.topics() {
            let topic = &tracks[0].place.topic;
            let own: Vec<_> = standing.iter().filter(|(it, _)| it.place.topic == *topic).copied().collect();
            let stands = |track: &Track| own.iter().any(|(it, _)| it.place == track.place);
            let moving: Vec<&Track> = tracks.iter().filter(|it| !stands(it)).collect();
            let (loops, falls_behind) =
                (self.goes_back_and_forth(tracks), self.falls_behind(&moving, tracks));
            let jump =
                if loops.is_some() { None } else { self.skipped(tracks).or_else(|| self.went_back(tracks)) };
            let retention = self.retention_nears(tracks, |it| stands(it) || falls_behind.is_some());
            let all = [
                self.stands_still(&own, other_suspect(findings, topic)),
                loops,
                falls_behind,
                retention,
                jump,
                self.redelivered(tracks),
            ];
            found.extend(all.into_iter().flatten().map(|it| it.about(topic)));
        }
        if !standing.is_empty() || self.keeps_its_rhythm() {
            findings.retain(|it| it.cause != Cause::NobodyReads);
        }
        // A new member of a group that commits rarely has not missed a commit yet.
        if self.commit_interval_ms > self.patience_ms
            && self.keeps_its_rhythm()
            && self.standstills().is_empty()
        {
            findings.retain(|it| it.cause != Cause::NotCommitting);
        }
        findings.extend(found);
        findings.sort_by_key(|finding| finding.is_hint);
    }

    /// The only place that decides whether a group is stuck or falls behind.
    pub fn status(&self) -> Status {
        let falls_behind = |tracks: &[Track]| self.falls_behind(&Vec::from_iter(tracks), tracks).is_some();
        match self.stuck_reason() {
            Some(reason) => Status::Stuck(reason),
            None if self.topics().any(falls_behind) => Status::FallingBehind,
            None => Status::Normal,
        }
    }

    /// Whether no problem shows, but one may be hidden: a backlog is older than a history that has only just begun, as after a failover.
    pub fn is_undecided(&self) -> bool {
        let has_old_backlog = |track: &Track, offset| {
            track.has_unread != Some(false)
                && !self.is_on_schedule(track)
                && track.end.around(track.since_ms) > Some(offset)
                && track.arrival(offset).is_none_or(|(ms, _)| self.now_ms - ms >= LASTING_MS)
        };
        let is_hidden = |track: &Track| {
            self.now_ms - track.since_ms < LASTING_MS + BACKLOG_MS
                && track.offset.is_some_and(|offset| has_old_backlog(track, offset))
        };
        self.has_members && self.tracks.iter().any(is_hidden) && self.status() == Status::Normal
    }

    /// Whether the group only counts as stuck because the examination of a log did not finish.
    pub fn is_unverified(&self) -> bool {
        self.standstills().first().is_some_and(|(track, _)| track.is_unverified())
    }

    /// Follows the word "stuck".
    pub(super) fn stuck_reason(&self) -> Option<String> {
        match self.standstills().first() {
            Some((track, wait)) => Some(track.standing(wait)),
            // Without partitions it may be a job that starts, finds nothing to read, and ends.
            None if self.tracks.is_empty() => None,
            None => self
                .failed_starts()
                .map(|(ms, count)| format!("without a commit ({}, {count} restarts)", span(ms))),
        }
    }

    fn ago(&self, ms: i64) -> String {
        format!("{} ago", span(self.now_ms - ms))
    }

    fn reset(&self, track: &Track, offset: i64) -> String {
        let (topic, index) = (option("topic", &track.place.topic), track.place.partition);
        command("group reset", &self.id, &format!("{topic} --partitions {index} --to {offset}"))
    }

    /// Whether there is evidence that a record blocks the group: its consumers keep trying, and brokers keep sending records. A consumer
    /// that is merely silent, or that fails before it fetches, would be no better off without the record.
    fn is_record_suspect(&self, track: &Track, wait: &Wait) -> bool {
        wait.restarts + wait.recommits > 0 && track.sent.counted(self.now_ms - wait.ms).count() >= 2
    }

    fn skip_advice(&self, track: &Track, offset: i64) -> String {
        let caveat =
            if track.first_unread.is_some() { "" } else { " (raise --to if the record has a higher offset)" };
        let reset = self.reset(track, offset.saturating_add(1));
        format!(
            "\nTo skip it, stop all consumers and reset the group to the offset after that record{caveat}:\n{reset}"
        )
    }

    /// `other` is a finding that names a likelier cause than a record.
    fn stands_still(&self, standing: &[(&Track, Wait)], other: Option<&Finding>) -> Option<Finding> {
        let (track, wait) = standing.first()?;
        let lines = standing.iter().map(|(track, wait)| {
            format!("{} {}", counted(wait.count, "unread record"), track.standing(wait))
        });
        let mut lines: Vec<String> = lines.collect();
        let moving = self.tracks.iter().filter(|it| it.advanced_ms() > Some(self.now_ms - wait.ms / 2));
        if let count @ 1.. = moving.filter(|it| it.place != track.place).count() {
            lines.insert(
                1,
                format!("meanwhile the group has advanced in {}", counted(count as i64, "other partition")),
            );
        }
        if track.has_unread.is_none() {
            let why =
                if track.is_unverified() { " completely" } else { ", which requires the Read permission" };
            lines.insert(1, format!("these may be aborted records: the log could not be checked{why}"));
        }
        let guess = match (wait.restarts, wait.recommits) {
            (1.., _) => "The consumers keep restarting without committing. Check their logs.",
            _ if self.is_share => {
                "The consumers are holding that record, keep releasing it, or have stopped fetching. A released record waits for `ottla.share.retry.backoff.ms` before its next delivery."
            }
            (_, 1..) => "The consumer is running, but keeps retrying a record or has paused the partition.",
            _ => {
                "The consumer has stopped, is blocked or busy, has paused the partition, or commits rarely or never. Check its log, and take a thread dump."
            }
        };
        let guess = other.map_or_else(
            || guess.to_owned(),
            |it| format!("See the finding {}, which is a likelier cause than a record.", it.cause),
        );
        let is_suspect = self.is_record_suspect(track, wait) && other.is_none();
        let start = track.start.last().filter(|_| is_suspect && wait.restarts > 0);
        let offset = track.offset.or(start).map(|offset| track.first_unread.unwrap_or(offset));
        let advice = offset.map(|offset| {
            let options = format!("--partitions {} --from {offset} --count 1 --output json", track.place.partition);
            let show = command("consume", &track.place.topic, &options);
            if !is_suspect {
                return format!("\nShow the first unread record:\n{show}");
            }
            let reason = match track.offset {
                Some(_) => format!("The record at offset {offset} may be the cause. It can also be a later one if the application commits in batches, or the previous one with auto commit."),
                None => format!("With `auto.offset.reset=earliest` the group starts at offset {offset}."),
            };
            format!(" {reason}\nShow the record:\n{show}{}", self.skip_advice(track, offset))
        });
        let text = format!("The group is stuck {}.", track.standing(wait));
        let mut finding =
            Finding::new(Cause::StandsStill, text, lines, format!("{guess}{}", advice.unwrap_or_default()));
        finding.record = offset.filter(|_| is_suspect).map(|offset| (track.place.clone(), offset));
        Some(finding.hint_if(wait.restarts + wait.recommits == 0 && wait.ms < BUSY_MS_MAX))
    }

    /// For how long and how often members have come and gone, in a group that has never committed.
    fn failed_starts(&self) -> Option<(i64, i64)> {
        let is_empty = !self.tracks.is_empty() && self.tracks.iter().all(|it| it.has_unread == Some(false));
        if is_empty || !self.reads_topics || self.tracks.iter().any(|it| it.offset.is_some()) {
            return None;
        }
        let (first_ms, count) = self.restarts(0)?;
        (self.now_ms - first_ms >= FAILING_MS).then_some((self.now_ms - first_ms, count))
    }

    fn restarts_without_offsets(&self) -> Option<Finding> {
        let (ms, count) = self.failed_starts()?;
        let finding = Finding::new(
            Cause::RestartsWithoutCommit,
            format!("The group has had {} restarts in {}, and has never committed an offset.", count_text(count), span(ms)),
            Vec::new(),
            "Each start reads the same records again, or with `auto.offset.reset=latest` misses some. Make the application commit its offsets, or check its log for crashes.".to_owned(),
        );
        Some(finding.hint())
    }

    fn goes_back_and_forth(&self, tracks: &[Track]) -> Option<Finding> {
        let after_ms = self.now_ms - JUMP_AGE_MS_MAX;
        let looping = tracks.iter().filter_map(|track| {
            let steps: Vec<_> = track.rewound.counted(after_ms).collect();
            let (first, last) = (steps.first()?, steps.last()?);
            let distance_ms = (last.end_ms - first.end_ms) / (steps.len().max(2) - 1) as i64;
            let goes_on = self.now_ms - last.end_ms <= 2 * distance_ms + FAILING_MS / 2;
            let levels = track.committed.0.iter().filter(|it| it.end_ms >= first.end_ms).map(|it| it.value);
            let line = format!(
                "in {} it went back at least {} times in {}, by {} offsets in total, and was between offset {} and {}",
                track.place,
                steps.len(),
                span(self.now_ms - first.begin_ms),
                count_text(track.rewound.total(after_ms)),
                levels.clone().min()?,
                levels.max()?,
            );
            (goes_on && steps.len() >= REPEATS_MIN).then_some(line)
        });
        let lines = Some(looping.collect::<Vec<_>>()).filter(|lines| !lines.is_empty())?;
        Some(Finding::new(
            Cause::OffsetGoesBack,
            format!("The group's offset in topic {} keeps moving backwards, so records are read repeatedly.", tracks[0].place.topic),
            lines,
            "If two applications commit with this `group.id`, for example with `assign`, give each its own. Otherwise check for a consumer that seeks back after a failure or commits out of order.".to_owned(),
        ))
    }

    fn went_back(&self, tracks: &[Track]) -> Option<Finding> {
        let lines = tracks.iter().filter_map(|track| {
            let step =
                track.rewound.counted(self.now_ms - JUMP_AGE_MS_MAX).rfind(|it| it.value >= JUMP_MIN)?;
            let (place, from) = (&track.place, track.committed.around(step.begin_ms)?);
            // To come back from beyond the end is a repair.
            track.end.last().filter(|end| from.max(step.value) <= *end)?;
            let (count, ago) = (count_text(step.value), self.ago(step.end_ms));
            Some(format!("in {place} it went back by {count} from about offset {from}, {ago}"))
        });
        let lines = Some(lines.collect::<Vec<_>>()).filter(|lines| !lines.is_empty())?;
        let finding = Finding::new(
            Cause::OffsetRewound,
            format!("The group's offset in topic {} has jumped back, so it reads records again.", tracks[0].place.topic),
            lines,
            "If this was not an intentional reset, check for a seek, an old checkpoint, or another application with this `group.id`.".to_owned(),
        );
        Some(finding.hint())
    }

    fn skipped(&self, tracks: &[Track]) -> Option<Finding> {
        let topic = &tracks[0].place.topic;
        // Compaction leaves offsets without records.
        self.retention.get(topic.as_str()).filter(|it| !it.is_compacted)?;
        let skips: Vec<_> = tracks.iter().filter_map(|it| Some((it, self.skip(it)?))).collect();
        let (track, first) = skips.first()?;
        let lines = skips.iter().map(|(track, it)| {
            format!(
                "in {} it jumped from offset {} to {}, {}",
                track.place,
                it.from,
                it.to,
                self.ago(it.at_ms)
            )
        });
        let count = count_text(skips.iter().map(|(_, it)| it.count).sum());
        if skips.iter().any(|(_, it)| it.is_deleted) {
            return Some(Finding::new(
                Cause::OvertakenByRetention,
                format!("The group has lost at least {count} records of topic {topic}: they were deleted before it read them."),
                lines.collect(),
                "Raise `retention.ms` or `retention.bytes`, or read faster. With `auto.offset.reset=none` a consumer fails instead of skipping.".to_owned(),
            ));
        }
        let finding = Finding::new(
            Cause::RecordsSkipped,
            format!("The group has skipped at least {count} records of topic {topic} without fetching them."),
            lines.collect(),
            format!(
                "If this was not an intentional reset, check for a seek to the end, or another application with this `group.id`. To read them, stop all consumers and run {}.",
                self.reset(track, first.from)
            ),
        );
        Some(finding.hint())
    }

    fn falls_behind(&self, moving: &[&Track], all: &[Track]) -> Option<Finding> {
        let whole = self.trend(moving);
        if whole.is_some_and(|it| !it.is_growing()) {
            return None;
        }
        let each = moving.iter().filter_map(|it| Some((*it, self.trend(&[it]).filter(Trend::is_growing)?)));
        let mut each: Vec<_> = each.collect();
        each.sort_by_key(|(_, trend)| -trend.to.1);
        let trend = whole.or(each.first().map(|(_, trend)| *trend))?;
        let rates = |it: &Trend| {
            format!(
                "reads {} records/s while {} records/s are written",
                compact_text(it.read),
                compact_text(it.written)
            )
        };
        let lines = each.iter().map(|(track, it)| {
            let (lag, delay) = (count_text(track.stable - track.offset.unwrap_or(0)), span(track.delay_ms()));
            format!("in {} it {}, and is {lag} records or {delay} behind", track.place, rates(it))
        });
        let mut lines: Vec<String> = lines.collect();
        let written: Vec<f64> =
            all.iter().map(|it| it.written.sum(self.now_ms - LASTING_MS, self.now_ms)).collect();
        let remedy = if let Some((index, share)) = lopsided(&written, all.len()) {
            lines.insert(0, format!("{} gets {:.0} % of the records", all[index].place, share * 100.0));
            "Adding consumers does not help with a hot partition. Distribute the keys more evenly, or speed up processing."
        } else if !each.is_empty() && each.len() * 2 <= moving.len() {
            "The other partitions keep up. Check the consumers and the records of the partitions listed above."
        } else {
            "Speed up processing, or add consumers. A partition has only one consumer in a group, so you may also need more partitions."
        };
        let topic = &all[0].place.topic;
        let text = format!(
            "The group is falling behind in topic {topic}: it {}. Its lag has grown from {} to {} in {}.",
            rates(&trend),
            count_text(trend.from.1),
            count_text(trend.to.1),
            span(trend.to.0 - trend.from.0)
        );
        Some(Finding::new(Cause::FallsBehind, text, lines, remedy.to_owned()))
    }

    /// `loses_ground` is whether a partition stands still or falls behind.
    fn retention_nears(&self, tracks: &[Track], loses_ground: impl Fn(&Track) -> bool) -> Option<Finding> {
        let topic = &tracks[0].place.topic;
        let retention = self.retention.get(topic.as_str());
        let lines = tracks.iter().filter(|it| self.is_behind(it) && !it.is_overtaken()).filter_map(|track| {
            let (offset, trend) = (track.offset?, self.trend(&[track]));
            if trend.is_some_and(|it| !it.is_growing()) {
                return None;
            }
            let read = trend.map_or(0.0, |it| it.read);
            let by_age =
                retention.and_then(|it| it.ms).zip(track.arrival(offset)).map(|(ms, (arrived_ms, _))| {
                    let ageing = trend.map_or(1.0, |it| 1.0 - it.read / it.written);
                    (ms - (self.now_ms - arrived_ms)).max(0) as f64 / ageing
                });
            // Whole segments are deleted, so the pace of the log's start shows between two deletions.
            let mut deletions = track.start.rises().map(|(_, step)| step);
            let by_start = deletions.next().zip(deletions.next_back()).and_then(|(first, last)| {
                let gain =
                    (last.value - first.value) as f64 / (last.end_ms - first.end_ms) as f64 - read / 1000.0;
                (gain > 0.0).then(|| (offset - last.value) as f64 / gain)
            });
            let left_ms = by_age.into_iter().chain(by_start).reduce(f64::min);
            let when = match left_ms.filter(|ms| loses_ground(track) && *ms <= OVERTAKEN_IN_MS_MAX) {
                Some(ms) if ms < 1000.0 => "may be deleted at any moment".to_owned(),
                Some(ms) => format!("may be deleted in about {}", span(ms as i64)),
                None if retention?.expiring.contains(&track.place.partition) => {
                    format!("have reached three quarters of the retention time ({})", span(retention?.ms?))
                }
                None => return None,
            };
            Some(format!("unread records of {}, where the group is at offset {offset}, {when}", track.place))
        });
        let lines = Some(lines.collect::<Vec<_>>()).filter(|lines| !lines.is_empty())?;
        let alter = command("topic alter", topic, "--config retention.ms=-1 --config retention.bytes=-1");
        Some(Finding::new(
            Cause::RetentionNears,
            format!("Retention is about to delete records of topic {topic} that the group has not read."),
            lines,
            format!(
                "Raise the retention until the group has caught up. If the disks have room, {alter} keeps everything."
            ),
        ))
    }

    /// A share group gives up a record after some deliveries, so its start offset advances although nothing is processed.
    fn redelivered(&self, tracks: &[Track]) -> Option<Finding> {
        let topic = &tracks[0].place.topic;
        let settled =
            self.retention.get(topic.as_str()).filter(|_| self.is_share && self.has_members)?.advanced_by_all;
        let sent =
            [0, 1, 2].map(|third| tracks.iter().map(|it| it.sent.thirds(self.now_ms)[third]).sum::<f64>());
        let repeats = sent.iter().zip(settled).all(|(sent, settled)| *sent >= 10.0 && *sent >= 3.0 * settled);
        let [sent, settled] = [sent, settled].map(|thirds| count_text(thirds.iter().sum::<f64>() as i64));
        let finding = Finding::new(
            Cause::Redelivered,
            format!("Records of topic {topic} are being redelivered repeatedly."),
            vec![format!("in {} brokers have sent {sent} records, and all groups have finished {settled}", span(LASTING_MS))],
            "The consumers release the records or let their locks expire, unless other clients read the topic without a group. After `share.delivery.count.limit` deliveries, a record is no longer delivered.".to_owned(),
        );
        repeats.then(|| finding.hint())
    }
}
