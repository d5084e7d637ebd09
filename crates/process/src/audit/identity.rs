//! Identifies the client behind a request.

use std::sync::Arc;

use ottla_cluster::acl::{Principal, Requester};
use ottla_cluster::limits::TOPIC_NAME_BYTES_MAX;
use ottla_protocol::phrases::TRIED_PRINCIPALS;
use ottla_transport::server::{ClientKey, ConnectionInfo};

/// Maximum length of the list of principals in an error message.
const PRINCIPALS_BYTES_MAX: usize = 350;

/// The client behind a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The user of the connection.
    pub principal: Principal,
    /// See [`ConnectionInfo::unmapped_name`].
    pub unmapped_name: Option<Arc<str>>,
    /// The user's groups as `Group:NAME`, in ascending order.
    pub groups: Arc<[String]>,
    /// Chosen by the client, and not verified. For HTTP it is the `User-Agent`.
    pub client_id: String,
    /// The client's address, without port.
    pub host: String,
    /// Address of the node that forwarded the request; `None` if it came from the client itself.
    pub via: Option<String>,
}

impl ClientIdentity {
    /// A client without groups and without a client id.
    #[must_use]
    pub fn new(principal: Principal, host: String) -> Self {
        Self {
            principal,
            unmapped_name: None,
            groups: Arc::default(),
            client_id: String::new(),
            host,
            via: None,
        }
    }

    /// The client of the connection.
    #[must_use]
    pub fn of(connection: &ConnectionInfo) -> Self {
        let host = connection.peer().ip().to_canonical().to_string();
        let (groups, client_id) = (connection.groups(), connection.client_id().to_owned());
        let unmapped_name = connection.unmapped_name();
        Self { principal: principal_of(connection), unmapped_name, groups, client_id, host, via: None }
    }

    #[must_use]
    #[inline]
    pub fn requester(&self) -> Requester<'_> {
        Requester { principal: &self.principal, groups: &self.groups, host: &self.host }
    }

    /// Appends the principals that ACLs were matched against to the reason for a denial, if the client has more than one.
    #[must_use]
    pub fn explain_denial(&self, reason: String) -> String {
        if self.groups.is_empty() {
            return reason;
        }
        let groups = self.first_groups(PRINCIPALS_BYTES_MAX).join(", ");
        format!("{reason}; {TRIED_PRINCIPALS}{}, {groups}", self.principal)
    }

    /// As many groups as fit into a list of `bytes_max`, followed by the number of the others.
    pub(super) fn first_groups(&self, bytes_max: usize) -> Vec<String> {
        let mut bytes = 0;
        let fitting = self.groups.iter().take_while(|group| {
            bytes += group.len() + ", ".len();
            bytes <= bytes_max
        });
        let mut groups: Vec<String> = fitting.cloned().collect();
        if groups.len() < self.groups.len() {
            groups.push(format!("and {} more", self.groups.len() - groups.len()));
        }
        groups
    }

    /// The [`ClientKey`] as a text. Long names are cut to the length of a topic's name, since this is stored with each of its topics.
    #[must_use]
    pub fn owner(&self) -> String {
        let user = (self.principal != Principal::anonymous()).then(|| self.principal.as_str());
        let mut name = ClientKey::from_text(user, &self.host).to_string();
        name.truncate(name.floor_char_boundary(TOPIC_NAME_BYTES_MAX));
        name
    }
}

/// The user of a connection: anonymous if its listener authenticates nobody. A certificate without a subject gives `User:`, as in Kafka,
/// which is not anonymous.
#[must_use]
pub fn principal_of(connection: &ConnectionInfo) -> Principal {
    connection.principal().map_or_else(Principal::anonymous, principal_called)
}

/// The principal for the transport's text: `User:` and a name, which may be empty.
#[must_use]
pub fn principal_called(text: &str) -> Principal {
    Principal::user(text.strip_prefix("User:").unwrap_or(text))
}
