//! A table of what clients have lately done, with a bounded number of entries. To make room it forgets those of whoever has most.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use dashmap::DashMap;
use ottla_transport::server::{ConnectionInfo, network};

use crate::limits::{FORGOTTEN_SHARE, OBSERVED_NAME_BYTES_MAX};
use crate::metrics::budgets::Level;

/// The principal of a client on a listener without logins.
const ANONYMOUS: &str = "User:ANONYMOUS";

/// Who has sent a request, or has opened a connection.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sender<T> {
    pub client_id: T,
    /// `None` before a login.
    pub user: Option<T>,
    /// False if the client has only claimed to be that user.
    pub is_proven: bool,
    pub host: IpAddr,
}

impl<'a> Sender<&'a str> {
    pub fn of(connection: &'a ConnectionInfo) -> Self {
        let anonymous = || connection.login_max().is_none().then_some(ANONYMOUS);
        let user = connection.principal().or_else(anonymous);
        Self { client_id: connection.client_id(), user, is_proven: true, host: connection.peer().ip() }
    }

    /// Those who share a `ClientKey` have the same.
    pub(super) fn client(&self) -> impl Hash {
        self.user.filter(|user| self.is_proven && *user != ANONYMOUS).ok_or(network(self.host))
    }

    pub(super) fn owned(&self) -> Sender<Box<str>> {
        let Self { client_id, user, is_proven, host } = *self;
        Sender { client_id: client_id.into(), user: user.map(Into::into), is_proven, host }
    }
}

impl Sender<Box<str>> {
    pub fn is(&self, user: &str) -> bool {
        self.is_proven && self.user.as_deref() == Some(user)
    }
}

/// Brokers call themselves `broker-ID-PURPOSE`.
pub fn is_id_of_broker(client_id: &str) -> bool {
    let parts = client_id.strip_prefix("broker-").and_then(|rest| rest.split_once('-'));
    parts.is_some_and(|(id, _purpose)| id.parse::<u32>().is_ok())
}

/// Whether a client reads records only to report on them, so that its reads are not a topic's traffic.
pub fn is_id_of_inspector(client_id: &str) -> bool {
    matches!(client_id, "ottla-console" | "ottla-lag-probe")
}

/// What is remembered of a name.
pub fn cut(name: &str) -> &str {
    &name[..name.floor_char_boundary(OBSERVED_NAME_BYTES_MAX)]
}

#[derive(Clone, Debug)]
pub struct Entry<T> {
    pub sender: Sender<Box<str>>,
    /// When it was last noted.
    pub noted_ms: i64,
    pub value: T,
    /// Hashes of the client, and of the program within it: a client id on one host.
    owners: [u64; 2],
}

pub(crate) struct Recent<T> {
    /// By a keyed hash of the sender and what the entry is about, so that a lookup allocates nothing.
    entries: DashMap<u64, Entry<T>>,
    hasher: RandomState,
    count: AtomicUsize,
    count_max: usize,
    /// When something of worth was last forgotten early, or found no room.
    lost_ms: AtomicI64,
    /// Lets one thread make room at a time. It comes before the locks of `entries`.
    making_room: Mutex<()>,
}

impl<T> Recent<T> {
    pub(crate) fn new(count_max: usize) -> Self {
        Self {
            entries: DashMap::new(),
            hasher: RandomState::new(),
            count: AtomicUsize::new(0),
            count_max,
            lost_ms: AtomicI64::new(i64::MIN),
            making_room: Mutex::new(()),
        }
    }

    /// Changes the sender's entry about something, which is made by `new` if there is none. `None` if the table is full.
    pub(crate) fn note<R>(
        &self,
        sender: Sender<&str>,
        about: impl Hash,
        now_ms: i64,
        new: impl FnOnce() -> T,
        change: impl FnOnce(&mut Entry<T>) -> R,
    ) -> Option<R> {
        let entry = self.entries.entry(self.hasher.hash_one((sender, about))).or_try_insert_with(|| {
            let one_more = |count| (count < self.count_max).then_some(count + 1);
            self.count.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more)?;
            let client = self.hasher.hash_one(sender.client());
            let owners = [client, self.hasher.hash_one((client, sender.client_id, sender.host))];
            Ok::<_, usize>(Entry { sender: sender.owned(), noted_ms: now_ms, value: new(), owners })
        });
        let mut entry = entry.inspect_err(|_| self.lose(now_ms)).ok()?;
        let changed = change(&mut entry);
        entry.noted_ms = now_ms;
        Some(changed)
    }

    /// If the table is full, forgets a part of it: first what is not `of_worth`, then of the clients with most entries, within those of the
    /// programs with most, and of those the oldest. Returns how many of worth that were.
    pub(crate) fn make_room(&self, now_ms: i64, of_worth: impl Fn(&T) -> bool) -> u64 {
        let is_full = || self.count.load(Ordering::Relaxed) >= self.count_max;
        if !is_full() {
            return 0;
        }
        let _alone = self.making_room.lock().expect("no code panics while it makes room");
        if !is_full() {
            return 0;
        }
        let all = self
            .entries
            .iter()
            .map(|it| (0, Reverse((of_worth(&it.value), it.noted_ms)), it.owners, *it.key()));
        let mut ranked: Vec<_> = all.collect();
        // An entry's rank becomes its place among those of its program, and then among those of its client.
        for level in [1, 0] {
            ranked.sort_unstable();
            let mut places: HashMap<u64, usize> = HashMap::new();
            for (rank, _, owners, _) in &mut ranked {
                *rank = *places.entry(owners[level]).and_modify(|place| *place += 1).or_default();
            }
        }
        ranked.sort_unstable_by_key(|&(rank, age @ Reverse((is_of_worth, _)), ..)| (!is_of_worth, rank, age));
        let mut lost = 0;
        for (.., key) in ranked.iter().rev().take(self.count_max.div_ceil(FORGOTTEN_SHARE)) {
            if let Some((_, entry)) = self.entries.remove(key) {
                self.count.fetch_sub(1, Ordering::Relaxed);
                lost += u64::from(of_worth(&entry.value));
            }
        }
        if lost > 0 {
            self.lose(now_ms);
        }
        lost
    }

    pub(crate) fn retain(&self, is_kept: impl Fn(&Entry<T>) -> bool) {
        self.entries.retain(|_, entry| {
            let is_kept = is_kept(entry);
            self.count.fetch_sub(usize::from(!is_kept), Ordering::Relaxed);
            is_kept
        });
    }

    /// What `pick` makes of the entries, in no order. It must not use the table.
    pub(crate) fn find<R>(&self, mut pick: impl FnMut(&Entry<T>) -> Option<R>) -> Vec<R> {
        self.entries.iter().filter_map(|entry| pick(&entry)).collect()
    }

    pub(crate) fn lose(&self, now_ms: i64) {
        self.lost_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn has_lost_since(&self, since_ms: i64) -> bool {
        self.lost_ms.load(Ordering::Relaxed) >= since_ms
    }

    pub(crate) fn level(&self) -> Level {
        Level::of(self.count.load(Ordering::Relaxed) as u64, self.count_max as u64)
    }
}
