//! Metadata records as encoded in the log: Kafka's frame (frame version, record type, record version, each an unsigned varint), then the
//! record.

use bytes::Bytes;
use ottla_protocol::generated::records::{
    AccessControlEntryRecord, BrokerConditionRecord, BrokerRegistrationChangeRecord, BucketOwnerRecord,
    ClientQuotaRecord, ConfigRecord, CopyRoundRecord, FeatureLevelRecord, FenceBrokerRecord, NoOpRecord,
    PartitionChangeRecord, PartitionRecord, PartitionTierRecord, ProducerIdsRecord, RegisterBrokerRecord,
    RemoveAccessControlEntryRecord, RemoveTopicRecord, RemoveUserScramCredentialRecord, RetiredTierRecord,
    SharedNoteRecord, TopicCopyRecord, TopicRecord, TopicTierRecord, UnfenceBrokerRecord,
    UnregisterBrokerRecord, UserScramCredentialRecord,
};
use ottla_protocol::wire::{DecodeError, EncodeError, Message, Reader, Writer};

/// Version of the frame.
const FRAME_VERSION: u32 = 1;

/// Why a record cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// It was written by a newer node.
    #[error(
        "the metadata log has frame version {0}, this node knows {FRAME_VERSION}: it is too old for this cluster"
    )]
    UnknownFrame(u32),
    /// It was written by a newer node.
    #[error(
        "the metadata log has a record of type {0}, which this node does not know: it is too old for this cluster"
    )]
    UnknownType(u32),
    /// It was written by a newer node.
    #[error(
        "the metadata log has {name} version {version}, this node knows up to {known}: it is too old for this cluster"
    )]
    UnknownVersion {
        /// Name of the record.
        name: &'static str,
        /// Its version.
        version: u32,
        /// The highest version that this node knows.
        known: i16,
    },
    /// The record is malformed.
    #[error("a metadata record is malformed: {0}")]
    Malformed(#[from] DecodeError),
    /// A record has a value that its version cannot represent.
    #[error("a metadata record cannot be written: {0}")]
    Unwritable(#[from] EncodeError),
}

macro_rules! metadata_records {
    ($($(#[$doc:meta])* $variant:ident($record:ident) written $version:literal,)*) => {
        /// A change of the metadata.
        #[derive(Clone, Debug, PartialEq)]
        pub enum MetadataRecord {
            $($(#[$doc])* $variant($record),)*
        }

        $(impl From<$record> for MetadataRecord {
            fn from(record: $record) -> Self {
                Self::$variant(record)
            }
        })*

        impl MetadataRecord {
            /// Encodes the record with its frame.
            ///
            /// # Errors
            /// When the record has a value that its version cannot represent.
            pub fn encode(&self) -> Result<Bytes, RecordError> {
                match self {
                    $(Self::$variant(record) => write_frame(record, $version),)*
                }
            }

            /// Decodes a frame, which must be complete, without further bytes after it.
            ///
            /// # Errors
            /// When it was written by a newer node, or is malformed.
            pub fn decode(frame: Bytes) -> Result<Self, RecordError> {
                let mut reader = Reader::new(frame);
                let (frame_version, kind, version) = (reader.uvarint(), reader.uvarint(), reader.uvarint());
                reader.check()?;
                if frame_version != FRAME_VERSION {
                    return Err(RecordError::UnknownFrame(frame_version));
                }
                $(if <$record as Message>::KEY.map(i32::from) == i32::try_from(kind).ok() {
                    let record = $record::read(&mut reader, known_version::<$record>(version)?);
                    reader.finish()?;
                    return Ok(Self::$variant(record));
                })*
                Err(RecordError::UnknownType(kind))
            }
        }
    };
}

impl MetadataRecord {
    /// Whether an encoded record creates a partition. Reads only its header.
    #[must_use]
    pub fn is_partition(frame: &Bytes) -> bool {
        let mut reader = Reader::new(frame.clone());
        let (_frame_version, kind) = (reader.uvarint(), reader.uvarint());
        <PartitionRecord as Message>::KEY.map(i32::from) == i32::try_from(kind).ok()
    }
}

metadata_records! {
    /// The level of a feature was finalized.
    FeatureLevel(FeatureLevelRecord) written 0,
    /// A broker was registered, for the first time or again.
    RegisterBroker(RegisterBrokerRecord) written 3,
    /// A broker was unregistered.
    UnregisterBroker(UnregisterBrokerRecord) written 0,
    /// The state of a registered broker changed.
    BrokerRegistrationChange(BrokerRegistrationChangeRecord) written 2,
    /// A broker was fenced (older format).
    FenceBroker(FenceBrokerRecord) written 0,
    /// A broker was unfenced (older format).
    UnfenceBroker(UnfenceBrokerRecord) written 0,
    /// A topic was created.
    Topic(TopicRecord) written 0,
    /// A partition was created, or its whole state is described.
    Partition(PartitionRecord) written 2,
    /// Some fields of a partition changed.
    PartitionChange(PartitionChangeRecord) written 2,
    /// A topic and its partitions were deleted.
    RemoveTopic(RemoveTopicRecord) written 0,
    /// A configuration value was set or, without a value, unset.
    Config(ConfigRecord) written 0,
    /// The producer ids below a number were allocated.
    ProducerIds(ProducerIdsRecord) written 0,
    /// An access control entry was added.
    AccessControlEntry(AccessControlEntryRecord) written 0,
    /// An access control entry was removed.
    RemoveAccessControlEntry(RemoveAccessControlEntryRecord) written 0,
    /// A user's password was set.
    UserScramCredential(UserScramCredentialRecord) written 0,
    /// A user's password was deleted.
    RemoveUserScramCredential(RemoveUserScramCredentialRecord) written 0,
    /// A client quota was set or removed.
    ClientQuota(ClientQuotaRecord) written 0,
    /// A topic was closed or opened, or its copy changed otherwise.
    TopicCopy(TopicCopyRecord) written 0,
    /// Tiering was switched on or off for a topic.
    TopicTier(TopicTierRecord) written 0,
    /// A partition's manifest or log start changed.
    PartitionTier(PartitionTierRecord) written 0,
    /// A tier that is no longer needed is still in the bucket, or has been removed.
    RetiredTier(RetiredTierRecord) written 0,
    /// The owner mark in the bucket is about to be renewed.
    BucketOwner(BucketOwnerRecord) written 0,
    /// A mirror has completed a round.
    CopyRound(CopyRoundRecord) written 0,
    /// A note of the copying program that belongs to no topic was stored or removed.
    SharedNote(SharedNoteRecord) written 0,
    /// A broker was cordoned or degraded, or no longer is.
    BrokerCondition(BrokerConditionRecord) written 0,
    /// Nothing.
    NoOp(NoOpRecord) written 0,
}

fn write_frame<M: Message>(record: &M, version: i16) -> Result<Bytes, RecordError> {
    let kind = M::KEY.expect("every metadata record has a type");
    let mut writer = Writer::new();
    writer.uvarint(FRAME_VERSION);
    writer.uvarint(u32::from(kind.unsigned_abs()));
    writer.uvarint(u32::from(version.unsigned_abs()));
    record.write(&mut writer, version);
    Ok(writer.finish_bytes()?)
}

fn known_version<M: Message>(version: u32) -> Result<i16, RecordError> {
    let (first, last) = M::VERSIONS;
    let unknown = RecordError::UnknownVersion { name: M::NAME, version, known: last };
    let found = i16::try_from(version).map_err(|_| unknown.clone())?;
    if (first..=last).contains(&found) { Ok(found) } else { Err(unknown) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::ids::Uuid;

    #[test]
    fn a_record_round_trips_in_its_frame() {
        let record = MetadataRecord::from(TopicRecord {
            name: "a".into(),
            topic_id: Uuid([7; 16]),
            ..TopicRecord::default()
        });
        let bytes = record.encode().unwrap();
        assert_eq!(bytes[..5], [1, 2, 0, 2, b'a']);
        assert_eq!(MetadataRecord::decode(bytes), Ok(record));
    }

    #[test]
    fn what_a_newer_node_wrote_is_told_from_damage() {
        let decode =
            |bytes: &'static [u8]| MetadataRecord::decode(Bytes::from_static(bytes)).unwrap_err().to_string();
        assert!(decode(&[2, 2, 0]).contains("frame version 2"));
        assert!(decode(&[1, 99, 0]).contains("type 99"));
        assert!(decode(&[1, 2, 1]).contains("TopicRecord version 1"));
        assert!(decode(&[1, 2, 0]).contains("malformed"));
        assert!(decode(&[1, 20, 0, 0, 0]).contains("malformed"), "bytes after the record");
        assert!(decode(&[]).contains("malformed"));
    }
}
