//! Rules for batches produced to a topic, derived from its configuration once per change.

use ottla_cluster::config::{CompressionType, SchemaValidation, TopicConfig};
use ottla_protocol::records::{Compression, DecompressLimit, TimestampType, ValidateOptions};

/// The rules of one topic.
#[derive(Clone, Debug, Default)]
pub struct ProduceRules {
    options: ValidateOptions,
    pub(crate) takes_dead_letters: bool,
    /// `ottla.relay.enable`.
    pub is_relayed: bool,
    /// `None` for a topic that validates no schemas.
    pub schemas: Option<Box<SchemaValidation>>,
}

impl ProduceRules {
    /// The rules that `config` implies.
    #[must_use]
    pub fn new(config: &TopicConfig) -> Self {
        let log_append_time = config.log_append_time;
        let options = ValidateOptions {
            now_ms: 0,
            timestamp_type: if log_append_time {
                TimestampType::LogAppendTime
            } else {
                TimestampType::CreateTime
            },
            timestamp_before_max_ms: config.timestamp_before_max_ms.unwrap_or(i64::MAX),
            timestamp_after_max_ms: config.timestamp_after_max_ms.unwrap_or(i64::MAX),
            message_bytes_max: usize::try_from(config.max_message_bytes).unwrap_or(0),
            key_required: config.cleanup_policy.compact,
            allow_zstd: true,
            compression: match config.compression {
                CompressionType::Producer => None,
                CompressionType::Uncompressed => Some(Compression::None),
                CompressionType::Gzip(level) => Some(Compression::Gzip(level)),
                CompressionType::Snappy => Some(Compression::Snappy),
                CompressionType::Lz4 => Some(Compression::Lz4),
                CompressionType::Zstd(level) => Some(Compression::Zstd(level)),
            },
            decompress_limit: DecompressLimit {
                record_bytes_max: usize::try_from(config.max_decompressed_message_bytes).unwrap_or(0),
                ..DecompressLimit::default()
            },
        };
        Self {
            options,
            takes_dead_letters: config.takes_dead_letters,
            is_relayed: config.is_relayed,
            schemas: config.schema_validation.clone().map(Box::new),
        }
    }

    /// The options of one validation.
    #[must_use]
    pub fn options(&self, allow_zstd: bool, now_ms: i64) -> ValidateOptions {
        ValidateOptions { now_ms, allow_zstd, ..self.options.clone() }
    }

    /// Whether `message.timestamp.type` is LogAppendTime.
    #[must_use]
    pub fn is_log_append_time(&self) -> bool {
        self.options.timestamp_type == TimestampType::LogAppendTime
    }

    /// Whether `compression.type` is zstd, which clients before KIP-110 cannot read.
    #[must_use]
    pub fn stores_zstd(&self) -> bool {
        matches!(self.options.compression, Some(Compression::Zstd(_)))
    }

    /// Whether batches in another codec are rewritten.
    #[must_use]
    pub fn recompresses(&self) -> bool {
        self.options.compression.is_some()
    }
}
