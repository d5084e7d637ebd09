//! Why a key or value was not encoded or decoded.

use std::fmt::Display;

use crate::ConsumerRecord;

/// What both errors have in common.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Failure {
    pub reason: String,
    pub is_bad_record: bool,
    pub is_retriable: bool,
}

impl Failure {
    pub(super) fn bad_record(reason: impl Display) -> Failure {
        Failure { reason: reason.to_string(), is_bad_record: true, is_retriable: false }
    }
}

/// The key or value of one record was not decoded. The consumer is not affected.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot decode the {part} at offset {offset} of {topic}-{partition}: {failure}")]
pub struct DecodeError {
    topic: String,
    partition: i32,
    offset: i64,
    part: &'static str,
    failure: Failure,
}

impl DecodeError {
    pub(super) fn new(record: &ConsumerRecord, part: &'static str, failure: Failure) -> DecodeError {
        let topic = record.topic().to_owned();
        DecodeError { topic, partition: record.partition(), offset: record.offset(), part, failure }
    }

    /// The record's topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The record's partition.
    #[must_use]
    pub fn partition(&self) -> i32 {
        self.partition
    }

    /// The record's offset.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// Whether the record is malformed, does not fit the type, or names a schema that the registry does not have. Only such a record
    /// should be skipped or sent to a dead-letter topic. Other errors, such as a wrong password for the registry, hit good records too.
    #[must_use]
    pub fn is_bad_record(&self) -> bool {
        self.failure.is_bad_record
    }

    /// Whether the registry is unreachable, overloaded or failing, so that a later call may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        self.failure.is_retriable
    }
}

/// A key or value was not encoded.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot encode {what}: {failure}")]
pub struct EncodeError {
    pub(super) what: String,
    pub(super) failure: Failure,
}

impl EncodeError {
    /// Whether this key or value cannot be serialized, or does not fit the schema. Other errors are about the schema or the registry.
    #[must_use]
    pub fn is_bad_record(&self) -> bool {
        self.failure.is_bad_record
    }

    /// Whether the registry is unreachable, overloaded or failing, so that a later call may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        self.failure.is_retriable
    }
}
