//! Which right of the cluster a subject needs.

use crate::subject::Subject;

/// What the caller may do. It is asked for every subject of a list.
pub trait Rights {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool;
}

/// Those of a cluster without an authorizer.
#[derive(Clone, Copy, Debug)]
pub struct AllRights;

impl Rights for AllRights {
    fn allows(&self, _: Access, _: Resource<'_>) -> bool {
        true
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Access {
    /// Schemas, versions, config and mode.
    Read,
    /// Registering.
    Write,
    /// Of versions, subjects and contexts.
    Delete,
    /// Setting and deleting config and mode.
    Configure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Resource<'a> {
    /// For the subjects `TOPIC-key` and `TOPIC-value`, in any context.
    Topic(&'a str),
    /// For other subjects, and for contexts.
    Cluster,
}

impl<'a> Resource<'a> {
    pub(crate) fn of(subject: &'a Subject) -> Self {
        let name = subject.name();
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"));
        topic
            .filter(|topic| !topic.is_empty() && topic.bytes().all(is_legal))
            .map_or(Self::Cluster, Self::Topic)
    }
}
