//! Shares a bounded resource among clients: once half of it is used, clients that hold much get no more, which leaves some for others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use ottla_transport::server::ClientKey;

use crate::limits::BUDGET_SHARE;
use crate::metrics::budgets::{Budgets, Level, Limit};

/// The rule: whether a client would take what is left for others, if it had `own` and all together had `sum` of `most`.
pub fn is_beyond_share(own: usize, sum: usize, most: usize) -> bool {
    sum > most / 2 && own > most / BUDGET_SHARE
}

/// How near to a refusal by the rule the client is that has most, or any client by the limit.
pub fn level(largest: usize, sum: usize, most: usize) -> Level {
    let part = |amount: usize, parts: usize| amount as f64 / (most / parts).max(1) as f64;
    Level::of(sum as u64, most as u64).at_least(part(sum, 2).min(part(largest, BUDGET_SHARE)))
}

/// A resource with one limit for all clients together.
#[derive(Debug)]
pub struct Budget {
    most: usize,
    held: Mutex<ReservedAmounts>,
}

#[derive(Debug, Default)]
struct ReservedAmounts {
    sum: usize,
    /// Clients that hold nothing are not in it.
    by_client: HashMap<ClientKey, usize>,
}

/// A client's share of a budget, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<Budget>,
    client: ClientKey,
    size: usize,
}

impl Budget {
    /// A budget of `most` for all clients together, which is listed in `all`.
    #[must_use]
    pub fn new(all: &Budgets, kind: Limit, most: usize) -> Arc<Self> {
        let budget = Arc::new(Self { most, held: Mutex::default() });
        all.watch_part(kind, &budget, Self::level);
        budget
    }

    pub fn level(&self) -> Level {
        let held = self.held.lock().expect("no code panics while it holds the budget");
        level(held.by_client.values().copied().max().unwrap_or(0), held.sum, self.most)
    }

    /// Reserves `size` for the client; `None` when not enough is left, or the client holds too much already.
    #[must_use]
    pub fn reserve(self: &Arc<Self>, client: &ClientKey, size: usize) -> Option<Reservation> {
        let mut reservation = Reservation { budget: self.clone(), client: client.clone(), size: 0 };
        reservation.resize(size).then_some(reservation)
    }
}

impl Reservation {
    pub fn client(&self) -> &ClientKey {
        &self.client
    }

    /// Changes the reserved amount. Returns false and changes nothing when it would have to grow but may not.
    pub fn resize(&mut self, size: usize) -> bool {
        let most = self.budget.most;
        let mut held = self.budget.held.lock().expect("no code panics while it holds the budget");
        let before = held.by_client.get(&self.client).copied().unwrap_or(0);
        let (sum, own) = (held.sum - self.size + size, before - self.size + size);
        // A client that holds nothing gets some while any is left.
        let is_much = before > 0 && is_beyond_share(own, sum, most);
        if size > self.size && (sum > most || is_much) {
            return false;
        }
        held.sum = sum;
        if own == 0 {
            held.by_client.remove(&self.client);
        } else {
            held.by_client.insert(self.client.clone(), own);
        }
        self.size = size;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_holds_much_gets_no_more_when_half_is_taken() {
        const MOST: usize = 160;
        let budget = Budget::new(&Budgets::default(), Limit::WAITING_FETCHES, MOST);
        let reserve = |client: &str, size| budget.reserve(&ClientKey::User(client.into()), size);
        let mut eves: Vec<Reservation> = (0..MOST).map_while(|_| reserve("eve", 1)).collect();
        assert_eq!(eves.len(), MOST / 2);
        let mut alices = reserve("alice", 10).expect("some is left for others");
        assert!(!alices.resize(11), "more than a sixteenth");
        let bobs = reserve("bob", 70).expect("a client without reservations gets what is left");
        assert!(reserve("carol", 1).is_none(), "nothing is left");
        drop(bobs);
        assert!(reserve("eve", 1).is_none());
        eves.truncate(5);
        eves.extend(reserve("eve", 60));
        assert_eq!(eves.len(), 6, "released amounts are free again");
        drop((eves, alices));
        assert!(budget.held.lock().unwrap().by_client.is_empty());
    }

    #[test]
    fn it_is_full_at_the_first_refusal_however_many_clients_share_it() {
        for (clients, used_then) in [(1, 800), (4, 800), (10, 1000), (16, 1600), (100, 1600)] {
            let all = Budgets::default();
            let budget = Budget::new(&all, Limit::WAITING_FETCHES, 1600);
            let (mut held, mut fullness) = (Vec::new(), vec![0.0]);
            let client = |number: usize| ClientKey::User((number % clients).to_string().into());
            while let Some(more) = budget.reserve(&client(held.len()), 1) {
                held.push(more);
                fullness.push(all.list()[0].level.fullness);
            }
            assert_eq!(all.list()[0].level, Level { used: used_then, limit: 1600, fullness: 1.0 });
            let half_way = fullness[held.len() / 2];
            assert!((0.49..0.51).contains(&half_way), "{clients} clients: {half_way}");
        }
    }
}
