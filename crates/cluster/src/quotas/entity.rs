//! Whom a quota is set for: a user, a client id, both, or an address.

use core::net::IpAddr;
use std::borrow::Cow;

use ottla_protocol::generated::alter_client_quotas::RequestEntryData;

use super::{CONNECTION_RATE_KEY, QuotaKind};
use crate::limits::QUOTA_NAME_BYTES_MAX;

pub(super) const USER: &str = "user";
pub(super) const CLIENT_ID: &str = "client-id";
pub(super) const IP: &str = "ip";

/// An entity has an address and nothing else, or at least one of the other parts. It may borrow its names, so that it can be looked up for
/// each request.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entity<'a> {
    /// The first field, so that addresses are sorted after all others.
    pub(super) ip: Option<Name<'a>>,
    pub(super) user: Option<Name<'a>>,
    pub(super) client_id: Option<Name<'a>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name<'a> {
    Given(Cow<'a, str>),
    /// Each name without a quota of its own; null on the wire.
    Default,
}

impl<'a> From<Option<&'a str>> for Name<'a> {
    fn from(text: Option<&'a str>) -> Self {
        text.map_or(Self::Default, |text| Self::Given(text.into()))
    }
}

impl Name<'_> {
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Given(text) => Some(text),
            Self::Default => None,
        }
    }
}

impl<'a> Entity<'a> {
    /// The entity whose quotas a client wants to change.
    ///
    /// # Errors
    /// Why it cannot have any.
    pub fn of_entry(entry: &'a RequestEntryData) -> Result<Self, String> {
        let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
        if parts.clone().filter_map(|(_, name)| name).any(|name| name.len() > QUOTA_NAME_BYTES_MAX) {
            return Err(format!("A name may have at most {QUOTA_NAME_BYTES_MAX} bytes."));
        }
        Self::read(parts)
    }

    /// Reads the types and names in a request or a record.
    ///
    /// # Errors
    /// Why they are no entity.
    pub(super) fn read(parts: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Result<Self, String> {
        let mut entity = Self::default();
        for (kind, name) in parts {
            let (part, name) = match (kind, name) {
                (USER | CLIENT_ID | IP, Some("")) => return Err(format!("The {kind} must not be empty.")),
                (USER, _) => (&mut entity.user, name.into()),
                (CLIENT_ID, _) => (&mut entity.client_id, name.into()),
                (IP, None) => (&mut entity.ip, Name::Default),
                // Kafka resolves the names of hosts, on each broker and only once.
                (IP, Some(text)) => {
                    let address = canonical_address(text)
                        .ok_or_else(|| format!("{text:?} is not an IP address such as 10.0.0.7."))?;
                    (&mut entity.ip, Name::Given(address.into()))
                }
                _ => {
                    return Err(format!("The entity type {kind:?} is none of {USER}, {CLIENT_ID} and {IP}."));
                }
            };
            if part.replace(name).is_some() {
                return Err(format!("The entity has the type {kind} more than once."));
            }
        }
        match (entity.ip.is_some(), entity.user.is_some() || entity.client_id.is_some()) {
            (false, false) => Err(format!("The entity is empty: name a {USER}, a {CLIENT_ID} or an {IP}.")),
            (true, true) => Err(format!("The type {IP} cannot be used with {USER} or {CLIENT_ID}.")),
            (true, false) | (false, true) => Ok(entity),
        }
    }

    /// Its types and names as on the wire.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let parts = [(USER, &self.user), (CLIENT_ID, &self.client_id), (IP, &self.ip)];
        parts.into_iter().filter_map(|(kind, name)| Some((kind, name.as_ref()?.text())))
    }

    /// The key with that text.
    ///
    /// # Errors
    /// When such an entity has no such key.
    pub fn key(&self, text: &str) -> Result<&'static str, String> {
        let of_clients = QuotaKind::ALL.map(QuotaKind::key);
        let keys = if self.ip.is_some() { &[CONNECTION_RATE_KEY][..] } else { &of_clients };
        let found = keys.iter().copied().find(|key| *key == text);
        found.ok_or_else(|| {
            format!("Invalid configuration key {text:?}: this entity has {}.", keys.join(", "))
        })
    }

    pub(super) fn into_owned(self) -> Entity<'static> {
        let owned = |name: Name<'_>| match name {
            Name::Given(text) => Name::Given(text.into_owned().into()),
            Name::Default => Name::Default,
        };
        Entity { ip: self.ip.map(owned), user: self.user.map(owned), client_id: self.client_id.map(owned) }
    }
}

/// The one spelling under which an address is stored; `None` for a text that is no address.
pub(super) fn canonical_address(text: &str) -> Option<String> {
    Some(text.parse::<IpAddr>().ok()?.to_canonical().to_string())
}
