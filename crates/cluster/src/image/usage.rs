//! Counts what topics use of limited resources, and the load of each broker. Every change updates the counts, so that no request has to
//! iterate over all topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::ids::BrokerId;

use super::TopicCopy;
use crate::config::ConfigMap;
use crate::ownership::Owned;

/// Bytes that a setting takes besides its text, in memory and in snapshots.
const SETTING_BYTES: usize = 100;

/// The counts. Entries that reach zero are removed, so that equal metadata has equal counts regardless of its history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Of all topics.
    total: TopicUsage,
    /// Of each owner's topics.
    owners: BTreeMap<Arc<str>, TopicUsage>,
    brokers: BTreeMap<BrokerId, BrokerLoad>,
}

/// What topics use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicUsage {
    pub partitions: usize,
    /// Computed by [`settings_bytes`] and [`copy_bytes`].
    pub settings_bytes: usize,
}

/// What is assigned to a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerLoad {
    /// Partitions of which it is the preferred leader.
    pub leaders: usize,
    pub replicas: usize,
}

impl Usage {
    /// What all topics use.
    pub fn total(&self) -> TopicUsage {
        self.total
    }

    /// What the topics of that owner use.
    pub fn of_owner(&self, owner: &str) -> TopicUsage {
        self.owners.get(owner).copied().unwrap_or_default()
    }

    pub(super) fn owned(&self, of: fn(&TopicUsage) -> usize) -> Owned {
        Owned { sum: of(&self.total), largest: self.owners.values().map(of).max().unwrap_or(0) }
    }

    /// The load of that broker.
    pub fn broker_load(&self, id: BrokerId) -> BrokerLoad {
        self.brokers.get(&id).copied().unwrap_or_default()
    }

    /// Counts a partition with these replicas, in a topic of that owner, as added (1) or removed (-1).
    pub(super) fn count_partition(&mut self, owner: Option<&Arc<str>>, replicas: &[BrokerId], by: isize) {
        self.change(owner, |usage| count(&mut usage.partitions, by));
        for (place, id) in replicas.iter().enumerate() {
            let load = self.brokers.entry(*id).or_default();
            count(&mut load.replicas, by);
            if place == 0 {
                count(&mut load.leaders, by);
            }
            if *load == BrokerLoad::default() {
                self.brokers.remove(id);
            }
        }
    }

    /// Changes the size of the settings of that owner's topics by `bytes`.
    pub(super) fn count_settings(&mut self, owner: Option<&Arc<str>>, bytes: isize) {
        self.change(owner, |usage| count(&mut usage.settings_bytes, bytes));
    }

    fn change(&mut self, owner: Option<&Arc<str>>, change: impl Fn(&mut TopicUsage)) {
        change(&mut self.total);
        let Some(owner) = owner else { return };
        let owned = self.owners.entry(owner.clone()).or_default();
        change(owned);
        if *owned == TopicUsage::default() {
            self.owners.remove(owner);
        }
    }
}

/// Bytes that the settings of a resource take.
pub fn settings_bytes(resource: &str, settings: &ConfigMap) -> usize {
    settings.iter().map(|(name, value)| setting_bytes(resource, name, value)).sum()
}

/// Bytes that one setting takes. Its record repeats the resource's name.
pub(super) fn setting_bytes(resource: &str, name: &str, value: &str) -> usize {
    SETTING_BYTES + resource.len() + name.len() + value.len()
}

/// Bytes that the copy into a topic takes. They count as settings of the topic.
pub fn copy_bytes(copy: Option<&TopicCopy>) -> usize {
    copy.map_or(0, |copy| {
        SETTING_BYTES
            + copy.origin.len()
            + copy.note.len()
            + size_of_val(copy.end_offsets.as_slice())
            + size_of_val(copy.pending_groups.as_slice())
    })
}

fn count(of: &mut usize, by: isize) {
    *of = of.saturating_add_signed(by);
}
