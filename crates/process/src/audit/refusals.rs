//! Limits the events about denied requests, failed changes and failed authentications, so that nobody can fill a disk by being refused.

use std::collections::BTreeMap;

use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::ApiKey;

use super::event::{AUDIT_TEXT_BYTES_MAX, Resource, cut};

/// Most lines per `AUDIT_PERIOD` about refused requests and logins of one user, or of one address without a login. A misconfigured client
/// that tries several things many times a second has one for each request.
pub(super) const AUDIT_LINES_MAX: usize = 1000;
/// Most such lines per `AUDIT_PERIOD` of all clients together.
pub(super) const AUDIT_LINES_SUM_MAX: usize = 5000;
/// Bytes of a client's own text per line. A line with more counts as several.
pub(super) const AUDIT_LINE_BYTES: usize = 250;
/// Lines of each [`Subject`] that are always written, so that a flood hides neither other clients nor other kinds of requests.
pub(super) const AUDIT_LINES_SURE: usize = 10;
/// Most subjects whose lines are counted separately. Beyond that, clients are not distinguished.
pub(super) const AUDITED_SUBJECTS_MAX: usize = 1000;

/// An operation in a request that the client may not perform.
#[derive(Debug)]
pub struct Denied {
    /// The denied operation.
    pub operation: Operation,
    /// The type of its resources.
    pub kind: ResourceType,
    /// As many of their names as fit into a line.
    names: Vec<String>,
    has_more: bool,
}

impl Denied {
    /// A denial for one resource.
    #[must_use]
    pub fn new(operation: Operation, kind: ResourceType, name: &str) -> Self {
        Self { operation, kind, names: vec![cut(name).to_owned()], has_more: false }
    }

    /// Adds another resource, unless it is listed already.
    pub fn add(&mut self, name: &str) {
        if self.has_more || self.names.iter().any(|listed| listed == name) {
            return;
        }
        let bytes: usize = self.names.iter().map(|listed| listed.len() + ", ".len()).sum();
        self.has_more = bytes + name.len() > AUDIT_TEXT_BYTES_MAX;
        if !self.has_more {
            self.names.push(name.to_owned());
        }
    }

    pub(super) fn name_list(&self) -> String {
        self.names.join(", ") + if self.has_more { ", …" } else { "" }
    }

    pub(super) fn resources(&self) -> Vec<Resource> {
        self.names.iter().map(|name| Resource::of(self.kind, name)).collect()
    }

    pub(super) fn details(&self) -> String {
        let more = if self.has_more { ", also on further resources" } else { "" };
        format!("the ACLs do not allow {:?}{more}", self.operation)
    }
}

/// What lines are about. Those about the same subject are counted together.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    /// [`super::ClientIdentity::owner`], or the address from which logins came.
    pub who: String,
    /// `None` for logins.
    pub api: Option<ApiKey>,
    /// The operation that was denied, if any.
    pub operation: Option<Operation>,
}

/// Lines since the last call of [`super::Audit::end_period`].
#[derive(Debug, Default)]
pub(super) struct Counts {
    written: usize,
    /// Written lines by [`Subject::who`].
    pub by_owner: BTreeMap<String, usize>,
    /// At most `AUDITED_SUBJECTS_MAX` subjects, and one for all others together.
    pub by_subject: BTreeMap<Subject, Lines>,
}

#[derive(Debug, Default)]
pub(super) struct Lines {
    written: usize,
    pub held_back: u64,
}

impl Counts {
    /// Counts another line with this many bytes of a client's own text. Returns whether it may be written.
    pub(super) fn take(&mut self, mut subject: Subject, text_bytes: usize) -> bool {
        if self.by_subject.len() >= AUDITED_SUBJECTS_MAX && !self.by_subject.contains_key(&subject) {
            "others".clone_into(&mut subject.who);
        }
        let of_owner = self.by_owner.entry(subject.who.clone()).or_default();
        let lines = self.by_subject.entry(subject).or_default();
        let has_room = *of_owner < AUDIT_LINES_MAX && self.written < AUDIT_LINES_SUM_MAX;
        if !has_room && lines.written >= AUDIT_LINES_SURE {
            lines.held_back += 1;
            return false;
        }
        lines.written += 1;
        let size = 1 + text_bytes / AUDIT_LINE_BYTES;
        *of_owner += size;
        self.written += size;
        true
    }
}
