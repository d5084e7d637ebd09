//! The error codes of transactions that older versions of a request do not have.

use ottla_protocol::generated::ErrorCode;

/// The first versions of an API whose clients know the newer codes.
#[derive(Clone, Copy)]
pub struct CodesSince {
    /// PRODUCER_FENCED (KIP-588).
    pub fenced: i16,
    /// TRANSACTION_ABORTABLE (KIP-890).
    pub abortable: i16,
}

impl CodesSince {
    /// What a client of this version is told instead of `code`.
    pub fn for_client(self, code: ErrorCode, version: i16) -> ErrorCode {
        match code {
            ErrorCode::ProducerFenced if version < self.fenced => ErrorCode::InvalidProducerEpoch,
            ErrorCode::TransactionAbortable if version < self.abortable => ErrorCode::InvalidTxnState,
            code => code,
        }
    }
}
