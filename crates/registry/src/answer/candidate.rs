//! The schema in a request: parsed, and in the form in which it would be stored.

use std::collections::HashSet;

use ottla_schema::{Error, Flaw, Schema, SchemaType, limits};

use super::Answering;
use crate::body::Submission;
use crate::config::Config;
use crate::definition::{Metadata, Source, Version};
use crate::imports::{Imports, Unresolved};
use crate::response::{Code, Refusal};
use crate::rights::Access;
use crate::rules::RuleSet;
use crate::subject::Subject;

/// The latest versions of a subject whose flaws a new one may keep. To find them can take all the steps that a schema is allowed.
const PREDECESSORS_MAX: usize = 10;

pub(super) struct Candidate {
    pub(super) source: Source,
    pub(super) schema: Schema,
    /// Normalizing has given a Protobuf message other indexes than it has in the request.
    pub(super) has_moved_messages: bool,
    /// It is like a version whatever rules that has: the last resort for a request without any.
    pub(super) ignores_rules: bool,
}

impl Answering<'_> {
    pub(super) fn candidate(
        &self,
        subject: &Subject,
        submission: &Submission,
        config: &Config,
    ) -> Result<Candidate, Refusal> {
        if submission.is_empty() {
            return Err(Code::InvalidSchema.because("the request has no `schema`"));
        }
        let kind = submission.schema_type.as_deref().map_or(Some(SchemaType::Avro), SchemaType::from_name);
        let kind =
            kind.ok_or_else(|| Code::InvalidSchema.because("`schemaType` must be AVRO, JSON or PROTOBUF"))?;
        if submission.references.len() > limits::REFERENCES {
            return Err(invalid(Unresolved::TooMany.into()));
        }
        let mut references = submission.references.clone();
        for reference in &mut references {
            if reference.name.is_empty() || reference.subject.is_empty() {
                return Err(Code::InvalidSchema.because("a reference needs `name`, `subject` and `version`"));
            }
            let target = reference.target(subject);
            self.require(Access::Read, &target.subject)?;
            let version = self.registry.version(&target, true);
            reference.version =
                version.ok_or_else(|| invalid(Unresolved::Missing(target).into()))?.place.version;
        }
        let mut source = Source {
            kind,
            references: references.clone(),
            metadata: submission.metadata.clone(),
            rule_set: submission.rule_set.as_ref().map(RuleSet::checked).transpose()?,
            text: submission.schema.trim_start_matches('\u{feff}').to_owned(),
        };
        let imports =
            Imports::of(self.registry, subject, &references, true).map_err(|it| invalid(it.into()))?;
        self.require_imports(&imports)?;
        let metadata_bytes = source.metadata.as_ref().map_or(0, Metadata::bytes);
        let rule_bytes = source.rule_set.as_ref().map_or(0, RuleSet::bytes);
        self.count_parsed(subject, source.text.len() + metadata_bytes + rule_bytes + imports.bytes())?;
        let mut schema = imports.parse(&source).map_err(invalid)?;
        let layout = schema.message_layout();
        if self.query.flag("normalize") || config.normalize == Some(true) {
            source.text = schema.normalized_text();
            source.references.sort_by(|a, b| (&a.subject, a.version).cmp(&(&b.subject, b.version)));
            source.references.dedup();
            schema = imports.parse(&source).map_err(invalid)?;
        } else {
            source.text = schema.canonical_text();
        }
        Ok(Candidate {
            source,
            has_moved_messages: schema.message_layout() != layout,
            schema,
            ignores_rules: false,
        })
    }

    pub(super) fn require_imports(&self, imports: &Imports<'_>) -> Result<(), Refusal> {
        imports.versions.iter().try_for_each(|(_, version)| self.require(Access::Read, version.subject()))
    }

    /// What a new version must satisfy, unless it is imported.
    pub(super) fn check_new(
        &self,
        subject: &Subject,
        new: &Candidate,
        config: &Config,
    ) -> Result<(), Refusal> {
        let is_strict = config.validate_new_schemas != Some(false);
        if is_strict {
            Imports::of(self.registry, subject, &new.source.references, false)
                .map_err(|it| invalid(it.into()))?;
        }
        match new.source.kind {
            SchemaType::Avro if is_strict => {
                self.require_inherited(subject, new.schema.flaws().map_err(invalid)?)
            }
            // Such names and defaults are what the setting is there to let pass.
            SchemaType::Avro => Ok(()),
            SchemaType::Json => self.require_inherited(subject, new.schema.flaws().map_err(invalid)?),
            SchemaType::Protobuf => new.schema.check_new().map_err(invalid),
        }
    }

    /// A schema may keep the flaws that its subject has already. Otherwise what another registry has accepted could not evolve.
    pub(super) fn require_inherited(&self, subject: &Subject, mut flaws: Vec<Flaw>) -> Result<(), Refusal> {
        let mut versions = self.registry.versions(subject).rev().take(PREDECESSORS_MAX);
        while let Some(first) = flaws.first() {
            let Some(Ok(old)) = versions.next().map(|version| self.parsed(version)) else {
                return Err(invalid(Error::Invalid(first.reason.clone())));
            };
            let known: HashSet<_> = old.schema.and_then(|it| it.flaws()).into_iter().flatten().collect();
            flaws.retain(|flaw| !known.contains(flaw));
        }
        Ok(())
    }
}

pub(super) fn invalid(error: Error) -> Refusal {
    Refusal::of_schema("the schema", error)
}

/// A new version has its own metadata or else that of the `previous` one, between the config's defaults and overrides. So it is with rules.
pub(super) fn inherit(new: &mut Source, previous: Option<&Version>, config: &Config) -> Result<(), Refusal> {
    let specific = new.metadata.as_ref().or_else(|| previous?.source().metadata.as_ref());
    let layers = [config.default_metadata.as_ref(), specific, config.override_metadata.as_ref()];
    new.metadata = layers.into_iter().flatten().cloned().reduce(Metadata::merge);

    let own = new.rule_set.take();
    let specific = own.as_ref().or_else(|| previous?.source().rule_set.as_ref());
    let [default, overriding] = config.rule_sets();
    let mut layers = [default, specific, overriding].into_iter().flatten();
    new.rule_set =
        layers.next().map(|first| layers.try_fold(first.clone(), |all, it| all.merge(it))).transpose()?;
    Ok(())
}
