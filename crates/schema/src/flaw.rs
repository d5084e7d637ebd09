//! Names, defaults and patterns that a new schema may not have, but a stored one may: another registry or an older Avro has let them pass.

/// Of each sort in one schema. Further ones are not listed.
pub(crate) const FLAWS_MAX: usize = 10_000;

/// It is equal in all schemas that have the same name or pattern, or the same default for the same field.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Flaw {
    pub reason: String,
    /// Confluent's registry does not even parse a schema with it.
    pub is_grave: bool,
}
