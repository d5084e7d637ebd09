//! The schema in a request: parsed, and in the form in which it would be stored.

use ottla_schema::{Error, Schema, SchemaType, limits};

use super::Answering;
use crate::body::Submission;
use crate::config::Config;
use crate::definition::{Metadata, Source, Version};
use crate::imports::{Imports, Unresolved};
use crate::response::{Code, Refusal};
use crate::rights::Access;
use crate::subject::Subject;

pub(super) struct Candidate {
    pub(super) source: Source,
    pub(super) schema: Schema,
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
            rule_set: None,
            text: submission.schema.trim_start_matches('\u{feff}').to_owned(),
        };
        let imports =
            Imports::of(self.registry, subject, &references, true).map_err(|it| invalid(it.into()))?;
        self.require_imports(&imports)?;
        let metadata_bytes = source.metadata.as_ref().map_or(0, Metadata::bytes);
        self.count_parsed(subject, source.text.len() + metadata_bytes + imports.bytes())?;
        let mut schema = imports.parse(&source).map_err(invalid)?;
        if self.query.flag("normalize") || config.normalize == Some(true) {
            source.text = schema.normalized_text();
            source.references.sort_by(|a, b| (&a.subject, a.version).cmp(&(&b.subject, b.version)));
            source.references.dedup();
            schema = imports.parse(&source).map_err(invalid)?;
        } else {
            source.text = schema.canonical_text();
        }
        Ok(Candidate { source, schema })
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
        // In Avro this is about defaults, which is what the setting is there to let pass.
        if is_strict || new.source.kind != SchemaType::Avro {
            new.schema.check_new().map_err(invalid)?;
        }
        Ok(())
    }
}

pub(super) fn invalid(error: Error) -> Refusal {
    Refusal::of_schema("the schema", error)
}

/// The metadata of a new version: its own or else that of the `previous` one, between the config's defaults and overrides.
pub(super) fn inherit(
    own: Option<&Metadata>,
    previous: Option<&Version>,
    config: &Config,
) -> Option<Metadata> {
    let specific = own.or_else(|| previous?.source().metadata.as_ref());
    let layers = [config.default_metadata.as_ref(), specific, config.override_metadata.as_ref()];
    layers.into_iter().flatten().cloned().reduce(Metadata::merge)
}
