//! What holds whenever a partition's lock is released, whatever peers have sent and whichever calls have failed. Checked in tests and
//! in the simulation, not in a released broker.

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::{Durability, Following, Replica};
use ottla_protocol::ids::Offset;

use crate::context::PartitionContext;
use crate::partition::Inner;
use crate::replica_core::ReplicaCore;

pub(crate) const ARE_CHECKED: bool = cfg!(any(debug_assertions, feature = "planted-bugs"));

/// The replica of an open log when the lock was taken.
#[derive(Clone, Copy)]
pub(crate) struct Before {
    leader: Option<Following>,
    high_watermark: Offset,
    end: Offset,
    is_cut_off: bool,
}

impl Before {
    /// `None` unless the log is open: opening sets the offsets by other rules.
    pub(crate) fn of(inner: &mut Inner) -> Option<Self> {
        inner.core.slot.log()?;
        let replica = &inner.core.replica;
        let (leader, high_watermark) = (replica.leader(), replica.high_watermark());
        Some(Self { leader, high_watermark, end: replica.local().end, is_cut_off: inner.is_cut_off() })
    }
}

impl PartitionContext {
    pub(crate) fn assert_invariants(&self, inner: &mut Inner, before: Option<Before>) {
        assert_eq!(self.write_under_way(), None, "a write holds the lock");
        assert!(
            [inner.core.settings.durability, Durability::Durable].contains(&inner.core.replica.durability()),
            "the replica has at least the topic's durability"
        );
        inner.damage.assert_invariants(&self.published);
        if inner.core.slot.failure().is_some() {
            assert!(self.published.has_failed(), "a failure is published");
            assert!(!inner.core.unsynced.is_waiting(), "a failed log waits for no sync");
        }
        if inner.core.slot.log().is_some() {
            assert!(!self.published.has_failed(), "an open log has not failed");
            assert_log(inner);
        }
        assert_role(&inner.core.replica);
        // A leader that is cut off has served nobody, and may begin anew.
        if let Some(before) = before.filter(|before| !before.is_cut_off && !inner.is_cut_off()) {
            assert_change(inner, before);
        }
    }
}

fn assert_log(inner: &mut Inner) {
    let tier = inner.tier();
    // A fenced log may have stopped in the middle of a change.
    let Some(log) = inner.core.slot.log().filter(|log| log.fenced().is_none()) else { return };
    let local = inner.core.replica.local();
    let tiered_start = tier.filter(|tier| tier.uploaded.is_some()).map(|tier| tier.log_start);
    assert_eq!(log.config().tiered_start, tiered_start, "the log knows where it begins in the bucket");
    assert_eq!(local.end, log.end_offset(), "the replica knows where the log ends");
    // It learns late of syncs that the log makes by itself.
    assert!(local.durable <= log.durable_offset(), "the replica counts only what is on disk: {local:?}");
    assert!(local.durable < local.end || inner.core.unsynced.is_empty(), "a synced log waits for no sync");
}

fn assert_role(replica: &Replica) {
    if let Some(led) = replica.leadership() {
        assert!(replica.has_led_since(led.epoch), "a leader has led since its epoch began");
        if let Some(proposal) = replica.proposal() {
            let is_own =
                proposal.leader_epoch == led.epoch && proposal.partition_epoch <= led.partition_epoch;
            assert!(is_own, "a proposal is based on the leadership: {proposal:?}, {led:?}");
        }
    }
    let is_compared = replica.durable_report().is_some();
    assert!(is_compared || !replica.has_all_committed(), "a follower serves only a log that matches");
}

fn assert_change(inner: &mut Inner, before: Before) {
    // The metadata of a tiered partition shows that all below the local start was committed.
    let tiered_start =
        inner.tier().and_then(|tier| Some(inner.core.slot.log()?.start_offset().max(tier.log_start)));
    let ReplicaCore { replica, waiters, .. } = &inner.core;
    let (local, high_watermark) = (replica.local(), replica.high_watermark());
    if let (Some(before), Some(now)) = (before.leader, replica.leader()) {
        assert!(before.epoch <= now.epoch, "the leader epoch never goes back: {before:?}, {now:?}");
    }
    let has_risen = high_watermark > before.high_watermark;
    if has_risen || before.high_watermark <= before.end {
        assert!(
            high_watermark <= local.end,
            "only records of the log are committed: {high_watermark}, {local:?}"
        );
    }
    if has_risen {
        assert!(!waiters.awaits_commit_below(high_watermark), "a commit releases its waiters");
    }
    if high_watermark < before.high_watermark && !planted(Bug::WatermarkOnLeaderChange) {
        let is_cut = replica.following().is_some() && high_watermark == local.end;
        assert!(
            is_cut,
            "only a follower's truncation lowers the high watermark: {high_watermark}, {local:?}"
        );
    }
    let (Some(led), Some(me)) = (replica.leadership(), replica.leader()) else { return };
    assert!(before.end <= local.end, "a leader never truncates: {}, {local:?}", before.end);
    if before.end < local.end {
        assert!(!waiters.awaits_end_below(local.end), "an append releases the followers");
    }
    // The simulation has to notice that bug by what clients see.
    if has_risen && Some(high_watermark) > tiered_start && !planted(Bug::WatermarkOnLeaderChange) {
        assert!(led.has_enough_replicas(), "too few replicas commit nothing: {led:?}");
        if replica.durability() == Durability::Durable && led.isr.contains(&me.leader) {
            assert!(
                high_watermark <= local.durable,
                "what is committed is on disk: {high_watermark}, {local:?}"
            );
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use ottla_cluster::replica::Progress;

    use super::*;
    use crate::node::{NOW, Node};
    use crate::wait::Waiter;

    /// It leads alone, and has two records that are not synced.
    fn leader() -> Node {
        let node = Node::new(1);
        node.lead(0, 0, &[1], 1);
        node.append(2);
        node
    }

    #[test]
    #[should_panic(expected = "the replica knows where the log ends")]
    fn a_truncation_that_the_replica_misses_is_noticed() {
        leader().partition.change_log_in_test(|log| log.truncate_to(Offset(0), NOW).unwrap());
    }

    #[test]
    #[should_panic(expected = "the replica counts only what is on disk")]
    fn a_commit_without_a_sync_is_noticed() {
        let synced = Progress { end: Offset(2), durable: Offset(2) };
        leader().partition.lock().core.replica.handle_local_progress(synced);
    }

    #[test]
    #[should_panic(expected = "a commit releases its waiters")]
    fn a_waiter_that_a_commit_leaves_behind_is_noticed() {
        let (node, waiter) = (leader(), Waiter::new());
        let mut inner = node.partition.lock();
        inner.core.slot.log().unwrap().sync().unwrap();
        inner.core.progressed();
        inner.core.waiters.commits.add(Offset(1), &waiter);
    }
}
