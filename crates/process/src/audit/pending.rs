//! Records the changes of one request with their results.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::generated::{ApiKey, ErrorCode};

use super::event::{AUDIT_TEXT_BYTES_MAX, Event, Kind, OK, UNKNOWN, cut};
use super::queue::Priority;
use super::refusals::Subject;
use super::{Audit, Changes, ClientIdentity};

/// How many changes of one resource by one connection are recorded before they are aggregated.
pub(super) const CHANGES_BEFORE_AGGREGATION: u32 = 10;
/// Maximum length of `details` in the audit topic. Even if every character is escaped, the event fits into a batch.
const DETAILS_BYTES_MAX: usize = 64 * 1024;

/// Changes whose results are not known yet. They are recorded when this is dropped, so that a client cannot avoid the audit by closing
/// its connection.
pub struct PendingChange {
    audit: Arc<Audit>,
    identity: ClientIdentity,
    api: ApiKey,
    changes: Changes,
    mode: Mode,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Each,
    LogOnly,
    Aggregated { connection_id: u64 },
}

impl PendingChange {
    #[must_use]
    pub fn new(audit: &Arc<Audit>, identity: ClientIdentity, api: ApiKey, changes: Changes) -> Self {
        Self { audit: audit.clone(), identity, api, changes, mode: Mode::Each }
    }

    /// For changes that the connection may repeat many times a second.
    #[must_use]
    pub fn aggregated(mut self, connection_id: u64) -> Self {
        self.mode = Mode::Aggregated { connection_id };
        self
    }

    /// For changes that another node writes to the audit topic.
    #[must_use]
    pub fn log_only(mut self) -> Self {
        self.mode = Mode::LogOnly;
        self
    }

    /// Records the changes with the results in the response to their request.
    pub fn answered(mut self, response: &dyn Any) {
        self.changes.read_results(response);
    }

    /// Records all changes with this result.
    pub fn ended(mut self, code: ErrorCode) {
        self.changes.overall_result(code.code());
    }

    /// Records nothing, because the request had no effect here and is sent elsewhere.
    pub fn cancel(mut self) {
        self.changes = Changes::default();
    }
}

/// Returns the response after [`PendingChange::answered`], if the request is audited.
pub fn audited<R: Any>(change: Option<PendingChange>, response: R) -> R {
    if let Some(change) = change {
        change.answered(&response);
    }
    response
}

impl Drop for PendingChange {
    fn drop(&mut self) {
        let Self { audit, identity, api, mode, changes } = self;
        let mut event = Event { api: Some(api.name()), ..Event::by(Kind::Change, identity) };
        let mut by_result: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (change, result) in std::mem::take(changes).into_results() {
            (event.resources, event.result) = (change.resources, result);
            change.text[..change.text.floor_char_boundary(DETAILS_BYTES_MAX)].clone_into(&mut event.details);
            let subject = || Subject { who: identity.owner(), api: Some(*api), operation: None };
            let is_failure = has_failed(&event.result);
            if is_failure && !audit.may_tell(subject(), event.text_bytes()) {
                continue;
            }
            match *mode {
                Mode::Each if is_failure => audit.store(&event),
                Mode::Each => audit.store_with(&event, Priority::Change),
                Mode::Aggregated { connection_id } => {
                    let key = Event { time_ms: 0, details: String::new(), ..event.clone() };
                    if audit.aggregate((connection_id, key), &event, CHANGES_BEFORE_AGGREGATION) {
                        continue;
                    }
                    audit.store(&event);
                }
                Mode::LogOnly => {}
            }
            by_result.entry(event.result.clone()).or_default().push(change.text);
        }
        for (result, texts) in by_result {
            event.result = result;
            lines(&texts).iter().for_each(|line| log(&event, line));
        }
    }
}

fn error_count(result: &str) -> usize {
    result.split(", ").filter(|part| ![OK, UNKNOWN].contains(part)).count()
}

/// Whether every part of a change has ended with an error.
pub(super) fn has_failed(result: &str) -> bool {
    error_count(result) == result.split(", ").count()
}

pub(super) fn log(event: &Event, changes: &str) {
    let Event { principal, host, via, api, client_id, result, count, unmapped_name, .. } = event;
    let (errors, what) = if result.split(", ").any(|part| part == UNKNOWN) {
        (None, "a change was requested, but its outcome is not known")
    } else {
        (Some(error_count(result)), if has_failed(result) { "a change failed" } else { "a change was made" })
    };
    tracing::info!(target: "audit", principal, host, via, api, changes, errors, result, client_id, count, unmapped_name, "{what}");
}

/// The changes on as few lines as possible. None is omitted, since it could be hidden behind others.
pub(super) fn lines(changes: &[String]) -> Vec<String> {
    let mut lines = vec![String::new()];
    for change in changes {
        let mut rest = change.as_str();
        while !rest.is_empty() {
            let line = lines.last_mut().expect("it begins with one");
            if line.is_empty() {
                let piece = cut(rest);
                line.push_str(piece);
                rest = &rest[piece.len()..];
            } else if line.len() + "; ".len() + rest.len() <= AUDIT_TEXT_BYTES_MAX {
                line.push_str("; ");
                line.push_str(std::mem::take(&mut rest));
            } else {
                lines.push(String::new());
            }
        }
    }
    lines
}
