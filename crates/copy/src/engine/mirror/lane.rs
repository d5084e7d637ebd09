//! What the mirror knows of one partition on both sides.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ottla_protocol::copies::{Problem, ProblemKind};
use tokio::time::Instant;

use super::Tick;
use super::ends::Sight;
use super::rounds::Awaited;
use crate::engine::ledger::Log;
use crate::engine::meter::Work;
use crate::model::{Tenure, Topic, now_ms};

/// A shorter outage, such as a change of leader, is not reported.
const OUTAGE_MIN: Duration = Duration::from_secs(3);
/// For how long missed records are reported.
const MISSED_MS_MAX: i64 = 86_400_000;
/// With a higher lag, a partition has a backlog.
const FRESH_OFFSETS_MAX: u64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Source,
    Standby,
}

/// The problems of a copy's partitions. They outlast a restart, since the evidence may be deleted by then.
#[derive(Default)]
pub(super) struct Findings(RefCell<BTreeMap<(ProblemKind, i32), Problem>>);

impl Findings {
    pub(super) fn of<'a>(stored: impl Iterator<Item = &'a Problem>) -> Self {
        let mut all = BTreeMap::new();
        let of_partitions = stored.filter(|it| it.group.is_none());
        all.extend(of_partitions.filter_map(|it| Some(((it.kind, it.partition?), it.clone()))));
        Self(RefCell::new(all))
    }

    /// Of the offline partitions, only the first.
    pub(super) fn current(&self) -> Vec<Problem> {
        let mut all = self.0.borrow_mut();
        all.retain(|_, it| {
            it.kind != ProblemKind::Missed || now_ms().saturating_sub(it.since_ms) < MISSED_MS_MAX
        });
        let mut problems: Vec<Problem> = all.values().cloned().collect();
        problems.dedup_by(|a, b| a.kind == ProblemKind::Offline && b.kind == ProblemKind::Offline);
        problems
    }
}

pub(super) struct Lane {
    pub topic: RefCell<Rc<Topic>>,
    pub index: i32,
    /// Only valid while the lane is verified.
    pub log: Log,
    /// For each side: when it was last asked, and what it has answered.
    sights: [Cell<(Tick, Option<Sight>)>; 2],
    /// The source had no more than its last answer says at this time.
    pub sighted_ms: Cell<i64>,
    /// The tenures on both sides in which the source was found to continue the copy.
    pub verified: Cell<Option<[Tenure; 2]>>,
    /// Whether the copy has ever had all records, so that a higher start of the source's log means missed records.
    pub has_caught_up: Cell<bool>,
    /// Since when the source has ended before the copy.
    pub shorter_since: Cell<Option<Instant>>,
    failing_since: Cell<Option<Instant>>,
    /// Attempts in a row that have failed.
    pub failures: Cell<u32>,
    pub retry_at: Cell<Instant>,
    /// Whether it is queued or being served.
    pub is_busy: Cell<bool>,
    /// Whether its last turn was too short.
    pub is_unfinished: Cell<bool>,
    pub is_stopped: Cell<bool>,
    /// What the round with this tick waits for.
    pub awaited: Cell<Option<(Tick, Awaited)>>,
    findings: Rc<Findings>,
}

impl Lane {
    pub(super) fn new(topic: Rc<Topic>, index: i32, findings: Rc<Findings>, round_ms: Option<i64>) -> Self {
        let log = Log::default();
        log.complete_ms.set(round_ms);
        Self {
            topic: RefCell::new(topic),
            index,
            log,
            sights: Default::default(),
            sighted_ms: Cell::new(0),
            verified: Cell::new(None),
            has_caught_up: Cell::new(round_ms.is_some()),
            shorter_since: Cell::new(None),
            failing_since: Cell::new(None),
            failures: Cell::new(0),
            retry_at: Cell::new(Instant::now()),
            is_busy: Cell::new(false),
            is_unfinished: Cell::new(false),
            is_stopped: Cell::new(false),
            awaited: Cell::new(None),
            findings,
        }
    }

    pub(super) fn topic(&self) -> Rc<Topic> {
        self.topic.borrow().clone()
    }

    pub(super) fn sight(&self, side: Side) -> Option<Sight> {
        self.sights[side as usize].get().1
    }

    /// The source's answer, if it was asked after `tick`.
    pub(super) fn sight_after(&self, tick: Tick) -> Option<Sight> {
        let (asked, sight) = self.sights[Side::Source as usize].get();
        sight.filter(|_| asked > tick)
    }

    /// `None` unless both sides answer, and the lane is in use.
    pub(super) fn sights(&self) -> Option<[Sight; 2]> {
        (!self.is_stopped.get()).then_some([self.sight(Side::Source)?, self.sight(Side::Standby)?])
    }

    pub(super) fn see(&self, side: Side, asked: Tick, answer: Result<Sight, String>) {
        let known = &self.sights[side as usize];
        // A former leader may answer after its successor.
        if known.get().0 > asked {
            return;
        }
        known.set((asked, answer.as_ref().ok().copied()));
        if let Err(why) = answer {
            let side = if side == Side::Source { "source" } else { "standby" };
            self.fail(&format!("is unavailable on the {side}: {why}"));
        }
    }

    pub(super) fn is_verified(&self) -> bool {
        self.sights().is_some_and(|sights| {
            self.verified.get() == Some(sights.map(|it| it.tenure))
                && sights[0].bounds.end >= self.log.end.get()
        })
    }

    /// What the copy lacks, as far as both sides tell.
    pub(super) fn lag(&self) -> Work {
        let Some([source, copy]) = self.sights() else { return Work::default() };
        let end = if self.is_verified() { self.log.end.get() } else { copy.bounds.end };
        self.log.work(end.max(source.bounds.start), source.bounds.end)
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.is_unfinished.get() || self.lag().offsets > FRESH_OFFSETS_MAX
    }

    /// Remembers that the copy has all that the source had at this time.
    pub(super) fn date(&self, time_ms: i64) {
        self.has_caught_up.set(true);
        self.log.complete_ms.update(|known| known.max(Some(time_ms)));
    }

    /// `what` follows the partition's name.
    pub(super) fn fail(&self, what: &str) {
        self.verified.set(None);
        let since = self.failing_since.get().unwrap_or_else(Instant::now);
        self.failing_since.set(Some(since));
        if since.elapsed() >= OUTAGE_MIN {
            self.find(ProblemKind::Offline, what);
        }
    }

    /// Both sides have served a whole turn.
    pub(super) fn recover(&self) {
        self.failing_since.set(None);
        self.clear(ProblemKind::Offline);
    }

    /// Records a problem, unless one of this kind is known.
    pub(super) fn find(&self, kind: ProblemKind, what: &str) {
        self.findings.0.borrow_mut().entry((kind, self.index)).or_insert_with(|| Problem {
            partition: Some(self.index),
            ..Problem::new(&self.topic().name, kind, &format!("partition {} {what}", self.index), now_ms())
        });
    }

    pub(super) fn found_ms(&self, kind: ProblemKind) -> Option<i64> {
        self.findings.0.borrow().get(&(kind, self.index)).map(|problem| problem.since_ms)
    }

    pub(super) fn clear(&self, kind: ProblemKind) {
        self.findings.0.borrow_mut().remove(&(kind, self.index));
    }
}
