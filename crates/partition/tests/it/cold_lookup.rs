//! Looking up an offset whose index entry or batch header is not in the page cache.

use std::sync::{Arc, mpsc};

use ottla_partition::Partition;
use ottla_partition::append::Acks;
use ottla_partition::read::ReadLimits;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};

use crate::leader::led;

const NOW: i64 = 1_700_000_000_000;
const ONE_BATCH: ReadLimits = ReadLimits { max_bytes: 1, at_least_one_batch: true };

/// Appends and syncs batches of one record. Each is large enough for an index entry.
fn fill(partition: &Arc<Partition>, batches: usize) {
    let mut builder = Builder::new(Compression::None);
    builder.append(NOW, None, Some(&[1; 5000]), &[]).unwrap();
    let batch = builder.finish().unwrap();
    let header = BatchHeader::parse(&batch).unwrap();
    for _ in 0..batches {
        partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, NOW).unwrap();
    }
    partition.flush_now();
}

/// The base offset of the batch that a consumer gets at `from`.
fn read_at(partition: &Arc<Partition>, from: Offset, is_read_committed: bool) -> Offset {
    let read = if is_read_committed {
        partition.read_committed(from, ONE_BATCH, LeaderEpoch::NONE, NOW)
    } else {
        partition.read(from, ONE_BATCH, LeaderEpoch::NONE, NOW)
    };
    let mut header = [0; HEADER_BYTES];
    read.unwrap().slice.unwrap().read_at(&mut header, 0).unwrap();
    BatchHeader::parse(&header).unwrap().base_offset
}

#[test]
fn a_lookup_waits_for_the_disk_without_the_lock() {
    // The index of 50 batches is in memory, and that of 200 is in its file.
    for (batches, is_read_committed) in [(50, false), (50, true), (200, false), (200, true)] {
        let (files, owner, partition) = led();
        fill(&partition, batches);
        files.set_cold(true);
        let (reads_before, (sender, waits)) = (files.read_count(), mpsc::channel());
        let waiting = partition.clone();
        *owner.before_disk_wait.lock().unwrap() = Some(Box::new(move || {
            let is_unlocked = waiting.forget_writes();
            sender.send((is_unlocked, files.read_count() - reads_before)).unwrap();
            files.set_cold(false);
        }));
        assert_eq!(read_at(&partition, Offset(7), is_read_committed), Offset(7));
        assert_eq!(waits.try_iter().collect::<Vec<_>>(), [(true, 0)], "one wait, and no read before it");
        assert_eq!(read_at(&partition, Offset(8), is_read_committed), Offset(8));
        assert_eq!(waits.try_iter().count(), 0, "a cached lookup stays on its thread");
    }
}

#[test]
fn a_lookup_succeeds_even_if_nothing_stays_in_the_page_cache() {
    let (files, _, partition) = led();
    fill(&partition, 200);
    files.set_cold(true);
    assert_eq!([false, true].map(|it| read_at(&partition, Offset(7), it)), [Offset(7); 2]);
}
