//! What a producer measures. It is kept under the queue's lock, under which batches end, so a snapshot includes every
//! result that the program has seen.

use super::batch::Batch;
use crate::error::Error;
use crate::meter::{LatencyMeter, RateMeter};
use crate::statistics::{ProducerStatistics, TransactionStatistics};

#[derive(Default)]
pub(super) struct Meters {
    records: RateMeter,
    bytes: RateMeter,
    batches: RateMeter,
    errors: u64,
    delivery_latency: LatencyMeter,
    pub request_latency: LatencyMeter,
    pub retries: u64,
    pub buffered_bytes: usize,
    pub transactions: TransactionStatistics,
}

impl Meters {
    /// Counts a batch that has its result.
    pub fn ended(&mut self, batch: &Batch) {
        let count = u64::from(batch.records_count.unsigned_abs());
        self.buffered_bytes -= batch.charged_bytes;
        if batch.completion.error().is_some() {
            self.errors += count;
        } else {
            self.records.add(count);
            self.bytes.add(batch.encoded_bytes() as u64);
            self.batches.add(1);
            self.delivery_latency.add(batch.created.elapsed());
        }
    }

    /// Counts a transaction by the result of its commit or abort.
    pub fn transaction_ended(&mut self, is_commit: bool, result: &Result<(), Error>) {
        match result {
            Ok(()) if is_commit => self.transactions.committed += 1,
            Err(Error::CommitUnknown { .. }) => self.transactions.unknown += 1,
            _ => self.transactions.aborted += 1,
        }
    }

    pub fn read(&mut self) -> ProducerStatistics {
        ProducerStatistics {
            records: self.records.read(),
            bytes: self.bytes.read(),
            batches: self.batches.read(),
            retries: self.retries,
            errors: self.errors,
            delivery_latency: self.delivery_latency.read(),
            request_latency: self.request_latency.read(),
            buffered_bytes: self.buffered_bytes,
            transactions: None,
        }
    }
}
