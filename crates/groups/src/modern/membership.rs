//! How members join, stay and leave. The texts of refusals are Kafka's.

use std::collections::BTreeSet;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::reconcile::covers;
use super::{Change, Current, Departure, GroupType, Member, ModernGroup, Profile, Refusal};
use crate::Client;
use crate::context::Context;
use crate::explain::shown;
use crate::limits::{ID_BYTES_MAX, MODERN_MEMBER_BYTES, MODERN_MEMBERS_BYTES_MAX, SUBSCRIPTION_BYTES_MAX};
use crate::pulse::Silence;
use crate::timers::Timer;

pub(crate) const JOIN_EPOCH: i32 = 0;
/// A static member leaves, and its items are kept for it until its session expires.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// What the heartbeats of all types have. `None` and -1 mean that something is unchanged.
#[derive(Debug)]
pub(crate) struct Heartbeat<'a, T: GroupType> {
    pub client: &'a Client,
    pub member_id: &'a Str,
    pub member_epoch: i32,
    pub instance_id: Option<&'a Str>,
    pub rack_id: Option<&'a Str>,
    pub rebalance_timeout_ms: i32,
    /// The whole subscription, with detached strings. [`ModernGroup::sender`] has the parts that the request leaves out.
    pub subscription: Option<T::Subscription>,
    /// The items that the member uses.
    pub owned: Option<BTreeSet<T::Item>>,
}

impl<T: GroupType> ModernGroup<T> {
    /// The member whose state a heartbeat continues: the one with its instance id, or else with its member id.
    pub fn sender(&self, member_id: &str, instance_id: Option<&Str>) -> Option<&Member<T>> {
        instance_id.and_then(|id| self.static_member(id)).or_else(|| self.members.get(member_id))
    }

    /// Whether a heartbeat that does not leave is accepted.
    pub fn check(&self, cx: &Context<'_>, beat: &Heartbeat<'_, T>) -> Result<(), Refusal> {
        if beat.member_epoch != JOIN_EPOCH {
            check_epoch(self.identify(beat.member_id, beat.instance_id)?, beat)?;
        } else if let Some(instance_id) = beat.instance_id
            && let Some(holder) = self.static_member(instance_id)
            && holder.id != *beat.member_id
        {
            // A member of the classic protocol cannot say that it leaves.
            let is_released = holder.current.epoch == STATIC_LEAVE_EPOCH || holder.is_classic();
            if !is_released || self.members.contains_key(beat.member_id) {
                let text = format!(
                    "Static member {} with instance id {} cannot join the group because the instance id is owned by member {}.",
                    shown(beat.member_id),
                    shown(instance_id),
                    shown(&holder.id)
                );
                return Err(Refusal::new(ErrorCode::UnreleasedInstanceId, text));
            }
        }
        self.check_room(cx, beat)
    }

    /// The part of [`Self::check`] that is about limits.
    pub fn check_room(&self, cx: &Context<'_>, beat: &Heartbeat<'_, T>) -> Result<(), Refusal> {
        let sender = self.sender(beat.member_id, beat.instance_id);
        let size_max = T::config(cx.config).size_max;
        if sender.is_none() && self.members.len() >= size_max {
            let text =
                format!("The {} group has reached its maximum capacity of {size_max} members.", T::NAME);
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, text));
        }
        let mut names =
            [beat.member_id, &beat.client.id].into_iter().chain(beat.instance_id).chain(beat.rack_id);
        if names.any(|name| name.len() > ID_BYTES_MAX) {
            let text = format!("An id has more than {ID_BYTES_MAX} bytes.");
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
        if beat.subscription.as_ref().is_some_and(|new| T::subscription_bytes(new) > SUBSCRIPTION_BYTES_MAX) {
            let text = format!("The subscription takes more than {SUBSCRIPTION_BYTES_MAX} bytes.");
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
        let bytes = changed_profile(sender, beat).map_or(0, |profile| profile.held_bytes());
        let growth = match sender {
            Some(member) => bytes.saturating_sub(member.profile_bytes),
            None => MODERN_MEMBER_BYTES + beat.member_id.len() + bytes,
        };
        if growth > 0 && self.members_bytes + growth > MODERN_MEMBERS_BYTES_MAX {
            let text = format!("The members of the group take more than {MODERN_MEMBERS_BYTES_MAX} bytes.");
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, text));
        }
        cx.check_room(growth)
    }

    /// Adds or updates the member of a heartbeat that was checked, and restarts its session.
    pub fn admit(&mut self, cx: &mut Context<'_>, beat: &Heartbeat<'_, T>) {
        let id = beat.member_id;
        if self.members.is_empty() {
            // As in a new group, the first member does not wait for the assignment interval.
            self.target_timestamp_ms = 0;
        }
        if let Some(old) = self.sender(id, beat.instance_id)
            && (old.id != *id || old.current.epoch == STATIC_LEAVE_EPOCH)
        {
            self.replace_member(cx, &old.id.clone(), id);
        }
        let old = self.members.get(id);
        if let Some(profile) = changed_profile(old, beat) {
            let change = match old {
                None => Some(Change::Joined(id.detached())),
                Some(old) => {
                    T::needs_new_target(&old.profile, &profile).then(|| Change::Resubscribed(old.id.clone()))
                }
            };
            self.set_profile(id, profile);
            if let Some(change) = change {
                self.changes.push(change);
                self.bump_epoch();
            }
        }
        self.touch_session(cx, id);
    }

    /// Handles a heartbeat with a negative epoch.
    pub fn leave(&mut self, cx: &mut Context<'_>, beat: &Heartbeat<'_, T>) -> Result<(), Refusal> {
        let member = self.identify(beat.member_id, beat.instance_id)?;
        if beat.member_epoch == STATIC_LEAVE_EPOCH && beat.instance_id.is_some() {
            let current = released(&member.current, STATIC_LEAVE_EPOCH);
            self.set_current(beat.member_id, current);
            self.set_rebalance_due(cx, beat.member_id, None);
        } else {
            self.remove_member(cx, beat.member_id, Departure::Left);
        }
        Ok(())
    }

    pub fn remove_member(&mut self, cx: &mut Context<'_>, id: &str, departure: Departure) {
        self.stop_timers(cx, id);
        if let Some(member) = self.take_member(id) {
            self.changes.push(Change::Removed(member.id, departure));
            self.bump_epoch();
            if self.members.is_empty() {
                self.clear_target(cx.now.wall_ms);
            }
        }
    }

    /// Restarts the member's session.
    pub fn touch_session(&mut self, cx: &mut Context<'_>, id: &str) {
        let Some(member) = self.members.get_mut(id) else { return };
        let classic_ms = T::classic_session_timeout_ms(&member.profile.subscription);
        let due_ms = cx.now.mono_ms + i64::from(classic_ms.unwrap_or(self.settings.session_timeout_ms));
        member.session_renewed_ms = cx.now.mono_ms;
        cx.set_timer(&self.id, Timer::Session(member.id.clone()), &mut member.session_due_ms, Some(due_ms));
    }

    pub fn silences(&self, now_ms: i64) -> Vec<Silence> {
        let silence = |member: &Member<T>| {
            // A member of the classic protocol chooses its interval, which should not exceed a third of its session.
            let classic_ms = T::classic_session_timeout_ms(&member.profile.subscription).map(|ms| ms / 3);
            Silence {
                member_id: member.id.clone(),
                ms: now_ms - member.session_renewed_ms,
                heartbeat_interval_ms: Some(classic_ms.unwrap_or(self.settings.heartbeat_interval_ms)),
            }
        };
        self.members.values().filter(|it| it.session_due_ms.is_some()).map(silence).collect()
    }

    /// Sets or cancels the time at which the member is removed as too slow.
    pub fn set_rebalance_due(&mut self, cx: &mut Context<'_>, id: &str, due_ms: Option<i64>) {
        let Some(member) = self.members.get_mut(id) else { return };
        cx.set_timer(&self.id, Timer::Rebalance(member.id.clone()), &mut member.rebalance_due_ms, due_ms);
    }

    pub fn stop_timers(&mut self, cx: &mut Context<'_>, id: &str) {
        self.set_rebalance_due(cx, id, None);
        let Some(member) = self.members.get_mut(id) else { return };
        cx.set_timer(&self.id, Timer::Session(member.id.clone()), &mut member.session_due_ms, None);
    }

    /// A static member continues under a new id, with its items and without a new target assignment.
    fn replace_member(&mut self, cx: &mut Context<'_>, old_id: &Str, new_id: &Str) {
        self.stop_timers(cx, old_id);
        let Some(old) = self.take_member(old_id) else { return };
        self.set_profile(new_id, old.profile);
        self.set_target(new_id, old.target);
        self.set_current(new_id, released(&old.current, JOIN_EPOCH));
        self.changes.push(Change::Replaced { old_id: old.id, new_id: new_id.detached() });
    }

    /// The member that has sent a heartbeat other than its first.
    pub fn identify(&self, member_id: &Str, instance_id: Option<&Str>) -> Result<&Member<T>, Refusal> {
        let Some(instance_id) = instance_id else { return self.member(member_id) };
        let Some(holder) = self.static_member(instance_id) else {
            let text = format!("Instance id {} is unknown.", shown(instance_id));
            return Err(Refusal::new(ErrorCode::UnknownMemberId, text));
        };
        if holder.id != *member_id {
            let text = format!(
                "Static member {} with instance id {} was fenced by member {}.",
                shown(member_id),
                shown(instance_id),
                shown(&holder.id)
            );
            return Err(Refusal::new(ErrorCode::FencedInstanceId, text));
        }
        Ok(holder)
    }
}

/// The previous epoch is accepted from a member that uses nothing but what it has now.
fn check_epoch<T: GroupType>(member: &Member<T>, beat: &Heartbeat<'_, T>) -> Result<(), Refusal> {
    let Current { epoch, previous_epoch, assigned, .. } = &member.current;
    let is_harmless = || match &beat.owned {
        Some(owned) => owned.iter().all(|item| covers::<T>(assigned, item)),
        // Members of share groups never report items.
        None => !T::HAS_OFFSETS,
    };
    let sent = beat.member_epoch;
    if sent == *epoch || (sent < *epoch && sent == *previous_epoch && is_harmless()) {
        return Ok(());
    }
    let text = format!(
        "The {} group member has a {} member epoch ({sent}) than the one known by the group coordinator ({epoch}). The member must \
         abandon all its partitions and rejoin.",
        T::NAME,
        if sent > *epoch { "greater" } else { "smaller" }
    );
    Err(Refusal::new(ErrorCode::FencedMemberEpoch, text))
}

/// The member's profile after a heartbeat, unless it stays the same.
fn changed_profile<T: GroupType>(old: Option<&Member<T>>, beat: &Heartbeat<'_, T>) -> Option<Profile<T>> {
    let is_new = old.is_none();
    let none = Profile::<T> { rebalance_timeout_ms: -1, ..Profile::default() };
    let old = old.map_or(&none, |member| &member.profile);
    let instance_id = beat.instance_id.or(old.instance_id.as_ref());
    let rack_id = beat.rack_id.or(old.rack_id.as_ref());
    let rebalance_timeout_ms =
        if beat.rebalance_timeout_ms == -1 { old.rebalance_timeout_ms } else { beat.rebalance_timeout_ms };
    let is_same = instance_id == old.instance_id.as_ref()
        && rack_id == old.rack_id.as_ref()
        && rebalance_timeout_ms == old.rebalance_timeout_ms
        && (&beat.client.id, &beat.client.host) == (&old.client_id, &old.client_host)
        && beat.subscription.as_ref().is_none_or(|new| *new == old.subscription);
    (is_new || !is_same).then(|| Profile {
        instance_id: instance_id.map(Str::detached),
        rack_id: rack_id.map(Str::detached),
        client_id: beat.client.id.detached(),
        client_host: beat.client.host.detached(),
        rebalance_timeout_ms,
        subscription: beat.subscription.as_ref().unwrap_or(&old.subscription).clone(),
    })
}

/// The assignment of a static member whose process has ended. Its successor may commit with any epoch that it gets.
fn released<Item: Clone + Ord>(current: &Current<Item>, epoch: i32) -> Current<Item> {
    let assigned = current.assigned.keys().map(|item| (item.clone(), 0)).collect();
    Current { epoch, previous_epoch: 0, assigned, ..Current::default() }
}
