//! What a registry may hold and a request may cost. The limits of a single schema are [`ottla_schema::limits`].

/// The body of a request.
pub const BODY_BYTES_MAX: usize = 4 << 20;
/// The records of one write, with their framing.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// The name of a new subject, with its context.
pub(crate) const SUBJECT_BYTES_MAX: usize = 1024;
/// A rule set in a request, as it is held in memory.
pub(crate) const RULE_SET_BYTES_MAX: usize = 1 << 20;
/// The schemas in one answer.
pub(crate) const LIST_BYTES_MAX: usize = 64 << 20;
/// The schemas, each with all that it refers to, that one request may have parsed.
pub(crate) const PARSED_BYTES_MAX: usize = 32 << 20;

/// They refuse only writes that make the registry grow: whatever the topic holds is read, and can be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub schemas: usize,
    /// Also of contexts, of configs and of modes.
    pub subjects: usize,
    pub bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { schemas: 100_000, subjects: 50_000, bytes: 256 << 20 }
    }
}

/// What is soft-deleted counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The versions of all subjects.
    pub schemas: usize,
    pub subjects: usize,
    /// Of the texts in versions and configs.
    pub bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Limit {
    Schemas,
    Subjects,
    Bytes,
    /// The size, nesting or references of one schema, or the work of one request.
    Schema,
}

impl Limit {
    pub fn name(self) -> &'static str {
        match self {
            Self::Schemas => "schemas",
            Self::Subjects => "subjects",
            Self::Bytes => "bytes",
            Self::Schema => "schema",
        }
    }
}
