//! The objects that a broker has in memory, from which it resolves references.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use ottla_protocol::generated::fetch::{FetchResponse, RelayedBatch};
use ottla_protocol::ids::Uuid;
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};
use ottla_protocol::wire::Records;

use super::gatherer::DEADLINE_MS;

/// How long an object is kept. References to it are sent as soon as it is settled.
const KEPT_MS: i64 = 2 * DEADLINE_MS;
/// An object is not evicted for another one before this age, since its references may still be on their way.
const KEPT_MS_MIN: i64 = 500;

/// Recent objects by their ids.
#[derive(Debug, Default)]
pub struct ObjectCache {
    contents: BTreeMap<Uuid, Bytes>,
    /// When each was added, the oldest first.
    order: VecDeque<(i64, Uuid)>,
    size_bytes: usize,
}

impl ObjectCache {
    /// Adds an object, unless the cache would exceed `bytes_max`. Returns whether it has the object.
    pub fn insert(&mut self, id: Uuid, contents: Bytes, bytes_max: usize, now_ms: i64) -> bool {
        if self.contents.contains_key(&id) {
            return true;
        }
        while self.size_bytes + contents.len() > bytes_max {
            if !self.evict_older_than(now_ms - KEPT_MS_MIN) {
                return false;
            }
        }
        self.size_bytes += contents.len();
        self.contents.insert(id, contents);
        self.order.push_back((now_ms, id));
        true
    }

    /// Removes the objects to which nothing refers any more.
    pub fn expire(&mut self, now_ms: i64) {
        while self.evict_older_than(now_ms - KEPT_MS) {}
    }

    fn evict_older_than(&mut self, at_ms: i64) -> bool {
        let Some((_, id)) = self.order.pop_front_if(|(added_ms, _)| *added_ms <= at_ms) else { return false };
        self.size_bytes -= self.contents.remove(&id).map_or(0, |contents| contents.len());
        true
    }

    /// The contents of an object.
    #[must_use]
    pub fn get(&self, id: Uuid) -> Option<Bytes> {
        self.contents.get(&id).cloned()
    }
}

/// The range of the payload that follows `header` at `position` of an object.
fn payload_range(header: &[u8], position: i32) -> Option<Range<usize>> {
    let (start, size_bytes) =
        (usize::try_from(position).ok()?, BatchHeader::parse(header).ok()?.size_bytes());
    Some(start..start + size_bytes - HEADER_BYTES)
}

/// The range of the batch with this header in the object of an entry, which stores each payload behind its header.
#[must_use]
pub fn batch_range(header: &[u8], position: i32) -> Option<Range<usize>> {
    let payload = payload_range(header, position)?;
    Some(payload.start.checked_sub(HEADER_BYTES)?..payload.end)
}

/// The batch in the [`batch_range`] of an object, if it has this header.
#[must_use]
pub fn whole_batch(contents: &Bytes, header: &[u8], position: i32) -> Option<Bytes> {
    let range = batch_range(header, position)?;
    contents.get(range.clone())?.starts_with(header).then(|| contents.slice(range))
}

/// Whether a leader's response has references in place of batches.
#[must_use]
pub fn has_references(response: &FetchResponse) -> bool {
    response.responses.iter().flat_map(|topic| &topic.partitions).any(|data| !data.relayed_batches.is_empty())
}

/// Replaces the references in a leader's response by their batches. References stay if `find` lacks one of a partition's objects. The
/// session then requests these batches again, and gets them directly.
pub fn resolve(response: &mut FetchResponse, find: impl Fn(Uuid) -> Option<Bytes>) {
    let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
    for data in partitions.filter(|data| !data.relayed_batches.is_empty()) {
        let payload = |batch: &RelayedBatch| {
            let (contents, range) = (find(batch.object_id)?, payload_range(&batch.header, batch.position)?);
            (range.end <= contents.len()).then(|| contents.slice(range))
        };
        let Some(payloads) = data.relayed_batches.iter().map(payload).collect::<Option<Vec<_>>>() else {
            continue;
        };
        let mut records = BytesMut::with_capacity(payloads.iter().map(|it| HEADER_BYTES + it.len()).sum());
        for (batch, payload) in data.relayed_batches.drain(..).zip(payloads) {
            records.extend_from_slice(&batch.header);
            records.extend_from_slice(&payload);
        }
        data.records = Records::Bytes(records.freeze());
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{Builder, Compression};

    use super::*;

    #[test]
    fn a_full_cache_evicts_old_objects_and_refuses_new_ones_before_it_evicts_young_ones() {
        let (mut cache, id) = (ObjectCache::default(), |number| Uuid([number; 16]));
        let mut insert = |number, now_ms| cache.insert(id(number), vec![0; 40].into(), 100, now_ms);
        assert_eq!([insert(1, 0), insert(2, 400), insert(3, 499), insert(3, 500)], [true, true, false, true]);
        assert_eq!([1, 2, 3].map(|number| cache.get(id(number)).is_some()), [false, true, true]);
        cache.expire(400 + KEPT_MS);
        assert_eq!([2, 3].map(|number| cache.get(id(number)).is_some()), [false, true]);
    }

    #[test]
    fn a_reference_outside_of_its_batch_finds_nothing() {
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(b"value"), &[]).unwrap();
        let batch = Bytes::from(builder.finish().unwrap());
        let contents = Bytes::from([&[0; 9], &batch[..]].concat());
        let find = |position| whole_batch(&contents, &batch[..HEADER_BYTES], position);
        assert_eq!(find(70), Some(batch.clone()));
        assert_eq!([-1, 0, 69, 71, i32::MAX].map(find), [const { None }; 5]);
    }
}
