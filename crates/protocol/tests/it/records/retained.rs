//! Batches from which compaction has removed records.

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::*;

use super::support::CODECS;

fn batch(compression: Compression) -> (BatchHeader, Vec<u8>) {
    let mut builder = Builder::new(compression)
        .base_offset(Offset(70))
        .leader_epoch(LeaderEpoch(3))
        .producer(ProducerId(9), 2, 40);
    for i in 0..6_u8 {
        let headers = [RecordHeader { key: b"h", value: Some(&[i]) }];
        let value = (i % 2 == 0).then_some(&b"value"[..]);
        builder
            .append(1000 + i64::from(i) * 10, Some(&[b'k', i]), value, &headers[..usize::from(i % 2)])
            .expect("it fits");
    }
    let bytes = builder.finish().expect("it encodes");
    (BatchHeader::parse(&bytes).expect("it parses"), bytes[HEADER_BYTES..].to_vec())
}

/// For each record: offset, timestamp, key, whether it has a value, number of headers.
fn contents(header: &BatchHeader, payload: &[u8]) -> Vec<(i64, i64, Vec<u8>, bool, usize)> {
    header.verify_crc(payload).expect("the checksum is right");
    let batch = Batch::from_parts(header.clone(), payload);
    let mut records = batch.records(DecompressLimit::default()).expect("it decodes");
    let mut all = Vec::new();
    while let Some(record) = records.next_record().expect("it parses") {
        all.push((
            header.offset_of_delta(record.offset_delta).0,
            header.timestamp_of_delta(record.timestamp_delta),
            record.key.unwrap_or_default().to_vec(),
            record.value.is_some(),
            record.headers().len(),
        ));
    }
    all
}

#[test]
fn what_stays_is_as_it_was() {
    for compression in CODECS {
        let (header, payload) = batch(compression);
        let all = contents(&header, &payload);
        for horizon in [None, Some(5_000), Some(500)] {
            let retained = Retained::read(&header, &payload, DecompressLimit::default(), |record| {
                record.offset_delta == 1 || record.offset_delta == 4
            })
            .expect("it reads");
            assert_eq!((retained.count(), retained.is_whole()), (2, false));
            let (new, new_payload) = retained.encode(horizon).expect("it encodes");
            assert_eq!(contents(&new, &new_payload), [all[1].clone(), all[4].clone()]);
            let extent = |h: &BatchHeader| (h.base_offset, h.last_offset(), h.base_sequence, h.producer_id);
            assert_eq!(extent(&new), extent(&header));
            assert_eq!(new.max_timestamp, 1040);
            assert_eq!(new.attributes.compression(), header.attributes.compression());
            assert_eq!(new.attributes.has_delete_horizon(), horizon.is_some());
            assert_eq!(new.base_timestamp, horizon.unwrap_or(header.base_timestamp));
            assert_eq!(new.size_bytes(), HEADER_BYTES + new_payload.len());
        }
    }
}

#[test]
fn an_emptied_batch_keeps_its_place() {
    for compression in CODECS {
        let (mut header, _) = batch(compression);
        header.attributes = header.attributes.with_delete_horizon(true);
        let empty = emptied(&header);
        assert_eq!(contents(&empty, &[]), []);
        assert_eq!((empty.last_offset(), empty.base_sequence), (Offset(75), 40));
        assert!(!empty.attributes.has_delete_horizon(), "no tombstone is left to go");
        assert_eq!((empty.max_timestamp, empty.size_bytes()), (1050, HEADER_BYTES));
    }
}
