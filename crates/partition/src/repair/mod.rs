//! Repairs a damaged replica: copies first, and discards afterwards.
//!
//! A [`Repair`] reads the damaged segment, and asks the other replicas in turn for the batches of each damaged part. Any replica
//! answers, whether it leads or not, and even if its own log is damaged elsewhere or cannot be opened ([`Partition::read_for_repair`]).
//! When all parts are replaced, the repaired copy takes the segment's place. The log loses nothing on the way, so this needs no
//! agreement with the controller or the leader. Two replicas that are damaged in different batches repair each other.
//!
//! Some damage cannot be repaired that way: batches that no other replica has kept, or a damaged file beside the segments. Then a
//! follower sets its log aside and fetches all of it again, but only after it has read the leader's whole log and found it intact. That
//! makes the leader notice its own damage while this replica can still help.
//!
//! A `Repair` has no network and no clock: its owner carries the requests, so that the simulation runs the same code.
//!
//! A missing end of the log, or a missing segment of a compacted log, is fetched only once another replica
//! leads. The repair of a compacted log does not use a replica whose outdated batches could bring back a
//! deleted key.

mod judge;
mod replacing;
mod serving;

use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::{CompactionReport, Following};
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::records::Batches;
use ottla_storage::repair::SegmentRewrite;

use crate::error::PartitionError;
use crate::partition::Partition;
use judge::Missing;
use replacing::{Plan, Target};

/// How much a replica returns for one request, unless a single batch is larger.
pub const REPAIR_READ_BYTES: usize = 1 << 20;

/// What a replica returns to another one that is being repaired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaBatches {
    /// The first offset that it has on disk.
    pub first_offset: Offset,
    /// Its high watermark.
    pub high_watermark: Offset,
    /// Where its log ends, as far as it knows.
    pub end_offset: Offset,
    /// How far it is compacted.
    pub compaction: CompactionReport,
    /// Its batches from the requested offset on, committed or not. Empty if it has no more.
    pub records: Bytes,
}

/// What the owner of a [`Repair`] has to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairStep {
    /// Have this broker's replica [read](Partition::read_for_repair) from this offset, and call [`Repair::advance`] with its response.
    Ask(BrokerId, Offset),
    /// No replica can help at present. Call [`Repair::advance`] again after a pause.
    Pause,
    /// Nothing is known to be damaged any more.
    Done,
}

/// The repair of all known damage of one replica. There must be only one for a partition at a time.
#[derive(Debug)]
pub struct Repair {
    partition: Arc<Partition>,
    /// `None` until the damaged segment has been read.
    work: Option<(Target, Work)>,
}

#[derive(Debug)]
enum Work {
    Copying(Box<Copying>),
    /// Copying cannot help. There is a check of the leader's log while the replica is allowed to discard its own.
    Discarding(Option<LeaderCheck>),
}

/// The replacement of a segment's damaged parts.
#[derive(Debug)]
struct Copying {
    rewrite: SegmentRewrite,
    /// The first offset of the current part that is still missing.
    next: Offset,
    /// Whether some of the current part came from a replica whose compaction is not compatible with this one's.
    is_incompatible: bool,
    /// `None` between two rounds.
    round: Option<RepairRound>,
    has_paused: bool,
}

/// In a round, each of the other replicas is asked for as long as it can help.
#[derive(Debug)]
struct RepairRound {
    /// The replicas that are left. The last one is being asked.
    replicas: Vec<BrokerId>,
    began_at: Offset,
    /// The replicas that have responded, but without the batches.
    lacking: Vec<BrokerId>,
}

/// Reading the leader's log, before this one is discarded.
#[derive(Clone, Copy, Debug)]
struct LeaderCheck {
    following: Following,
    next: Offset,
    /// Where the leader's log ended when the check began.
    end: Option<Offset>,
}

impl Repair {
    /// Does nothing before [`Repair::advance`] is called.
    #[must_use]
    pub fn new(partition: Arc<Partition>) -> Self {
        Self { partition, work: None }
    }

    /// Continues the repair; may read and write a whole segment. `others` are the brokers of the partition's other replicas. `response`
    /// belongs to the last [`RepairStep::Ask`], and is `None` after an error or a timeout.
    ///
    /// # Errors
    /// A file cannot be written. The log is unchanged: call again after a pause.
    pub fn advance(
        &mut self,
        others: &[BrokerId],
        mut response: Option<ReplicaBatches>,
        now_ms: i64,
    ) -> Result<RepairStep, PartitionError> {
        loop {
            let current = self.work.take().filter(|(target, _)| self.partition.replacer().still_has(target));
            let (target, work) = match current {
                Some(current) => current,
                None => {
                    response = None;
                    match self.partition.replacer().plan_repair(now_ms)? {
                        Plan::Nothing => return Ok(RepairStep::Done),
                        Plan::Again => continue,
                        Plan::Copy(target, _) if planted(Bug::RepairDiscardsFirst) => {
                            (target, Work::Discarding(None))
                        }
                        Plan::Copy(target, rewrite) => (target, Work::Copying(Copying::of(*rewrite))),
                        Plan::Discard(target) => (target, Work::Discarding(None)),
                    }
                }
            };
            let (work, step) = match work {
                Work::Copying(copying) => self.copy(&target, copying, others, response.take(), now_ms)?,
                Work::Discarding(check) => self.discard(check, response.take(), now_ms)?,
            };
            self.work = work.map(|work| (target, work));
            if let Some(step) = step {
                return Ok(step);
            }
        }
    }

    /// Returns what is left to do for this target, and the owner's next step if it has one.
    fn copy(
        &self,
        target: &Target,
        mut copying: Box<Copying>,
        others: &[BrokerId],
        response: Option<ReplicaBatches>,
        now_ms: i64,
    ) -> Result<(Option<Work>, Option<RepairStep>), PartitionError> {
        // A read error may have passed during the pause.
        if std::mem::take(&mut copying.has_paused)
            && !self.partition.replacer().is_still_damaged(target, &copying.rewrite)
        {
            return Ok((None, None));
        }
        let own = self.partition.replacer().compaction_of(&mut self.partition.lock())?;
        copying.handle(others, response, own)?;
        if copying.rewrite.part().is_none() {
            if self.partition.replacer().awaits_sync(&copying.rewrite) {
                return Ok((Some(Work::Copying(copying)), Some(RepairStep::Pause)));
            }
            self.partition.replacer().replace_segment(target, copying.rewrite, now_ms)?;
            return Ok((None, None));
        }
        let next = copying.next;
        if let Some(&replica) = copying.round.as_ref().and_then(|round| round.replicas.last()) {
            return Ok((Some(Work::Copying(copying)), Some(RepairStep::Ask(replica, next))));
        }
        let round = copying.round.take().expect("handling a response begins a round");
        if next > round.began_at {
            return Ok((Some(Work::Copying(copying)), None));
        }
        // If the leader has not responded, or is damaged there, too, nothing could replace what would be discarded.
        if self.partition.replacer().may_discard().is_some_and(|it| round.lacking.contains(&it.leader)) {
            return Ok((Some(Work::Discarding(None)), None));
        }
        copying.has_paused = true;
        Ok((Some(Work::Copying(copying)), Some(RepairStep::Pause)))
    }

    /// Like [`Repair::copy`].
    fn discard(
        &self,
        check: Option<LeaderCheck>,
        response: Option<ReplicaBatches>,
        now_ms: i64,
    ) -> Result<(Option<Work>, Option<RepairStep>), PartitionError> {
        let pause = |check| Ok((Some(Work::Discarding(check)), Some(RepairStep::Pause)));
        let Some(following) = self.partition.replacer().may_discard() else { return pause(None) };
        let mut check = match (check.filter(|check| check.following == following), &response) {
            // The check begins again after the pause: the leader may be repaired, or replaced, by then.
            (Some(_), None) => return pause(None),
            (Some(check), Some(_)) => check,
            (None, _) => {
                let check = LeaderCheck { following, next: Offset(0), end: None };
                if !planted(Bug::RepairDiscardsFirst) {
                    return Ok((Some(Work::Discarding(Some(check))), Some(check.step())));
                }
                check
            }
        };
        match response.map_or(Some(true), |response| check.handle(&response)) {
            None => pause(None),
            Some(false) => Ok((Some(Work::Discarding(Some(check))), Some(check.step()))),
            Some(true) => self.partition.replacer().discard_log(following, now_ms).map(|()| (None, None)),
        }
    }
}

impl Copying {
    fn of(rewrite: SegmentRewrite) -> Box<Self> {
        let next = rewrite.part().map_or(Offset(0), |(part, _)| part.from);
        Box::new(Self { rewrite, next, is_incompatible: false, round: None, has_paused: false })
    }

    /// Begins a round, or takes the response of the replica that was asked.
    fn handle(
        &mut self,
        others: &[BrokerId],
        response: Option<ReplicaBatches>,
        own: CompactionReport,
    ) -> Result<(), PartitionError> {
        let Some(mut round) = self.round.take() else {
            self.round =
                Some(RepairRound { replicas: others.to_vec(), began_at: self.next, lacking: Vec::new() });
            self.end_parts();
            return Ok(());
        };
        match response {
            Some(response) if self.take(&response, own)? && self.end_parts() => {}
            Some(_) => round.lacking.extend(round.replicas.pop()),
            None => drop(round.replicas.pop()),
        }
        self.round = Some(round);
        Ok(())
    }

    /// Adds what the response has of the current part. False if that is nothing.
    fn take(&mut self, response: &ReplicaBatches, own: CompactionReport) -> Result<bool, PartitionError> {
        let Some((part, until)) = self.rewrite.part() else { return Ok(false) };
        let view = self.rewrite.view();
        let missing =
            Missing { part, offsets: self.next..until, gaps_below: view.gaps_below(), epochs: view.epochs() };
        let Some(taken) = missing.take(response) else { return Ok(false) };
        self.rewrite.push(&response.records[..taken.size_bytes])?;
        self.is_incompatible |= !own.is_compatible_with(response.compaction, self.next);
        self.next = taken.next;
        Ok(true)
    }

    /// Moves on while the current part lacks nothing. False if its replacement was refused, and begins again.
    fn end_parts(&mut self) -> bool {
        while let Some((part, _)) = self.rewrite.part().filter(|(_, until)| self.next >= *until) {
            let may_resize = !std::mem::take(&mut self.is_incompatible);
            // Bytes that stand for no offset are just dropped.
            let is_ended = self.rewrite.end_part(may_resize || part.from >= self.next);
            self.next = self.rewrite.part().map_or(self.next, |(part, _)| part.from);
            if !is_ended {
                return false;
            }
        }
        true
    }
}

impl LeaderCheck {
    fn step(&self) -> RepairStep {
        RepairStep::Ask(self.following.leader, self.next)
    }

    /// Whether the check is complete; `None` if the response is corrupt.
    fn handle(&mut self, response: &ReplicaBatches) -> Option<bool> {
        let end = *self.end.get_or_insert(response.end_offset);
        if response.records.is_empty() && response.first_offset <= self.next {
            return Some(true);
        }
        let last = Batches::new(&response.records).verifying().map_while(Result::ok).last();
        let next = last.map_or(response.first_offset, |batch| batch.header().next_offset());
        (next > std::mem::replace(&mut self.next, next)).then_some(next >= end)
    }
}
