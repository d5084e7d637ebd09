//! IncrementalAlterConfigs (KIP-339) and the older AlterConfigs, which replaces all values of a resource.

use std::collections::BTreeSet;

use ottla_cluster::config::keys::{broker, topic};
use ottla_cluster::config::{
    ConfigMap, EMPTY_CONFIG, KeyDef, Layers, SEALED, Scope, TopicConfig, Type, broker_key,
    concerns_listeners, group_key, is_protected, listener_key, protections, topic_key,
};
use ottla_cluster::image::{HAD_USERS, MetadataRecord, Resource};
use ottla_cluster::limits::CONFIG_VALUE_BYTES_MAX;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_configs;
use ottla_protocol::generated::alter_copies::WantedSetting;
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::records::ConfigRecord;
use ottla_protocol::wire::Str;

use super::conditions::check_cordoned_dirs;
use super::quota::{RequestBudget, settings_growth};
use super::{Controller, Outcome, Refusal, code_and_message, named_twice};

/// The operation on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Set,
    Delete,
    Append,
    Subtract,
}

struct Change<'a> {
    name: &'a str,
    operation: Operation,
    value: Option<&'a str>,
}

/// A resource's type and name with the requested changes of its keys, or the reason why these are invalid.
type ResourceChanges<'a> = (i8, &'a Str, Result<Vec<Change<'a>>, Refusal>);

impl Controller<'_> {
    /// Sets and unsets values, and adds or removes single items of lists. The changes of one resource are made all or not at all.
    pub fn incremental_alter_configs(
        &mut self,
        request: &IncrementalAlterConfigsRequest,
    ) -> Outcome<IncrementalAlterConfigsResponse> {
        let asked = request.resources.iter().map(|resource| {
            let changes = resource.configs.iter().map(incremental).collect();
            (resource.resource_type, &resource.resource_name, changes)
        });
        let Outcome { records, response: responses } =
            self.alter_all(asked.collect(), false, request.validate_only);
        Outcome { records, response: IncrementalAlterConfigsResponse { responses, ..Default::default() } }
    }

    /// Replaces all values of each resource: those that are not named are unset. The settings of listeners, with their TLS and logins,
    /// stay, since a client that sends back the result of DescribeConfigs does not have their secrets. So does a topic's
    /// deletion protection.
    pub fn alter_configs(
        &mut self,
        request: &alter_configs::AlterConfigsRequest,
    ) -> Outcome<alter_configs::AlterConfigsResponse> {
        let asked = request.resources.iter().map(|resource| {
            let set = resource.configs.iter().map(|config| Change {
                name: &config.name,
                operation: Operation::Set,
                value: config.value.as_deref(),
            });
            (resource.resource_type, &resource.resource_name, Ok(set.collect()))
        });
        let Outcome { records, response } = self.alter_all(asked.collect(), true, request.validate_only);
        let responses = response.into_iter().map(|told| alter_configs::AlterConfigsResourceResponse {
            error_code: told.error_code,
            error_message: told.error_message,
            resource_type: told.resource_type,
            resource_name: told.resource_name,
            ..Default::default()
        });
        let responses = responses.collect();
        Outcome { records, response: alter_configs::AlterConfigsResponse { responses, ..Default::default() } }
    }

    /// Alters each resource independently: one that is refused does not keep the others from being altered.
    fn alter_all(
        &mut self,
        asked: Vec<ResourceChanges<'_>>,
        replace: bool,
        validate_only: bool,
    ) -> Outcome<Vec<AlterConfigsResourceResponse>> {
        let (mut records, mut responses, mut budget) = (Vec::new(), Vec::new(), RequestBudget::default());
        let twice = named_twice(asked.iter().map(|(kind, name, _)| (*kind, name.as_str())));
        for (kind, name, changes) in asked {
            let altered =
                once(&twice, (kind, name)).and_then(|()| self.alter(kind, name, &changes?, replace, false));
            let mut response = AlterConfigsResourceResponse {
                resource_type: kind,
                resource_name: name.detached(),
                ..Default::default()
            };
            match altered.and_then(|altered| budget.charge(altered)) {
                Ok(altered) => records.extend(altered),
                Err(refusal) => (response.error_code, response.error_message) = code_and_message(refusal),
            }
            responses.push(response);
        }
        Outcome { records: self.apply_unless(validate_only, records), response: responses }
    }

    /// The records for changes by the run that has claimed the topic.
    pub(super) fn alter_copy_settings(
        &self,
        topic: &str,
        settings: &[WantedSetting],
    ) -> Result<Vec<MetadataRecord>, Refusal> {
        let changes = settings.iter().map(|setting| Change {
            name: &setting.name,
            operation: if setting.value.is_some() { Operation::Set } else { Operation::Delete },
            value: setting.value.as_deref(),
        });
        let (kind, _) = Resource::Topic(topic.to_owned()).to_wire();
        self.alter(kind, topic, &changes.collect::<Vec<_>>(), false, true)
    }

    pub(super) fn apply_unless(
        &mut self,
        validate_only: bool,
        mut records: Vec<MetadataRecord>,
    ) -> Vec<MetadataRecord> {
        if validate_only {
            return Vec::new();
        }
        let before = self.clone();
        self.apply_records(&records);
        let elections = self.elect_after_config_change(&records, &before);
        let epochs = self.renew_entries(&records, &before);
        records.extend(elections.into_iter().chain(epochs));
        records
    }

    /// The records that change one resource to its new values.
    fn alter(
        &self,
        kind: i8,
        name: &str,
        changes: &[Change<'_>],
        replace: bool,
        is_from_holder: bool,
    ) -> Result<Vec<MetadataRecord>, Refusal> {
        // Kafka's reassignment tool removes throttles from every node that it knows, including coordinators and unregistered brokers.
        let only_deletes = !changes.is_empty() && changes.iter().all(|it| it.operation == Operation::Delete);
        let resource = match Resource::from_wire(kind, name) {
            Some(node @ Resource::Broker(_)) if only_deletes => node,
            _ => self.alterable(kind, name)?,
        };
        let before = self.image.config(&resource);
        let mut after = before.clone();
        if replace {
            after.retain(|name, _| {
                name == HAD_USERS
                    || concerns_listeners(name)
                    || (name == topic::OTTLA_DELETION_PROTECTION.name && is_protected(before))
            });
        }
        let mut seen = BTreeSet::new();
        for change in changes {
            if !seen.insert(change.name) {
                return Err((ErrorCode::InvalidRequest, format!("Duplicate config key {}", change.name)));
            }
            if replace && self.is_sent_back(&resource, change) {
                continue;
            }
            if replace && concerns_listeners(change.name) {
                let text = format!("{} is changed by IncrementalAlterConfigs alone", change.name);
                return Err((ErrorCode::InvalidRequest, text));
            }
            self.change(&resource, change, &mut after)?;
        }
        let more = settings_growth(name, before, &after)?;
        let mut switch = None;
        if let Resource::Topic(topic) = &resource {
            TopicConfig::validate(&after).map_err(|error| (ErrorCode::InvalidConfig, error.0))?;
            self.check_topic_policy(topic, before, &after)?;
            let image = self.image.topic_by_name(topic).expect("only a topic that exists is alterable");
            self.check_settings_quota(topic, image.owner.as_deref(), more)?;
            self.check_relay(topic, before, &after)?;
            switch = self.switch_tier(image, &after)?;
        }
        if let Resource::Broker(_) | Resource::Brokers = &resource {
            self.check_default_policy(&resource, before, &after)?;
        }
        if let Resource::Group(_) = &resource {
            self.topic_layers(&after)
                .validate_group(before)
                .map_err(|error| (ErrorCode::InvalidConfig, error.0))?;
        }
        // Last, so that this refusal tells the mirror that nothing else is wrong with its change.
        if !is_from_holder {
            self.check_mirrored_settings(&resource, before, &after)?;
        }
        Ok(difference(&resource, before, &after).into_iter().chain(switch).collect())
    }

    /// Whether a value is one that DescribeConfigs has returned for listeners, where secrets are null, or for all brokers. Tools that
    /// only know AlterConfigs send these values back with every change.
    fn is_sent_back(&self, resource: &Resource, change: &Change<'_>) -> bool {
        let for_all = broker_key(change.name).filter(|key| key.scope == Scope::AllBrokers);
        let derived = &self.image.derived_defaults(None);
        let told = match resource {
            Resource::Broker(_) if concerns_listeners(change.name) => {
                self.image.config(resource).get(change.name).map(String::as_str)
            }
            Resource::Broker(_) if for_all.is_some() => {
                Layers { derived, ..self.topic_layers(&EMPTY_CONFIG) }.for_all_brokers(change.name)
            }
            _ => None,
        };
        told.is_some_and(|told| match change.value {
            Some(value) => {
                value.trim() == told || for_all.is_some_and(|key| key.normalized(told) == value.trim())
            }
            None => told.starts_with(SEALED),
        })
    }

    fn alterable(&self, kind: i8, name: &str) -> Result<Resource, Refusal> {
        let resource = Resource::from_wire(kind, name).ok_or_else(|| {
            (
                ErrorCode::InvalidRequest,
                format!("Resource '{name}' of type {kind} has no configs that can be altered."),
            )
        })?;
        match &resource {
            Resource::Topic(topic) if self.image.topic_by_name(topic).is_none() => {
                Err((ErrorCode::UnknownTopicOrPartition, format!("The topic '{topic}' does not exist.")))
            }
            Resource::Broker(id) if self.image.broker(*id).is_none() => {
                Err((ErrorCode::InvalidRequest, format!("No broker with id {id} is registered.")))
            }
            Resource::Group(group) if group.is_empty() => {
                Err((ErrorCode::InvalidRequest, "Default group resources are not allowed.".to_owned()))
            }
            Resource::Topic(_) | Resource::Broker(_) | Resource::Brokers | Resource::Group(_) => Ok(resource),
        }
    }

    fn change(&self, resource: &Resource, change: &Change<'_>, after: &mut ConfigMap) -> Result<(), Refusal> {
        let name = change.name;
        if change.operation == Operation::Delete {
            if name != HAD_USERS {
                after.remove(name);
            }
            return Ok(());
        }
        let key = settable(resource, name)?;
        let Some(value) = change.value.map(str::trim) else {
            return Err((ErrorCode::InvalidRequest, format!("Null value not supported for: {name}")));
        };
        let value = match change.operation {
            Operation::Set | Operation::Delete => value.to_owned(),
            Operation::Append | Operation::Subtract => self.changed_list(resource, key, change, after)?,
        };
        if value.len() > CONFIG_VALUE_BYTES_MAX {
            return Err((ErrorCode::InvalidConfig, format!("The value of {name} is too long")));
        }
        let value = key.stored(&value);
        key.validate(&value).map_err(|error| (ErrorCode::InvalidConfig, error.0))?;
        if name == broker::CORDONED_LOG_DIRS.name {
            check_cordoned_dirs(&items(&value))?;
        }
        if let Some(missing) = protections::missing(name, &value) {
            return Err((ErrorCode::InvalidConfig, format!("{name} would have no effect: {missing}")));
        }
        // A value that has not passed through its broker would be stored in plain text.
        if key.sensitive && !value.starts_with(SEALED) {
            let text = format!("{name} is a secret that its broker has not encrypted");
            return Err((ErrorCode::InvalidConfig, text));
        }
        after.insert(name.to_owned(), value);
        Ok(())
    }

    /// The list after append or subtract. If none is set on the resource, the effective list is changed.
    fn changed_list(
        &self,
        resource: &Resource,
        key: &KeyDef,
        change: &Change<'_>,
        after: &ConfigMap,
    ) -> Result<String, Refusal> {
        if key.kind != Type::List {
            let what = if change.operation == Operation::Append { "append to" } else { "subtract from" };
            let text = format!("Can't {what} key {} because its type is not LIST.", key.name);
            return Err((ErrorCode::InvalidConfig, text));
        }
        let layers = match resource {
            Resource::Topic(_) | Resource::Group(_) => self.topic_layers(after),
            Resource::Broker(_) | Resource::Brokers => Layers { cluster: after, ..self.topic_layers(after) },
        };
        let of_listener = Some(change.name).filter(|name| *name != key.name);
        let present = of_listener.and_then(|name| layers.listener_value(name)).or_else(|| layers.value(key));
        let present = present.unwrap_or_default();
        let (mut list, asked) = (items(&present), items(change.value.unwrap_or_default()));
        if change.operation == Operation::Append {
            let known: BTreeSet<&str> = list.iter().copied().collect();
            list.extend(asked.into_iter().filter(|item| !known.contains(item)));
        } else {
            let gone: BTreeSet<&str> = asked.into_iter().collect();
            list.retain(|item| !gone.contains(item));
        }
        Ok(list.join(","))
    }
}

fn items(list: &str) -> Vec<&str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

fn incremental(config: &AlterableConfig) -> Result<Change<'_>, Refusal> {
    let operation = match config.config_operation {
        0 => Operation::Set,
        1 => Operation::Delete,
        2 => Operation::Append,
        3 => Operation::Subtract,
        other => return Err((ErrorCode::InvalidRequest, format!("Unknown operation type {other}."))),
    };
    Ok(Change { name: &config.name, operation, value: config.value.as_deref() })
}

fn once(twice: &BTreeSet<(i8, &str)>, resource: (i8, &str)) -> Result<(), Refusal> {
    if twice.contains(&resource) {
        return Err((ErrorCode::InvalidRequest, "Each resource must appear at most once.".to_owned()));
    }
    Ok(())
}

/// The key, if it may be set on the resource. Topic and broker keys without effect are accepted, since programs set them as they do with
/// Kafka; brokers warn of theirs. Group keys without effect are refused.
fn settable(resource: &Resource, name: &str) -> Result<&'static KeyDef, Refusal> {
    let unknown = |what: &str| (ErrorCode::InvalidConfig, format!("Unknown {what} config name: {name}"));
    let key = match resource {
        Resource::Topic(_) => return topic_key(name).ok_or_else(|| unknown("topic")),
        Resource::Group(_) => group_key(name).ok_or_else(|| unknown("group"))?,
        Resource::Broker(_) | Resource::Brokers => {
            broker_key(name).or_else(|| listener_key(name)).ok_or_else(|| unknown("broker"))?
        }
    };
    if let Some(why) = out_of_scope(key, key.name != name, *resource == Resource::Brokers) {
        return Err((ErrorCode::InvalidRequest, format!("{why}: {name}")));
    }
    if key.scope == Scope::AllBrokers && *resource != Resource::Brokers {
        let why = "cannot be set on a single broker: set it for all (--entity-default) or on a topic";
        return Err((ErrorCode::InvalidConfig, format!("{name} {why}")));
    }
    match key.why_ignored().filter(|_| key.scope == Scope::Group) {
        Some(why) => Err((ErrorCode::InvalidConfig, format!("{name} would have no effect: {why}"))),
        None => Ok(key),
    }
}

/// Why a key cannot be set at run time for one listener or for the broker itself, for one broker or for all, in Kafka's words.
fn out_of_scope(key: &KeyDef, is_for_listener: bool, is_for_all: bool) -> Option<&'static str> {
    const ONE_BROKER: &str =
        "Cannot update these configs at default cluster level, broker id must be specified";
    match key.scope {
        Scope::ReadOnly => Some("Cannot update these configs dynamically"),
        Scope::PerBroker if is_for_all => Some(ONE_BROKER),
        Scope::Listener if !is_for_listener => Some(
            "These security configs can be dynamically updated only per-listener using the listener prefix",
        ),
        Scope::Listener if is_for_all => Some(ONE_BROKER),
        // Programs send it with the other SASL settings of a listener, as they do with Kafka.
        Scope::PerBroker if key.name == broker::SASL_KERBEROS_SERVICE_NAME.name => None,
        Scope::PerBroker | Scope::ClusterWide | Scope::AllBrokers if is_for_listener && key.is_honoured() => {
            Some("Cannot update these configs for one listener")
        }
        Scope::ClusterWide if is_for_listener && is_for_all => Some(ONE_BROKER),
        Scope::Topic
        | Scope::Group
        | Scope::PerBroker
        | Scope::ClusterWide
        | Scope::AllBrokers
        | Scope::Listener
        | Scope::ClusterOrListener => None,
    }
}

fn difference(resource: &Resource, before: &ConfigMap, after: &ConfigMap) -> Vec<MetadataRecord> {
    let (resource_type, resource_name) = resource.to_wire();
    let record = |name: &str, value: Option<&str>| {
        MetadataRecord::from(ConfigRecord {
            resource_type,
            resource_name: Str::from(&resource_name),
            name: Str::from(name),
            value: value.map(Str::from),
            ..ConfigRecord::default()
        })
    };
    let set = after.iter().filter(|(name, value)| before.get(*name) != Some(*value));
    let unset = before.keys().filter(|name| !after.contains_key(*name));
    set.map(|(name, value)| record(name, Some(value))).chain(unset.map(|name| record(name, None))).collect()
}
