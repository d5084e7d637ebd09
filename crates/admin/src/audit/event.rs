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
    /// The Kerberos principal, or the subject of the certificate or token, unless it is the user name.
    pub unmapped_name: Option<String>,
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

    /// `wanted` is `alice`, `User:alice`, `Group:ops` or an unmapped name.
    pub(super) fn has_principal(&self, wanted: &str) -> bool {
        if let Some(name) = name_of_type("Group", wanted) {
            return self.groups.iter().any(|group| group.strip_prefix("Group:") == Some(name));
        }
        let user = self.principal.as_deref().and_then(|principal| principal.strip_prefix("User:"));
        user == Some(name_of_type("User", wanted).unwrap_or(wanted))
            || self.unmapped_name.as_deref() == Some(wanted)
    }

    /// `wanted` is `orders`, `Topic:orders`, or `Topic:` for all topics. A final `*` makes the name a prefix.
    pub(super) fn has_resource(&self, wanted: &str) -> bool {
        self.resources.iter().any(|resource| {
            let matches = |name: &str| {
                name.strip_suffix('*')
                    .map_or(resource.name == name, |prefix| resource.name.starts_with(prefix))
            };
            matches(wanted)
                || name_of_type(&resource.kind, wanted).is_some_and(|name| name.is_empty() || matches(name))
        })
    }
}

/// The name in `TYPE:NAME`, if the text has this type in any case.
pub(super) fn name_of_type<'a>(kind: &str, text: &'a str) -> Option<&'a str> {
    text.split_once(':').and_then(|(given, name)| given.eq_ignore_ascii_case(kind).then_some(name))
}
