//! Changes of settings and quotas.

use std::collections::BTreeMap;

use ottla_cluster::config::{broker_key, group_key, listener_key, topic_key};
use ottla_cluster::limits::RESOURCE_SETTINGS_BYTES_MAX;
use ottla_cluster::quotas::Entity;
use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, RequestEntryData,
};
use ottla_protocol::generated::alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
use ottla_protocol::generated::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::wire::Str;

use super::{Auditable, Changes, Resource, list};

/// `ConfigResource.Type` of the resources that have settings.
pub(super) const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const GROUP: i8 = 32;
/// `ConfigOperation` that removes a value.
const DELETE: i8 = 1;

impl Auditable for AlterConfigsRequest {
    type Response = AlterConfigsResponse;

    fn describe(&self, changes: &mut Changes) {
        let all = self.resources.iter().filter(|_| !self.validate_only);
        add_settings(
            changes,
            all.map(|it| {
                (
                    it.resource_type,
                    &it.resource_name,
                    it.configs.iter().map(|config| (&config.name, config.value.is_none())),
                )
            }),
        );
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.responses {
            changes.result(resource(result.resource_type, &result.resource_name), [result.error_code]);
        }
    }
}

impl Auditable for IncrementalAlterConfigsRequest {
    type Response = IncrementalAlterConfigsResponse;

    fn describe(&self, changes: &mut Changes) {
        let all = self.resources.iter().filter(|_| !self.validate_only);
        add_settings(
            changes,
            all.map(|it| {
                (
                    it.resource_type,
                    &it.resource_name,
                    it.configs.iter().map(|config| (&config.name, config.config_operation == DELETE)),
                )
            }),
        );
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.responses {
            changes.result(resource(result.resource_type, &result.resource_name), [result.error_code]);
        }
    }
}

/// Brokers come first, since made-up resources of other kinds could otherwise hide a listener that is opened there.
fn add_settings<'a, K: Iterator<Item = (&'a Str, bool)>>(
    changes: &mut Changes,
    all: impl Iterator<Item = (i8, &'a Str, K)> + Clone,
) {
    let others = all.clone().filter(|(kind, ..)| *kind != BROKER);
    for (kind, name, keys) in all.filter(|(kind, ..)| *kind == BROKER).chain(others) {
        changes.add(resource(kind, name), key_list(kind, keys));
    }
}

fn resource(kind: i8, name: &str) -> Resource {
    let kind = match kind {
        TOPIC => "Topic",
        BROKER => "Broker",
        BROKER_LOGGER => "Logger",
        GROUP => "Group",
        _ => "Resource",
    };
    Resource::new(kind, name)
}

/// `retention.ms, no segment.ms` if the second is removed. Unknown keys are only counted: they can be unset, which changes nothing, but not set.
pub(super) fn key_list<'a>(kind: i8, keys: impl Iterator<Item = (&'a Str, bool)>) -> String {
    let (mut told, mut bytes, mut more) = (Vec::new(), 0, 0);
    for (key, is_removed) in keys {
        if bytes < RESOURCE_SETTINGS_BYTES_MAX && is_known(kind, key) {
            bytes += key.len();
            told.push(format!("{}{key}", if is_removed { "no " } else { "" }));
        } else {
            more += 1;
        }
    }
    if more > 0 {
        told.push(format!("{more} more"));
    }
    told.join(", ")
}

fn is_known(kind: i8, key: &str) -> bool {
    match kind {
        TOPIC => topic_key(key).is_some(),
        BROKER_LOGGER => true,
        GROUP => group_key(key).is_some(),
        _ => broker_key(key).or_else(|| listener_key(key)).is_some(),
    }
}

impl Auditable for AlterClientQuotasRequest {
    type Response = AlterClientQuotasResponse;

    fn describe(&self, changes: &mut Changes) {
        for entry in self.entries.iter().filter(|_| !self.validate_only) {
            if let Some(text) = of_quotas(entry) {
                changes.add_text(
                    quota(entry.entity.iter().map(|it| (&it.entity_type, &it.entity_name))),
                    || text,
                );
            }
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.entries {
            changes.result(
                quota(result.entity.iter().map(|it| (&it.entity_type, &it.entity_name))),
                [result.error_code],
            );
        }
    }
}

/// The entity of a quota, such as `client-id=shop, user=alice`.
fn quota<'a>(parts: impl Iterator<Item = (&'a Str, &'a Option<Str>)>) -> Resource {
    let parts: BTreeMap<&str, &str> =
        parts.map(|(kind, name)| (kind.as_str(), name.as_deref().unwrap_or("<default>"))).collect();
    Resource::new("Quota", &list(parts.iter().map(|(kind, name)| format!("{kind}={name}"))))
}

/// `user "alice" client-id default: producer_byte_rate=1000, no request_percentage`; `None` for an entry that cannot change anything.
fn of_quotas(entry: &RequestEntryData) -> Option<String> {
    let entity = Entity::of_entry(entry).ok()?;
    let names = entity.parts().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name:?}"),
        None => format!("{kind} default"),
    });
    // By key, so that an entry that repeats one is not long.
    let ops = entry.ops.iter().filter_map(|op| Some((entity.key(&op.key).ok()?, op)));
    let values = ops.collect::<BTreeMap<_, _>>().into_iter().map(|(key, op)| match op.remove {
        true => format!("no {key}"),
        false => format!("{key}={}", op.value),
    });
    let (names, values) = (names.collect::<Vec<_>>(), values.collect::<Vec<_>>());
    (!values.is_empty()).then(|| format!("{}: {}", names.join(" "), values.join(", ")))
}
