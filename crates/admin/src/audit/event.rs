//! An event of the audit topic. Newer brokers may write other fields and kinds.

use serde::{Deserialize, Serialize};

/// The known values of [`Event::event`].
pub const KINDS: [&str; 6] =
    ["change", "denied", "authenticated", "authentication_failed", "suppressed", "lost"];

#[derive(Debug, Deserialize, Serialize)]
pub struct Event {
    /// The same if a retry has written the event twice.
    pub id: String,
    pub time_ms: i64,
    pub node: Option<i32>,
    pub event: String,
    pub principal: Option<String>,
    #[serde(default)]
    pub groups: Vec<String>,
    pub host: Option<String>,
    /// The address of a broker that forwarded the request.
    pub via: Option<String>,
    pub client_id: Option<String>,
    pub api: Option<String>,
    #[serde(default)]
    pub resources: Vec<EventResource>,
    pub details: Option<String>,
    pub result: Option<String>,
    /// How many occurrences the event stands for.
    pub count: Option<u64>,
    /// The time of the first of them.
    pub since_ms: Option<i64>,
    /// Of its record.
    #[serde(skip_deserializing)]
    pub offset: i64,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct EventResource {
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default)]
    pub name: String,
}

impl EventResource {
    /// `Topic:orders`, which is also the filter that selects it.
    pub fn label(&self) -> String {
        format!("{}:{}", self.kind, self.name)
    }
}

impl Event {
    /// Brokers end a list of groups that is too long with `and 12 more`.
    pub(super) fn omits_groups(&self) -> bool {
        self.groups.last().is_some_and(|last| !last.starts_with("Group:"))
    }

    /// `wanted` is `alice`, `User:alice` or `Group:ops`.
    pub(super) fn has_principal(&self, wanted: &str) -> bool {
        if wanted.starts_with("Group:") {
            return self.groups.iter().any(|group| group == wanted);
        }
        let user = self.principal.as_deref().and_then(|principal| principal.strip_prefix("User:"));
        user == Some(wanted.strip_prefix("User:").unwrap_or(wanted))
    }

    /// `wanted` is `orders`, `Topic:orders`, or `Topic:` for all topics.
    pub(super) fn has_resource(&self, wanted: &str) -> bool {
        self.resources.iter().any(|resource| {
            resource.name == wanted
                || wanted.split_once(':').is_some_and(|(kind, name)| {
                    resource.kind.eq_ignore_ascii_case(kind) && (name.is_empty() || resource.name == name)
                })
        })
    }
}
