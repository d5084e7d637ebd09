//! Record batches that no client should send: each gets Kafka's error, nothing of it is stored, and a healthy client
//! beside it notices nothing.

use std::io::Write;
use std::time::{Duration, Instant};

use ottla_integration_tests::batch::{Batch, encode_record};
use ottla_integration_tests::requests::Topic;
use ottla_integration_tests::wire::{Connection, Reply};
use ottla_integration_tests::{Broker, HealthyClient, process, requests};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::produce::ProduceResponse;
use ottla_protocol::records::{Builder, CompressionType};

const T0: i64 = 1_700_000_000_000;
const MIB: usize = 1 << 20;
/// Maximum size of a batch's records after decompression.
const DECOMPRESSED_BYTES_MAX: usize = 128 * MIB;
/// Memory that decompression bombs may take. Each of them would need more.
const BOMBS_BYTES_MAX: u64 = 64 * MIB as u64;

/// A broker, a topic, and a healthy client that works until the test ends.
struct Fixture {
    broker: Broker,
    connection: Connection,
    topic: Topic,
    healthy: HealthyClient,
}

impl Fixture {
    fn new(settings: &[(&str, &str)]) -> Fixture {
        let broker = Broker::start_default();
        let mut connection = Connection::open(broker.address());
        let topic = connection.create_topic("target", 1, settings);
        let healthy = HealthyClient::start(broker.address());
        Fixture { broker, connection, topic, healthy }
    }

    fn refused(&mut self, what: &str, batch: &[u8], error: ErrorCode) {
        let reply = self.connection.produce(&self.topic, batch, 9);
        assert_eq!(reply.error_code, error.code(), "{what}: {:?}", reply.error_message);
    }

    /// Asserts that a decompression bomb is refused for its size in memory, not for its size on the wire, and quickly.
    fn defused(&mut self, what: &str, bomb: &[u8]) {
        let began = Instant::now();
        let reply = self.connection.produce(&self.topic, bomb, 9);
        let took = began.elapsed();
        let why = format!("records decompress to more than {DECOMPRESSED_BYTES_MAX} bytes");
        let told = (reply.error_code, reply.error_message.as_deref());
        let size = bomb.len();
        assert_eq!(told, (ErrorCode::MessageTooLarge.code(), Some(&*why)), "a {what} bomb of {size} bytes");
        assert!(took < Duration::from_secs(20), "a {what} bomb took {took:?}");
    }

    /// Asserts that nothing was stored, and that the next good batch gets offset 0.
    fn end(mut self) {
        let good = Batch::of_keyed(&[(Some(b"k"), b"good")], T0).encode();
        let reply = self.connection.produce(&self.topic, &good, 9);
        assert_eq!((reply.error_code, reply.base_offset), (0, 0), "what was refused left no trace");
        self.healthy.assert_progress();
        self.healthy.finish();
    }
}

/// A valid batch of three records, corrupted by `spoil`.
fn spoilt(spoil: impl FnOnce(&mut Batch)) -> Vec<u8> {
    let mut batch = Batch::of(&[b"one", b"two", b"three"], T0);
    spoil(&mut batch);
    batch.encode()
}

#[test]
fn checksums_that_are_wrong() {
    let mut fixture = Fixture::new(&[]);
    let good = spoilt(|_| {});
    // At 26 and 60 are counts. With a correct checksum, wrong counts would get a permanent error.
    for at in [17, 21, 26, 40, 60, 61, good.len() - 1] {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        fixture.refused(&format!("byte {at} flipped"), &bad, ErrorCode::CorruptMessage);
    }
    fixture.end();
}

#[test]
fn counts_and_offsets_that_are_wrong() {
    let mut fixture = Fixture::new(&[]);
    for (what, batch) in [
        ("a count too large", spoilt(|b| b.records_count = 4)),
        ("a count too small", spoilt(|b| b.records_count = 2)),
        ("a negative count", spoilt(|b| b.records_count = -1)),
        ("a count of billions", spoilt(|b| b.records_count = i32::MAX)),
        ("a last offset beyond the count", spoilt(|b| b.last_offset_delta = 5)),
        ("a last offset before the count", spoilt(|b| b.last_offset_delta = 1)),
        ("a negative last offset", spoilt(|b| b.last_offset_delta = -1)),
        ("no records", spoilt(|b| (b.records_count, b.last_offset_delta, b.records) = (0, -1, Vec::new()))),
        ("offsets with a gap", spoilt(|b| b.records = [record(0), record(2), record(3)].concat())),
        ("offsets backwards", spoilt(|b| b.records = [record(2), record(1), record(0)].concat())),
        ("bytes after the last record", spoilt(|b| b.records.extend([1, 2, 3]))),
    ] {
        fixture.refused(what, &batch, ErrorCode::InvalidRecord);
    }
    fixture.end();
}

fn record(offset_delta: i64) -> Vec<u8> {
    encode_record(offset_delta, None, b"value")
}

#[test]
fn records_that_do_not_parse() {
    let mut fixture = Fixture::new(&[]);
    let records_of =
        |records: Vec<u8>| spoilt(|b| (b.records_count, b.last_offset_delta, b.records) = (1, 0, records));
    for (what, records) in [
        ("a record longer than the batch", vec![0x7e, 0, 0, 0]),
        ("a negative record length", vec![1, 0, 0, 0]),
        ("a length without end", vec![0xff; 12]),
        ("a key longer than its record", vec![0x0e, 0, 0, 0, 0x40, 1, 0, 0]),
        ("a header count of billions", vec![0x14, 0, 0, 0, 1, 1, 0xff, 0xff, 0xff, 0xff, 0x0f]),
    ] {
        let reply = fixture.connection.produce(&fixture.topic, &records_of(records), 9);
        assert!(
            [ErrorCode::InvalidRecord.code(), ErrorCode::CorruptMessage.code()].contains(&reply.error_code),
            "{what}: {}",
            reply.error_code
        );
    }
    fixture.end();
}

#[test]
fn more_than_one_batch_old_magic_and_control_batches() {
    let mut fixture = Fixture::new(&[]);
    let good = spoilt(|_| {});
    fixture.refused("two batches", &[good.clone(), good.clone()].concat(), ErrorCode::InvalidRecord);
    fixture.refused("magic 0", &spoilt(|b| b.magic = 0), ErrorCode::InvalidRecord);
    fixture.refused("magic 1", &spoilt(|b| b.magic = 1), ErrorCode::InvalidRecord);
    fixture.refused("a control batch", &spoilt(|b| b.attributes = 0x20), ErrorCode::InvalidRecord);
    fixture.end();
}

#[test]
fn batches_cut_or_overlong() {
    let mut fixture = Fixture::new(&[]);
    let good = spoilt(|_| {});
    for length in [1, 11, 12, 16, 17, 60, 61, good.len() - 1] {
        let reply = fixture.connection.produce(&fixture.topic, &good[..length], 9);
        assert_ne!(reply.error_code, 0, "a batch cut to {length} bytes");
    }
    let mut overlong = good.clone();
    overlong.extend([0; 20]);
    let reply = fixture.connection.produce(&fixture.topic, &overlong, 9);
    assert_ne!(reply.error_code, 0, "bytes behind the batch");
    for claim in [-1_i32, 0, 48, i32::MAX] {
        let mut bad = good.clone();
        bad[8..12].copy_from_slice(&claim.to_be_bytes());
        let reply = fixture.connection.produce(&fixture.topic, &bad, 9);
        assert_ne!(reply.error_code, 0, "a batch length of {claim}");
    }
    fixture.end();
}

#[test]
fn compacted_topics_want_keys() {
    let mut fixture = Fixture::new(&[("cleanup.policy", "compact")]);
    fixture.refused("a null key", &spoilt(|_| {}), ErrorCode::InvalidRecord);
    fixture.end();
}

#[test]
fn timestamps_beyond_the_limits() {
    let mut fixture =
        Fixture::new(&[("message.timestamp.after.max.ms", "1000"), ("message.timestamp.before.max.ms", "0")]);
    let far = spoilt(|b| (b.base_timestamp, b.max_timestamp) = (4_000_000_000_000, 4_000_000_000_000));
    fixture.refused("a timestamp in the future", &far, ErrorCode::InvalidTimestamp);
    fixture.refused("a timestamp in the past", &spoilt(|_| {}), ErrorCode::InvalidTimestamp);
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis();
    let now = i64::try_from(now).expect("before the year 292 million") + 500;
    let good = Batch::of(&[b"now"], now).encode();
    let reply = fixture.connection.produce(&fixture.topic, &good, 9);
    assert_eq!((reply.error_code, reply.base_offset), (0, 0));
    fixture.healthy.finish();
}

#[test]
fn batches_above_the_topics_limit() {
    let mut fixture = Fixture::new(&[("max.message.bytes", "1000")]);
    let large = Batch::of(&[&[b'x'; 2000]], T0).encode();
    fixture.refused("2,000 bytes where 1,000 are allowed", &large, ErrorCode::MessageTooLarge);
    fixture.end();
}

/// A compressed batch of one record, encoded by `compress`.
fn compressed(codec: i16, records: Vec<u8>, compress: impl FnOnce(&[u8]) -> Vec<u8>) -> Vec<u8> {
    spoilt(|b| {
        (b.records_count, b.last_offset_delta, b.attributes) = (1, 0, codec);
        b.records = compress(&records);
    })
}

fn zstd_of(bytes: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(bytes, 3).expect("zstd compresses")
}

fn gzip_of(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(bytes).expect("gzip compresses");
    encoder.finish().expect("gzip compresses")
}

#[test]
fn zstd_needs_produce_7() {
    let mut fixture = Fixture::new(&[]);
    let batch = compressed(4, record(0), zstd_of);
    for version in 3..7 {
        let reply = fixture.connection.produce(&fixture.topic, &batch, version);
        assert_eq!(reply.error_code, ErrorCode::UnsupportedCompressionType.code(), "Produce {version}");
    }
    let reply = fixture.connection.produce(&fixture.topic, &batch, 7);
    assert_eq!((reply.error_code, reply.base_offset), (0, 0));
    fixture.healthy.finish();
}

#[test]
fn compressed_data_that_is_none() {
    let mut fixture = Fixture::new(&[]);
    for codec in 1..=7 {
        let batch = compressed(codec, record(0), |_| vec![0x5a; 100]);
        let reply = fixture.connection.produce(&fixture.topic, &batch, 9);
        assert_ne!(reply.error_code, 0, "codec {codec}");
    }
    for (codec, whole) in [(1, gzip_of(&record(0))), (4, zstd_of(&record(0)))] {
        let batch = compressed(codec, Vec::new(), |_| whole[..whole.len() / 2].to_vec());
        let reply = fixture.connection.produce(&fixture.topic, &batch, 9);
        assert_ne!(reply.error_code, 0, "codec {codec}, cut in the middle");
    }
    fixture.end();
}

/// A few hundred KiB on the wire with one record that would take gigabytes in memory. The record's length shows that.
#[test]
fn decompression_bombs() {
    let mut fixture = Fixture::new(&[]);
    let claim = i64::from(i32::MAX) - 100;
    let mut head = Vec::new();
    ottla_integration_tests::batch::varint(&mut head, claim);
    // Attributes, timestamp, offset, no key, and a value that is almost as long as the record.
    head.extend([0, 0, 0, 1]);
    ottla_integration_tests::batch::varint(&mut head, claim - 20);
    let bombs =
        [compressed(1, Vec::new(), |_| gzip_bomb(&head)), compressed(4, Vec::new(), |_| zstd_bomb(&head))];
    fixture.healthy.assert_progress();
    let before = process::rss_bytes(fixture.broker.pid());
    for (bomb, what) in bombs.iter().zip(["gzip", "zstd"]) {
        fixture.defused(what, bomb);
    }
    let cost = process::rss_peak_bytes(fixture.broker.pid()).saturating_sub(before);
    assert!(cost < BOMBS_BYTES_MAX, "bombs cost {cost} bytes");
    fixture.end();
}

fn gzip_bomb(head: &[u8]) -> Vec<u8> {
    // With a lower level the batch would exceed its size limit.
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    write_bomb(&mut encoder, head);
    encoder.finish().expect("memory")
}

fn zstd_bomb(head: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).expect("zstd");
    write_bomb(&mut encoder, head);
    encoder.finish().expect("memory")
}

/// Writes `head` and half a GiB of zeros.
fn write_bomb(encoder: &mut impl Write, head: &[u8]) {
    encoder.write_all(head).expect("memory");
    let zeros = vec![0; MIB];
    for _ in 0..512 {
        encoder.write_all(&zeros).expect("memory");
    }
}

/// Ordinary records, but one more than the limit allows. Only decompression can show that.
#[test]
fn decompression_bombs_of_ordinary_records() {
    // Snappy compresses them to a twentieth at best.
    let mut fixture = Fixture::new(&[("max.message.bytes", "8388608")]);
    fixture.healthy.assert_progress();
    let before = process::rss_bytes(fixture.broker.pid());
    for (number, codec) in (1..=4).filter_map(CompressionType::from_code).enumerate() {
        let what = codec.name();
        fixture.defused(what, &zeros(codec, ZEROS_MAX + 1));
        let reply = fixture.connection.produce(&fixture.topic, &zeros(codec, ZEROS_MAX), 9);
        let told = (reply.error_code, usize::try_from(reply.base_offset));
        assert_eq!(told, (0, Ok(number * ZEROS_MAX)), "{what}, just small enough: {:?}", reply.error_message);
    }
    let cost = process::rss_peak_bytes(fixture.broker.pid()).saturating_sub(before);
    assert!(cost < BOMBS_BYTES_MAX, "bombs cost {cost} bytes");
    fixture.healthy.assert_progress();
    fixture.healthy.finish();
}

const ZEROS_BYTES: usize = 64 * 1024;
/// The number of records of that size that just fit the limit, with a dozen bytes of overhead each.
const ZEROS_MAX: usize = DECOMPRESSED_BYTES_MAX / ZEROS_BYTES - 1;

/// A valid batch of `count` records of zeros.
fn zeros(codec: CompressionType, count: usize) -> Vec<u8> {
    let mut batch = Builder::new(codec.into()).with_room_for(DECOMPRESSED_BYTES_MAX + MIB);
    for _ in 0..count {
        batch.append(T0, None, Some(&[0; ZEROS_BYTES]), &[]).expect("it fits");
    }
    batch.finish().expect("it fits")
}

#[test]
fn a_transactional_batch_that_no_coordinator_confirms_is_refused() {
    let mut fixture = Fixture::new(&[]);
    let batch = spoilt(|b| {
        (b.attributes, b.producer_id, b.producer_epoch, b.base_sequence) = (0x10, 1, 0, 0);
    });
    let mut request = requests::produce_request(&fixture.topic, &batch, -1, 9);
    request.transactional_id = Some("t".into());
    let reply: ProduceResponse = fixture.connection.ask(&request, 9);
    assert_eq!(reply.responses[0].partition_responses[0].error_code, ErrorCode::NotEnoughReplicas.code());
    // Without a transactional id, no right to one is checked.
    let refused = ErrorCode::TransactionalIdAuthorizationFailed.code();
    assert_eq!(fixture.connection.produce(&fixture.topic, &batch, 9).error_code, refused);
    fixture.end();
}

#[test]
fn idempotent_producers_get_duplicates_and_gaps_told() {
    let mut fixture = Fixture::new(&[]);
    let reply: ottla_protocol::generated::init_producer_id::InitProducerIdResponse = fixture.connection.ask(
        &ottla_protocol::generated::init_producer_id::InitProducerIdRequest {
            transaction_timeout_ms: 60_000,
            ..Default::default()
        },
        4,
    );
    let (id, epoch) = (reply.producer_id, reply.producer_epoch);
    let batch = |sequence| Batch::of(&[b"a", b"b"], T0).by(id, epoch, sequence).encode();
    for sequence in (0..12).step_by(2) {
        let reply = fixture.connection.produce(&fixture.topic, &batch(sequence), 9);
        assert_eq!((reply.error_code, reply.base_offset), (0, i64::from(sequence)));
    }
    // The window holds five batches: those from 2 on are known, the first is no longer.
    for sequence in (2..12).step_by(2) {
        let reply = fixture.connection.produce(&fixture.topic, &batch(sequence), 9);
        assert_eq!(
            (reply.error_code, reply.base_offset),
            (0, i64::from(sequence)),
            "a duplicate's first offset"
        );
    }
    fixture.refused("a gap", &batch(20), ErrorCode::OutOfOrderSequenceNumber);
    let reply = fixture.connection.produce(&fixture.topic, &batch(12), 9);
    assert_eq!((reply.error_code, reply.base_offset), (0, 12), "nothing of it was stored twice");
    let next_epoch = Batch::of(&[b"a"], T0).by(id, epoch + 1, 0).encode();
    assert_eq!(fixture.connection.produce(&fixture.topic, &next_epoch, 9).error_code, 0);
    fixture.refused("an old epoch", &batch(14), ErrorCode::InvalidProducerEpoch);
    fixture.healthy.finish();
}

#[test]
fn acks_that_there_are_not() {
    let mut fixture = Fixture::new(&[]);
    let request = requests::produce_request(&fixture.topic, &spoilt(|_| {}), 2, 9);
    let reply: ProduceResponse = fixture.connection.ask(&request, 9);
    let refused = reply.responses[0].partition_responses[0].error_code;
    assert_eq!(refused, ErrorCode::InvalidRequiredAcks.code());
    fixture.end();
}

/// Requests with acks=0 get no reply. After an error the broker closes the connection, as there is no other way to
/// report it.
#[test]
fn acks_0_is_told_by_closing() {
    let mut fixture = Fixture::new(&[]);
    let mut connection = Connection::open(fixture.broker.address());
    let good = spoilt(|_| {});
    connection.send_typed(&requests::produce_request(&fixture.topic, &good, 0, 9), 9);
    let fetched = fixture.connection.fetch(&fixture.topic, 0, 12);
    assert!(!requests::records(&fetched).is_empty(), "what acks=0 sent is there");
    let mut bad = good;
    bad[61] ^= 1;
    connection.send_typed(&requests::produce_request(&fixture.topic, &bad, 0, 9), 9);
    assert_eq!(connection.receive(), Reply::Closed);
    fixture.healthy.assert_progress();
    fixture.healthy.finish();
}
