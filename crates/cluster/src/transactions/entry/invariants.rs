//! What holds for a transactional id after each event, whatever clients have sent and whichever writes and markers have failed.

use std::collections::BTreeMap;

use super::{Cause, Entry, Write};
use crate::invariants::VISITED_MAX;
use crate::machine::StoreId;
use crate::planted::{Bug, planted};
use crate::transactions::State;
use crate::transactions::transaction::Transaction;

impl Entry {
    /// `writes` are those of the whole shard.
    pub fn assert_invariants(&self, writes: &BTreeMap<StoreId, Write>) {
        let is_storing = self.storing_bytes.is_some();
        let is_prepared = self.stored.as_ref().is_some_and(|stored| stored.state.is_prepared());
        assert_eq!(self.markers.is_some(), is_prepared, "markers follow a stored decision: {self:?}");
        let is_marking = self.markers.as_ref().is_some_and(|markers| !markers.are_written());
        assert!(self.held.is_empty() || is_storing || is_marking, "requests wait for something: {self:?}");
        if writes.len() <= VISITED_MAX {
            let own = writes.values().filter(|write| write.transactional_id == self.id);
            let count = own.filter(|write| !matches!(write.cause, Cause::Completion)).count();
            assert_eq!(count, usize::from(is_storing), "an id has one write at a time: {self:?}");
        }
        let Some(stored) = &self.stored else { return };
        assert_eq!(self.owner, stored.owner, "its memory counts for its owner");
        assert!(
            stored.state.is_open() || stored.partitions.is_empty(),
            "no partition is left open: {self:?}"
        );
        // The simulation has to notice that bug by what clients see.
        let ends = self.step_ms.is_some() || is_storing || is_prepared || planted(Bug::TimeoutNeverAborts);
        assert!(ends, "an id times out or expires: {self:?}");
    }

    /// `next` is committed, and is about to replace what is stored.
    pub(super) fn assert_may_become(&self, next: Option<&Transaction>) {
        let Some(stored) = &self.stored else { return };
        if let Some(next) = next.filter(|next| next.producer.id == stored.producer.id) {
            assert!(
                stored.producer.epoch <= next.producer.epoch,
                "epochs never go back: {stored:?}, {next:?}"
            );
        }
        if let Some(markers) = &self.markers {
            assert!(markers.are_written(), "a transaction is over when it has all markers: {self:?}");
            let is_reversed = next.is_some_and(|next| next.state.is_prepared());
            assert!(!is_reversed, "a transaction is decided once: {stored:?}, {next:?}");
        }
        if stored.state == State::Ongoing {
            let next = next.filter(|next| next.state.is_open() && next.producer.id == stored.producer.id);
            let keeps_all = next.is_some_and(|next| {
                let mut topics = stored.partitions.iter();
                topics.all(|(topic, had)| next.partitions.get(topic).is_some_and(|has| had.is_subset(has)))
            });
            assert!(
                keeps_all,
                "a transaction keeps its producer and partitions until their markers: {self:?}"
            );
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use ottla_protocol::ids::ProducerId;

    use crate::machine::{Client, Machine, Now, RequestId};
    use crate::transactions::*;

    const NOW: Now = Now { mono_ms: 0, wall_ms: 0 };
    const PRODUCER: Producer = Producer { id: ProducerId(7), epoch: 0 };

    /// Commits what the request stores.
    fn ask(shard: &mut TransactionShard, request: Request) {
        for action in shard.handle(NOW, RequestId(0), &Client::default(), request) {
            if let Action::Store { id, .. } = action {
                shard.handle_stored(NOW, id, Ok(()));
            }
        }
    }

    fn add(topic: &'static str) -> Request {
        let (partitions, version) = ([(topic.into(), [0].into())].into(), TransactionVersion::V2);
        Request::AddPartitions { transactional_id: "id".into(), producer: PRODUCER, partitions, version }
    }

    fn ongoing() -> TransactionShard {
        let mut shard = TransactionShard::new(TransactionConfig::default(), 0);
        let (transactional_id, owner, spare_id) = ("id".into(), "me".into(), Some(PRODUCER.id));
        ask(&mut shard, Request::Init { transactional_id, owner, timeout_ms: 1000, current: None, spare_id });
        ask(&mut shard, add("a"));
        shard
    }

    #[test]
    #[should_panic(expected = "an id times out or expires")]
    fn a_transaction_without_a_timeout_is_noticed() {
        let mut shard = ongoing();
        shard.entries.get_mut("id").unwrap().step_ms = None;
        ask(&mut shard, add("a"));
    }

    #[test]
    #[should_panic(expected = "a transaction keeps its producer and partitions")]
    fn a_partition_that_would_get_no_marker_is_noticed() {
        let mut shard = ongoing();
        let actions = shard.handle(NOW, RequestId(0), &Client::default(), add("b"));
        let [Action::Store { id, .. }] = actions[..] else { unreachable!() };
        let stored = shard.entries.get_mut("id").unwrap().stored.as_mut().unwrap();
        stored.partitions.insert("c".into(), [0].into());
        shard.handle_stored(NOW, id, Ok(()));
    }
}
