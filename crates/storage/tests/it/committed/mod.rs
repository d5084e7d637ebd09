//! A consumer of committed records, and what the markers of a log say that it should get.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchHeader, Batches};
use ottla_storage::aborts::AbortedTransaction;
use ottla_storage::log::{CommittedRead, Log, LogSlice};
use ottla_storage::producers::EndMarker;

/// The whole batches of a slice, with their markers.
pub fn batches_of(slice: &LogSlice) -> Vec<(BatchHeader, Option<EndMarker>)> {
    let mut bytes = vec![0; slice.len_bytes()];
    let mut filled = 0;
    while filled < bytes.len() {
        filled += slice.read_at(&mut bytes[filled..], filled).unwrap();
    }
    let batches = Batches::new(&bytes).map_while(Result::ok);
    batches
        .map(|batch| (batch.header().clone(), EndMarker::of(batch.header(), batch.payload()).unwrap()))
        .collect()
}

pub fn fetch(
    log: &mut Log,
    from: Offset,
    upper: Offset,
    max_bytes: usize,
) -> (LogSlice, Vec<AbortedTransaction>) {
    let mut read = CommittedRead::new(from, max_bytes, true);
    for _ in 0..1000 {
        if let Some(found) = read.attempt(log, upper).unwrap() {
            return found;
        }
        read.prepare().unwrap();
    }
    panic!("the read at {from} never ends");
}

/// The batches that Kafka's consumer hands to its application: it skips those of a producer from the first offset of an aborted
/// transaction to the next abort marker.
pub fn shown(log: &mut Log, mut from: Offset, high_watermark: Offset, max_bytes: usize) -> Vec<BatchHeader> {
    let stable = log.last_stable_offset(high_watermark);
    let mut shown = Vec::new();
    loop {
        let (slice, aborted) = fetch(log, from, stable, max_bytes);
        if slice.len_bytes() == 0 {
            return shown;
        }
        let (mut aborted, mut skipped) = (aborted.into_iter().peekable(), BTreeSet::new());
        for (header, marker) in batches_of(&slice) {
            while let Some(next) = aborted.next_if(|next| next.first_offset <= header.last_offset()) {
                skipped.insert(next.producer_id.0);
            }
            from = header.next_offset();
            if marker.is_some_and(|marker| marker.is_abort) {
                skipped.remove(&header.producer_id.0);
            } else if marker.is_none()
                && !(header.attributes.is_transactional() && skipped.contains(&header.producer_id.0))
            {
                shown.push(header);
            }
        }
    }
}

/// Checks that consumers get exactly the committed batches below the last stable offset, and that no transaction is open there.
/// Returns the number of aborted batches.
pub fn check(log: &mut Log) -> usize {
    let (start, end) = (log.start_offset(), log.end_offset());
    let (mut all, mut from) = (Vec::new(), start);
    loop {
        let batches = batches_of(&log.read(from, end, 1 << 20, true).unwrap());
        let Some((last, _)) = batches.last() else { break };
        from = last.next_offset();
        all.extend(batches);
    }
    let stable = log.last_stable_offset(end);
    let (mut ends, mut expected, mut aborted) = (BTreeMap::new(), Vec::new(), 0);
    for (header, marker) in all.into_iter().rev() {
        if let Some(marker) = marker {
            ends.insert(header.producer_id.0, marker);
        } else if header.last_offset() < stable {
            let end = || ends.get(&header.producer_id.0).expect("a stable transaction has a marker");
            if header.attributes.is_transactional() && end().is_abort {
                aborted += 1;
            } else {
                expected.push(header);
            }
        }
    }
    expected.reverse();
    // The first read finds no index in memory, and begins in the middle.
    let middle = start.plus((end.0 - start.0) / 2);
    for (from, max_bytes) in [(middle, 300), (start, 1 << 20)] {
        let offsets = |headers: &[BatchHeader]| -> Vec<i64> {
            headers
                .iter()
                .filter(|header| header.last_offset() >= from)
                .map(|header| header.base_offset.0)
                .collect()
        };
        assert_eq!(offsets(&shown(log, from, end, max_bytes)), offsets(&expected), "from {from}");
    }
    aborted
}
