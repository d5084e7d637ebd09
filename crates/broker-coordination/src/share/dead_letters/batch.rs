//! Builds batches of dead letters, with Kafka's headers, and with the keys and values of the original records if the group wants them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_replicas::partitions::reading::{LogReader, ReadPass};
use ottla_cluster::share::partition::{Cause, DeadLetters};
use ottla_partition::Partition;
use ottla_partition::read::ReadLimits;
use ottla_partition::wait::Waiter;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{
    Batch, BuildError, Builder, Compression, DecompressLimit, HEADER_BYTES, RecordHeader,
};
use ottla_protocol::wire::Str;

use crate::share::batches::read_exact;

/// At most what the lengths and deltas of a record with its six headers take.
const FRAMING_BYTES: usize = 64;

/// Dead letters that are yet to be put into batches.
pub(super) struct Letters {
    group_id: Str,
    source: Arc<Partition>,
    copies_records: bool,
    /// Offset, delivery count and cause of each.
    queue: VecDeque<(i64, i16, Cause)>,
}

/// A batch that is being filled.
struct Filling {
    builder: Builder,
    bytes_max: usize,
    is_full: bool,
}

impl Letters {
    pub(super) fn new(
        group_id: Str,
        source: Arc<Partition>,
        letters: &[DeadLetters],
        copies_records: bool,
    ) -> Self {
        let each = letters
            .iter()
            .flat_map(|it| it.offsets.clone().map(|offset| (offset, it.delivery_count, it.cause)));
        Self { group_id, source, copies_records, queue: each.collect() }
    }

    pub(super) fn count(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn first_offset(&self) -> Option<i64> {
        self.queue.front().map(|(offset, ..)| *offset)
    }

    /// The partition of the original records, if they are wanted.
    pub(super) fn to_read(&self) -> Option<&Arc<Partition>> {
        self.copies_records.then_some(&self.source)
    }

    /// Removes at least one, and as many as fit into `bytes_max`. Reads from the disk. `None` while the first one's record is on its way
    /// from the bucket; `waiter` is woken then.
    pub(super) fn take_batch(
        &mut self,
        pass: &ReadPass<'_>,
        bytes_max: usize,
        waiter: &Arc<Waiter>,
    ) -> Result<Option<Vec<u8>>, BuildError> {
        let mut batch = Filling { builder: Builder::new(Compression::None), bytes_max, is_full: false };
        while let Some(offset) = self.next_offset(&batch) {
            match self.read(pass, offset, waiter) {
                Poll::Ready(Some(original)) => self.copy(&original, &mut batch)?,
                Poll::Ready(None) => {}
                Poll::Pending => break,
            }
            // Its record is not wanted, is gone, or cannot be read.
            if self.next_offset(&batch) == Some(offset) {
                self.add(&mut batch, None, None)?;
            }
        }
        (batch.builder.records_count() > 0).then(|| batch.builder.finish()).transpose()
    }

    fn next_offset(&self, batch: &Filling) -> Option<i64> {
        self.first_offset().filter(|_| !batch.is_full)
    }

    /// The stored batch that holds the offset, or the next one.
    fn read(&self, pass: &ReadPass<'_>, offset: i64, waiter: &Arc<Waiter>) -> Poll<Option<Vec<u8>>> {
        let Some(partition) = self.to_read() else { return Poll::Ready(None) };
        let reader = LogReader { partition, source: LeaderEpoch::NONE.into(), is_read_committed: false };
        let limits = ReadLimits { max_bytes: 1, at_least_one_batch: true };
        let slice = match reader.read(pass, Offset(offset), limits) {
            // A record that is lost would hold up the group for ever.
            Ok((_, Some(awaited))) if !awaited.is_lost() => {
                reader.watch_awaited(pass, &awaited, waiter);
                return Poll::Pending;
            }
            Ok((read, _)) => read.slice,
            Err(_) => None,
        };
        Poll::Ready(slice.and_then(|slice| {
            let mut bytes = vec![0; slice.len_bytes()];
            read_exact(&slice, &mut bytes, 0).ok().map(|()| bytes)
        }))
    }

    /// Adds the next letters whose records are in `original`.
    fn copy(&mut self, original: &[u8], batch: &mut Filling) -> Result<(), BuildError> {
        let Some(original) = Batch::parse(original).ok().filter(|it| it.verify_crc().is_ok()) else {
            return Ok(());
        };
        let Ok(mut records) = original.records(DecompressLimit::STORED) else { return Ok(()) };
        while let Some(wanted) =
            self.next_offset(batch).filter(|next| *next <= original.header().last_offset().0)
            && let Ok(Some(record)) = records.next_record()
        {
            match original.header().base_offset.0 + i64::from(record.offset_delta) {
                offset if offset < wanted => {}
                offset if offset == wanted => self.add(batch, record.key, record.value)?,
                _ => break,
            }
        }
        Ok(())
    }

    /// Adds the next letter, unless the batch is full. One that would not even fit alone goes without key and value.
    fn add(
        &mut self,
        batch: &mut Filling,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<(), BuildError> {
        let (offset, delivery_count, cause) = self.queue[0];
        let source = self.source.key();
        let [index, offset, count] =
            [source.index.into(), offset, delivery_count.into()].map(|n: i64| n.to_string());
        let message = match cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let headers: [(&str, &str); 6] = [
            ("__dlq.errors.topic", &source.topic),
            ("__dlq.errors.partition", &index),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", &self.group_id),
            ("__dlq.errors.delivery.count", &count),
            ("__dlq.errors.message", message),
        ];
        let bare_bytes =
            FRAMING_BYTES + headers.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        let whole_bytes = bare_bytes + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let (key, value, bytes) = match HEADER_BYTES + whole_bytes <= batch.bytes_max {
            true => (key, value, whole_bytes),
            false => (None, None, bare_bytes),
        };
        batch.is_full =
            batch.builder.records_count() > 0 && batch.builder.uncompressed_bytes() + bytes > batch.bytes_max;
        if !batch.is_full {
            let headers = headers
                .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) });
            batch.builder.append(now_ms(), key, value, &headers)?;
            self.queue.pop_front();
        }
        Ok(())
    }
}
