//! What a cluster has, as far as a plan or an export needs it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::{Acl, QuotaEntity, QuotaKey, ScramMechanism};

use super::wanted::Scope;
use crate::schemas::{Compatibility, Source};

/// The lists of replicas that a move throttles. They change by themselves.
pub(super) const THROTTLE_KEYS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// A part that is `None` was not needed, or is among the `gaps`.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The topics that the user can see.
    pub(super) topics: BTreeMap<String, TopicState>,
    /// Wanted topics that the user is not authorized to describe. They may or may not exist.
    pub(super) hidden_topics: BTreeSet<String>,
    /// The scopes in which the user may not see all topics.
    pub(super) partly_hidden_scopes: Vec<Scope>,
    /// The values that topics inherit, as far as they are known.
    pub(super) defaults: BTreeMap<String, String>,
    /// How many brokers can get new replicas.
    pub(super) usable_brokers: usize,
    pub(super) acls: Option<BTreeSet<Acl>>,
    pub(super) lacks_authorizer: bool,
    /// Whether the user may not list the ACLs, which the files do not need.
    pub(super) are_acls_hidden: bool,
    /// Whether the brokers are known to deny access to a resource without ACLs.
    pub(super) denies_by_default: bool,
    pub(super) users: Option<BTreeMap<String, UserState>>,
    /// The mechanisms with which passwords could be compared.
    pub(super) login_mechanisms: Vec<ScramMechanism>,
    pub(super) quotas: Option<BTreeMap<(QuotaEntity, QuotaKey), f64>>,
    pub(super) subjects: Option<BTreeMap<String, SubjectState>>,
    /// The name of the user who runs the command, unless the brokers derive it from a token or a certificate.
    pub(super) caller: Option<String>,
    pub gaps: Vec<Gap>,
}

/// Something that the user is not authorized to see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub text: String,
    /// Whether a part of the files cannot be applied because of it.
    pub prevents_apply: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct TopicState {
    pub partitions: i32,
    /// The fewest and the most replicas of a partition. A partition that is being moved counts before and after its move.
    pub replicas: (usize, usize),
    /// The settings of the topic itself; `None` if they were not read.
    pub settings: Option<BTreeMap<String, String>>,
    pub is_internal: bool,
    /// Whether a mirror, a migration or a restore copies into it.
    pub is_closed: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct UserState {
    pub mechanisms: Vec<ScramMechanism>,
    /// Whether the wanted password is accepted; `None` if that is unknown.
    pub has_wanted_password: Option<bool>,
}

#[derive(Clone, Debug)]
pub(super) struct SubjectState {
    pub compatibility: Option<Compatibility>,
    pub latest: Option<(i32, Source)>,
    /// The version that has the wanted schema.
    pub wanted_version: Option<i32>,
}

impl Snapshot {
    /// The value of a topic's setting, if it is known.
    pub(super) fn effective<'a>(&'a self, topic: &'a TopicState, key: &str) -> Option<&'a str> {
        topic.settings.as_ref()?.get(key).or_else(|| self.defaults.get(key)).map(String::as_str)
    }

    /// By subject, the versions of the wanted schemas that are registered.
    pub(super) fn wanted_versions(&self) -> BTreeMap<String, i32> {
        let subjects = self.subjects.iter().flatten();
        subjects.filter_map(|(subject, it)| Some((subject.clone(), it.wanted_version?))).collect()
    }

    /// Whether a topic has the throttles of a move by `ottla`, which stay if that command is interrupted.
    pub fn has_throttles(&self) -> bool {
        let settings = self.topics.values().filter_map(|topic| topic.settings.as_ref());
        let mut lists =
            settings.flat_map(|settings| THROTTLE_KEYS.iter().filter_map(|key| settings.get(*key)));
        // See `moves::throttles`.
        lists.any(|list| {
            list.split(',').map(str::trim).any(|entry| entry.starts_with('0') && !entry.starts_with("0:"))
        })
    }
}
