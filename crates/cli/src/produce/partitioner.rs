//! `produce --partitioner`, and the warning for users who probably expect another partitioner than the default.

use clap::ValueEnum;
use ottla_client_sdk::Partitioner;

use super::ProduceArgs;

/// The values of librdkafka's `partitioner` setting.
#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum PartitionerArg {
    /// Murmur2, as in Kafka's Java client and rpk
    Murmur2Random,
    /// CRC-32, as in kcat and librdkafka
    #[value(alias = "crc32")]
    ConsistentRandom,
    /// FNV-1a, as in Sarama
    Fnv1aRandom,
    /// Murmur2; records without a key all go to one partition
    Murmur2,
    /// CRC-32; records without a key all go to one partition
    Consistent,
    /// FNV-1a; records without a key all go to one partition
    Fnv1a,
    /// Ignores the key
    Random,
}

impl From<PartitionerArg> for Partitioner {
    fn from(partitioner: PartitionerArg) -> Partitioner {
        match partitioner {
            PartitionerArg::Murmur2Random => Partitioner::Murmur2Random,
            PartitionerArg::ConsistentRandom => Partitioner::ConsistentRandom,
            PartitionerArg::Fnv1aRandom => Partitioner::Fnv1aRandom,
            PartitionerArg::Murmur2 => Partitioner::Murmur2,
            PartitionerArg::Consistent => Partitioner::Consistent,
            PartitionerArg::Fnv1a => Partitioner::Fnv1a,
            PartitionerArg::Random => Partitioner::Random,
        }
    }
}

/// `configured` is the partitioner in the client configuration file. Obeying it would move the keys of existing scripts.
pub fn warning(args: &ProduceArgs, configured: Option<&str>) -> Option<String> {
    if args.partitioner.is_some() || args.partition.is_some() {
        return None;
    }
    let has_keys = args.json || args.key.is_some() || args.key_separator.is_some();
    match configured {
        Some(name) => ignored_partitioner(name),
        None => (args.has_kcat_options && has_keys).then(|| {
            "keys are hashed with murmur2, but kcat uses CRC-32: use --partitioner consistent_random to write to the same partitions as kcat"
                .to_owned()
        }),
    }
}

/// The warning for a partitioner in the client configuration file, unless it is the default.
pub fn ignored_partitioner(name: &str) -> Option<String> {
    match name {
        "murmur2_random" | "org.apache.kafka.clients.producer.internals.DefaultPartitioner" => None,
        _ => Some(format!(
            "the partitioner {name} in the client configuration file is ignored, and keys are hashed with murmur2: use --partitioner {}",
            if PartitionerArg::from_str(name, true).is_ok() { name } else { "NAME" }
        )),
    }
}
