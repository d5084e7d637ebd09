//! What a producer measures. It is kept under the queue's lock, under which batches end, so a snapshot includes every
//! result that the program has seen.

use super::batch::Batch;
use crate::meter::{LatencyMeter, RateMeter};
use crate::statistics::ProducerStatistics;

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
        }
    }
}
