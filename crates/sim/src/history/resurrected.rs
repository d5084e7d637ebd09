//! Invariant: a deleted key stays deleted. A replica that has fetched past the tombstone of a key has no value for it, however and
//! whenever it and its leaders were compacted.

use ottla_partition::Partition;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::Batches;

use super::History;
use super::copied::last_records;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Checks a replica of the copy, which is the topic whose keys are deleted.
    pub(crate) fn check_deleted_keys(
        &mut self,
        env: &mut Env,
        broker: Address,
        tp: Tp,
        partition: &Partition,
    ) {
        if !self.is_copy(tp) || !self.is_compacted(tp) {
            return;
        }
        let end = partition.high_watermark().min(self.end_of(tp));
        let log = super::read(partition, Offset(0), end).unwrap_or_default();
        if !Batches::new(&log).verifying().all(|batch| batch.is_ok()) {
            return;
        }
        let source = &self.copying.committed;
        let fetched = Batches::new(source).flatten().take_while(|batch| batch.header().next_offset() <= end);
        let fetched_bytes: usize = fetched.map(|batch| batch.header().size_bytes()).sum();
        let (found, so_far) = (last_records(&log), last_records(&source[..fetched_bytes]));
        // If the key was written again later, its tombstone may be gone like any other old record.
        let deleted =
            last_records(source).into_iter().filter(|(key, last)| !last.1 && so_far.get(key) == Some(last));
        for (key, (tombstone, _)) in deleted {
            match found.get(&key) {
                Some((value, true)) => {
                    let what = format!(
                        "resurrected: broker {broker} has {key:?} at {value}, deleted at {tombstone}"
                    );
                    return self.violate(env, what);
                }
                Some((_, false)) => {}
                None => env.trace.count("removed tombstones seen"),
            }
        }
    }
}
