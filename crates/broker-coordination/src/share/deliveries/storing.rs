//! Reads and writes the state of a share partition, one request at a time. All acknowledgements that arrive during a write share the next.

use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_cluster::share::ShareState;
use ottla_cluster::share::partition::SharePartition;
use ottla_cluster::share::settings::OffsetReset;
use ottla_cluster::share::state::Operation;
use ottla_protocol::generated::ErrorCode;
use tokio::sync::oneshot;

use super::{Deliveries, Inner, Stored};

type Asker = oneshot::Sender<Result<(), ErrorCode>>;

/// What is to be read and written.
#[derive(Default)]
pub(super) struct Progress {
    /// Nothing is delivered until a read that began after the latest demand has succeeded.
    reads_wanted: u64,
    reads_done: u64,
    is_write_wanted: bool,
    /// Who waits for the next write. Each stands for a request that its connection holds.
    askers: Vec<Asker>,
    /// The start offset that is stored at least.
    stored_start: i64,
    /// Whether the state that was last read or written has batches.
    has_stored_batches: bool,
    /// Why the last request has failed. The next one waits for the sweep, or for an acknowledgement.
    failure: Option<ErrorCode>,
    /// When the latest read or write ended, or the latest check for a reset began.
    asked_at_ms: i64,
    is_running: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { reads_wanted: 1, ..Self::default() }
    }

    /// The outcome of a write that begins after this call.
    pub(super) fn next_write(&mut self) -> Stored {
        let (asker, stored) = oneshot::channel();
        self.askers.push(asker);
        (self.is_write_wanted, self.failure) = (true, None);
        stored
    }

    /// Allows another attempt. Without a machine, only a fetch makes one.
    pub(super) fn resume(&mut self) {
        self.failure = None;
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.is_running
    }

    /// The outcome of the next write, if the machine has changes that no write has taken yet.
    pub(super) fn pending_write(&mut self) -> Option<Stored> {
        self.is_write_wanted.then(|| self.next_write())
    }

    pub(super) fn abandon(&mut self) {
        self.askers.clear();
    }

    pub(super) fn is_read_wanted(&self) -> bool {
        self.reads_done < self.reads_wanted
    }
}

impl Inner {
    /// Whether the machine continues this stored state, which it does not after a reset or a deletion.
    fn continues(&self, stored: &ShareState) -> bool {
        self.machine.as_ref().map(SharePartition::state).is_some_and(|ours| {
            let starts = self.storing.stored_start..=ours.start_offset;
            ours.state_epoch == stored.state_epoch && starts.contains(&stored.start_offset)
        })
    }
}

enum Step {
    /// With the number of the demand that it satisfies.
    Read(u64),
    Write(ShareState, Vec<Asker>),
}

impl Deliveries {
    pub(in crate::share) fn revalidate(&self) {
        let storing = &mut self.lock().storing;
        (storing.reads_wanted, storing.failure) = (storing.reads_wanted + 1, None);
    }

    /// When the coordinator was last asked; `None` if a read or a write will detect a reset anyway.
    pub(in crate::share) fn quiet_since_ms(&self) -> Option<i64> {
        let inner = self.lock();
        let is_quiet = !inner.is_retired && !inner.storing.is_running && !inner.storing.is_read_wanted();
        is_quiet.then_some(inner.storing.asked_at_ms)
    }

    /// Has the state read again if its summary shows a reset or a deletion. Unlike a read, a summary causes
    /// no write on the coordinator, and delays no delivery.
    pub(in crate::share) fn check_for_reset(self: &Arc<Self>) {
        self.lock().storing.asked_at_ms = self.services.now_ms();
        let this = self.clone();
        self.services.peers.spawn(async move {
            // After an error, a later sweep checks again.
            let Ok(found) = this.services.persister.ask(&this.key, Operation::Summarize).await else {
                return;
            };
            let is_current = this.lock().continues(&found.state);
            if !is_current {
                this.revalidate();
                this.lock().wake();
            }
        });
    }

    /// Whether records may be delivered. If the state has to be read first, that begins.
    pub(super) fn is_ready(self: &Arc<Self>, inner: &mut Inner) -> Result<bool, ErrorCode> {
        if !inner.storing.is_read_wanted() {
            return Ok(true);
        }
        self.run(inner);
        match inner.storing.failure {
            Some(code) if is_final(code) => Err(told(code)),
            // Consumers know no error for a coordinator that is away. They just get no records.
            Some(_) | None => Ok(false),
        }
    }

    /// Has the machine's changes written.
    pub(super) fn store(self: &Arc<Self>, inner: &mut Inner) {
        inner.storing.is_write_wanted |= inner.machine.as_mut().is_some_and(SharePartition::take_dirty);
        if inner.storing.is_write_wanted {
            self.run(inner);
        } else if inner.storing.is_read_wanted()
            && !inner.storing.is_running
            && inner.storing.failure.is_none()
        {
            // Fetches that still wait try again.
            inner.wake();
        }
    }

    pub(super) fn run(self: &Arc<Self>, inner: &mut Inner) {
        if inner.is_retired || inner.storing.failure.is_some() || inner.storing.is_running {
            return;
        }
        inner.storing.is_running = true;
        let this = self.clone();
        self.services.peers.spawn(async move {
            while let Some(step) = this.next_step() {
                match step {
                    Step::Read(demand) => this.handle_read(demand, this.read().await),
                    Step::Write(state, askers) => {
                        let (start, has_batches) = (state.start_offset, !state.batches.is_empty());
                        let written =
                            this.services.persister.write(&this.key, this.leader_epoch.0, state).await;
                        this.handle_written(start, has_batches, written);
                        for asker in askers {
                            // Its connection may have closed.
                            asker.send(written.map_err(told)).ok();
                        }
                    }
                }
            }
        });
    }

    fn next_step(&self) -> Option<Step> {
        let Inner { machine, storing, is_retired, .. } = &mut *self.lock();
        let step = match machine {
            _ if *is_retired => None,
            // Those who have come during the attempt that failed get one of their own.
            _ if storing.failure.is_some() && storing.askers.is_empty() => None,
            Some(machine) if storing.is_write_wanted => {
                storing.is_write_wanted = false;
                Some(Step::Write(machine.state(), std::mem::take(&mut storing.askers)))
            }
            Some(_) | None => storing.is_read_wanted().then_some(Step::Read(storing.reads_wanted)),
        };
        storing.is_running = step.is_some();
        storing.asked_at_ms = self.services.now_ms();
        step
    }

    /// The stored state. If it has no start offset yet, one is stored first: another leader would choose a later one, and skip records.
    async fn read(&self) -> Result<ShareState, ErrorCode> {
        let (persister, epoch) = (&self.services.persister, self.leader_epoch.0);
        let mut state = persister.read(&self.key, epoch).await?;
        if state.start_offset < 0 {
            (state.start_offset, state.delivery_complete_count) = (self.first_offset().await?, 0);
            persister.write(&self.key, epoch, state.clone()).await?;
        }
        Ok(state)
    }

    async fn first_offset(&self) -> Result<i64, ErrorCode> {
        let settings = self.lock().settings.clone();
        let reader = self.reader(&settings);
        let bounds = reader.bounds(now_ms()).map_err(|error| error.code())?;
        let first = match settings.offset_reset {
            OffsetReset::Earliest => bounds.log_start,
            _ if !bounds.is_settled => return Err(ErrorCode::OffsetNotAvailable),
            OffsetReset::Latest => bounds.end,
            OffsetReset::ByDuration(age_ms) => {
                let lookup = reader.by_time(Some(now_ms().saturating_sub(age_ms).max(0)));
                let found = self.services.partitions.find_by_time(vec![lookup], None, None).await.remove(0);
                found?.map_or(bounds.end, |found| found.offset)
            }
        };
        Ok(first.0)
    }

    fn handle_read(self: &Arc<Self>, demand: u64, read: Result<ShareState, ErrorCode>) {
        let inner = &mut *self.lock();
        let stored = match read {
            _ if inner.is_retired => return,
            Ok(stored) => stored,
            Err(code) => return self.handle_failure(inner, code),
        };
        // A group that was deleted and made again may have the same epoch and start offset as before, but it has no batches.
        let has_batches = !stored.batches.is_empty();
        let has_lost_batches =
            std::mem::replace(&mut inner.storing.has_stored_batches, has_batches) && !has_batches;
        if !inner.continues(&stored) || has_lost_batches {
            inner.machine = Some(SharePartition::new(&stored, &inner.settings));
            inner.storing.abandon();
            inner.storing.is_write_wanted = false;
        }
        (inner.storing.reads_done, inner.storing.stored_start) = (demand, stored.start_offset);
        inner.wake();
        self.archive(inner);
    }

    fn handle_written(self: &Arc<Self>, start: i64, has_batches: bool, written: Result<(), ErrorCode>) {
        let inner = &mut *self.lock();
        match written {
            Ok(()) => {
                (inner.storing.stored_start, inner.storing.failure) = (start, None);
                inner.storing.has_stored_batches = has_batches;
                self.archive(inner);
            }
            Err(code) => {
                inner.storing.is_write_wanted = true;
                self.handle_failure(inner, code);
            }
        }
    }

    fn handle_failure(&self, inner: &mut Inner, code: ErrorCode) {
        let (group, partition) = (self.key.group_id.as_str(), self.partition.key());
        tracing::debug!(?group, %partition, code = code.name(), "cannot read or write the state of a share partition");
        inner.storing.failure = Some(code);
        match inner.machine {
            Some(_) if is_final(code) => inner.retire(),
            None if is_final(code) => inner.wake(),
            Some(_) | None => {}
        }
    }
}

/// Whether the coordinator will never take this leader's state.
fn is_final(code: ErrorCode) -> bool {
    told(code) != ErrorCode::CoordinatorNotAvailable
}

/// What a member is told of an error in reading or writing the state.
fn told(code: ErrorCode) -> ErrorCode {
    use ErrorCode::{
        FencedLeaderEpoch, FencedStateEpoch, GroupIdNotFound, InvalidRequest, UnknownTopicId,
        UnknownTopicOrPartition,
    };
    match code {
        FencedLeaderEpoch | FencedStateEpoch => ErrorCode::NotLeaderOrFollower,
        // The group's coordinator has not initialized the partition, or has deleted it.
        GroupIdNotFound | InvalidRequest | UnknownTopicId | UnknownTopicOrPartition => {
            UnknownTopicOrPartition
        }
        _ => ErrorCode::CoordinatorNotAvailable,
    }
}
