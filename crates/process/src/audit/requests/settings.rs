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

use super::{Auditable, Changes, Resource, list, setting_values};
use crate::logging::loggers;

/// `ConfigResource.Type` of the resources that have settings.
pub(super) const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const GROUP: i8 = 32;
/// Values of `ConfigOperation`.
pub(super) const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// A key, the operation on it, and the value.
type KeyChange<'a> = (&'a Str, i8, Option<&'a str>);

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
                    it.configs.iter().map(|config| {
                        (
                            &config.name,
                            if config.value.is_some() { SET } else { DELETE },
                            config.value.as_deref(),
                        )
                    }),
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
                    it.configs
                        .iter()
                        .map(|config| (&config.name, config.config_operation, config.value.as_deref())),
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
fn add_settings<'a, K: Iterator<Item = KeyChange<'a>>>(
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

/// `retention.ms=1000, no segment.ms` if the second is removed. Unknown keys are only counted: they can be
/// unset, which changes nothing, but not set.
pub(super) fn key_list<'a>(kind: i8, keys: impl Iterator<Item = KeyChange<'a>>) -> String {
    let (mut told, mut bytes, mut more) = (Vec::new(), 0, 0);
    for change in keys {
        if bytes < RESOURCE_SETTINGS_BYTES_MAX
            && let Some(text) = key_text(kind, change)
        {
            bytes += change.0.len();
            told.push(text);
        } else {
            more += 1;
        }
    }
    if more > 0 {
        told.push(format!("{more} more"));
    }
    told.join(", ")
}

/// `None` for an unknown key.
fn key_text(kind: i8, (key, operation, value): KeyChange<'_>) -> Option<String> {
    let recorded = |definition| setting_values::recorded(definition, value?);
    let value = match kind {
        TOPIC => recorded(topic_key(key)?),
        BROKER_LOGGER => value.map(str::trim).filter(|it| loggers::is_level(it)).map(str::to_owned),
        GROUP => recorded(group_key(key)?),
        _ => recorded(broker_key(key).or_else(|| listener_key(key))?),
    };
    Some(match (operation, value) {
        (DELETE, _) => format!("no {key}"),
        (SET, Some(value)) => format!("{key}={value}"),
        (APPEND, Some(value)) => format!("{key}+={value}"),
        (SUBTRACT, Some(value)) => format!("{key}-={value}"),
        _ => key.to_string(),
    })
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
