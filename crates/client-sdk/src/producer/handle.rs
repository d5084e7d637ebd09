//! Looks at a producer from any task, without keeping it open.

use std::fmt;
use std::sync::Arc;

use super::Shared;
use crate::health::Health;
use crate::statistics::ProducerStatistics;

/// Tells the health and the statistics of a [`Producer`](crate::Producer) or a
/// [`TransactionalProducer`](crate::TransactionalProducer), from any task and also during a transaction.
#[derive(Clone)]
pub struct ProducerHandle(pub(super) Arc<Shared>);

impl ProducerHandle {
    /// Whether brokers respond, and every partition with waiting records has accepted some in the last 5 seconds. A
    /// transactional producer that is fenced is [`Health::Stopped`].
    #[must_use]
    pub fn health(&self) -> Health {
        let own = self.0.queue().health(&self.0.options);
        match own {
            Health::Stopped(_) => own,
            _ => self.0.options.client.health().and(own),
        }
    }

    /// A snapshot of rates, retries, latencies and buffered bytes. Taking it resets nothing and waits for no broker.
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        let mut queue = self.0.queue();
        let transactions = self.0.protocol.is_some().then_some(queue.meters.transactions);
        ProducerStatistics { transactions, ..queue.meters.read() }
    }
}

impl fmt::Debug for ProducerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProducerHandle").finish_non_exhaustive()
    }
}
