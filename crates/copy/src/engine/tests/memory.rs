//! Ends in memory, which check what the engine promises them.

mod mirrored;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use ottla_protocol::copies::Problem;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::records::Batches;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::logs::{MemoryLog, header};
use super::support::simulate;
use crate::decisions::Decisions;
use crate::ends::{Held, Sink, Source};
use crate::error::Error;
use crate::model::{
    Bounds, ByPartition, Catalog, Cut, MirrorRound, Partition, Position, Run, Setting, Tenure, Topic,
};
use crate::options::{Following, Mode, Options, Selection};
use crate::report::{Note, Observer, Progress, Summary};

pub(crate) type Logs = ByPartition<MemoryLog>;
type Step<'a> = Box<dyn FnMut(&mut Logs) + 'a>;

#[derive(Default)]
pub(super) struct MemorySource<'a> {
    pub logs: RefCell<Logs>,
    pub positions: RefCell<Vec<Position>>,
    pub cuts: Option<ByPartition<Cut>>,
    pub is_compacted: bool,
    /// How many batches a read returns besides the first.
    pub more_batches: usize,
    pub read_time: Duration,
    pub read_bytes: Cell<usize>,
    pub is_down: Cell<bool>,
    pub leader_epoch: Cell<i32>,
    /// Reads of this topic never return.
    pub hanging: Cell<&'static str>,
    /// Happens whenever a partition is looked at.
    pub step: RefCell<Option<Step<'a>>>,
}

fn outage() -> ottla_client_sdk::Error {
    let code = ErrorCode::LeaderNotAvailable;
    ottla_client_sdk::Error::Refused { what: "outage".to_owned(), code, message: None }
}

impl MemorySource<'_> {
    fn look<T>(&self, partition: Partition<'_>, at: impl FnOnce(&MemoryLog) -> T) -> Result<T, Error> {
        if self.is_down.get() {
            return Err(Error::Source(outage()));
        }
        let mut logs = self.logs.borrow_mut();
        if let Some(step) = self.step.borrow_mut().as_mut() {
            step(&mut logs);
        }
        let name = &partition.topic.name;
        Ok(at(&logs.get(name).ok_or_else(|| Error::Replaced(name.clone()))?[partition.index as usize]))
    }
}

#[async_trait(?Send)]
impl Source for MemorySource<'_> {
    async fn catalog(&self) -> Result<Catalog, Error> {
        let policy = if self.is_compacted { "compact" } else { "delete" };
        let settings = [("cleanup.policy", policy), ("delete.retention.ms", "86400000")]
            .map(|(name, value)| (name.to_owned(), Setting { value: value.to_owned(), is_own: true }));
        let topics = (self.logs.borrow().iter())
            .map(|(name, logs)| Topic {
                name: name.clone(),
                origin: name.clone(),
                partitions: logs.len() as i32,
                replication_factor: 1,
                is_below_default: false,
                settings: settings.clone().into(),
            })
            .collect();
        Ok(Catalog {
            topics,
            notes: vec![Note::new("user alice", "has a password", "")],
            ..Catalog::default()
        })
    }

    fn tenure(&self, _: Partition<'_>) -> Option<Tenure> {
        Some(Tenure { leader_epoch: self.leader_epoch.get(), connection: 0 })
    }

    async fn positions(&self, topics: &[Topic]) -> Result<(Vec<Position>, Vec<Note>), Error> {
        let mut positions = self.positions.borrow().clone();
        positions.retain(|position| topics.iter().any(|topic| topic.name == position.topic));
        Ok((positions, vec![Note::new("group hidden", "cannot be read", "")]))
    }

    async fn bounds(&self, topics: &[Topic]) -> Result<ByPartition<Bounds>, Error> {
        let of = |topic: &Topic| -> Result<Vec<Bounds>, Error> {
            topic.each_partition().map(|partition| self.look(partition, MemoryLog::bounds)).collect()
        };
        topics.iter().map(|topic| Ok((topic.name.clone(), of(topic)?))).collect()
    }

    fn cuts(&self) -> Option<ByPartition<Cut>> {
        self.cuts.clone()
    }

    async fn sizes(&self, _: &[Topic]) -> ByPartition<u64> {
        let size = |log: &MemoryLog| log.batches.values().map(|batch| batch.len() as u64).sum();
        self.logs
            .borrow()
            .iter()
            .map(|(name, logs)| (name.clone(), logs.iter().map(size).collect()))
            .collect()
    }

    async fn read(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        if partition.topic.name == self.hanging.get() {
            return std::future::pending().await;
        }
        if !self.read_time.is_zero() {
            simulate(self.read_time).await;
        }
        let run = self.look(partition, |log| log.read(from, until, 1 + self.more_batches))?;
        self.read_bytes.update(|sum| sum + run.batches.len());
        Ok(run)
    }
}

/// What a sink keeps from run to run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub logs: Logs,
    pub cuts: ByPartition<Cut>,
    pub opened: ByPartition<Cut>,
    pub written: BTreeSet<String>,
    pub epochs: BTreeMap<String, i32>,
    pub holders: BTreeMap<String, i64>,
    pub positions: BTreeMap<(String, String, i32), i64>,
    pub committed_count: usize,
    pub round: Option<MirrorRound>,
    pub seen_ms: i64,
    pub is_promoted: bool,
    pub missed_tombstones: BTreeSet<String>,
    pub problems: BTreeMap<String, Vec<Problem>>,
    pub decisions: Decisions,
    /// What the comparison of access control finds.
    pub differences: Vec<Note>,
    pub is_access_down: bool,
}

pub(crate) struct MemorySink<'a, const IS_CONTINUED: bool = false> {
    stored: &'a RefCell<Stored>,
    claims: RefCell<BTreeMap<String, i32>>,
    /// Negative, unless it serves a mirror.
    holder: Cell<i64>,
    /// It fails once, after so many steps: one before and one after each change.
    pub steps_left: Cell<Option<usize>>,
}

impl<'a, const IS_CONTINUED: bool> MemorySink<'a, IS_CONTINUED> {
    pub(crate) fn new(stored: &'a RefCell<Stored>) -> Self {
        Self { stored, claims: RefCell::default(), holder: Cell::new(-1), steps_left: Cell::new(None) }
    }

    fn step(&self) -> Result<(), Error> {
        let left = self.steps_left.get();
        self.steps_left.set(left.and_then(|left| left.checked_sub(1)));
        if left == Some(0) { Err(Error::Target(outage())) } else { Ok(()) }
    }

    fn change(&self, change: impl FnOnce(&mut Stored)) -> Result<(), Error> {
        self.step()?;
        change(&mut self.stored.borrow_mut());
        self.step()
    }

    fn is_taken(&self, name: &str) -> bool {
        let stored = self.stored.borrow();
        stored.opened.contains_key(name) || stored.epochs[name] != self.claims.borrow()[name]
    }
}

#[async_trait(?Send)]
impl<const IS_CONTINUED: bool> Sink for MemorySink<'_, IS_CONTINUED> {
    fn is_continued(&self) -> bool {
        IS_CONTINUED
    }

    async fn inspect(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error> {
        self.step()?;
        let stored = self.stored.borrow();
        let held = catalog.topics.iter().map(|Topic { name, partitions, .. }| {
            let mut bounds: Vec<Bounds> =
                stored.logs.get(name).into_iter().flatten().map(MemoryLog::bounds).collect();
            bounds.resize(*partitions as usize, Bounds::default());
            match (stored.opened.get(name), stored.cuts.get(name)) {
                _ if IS_CONTINUED => Held::Part(bounds),
                (Some(cuts), _) => Held::Opened {
                    starts: bounds.iter().map(|bounds| bounds.start).collect(),
                    ends: cuts.iter().map(Cut::tail_end).collect(),
                    is_written: stored.written.contains(name),
                },
                (None, Some(cuts)) => Held::Cut(bounds, cuts.clone()),
                (None, None) => Held::Part(bounds),
            }
        });
        Ok((held.collect(), Vec::new()))
    }

    async fn prepare(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error> {
        self.change(|stored| {
            for Topic { name, partitions, .. } in &catalog.topics {
                if IS_CONTINUED || !stored.opened.contains_key(name) {
                    stored
                        .logs
                        .entry(name.clone())
                        .or_default()
                        .resize(*partitions as usize, MemoryLog::default());
                    self.claims.borrow_mut().entry(name.clone()).or_insert_with(|| {
                        stored.holders.insert(name.clone(), self.holder.get());
                        *stored.epochs.entry(name.clone()).and_modify(|epoch| *epoch += 1).or_insert(1)
                    });
                }
            }
        })?;
        self.inspect(catalog).await
    }

    fn rewind(&self, partition: Partition<'_>) {
        self.stored.borrow_mut().logs.get_mut(&partition.topic.name).unwrap()[partition.index as usize] =
            MemoryLog::default();
    }

    async fn taken(&self) -> Result<Vec<String>, Error> {
        Ok(self.claims.borrow().keys().filter(|name| self.is_taken(name)).cloned().collect())
    }

    fn round_ms(&self, _: &Topic) -> Option<i64> {
        self.stored.borrow().round.as_ref().map(|round| round.time_ms)
    }

    async fn keep_round(&self, round: &MirrorRound) -> Result<(), Error> {
        self.change(|stored| stored.round = Some(round.clone()))
    }

    async fn keep_missed_tombstones(&self, topic: &Topic) -> Result<(), Error> {
        self.change(|stored| stored.missed_tombstones.extend([topic.name.clone()]))
    }

    async fn write(
        &self,
        partition: Partition<'_>,
        from: i64,
        mut runs: mpsc::Receiver<Run>,
    ) -> Result<(), Error> {
        let (name, mut end) = (&partition.topic.name, from);
        while let Some(run) = runs.recv().await {
            if !IS_CONTINUED && self.is_taken(name) {
                return Err(Error::TakenOver(name.clone()));
            }
            self.change(|stored| {
                let log = &mut stored.logs.get_mut(name).unwrap()[partition.index as usize];
                assert_eq!(log.end, end);
                let mut position = 0;
                for batch in Batches::new(&run.batches).verifying() {
                    let size = batch.unwrap().header().size_bytes();
                    let bytes = run.batches.slice(position..position + size);
                    let header = header(&bytes);
                    assert!(header.base_offset.0 >= log.end, "{header:?} overlaps {}", log.end);
                    (log.end, position) = (header.next_offset().0, position + size);
                    log.batches.insert(header.base_offset.0, bytes);
                }
                assert!(log.end <= run.next && run.log_start <= run.next, "{run:?}");
                (log.end, end) = (run.next, run.next);
                log.trim(run.log_start);
            })?;
        }
        Ok(())
    }

    async fn read_back(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        self.step()?;
        Ok(partition.of(&self.stored.borrow().logs).read(from, until, 3))
    }

    async fn commit(&self, positions: &[Position], _: bool) -> Result<Vec<Note>, Error> {
        self.change(|stored| {
            for Position { group, topic, partition, offset, .. } in positions {
                assert!(
                    *offset <= stored.logs[topic][*partition as usize].end,
                    "a position beyond the records"
                );
                stored.positions.insert((group.clone(), topic.clone(), *partition), *offset);
                stored.committed_count += 1;
            }
        })?;
        Ok(Vec::new())
    }

    async fn keep_cuts(&self, cuts: &ByPartition<Cut>) -> Result<(), Error> {
        self.change(|stored| stored.cuts.extend(cuts.clone()))
    }

    async fn finish(&self, cuts: &ByPartition<Cut>) -> Result<(), Error> {
        self.change(|stored| {
            for (name, cuts) in cuts {
                assert_eq!(stored.logs[name].len(), cuts.len());
                for (log, cut) in stored.logs[name].iter().zip(cuts) {
                    assert_eq!(log.end, cut.tail_end());
                    assert!(IS_CONTINUED || log.bounds().stable == log.end, "an open transaction in {name}");
                }
            }
            stored.opened.extend(cuts.clone());
        })
    }
}

#[derive(Default)]
pub(crate) struct Heard {
    pub progress: RefCell<Vec<(Instant, Progress)>>,
    pub notes: RefCell<Vec<Note>>,
}

impl Observer for Heard {
    fn progress(&self, progress: &Progress) {
        self.progress.borrow_mut().push((Instant::now(), *progress));
    }

    fn note(&self, note: &Note) {
        self.notes.borrow_mut().push(note.clone());
    }
}

pub(crate) fn options() -> Options {
    Options {
        selection: Selection::default(),
        is_dry_run: false,
        bytes_per_second: None,
        wait_max: Duration::from_secs(60),
        is_quick: false,
    }
}

pub(super) fn position(topic: &str, partition: i32, offset: i64) -> Position {
    let (group, topic) = ("billing".to_owned(), topic.to_owned());
    Position { group, is_share: false, topic, partition, offset, metadata: String::new() }
}

pub(super) async fn run<const IS_CONTINUED: bool>(
    source: &MemorySource<'_>,
    sink: &MemorySink<'_, IS_CONTINUED>,
    mode: Mode,
    options: &Options,
    heard: &Heard,
) -> Result<Summary, Error> {
    let run = async {
        match mode {
            Mode::Follow => {
                let following = Following { takes_over: true, ..Following::default() };
                Box::pin(crate::engine::mirror::run(source, sink, following, options, heard)).await
            }
            Mode::Once | Mode::Whole | Mode::Finish => {
                crate::engine::run(source, sink, mode, options, heard).await
            }
        }
    };
    timeout(Duration::from_secs(600), run).await.expect("the run ends")
}
