//! Runs the rounds of upkeep (`ottla_drivers::tiering`) for this broker's tiered replicas. One task looks at all of them in each interval,
//! and at single ones when they ask for it or a round has ended. A look sends no request, so that idle partitions cost nothing.
//!
//! Due rounds wait in [`Lane`]s. A replica that waits for its upload may wait in another lane, too, for a round that uploads nothing:
//! retention and confirmations go on while the uploads of others hang.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Weak};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::metrics::tiering::Backlog;
use ottla_cluster::replica::Following;
use ottla_drivers::tiering::{Host as _, Job, Look, Permit, Upkeep, UpkeepError, UpkeepOutcome};
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_transport::server::LogGate;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::backoff::Backoff;
use super::host::BrokerHost;
use super::{Key, TieredTopic};
use crate::partitions::maintenance;

/// Lines about single replicas, within a pause of the [`LogGate`]. A bucket that is down fails all of them.
const LINES_MAX: u32 = 10;
const LANES: usize = 4;

type Ended = Result<(Id, (Upkeep, Result<UpkeepOutcome, UpkeepError>)), JoinError>;

/// A round does all that one of an earlier lane does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    /// Needs only the disk and the controller.
    Local,
    /// Reads, lists and deletes in the bucket, and writes manifests.
    Short,
    /// Reads whole objects before their segments are deleted.
    Verify,
    Upload,
}

impl Lane {
    const LAST_FIRST: [Self; LANES] = [Self::Upload, Self::Verify, Self::Short, Self::Local];

    fn running_max(self) -> usize {
        match self {
            // Their changes share a request to the controller.
            Self::Local => 256,
            Self::Short => 16,
            // Each of these holds an object in memory. Followers verify too, so there is more to read than to upload.
            Self::Verify => 8,
            Self::Upload => 4,
        }
    }
}

#[derive(Default)]
struct Queue {
    /// Only those count whose slots say so.
    waiting: VecDeque<Key>,
    running: usize,
}

/// What a round relies on. It is aborted when they change: it might hang, and must not expire records by old settings.
#[derive(PartialEq)]
struct Terms {
    topic: TieredTopic,
    following: Option<Following>,
}

/// Failures in a row.
#[derive(Clone, Copy)]
struct Fault {
    /// The last lane that has failed. A success in an earlier one proves nothing.
    lane: Lane,
    backoff: Backoff,
    is_logged: bool,
    /// Whether the last failure was caused by the files of another copy of the cluster.
    is_conflict: bool,
}

/// What is known of one replica. An idle one has none.
struct Slot {
    partition: Weak<Partition>,
    terms: Terms,
    /// A blank one while a round has it.
    upkeep: Upkeep,
    running: Option<AbortHandle>,
    /// Whether it has asked for a look during its round.
    has_asked: bool,
    /// By lane.
    is_waiting: [bool; LANES],
    fault: Option<Fault>,
    /// Its share in the metrics.
    backlog: Backlog,
}

impl Slot {
    fn new(partition: &Arc<Partition>, terms: Terms) -> Self {
        Self {
            partition: Arc::downgrade(partition),
            terms,
            upkeep: Upkeep::default(),
            running: None,
            has_asked: false,
            is_waiting: [false; LANES],
            fault: None,
            backlog: Backlog::default(),
        }
    }

    fn abort(&mut self) {
        if let Some(round) = self.running.take() {
            round.abort();
        }
    }

    fn is_idle(&self) -> bool {
        self.running.is_none()
            && self.is_waiting == [false; LANES]
            && self.fault.is_none()
            && self.backlog == Backlog::default()
            && self.upkeep.is_blank()
    }

    /// What is to do, and what besides uploads.
    fn look(
        &self,
        job: &Job,
        permit: Permit,
        expiry_ms: Option<i64>,
    ) -> Result<(Look, Look), PartitionError> {
        let all = self.upkeep.look(job, permit, now_ms(), expiry_ms)?;
        let rest = if all.uploads {
            self.upkeep.look(&without_uploads(job), permit, now_ms(), expiry_ms)?
        } else {
            all
        };
        Ok((all, rest))
    }
}

struct Scheduler {
    host: Arc<BrokerHost>,
    slots: BTreeMap<Key, Slot>,
    /// By lane.
    queues: [Queue; LANES],
    rounds: JoinSet<(Upkeep, Result<UpkeepOutcome, UpkeepError>)>,
    running: HashMap<Id, (Key, Lane)>,
    retries: BTreeSet<(Instant, Key)>,
    has_start_moved: bool,
    lines: LogGate,
}

pub(super) async fn run(host: Arc<BrokerHost>, stop: CancellationToken) {
    let (outbox, interval) = (&host.partitions.observer.outbox, host.partitions.config.tiering.task_interval);
    let (mut scheduler, mut next_pass) = (Scheduler::new(host.clone()), Instant::now());
    let mut verdicts = host.remote.store.verdict.subscribe();
    loop {
        let wake = scheduler.retries.first().map_or(next_pass, |(retry, _)| next_pass.min(*retry));
        // All branches are cancel-safe.
        let ended = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(ended) = scheduler.rounds.join_next_with_id() => Some(ended),
            () = outbox.tiering_wanted() => None,
            Ok(()) = verdicts.changed() => {
                next_pass = Instant::now();
                None
            }
            () = sleep_until(wake) => None,
        };
        let is_pass = next_pass <= Instant::now();
        // Partitions may be locked, or read the disk.
        let stepped = tokio::task::spawn_blocking(move || {
            scheduler.step(ended, is_pass);
            scheduler
        });
        // The panic itself has been logged. The next pass finds what was due.
        scheduler = stepped.await.unwrap_or_else(|_| Scheduler::new(host.clone()));
        if is_pass {
            next_pass = Instant::now() + interval;
        }
    }
    scheduler.rounds.shutdown().await;
    host.disk_work.close();
    host.disk_work.wait().await;
}

impl Scheduler {
    fn new(host: Arc<BrokerHost>) -> Self {
        Self {
            host,
            slots: BTreeMap::new(),
            queues: Default::default(),
            rounds: JoinSet::new(),
            running: HashMap::new(),
            retries: BTreeSet::new(),
            has_start_moved: false,
            lines: LogGate::new(LINES_MAX),
        }
    }

    fn step(&mut self, mut ended: Option<Ended>, is_pass: bool) {
        while let Some(one) = ended.take().or_else(|| self.rounds.try_join_next_with_id()) {
            self.end_round(one);
        }
        let partitions = self.host.partitions.clone();
        let mut keys = partitions.observer.outbox.take_tiering();
        let later = self.retries.split_off(&(Instant::now(), (Uuid([0xff; 16]), i32::MAX)));
        keys.extend(std::mem::replace(&mut self.retries, later).into_iter().map(|(_, key)| key));
        if is_pass {
            keys.extend(self.slots.keys());
            for topic in partitions.topics.tiered.all() {
                keys.extend(topic.partitions().map(|(index, _)| (topic.id, index)));
            }
        }
        for key in keys {
            self.look(key, true);
        }
        for lane in Lane::LAST_FIRST {
            while self.queues[lane as usize].running < lane.running_max()
                && let Some(key) = self.queues[lane as usize].waiting.pop_front()
            {
                self.begin_round(key, lane);
            }
        }
        // Once for all: a checkpoint has every log of its directory.
        if is_pass && std::mem::take(&mut self.has_start_moved) {
            maintenance::checkpoint(&partitions);
        }
    }

    /// `None` if this broker has no such replica, or nothing of it is on the disk or in the bucket: a look would make its log.
    fn job(&self, (topic_id, index): Key) -> Option<(Job, Terms)> {
        let partitions = &self.host.partitions;
        let served = partitions.topics.get(topic_id)?;
        let (topic, partition) = (served.tiering.clone()?, served.partition(index).ok()?.clone());
        // The reconciler may be between the two. It asks for a look afterwards.
        let tier = partition.tier().filter(|tier| tier.generation == topic.generation)?;
        if tier.uploaded.is_none() && partitions.logs.directory_of(partition.key()).is_none() {
            return None;
        }
        let following = partition.following();
        Some((topic.job(&self.host.remote, partition), Terms { topic, following }))
    }

    /// Takes a replica's slot out, or makes one. A round whose terms have changed is aborted.
    fn take_slot(&mut self, key: Key) -> Option<(Job, Slot)> {
        let (found, slot) = (self.job(key), self.slots.remove(&key));
        let Some((job, terms)) = found else {
            slot.into_iter().for_each(|slot| self.discard(slot));
            return None;
        };
        let is_same_replica = |slot: &Slot| {
            slot.partition.as_ptr() == Arc::as_ptr(&job.partition)
                && slot.terms.topic.generation == terms.topic.generation
        };
        let slot = match slot {
            Some(mut slot) if is_same_replica(&slot) => {
                if slot.terms != terms {
                    slot.abort();
                    (slot.terms, slot.fault) = (terms, None);
                }
                slot
            }
            other => {
                other.into_iter().for_each(|slot| self.discard(slot));
                Slot::new(&job.partition, terms)
            }
        };
        Some((job, slot))
    }

    fn discard(&self, mut slot: Slot) {
        slot.abort();
        self.host.partitions.metrics.tiering.replace_backlog(slot.backlog, Backlog::default());
    }

    /// Brings a replica's metrics up to date, and has it wait for the rounds that are due, if it `may_wait`.
    fn look(&mut self, key: Key, may_wait: bool) {
        let Some((job, mut slot)) = self.take_slot(key) else { return };
        let expiry_ms = self.host.expiry_ms();
        let looked = slot.look(&job, self.host.remote.store.permit(), expiry_ms);
        let (all, rest) = looked.as_ref().copied().unwrap_or_default();
        if let Err(error) = looked {
            // A replica that is offline has reported that itself.
            if job.partition.has_failed() {
                return self.discard(slot);
            }
            self.note_failure(&mut slot, &job.partition, Lane::Local, Some(&error.into()));
        } else if slot.running.is_some() {
            slot.has_asked = true;
        } else if !all.is_due {
            (slot.is_waiting, slot.fault) = ([false; LANES], None);
        } else if may_wait && slot.fault.is_none_or(|fault| fault.backoff.is_over()) {
            let without_upload = if rest.verifies {
                Lane::Verify
            } else if rest.needs_bucket {
                Lane::Short
            } else {
                Lane::Local
            };
            for (lane, is_due) in [(without_upload, rest.is_due), (Lane::Upload, all.uploads)] {
                if is_due && !std::mem::replace(&mut slot.is_waiting[lane as usize], true) {
                    self.queues[lane as usize].waiting.push_back(key);
                }
            }
        }
        let backlog = Backlog {
            bytes: all.lag_bytes,
            segments: all.lag_segments,
            held: all.is_held_by_transaction.into(),
            failing: slot.fault.is_some_and(|fault| fault.is_logged).into(),
            conflicting: slot.fault.is_some_and(|fault| fault.is_conflict).into(),
        };
        let before = std::mem::replace(&mut slot.backlog, backlog);
        self.host.partitions.metrics.tiering.replace_backlog(before, backlog);
        if !slot.is_idle() {
            self.slots.insert(key, slot);
        }
    }

    fn begin_round(&mut self, key: Key, lane: Lane) {
        let Some((job, mut slot)) = self.take_slot(key) else { return };
        let was_waiting = std::mem::take(&mut slot.is_waiting[lane as usize]);
        if slot.running.is_some() {
            slot.has_asked |= was_waiting;
        } else if was_waiting {
            slot.is_waiting[..lane as usize].fill(false);
            let job = if lane == Lane::Upload { job } else { without_uploads(&job) };
            let (host, mut upkeep) = (self.host.clone(), std::mem::take(&mut slot.upkeep));
            let round = self.rounds.spawn(async move {
                let outcome = upkeep.round(&*host, &job).await;
                (upkeep, outcome)
            });
            self.running.insert(round.id(), (key, lane));
            self.queues[lane as usize].running += 1;
            (slot.running, slot.has_asked) = (Some(round), false);
        }
        self.slots.insert(key, slot);
    }

    fn end_round(&mut self, ended: Ended) {
        let id = ended.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
        let (key, lane) = self.running.remove(&id).expect("every round is noted");
        self.queues[lane as usize].running -= 1;
        let Some((job, mut slot)) = self.take_slot(key) else { return };
        // Otherwise it was aborted.
        let is_awaited = slot.running.take_if(|round| round.id() == id).is_some();
        let mut may_wait = slot.has_asked || !is_awaited;
        match ended {
            Ok(_) | Err(_) if !is_awaited => {}
            Ok((_, (upkeep, outcome))) => {
                slot.upkeep = upkeep;
                match outcome {
                    Ok(round) => {
                        may_wait |= round.has_more;
                        self.note_success(&mut slot, &job.partition, lane, &round);
                    }
                    Err(error) => self.note_failure(&mut slot, &job.partition, lane, Some(&error)),
                }
            }
            Err(_) => self.note_failure(&mut slot, &job.partition, lane, None),
        }
        self.slots.insert(key, slot);
        // Not always: a round that gets nothing done would be repeated without a pause.
        self.look(key, may_wait);
    }

    fn note_success(
        &mut self,
        slot: &mut Slot,
        partition: &Arc<Partition>,
        lane: Lane,
        round: &UpkeepOutcome,
    ) {
        if round.has_moved_start {
            tracing::info!(partition = %partition.key(), "the start of a tiered log has advanced");
            self.has_start_moved = true;
            maintenance::tell_start(&self.host.partitions, partition);
        }
        let ended = slot.fault.take_if(|fault| fault.lane <= lane);
        if ended.is_some_and(|fault| fault.is_logged) && self.lines.open(std::time::Instant::now()).is_some()
        {
            tracing::info!(partition = %partition.key(), "tiering works again");
        }
    }

    /// Without an `error`, the round has panicked, which is logged already.
    fn note_failure(
        &mut self,
        slot: &mut Slot,
        partition: &Partition,
        lane: Lane,
        error: Option<&UpkeepError>,
    ) {
        let (before, interval) = (slot.fault, self.host.partitions.config.tiering.task_interval);
        let was_logged = before.is_some_and(|fault| fault.is_logged);
        if let Some(error) = error.filter(|error| !was_logged && !is_overtaken(error))
            && let Some(held_back) = self.lines.open(std::time::Instant::now())
        {
            let held_back = (held_back > 0).then_some(held_back);
            tracing::warn!(partition = %partition.key(), %error, held_back, "tiering has failed; retrying");
        }
        let backoff = Backoff::after(before.map(|fault| fault.backoff), interval);
        let key = (partition.key().topic_id, partition.key().index);
        // A look may fail in each pass, which must not add a series of retries each time.
        if let Some(fault) = before {
            self.retries.remove(&(fault.backoff.until, key));
        }
        self.retries.insert((backoff.until, key));
        let lane = before.map_or(lane, |fault| fault.lane.max(lane));
        if let Some(UpkeepError::Bucket(error)) = error {
            self.host.remote.unreadable.note_failure(partition.key(), error);
        }
        let is_conflict = matches!(error, Some(UpkeepError::OtherHistory | UpkeepError::Conflict(..)));
        slot.fault = Some(Fault {
            lane,
            backoff,
            is_conflict,
            is_logged: was_logged || !error.is_some_and(is_overtaken),
        });
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        std::mem::take(&mut self.slots).into_values().for_each(|slot| self.discard(slot));
    }
}

fn without_uploads(job: &Job) -> Job {
    let mut job = job.clone();
    job.settings.is_copy_disabled = true;
    job
}

/// Whether an error only says that the leadership or the topic has changed.
pub(super) fn is_overtaken(error: &UpkeepError) -> bool {
    let code = match error {
        UpkeepError::Partition(error) => error.code(),
        UpkeepError::Controller(code) => *code,
        UpkeepError::Bucket(_)
        | UpkeepError::Damaged(_)
        | UpkeepError::OtherHistory
        | UpkeepError::Conflict(..) => return false,
    };
    matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownTopicId)
}
