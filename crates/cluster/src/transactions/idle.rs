//! The ids of a shard that only wait for their expiry. They are kept small, since some clients leave millions behind: Flink's sink takes a
//! new one for each checkpoint.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;

use super::transaction::Transaction;
use super::{Partitions, Producer, State, TransactionVersion, TransactionView};

static NO_PARTITIONS: Partitions = Partitions::new();

/// Times are by the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct IdleIds {
    by_id: BTreeSet<Idle>,
    /// No owner is without ids.
    by_owner: BTreeMap<Str, BTreeSet<(i64, Idle)>>,
    /// When the first id of each owner expires.
    expiries: BTreeSet<(i64, Str)>,
}

/// Compares as its id does.
#[derive(Clone, Debug)]
struct Idle(Arc<Packed>);

/// A [`Transaction`] that is not open, without its padding.
#[derive(Debug)]
struct Packed {
    id: Box<str>,
    /// Shared by all ids of the owner.
    owner: Arc<Str>,
    expires_ms: i64,
    producer_id: ProducerId,
    epoch: i16,
    last_id: ProducerId,
    last_epoch: Option<i16>,
    state: State,
    version: TransactionVersion,
    timeout_ms: i32,
    start_ms: i64,
    updated_ms: i64,
}

impl IdleIds {
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// The id must not be there yet.
    pub fn insert(&mut self, id: &str, transaction: &Transaction, expires_ms: i64) {
        let Transaction { producer, last, state, version, timeout_ms, start_ms, updated_ms, .. } =
            *transaction;
        let other = self.by_owner.get(&transaction.owner).and_then(BTreeSet::first);
        let owner = other.map_or_else(|| Arc::new(transaction.owner.clone()), |(_, it)| it.0.owner.clone());
        let idle = Idle(Arc::new(Packed {
            id: id.into(),
            owner: owner.clone(),
            expires_ms,
            producer_id: producer.id,
            epoch: producer.epoch,
            last_id: last.map_or(ProducerId::NONE, |last| last.id),
            last_epoch: last.map(|last| last.epoch),
            state,
            version,
            timeout_ms,
            start_ms,
            updated_ms,
        }));
        self.by_id.insert(idle.clone());
        self.change_owned(&owner, |owned| owned.insert((expires_ms, idle)));
    }

    /// Returns its state, and when it expires.
    pub fn remove(&mut self, id: &str) -> Option<(Transaction, i64)> {
        let idle = self.by_id.take(id)?;
        let (transaction, expires_ms) = (idle.0.unpacked(), idle.0.expires_ms);
        self.change_owned(&transaction.owner, |owned| owned.remove(&(expires_ms, idle)));
        Some((transaction, expires_ms))
    }

    /// Frees each id as it is taken.
    pub fn into_transactions(self) -> impl Iterator<Item = (Str, Transaction)> {
        drop(self.by_owner);
        self.by_id.into_iter().map(|idle| (Str::from(&*idle.0.id), idle.0.unpacked()))
    }

    #[cfg(test)]
    pub fn transactions(&self) -> impl Iterator<Item = (Str, Transaction)> {
        self.by_id.iter().map(|idle| (Str::from(&*idle.0.id), idle.0.unpacked()))
    }

    pub fn describe(&self, id: &str) -> Option<TransactionView<'_>> {
        self.by_id.get(id).map(|idle| idle.0.view())
    }

    /// In the order of ids.
    pub fn list<'a>(&'a self, from: Bound<&str>) -> impl Iterator<Item = TransactionView<'a>> + use<'a> {
        self.by_id.range::<str, _>((from, Bound::Unbounded)).map(|idle| idle.0.view())
    }

    /// The id that expires next, and when.
    pub fn next_to_expire(&self) -> Option<(i64, &str)> {
        self.nth_to_expire(&self.expiries.first()?.1, 0)
    }

    /// The same among an owner's ids, after `index` others.
    pub fn nth_to_expire(&self, owner: &str, index: usize) -> Option<(i64, &str)> {
        self.by_owner.get(owner)?.iter().nth(index).map(|(expires_ms, idle)| (*expires_ms, &*idle.0.id))
    }

    fn change_owned(&mut self, owner: &Str, change: impl FnOnce(&mut BTreeSet<(i64, Idle)>) -> bool) {
        let owned = self.by_owner.entry(owner.clone()).or_default();
        let before = owned.first().map(|(expires_ms, _)| *expires_ms);
        assert!(change(owned), "an id is in both sets or in none");
        let after = owned.first().map(|(expires_ms, _)| *expires_ms);
        if before == after {
            return;
        }
        if let Some(expires_ms) = before {
            self.expiries.remove(&(expires_ms, owner.clone()));
        }
        if let Some(expires_ms) = after {
            self.expiries.insert((expires_ms, owner.clone()));
        } else {
            self.by_owner.remove(owner);
        }
    }
}

impl Packed {
    fn unpacked(&self) -> Transaction {
        Transaction {
            owner: Str::clone(&self.owner),
            producer: Producer { id: self.producer_id, epoch: self.epoch },
            last: self.last_epoch.map(|epoch| Producer { id: self.last_id, epoch }),
            next_id: None,
            state: self.state,
            version: self.version,
            timeout_ms: self.timeout_ms,
            partitions: Partitions::new(),
            start_ms: self.start_ms,
            updated_ms: self.updated_ms,
        }
    }

    fn view(&self) -> TransactionView<'_> {
        TransactionView {
            transactional_id: Str::from(&*self.id),
            state: self.state,
            producer: Producer { id: self.producer_id, epoch: self.epoch },
            timeout_ms: self.timeout_ms,
            start_ms: self.start_ms,
            partitions: &NO_PARTITIONS,
        }
    }
}

impl Borrow<str> for Idle {
    fn borrow(&self) -> &str {
        &self.0.id
    }
}

impl PartialEq for Idle {
    fn eq(&self, other: &Self) -> bool {
        self.0.id == other.0.id
    }
}

impl Eq for Idle {}

impl PartialOrd for Idle {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Idle {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.id.cmp(&other.0.id)
    }
}
