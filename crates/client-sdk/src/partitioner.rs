//! Maps keys to partitions, like Java's client and librdkafka.

use std::fmt;
use std::sync::Arc;

use crc_fast::crc32_iso_hdlc as crc32;

use crate::error::Error;
use crate::record::Record;

/// How a record's key selects its partition. The variants are the values of librdkafka's setting `partitioner`, and
/// select the same partitions. Where librdkafka selects one at random, records are distributed as
/// [`Spread`](crate::Spread) says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Partitioner {
    /// By murmur2; records without a key are distributed. This is what Java's client does.
    #[default]
    Murmur2Random,
    /// By murmur2; a missing key counts as empty.
    Murmur2,
    /// By CRC-32; records with a missing or empty key are distributed. This is the default of librdkafka, and so of
    /// rust-rdkafka and of Confluent's clients for Python, Go and .NET.
    ConsistentRandom,
    /// By CRC-32; a missing key counts as empty.
    Consistent,
    /// By FNV-1a; records without a key are distributed.
    Fnv1aRandom,
    /// By FNV-1a; a missing key counts as empty.
    Fnv1a,
    /// All records are distributed, whatever their keys.
    Random,
}

impl Partitioner {
    /// One of `count` partitions (at least 1); `None` where any will do.
    pub(crate) fn partition(self, key: Option<&[u8]>, count: i32) -> Option<i32> {
        let within = |hash: u32| (hash % count.unsigned_abs()).cast_signed();
        Some(match self {
            Partitioner::Murmur2Random => partition_of_key(key?, count),
            Partitioner::Murmur2 => partition_of_key(key.unwrap_or_default(), count),
            Partitioner::ConsistentRandom => within(crc32(key.filter(|key| !key.is_empty())?)),
            Partitioner::Consistent => within(crc32(key.unwrap_or_default())),
            Partitioner::Fnv1aRandom => within(fnv1a(key?)),
            Partitioner::Fnv1a => within(fnv1a(key.unwrap_or_default())),
            Partitioner::Random => return None,
        })
    }
}

type Choose = dyn Fn(&str, Option<&[u8]>, Option<&[u8]>, i32) -> Option<i32> + Send + Sync;

/// The function of [`ProducerOptions::partition_by`](crate::ProducerOptions::partition_by).
#[derive(Clone)]
pub(crate) struct CustomPartitioner(pub Arc<Choose>);

impl CustomPartitioner {
    /// Runs the program's code, which may panic or use the producer: the caller must hold no lock.
    pub fn partition(&self, record: &Record<'_>, count: i32) -> Result<Option<i32>, Error> {
        match self.0(record.topic, record.key, record.value, count) {
            Some(partition) if !(0..count).contains(&partition) => {
                Err(Error::NoSuchPartition { topic: record.topic.to_owned(), partition, count })
            }
            chosen => Ok(chosen),
        }
    }
}

impl fmt::Debug for CustomPartitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CustomPartitioner").finish_non_exhaustive()
    }
}

/// The partition that producers select for a key by default, on a topic with `count` partitions (at least 1).
#[must_use]
pub fn partition_of_key(key: &[u8], count: i32) -> i32 {
    assert!(count > 0, "a topic has at least one partition");
    (murmur2(key) & 0x7fff_ffff) as i32 % count
}

/// 32-bit MurmurHash2 with the seed of Kafka's Java client.
fn murmur2(data: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const MIX: u32 = 0x5bd1_e995;
    const SHIFT: u32 = 24;
    let mut hash = SEED ^ data.len() as u32;
    let (words, rest) = data.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(MIX);
        k ^= k >> SHIFT;
        hash = hash.wrapping_mul(MIX) ^ k.wrapping_mul(MIX);
    }
    if !rest.is_empty() {
        let tail = rest.iter().rev().fold(0u32, |tail, byte| (tail << 8) | u32::from(*byte));
        hash = (hash ^ tail).wrapping_mul(MIX);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MIX);
    hash ^ (hash >> 15)
}

/// 32-bit FNV-1a. Like librdkafka, it reads the hash as signed and takes the absolute value.
fn fnv1a(data: &[u8]) -> u32 {
    const BASIS: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    let hash = data.iter().fold(BASIS, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(PRIME));
    hash.cast_signed().unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_those_of_librdkafka() {
        use Partitioner::*;
        // What `rd_kafka_msg_partitioner_consistent`, `_murmur2` and `_fnv1a` of librdkafka 2.16.0 return.
        let cases: [(Option<&[u8]>, [i32; 3]); 7] = [
            (None, [0, 645_856, 824_651]),
            (Some(b""), [0, 645_856, 824_651]),
            (Some(b"a"), [344_195, 100_772, 963_672]),
            (Some(b"kafka"), [72_782, 976_536, 495_882]),
            (Some(b"123456789"), [769_999, 245_591, 797_296]),
            (Some(b"\xff\x80\x00\xfe"), [260_354, 625_017, 815_570]),
            (Some(b"a-little-bit-long-string"), [423_554, 498_629, 516_376]),
        ];
        for (key, partitions) in cases {
            let chosen = |partitioner: Partitioner| partitioner.partition(key, 1_000_003);
            let hashed = partitions.map(Some);
            assert_eq!([Consistent, Murmur2, Fnv1a].map(chosen), hashed, "{key:?}");
            let unless_spread = match key {
                None => [None; 3],
                Some([]) => [None, hashed[1], hashed[2]],
                Some(_) => hashed,
            };
            assert_eq!([ConsistentRandom, Murmur2Random, Fnv1aRandom].map(chosen), unless_spread, "{key:?}");
            assert_eq!(chosen(Random), None);
        }
    }

    #[test]
    fn hashes_are_those_of_the_java_client() {
        // From Kafka's UtilsTest.testMurmur2.
        let cases: [(&[u8], i32); 7] = [
            (b"21", -973_932_308),
            (b"foobar", -790_332_482),
            (b"a-little-bit-long-string", -985_981_536),
            (b"a-little-bit-longer-string", -1_486_304_829),
            (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            (b"abc", 479_470_107),
            (b"", 275_646_681),
        ];
        for (key, hash) in cases {
            assert_eq!(murmur2(key) as i32, hash, "{key:?}");
        }
    }
}
