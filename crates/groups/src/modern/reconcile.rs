//! Moves a member towards its target. It keeps its epoch until it has released what it loses, and gets nothing that another still holds.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::invariants::ARE_CHECKED;
use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::wire::Str;

use super::{Current, GroupType, Member, ModernGroup};
use crate::context::Context;

impl<T: GroupType> ModernGroup<T> {
    /// Takes the next step for a member that uses the `owned` items, if it has said so. Returns whether its assigned items have changed.
    pub fn reconcile(&mut self, cx: &mut Context<'_>, id: &Str, owned: Option<&BTreeSet<T::Item>>) -> bool {
        let Some(member) = self.members.get_mut(id) else { return false };
        let has_resubscribed = std::mem::take(&mut member.has_resubscribed);
        let must_release = std::mem::take(&mut member.must_release);
        let member = &self.members[id];
        let old = &member.current;
        let is_revoking = uses_any::<T>(owned, &old.revoking);
        // A member is ahead of the target if the log ends within the records of a target assignment.
        let stays = is_revoking || old.is_reconciled_to(self.target_epoch) || old.epoch > self.target_epoch;
        if stays && !has_resubscribed && !must_release {
            return false;
        }

        let wants = |item: &T::Item| self.own.wants(cx.image, &member.profile.subscription, item);
        let awaits_promotion =
            |item: &T::Item| T::promoted(item).is_some_and(|to| member.target.contains(&to));
        let keeps =
            |item: &T::Item| (stays || member.target.contains(item) || awaits_promotion(item)) && wants(item);
        let (assigned, mut revoking): (BTreeMap<_, _>, BTreeMap<_, _>) =
            old.assigned.clone().into_iter().partition(|(item, _)| keeps(item) && !must_release);
        if is_revoking {
            revoking.extend(old.revoking.clone());
        }
        let mut new = Current { assigned, ..Current::default() };
        (new.epoch, new.previous_epoch) = (old.epoch, old.previous_epoch);
        if uses_any::<T>(owned, &revoking) {
            new.revoking = revoking;
        } else if old.epoch <= self.target_epoch {
            new.epoch = self.target_epoch;
            let promotions: BTreeMap<_, _> =
                old.assigned.keys().filter_map(|from| Some((T::promoted(from)?, from))).collect();
            for item in member.target.iter().filter(|item| wants(item)) {
                if new.assigned.contains_key(item) {
                    continue;
                }
                let replaced = promotions.get(item).copied();
                if self.is_free(member, item, |own| Some(own) != replaced && new.assigned.contains_key(own))
                    || planted(Bug::AssignedBeforeRevoked)
                {
                    if let Some(replaced) = replaced {
                        new.assigned.remove(replaced);
                    }
                    new.assigned.insert(item.clone(), new.epoch);
                } else {
                    new.is_waiting = true;
                }
            }
        }
        if new == *old {
            return false;
        }

        new.previous_epoch = old.epoch;
        let has_changed = !new.assigned.keys().eq(old.assigned.keys());
        if ARE_CHECKED {
            self.assert_may_become(member, &new);
        }
        self.set_current(id, new);
        self.time_revocation(cx, id);
        has_changed
    }

    /// Has every member revoke all of its items before it moves on towards its target.
    pub fn release_all(&mut self) {
        self.members.values_mut().for_each(|member| member.must_release = true);
    }

    /// Notes which items a member reports. Returns whether it is known to have learned its assignment: any reply may be lost.
    pub fn confirm(&mut self, id: &str, owned: Option<&BTreeSet<T::Item>>) -> bool {
        let Some(member) = self.members.get_mut(id) else { return false };
        if let Some(owned) = owned {
            member.is_unconfirmed = !owned.iter().eq(member.current.assigned.keys());
        }
        !member.is_unconfirmed
    }

    /// Whether a member could get an item now. `keeps` says which of the items that it holds itself count.
    pub fn is_free(&self, member: &Member<T>, item: &T::Item, keeps: impl Fn(&T::Item) -> bool) -> bool {
        let holders = T::resource(item).and_then(|resource| self.holders.get(&resource));
        !holders.into_iter().flatten().any(|(holder, held)| {
            let theirs = &self.members[holder].profile.subscription;
            (*holder != member.id || keeps(held))
                && T::conflicts((item, &member.profile.subscription), (held, theirs))
        })
    }

    /// Gives a member its rebalance timeout for what it has to revoke. Members of the classic protocol have other deadlines.
    pub fn time_revocation(&mut self, cx: &mut Context<'_>, id: &str) {
        let Some(member) = self.members.get(id).filter(|member| !member.is_classic()) else { return };
        let due_ms = cx.now.mono_ms + i64::from(member.profile.rebalance_timeout_ms);
        self.set_rebalance_due(cx, id, (!member.current.revoking.is_empty()).then_some(due_ms));
    }
}

/// Whether a member may still use one of these items in a way that matters to others. It may not have carried out a promotion yet.
fn uses_any<T: GroupType>(owned: Option<&BTreeSet<T::Item>>, items: &BTreeMap<T::Item, i32>) -> bool {
    let matters = |item: &T::Item| T::resource(item).is_some();
    let Some(owned) = owned else { return items.keys().any(matters) };
    !items.is_empty() && owned.iter().any(|item| matters(item) && covers::<T>(items, item))
}

/// Whether an item is one of these, or was promoted to one of them.
pub(super) fn covers<T: GroupType>(items: &BTreeMap<T::Item, i32>, item: &T::Item) -> bool {
    items.contains_key(item) || T::promoted(item).is_some_and(|to| items.contains_key(&to))
}
