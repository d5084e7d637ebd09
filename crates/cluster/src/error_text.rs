//! Error messages in responses: their maximum length, and those that brokers share with the controller.

use ottla_protocol::text::abridged;
use ottla_protocol::wire::Str;

use crate::config::keys::topic::OTTLA_DELETION_PROTECTION;
use crate::limits::ERROR_TEXT_BYTES_MAX;

/// Error message for an id that no topic has.
pub const UNKNOWN_TOPIC_ID: &str = "This server does not host this topic ID.";

/// Error message for what the protection of a topic refuses.
#[must_use]
pub fn protection_text(topic: &str, what: &str) -> String {
    format!(
        "The topic {topic} is protected: {what}. To lift that, run `ottla config set topic {topic} {OTTLA_DELETION_PROTECTION}=false`."
    )
}

/// An error message that fits into every version of a response. If it repeats long names, its middle is omitted.
#[must_use]
pub fn error_text(text: &str) -> Str {
    Str::from(&*abridged(text, ERROR_TEXT_BYTES_MAX))
}
