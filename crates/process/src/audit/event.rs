//! An event as it is stored in the audit topic. `docs/reference/audit-events.md` describes the fields, which programs rely on.

use ottla_cluster::acl::{CLUSTER_NAME, ResourceType};
use serde::{Deserialize, Serialize};

use super::ClientIdentity;

/// Maximum length of a text that a client has chosen. The changes of a request take as many log lines as they need.
pub(super) const AUDIT_TEXT_BYTES_MAX: usize = 2000;

pub(super) const OK: &str = "OK";
/// The change may or may not have been made.
pub(super) const UNKNOWN: &str = "UNKNOWN";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    #[default]
    Change,
    Denied,
    Authenticated,
    AuthenticationFailed,
    Suppressed,
    Lost,
}

/// Something that an event concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Resource {
    #[serde(rename = "type")]
    pub(super) kind: &'static str,
    pub(super) name: String,
}

impl Resource {
    #[must_use]
    pub fn new(kind: &'static str, name: &str) -> Self {
        Self { kind, name: cut(name).to_owned() }
    }

    #[must_use]
    pub fn of(kind: ResourceType, name: &str) -> Self {
        let kind = match kind {
            ResourceType::Topic => "Topic",
            ResourceType::Group => "Group",
            ResourceType::Cluster => "Cluster",
            ResourceType::TransactionalId => "TransactionalId",
            ResourceType::DelegationToken => "DelegationToken",
            ResourceType::User => "User",
        };
        Self::new(kind, name)
    }

    #[must_use]
    pub fn cluster() -> Self {
        Self::of(ResourceType::Cluster, CLUSTER_NAME)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub(super) struct Event {
    pub time_ms: i64,
    #[serde(rename = "event")]
    pub kind: Kind,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub principal: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unmapped_name: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<Resource>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub details: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub result: String,
    /// How many occurrences the event stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The time of the first of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<i64>,
}

impl Event {
    pub(super) fn new(kind: Kind) -> Self {
        let time_ms = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        Self { time_ms: time_ms.try_into().unwrap_or(i64::MAX), kind, ..Self::default() }
    }

    pub(super) fn by(kind: Kind, client: &ClientIdentity) -> Self {
        let user = client.principal.as_str().strip_prefix("User:");
        Self {
            principal: cut(client.principal.as_str()).to_owned(),
            unmapped_name: unless_same(client.unmapped_name.as_deref(), user),
            groups: client.first_groups(AUDIT_TEXT_BYTES_MAX),
            host: cut(&client.host).to_owned(),
            via: client.via.clone(),
            client_id: cut(&client.client_id).to_owned(),
            ..Self::new(kind)
        }
    }

    /// The groups as a field of a log line.
    pub(super) fn group_list(&self) -> Option<String> {
        (!self.groups.is_empty()).then(|| self.groups.join(", "))
    }

    /// The length of its variable texts.
    pub(super) fn text_bytes(&self) -> usize {
        let names = self.resources.iter().map(|resource| &resource.name).chain(&self.groups);
        let names = names.chain(&self.unmapped_name);
        names.chain([&self.principal, &self.client_id, &self.details]).map(String::len).sum()
    }
}

/// An unmapped name is recorded only if it differs from the user name.
pub(super) fn unless_same(unmapped_name: Option<&str>, user: Option<&str>) -> Option<String> {
    unmapped_name.filter(|name| Some(*name) != user).map(|name| cut(name).to_owned())
}

/// The beginning of a text that a client has chosen.
pub(super) fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(AUDIT_TEXT_BYTES_MAX)]
}
