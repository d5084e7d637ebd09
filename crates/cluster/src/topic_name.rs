//! Which names a topic may have.

use crate::limits::TOPIC_NAME_BYTES_MAX;

/// Name of the metadata log, which no topic may have.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// The topic that holds groups and their offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that stores transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The topic that stores the state of share partitions.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// Topics that hold the state of groups and transactions.
pub const INTERNAL_TOPICS: &[&str] = &[OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC];
/// The topic of the schema registry. Clients see it as an ordinary topic.
pub const SCHEMAS_TOPIC: &str = "_schemas";
/// The audit trail. Only brokers create it and write to it. Unlike [`INTERNAL_TOPICS`], it is stored and replicated like any other topic.
pub const AUDIT_TOPIC: &str = "__ottla_audit";

/// Whether clients see the topic as internal, and may not write to it.
#[must_use]
#[inline]
pub fn is_internal(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name) || name == AUDIT_TOPIC
}

/// Checks a name by Kafka's rules: ASCII letters, digits, `.`, `_` and `-`, at most 249, not `.` or `..`.
///
/// # Errors
/// The text that a client gets with INVALID_TOPIC_EXCEPTION.
pub fn validate_topic_name(name: &str) -> Result<(), String> {
    let wrong = if name.is_empty() {
        "the empty string is not allowed".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is not allowed")
    } else if name.len() > TOPIC_NAME_BYTES_MAX {
        format!(
            "the length of '{}...' is longer than the max allowed length {TOPIC_NAME_BYTES_MAX}",
            beginning(name)
        )
    } else if !name.chars().all(is_legal_in_topic_name) {
        format!("'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'")
    } else {
        return Ok(());
    };
    Err(format!("Topic name is invalid: {wrong}"))
}

pub(crate) fn is_legal_in_topic_name(sign: char) -> bool {
    sign.is_ascii_alphanumeric() || matches!(sign, '.' | '_' | '-')
}

/// The beginning of a name that is too long, by which it can be recognized.
fn beginning(name: &str) -> String {
    name.chars().take(40).collect()
}

#[cfg(test)]
mod tests {
    use super::validate_topic_name;

    #[test]
    fn names() {
        for good in ["a", "A.b_c-9", "...", "__consumer_offsets", &"x".repeat(249)] {
            assert_eq!(validate_topic_name(good), Ok(()), "{good}");
        }
        for bad in
            ["", ".", "..", "a/b", "../x", "a b", "ä", "a\0", "a:b", &"x".repeat(250), &"ä".repeat(200)]
        {
            assert!(validate_topic_name(bad).is_err(), "{bad}");
        }
    }
}
