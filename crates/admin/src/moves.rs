//! Carries out moves of partitions: a few at a time, throttled, until they are done.
//! It keeps nothing outside of the cluster, so it may be ended at any point and run again from anywhere.

pub mod directories;
pub mod obstacles;
pub mod plan_file;
mod progress;
pub mod selection;
pub mod throttles;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Admin, Election, Error, ErrorCode, Partition, Reassignment, Topic, TopicPartition};
use serde::Serialize;

use self::directories::Directories;
use self::progress::Progress;
pub use self::progress::Report;
use self::throttles::Throttles;
use crate::error::is_unreachable;
use crate::units;

/// How many partitions are copied at a time by default. They share the throttle, which has to exceed what is written to
/// all of them.
pub const PARALLEL: u16 = 20;
/// Moves that copy nothing end at once. This many are in progress at most, which limits the size of requests.
const RUNNING_MAX: usize = 1000;
/// How many topics or brokers are asked about at a time.
const REQUESTS_MAX: usize = 16;
/// How often running moves are checked for obstacles.
const OBSTACLES_CHECK: Duration = Duration::from_secs(3);
/// The pause between two looks at the cluster doubles while no move ends.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A broker's metadata may lag behind the controller. A move that is neither in progress nor done for this long was
/// cancelled.
const MISSING_MAX: Duration = Duration::from_secs(10);

/// In place of a log directory: the broker chooses.
const ANY_DIRECTORY: &str = "any";

/// A partition to move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    /// Empty, or a path or "any" for each of `to`, as in Kafka's JSON.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub log_dirs: Vec<String>,
}

impl Move {
    pub fn new(place: &TopicPartition, from: Vec<i32>, to: Vec<i32>) -> Move {
        Move { topic: place.topic.to_string(), partition: place.partition, from, to, log_dirs: Vec::new() }
    }

    pub fn in_progress(one: &Reassignment) -> Move {
        let without = |gone: &[i32]| one.replicas.iter().filter(|id| !gone.contains(id)).copied().collect();
        Move::new(&one.place, without(&one.adding), without(&one.removing))
    }

    pub fn place(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.partition)
    }

    pub fn changes_anything(&self) -> bool {
        self.from != self.to || !self.log_dirs.is_empty()
    }

    /// The brokers that get a copy.
    pub fn adding(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// The brokers whose directory is named, with its path.
    pub fn directories(&self) -> impl Iterator<Item = (i32, &str)> {
        let all = self.to.iter().copied().zip(self.log_dirs.iter().map(String::as_str));
        all.filter(|(_, path)| *path != ANY_DIRECTORY)
    }

    /// Does nothing for a broker that will have no replica.
    pub fn set_directory(&mut self, broker: i32, path: &str) {
        if let Some(at) = self.to.iter().position(|id| *id == broker) {
            self.log_dirs.resize(self.to.len(), ANY_DIRECTORY.to_owned());
            path.clone_into(&mut self.log_dirs[at]);
        }
    }

    /// Whether the partition has got more replicas since this was planned, which this would take away again.
    fn is_outgrown_by(&self, partition: &Partition) -> bool {
        self.from != self.to && partition.replicas.len() > self.from.len().max(self.to.len())
    }

    fn copies(&self) -> bool {
        self.adding().next().is_some() || !self.log_dirs.is_empty()
    }
}

/// The reassignments in progress.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn in_progress(admin: &Admin) -> Result<BTreeMap<TopicPartition, Move>, Error> {
    let all = admin.list_reassignments().await?;
    Ok(all.iter().map(|one| (one.place.clone(), Move::in_progress(one))).collect_map())
}

/// Bytes per second; `None` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throttle(pub Option<i64>);

/// Parses `10MiB`, `10MiB/s` or `off`.
///
/// # Errors
/// A text that lists the valid forms.
pub fn parse_throttle(text: &str) -> Result<Throttle, String> {
    if text == "off" {
        return Ok(Throttle(None));
    }
    let size = units::per_second(text);
    match units::parse_bytes(size).map(i64::try_from) {
        Ok(Ok(rate @ 1..)) => Ok(Throttle(Some(rate))),
        _ => {
            let example = units::likely_size(size).unwrap_or_else(|| "500KiB or 10MiB".to_owned());
            Err(format!("{text:?} is not a rate: specify bytes per second, for example {example}, or off"))
        }
    }
}

/// How moves are carried out.
#[derive(Clone, Copy)]
pub struct Options {
    pub throttle: Throttle,
    /// How many partitions are copied at a time.
    pub parallel: u16,
    /// Whether the first replica of each partition is made its leader.
    pub elects: bool,
    /// The least time between two reports of progress.
    pub report_every: Duration,
}

/// What the user should learn while moves are carried out.
pub enum Event {
    /// Throttles are about to be set. They stay if the run is dropped, until another removes them.
    Throttling,
    Remark(String),
    Progress(Report),
    /// All have arrived.
    Done(Report),
}

pub type Observer<'a> = &'a (dyn Fn(Event) + Sync);

/// Carries out moves, of which some may be in progress or done, and removes the throttles that are no longer needed. It may be dropped
/// at any point. If a move was cancelled, changed or given up meanwhile, no more are begun, and its partition is returned.
///
/// # Errors
/// Errors that the cluster returns. The moves that have begun go on.
pub fn carry_out<'a>(
    admin: &'a Admin,
    moves: Vec<Move>,
    options: Options,
    observer: Observer<'a>,
) -> LocalBoxFuture<'a, Result<Option<TopicPartition>, Error>> {
    Box::pin(async move {
        let mut throttles = Throttles::new(admin, options.throttle, observer);
        let outcome = match Run::new(admin, moves, options, &mut throttles, observer).await {
            Ok(run) => run.finish().await,
            Err(error) => Err(error),
        };
        let is_cut_off = outcome.as_ref().is_err_and(is_unreachable);
        let released = if is_cut_off { Ok(()) } else { throttles.release().await };
        outcome.and_then(|cancelled| released.map(|()| cancelled))
    })
}

/// A move that has begun.
struct Running {
    one: Move,
    /// The brokers that have accepted the directory named for them.
    accepted: BTreeSet<i32>,
    missing_since: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Done,
    InProgress,
    /// Neither of these.
    Missing,
}

struct Run<'a, 'o> {
    admin: &'a Admin,
    options: Options,
    throttles: &'a mut Throttles<'o>,
    observer: Observer<'o>,
    waiting: VecDeque<Move>,
    running: Vec<Running>,
    progress: Progress,
}

impl<'a, 'o> Run<'a, 'o> {
    async fn new(
        admin: &'a Admin,
        moves: Vec<Move>,
        options: Options,
        throttles: &'a mut Throttles<'o>,
        observer: Observer<'o>,
    ) -> Result<Run<'a, 'o>, Error> {
        let ongoing = in_progress(admin).await?;
        let (mut begun, mut retargeted, mut waiting) = (Vec::new(), Vec::new(), VecDeque::new());
        for mut one in moves {
            let Some(known) = ongoing.get(&one.place()) else {
                waiting.push_back(one);
                continue;
            };
            one.from.clone_from(&known.from);
            if one.to != known.to {
                retargeted.push((one.place(), one.to.clone()));
            }
            begun.push(one);
        }
        if options.throttle.0.is_some() && begun.iter().chain(&waiting).any(Move::copies) {
            throttles.tidy().await?;
            observer(Event::Throttling);
        }
        let progress = Progress::new(begun.iter().chain(&waiting), options.report_every);
        let mut run = Run { admin, options, throttles, observer, waiting, running: Vec::new(), progress };
        run.begin(begun, &retargeted).await?;
        Ok(run)
    }

    /// Returns the partition whose move has vanished or is out of date, if there is one.
    async fn finish(mut self) -> Result<Option<TopicPartition>, Error> {
        let mut pause = PAUSE_MIN;
        let (mut checked, mut known_obstacles) = (Instant::now(), BTreeMap::new());
        self.report().await;
        while !(self.waiting.is_empty() && self.running.is_empty()) {
            let missing = self.running.iter().filter_map(|it| Some((it.missing_since?, &it.one)));
            match missing.min_by_key(|(since, _)| *since) {
                Some((since, one)) if since.elapsed() >= MISSING_MAX => return Ok(Some(one.place())),
                Some(_) => {}
                None => {
                    if let Some(outgrown) = self.begin_more().await? {
                        return Ok(Some(outgrown));
                    }
                }
            }
            tokio::time::sleep(pause).await;
            pause = if self.end_some().await? { PAUSE_MIN } else { (2 * pause).min(PAUSE_MAX) };
            self.report().await;
            if checked.elapsed() >= OBSTACLES_CHECK {
                known_obstacles = self.report_obstacles(&known_obstacles).await;
                checked = Instant::now();
            }
        }
        self.progress.end(self.observer);
        Ok(None)
    }

    async fn report(&mut self) {
        let left = self.running.iter().map(|it| &it.one).chain(&self.waiting);
        self.progress.update(self.admin, left, self.observer).await;
    }

    /// Reports those that are not `known` yet, and returns all.
    async fn report_obstacles(&self, known: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let running: Vec<&Move> = self.running.iter().map(|it| &it.one).collect();
        let found = obstacles::find(self.admin, &running).await;
        for (_, sentence) in found.iter().filter(|(reason, _)| !known.contains_key(*reason)) {
            (self.observer)(Event::Remark(sentence.clone()));
        }
        found
    }

    /// A move may have waited for hours. If one is out of date, this begins none and returns its partition.
    async fn begin_more(&mut self) -> Result<Option<TopicPartition>, Error> {
        let mut copying = self.running.iter().filter(|it| it.one.copies()).count();
        let mut batch = Vec::new();
        while self.running.len() + batch.len() < RUNNING_MAX
            && let Some(one) =
                self.waiting.pop_front_if(|one| !one.copies() || copying < self.options.parallel.into())
        {
            copying += usize::from(one.copies());
            batch.push(one);
        }
        let topics = describe_topics(self.admin, batch.iter().map(|one| one.topic.as_str())).await?;
        for one in &batch {
            let partition = topics.get(&one.topic).and_then(|topic| topic.partition(one.partition));
            if partition.is_some_and(|partition| one.is_outgrown_by(partition)) {
                return Ok(Some(one.place()));
            }
        }
        let targets = batch.iter().filter(|one| one.from != one.to).map(|one| (one.place(), one.to.clone()));
        let targets: Vec<_> = targets.collect();
        self.begin(batch, &targets).await.map(|()| None)
    }

    async fn begin(&mut self, batch: Vec<Move>, targets: &[(TopicPartition, Vec<i32>)]) -> Result<(), Error> {
        self.throttles.add(&batch).await?;
        self.running.extend(batch.into_iter().map(|one| Running {
            one,
            accepted: BTreeSet::new(),
            missing_since: None,
        }));
        // Before the reassignment, so that a new replica is created in the right directory.
        self.ask_for_directories().await?;
        if !targets.is_empty() {
            unless_deleted(self.admin.reassign_partitions(targets).await)?;
        }
        Ok(())
    }

    /// A broker accepts a directory only once it has the replica.
    async fn ask_for_directories(&mut self) -> Result<(), Error> {
        let mut by_broker: BTreeMap<i32, Vec<(TopicPartition, String)>> = BTreeMap::new();
        for Running { one, accepted, .. } in &self.running {
            for (broker, path) in one.directories().filter(|(broker, _)| !accepted.contains(broker)) {
                by_broker.entry(broker).or_default().push((one.place(), path.to_owned()));
            }
        }
        for (broker, moves) in by_broker {
            let mut answers = self.admin.move_to_log_directories(broker, &moves).await?;
            for running in &mut self.running {
                match answers.remove(&running.one.place()) {
                    Some(Ok(())) => _ = running.accepted.insert(broker),
                    Some(Err(error)) if error.code() != Some(ErrorCode::ReplicaNotAvailable) => {
                        unless_deleted::<()>(Err(error))?;
                    }
                    Some(Err(_)) | None => {}
                }
            }
        }
        Ok(())
    }

    /// Looks at the moves that have begun, and completes those that have arrived. Returns whether there were any.
    async fn end_some(&mut self) -> Result<bool, Error> {
        self.ask_for_directories().await?;
        let ongoing = in_progress(self.admin).await?;
        let topics = describe_topics(self.admin, self.running.iter().map(|it| it.one.topic.as_str())).await?;
        let has_directories = self.running.iter().any(|it| !it.one.log_dirs.is_empty());
        let directories =
            if has_directories { Directories::ask(self.admin).await? } else { Directories::default() };
        let (mut done, mut misled) = (Vec::new(), Vec::new());
        for mut running in std::mem::take(&mut self.running) {
            let one = &running.one;
            let partition = topics.get(&one.topic).and_then(|topic| topic.partition(one.partition));
            match state(one, ongoing.get(&one.place()), partition, &directories) {
                State::Done => {
                    if self.options.elects && partition.is_some_and(|it| it.leader.as_ref() != one.to.first())
                    {
                        misled.push(one.place());
                    }
                    done.push(running.one);
                    continue;
                }
                State::InProgress => running.missing_since = None,
                State::Missing => _ = running.missing_since.get_or_insert_with(Instant::now),
            }
            self.running.push(running);
        }
        if !misled.is_empty() {
            for outcome in self.admin.elect_leaders(Election::Preferred, Some(&misled)).await?.into_values() {
                // The replicas are where they belong, and the preferred one leads once it is in sync.
                if let Err(error) = unless_deleted(outcome) {
                    (self.observer)(Event::Remark(error.to_string()));
                }
            }
        }
        self.throttles.remove(&done).await?;
        self.progress.count(&done);
        Ok(!done.is_empty())
    }
}

fn state(
    one: &Move,
    ongoing: Option<&Move>,
    partition: Option<&Partition>,
    directories: &Directories,
) -> State {
    // Its topic was deleted.
    let Some(partition) = partition else { return State::Done };
    if let Some(ongoing) = ongoing {
        return if ongoing.to == one.to { State::InProgress } else { State::Missing };
    }
    if partition.replicas != one.to {
        return State::Missing;
    }
    let place = one.place();
    let of_directory = |(broker, path): (i32, &str)| match directories.future(&place, broker) {
        Some(future) if future.path == path => State::InProgress,
        Some(_) => State::Missing,
        None => match directories.replica(&place, broker) {
            Some(replica) if replica.path == path => State::Done,
            // Ottla gives a replica its directory with the first record, and remembers the one that was named.
            None if partition.in_sync_replicas.contains(&broker) => State::Done,
            _ => State::Missing,
        },
    };
    one.directories().map(of_directory).max().unwrap_or(State::Done)
}

/// Those of these topics that exist.
async fn describe_topics(
    admin: &Admin,
    names: impl Iterator<Item = &str>,
) -> Result<BTreeMap<String, Topic>, Error> {
    let names: BTreeSet<&str> = names.collect();
    let topics = for_all(names, async |name| unless_deleted(admin.describe_topic(name).await)).await?;
    Ok(topics.into_iter().flatten().map(|topic| (topic.name.to_string(), topic)).collect())
}

/// Makes a request for each item, several at a time.
async fn for_all<T, R>(
    items: impl IntoIterator<Item = T>,
    ask: impl AsyncFn(T) -> Result<R, Error>,
) -> Result<Vec<R>, Error> {
    stream::iter(items).map(|item| ask(item)).buffered(REQUESTS_MAX).try_collect().await
}

/// Topics may be deleted at any time; their moves have ended then.
fn unless_deleted<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
        answer => answer.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttle_is_a_rate_above_zero_or_off() {
        let rates = ["10MiB", "1KiB/s", "500", "off"].map(|text| parse_throttle(text).unwrap().0);
        assert_eq!(rates, [Some(10 << 20), Some(1024), Some(500), None]);
        for text in ["0", "", "-1", "10MB", "9223372036854775808"] {
            assert!(parse_throttle(text).unwrap_err().contains("specify bytes per second"), "{text}");
        }
    }

    #[test]
    fn a_move_takes_away_only_as_many_replicas_as_was_planned() {
        let mut partition = Partition::default();
        partition.replicas = vec![1, 2, 3];
        let is_outgrown = |from: &[i32], to: &[i32]| {
            Move::new(&TopicPartition::new("t", 0), from.to_vec(), to.to_vec()).is_outgrown_by(&partition)
        };
        assert!(is_outgrown(&[1, 2], &[1, 4]) && is_outgrown(&[1, 2], &[2, 1]));
        assert!(!is_outgrown(&[1, 2, 3], &[4]) && !is_outgrown(&[1, 2], &[1, 2, 4]));
        assert!(!is_outgrown(&[1, 2], &[1, 2]), "it is not reassigned");
    }

    #[test]
    fn a_move_is_done_only_when_its_target_is_reached() {
        let to = |to: &[i32]| Move::new(&TopicPartition::new("t", 0), vec![1, 2], to.to_vec());
        let cases = [
            (Some(to(&[3, 2])), Some(vec![3, 2, 1]), State::InProgress),
            (None, Some(vec![3, 2]), State::Done),
            (None, None, State::Done),
            (None, Some(vec![1, 2]), State::Missing),
            (None, Some(vec![2, 3]), State::Missing),
            (Some(to(&[4, 2])), Some(vec![4, 2, 1]), State::Missing),
        ];
        for (ongoing, replicas, expected) in cases {
            let partition = replicas.clone().map(|replicas| {
                let mut partition = Partition::default();
                partition.replicas = replicas;
                partition
            });
            let found = state(&to(&[3, 2]), ongoing.as_ref(), partition.as_ref(), &Directories::default());
            assert!(found == expected, "{ongoing:?} {replicas:?}");
        }
    }
}
