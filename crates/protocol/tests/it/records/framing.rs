//! Compressed streams with odd edges. Each kind was sent to Kafka 4.4, and read from there by Java's consumer and by librdkafka.

use std::io::Write;

use bytes::Bytes;
use lz4_flex::frame::{FrameEncoder, FrameInfo};
use ottla_protocol::records::rewrite::recompress;
use ottla_protocol::records::{
    Batch, BatchHeader, Builder, Compression, DecompressLimit, HEADER_BYTES, RecordHeader, Retained,
    ValidateErrorKind, ValidateOptions, Validated, validate,
};

use crate::records::support::{CODECS, OwnedRecord, patched, produced, read, with_payload};

const GZIP: Compression = Compression::Gzip(-1);
const ZSTD: Compression = Compression::Zstd(3);
const COUNT: i32 = 4;

fn records() -> Vec<u8> {
    produced(Compression::None, COUNT.into()).split_off(HEADER_BYTES)
}

/// The stream that Ottla itself writes.
fn packed(compression: Compression, bytes: &[u8]) -> Vec<u8> {
    let header = BatchHeader::parse(&with_payload(0, COUNT, bytes)).expect("a header");
    recompress(&header, bytes, compression, DecompressLimit::NONE, 1 << 20).expect("it fits").1.to_vec()
}

fn in_two_parts(compression: Compression) -> Vec<u8> {
    [packed(compression, &records()[..50]), packed(compression, &records()[50..])].concat()
}

fn followed_by(compression: Compression, more: &[u8]) -> Vec<u8> {
    [&packed(compression, &records()), more].concat()
}

fn lz4_with_checksums() -> Vec<u8> {
    let info = FrameInfo::new().block_checksums(true).content_checksum(true);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(&records()).expect("memory");
    encoder.finish().expect("memory")
}

fn sent(compression: Compression, stream: &[u8]) -> Bytes {
    with_payload(compression.codec().code(), COUNT, stream)
}

fn stored(validated: &Validated) -> Vec<OwnedRecord> {
    let batch = Batch::from_parts(validated.header.clone(), &validated.payload);
    batch.verify_crc().expect("the checksum is right");
    read(&batch).expect("readable")
}

#[test]
fn a_stream_without_its_end_is_refused() {
    let mut streams = vec![(Compression::Lz4, lz4_with_checksums())];
    streams.extend(CODECS[1..].iter().map(|codec| (*codec, packed(*codec, &records()))));
    for (codec, stream) in streams {
        let whole = validate(&sent(codec, &stream), &ValidateOptions::default()).expect("valid");
        assert_eq!(whole.payload, stream, "{codec:?} is stored as it came");
        for length in 0..stream.len() {
            for compression in [None, Some(Compression::None)] {
                let options = ValidateOptions { compression, ..ValidateOptions::default() };
                let kind = validate(&sent(codec, &stream[..length]), &options).map_err(|error| error.kind);
                assert_eq!(kind, Err(ValidateErrorKind::InvalidRecord), "{length} bytes of {codec:?}");
            }
        }
    }
}

#[test]
fn what_not_every_client_reads_is_compressed_again() {
    let lz4 = packed(Compression::Lz4, &records());
    // The header of a frame with one block includes the size of its content.
    let (lz4_header, lz4_blocks) = (&lz4[..15], &lz4[..lz4.len() - 4]);
    // Literals, a match with the digits before it, and only two literals behind that.
    let all = records();
    let (head, tail) = all.split_at(all.len() - 6);
    let block = [&[0xf0, head.len() as u8 - 15], head, &[1, 0, 0x20], &tail[4..]].concat();
    let ends_early = [lz4_header, &(block.len() as u32).to_le_bytes(), &block, &[0; 4]].concat();
    for (what, codec, stream) in [
        ("one zero", GZIP, followed_by(GZIP, &[0])),
        ("padding", GZIP, followed_by(GZIP, &[0; 512])),
        ("text", GZIP, followed_by(GZIP, b"what was in the buffer")),
        ("two members", GZIP, in_two_parts(GZIP)),
        ("an empty member", GZIP, [packed(GZIP, b""), packed(GZIP, &records())].concat()),
        ("two streams", Compression::Snappy, in_two_parts(Compression::Snappy)),
        (
            "a header",
            Compression::Snappy,
            followed_by(Compression::Snappy, &packed(Compression::Snappy, b"")),
        ),
        ("padding", Compression::Lz4, followed_by(Compression::Lz4, &[0; 3])),
        ("another frame", Compression::Lz4, followed_by(Compression::Lz4, &lz4)),
        ("an empty block as end", Compression::Lz4, [lz4_blocks, &[0, 0, 0, 0x80]].concat()),
        ("a match too near the end", Compression::Lz4, ends_early),
    ] {
        let validated = validate(&sent(codec, &stream), &ValidateOptions::default()).expect(what);
        assert_eq!(validated.payload, packed(codec, &records()), "{codec:?} with {what}");
        assert_eq!(stored(&validated).len(), COUNT as usize);
    }
    let frames = in_two_parts(ZSTD);
    assert_eq!(validate(&sent(ZSTD, &frames), &ValidateOptions::default()).expect("valid").payload, frames);
}

#[test]
fn what_java_fails_on_is_refused() {
    let parts = [packed(GZIP, &records()[..50]), vec![0; 4], packed(GZIP, &records()[50..])];
    for (codec, stream) in [
        (GZIP, parts.concat()),
        (GZIP, followed_by(GZIP, &packed(GZIP, b"more"))),
        (Compression::Snappy, followed_by(Compression::Snappy, &[0; 4])),
        (Compression::Lz4, in_two_parts(Compression::Lz4)),
        (ZSTD, followed_by(ZSTD, &[0])),
        (ZSTD, followed_by(ZSTD, &[0; 8])),
    ] {
        let kind = validate(&sent(codec, &stream), &ValidateOptions::default()).map_err(|error| error.kind);
        assert_eq!(kind, Err(ValidateErrorKind::InvalidRecord), "{codec:?}");
    }
}

#[test]
fn a_zstd_frame_that_is_cut_off_is_refused_and_does_not_affect_the_next_batch() {
    let (frame, options) = (packed(ZSTD, &records()), ValidateOptions::default());
    for len in 0..frame.len() {
        let kind = validate(&sent(ZSTD, &frame[..len]), &options).map_err(|error| error.kind);
        assert_eq!(kind, Err(ValidateErrorKind::InvalidRecord), "{len}");
        assert_eq!(validate(&sent(ZSTD, &frame), &options).expect("valid").payload, frame);
    }
}

/// Earlier releases stored the first three, and Kafka stores the last.
#[test]
fn odd_streams_in_a_log_are_read_and_compacted() {
    let lz4 = packed(Compression::Lz4, &records());
    for (codec, stream) in [
        (Compression::Lz4, lz4[..lz4.len() - 4].to_vec()),
        (Compression::Snappy, in_two_parts(Compression::Snappy)),
        (GZIP, in_two_parts(GZIP)),
        (GZIP, followed_by(GZIP, &[0; 16])),
    ] {
        let bytes = sent(codec, &stream);
        let batch = Batch::parse(&bytes).expect("a batch");
        assert_eq!(read(&batch).expect("readable").len(), COUNT as usize, "{codec:?}");
        let kept = Retained::read(batch.header(), &stream, DecompressLimit::STORED, |it| it.offset_delta > 0);
        assert_eq!(kept.expect("readable").count(), COUNT - 1);
    }
}

#[test]
fn wrong_offset_deltas_are_replaced_when_the_topic_changes_the_codec() {
    let large = vec![7; 100_000];
    let batch = |codec, deltas: [i64; 3]| {
        let mut builder = Builder::new(codec);
        for (delta, value) in deltas.into_iter().zip([Some(&b"v"[..]), Some(&large), None]) {
            let headers = [RecordHeader { key: b"h", value }];
            builder
                .append_at(delta, 1000 + i64::from(value.is_none()), Some(b"k"), value, &headers)
                .expect("it fits");
        }
        patched(&builder.finish().expect("it fits"), 23, &2_i32.to_be_bytes())
    };
    for (source, target) in CODECS.into_iter().flat_map(|source| CODECS.map(|target| (source, target))) {
        let options = ValidateOptions { compression: Some(target), ..ValidateOptions::default() };
        let wrong = validate(&batch(source, [1, 300, 70_000]), &options);
        if source == target {
            assert_eq!(wrong.map_err(|error| error.kind), Err(ValidateErrorKind::InvalidRecord));
        } else {
            let right = validate(&batch(source, [0, 1, 2]), &options).expect("valid");
            assert_eq!(stored(&wrong.expect("valid")), stored(&right), "{source:?} to {target:?}");
        }
    }
}

#[test]
fn the_limit_of_a_decompressed_record_counts_its_bytes_without_the_length() {
    // Attributes, two deltas, no key, the value with its length, no headers.
    for (value_bytes, record_bytes) in [(30, 36), (50_000, 50_008)] {
        for codec in CODECS {
            let mut builder = Builder::new(codec);
            for size in [1, value_bytes, 20] {
                builder.append(1000, None, Some(&vec![7; size]), &[]).expect("it fits");
            }
            let batch = Bytes::from(builder.finish().expect("it fits"));
            let refusal = |record_bytes_max| {
                let decompress_limit = DecompressLimit { record_bytes_max, ..DecompressLimit::default() };
                let options =
                    ValidateOptions { decompress_limit, compression: Some(GZIP), ..Default::default() };
                validate(&batch, &options).err().map(|error| (error.kind, error.records[0].0))
            };
            assert_eq!(refusal(record_bytes), None, "{codec:?}");
            let expected = (codec != Compression::None).then_some((ValidateErrorKind::InvalidRecord, 1));
            assert_eq!(refusal(record_bytes - 1), expected, "{codec:?}");
        }
    }
}
