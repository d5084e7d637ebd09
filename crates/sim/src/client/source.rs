//! The log of another cluster, which is made up as it is read: it has gaps, transactions, and keys that are overwritten and deleted.

use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Builder, Compression, DecompressLimit, HEADER_BYTES, Retained};
use ottla_storage::producers::EndMarker;

use crate::env::Env;

/// The producer that uses no transactions.
pub(super) const IDEMPOTENT: ProducerId = ProducerId(0);
const PRODUCERS: usize = 3;
/// How many keys are in use at a time. Earlier ones are never written again, so that a wrong value lasts.
const KEYS: u32 = 8;
const BATCHES_PER_KEY: u32 = 4;

#[derive(Default)]
pub(super) struct Source {
    pub end: Offset,
    batch_count: u32,
    /// By producer id.
    sequences: [i32; PRODUCERS],
    is_open: [bool; PRODUCERS],
}

impl Source {
    /// Continues a log that ends at `end` and has no open transaction, with the same keys and producers.
    pub(super) fn fork_at(&mut self, end: Offset) {
        *self = Self { end, batch_count: self.batch_count, ..Self::default() };
    }

    pub(super) fn next_batch(&mut self, env: &mut Env) -> Vec<u8> {
        let index = env.random.below(PRODUCERS as u64) as usize;
        if self.is_open[index] && env.random.one_in(3) {
            return self.marker(env, index);
        }
        let id = ProducerId(index as i64);
        let builder = Builder::new(Compression::None).producer(id, 0, self.sequences[index]);
        self.is_open[index] = id != IDEMPOTENT;
        let mut builder = if self.is_open[index] { builder.transactional() } else { builder };
        for _ in 0..env.random.between(1, 4) {
            let key = (self.batch_count / BATCHES_PER_KEY + env.random.next() as u32 % KEYS).to_be_bytes();
            let value = (!env.random.one_in(4)).then(|| env.random.next().to_be_bytes());
            builder
                .append(env.now_ms(), Some(&key), value.as_ref().map(|it| &it[..]), &[])
                .expect("it is small");
        }
        self.sequences[index] += builder.records_count();
        self.place(env, builder.finish().expect("it is small"))
    }

    /// The marker of a transaction that is open, if there is one.
    pub(super) fn next_marker(&mut self, env: &mut Env) -> Option<Vec<u8>> {
        let index = self.is_open.iter().position(|is_open| *is_open)?;
        Some(self.marker(env, index))
    }

    pub(super) fn is_stable(&self) -> bool {
        !self.is_open.contains(&true)
    }

    fn marker(&mut self, env: &mut Env, index: usize) -> Vec<u8> {
        self.is_open[index] = false;
        let marker = EndMarker { coordinator_epoch: 7, is_abort: env.random.one_in(3) };
        let batch = marker.to_batch(ProducerId(index as i64), 0, env.now_ms());
        self.place(env, batch)
    }

    fn place(&mut self, env: &mut Env, batch: Vec<u8>) -> Vec<u8> {
        let gap = if env.random.one_in(3) { env.random.below(1000) } else { 0 };
        let batch = at_offset(self.end.plus(gap.cast_signed()), batch);
        let header = BatchHeader::parse(&batch).expect("it was just built");
        (self.end, self.batch_count) = (header.next_offset(), self.batch_count + 1);
        if !env.random.one_in(3) {
            return batch;
        }
        // Its cleaner has left a delete horizon, which has passed.
        let whole = Retained::read(&header, &batch[HEADER_BYTES..], DecompressLimit::STORED, |_| true);
        let (header, payload) = whole.expect("it was just built").encode(Some(1)).expect("it is small");
        [&header.encode()[..], &payload].concat()
    }
}

pub(super) fn at_offset(offset: Offset, mut batch: Vec<u8>) -> Vec<u8> {
    // The checksum does not cover the base offset.
    batch[..8].copy_from_slice(&offset.0.to_be_bytes());
    batch
}
