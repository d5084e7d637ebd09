//! Finds APIs and error codes by the names that people type.

use crate::generated::{ApiKey, ErrorCode};

/// The names that older versions of Kafka and librdkafka have for errors.
const OTHER_NAMES: [(&str, ErrorCode); 9] = [
    ("UNKNOWN", ErrorCode::UnknownServerError),
    ("NOT_LEADER_FOR_PARTITION", ErrorCode::NotLeaderOrFollower),
    ("GROUP_LOAD_IN_PROGRESS", ErrorCode::CoordinatorLoadInProgress),
    ("GROUP_COORDINATOR_NOT_AVAILABLE", ErrorCode::CoordinatorNotAvailable),
    ("NOT_COORDINATOR_FOR_GROUP", ErrorCode::NotCoordinator),
    ("UNKNOWN_TOPIC_OR_PART", ErrorCode::UnknownTopicOrPartition),
    ("INVALID_MSG", ErrorCode::CorruptMessage),
    ("MSG_SIZE_TOO_LARGE", ErrorCode::MessageTooLarge),
    ("TOPIC_EXCEPTION", ErrorCode::InvalidTopicException),
];

impl ApiKey {
    /// The API with this key or name, in any case and with any separators: `offset-commit`, `OFFSET_COMMIT`, `OffsetCommitRequest`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        if let Ok(key) = name.parse() {
            return Self::from_i16(key);
        }
        find(Self::ALL.iter().map(|api| (api.name(), *api)), name, &["request"])
    }
}

impl ErrorCode {
    /// The error with this code or name, in any case and with any separators: `NOT_ENOUGH_REPLICAS`, `not-enough-replicas`,
    /// `NotEnoughReplicasException`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        if let Ok(code) = name.parse() {
            return Self::from_code(code);
        }
        let names = Self::ALL.iter().map(|code| (code.name(), *code)).chain(OTHER_NAMES);
        find(names, name, &["exception", "error"])
    }
}

/// The value of the name that is `typed`, which may have one of the suffixes added.
fn find<T>(mut names: impl Iterator<Item = (&'static str, T)>, typed: &str, suffixes: &[&str]) -> Option<T> {
    let typed = folded(typed);
    let matches = |name| {
        typed.strip_prefix(&folded(name)).is_some_and(|rest| rest.is_empty() || suffixes.contains(&rest))
    };
    names.find(|(name, _)| matches(name)).map(|(_, value)| value)
}

fn folded(name: &str) -> String {
    name.replace(['_', '-', '.', ' '], "").to_ascii_lowercase()
}
