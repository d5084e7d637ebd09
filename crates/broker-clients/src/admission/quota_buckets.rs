//! What clients have used of their quotas: a token bucket for each group of clients that shares one. Buckets count the time that an amount
//! takes at the quota's rate, so that clients with different rates can share one if memory is short.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_cluster::quotas::QuotaKind;
use ottla_protocol::wire::Str;
use ottla_transport::server::ClientKey;
use ottla_transport::token_bucket::{Rate, TokenBucket};

use super::budget::{Budget, Reservation};
use super::quota_line::QuotaLine;
use crate::limits::FETCH_QUOTA_TURN;
use crate::metrics::Metrics;
use crate::metrics::budgets::Limit;
use crate::metrics::refusals::BudgetKind;

pub const NO_ROOM_FOR_BUCKET: &str = "a client shares its quota with others, for lack of memory to count it apart: use fewer \
    client ids, or set quotas for users instead";

/// The clients that share a quota. A name that does not tell them apart is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BucketKey {
    pub kind: QuotaKind,
    pub user: Option<Str>,
    pub client_id: Option<Str>,
}

/// One quota's terms.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    pub rate: Rate,
    /// Debt beyond this is forgiven.
    pub pause_max: Duration,
}

#[derive(Debug)]
pub(super) struct QuotaBuckets {
    entries: HashMap<BucketKey, Entry>,
    /// For clients that get no entry: they choose their ids, and must not escape their quotas by using many.
    overflow: HashMap<QuotaKind, TokenBucket>,
    budget: Arc<Budget>,
    metrics: Arc<Metrics>,
}

#[derive(Debug)]
struct Entry {
    bucket: TokenBucket,
    /// The rate at which the bucket was used. At another one it begins anew.
    per_second: f64,
    line: QuotaLine,
    memory: Reservation,
}

impl QuotaBuckets {
    pub(super) fn new(bytes_max: usize, metrics: Arc<Metrics>) -> Self {
        let budget = Budget::new(&metrics.budgets, Limit::QUOTA_BUCKETS, bytes_max);
        Self { entries: HashMap::new(), overflow: HashMap::new(), budget, metrics }
    }

    /// Counts `amount`, or gives it back if it is negative. Returns how long the client has to pause.
    pub(super) fn take(
        &mut self,
        key: BucketKey,
        client: &ClientKey,
        amount: f64,
        terms: Terms,
        now: Instant,
    ) -> Duration {
        terms.take(self.find(key, client, terms, now).0, amount, now)
    }

    /// How many bytes a connection may fetch now; 0 if it is not its turn.
    pub(super) fn fetch_allowance(
        &mut self,
        key: BucketKey,
        client: &ClientKey,
        connection_id: u64,
        terms: Terms,
        now: Instant,
    ) -> f64 {
        let (bucket, line) = self.find(key, client, terms, now);
        let credit = bucket.credit(terms.time(), now);
        let debt = Duration::try_from_secs_f64((-credit).max(0.0)).unwrap_or(Duration::MAX);
        if !line.unwrap_or(&QuotaLine::default()).admits(connection_id, debt) {
            return 0.0;
        }
        credit.max(FETCH_QUOTA_TURN.as_secs_f64()) * terms.rate.per_second
    }

    /// Records were withheld from a connection. Without memory for its place it counts as the last.
    pub(super) fn wait_in_line(&mut self, key: &BucketKey, connection_id: u64, now: Instant) {
        if let Some(Entry { line, memory, .. }) = self.entries.get_mut(key) {
            line.wait(connection_id, now, |bytes| memory.resize(key.entry_bytes() + bytes));
        }
    }

    /// A connection has got records.
    pub(super) fn leave_line(&mut self, key: &BucketKey, connection_id: u64) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.line.served(connection_id);
        }
    }

    /// The bucket that counts for `key`, with its line unless it is that for the overflow.
    fn find(
        &mut self,
        key: BucketKey,
        client: &ClientKey,
        terms: Terms,
        now: Instant,
    ) -> (&mut TokenBucket, Option<&QuotaLine>) {
        let (bucket, per_second) = (TokenBucket::new(now), terms.rate.per_second);
        if !self.entries.contains_key(&key) {
            let Some(memory) = self.budget.reserve(client, key.entry_bytes()) else {
                self.metrics.refusals.note(BudgetKind::QuotaBuckets, Some(client), NO_ROOM_FOR_BUCKET);
                return (self.overflow.entry(key.kind).or_insert(bucket), None);
            };
            self.entries
                .insert(key.clone(), Entry { bucket, per_second, line: QuotaLine::default(), memory });
        }
        let entry = self.entries.get_mut(&key).expect("inserted above");
        if entry.per_second.to_bits() != per_second.to_bits() {
            (entry.bucket, entry.per_second) = (bucket, per_second);
        }
        (&mut entry.bucket, Some(&entry.line))
    }

    pub(super) fn has(&self, key: &BucketKey) -> bool {
        self.entries.contains_key(key)
    }

    /// Forgives the debt of clients without an entry, since it is not known at which rates they have made it.
    pub(super) fn clear_overflow(&mut self) {
        self.overflow.clear();
    }

    /// Removes the entries that are as good as new.
    pub(super) fn sweep(&mut self, now: Instant) {
        let time = Rate { per_second: 1.0, burst: Duration::ZERO };
        self.entries.retain(|_, entry| !entry.bucket.take(0.0, time, now).is_zero());
    }
}

impl BucketKey {
    /// A hash table may be half empty.
    fn entry_bytes(&self) -> usize {
        let names = self.user.iter().chain(&self.client_id);
        2 * size_of::<(Self, Entry)>() + names.map(Str::len).sum::<usize>()
    }
}

impl Terms {
    /// The rate in the unit of the buckets.
    fn time(self) -> Rate {
        Rate { per_second: 1.0, ..self.rate }
    }

    fn take(self, bucket: &mut TokenBucket, amount: f64, now: Instant) -> Duration {
        let time = self.time();
        let pause = bucket.take(amount / self.rate.per_second, time, now);
        if pause > self.pause_max {
            bucket.take(-(pause - self.pause_max).as_secs_f64(), time, now);
        }
        pause.min(self.pause_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn terms(per_second: f64) -> Terms {
        Terms { rate: Rate { per_second, burst: Duration::from_secs(2) }, pause_max: Duration::MAX }
    }

    fn key(client_id: &str) -> BucketKey {
        BucketKey { kind: QuotaKind::Produce, user: None, client_id: Some(client_id.into()) }
    }

    fn user(name: &str) -> ClientKey {
        ClientKey::User(name.into())
    }

    #[test]
    fn those_with_one_key_share_a_debt_until_their_rate_changes() {
        let (mut buckets, now) = (QuotaBuckets::new(1 << 20, Arc::default()), Instant::now());
        let mut take = |id, name, rate| buckets.take(key(id), &user(name), 300.0, terms(rate), now).as_secs();
        assert_eq!([take("a", "alice", 100.0), take("a", "bob", 100.0), take("b", "bob", 100.0)], [1, 4, 1]);
        assert_eq!([take("a", "alice", 300.0), take("b", "bob", 50.0)], [0, 4]);
    }

    #[test]
    fn a_fetch_may_have_the_rest_of_the_burst_then_a_turn_and_in_much_debt_nothing() {
        let (mut buckets, now, alice) =
            (QuotaBuckets::new(1 << 20, Arc::default()), Instant::now(), user("alice"));
        let allowed = [0.0, 50.0, 150.0, 200.0, 1.0].map(|amount| {
            buckets.take(key("a"), &alice, amount, terms(100.0), now);
            buckets.fetch_allowance(key("a"), &alice, 1, terms(100.0), now).to_string()
        });
        assert_eq!(allowed, ["200", "150", "25", "25", "0"]);
    }

    #[test]
    fn debt_beyond_the_longest_pause_is_forgiven() {
        let (mut buckets, now) = (QuotaBuckets::new(1 << 20, Arc::default()), Instant::now());
        let (second, alice) = (Duration::from_secs(1), user("alice"));
        let terms = Terms { pause_max: second, ..terms(1.0) };
        assert_eq!(buckets.take(key("a"), &alice, 1000.0, terms, now), second);
        assert_eq!(buckets.take(key("a"), &alice, 0.0, terms, now + second), Duration::ZERO);
    }

    #[test]
    fn a_client_with_too_many_ids_shares_one_bucket_and_leaves_entries_for_others() {
        let (mut buckets, now) =
            (QuotaBuckets::new(32 * key("000").entry_bytes(), Arc::default()), Instant::now());
        let mut take =
            |id: &str, name| buckets.take(key(id), &user(name), 100.0, terms(100.0), now).as_secs();
        let pauses: Vec<u64> = (100..121).map(|id| take(&id.to_string(), "eve")).collect();
        assert_eq!(pauses[15..], [0, 0, 0, 1, 2, 3], "16 have entries, and two more are the shared burst");
        assert_eq!(take("own", "alice"), 0);
        assert_eq!(buckets.entries.len(), 17);
        assert_eq!(buckets.metrics.refusals.count(BudgetKind::QuotaBuckets), 5);
    }

    #[test]
    fn entries_stay_until_their_usage_is_paid() {
        let (mut buckets, now) = (QuotaBuckets::new(1 << 20, Arc::default()), Instant::now());
        for (id, amount) in [("modest", 2.0), ("throttled", 3.0), ("indebted", 1000.0)] {
            buckets.take(key(id), &user("alice"), amount, terms(1.0), now);
        }
        let left = [1, 10, 999, 1001].map(|seconds| {
            buckets.sweep(now + Duration::from_secs(seconds));
            buckets.entries.len()
        });
        assert_eq!(left, [3, 1, 1, 0]);
    }
}
