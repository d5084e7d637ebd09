//! An object of the relay, as those who wait for it see it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use ottla_protocol::ids::{BrokerId, Uuid};

use crate::wait::ReadyList;

/// Records which brokers have an object in memory. It does not hold the contents.
#[derive(Debug)]
pub struct RelayObject {
    id: Uuid,
    /// A leaf.
    state: Mutex<ObjectState>,
}

#[derive(Debug, Default)]
struct ObjectState {
    /// The brokers that will be asked to load it; once it is settled, those that have loaded it.
    brokers: BTreeSet<BrokerId>,
    is_settled: bool,
    waiters: Vec<(Weak<ReadyList>, u32)>,
}

/// Whether a broker has an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Availability {
    Pending,
    Loaded,
    Missing,
}

/// Where the payload of a batch is, which is everything after its header.
#[derive(Clone, Debug)]
pub struct Location {
    /// The object.
    pub object: Arc<RelayObject>,
    /// The number of bytes before the payload.
    pub position: i32,
}

impl RelayObject {
    pub(super) fn new(id: Uuid) -> Arc<Self> {
        Arc::new(Self { id, state: Mutex::default() })
    }

    /// An object of another broker, which `holders` have loaded.
    #[must_use]
    pub fn settled(id: Uuid, holders: impl IntoIterator<Item = BrokerId>) -> Arc<Self> {
        let object = Self::new(id);
        object.settle(holders.into_iter().collect());
        object
    }

    /// Its id, which is also its name in the folder of the broker that uploads it.
    #[must_use]
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// The brokers that have loaded it; `None` until it is settled.
    #[must_use]
    pub fn holders(&self) -> Option<BTreeSet<BrokerId>> {
        let state = self.lock();
        state.is_settled.then(|| state.brokers.clone())
    }

    /// Puts `number` into `ready_list` when the object is settled, which may be now.
    pub fn watch(&self, ready_list: &Arc<ReadyList>, number: u32) {
        let mut state = self.lock();
        if state.is_settled {
            drop(state);
            ready_list.put(number);
        } else {
            state.waiters.push((Arc::downgrade(ready_list), number));
        }
    }

    pub(super) fn availability(&self, broker: BrokerId) -> Availability {
        let state = self.lock();
        match (state.brokers.contains(&broker), state.is_settled) {
            (true, false) => Availability::Pending,
            (true, true) => Availability::Loaded,
            (false, _) => Availability::Missing,
        }
    }

    pub(super) fn add_receivers(&self, receivers: impl Iterator<Item = BrokerId>) {
        self.lock().brokers.extend(receivers);
    }

    pub(super) fn receivers(&self) -> BTreeSet<BrokerId> {
        self.lock().brokers.clone()
    }

    pub(super) fn settle(&self, holders: BTreeSet<BrokerId>) {
        let settled = ObjectState { brokers: holders, is_settled: true, waiters: Vec::new() };
        let before = std::mem::replace(&mut *self.lock(), settled);
        for (ready_list, number) in before.waiters {
            ready_list.upgrade().inspect(|ready_list| ready_list.put(number));
        }
    }

    fn lock(&self) -> MutexGuard<'_, ObjectState> {
        self.state.lock().expect("no code panics while it holds an object")
    }
}
