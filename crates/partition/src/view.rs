//! What consumers see of a partition. The view is published whenever the partition's lock is released, so that requests for its bounds
//! and reads at its end need no lock. Every change of it marks the fetch sessions in which the partition is idle.

use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::partition::{Inner, Partition};
use crate::read::{Bounds, Read, ReadFrom, Until};
use crate::wait::Waiter;

/// An open log that serves consumers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) bounds: Bounds,
    is_leader: bool,
    hides_unsynced: bool,
}

impl View {
    pub(crate) fn of(inner: &mut Inner) -> Option<Self> {
        let is_leader = inner.core.replica.leadership().is_some();
        let epoch = match is_leader {
            true => inner.core.check_serving(LeaderEpoch::NONE),
            false => inner.core.check_following(LeaderEpoch::NONE),
        };
        let bounds = inner.bounds(epoch.ok().filter(|_| !inner.is_cut_off())?)?;
        Some(Self { bounds, is_leader, hides_unsynced: inner.core.hides_unsynced() })
    }

    pub(crate) fn serves(&self, source: ReadFrom) -> bool {
        let (needs_leader, epoch) = match source {
            ReadFrom::Leader(epoch) => (true, epoch),
            ReadFrom::Follower(epoch) => (false, epoch),
            ReadFrom::AnyReplica => return false,
        };
        needs_leader == self.is_leader && (epoch == LeaderEpoch::NONE || epoch == self.bounds.epoch)
    }

    /// Whether a reader at `from` has all that it may see, and no sync would show it more.
    fn is_at_end(&self, source: ReadFrom, from: Offset, until: Until) -> bool {
        let Bounds { log_start_offset, local_start_offset, high_watermark, last_stable_offset, .. } =
            self.bounds;
        let end = match until {
            Until::LastStableOffset => last_stable_offset,
            Until::HighWatermark => high_watermark,
            Until::LogEnd => return false,
        };
        let local = log_start_offset.max(local_start_offset)..=high_watermark;
        from == end && local.contains(&from) && !self.hides_unsynced && self.serves(source)
    }
}

impl Inner {
    /// The bounds in the leader epoch `epoch`; `None` if the log is not open.
    pub(crate) fn bounds(&mut self, epoch: LeaderEpoch) -> Option<Bounds> {
        let (tier, replica) = (self.tier(), &self.core.replica);
        let log = self.core.slot.log()?;
        let (local_start_offset, high_watermark) = (log.start_offset(), replica.high_watermark());
        Some(Bounds {
            log_start_offset: log.log_start_offset(),
            local_start_offset,
            tier,
            high_watermark,
            last_stable_offset: log.last_stable_offset(high_watermark),
            epoch,
            start_epoch: log.epochs().epoch_at(local_start_offset).unwrap_or(epoch),
            is_settled: replica.is_high_watermark_settled(),
        })
    }
}

impl Partition {
    /// Whether consumers are served, and the log has records that they will see only after a sync. Never blocks.
    #[must_use]
    pub fn hides_unsynced(&self) -> bool {
        self.context().published.view().is_some_and(|view| view.hides_unsynced)
    }

    /// The empty result of a read at the end of the log; `None` if the log itself has to be read.
    pub(crate) fn read_at_end(&self, source: ReadFrom, from: Offset, until: Until) -> Option<Read> {
        let bounds =
            self.context().published.view().filter(|view| view.is_at_end(source, from, until))?.bounds;
        Some(Read {
            slice: None,
            has_more: false,
            lacks_acknowledged: false,
            high_watermark: bounds.high_watermark,
            last_stable_offset: bounds.last_stable_offset,
            log_start_offset: bounds.log_start_offset,
            aborted: Vec::new(),
        })
    }

    /// Registers a session's waiter if a reader at `from` is at the end, and then returns the bounds. The session need not read the
    /// partition again until the waiter has put it on the ready list.
    pub fn watch_idle(
        &self,
        source: ReadFrom,
        from: Offset,
        until: Until,
        waiter: &Arc<Waiter>,
    ) -> Option<Bounds> {
        let mut inner = self.state().lock_to_look();
        // The consumers of an isolated leader have to be redirected, although the partition does not change.
        let view = inner.view.filter(|_| !inner.core.replica.is_isolated());
        let bounds = view.filter(|view| view.is_at_end(source, from, until))?.bounds;
        inner.core.waiters.commits.add(bounds.high_watermark, waiter);
        Some(bounds)
    }
}
