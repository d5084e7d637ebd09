//! The state of a member, and the functions that change it: they keep the group's indexes and sizes, and note what has to be stored.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::{GroupType, Key, ModernGroup, Refusal};
use crate::explain::shown;
use crate::limits::{HELD_ITEM_BYTES, MODERN_MEMBER_BYTES, TARGET_ITEM_BYTES};

#[derive(Debug)]
pub(crate) struct Member<T: GroupType> {
    pub id: Str,
    pub profile: Profile<T>,
    /// What it is to have at the epoch of the target assignment.
    pub target: BTreeSet<T::Item>,
    pub current: Current<T::Item>,
    /// By the monotonic clock.
    pub session_due_ms: Option<i64>,
    pub rebalance_due_ms: Option<i64>,
    pub session_renewed_ms: i64,
    /// [`Profile::held_bytes`].
    pub(super) profile_bytes: usize,
    /// Whether its assignment may have items that it no longer wants.
    pub(super) has_resubscribed: bool,
    /// Whether its next step is to revoke everything, whatever its target has.
    pub(super) must_release: bool,
    /// Whether it has not reported its assigned items as its own since they changed or were loaded.
    pub(super) is_unconfirmed: bool,
}

/// What a member says about itself. Its strings are detached.
#[derive(Debug, Default)]
pub(crate) struct Profile<T: GroupType> {
    pub instance_id: Option<Str>,
    pub rack_id: Option<Str>,
    pub client_id: Str,
    pub client_host: Str,
    pub rebalance_timeout_ms: i32,
    pub subscription: T::Subscription,
}

/// How far a member has come. Each item has the member's epoch at which it was assigned (KIP-1251).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Current<Item> {
    pub epoch: i32,
    /// Accepted as well, since the reply with the new epoch may have been lost.
    pub previous_epoch: i32,
    pub assigned: BTreeMap<Item, i32>,
    /// Taken from it, and not yet reported as released.
    pub revoking: BTreeMap<Item, i32>,
    /// Whether others still hold items of its target.
    pub is_waiting: bool,
}

impl<T: GroupType> Profile<T> {
    pub fn held_bytes(&self) -> usize {
        let names = self.instance_id.iter().chain(&self.rack_id).chain([&self.client_id, &self.client_host]);
        names.map(Str::len).sum::<usize>() + T::subscription_bytes(&self.subscription)
    }
}

impl<Item> Default for Current<Item> {
    fn default() -> Self {
        let (assigned, revoking) = (BTreeMap::new(), BTreeMap::new());
        Self { epoch: 0, previous_epoch: -1, assigned, revoking, is_waiting: false }
    }
}

impl<Item> Current<Item> {
    /// The value of `State` in the record of a member that waits.
    pub const UNRELEASED: i8 = 2;

    /// `State` in the records of consumer and share groups.
    pub fn state(&self) -> i8 {
        match (self.revoking.is_empty(), self.is_waiting) {
            (true, false) => 0,
            (false, _) => 1,
            (true, true) => Self::UNRELEASED,
        }
    }

    pub fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.epoch == target_epoch && self.revoking.is_empty() && !self.is_waiting
    }

    /// What it may be using.
    pub fn held(&self) -> impl Iterator<Item = &Item> {
        self.assigned.keys().chain(self.revoking.keys())
    }
}

impl<T: GroupType> Member<T> {
    pub fn is_classic(&self) -> bool {
        T::classic_session_timeout_ms(&self.profile.subscription).is_some()
    }

    pub(super) fn held_bytes(&self) -> usize {
        let held = self.current.assigned.len() + self.current.revoking.len();
        // Room for its target is taken at once, since nothing is refused to a member that moves towards it.
        let items = held.max(self.target.len()) * HELD_ITEM_BYTES + self.target.len() * TARGET_ITEM_BYTES;
        MODERN_MEMBER_BYTES + self.id.len() + self.profile_bytes + items
    }
}

impl<T: GroupType> ModernGroup<T> {
    pub fn member(&self, id: &str) -> Result<&Member<T>, Refusal> {
        self.members.get(id).ok_or_else(|| {
            let text = format!("Member {} is not a member of group {}.", shown(id), shown(&self.id));
            Refusal::new(ErrorCode::UnknownMemberId, text)
        })
    }

    /// Like the other setters it adds the member if necessary: after compaction its records come in any order.
    pub fn set_profile(&mut self, id: &Str, profile: Profile<T>) {
        let (id, old) = self.change(id, Key::Member, |member| {
            member.profile_bytes = profile.held_bytes();
            member.has_resubscribed = true;
            std::mem::replace(&mut member.profile, profile)
        });
        self.forget_instance(&id, &old);
        let new = &self.members[&id].profile;
        self.instances.extend(new.instance_id.clone().map(|instance_id| (instance_id, id.clone())));
        self.own.member_changed(&id, Some(&old.subscription), Some(&new.subscription));
        self.revision += 1;
        self.refreshed = None;
    }

    pub fn set_target(&mut self, id: &Str, target: BTreeSet<T::Item>) {
        self.change(id, Key::Target, |member| member.target = target);
    }

    pub fn set_current(&mut self, id: &Str, current: Current<T::Item>) {
        let (id, old) = self.change(id, Key::Current, |member| {
            member.is_unconfirmed |=
                !current.revoking.is_empty() || !current.assigned.keys().eq(member.current.assigned.keys());
            std::mem::replace(&mut member.current, current)
        });
        self.release(&id, &old);
        for item in self.members[&id].current.held() {
            if let Some(resource) = T::resource(item) {
                let holders = self.holders.entry(resource).or_insert_with(|| Vec::with_capacity(1));
                holders.push((id.clone(), item.clone()));
            }
        }
        self.revision += 1;
    }

    /// Removes a member whose timers are not running.
    pub(super) fn take_member(&mut self, id: &str) -> Option<Member<T>> {
        let member = self.members.remove(id)?;
        self.members_bytes -= member.held_bytes();
        self.forget_instance(&member.id, &member.profile);
        self.release(&member.id, &member.current);
        self.own.member_changed(&member.id, Some(&member.profile.subscription), None);
        if self.members.is_empty() {
            // Empty maps keep their last nodes.
            (self.members, self.instances, self.holders) = Default::default();
        }
        self.dirty.extend(Key::of_member(&member.id));
        self.revision += 1;
        self.refreshed = None;
        Some(member)
    }

    /// Also returns the group's own copy of the id.
    fn change<R>(&mut self, id: &Str, key: fn(Str) -> Key, f: impl FnOnce(&mut Member<T>) -> R) -> (Str, R) {
        if !self.members.contains_key(id) {
            self.add_member(id.detached());
        }
        let member = self.members.get_mut(id).expect("it has just been added");
        self.members_bytes -= member.held_bytes();
        let result = f(member);
        self.members_bytes += member.held_bytes();
        self.dirty.insert(key(member.id.clone()));
        (member.id.clone(), result)
    }

    fn add_member(&mut self, id: Str) {
        let member = Member::<T> {
            id: id.clone(),
            profile: Profile::default(),
            target: BTreeSet::new(),
            current: Current::default(),
            session_due_ms: None,
            session_renewed_ms: 0,
            rebalance_due_ms: None,
            profile_bytes: 0,
            has_resubscribed: false,
            must_release: false,
            is_unconfirmed: false,
        };
        self.members_bytes += member.held_bytes();
        self.own.member_changed(&id, None, Some(&member.profile.subscription));
        self.members.insert(id, member);
    }

    fn forget_instance(&mut self, id: &Str, profile: &Profile<T>) {
        let Some(instance_id) = &profile.instance_id else { return };
        if self.instances.get(instance_id) == Some(id) {
            self.instances.remove(instance_id);
        }
    }

    fn release(&mut self, id: &Str, current: &Current<T::Item>) {
        for resource in current.held().filter_map(T::resource) {
            let Some(holders) = self.holders.get_mut(&resource) else { continue };
            holders.retain(|(holder, _)| holder != id);
            if holders.is_empty() {
                self.holders.remove(&resource);
            }
        }
    }
}
