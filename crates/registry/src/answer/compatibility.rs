//! Whom a new schema would break.

use std::collections::BTreeSet;

use ottla_schema::SchemaType;
use ottla_schema::limits::Steps;
use serde_json::{Value, json};

use super::candidate::{self, Candidate};
use super::{Answering, Read, no_version};
use crate::body::Submission;
use crate::config::{Config, Level, Policy};
use crate::definition::{LATEST, Source, Version};
use crate::imports::Imports;
use crate::response::{Code, Refusal, Response};
use crate::subject::{Place, Subject};

/// In one answer.
const OBJECTIONS_MAX: usize = 20;
/// The property that lists names which no field may have, with `validateFields`.
const RESERVED: &str = "confluent:reserved";

impl Answering<'_> {
    pub(super) fn test(&self, subject: &Subject, version: Option<i32>, submission: &Submission) -> Read {
        let versions: Vec<_> = match version.map(|version| Place::new(subject, version)) {
            None => self.registry.live_versions(subject).rev().collect(),
            Some(place) => match self.registry.version(&place, false) {
                None if place.version != LATEST => return Err(no_version(&place)),
                version => version.into_iter().collect(),
            },
        };
        let config = self.registry.config_in_force(subject);
        let objections = self.candidate(subject, submission, &config).and_then(|candidate| {
            self.check_new(subject, &candidate, &config)?;
            self.objections(&candidate, &versions, &config)
        });
        if !self.query.flag("verbose") {
            return Ok(Response::of(&json!({"is_compatible": objections?.is_empty()})));
        }
        let messages = match objections {
            Err(Refusal { code: Code::InvalidSchema, message, .. }) => vec![message],
            objections => objections?,
        };
        Ok(Response::of(&json!({"is_compatible": messages.is_empty(), "messages": messages})))
    }

    /// What breaks with the first of `versions` with which anything does. They begin with the latest.
    pub(super) fn objections(
        &self,
        new: &Candidate,
        versions: &[&Version],
        config: &Config,
    ) -> Result<Vec<String>, Refusal> {
        let mut objections = match config.validate_fields {
            Some(true) => misused_names(&new.source, versions.first().copied()),
            _ => Vec::new(),
        };
        let group = config.compatibility_group.as_deref();
        let peers = versions
            .iter()
            .filter(|old| group.is_none_or(|key| old.source().property(key) == new.source.property(key)));
        let count = match config.level() {
            Level::None => 0,
            level if level.is_transitive() => usize::MAX,
            _ => 1,
        };
        let mut steps = Steps::default();
        for old in peers.take(count) {
            let found = self.compare(new, old, config, &mut steps)?;
            if !found.is_empty() {
                objections.extend(self.tellable(found, old));
                break;
            }
        }
        if objections.len() > OBJECTIONS_MAX {
            let more = objections.drain(OBJECTIONS_MAX..).count();
            objections.push(format!("and {more} more"));
        }
        Ok(objections)
    }

    /// Objections name fields, also those of what `old` refers to.
    fn tellable(&self, objections: Vec<String>, old: &Version) -> Vec<String> {
        let imports = Imports::of(self.registry, old.subject(), &old.source().references, true);
        if imports.is_ok_and(|imports| self.require_imports(&imports).is_ok()) {
            return objections;
        }
        vec![format!(
            "it does not fit version {}, which refers to a schema that you may not read",
            old.place.version
        )]
    }

    fn compare(
        &self,
        new: &Candidate,
        old: &Version,
        config: &Config,
        steps: &mut Steps,
    ) -> Result<Vec<String>, Refusal> {
        let (level, number) = (config.level(), old.place.version);
        let old = self.parsed(old)?.schema.map_err(|error| Refusal::of_schema(&old.place, error))?;
        let policy = match config.compatibility_policy {
            Some(Policy::Lenient) => ottla_schema::Policy::Lenient,
            Some(Policy::Strict) | None => ottla_schema::Policy::Strict,
        };
        let mut objections = Vec::new();
        if level.is_backward() {
            let found = new.schema.incompatibilities(&old, policy, steps).map_err(candidate::invalid)?;
            let who =
                format!("new consumers (the reader) cannot read records of version {number} (the writer)");
            objections.extend(found.iter().map(|why| format!("{who}: {why}")));
        }
        if level.is_forward() {
            let found = old.incompatibilities(&new.schema, policy, steps).map_err(candidate::invalid)?;
            let who = format!(
                "old consumers of version {number} (the reader) cannot read new records (the writer)"
            );
            objections.extend(found.iter().map(|why| format!("{who}: {why}")));
        }
        Ok(objections)
    }
}

fn misused_names(new: &Source, previous: Option<&Version>) -> Vec<String> {
    fn reserved(source: &Source) -> BTreeSet<&str> {
        let names = source.property(RESERVED).unwrap_or("").split(',').map(str::trim);
        names.filter(|name| !name.is_empty()).collect()
    }
    let (names, before) = (reserved(new), previous.map(|old| reserved(old.source())).unwrap_or_default());
    let released = before.difference(&names).map(|name| format!("{name}: `{RESERVED}` must keep this name"));
    let used = top_level_fields(new).into_iter().filter(|field| names.contains(field.as_str()));
    released.chain(used.map(|name| format!("{name}: `{RESERVED}` forbids a field of this name"))).collect()
}

/// From the canonical text, in which Protobuf has a field on each line, indented by its depth.
fn top_level_fields(source: &Source) -> Vec<String> {
    let value = || serde_json::from_str::<Value>(&source.text).unwrap_or_default();
    match source.kind {
        SchemaType::Avro => {
            let value = value();
            let fields = value["fields"].as_array().into_iter().flatten();
            fields.filter_map(|field| field["name"].as_str()).map(str::to_owned).collect()
        }
        SchemaType::Json => {
            value()["properties"].as_object().into_iter().flat_map(|it| it.keys()).cloned().collect()
        }
        SchemaType::Protobuf => {
            let members = source.text.lines().filter_map(|line| line.strip_prefix("  "));
            let declarations = members.filter(|line| !line.starts_with(' ') && !line.starts_with("option "));
            let names = declarations.filter_map(|line| line.split_once(" = ")?.0.rsplit_once(' '));
            names.map(|(_, name)| name.to_owned()).collect()
        }
    }
}
