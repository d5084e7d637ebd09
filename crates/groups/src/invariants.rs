//! What holds for a group after each event, whatever clients have sent and whichever writes have failed. Not while the log is replayed:
//! timers begin after that.

use ottla_cluster::invariants::VISITED_MAX;

use super::classic::{ClassicGroup, State};
use super::context::Context;
use super::group::Group;
use super::kind::match_kind;
use super::timers::{Timer, Timers};

impl Group {
    pub(super) fn assert_invariants(&self, cx: &mut Context<'_>) {
        let core = &self.core;
        if cx.stores.count() <= VISITED_MAX {
            assert_eq!(core.stores_count, cx.stores.of_group(&core.id).count(), "a group knows its writes");
        }
        core.assert_queue(cx);
        match_kind!(&self.kind,
            classic => classic.assert_invariants(cx.timers),
            modern => modern.assert_invariants(cx.timers),
        );
    }
}

impl ClassicGroup {
    fn assert_invariants(&self, timers: &Timers) {
        let (state, members) = (self.state, &self.members);
        let (is_preparing, is_completing) =
            (state == State::PreparingRebalance, state == State::CompletingRebalance);
        let has_generation = is_completing || state == State::Stable;
        assert!(is_preparing || has_generation != members.is_empty(), "the state fits the members: {self:?}");
        let join_ends = self.join_due.is_some_and(|(at_ms, _)| timers.is_set(at_ms, &self.id, Timer::Join));
        assert_eq!(join_ends, is_preparing, "a rebalance has a deadline: {self:?}");
        if let Some(at_ms) = self.sync_due {
            let is_due = has_generation && timers.is_set(at_ms, &self.id, Timer::Sync);
            assert!(is_due, "SyncGroup is awaited in a generation, for a limited time: {self:?}");
        }
        assert!(is_completing || self.assignment_store.is_none(), "a generation is assigned once: {self:?}");
        if is_completing {
            assert_eq!(members.joining_count(), 0, "a new generation answers all joins");
            let has_leader = self.leader.as_ref().is_some_and(|leader| members.contains(leader));
            assert!(has_leader, "a member computes the assignment: {self:?}");
        }
        members.assert_invariants();
        if members.len() + self.pending.len() > VISITED_MAX {
            return;
        }
        assert!(self.pending_sync.iter().all(|id| members.contains(id)), "only members sync: {self:?}");
        for (id, at_ms) in &self.pending {
            assert!(
                timers.is_set(*at_ms, &self.id, Timer::Pending(id.clone())),
                "an unused id expires: {id}"
            );
        }
        for member in members.in_order() {
            assert!(is_completing || member.syncing.is_none(), "SyncGroup waits for an assignment: {self:?}");
            let ends = match member.deadline_ms {
                Some(at_ms) => timers.is_set(at_ms, &self.id, Timer::Session(member.id.clone())),
                None => member.joining.is_some() || member.syncing.is_some(),
            };
            assert!(ends, "a member has a session, or waits for the group: {member:?}");
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use ottla_protocol::wire::Str;

    use crate::classic::State;
    use crate::consumer_group::{Consumer, ConsumerGroup};
    use crate::kind::{Kind, Variant};
    use crate::members::Member;
    use crate::modern::Current;
    use crate::{Client, GroupConfig, GroupShard, Now};

    use super::*;

    fn event(change: impl FnOnce(&mut Group, &mut Context<'_>)) {
        let (mut shard, id) = (GroupShard::new(GroupConfig::default()), Str::from("g"));
        shard.create_group(&id);
        shard.with_group(Now { mono_ms: 0, wall_ms: 0 }, &id, &mut Vec::new(), change);
    }

    #[test]
    #[should_panic(expected = "a member has a session, or waits for the group")]
    fn a_classic_member_that_would_never_expire_is_noticed() {
        event(|group, _| {
            let Kind::Classic(classic) = &mut group.kind else { unreachable!() };
            classic.members.insert(Member::new("a".into(), None, Client::default()));
            classic.state = State::Stable;
        });
    }

    #[test]
    #[should_panic(expected = "a group knows its writes")]
    fn a_write_that_never_ends_is_noticed() {
        event(|group, _| group.core.stores_count += 1);
    }

    #[test]
    #[should_panic(expected = "no member is ahead of its group")]
    fn a_member_epoch_that_the_group_never_had_is_noticed() {
        event(|group, cx| {
            let mut modern = ConsumerGroup::new(&group.core.id);
            modern.set_current(&"a".into(), Current { epoch: 7, ..Current::default() });
            modern.touch_session(cx, "a");
            group.kind = Consumer::kind(modern);
        });
    }
}
