//! The state that a user's files describe.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use ottla_client_sdk::{Acl, QuotaEntity, QuotaKey};
use ottla_protocol::text::abridged;

use crate::schemas::Source;

/// A mistake may quote a value of any length.
const TEXT_BYTES_MAX: usize = 1000;

/// Where something is written.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub file: Arc<str>,
    /// From 1; 0 for the file as a whole.
    pub line: usize,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// A reason why nothing can be applied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mistake {
    pub origin: Option<Origin>,
    pub text: String,
    /// Whether the user lacks a permission. Then the files may be right.
    pub is_denial: bool,
}

impl Mistake {
    pub fn at(origin: &Origin, text: impl Into<String>) -> Mistake {
        let text = abridged(&text.into(), TEXT_BYTES_MAX).into_owned();
        Mistake { origin: Some(origin.clone()), text, is_denial: false }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Some(origin) => write!(f, "{origin}: {}", self.text),
            None => f.write_str(&self.text),
        }
    }
}

/// Whatever is not mentioned here stays as it is, except in the scopes of `prune`, and for `complete_users`.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    pub topics: BTreeMap<String, WantedTopic>,
    /// Topics that are neither changed nor pruned.
    pub unmanaged_topics: BTreeSet<String>,
    /// The topics whose ACLs the files should list. Others on them are reported, but not removed.
    pub topics_with_acls: BTreeSet<String>,
    pub users: BTreeMap<String, WantedUser>,
    /// The users who lose the ACLs and quotas that the files do not have.
    pub complete_users: BTreeMap<String, Origin>,
    pub acls: BTreeMap<Acl, WantedAcl>,
    pub quotas: BTreeMap<(QuotaEntity, QuotaKey), WantedQuota>,
    pub schemas: BTreeMap<String, WantedSchema>,
    pub prune: Vec<Scope>,
    /// Whether passwords are set without being compared.
    pub sets_passwords: bool,
}

/// A number that is `None` is the brokers' default for a new topic, and stays as it is in an existing one.
#[derive(Clone, Debug, Default)]
pub struct WantedTopic {
    pub partitions: Option<i32>,
    pub replicas: Option<i16>,
    /// Each value with its line. Other settings return to their defaults.
    pub settings: BTreeMap<String, (String, usize)>,
    pub origin: Origin,
}

#[derive(Clone, Debug)]
pub struct WantedUser {
    /// `None` if the user must not exist.
    pub password: Option<Password>,
    pub origin: Origin,
}

#[derive(Clone, Debug)]
pub enum Password {
    Given(Secret),
    /// The file names a source that is not available here, which is enough for a comparison of everything else.
    Unavailable,
    /// The user has to exist already.
    Omitted,
    /// Another tool generates it. A user who does not exist is only mentioned.
    Generated,
}

/// A password, which is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

#[derive(Clone, Debug)]
pub struct WantedAcl {
    pub is_absent: bool,
    pub origin: Origin,
}

#[derive(Clone, Debug)]
pub struct WantedQuota {
    /// `None` if the quota must not exist.
    pub value: Option<f64>,
    pub origin: Origin,
}

#[derive(Clone, Debug)]
pub struct WantedSchema {
    /// The subject must have it as one of its versions. A reference with the version -1 means the schema that is wanted for that
    /// subject, or else its latest one.
    pub source: Source,
    pub normalize: bool,
    pub compatibility: Option<String>,
    pub origin: Origin,
}

/// Topic names, written as in an ACL: one name, or a prefix followed by `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    name: String,
    is_prefix: bool,
}

impl Scope {
    /// # Errors
    /// A text that lists the valid forms.
    pub fn parse(text: &str) -> Result<Scope, String> {
        let (name, is_prefix) = text.strip_suffix('*').map_or((text, false), |prefix| (prefix, true));
        if text.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        {
            return Err("expected a topic name, or a prefix followed by *, such as 'shop.*'; it is not a regular expression".to_owned());
        }
        Ok(Scope { name: name.to_owned(), is_prefix })
    }

    pub fn everything() -> Scope {
        Scope { name: String::new(), is_prefix: true }
    }

    pub fn contains(&self, topic: &str) -> bool {
        if self.is_prefix { topic.starts_with(&self.name) } else { topic == self.name }
    }

    /// `None` if it is one name.
    pub(super) fn prefix(&self) -> Option<&str> {
        self.is_prefix.then_some(&self.name)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.name, if self.is_prefix { "*" } else { "" })
    }
}
