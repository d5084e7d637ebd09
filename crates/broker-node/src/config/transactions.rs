//! Settings of the transaction coordinator, which are fixed from start to stop.

use ottla_cluster::config::Layers;
use ottla_cluster::config::keys::broker;
use ottla_cluster::transactions::TransactionConfig;

use super::Reader;

/// `transaction*`, except those with which the controller creates `__transaction_state`.
#[derive(Clone, Debug)]
pub struct TransactionsConfig {
    pub machine: TransactionConfig,
    /// `ottla.transactions.bytes.max`, for all transactional ids of this broker.
    pub bytes_max: usize,
    /// `transaction.state.log.load.buffer.size`.
    pub load_buffer_bytes: usize,
}

pub(super) fn read(r: &Reader<'_>) -> TransactionsConfig {
    TransactionsConfig {
        machine: TransactionConfig::resolve(&Layers { fixed: &r.fixed(), ..Layers::default() }),
        bytes_max: r.get(broker::OTTLA_TRANSACTIONS_BYTES_MAX),
        load_buffer_bytes: r.get(broker::TRANSACTION_STATE_LOG_LOAD_BUFFER_SIZE),
    }
}
