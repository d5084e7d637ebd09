//! The memory of all transactional ids of a broker, by their owners. It is the only thing that its shards share.
//!
//! Ids and open transactions have separate parts: ids stay for days, and producers that have one must be able to go on. In each part an
//! owner may have [`OWNERS_SHARE`] times what is left, so that whoever has most is refused first.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_protocol::wire::Str;

use super::limits::{EXPIRING_OWNERS_MAX, ID_BYTES, IDS_KEPT_PERCENT, OPEN_TRANSACTIONS_SHARE, OWNER_BYTES};
use crate::limits::OWNERS_SHARE;
use crate::ownership::Owned;

#[derive(Debug)]
pub struct TransactionMemory {
    most: Usage,
    /// A leaf.
    ledger: Mutex<Ledger>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPart {
    Ids,
    OpenTransactions,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub ids_bytes: usize,
    pub open_bytes: usize,
}

#[derive(Debug, Default)]
struct Ledger {
    sum: Usage,
    /// Owners that have nothing are not in it.
    by_owner: BTreeMap<Str, Usage>,
}

/// What one shard has of the memory, until this is dropped.
#[derive(Debug)]
pub(super) struct Account {
    pub memory: Arc<TransactionMemory>,
    own: Ledger,
}

impl TransactionMemory {
    #[must_use]
    pub fn new(bytes_max: usize) -> Arc<Self> {
        let open_bytes = bytes_max / OPEN_TRANSACTIONS_SHARE;
        let most = Usage { ids_bytes: bytes_max - open_bytes, open_bytes };
        Arc::new(Self { most, ledger: Mutex::default() })
    }

    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let sum = self.lock().sum;
        sum.ids_bytes + sum.open_bytes
    }

    /// The bytes that owners have in a part, and its limit.
    #[must_use]
    pub fn owned(&self, part: MemoryPart) -> (Owned, usize) {
        let ledger = self.lock();
        let largest = ledger.by_owner.values().map(|own| own.of(part)).max().unwrap_or(0);
        (Owned { sum: ledger.sum.of(part), largest }, self.most.of(part))
    }

    /// The owners whose idle ids should expire early, each with about how many. Those with most come first, and are only cut down to what
    /// the next ones have.
    #[must_use]
    pub fn surplus_ids(&self) -> Vec<(Str, usize)> {
        let ledger = self.lock();
        let kept_bytes = self.most.ids_bytes / 100 * IDS_KEPT_PERCENT;
        if ledger.sum.ids_bytes <= kept_bytes {
            return Vec::new();
        }
        let mut surplus = ledger.sum.ids_bytes - kept_bytes;
        let mut owners: Vec<_> = ledger.by_owner.iter().map(|(owner, own)| (own.ids_bytes, owner)).collect();
        owners.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        let (mut level, mut above) = (0, 0);
        for (count, (bytes, _)) in (1..).zip(&owners) {
            above += bytes;
            level = above.saturating_sub(surplus) / count;
            if owners.get(count).is_none_or(|(next, _)| *next <= level) {
                break;
            }
        }
        let mut cuts = Vec::new();
        for (bytes, owner) in owners.into_iter().take(EXPIRING_OWNERS_MAX) {
            let count = bytes.saturating_sub(level).min(surplus).div_ceil(ID_BYTES);
            if count == 0 {
                break;
            }
            surplus = surplus.saturating_sub(count * ID_BYTES);
            cuts.push((owner.clone(), count));
        }
        cuts
    }

    /// Whether one of the owner's ids may grow from `before` to `after`.
    pub(super) fn check_growth(&self, owner: &str, before: Usage, after: Usage) -> Result<(), MemoryPart> {
        for part in [MemoryPart::Ids, MemoryPart::OpenTransactions] {
            let growth = after.of(part).saturating_sub(before.of(part));
            if growth == 0 {
                continue;
            }
            let ledger = self.lock();
            let left = self.most.of(part).saturating_sub(ledger.sum.of(part) + growth);
            if ledger.of(owner).of(part) + growth > left.saturating_mul(OWNERS_SHARE) {
                return Err(part);
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no code panics while it holds the ledger")
    }
}

impl Account {
    pub fn new(memory: Arc<TransactionMemory>) -> Self {
        Self { memory, own: Ledger::default() }
    }

    /// One of the owner's ids has changed.
    pub fn change(&mut self, owner: &Str, before: Usage, after: Usage) {
        if before != after {
            let (old, new) = self.own.change(owner, before, after);
            self.memory.lock().change(owner, old.with_owner(owner), new.with_owner(owner));
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        for (owner, own) in &self.own.by_owner {
            self.memory.lock().change(owner, own.with_owner(owner), Usage::default());
        }
    }
}

impl Ledger {
    fn of(&self, owner: &str) -> Usage {
        self.by_owner.get(owner).copied().unwrap_or_default()
    }

    /// Returns all that the owner had, and has.
    fn change(&mut self, owner: &Str, before: Usage, after: Usage) -> (Usage, Usage) {
        let old = self.of(owner);
        let new = old.changed(before, after);
        self.sum = self.sum.changed(before, after);
        if new == Usage::default() {
            self.by_owner.remove(owner);
        } else {
            self.by_owner.insert(owner.clone(), new);
        }
        (old, new)
    }
}

impl Usage {
    const fn of(self, part: MemoryPart) -> usize {
        match part {
            MemoryPart::Ids => self.ids_bytes,
            MemoryPart::OpenTransactions => self.open_bytes,
        }
    }

    const fn changed(self, before: Self, after: Self) -> Self {
        Self {
            ids_bytes: self.ids_bytes + after.ids_bytes - before.ids_bytes,
            open_bytes: self.open_bytes + after.open_bytes - before.open_bytes,
        }
    }

    /// With what a shard needs for each owner that has ids in it.
    fn with_owner(self, owner: &str) -> Self {
        let owner_bytes = if self.ids_bytes == 0 { 0 } else { OWNER_BYTES + owner.len() };
        Self { ids_bytes: self.ids_bytes + owner_bytes, ..self }
    }
}
