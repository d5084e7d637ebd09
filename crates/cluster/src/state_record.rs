//! Keys and values of internal topics in Kafka's format: a 16 bit version, then the fields.

use bytes::Bytes;
use ottla_protocol::wire::{DecodeError, Message, Reader, Writer};

/// Why a record of the log cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The record is malformed.
    #[error("a record is malformed: {0}")]
    Malformed(#[from] DecodeError),
    /// A newer broker has written it.
    #[error("{name} has version {version}, this broker knows up to {known}")]
    UnknownVersion {
        /// Name of the record.
        name: &'static str,
        /// Its version.
        version: i16,
        /// The highest that this broker knows.
        known: i16,
    },
    /// A field has a value that no broker is known to write.
    #[error("{field} is {value}, which this broker does not know")]
    UnknownValue { field: &'static str, value: i64 },
}

/// Writes a key or a value. The `tag` of a key is its kind, that of a value is its version.
pub fn with_version<M: Message>(tag: i16, version: i16, message: &M) -> Bytes {
    let mut writer = Writer::new();
    writer.i16(tag);
    message.write(&mut writer, version);
    writer.finish_bytes().expect("the length of all strings was checked when they came in")
}

/// Reads a value.
pub fn read_value<M: Message>(value: &[u8]) -> Result<M, ReplayError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(value));
    let version = reader.i16();
    reader.check()?;
    let known = M::VERSIONS.1;
    if !(0..=known).contains(&version) {
        return Err(ReplayError::UnknownVersion { name: M::NAME, version, known });
    }
    let out = M::read(&mut reader, version);
    reader.check()?;
    Ok(out)
}
