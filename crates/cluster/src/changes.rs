//! Describes for the log what a request changes of users, rights, quotas and settings. Passwords and the values of settings are omitted,
//! since these may be secrets.

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::generated::alter_client_quotas::{AlterClientQuotasRequest, RequestEntryData};
use ottla_protocol::generated::alter_configs::AlterConfigsRequest;
use ottla_protocol::generated::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use ottla_protocol::generated::create_acls::CreateAclsRequest;
use ottla_protocol::generated::delete_acls::DeleteAclsRequest;
use ottla_protocol::generated::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::sasl::ScramMechanism;
use ottla_protocol::wire::Str;

use crate::acl::{Operation, PatternType, Permission, ResourceType};
use crate::config::{broker_key, group_key, listener_key, topic_key};
use crate::limits::{REQUEST_RECORDS_BYTES_MAX, RESOURCE_SETTINGS_BYTES_MAX};
use crate::quotas::Entity;

/// `ConfigResource.Type` of the resources that have settings.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

/// A request that may change users, rights, quotas or settings.
pub trait Changes {
    /// One description for each change; `None` when nothing changes.
    fn changes(&self) -> Option<Vec<String>>;
}

impl Changes for AlterUserScramCredentialsRequest {
    fn changes(&self) -> Option<Vec<String>> {
        let mechanism = |code| ScramMechanism::from_code(code).map_or("unknown", ScramMechanism::name);
        let removed =
            self.deletions.iter().map(|d| format!("{:?} loses {}", &*d.name, mechanism(d.mechanism)));
        let set = self.upsertions.iter().map(|u| format!("{:?} gets {}", &*u.name, mechanism(u.mechanism)));
        Some(removed.chain(set).collect())
    }
}

impl Changes for CreateAclsRequest {
    fn changes(&self) -> Option<Vec<String>> {
        let made = self.creations.iter().map(|acl| {
            let entry = AclText {
                permission: acl.permission_type,
                principal: Some(&acl.principal),
                operation: acl.operation,
                resource: (acl.resource_type, Some(&acl.resource_name), acl.resource_pattern_type),
                host: Some(&acl.host),
            };
            entry.to_string()
        });
        Some(made.collect())
    }
}

impl Changes for DeleteAclsRequest {
    fn changes(&self) -> Option<Vec<String>> {
        let removed = self.filters.iter().map(|filter| {
            let entry = AclText {
                permission: filter.permission_type,
                principal: filter.principal_filter.as_ref(),
                operation: filter.operation,
                resource: (
                    filter.resource_type_filter,
                    filter.resource_name_filter.as_ref(),
                    filter.pattern_type_filter,
                ),
                host: filter.host_filter.as_ref(),
            };
            entry.to_string()
        });
        Some(removed.collect())
    }
}

impl Changes for AlterClientQuotasRequest {
    fn changes(&self) -> Option<Vec<String>> {
        let told: Vec<String> = self.entries.iter().filter_map(of_quotas).collect();
        (!self.validate_only && !told.is_empty()).then_some(told)
    }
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

impl Changes for AlterConfigsRequest {
    fn changes(&self) -> Option<Vec<String>> {
        let all = self.resources.iter().map(|resource| {
            let keys = resource.configs.iter().map(|config| &config.name);
            (resource.resource_type, &resource.resource_name, keys)
        });
        settings(self.validate_only, all)
    }
}

impl Changes for IncrementalAlterConfigsRequest {
    fn changes(&self) -> Option<Vec<String>> {
        let all = self.resources.iter().map(|resource| {
            let keys = resource.configs.iter().map(|config| &config.name);
            (resource.resource_type, &resource.resource_name, keys)
        });
        settings(self.validate_only, all)
    }
}

/// Describes the changed settings of each resource by the names of their keys. Resources beyond the size that one request can change are
/// only counted. Brokers come first, since made-up resources of other kinds could otherwise hide a listener that is opened there.
fn settings<'a, K: Iterator<Item = &'a Str>>(
    validate_only: bool,
    all: impl Iterator<Item = (i8, &'a Str, K)> + Clone,
) -> Option<Vec<String>> {
    if validate_only {
        return None;
    }
    let of_others = all.clone().filter(|resource| !is_of_broker(resource));
    let (mut told, mut bytes, mut more) = (Vec::new(), 0, 0);
    for (kind, name, keys) in all.filter(is_of_broker).chain(of_others) {
        if bytes < REQUEST_RECORDS_BYTES_MAX {
            let text = of_resource(kind, name, keys);
            bytes += text.len();
            told.push(text);
        } else {
            more += 1;
        }
    }
    if more > 0 {
        told.push(format!("{more} more resources"));
    }
    (!told.is_empty()).then_some(told)
}

fn is_of_broker<N, K>(resource: &(i8, N, K)) -> bool {
    resource.0 == BROKER
}

/// `topic "orders": retention.ms, segment.ms`. Unknown keys are only counted: they can be unset, which changes nothing, but not set.
fn of_resource<'a>(kind: i8, name: &str, keys: impl Iterator<Item = &'a Str>) -> String {
    let what = match kind {
        TOPIC => "topic",
        BROKER => "broker",
        GROUP => "group",
        _ => "resource",
    };
    let (mut told, mut bytes, mut more) = (Vec::new(), 0, 0);
    for key in keys {
        if bytes < RESOURCE_SETTINGS_BYTES_MAX && is_known(kind, key) {
            bytes += key.len();
            told.push(key.to_string());
        } else {
            more += 1;
        }
    }
    if more > 0 {
        told.push(format!("{more} more"));
    }
    format!("{what} {name:?}: {}", told.join(", "))
}

fn is_known(kind: i8, key: &str) -> bool {
    match kind {
        TOPIC => topic_key(key).is_some(),
        GROUP => group_key(key).is_some(),
        _ => broker_key(key).or_else(|| listener_key(key)).is_some(),
    }
}

/// An access control entry, or a filter for entries, as the log shows it.
struct AclText<'a> {
    permission: i8,
    principal: Option<&'a Str>,
    operation: i8,
    resource: (i8, Option<&'a Str>, i8),
    host: Option<&'a Str>,
}

impl fmt::Display for AclText<'_> {
    /// `Allow "User:alice" Read on Topic "orders" (Literal) from "*"`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn word<T: fmt::Debug>(known: Option<T>) -> String {
            known.map_or_else(|| "any".to_owned(), |known| format!("{known:?}"))
        }
        let name =
            |text: Option<&Str>| text.map_or_else(|| "any".to_owned(), |text| format!("{:?}", &**text));
        let (kind, resource, pattern) = self.resource;
        write!(
            f,
            "{} {} {} on {} {} ({}) from {}",
            word(Permission::from_code(self.permission)),
            name(self.principal),
            word(Operation::from_code(self.operation)),
            word(ResourceType::from_code(kind)),
            name(resource),
            word(PatternType::from_code(pattern)),
            name(self.host),
        )
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};

    use super::*;

    fn resource(resource_type: i8, name: &str, keys: &[&str]) -> AlterConfigsResource {
        let config = |key: &&str| AlterableConfig { name: (*key).into(), ..Default::default() };
        AlterConfigsResource {
            resource_type,
            resource_name: name.into(),
            configs: keys.iter().map(config).collect(),
            ..Default::default()
        }
    }

    fn told(resources: Vec<AlterConfigsResource>) -> Vec<String> {
        IncrementalAlterConfigsRequest { resources, ..Default::default() }.changes().unwrap()
    }

    #[test]
    fn made_up_keys_and_topics_hide_no_setting() {
        let topic = resource(TOPIC, "t", &["made.up", "retention.ms", "another"]);
        let broker = resource(BROKER, "1", &["listener.name.x.ssl.keystore.location"]);
        let expected =
            [r#"broker "1": listener.name.x.ssl.keystore.location"#, r#"topic "t": retention.ms, 2 more"#];
        assert_eq!(told(vec![topic, broker]), expected);
    }

    #[test]
    fn one_request_does_not_fill_the_log() {
        let name = "x".repeat(30_000);
        let count = 2 * REQUEST_RECORDS_BYTES_MAX / name.len();
        let topics = told(vec![resource(TOPIC, &name, &[]); count]);
        let bytes: usize = topics.iter().map(String::len).sum();
        assert!(bytes < REQUEST_RECORDS_BYTES_MAX + 2 * name.len(), "{bytes}");
        assert_eq!(topics.last(), Some(&format!("{} more resources", count + 1 - topics.len())));
        let keys = vec!["log.retention.ms"; RESOURCE_SETTINGS_BYTES_MAX];
        let broker = told(vec![resource(BROKER, "1", &keys)]);
        assert!(broker[0].len() < 2 * RESOURCE_SETTINGS_BYTES_MAX, "{}", broker[0].len());
    }
}
