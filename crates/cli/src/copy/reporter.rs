//! What a copy shows: its progress and notes while it runs, and a summary. People get the first two on standard error, programs get
//! everything as JSON lines.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use ottla_admin::omissions;
use ottla_admin::units::{bytes_text, duration_text};
use ottla_copy::{Missing, Note, Observer, Progress, Stage, Summary, TopicSummary};
use ottla_protocol::text::counted;
use serde_json::{Value, json};

use crate::failure::UNHEALTHY;
use crate::output::{Column, OutputWriter, remark};

const JSON_INTERVAL: Duration = Duration::from_secs(2);
const TEXT_INTERVAL: Duration = Duration::from_secs(10);
/// A lag that has reached 0 is told sooner, since somebody may be waiting for it.
const CAUGHT_UP_INTERVAL: Duration = Duration::from_secs(1);

/// A copy goes on if nobody reads its output.
pub struct Reporter<'a> {
    out: RefCell<&'a mut OutputWriter>,
    /// The line that is redrawn on a terminal.
    status: Option<ProgressBar>,
    last_line: Cell<Option<(Instant, Progress)>>,
    told: RefCell<BTreeSet<Note>>,
    /// A mirror retries what it cannot copy, and stores it as a problem of the standby meanwhile. So it has no omissions.
    pub is_mirror: bool,
}

impl<'a> Reporter<'a> {
    pub fn new(out: &'a mut OutputWriter) -> Reporter<'a> {
        let style = ProgressStyle::with_template("{spinner} {wide_msg}").expect("a template of ours");
        let has_status = !out.is_json() && io::stderr().is_terminal();
        Reporter {
            out: RefCell::new(out),
            status: has_status.then(|| ProgressBar::new_spinner().with_style(style)),
            last_line: Cell::new(None),
            told: RefCell::default(),
            is_mirror: false,
        }
    }

    /// Begins with these notes.
    pub fn with_notes(out: &'a mut OutputWriter, notes: &[Note]) -> Reporter<'a> {
        let reporter = Reporter::new(out);
        notes.iter().for_each(|note| reporter.note(note));
        reporter
    }

    fn is_omission(&self, note: &Note) -> bool {
        note.lack.is_some() && !self.is_mirror
    }

    pub fn has_omissions(&self) -> bool {
        self.told.borrow().iter().any(|note| self.is_omission(note))
    }

    /// Removes the progress from a terminal.
    pub fn clear(&self) {
        if let Some(status) = &self.status {
            status.finish_and_clear();
        }
    }

    /// `outcome` says what holds now, unless it was a dry run.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn summarize(&self, summary: &Summary, is_dry_run: bool, outcome: &str) -> Result<ExitCode> {
        summary.notes.iter().for_each(|note| self.note(note));
        summary.missing.iter().for_each(|missing| self.missing(missing));
        let row = |topic: &TopicSummary| {
            let result = match (topic.was_finished, is_dry_run) {
                (true, _) => "finished earlier",
                (false, true) => "would be copied",
                (false, false) => "copied",
            };
            let TopicSummary { name, partitions, offsets, .. } = topic;
            let bytes = known_bytes(topic.bytes, *offsets, is_dry_run);
            json!({"kind": "topic", "topic": name, "partitions": partitions, "offsets": offsets, "bytes": bytes, "result": result})
        };
        let columns = [
            Column::new("topic", "TOPIC"),
            Column::new("partitions", "PARTITIONS"),
            Column::new("offsets", "OFFSETS"),
            Column::new("bytes", "BYTES"),
            Column::new("result", "RESULT"),
        ];
        let mut out = self.out.borrow_mut();
        out.rows(&columns, &summary.topics.iter().map(row).collect::<Vec<_>>(), "no topics")?;

        let Summary { topics, groups, acls, quotas, .. } = summary;
        let partitions: i64 = topics.iter().map(|topic| i64::from(topic.partitions)).sum();
        let offsets: u64 = topics.iter().map(|topic| topic.offsets).sum();
        let bytes = known_bytes(topics.iter().map(|topic| topic.bytes).sum(), offsets, is_dry_run);
        let (topics, notes) = (topics.len(), self.told.borrow().len());
        let totals = json!({
            "kind": "summary", "topics": topics, "partitions": partitions, "offsets": offsets, "bytes": bytes,
            "groups": groups, "acls": acls, "quotas": quotas, "notes": notes, "is_dry_run": is_dry_run,
            "has_damage": summary.has_damage,
        });
        let sentence = format!(
            "topics {topics}, partitions {partitions}, offsets {offsets} ({}), groups {groups}, ACLs {acls}, quotas {quotas}",
            bytes.map_or_else(|| "size unknown".to_owned(), bytes_text)
        );
        out.done(&totals, &sentence)?;
        let outcome = if is_dry_run {
            "nothing was changed; run without --dry-run to apply the changes"
        } else {
            outcome
        };
        let outcome =
            if summary.has_damage { &format!("damaged records were skipped; {outcome}") } else { outcome };
        out.line(&match notes {
            _ if self.has_omissions() => format!("{outcome}; the messages above say what is missing"),
            0 => outcome.to_owned(),
            1 => format!("{outcome}; read the note above"),
            _ => format!("{outcome}; read the {notes} notes above"),
        })?;
        out.flush()?;
        Ok(if summary.has_damage { ExitCode::from(UNHEALTHY) } else { ExitCode::SUCCESS })
    }

    fn missing(&self, Missing { topic, partition, offsets, producer_id, reason }: &Missing) {
        let (first, last) = (offsets.start, offsets.end - 1);
        if self.out.borrow().is_json() {
            return self.json(&json!({
                "kind": "missing", "topic": topic, "partition": partition, "first_offset": first, "last_offset": last,
                "producer_id": producer_id, "reason": reason,
            }));
        }
        let whose = producer_id.map(|id| format!("the records of producer {id} at ")).unwrap_or_default();
        remark(&format!("missing: {topic}-{partition}: {whose}offsets {first} to {last}: {reason}"));
    }

    fn json(&self, row: &Value) {
        let mut out = self.out.borrow_mut();
        let written = out.json(row).and_then(|()| out.flush());
        out.close_on_error(written);
    }
}

impl Observer for Reporter<'_> {
    fn progress(&self, progress: &Progress) {
        if let Some(status) = &self.status {
            status.set_message(text(progress));
            return status.tick();
        }
        let is_json = self.out.borrow().is_json();
        let interval = if is_json { JSON_INTERVAL } else { TEXT_INTERVAL };
        let last = self.last_line.get();
        if !last.is_none_or(|(then, last)| is_due(&last, progress, then.elapsed(), interval)) {
            return;
        }
        self.last_line.set(Some((Instant::now(), *progress)));
        if !is_json {
            return remark(&text(progress));
        }
        self.json(&json!({
            "kind": "progress", "stage": name(progress.stage), "bytes": progress.bytes, "offsets_left": progress.offsets_left,
            "seconds_left": progress.time_left.map(|left| left.as_secs()),
            "seconds_unconfirmed": progress.unconfirmed.map(|time| time.as_secs()),
        }));
    }

    fn note(&self, note: &Note) {
        if !self.told.borrow_mut().insert(note.clone()) {
            return;
        }
        let Note { subject, problem, advice, .. } = note;
        let is_json = self.out.borrow().is_json();
        if is_json {
            self.json(&json!({"kind": "note", "subject": subject, "problem": problem, "advice": advice}));
        }
        let tell = || {
            if self.is_omission(note) {
                omissions::report(format!("{subject}: {problem}; {advice}"));
            } else if !is_json {
                remark(&format!("note: {subject}: {problem}"));
                remark(&format!("  {advice}"));
            }
        };
        match &self.status {
            Some(status) => status.suspend(tell),
            None => tell(),
        }
    }
}

/// A dry run has no estimate if the source does not tell the sizes of its logs.
fn known_bytes(bytes: u64, offsets: u64, is_dry_run: bool) -> Option<u64> {
    (!is_dry_run || bytes > 0 || offsets == 0).then_some(bytes)
}

fn is_due(last: &Progress, now: &Progress, elapsed: Duration, interval: Duration) -> bool {
    let has_caught_up = now.stage == Stage::Following && now.offsets_left == 0 && last.offsets_left > 0;
    now.stage != last.stage || elapsed >= if has_caught_up { CAUGHT_UP_INTERVAL } else { interval }
}

fn name(stage: Stage) -> &'static str {
    match stage {
        Stage::Verifying => "verifying",
        Stage::Copying => "copying",
        Stage::Following => "following",
        Stage::Waiting => "waiting",
        Stage::Comparing => "comparing",
    }
}

fn text(progress: &Progress) -> String {
    let (bytes, left) = (bytes_text(progress.bytes), progress.offsets_left);
    if let Some(time) = progress.unconfirmed {
        let time = duration_text(time.as_secs().max(1).saturating_mul(1000));
        return format!(
            "following: the lag has been unknown for {time}, since a cluster does not respond or a topic cannot be copied"
        );
    }
    let state = match progress.stage {
        Stage::Waiting => return "waiting for open transactions to end".to_owned(),
        Stage::Following => format!("lag {}, {bytes} copied", counted(left, "offset")),
        Stage::Verifying | Stage::Copying | Stage::Comparing => {
            format!("{bytes} done, {} left", counted(left, "offset"))
        }
    };
    let time = progress.time_left.filter(|_| left > 0).map(|time| time.as_secs().max(2).saturating_mul(1000));
    let time = time.map_or_else(String::new, |ms| format!(", about {} left", duration_text(ms)));
    format!("{}: {state}{time}", name(progress.stage))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(stage: Stage, offsets_left: u64) -> Progress {
        Progress {
            stage,
            bytes: 3 << 20,
            offsets_left,
            time_left: Some(Duration::from_secs(200)),
            unconfirmed: None,
        }
    }

    #[test]
    fn progress_shows_the_time_left_and_following_the_lag() {
        assert_eq!(text(&at(Stage::Copying, 7)), "copying: 3 MiB done, 7 offsets left, about 3m20s left");
        assert_eq!(text(&at(Stage::Following, 0)), "following: lag 0 offsets, 3 MiB copied");
        let unconfirmed = Progress { unconfirmed: Some(Duration::from_secs(25)), ..at(Stage::Following, 0) };
        assert!(text(&unconfirmed).contains("has been unknown for 25s"));
    }

    #[test]
    fn a_dry_run_without_sizes_does_not_say_0_bytes() {
        assert_eq!(known_bytes(0, 7, true), None);
        assert_eq!([known_bytes(9, 7, true), known_bytes(0, 0, true)], [Some(9), Some(0)]);
        assert_eq!(known_bytes(0, 7, false), Some(0), "a gap was copied");
    }

    #[test]
    fn a_line_is_due_for_a_new_stage_and_soon_after_catching_up() {
        let is_due = |last, now, seconds| is_due(&last, &now, Duration::from_secs(seconds), TEXT_INTERVAL);
        let following = |lag| at(Stage::Following, lag);
        assert!(is_due(at(Stage::Copying, 7), following(7), 0));
        assert!(is_due(following(7), following(0), 1) && !is_due(following(7), following(0), 0));
        assert!(is_due(following(0), following(0), 10) && !is_due(following(0), following(0), 9));
    }
}
