//! Client quotas: rates that brokers allow users, client ids and addresses (KIP-546).

use std::fmt;

use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, OpData, RequestEntityData, RequestEntryData,
};
use ottla_protocol::generated::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData,
};
use ottla_protocol::wire::Str;

use super::Admin;
use crate::error::{Error, check};

const CLIENT_QUOTAS_VERSIONS: (i16, i16) = (0, 1);

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// `ComponentData::match_type` for a given name, and for the default.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;

/// What a quota limits. Each broker applies it by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum QuotaKey {
    /// Bytes per second that are produced; a whole number (KIP-13).
    ProducerByteRate,
    /// Bytes per second that are fetched; a whole number (KIP-13).
    ConsumerByteRate,
    /// The time that requests take, in percent of one thread (KIP-124).
    RequestPercentage,
    /// Partitions per second that are created or deleted (KIP-599).
    ControllerMutationRate,
    /// New connections per second; a whole number. It is only for addresses, and their only key (KIP-612).
    ConnectionCreationRate,
}

impl QuotaKey {
    /// All keys.
    pub const ALL: &[QuotaKey] = &[
        QuotaKey::ProducerByteRate,
        QuotaKey::ConsumerByteRate,
        QuotaKey::RequestPercentage,
        QuotaKey::ControllerMutationRate,
        QuotaKey::ConnectionCreationRate,
    ];

    /// Kafka's name, such as `producer_byte_rate`.
    pub const fn name(self) -> &'static str {
        match self {
            QuotaKey::ProducerByteRate => "producer_byte_rate",
            QuotaKey::ConsumerByteRate => "consumer_byte_rate",
            QuotaKey::RequestPercentage => "request_percentage",
            QuotaKey::ControllerMutationRate => "controller_mutation_rate",
            QuotaKey::ConnectionCreationRate => "connection_creation_rate",
        }
    }
}

/// The user, the client id or the address of a [`QuotaEntity`]. Texts convert into it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum QuotaName {
    /// The one with this name.
    Given(String),
    /// Each one that has no quota of its own.
    Default,
}

impl QuotaName {
    /// The name; `None` for the default.
    pub fn given(&self) -> Option<&str> {
        match self {
            QuotaName::Given(name) => Some(name),
            QuotaName::Default => None,
        }
    }
}

impl<T: Into<String>> From<T> for QuotaName {
    fn from(name: T) -> QuotaName {
        QuotaName::Given(name.into())
    }
}

/// Whom a quota is set for: a user, a client id, both, or an address. The default value has no parts.
///
/// ```
/// use ottla_client_sdk::{QuotaEntity, QuotaName};
///
/// let each_program_of_alice = QuotaEntity::default().user("alice").client_id(QuotaName::Default);
/// assert_eq!(each_program_of_alice.to_string(), "user alice, default client-id");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct QuotaEntity {
    /// The address from which clients connect.
    pub ip: Option<QuotaName>,
    /// The principal's name without `User:`; `ANONYMOUS` for clients that do not log in.
    pub user: Option<QuotaName>,
    /// The `client.id` that clients send.
    pub client_id: Option<QuotaName>,
}

impl QuotaEntity {
    /// Sets the user.
    #[must_use]
    pub fn user(self, name: impl Into<QuotaName>) -> QuotaEntity {
        QuotaEntity { user: Some(name.into()), ..self }
    }

    /// Sets the client id.
    #[must_use]
    pub fn client_id(self, name: impl Into<QuotaName>) -> QuotaEntity {
        QuotaEntity { client_id: Some(name.into()), ..self }
    }

    /// Sets the address, which cannot be combined with the other parts.
    #[must_use]
    pub fn ip(self, address: impl Into<QuotaName>) -> QuotaEntity {
        QuotaEntity { ip: Some(address.into()), ..self }
    }

    /// Its types and names as on the wire.
    fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let all = [(USER, &self.user), (CLIENT_ID, &self.client_id), (IP, &self.ip)];
        all.into_iter().filter_map(|(kind, name)| name.as_ref().map(|name| (kind, name.given())))
    }

    /// `None` if a type is not known.
    fn read(parts: &[EntityData]) -> Option<QuotaEntity> {
        parts.iter().try_fold(QuotaEntity::default(), |entity, part| {
            let name = part.entity_name.as_deref().map_or(QuotaName::Default, QuotaName::from);
            match part.entity_type.as_str() {
                USER => Some(entity.user(name)),
                CLIENT_ID => Some(entity.client_id(name)),
                IP => Some(entity.ip(name)),
                _ => None,
            }
        })
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts().map(|(kind, name)| match name {
            Some(name) => format!("{kind} {name}"),
            None => format!("default {kind}"),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}

/// A quota that is set.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Quota {
    /// Whom it is set for.
    pub entity: QuotaEntity,
    /// What it limits.
    pub key: QuotaKey,
    /// The limit, in the unit of the key.
    pub value: f64,
}

impl Quota {
    /// Describes a quota, without setting it.
    #[must_use]
    pub fn new(entity: QuotaEntity, key: QuotaKey, value: f64) -> Quota {
        Quota { entity, key, value }
    }
}

fn refused(what: String, code: i16, message: Option<&Str>) -> Result<(), Error> {
    check(code, |code| Error::Refused { what, code, message: message.map(ToString::to_string) })
}

impl Admin {
    /// The quotas whose entities have all parts of `filter`, sorted by entity and key. So `QuotaEntity::default()`
    /// selects all, and a user also selects the quotas for that user's client ids. Quotas with a key or a type that
    /// this crate does not know are omitted.
    ///
    /// # Errors
    /// [`Error::Refused`] with `ClusterAuthorizationFailed`; with `InvalidRequest` for an address with other parts.
    pub async fn list_quotas(&self, filter: &QuotaEntity) -> Result<Vec<Quota>, Error> {
        let components = filter.parts().map(|(kind, name)| ComponentData {
            entity_type: kind.into(),
            match_type: if name.is_some() { MATCH_EXACT } else { MATCH_DEFAULT },
            r#match: name.map(Str::from),
            ..ComponentData::default()
        });
        let request = DescribeClientQuotasRequest { components: components.collect(), ..Default::default() };
        let judge = |response: &DescribeClientQuotasResponse| {
            refused("quotas".to_owned(), response.error_code, response.error_message.as_ref())
        };
        let response = self.ask_controller(&request, CLIENT_QUOTAS_VERSIONS, judge).await?;
        let mut quotas = Vec::new();
        for entry in response.entries.iter().flatten() {
            let Some(entity) = QuotaEntity::read(&entry.entity) else { continue };
            quotas.extend(entry.values.iter().filter_map(|said| {
                let key = *QuotaKey::ALL.iter().find(|key| said.key == key.name())?;
                Some(Quota { entity: entity.clone(), key, value: said.value })
            }));
        }
        quotas.sort_by(|a, b| (&a.entity, a.key).cmp(&(&b.entity, b.key)));
        Ok(quotas)
    }

    /// Sets quotas of an entity, all or none. Its other quotas are kept.
    ///
    /// # Errors
    /// [`Error::Refused`] with `InvalidRequest` for a value that is not greater than 0, or a key that does not fit
    /// the entity; with `ClusterAuthorizationFailed`.
    pub async fn set_quotas(&self, entity: &QuotaEntity, values: &[(QuotaKey, f64)]) -> Result<(), Error> {
        let set =
            |&(key, value): &(QuotaKey, f64)| OpData { key: key.name().into(), value, ..OpData::default() };
        self.alter_quotas(entity, values.iter().map(set).collect()).await
    }

    /// Deletes quotas of exactly this entity. One that is not set is no error.
    ///
    /// # Errors
    /// The same as for [`Admin::set_quotas`].
    pub async fn delete_quotas(&self, entity: &QuotaEntity, keys: &[QuotaKey]) -> Result<(), Error> {
        let remove = |key: &QuotaKey| OpData { key: key.name().into(), remove: true, ..OpData::default() };
        self.alter_quotas(entity, keys.iter().map(remove).collect()).await
    }

    async fn alter_quotas(&self, entity: &QuotaEntity, ops: Vec<OpData>) -> Result<(), Error> {
        let parts = entity.parts().map(|(kind, name)| RequestEntityData {
            entity_type: kind.into(),
            entity_name: name.map(Str::from),
            ..RequestEntityData::default()
        });
        let entry = RequestEntryData { entity: parts.collect(), ops, ..RequestEntryData::default() };
        let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
        let judge = |response: &AlterClientQuotasResponse| {
            response.entries.iter().try_for_each(|result| {
                refused(format!("quotas of {entity}"), result.error_code, result.error_message.as_ref())
            })
        };
        self.ask_controller(&request, CLIENT_QUOTAS_VERSIONS, judge).await?;
        Ok(())
    }
}
