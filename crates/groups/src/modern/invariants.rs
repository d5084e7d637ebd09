//! What holds for a consumer, share or streams group after each event.
//!
//! Two members may hold the same partition: the leader of a classic group can have assigned it twice before the upgrade. So only what the
//! coordinator itself hands out is checked.

use ottla_cluster::invariants::VISITED_MAX;
use ottla_cluster::planted::{Bug, planted};

use super::{Current, GroupType, Member, ModernGroup};
use crate::timers::{Timer, Timers};

impl<T: GroupType> ModernGroup<T> {
    pub fn assert_invariants(&self, timers: &Timers) {
        assert!(self.dirty.is_empty() && self.changes.is_empty(), "an event stores what it has changed");
        assert!(self.target_epoch <= self.epoch, "the target is for an epoch that the group has had");
        if self.members.len() > VISITED_MAX {
            return;
        }
        let members = || self.members.values();
        assert_eq!(
            self.members_bytes,
            members().map(Member::held_bytes).sum(),
            "the members' memory is counted"
        );
        for (instance_id, id) in &self.instances {
            let own = self.members.get(id).and_then(|member| member.profile.instance_id.as_ref());
            assert_eq!(own, Some(instance_id), "an instance id leads to its member");
        }
        for member in members() {
            assert!(member.current.epoch <= self.epoch, "no member is ahead of its group: {member:?}");
            let is_set =
                |at_ms, timer: fn(_) -> Timer| timers.is_set(at_ms, &self.id, timer(member.id.clone()));
            let has_session = member.session_due_ms.is_some_and(|at_ms| is_set(at_ms, Timer::Session));
            assert!(has_session, "a member has a session: {member:?}");
            let revocation_ends = match member.rebalance_due_ms {
                Some(at_ms) => is_set(at_ms, Timer::Rebalance),
                None => member.current.revoking.is_empty() || member.is_classic(),
            };
            assert!(revocation_ends, "a member has a limited time to revoke: {member:?}");
        }
        if members()
            .all(|member| member.current.assigned.len() + member.current.revoking.len() <= VISITED_MAX)
        {
            self.assert_holders();
        }
    }

    fn assert_holders(&self) {
        let mut count = 0;
        for member in self.members.values() {
            for (item, resource) in member.current.held().filter_map(|item| Some((item, T::resource(item)?)))
            {
                let mut holders = self.holders.get(&resource).into_iter().flatten();
                let is_known = holders.any(|(id, held)| *id == member.id && held == item);
                assert!(is_known, "the holders of an item are known: {item:?} of {member:?}");
                count += 1;
            }
        }
        assert_eq!(
            self.holders.values().map(Vec::len).sum::<usize>(),
            count,
            "released items have no holders"
        );
    }

    /// The member is about to take this step towards its target.
    pub(super) fn assert_may_become(&self, member: &Member<T>, new: &Current<T::Item>) {
        let old = &member.current;
        assert!(old.epoch <= new.epoch, "a member's epoch never goes back: {member:?}, {new:?}");
        assert!(
            new.revoking.is_empty() || old.epoch == new.epoch,
            "a member revokes first: {member:?}, {new:?}"
        );
        for item in new.assigned.keys().filter(|item| !old.assigned.contains_key(item)) {
            assert!(member.target.contains(item), "a member gets only its target: {item:?} of {member:?}");
            let holders = T::resource(item).and_then(|resource| self.holders.get(&resource));
            for (id, held) in holders.into_iter().flatten().filter(|(id, _)| *id != member.id) {
                let theirs = &self.members[id].profile.subscription;
                let conflicts = T::conflicts((item, &member.profile.subscription), (held, theirs));
                // The simulation has to notice that bug by what members see.
                assert!(
                    !conflicts || planted(Bug::AssignedBeforeRevoked),
                    "an item has one owner: {item:?} of {id} goes to {}",
                    member.id
                );
            }
        }
    }
}
