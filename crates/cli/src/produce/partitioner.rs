//! `produce --partitioner`, and the partitioner that a client configuration file or kcat's options imply.

use anyhow::{Result, anyhow};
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

/// `configured` is the partitioner in the client configuration file.
///
/// # Errors
/// That partitioner would place keys, and is unknown.
pub fn choose(args: &ProduceArgs, configured: Option<&str>) -> Result<Partitioner> {
    let has_keys = args.json || args.key.is_some() || args.key_separator.is_some();
    match (args.partitioner, configured) {
        (Some(given), _) => Ok(given.into()),
        _ if !has_keys || args.partition.is_some() => Ok(Partitioner::default()),
        (None, Some(name)) => configured_partitioner(name),
        (None, None) if args.has_kcat_options => Ok(Partitioner::ConsistentRandom),
        (None, None) => Ok(Partitioner::default()),
    }
}

/// Takes librdkafka's names, and the classes of the Java client.
///
/// # Errors
/// The partitioner is unknown.
pub fn configured_partitioner(name: &str) -> Result<Partitioner> {
    match name.strip_prefix("org.apache.kafka.clients.producer.") {
        Some("internals.DefaultPartitioner") => Ok(Partitioner::Murmur2Random),
        Some("RoundRobinPartitioner" | "UniformStickyPartitioner") => Ok(Partitioner::Random),
        _ => PartitionerArg::from_str(name, true).map(Into::into).map_err(|_unknown| {
            anyhow!("the partitioner {name} in the client configuration file is not supported: choose one with --partitioner")
        }),
    }
}
