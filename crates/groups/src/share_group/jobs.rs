//! Has the state of a share group's partitions created, reset and deleted. The group first stores what it intends, then the broker asks
//! the share coordinators, and then the group stores what they have done. So after a failure no state exists of a topic that the group
//! does not know, and no partition is assigned that lacks it. A group has one such job at a time.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::image::MetadataImage;
use ottla_cluster::share::state::KEEPING_EPOCH;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::{Partition, Share, Topics, state_bytes, topic_bytes};
use crate::context::Context;
use crate::limits::SHARE_TOPICS_BYTES_MAX;
use crate::modern::{Call, ModernGroup};
use crate::{Action, GroupShard, Now, Refusal, Reply, RequestId};

/// A job that is not finished within this time is given up.
pub const SHARE_JOB_MS_MAX: i64 = 30_000;

/// What a share group is asked. All but the last begin a job, or are answered COORDINATOR_LOAD_IN_PROGRESS while another one runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareTask {
    /// Gives the subscribed partitions their state.
    Initialize,
    /// Sets the start offsets of these partitions, and creates the group if necessary.
    Reset(BTreeMap<(Uuid, i32), i64>),
    /// Deletes the state of these topics, or of all.
    Delete(Option<BTreeSet<Uuid>>),
    /// Ends a job, from which all that has failed is removed.
    Finish(ShareJob),
}

/// What the share coordinators have to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareJob {
    /// When it is given up, which also identifies it.
    pub due_ms: i64,
    pub state_epoch: i32,
    /// Topics, with their numbers of partitions. They come first, and if one of them fails, nothing may be initialized.
    pub deletions: BTreeMap<Uuid, i32>,
    /// Partitions, with their start offsets or -1.
    pub initializations: BTreeMap<(Uuid, i32), i64>,
    /// Set by the broker if one of them has no memory.
    pub is_refused: bool,
}

impl GroupShard {
    pub(crate) fn share_task(
        &mut self,
        now: Now,
        request_id: RequestId,
        group_id: &Str,
        task: ShareTask,
        out: &mut Vec<Action>,
    ) {
        let creates = matches!(task, ShareTask::Reset(_));
        let call =
            Call { now, request_id, group_id, creates, refused: |refusal| Reply::ShareJob(Err(refusal)) };
        self.heartbeat::<Share>(call, out, |group, cx| {
            let job = match task {
                ShareTask::Initialize => group.begin_initialization(cx)?,
                ShareTask::Reset(offsets) => group.begin_reset(cx, offsets)?,
                ShareTask::Delete(topics) => group.begin_deletion(cx, topics.as_ref())?,
                ShareTask::Finish(job) => group.finish(&job)?,
            };
            Ok(Reply::ShareJob(Ok(job)))
        });
    }
}

impl ModernGroup<Share> {
    /// The subscribed topics, except those for which a copy has yet to store the group's start offsets.
    pub(super) fn startable_topics(&self, image: &MetadataImage) -> impl Iterator<Item = &Str> {
        let names = self.own.subscribed.names();
        names.filter(|name| image.topic_by_name(name).is_none_or(|it| it.copy_awaited_by(&self.id).is_none()))
    }

    /// Whether a copy may store start offsets of this topic although the group has members. A failback may move
    /// them back, so the members must not be consuming the topic then.
    fn awaits_offsets(&self, image: &MetadataImage, topic_id: &Uuid) -> bool {
        let copy = image.topic_by_id(topic_id).and_then(|topic| topic.copy_awaited_by(&self.id));
        copy.is_some_and(|copy| !copy.is_failback || !self.own.initialized.contains_key(topic_id))
    }

    fn begin_initialization(&mut self, cx: &Context<'_>) -> Result<ShareJob, Refusal> {
        self.own.check_idle(cx.now)?;
        let (missing, _) = self.own.uninitialized(cx, &self.id, self.startable_topics(cx.image));
        // All records of an added partition or of an awaited topic are new to the group, whatever `share.auto.offset.reset` says.
        let is_awaited =
            |id| cx.image.topic_by_id(&id).is_some_and(|it| self.own.awaited.contains(&*it.name));
        let start = |partition: Partition| {
            (partition, if self.own.is_added(partition) || is_awaited(partition.0) { 0 } else { -1 })
        };
        let mut job = self.begin_job(cx, missing.into_iter().map(start).collect());
        if job.initializations.values().any(|start| *start == 0) {
            // A reset whose end is not stored may have given it state.
            job.state_epoch = KEEPING_EPOCH;
        }
        Ok(job)
    }

    fn begin_reset(
        &mut self,
        cx: &Context<'_>,
        offsets: BTreeMap<Partition, i64>,
    ) -> Result<ShareJob, Refusal> {
        let ids: BTreeSet<_> = offsets.keys().map(|(id, _)| id).collect();
        if ids.is_empty() || !ids.iter().all(|id| self.awaits_offsets(cx.image, id)) {
            self.check_empty()?;
        }
        self.own.check_idle(cx.now)?;
        let names: Vec<_> =
            ids.into_iter().filter_map(|id| Some(Str::from(&*cx.image.topic_by_id(id)?.name))).collect();
        self.own.uninitialized(cx, &self.id, names.iter()).1?;
        // The new state gets this epoch, which fences leaders that have the old one.
        self.bump_epoch();
        Ok(self.begin_job(cx, offsets))
    }

    fn begin_deletion(
        &mut self,
        cx: &Context<'_>,
        ids: Option<&BTreeSet<Uuid>>,
    ) -> Result<ShareJob, Refusal> {
        self.check_empty()?;
        self.own.check_idle(cx.now)?;
        let Share { initializing, initialized, deleting, .. } = &mut self.own;
        for topics in [initializing, initialized] {
            let named = topics.extract_if(.., |id, _| ids.is_none_or(|ids| ids.contains(id)));
            deleting.extend(named.map(|(id, (name, _))| (id, (name, BTreeSet::new()))));
        }
        self.own.mark_changed();
        Ok(self.begin_job(cx, BTreeMap::new()))
    }

    /// Every job also takes over the deletions that earlier ones have left.
    fn begin_job(&mut self, cx: &Context<'_>, mut initializations: BTreeMap<Partition, i64>) -> ShareJob {
        let own = &mut self.own;
        own.forget_deleted_topics(cx.image);
        initializations.retain(|&(id, index), _| {
            let Some(topic) = cx.image.topic_by_id(&id) else { return false };
            if own.name_of(id).is_none() {
                let indexes = topic.partitions().map(|(index, _)| index).collect();
                own.initializing.insert(id, (Str::from(&*topic.name), indexes));
            } else if let Some(name) = take(&mut own.initialized, (id, index)) {
                own.initializing.entry(id).or_insert((name, BTreeSet::new())).1.insert(index);
            }
            true
        });
        if !initializations.is_empty() {
            own.mark_changed();
        }
        let count = |id| cx.image.topic_by_id(id).map_or(0, |topic| topic.partitions.len());
        let deletions =
            own.deleting.keys().map(|id| (*id, i32::try_from(count(id)).unwrap_or(i32::MAX))).collect();
        let due_ms = cx.now.mono_ms + SHARE_JOB_MS_MAX;
        own.job_due_ms = Some(due_ms);
        ShareJob { due_ms, state_epoch: self.epoch, deletions, initializations, is_refused: false }
    }

    fn finish(&mut self, job: &ShareJob) -> Result<ShareJob, Refusal> {
        let own = &mut self.own;
        // Another job may have undone it.
        if own.job_due_ms.take_if(|due_ms| *due_ms == job.due_ms).is_none() {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        own.is_state_refused = job.is_refused;
        own.deleting.retain(|id, _| !job.deletions.contains_key(id));
        for &(id, index) in job.initializations.keys() {
            if let Some(name) = take(&mut own.initializing, (id, index)).or_else(|| own.name_of(id).cloned())
            {
                own.initialized.entry(id).or_insert((name, BTreeSet::new())).1.insert(index);
            }
        }
        if !job.deletions.is_empty() || !job.initializations.is_empty() {
            own.mark_changed();
            self.topics_changed();
        }
        if !job.initializations.is_empty() && !self.members().is_empty() {
            self.bump_epoch();
        }
        Ok(ShareJob::default())
    }

    fn check_empty(&self) -> Result<(), Refusal> {
        if self.members().is_empty() {
            Ok(())
        } else {
            Err(Refusal::new(ErrorCode::NonEmptyGroup, "The group is not empty."))
        }
    }
}

impl Share {
    pub(super) fn is_busy(&self, now: Now) -> bool {
        self.job_due_ms.is_some_and(|due_ms| now.mono_ms < due_ms)
    }

    /// The name of a topic that the group has begun to initialize.
    fn name_of(&self, id: Uuid) -> Option<&Str> {
        self.initialized.get(&id).or(self.initializing.get(&id)).map(|(name, _)| name)
    }

    /// Whether its topic got it after the group's first job for that topic. It is listed only once it has state, so this outlasts failures.
    fn is_added(&self, (id, index): Partition) -> bool {
        let lists = |topics: &Topics| topics.get(&id).is_some_and(|(_, indexes)| indexes.contains(&index));
        self.name_of(id).is_some() && !lists(&self.initializing) && !lists(&self.initialized)
    }

    /// The records of a topic that is copied from another cluster are not new, so such a topic is not awaited.
    pub(super) fn note_awaited_topics(&mut self, image: &MetadataImage) {
        let is_awaited = |name: &&Str| {
            image.topic_by_name(name).is_none_or(|topic| {
                self.awaited.contains(*name)
                    && topic.copy.is_none()
                    && !self.initialized.contains_key(&topic.id)
            })
        };
        self.awaited = self.subscribed.names().filter(is_awaited).cloned().collect();
    }

    fn check_idle(&self, now: Now) -> Result<(), Refusal> {
        if self.is_busy(now) { Err(ErrorCode::CoordinatorLoadInProgress.into()) } else { Ok(()) }
    }

    /// The share coordinators delete the state of such topics on their own. A new topic with the same name is awaited.
    pub(super) fn forget_deleted_topics(&mut self, image: &MetadataImage) {
        let begun = self.initializing.iter().chain(&self.initialized);
        let gone = begun.filter(|(id, _)| image.topic_by_id(id).is_none());
        self.awaited.extend(gone.map(|(_, (name, _))| name.clone()));
        let all = [&mut self.initializing, &mut self.initialized, &mut self.deleting];
        let deleted =
            all.map(|topics| topics.extract_if(.., |id, _| image.topic_by_id(id).is_none()).count());
        if deleted != [0; 3] {
            self.mark_changed();
        }
    }

    /// The partitions of these topics that have no state yet, as far as there is room for them; and why there is none for the others.
    pub(super) fn uninitialized<'a>(
        &self,
        cx: &Context<'_>,
        group_id: &str,
        names: impl Iterator<Item = &'a Str>,
    ) -> (Vec<Partition>, Result<(), Refusal>) {
        let (mut missing, mut outcome, mut growth, mut count) = (Vec::new(), Ok(()), 0, 0);
        for topic in names.filter_map(|name| cx.image.topic_by_name(name)) {
            let [ready, begun] =
                [&self.initialized, &self.initializing].map(|topics| topics.get(&topic.id).map(|it| &it.1));
            let [ready_count, begun_count] = [ready, begun].map(|indexes| indexes.map_or(0, BTreeSet::len));
            if ready_count >= topic.partitions.len() {
                continue;
            }
            let new_count = topic.partitions.len().saturating_sub(ready_count + begun_count);
            if new_count > 0 {
                let grown = growth + topic_bytes(&topic.name, new_count);
                if let Err(refusal) = self.check_room(cx, grown, state_bytes(group_id, count + new_count)) {
                    outcome = Err(refusal);
                    continue;
                }
                (growth, count) = (grown, count + new_count);
            }
            let indexes = topic.partitions().map(|(index, _)| index);
            missing.extend(
                indexes
                    .filter(|index| !ready.is_some_and(|it| it.contains(index)))
                    .map(|index| (topic.id, index)),
            );
        }
        (missing, outcome)
    }

    fn check_room(&self, cx: &Context<'_>, growth: usize, state_bytes: usize) -> Result<(), Refusal> {
        if self.topics_bytes + growth > SHARE_TOPICS_BYTES_MAX {
            let text = format!(
                "The list of the share group's partitions would take more than {SHARE_TOPICS_BYTES_MAX} bytes."
            );
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, text));
        }
        cx.check_room(growth + state_bytes)
    }
}

/// Removes a partition. If it was there, returns the name of its topic.
fn take(topics: &mut Topics, (id, index): Partition) -> Option<Str> {
    let (name, indexes) = topics.get_mut(&id)?;
    let name = indexes.remove(&index).then(|| name.clone());
    if indexes.is_empty() {
        topics.remove(&id);
    }
    name
}
