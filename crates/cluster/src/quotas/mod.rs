//! Client quotas (KIP-13, KIP-124, KIP-599, KIP-612): what is set for whom, and which quota applies to a client. Brokers enforce them.

mod describe;
mod entity;

use core::net::IpAddr;
use std::collections::BTreeMap;

use ottla_protocol::generated::records::ClientQuotaRecord;
use ottla_protocol::generated::records::metadata::EntityData;
use ottla_protocol::wire::Str;

use crate::image::MetadataRecord;

pub use describe::describe_client_quotas;
pub use entity::Entity;
use entity::Name;

/// Bytes that a quota takes besides the names of its entity, in memory and in snapshots.
const QUOTA_BYTES: usize = 150;

/// What a quota of a user or a client id limits, on each broker by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKind {
    /// Bytes per second that are produced.
    Produce,
    /// Bytes per second that are fetched.
    Fetch,
    /// The time that requests take, in percent of one thread.
    Request,
    /// Partitions per second that are created or deleted.
    ControllerMutation,
}

impl QuotaKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::ControllerMutation];

    /// Its key in requests and records.
    #[must_use]
    pub const fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::ControllerMutation => "controller_mutation_rate",
        }
    }
}

/// The only key for addresses: new connections per second.
pub const CONNECTION_RATE_KEY: &str = "connection_creation_rate";

/// The quota that applies to a client. All clients whose names are equal as far as they count share it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quota {
    /// Finite, and greater than 0.
    pub value: f64,
    /// Whether the user's name counts.
    pub by_user: bool,
    /// Whether the client id counts.
    pub by_client_id: bool,
}

/// New connections per second that an address may open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionRates {
    /// For each address without a rate of its own.
    pub default: Option<u32>,
    /// By address; IPv4 addresses are never mapped to IPv6.
    pub by_address: BTreeMap<IpAddr, u32>,
}

/// All quotas that are set.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientQuotas {
    /// Values by key. No entity is without values.
    entities: BTreeMap<Entity<'static>, BTreeMap<&'static str, f64>>,
    bytes: usize,
}

impl ClientQuotas {
    /// Whether there is any quota for users or client ids.
    #[must_use]
    pub fn has_client_quotas(&self) -> bool {
        self.entities.keys().next().is_some_and(|first| first.ip.is_none())
    }

    /// The most specific quota of that kind: the user's before the default for users before one without a user, and within each of these
    /// the same for the client id. `user` is the principal's name without `User:`. Allocates nothing.
    #[must_use]
    pub fn resolve(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<Quota> {
        let levels = |name| [Some(Name::from(Some(name))), Some(Name::Default), None];
        let mut entities = levels(user).into_iter().flat_map(|user| {
            levels(client_id).map(|client_id| Entity { ip: None, user: user.clone(), client_id })
        });
        entities.find_map(|entity| {
            let value = self.value(&entity, kind.key())?;
            Some(Quota { value, by_user: entity.user.is_some(), by_client_id: entity.client_id.is_some() })
        })
    }

    /// The quotas of addresses.
    #[must_use]
    pub fn connection_rates(&self) -> ConnectionRates {
        let mut rates = ConnectionRates::default();
        for (entity, values) in self.entities.iter().rev() {
            let Some(ip) = &entity.ip else { break };
            let rate = values.get(CONNECTION_RATE_KEY).map(|rate| *rate as u32);
            match ip.text() {
                Some(address) => rates.by_address.extend(address.parse().ok().zip(rate)),
                None => rates.default = rate,
            }
        }
        rates
    }

    /// The value that is set for exactly this entity.
    pub fn value(&self, entity: &Entity<'_>, key: &str) -> Option<f64> {
        self.entities.get(entity)?.get(key).copied()
    }

    /// Bytes that all quotas take.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets or removes a quota.
    ///
    /// # Errors
    /// Why the record's entity or key is not known.
    pub(crate) fn apply(&mut self, record: &ClientQuotaRecord) -> Result<(), String> {
        let parts = record.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
        let entity = Entity::read(parts)?.into_owned();
        let (key, bytes) = (entity.key(&record.key)?, quota_bytes(&entity));
        let mut values = self.entities.remove(&entity).unwrap_or_default();
        self.bytes -= values.len() * bytes;
        match record.remove {
            true => values.remove(key),
            false => values.insert(key, record.value),
        };
        self.bytes += values.len() * bytes;
        if !values.is_empty() {
            self.entities.insert(entity, values);
        }
        Ok(())
    }

    /// Records that recreate the quotas in an empty image.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.entities.iter().flat_map(|(entity, values)| {
            values.iter().map(move |(key, value)| quota_record(entity, key, Some(*value)))
        })
    }
}

/// Bytes that one quota of this entity takes. Each record repeats the names.
pub fn quota_bytes(entity: &Entity<'_>) -> usize {
    QUOTA_BYTES + entity.parts().filter_map(|(_, name)| name).map(str::len).sum::<usize>()
}

/// The record that sets a quota or, without a value, removes it.
pub fn quota_record(entity: &Entity<'_>, key: &'static str, value: Option<f64>) -> MetadataRecord {
    let parts = entity.parts().map(|(kind, name)| EntityData {
        entity_type: Str::from_static(kind),
        entity_name: name.map(Str::from),
        ..EntityData::default()
    });
    let record = ClientQuotaRecord {
        entity: parts.collect(),
        key: Str::from_static(key),
        value: value.unwrap_or(0.0),
        remove: value.is_none(),
        ..ClientQuotaRecord::default()
    };
    record.into()
}
