//! The rule about a group whose committed offsets have expired.

use super::evidence::Evidence;
use super::wording::{command, span};
use super::{Cause, Finding};

/// How long an expiry is reported after members have returned to the group.
const RETURNED_MS_MAX: i64 = 24 * 3_600_000;

/// Always a hint: the group may have been abandoned on purpose, or may work as intended now.
pub(super) fn find(evidence: &Evidence) -> Option<Finding> {
    let expiry = evidence.expiry.as_ref()?;
    let returned_ms = evidence.events.first().unwrap_or(expiry).timestamp_ms;
    if evidence.group.is_some() && evidence.age_ms(returned_ms) > RETURNED_MS_MAX {
        return None;
    }
    let text = format!(
        "The group's committed offsets expired {} ago. Consumers without an offset start where `auto.offset.reset` says, so they may skip or repeat records.",
        span(evidence.age_ms(expiry.timestamp_ms))
    );
    let remedy = format!(
        "To resume at a known time, stop the consumers and run {}. To keep the offsets of idle groups for as long as their records, leave `offsets.retention.minutes` unset. If the group was evicted, raise `ottla.groups.bytes.max`.",
        command("group reset", &evidence.id, "--topic TOPIC --to TIME")
    );
    Some(Finding::new(Cause::OffsetsExpired, text, vec![expiry.text.clone()], remedy).hint())
}
