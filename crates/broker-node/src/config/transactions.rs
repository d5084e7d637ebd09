//! Settings of the transaction coordinator, which are fixed from start to stop.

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
        machine: TransactionConfig {
            timeout_ms_max: r.number("transaction.max.timeout.ms"),
            id_expiration_ms: r.number("transactional.id.expiration.ms"),
        },
        bytes_max: r.number("ottla.transactions.bytes.max"),
        load_buffer_bytes: r.number("transaction.state.log.load.buffer.size"),
    }
}
