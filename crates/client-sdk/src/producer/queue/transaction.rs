//! What a transaction asks of the queue: a partition sends nothing before it is added, and the first batch that fails
//! makes all others fail.

use super::{PartitionQueue, Queue, wake};
use crate::error::Error;
use crate::offsets::TopicPartition;
use crate::producer::batch::{Batch, ProducerIdentity};
use crate::producer::transactional::{Protocol, TransactionVersion};

pub(super) struct TransactionState {
    protocol: Protocol,
    /// Why it cannot be committed: `Aborted` or `Fenced`.
    failure: Option<Error>,
    /// Whether a broker may have seen one of its batches.
    pub has_sent: bool,
    /// Whether a request with one of its batches may still arrive at a broker.
    pub has_lost_answer: bool,
}

impl Queue {
    /// Begins a transaction, when all batches of the previous one are complete. With a `failure` it accepts no record.
    pub fn begin(&mut self, protocol: Protocol, identity: ProducerIdentity, failure: Option<Error>) {
        self.identity = Some(identity);
        for slot in &mut self.partitions {
            slot.is_added = false;
            if slot.identity != Some(identity) {
                slot.set_identity(identity);
            }
        }
        self.transaction =
            Some(TransactionState { protocol, failure, has_sent: false, has_lost_answer: false });
    }

    /// # Errors
    /// Why the transaction cannot be committed.
    pub fn check_transaction(&self) -> Result<(), Error> {
        self.transaction.as_ref().and_then(|transaction| transaction.failure.clone()).map_or(Ok(()), Err)
    }

    pub fn has_sent(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.has_sent)
    }

    pub fn has_lost_answer(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.has_lost_answer)
    }

    /// The partitions whose batches wait until they are added to the transaction, each with its queue index.
    pub fn partitions_to_add(&self) -> Vec<(usize, TopicPartition)> {
        let slots = self.partitions.iter().enumerate();
        slots
            .filter(|(_, slot)| !slot.is_idle() && slot.needs_adding(self.transaction.as_ref()))
            .map(|(place, slot)| (place, TopicPartition { topic: slot.topic.clone(), partition: slot.index }))
            .collect()
    }

    pub fn note_added(&mut self, added: &[(usize, TopicPartition)]) {
        for (place, _) in added {
            let slot = &mut self.partitions[*place];
            slot.is_added = true;
            wake(&self.senders, slot);
        }
    }

    /// Makes the transaction fail, and with it the batches that are not in flight. Returns its first failure and those
    /// batches.
    pub fn fail_transaction(&mut self, cause: Option<Error>) -> (Error, Vec<Batch>) {
        let TransactionState { protocol, failure, .. } = self.transaction.as_mut().expect("one has begun");
        let failure = failure.get_or_insert_with(|| protocol.aborted(cause)).clone();
        let mut discarded = Vec::new();
        for slot in &mut self.partitions {
            slot.seal();
            discarded.extend(slot.sealed.drain(..));
        }
        discarded.iter().for_each(|batch| batch.completion.complete(Err(failure.clone())));
        (failure, discarded)
    }

    /// If one of the `ended` batches has failed, or the transaction has, adds the batches that fail with it. To be
    /// called under the lock that ended them: a commit that no longer finds a batch must find its failure.
    pub fn spread_failure(&mut self, ended: &mut Vec<Batch>) {
        let Some(transaction) = &self.transaction else { return };
        let cause = ended.iter().find_map(|batch| batch.completion.error());
        if cause.is_some() || transaction.failure.is_some() {
            ended.extend(self.fail_transaction(cause).1);
        }
    }
}

impl PartitionQueue {
    pub(super) fn needs_adding(&self, transaction: Option<&TransactionState>) -> bool {
        !self.is_added && transaction.is_some_and(|state| state.protocol.version == TransactionVersion::V1)
    }
}
