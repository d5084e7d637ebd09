//! Shares a bounded resource among clients: once half of it is used, clients that hold much get no more, which leaves some for others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use ottla_transport::server::ClientKey;

use crate::limits::BUDGET_SHARE;

/// The rule: whether a client would take what is left for others, if it had `own` and all together had `sum` of `most`.
pub(crate) fn is_beyond_share(own: usize, sum: usize, most: usize) -> bool {
    sum > most / 2 && own > most / BUDGET_SHARE
}

/// A resource with one limit for all clients together.
#[derive(Debug)]
pub(crate) struct Budget {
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
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    client: ClientKey,
    size: usize,
}

impl Budget {
    /// A budget of `most` for all clients together.
    #[must_use]
    pub(crate) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, held: Mutex::default() })
    }

    /// Reserves `size` for the client; `None` when not enough is left, or the client holds too much already.
    #[must_use]
    pub(crate) fn reserve(self: &Arc<Self>, client: &ClientKey, size: usize) -> Option<Reservation> {
        let mut reservation = Reservation { budget: self.clone(), client: client.clone(), size: 0 };
        reservation.resize(size).then_some(reservation)
    }
}

impl Reservation {
    pub(crate) fn client(&self) -> &ClientKey {
        &self.client
    }

    /// Changes the reserved amount. Returns false and changes nothing when it would have to grow but may not.
    pub(crate) fn resize(&mut self, size: usize) -> bool {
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
        let budget = Budget::new(MOST);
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
}
