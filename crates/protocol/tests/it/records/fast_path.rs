//! The fast path of validation agrees with the complete parser of records.

#[path = "../../../src/records/sketch.rs"]
mod sketch;

use ottla_protocol::records::{Batch, BatchHeader, Builder, Compression, DecompressLimit, HEADER_BYTES};
use sketch::{Sketch, glance};

/// Parses `bytes`, which must be exactly one record.
fn parse(header: &BatchHeader, bytes: &[u8]) -> Option<Sketch> {
    let mut records = Batch::from_parts(header.clone(), bytes).records(DecompressLimit::default()).ok()?;
    let record = records.next_record().ok()??;
    let sketch = Sketch {
        timestamp_delta: record.timestamp_delta,
        offset_delta: record.offset_delta,
        has_key: record.key.is_some(),
    };
    records.next_record().ok()?.is_none().then_some(sketch)
}

#[test]
fn the_fast_path_agrees_with_the_parser_or_declines() {
    let (key, value) = (b"key".as_slice(), [7_u8; 100]);
    for (key, value) in [(None, None), (Some(key), None), (Some(key), Some(value.as_slice()))] {
        let batch = |timestamps: &[i64]| {
            let mut builder = Builder::new(Compression::None);
            for timestamp in timestamps {
                builder.append(*timestamp, key, value, &[]).unwrap();
            }
            builder.finish().unwrap()
        };
        let single = batch(&[1000]);
        let header = BatchHeader::parse(&single).unwrap();
        assert!(parse(&header, &[&single[HEADER_BYTES..], &[0]].concat()).is_none(), "the size is checked");
        // The second record has a negative timestamp delta of two bytes. Further bytes follow it in memory.
        let record = [&batch(&[1000, 930])[single.len()..], &[0; 16]].concat();
        assert!(glance(&record).is_some());
        for at in 0..record.len() {
            for byte in 0..=u8::MAX {
                let mut changed = record.clone();
                changed[at] = byte;
                let Some((sketch, size)) = glance(&changed) else { continue };
                assert_eq!(parse(&header, &changed[..size]), Some(sketch), "{changed:?}");
            }
        }
    }
}
