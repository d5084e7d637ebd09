//! Which version of a subject has the schema in a request.

use std::cell::LazyCell;

use ottla_schema::wire::Guid;
use ottla_schema::{Schema, SchemaType};
use serde_json::Value;

use super::candidate::{self, Candidate};
use super::{Answering, Read};
use crate::body::Submission;
use crate::definition::{Fingerprints, Metadata, Reference, Source, Version};
use crate::response::{Code, Refusal, Response};
use crate::subject::Subject;

/// How much two texts of a schema may differ.
#[derive(Clone, Copy)]
pub(super) enum Likeness {
    /// In their layout. In Avro also in the order of properties and aliases, and in whether a type is referred to or spelled out.
    Equivalent,
    /// In all that `normalize` evens out. A registration would make a new version of that, but a producer that only looks its schema up
    /// would be stopped by another library's printing. Protobuf's messages must keep their indexes, by which records name them.
    Normalized,
}

impl<'a> Answering<'a> {
    pub(super) fn look_up(&self, subject: &Subject, submission: &Submission) -> Read {
        let with_deleted = self.query.flag("deleted");
        if !submission.is_empty() {
            let namesakes = self.registry.namesakes(subject);
            for namesake in
                namesakes.filter(|it| it == subject || self.registry.has_subject(it, with_deleted))
            {
                match self.look_up_in(&namesake, submission, with_deleted) {
                    Ok(Some(version)) => return Ok(Response::of(&self.view(version)?)),
                    Err(refusal) if namesake == *subject || refusal.limit.is_some() => return Err(refusal),
                    Ok(None) | Err(_) => {}
                }
            }
        }
        let no_schema = Code::NoSchema.because(format!("no version of {subject} has this schema"));
        Err(self.missing(subject, with_deleted, no_schema))
    }

    fn look_up_in(
        &self,
        subject: &Subject,
        submission: &Submission,
        with_deleted: bool,
    ) -> Result<Option<&'a Version>, Refusal> {
        let config = self.registry.config_in_force(subject);
        let mut candidate = self.candidate(subject, submission, &config)?;
        let versions = self.registry.versions(subject).rev();
        let versions: Vec<_> = versions.filter(|version| with_deleted || !version.is_deleted).collect();
        let latest = self.registry.live_versions(subject).next_back();
        let mut sources = vec![candidate.source.clone(); 2];
        candidate::inherit(&mut sources[1], latest, &config)?;
        sources.dedup();
        // Some serializers count the indexes before normalizing, and others after it.
        let lenient = (!candidate.has_moved_messages).then_some(Likeness::Normalized);
        for ignores_rules in std::iter::once(false).chain(submission.rule_set.is_none().then_some(true)) {
            candidate.ignores_rules = ignores_rules;
            for likeness in std::iter::once(Likeness::Equivalent).chain(lenient) {
                for source in &sources {
                    candidate.source.clone_from(source);
                    if let Some(version) = self.first_like(&candidate, &versions, likeness)? {
                        return Ok(Some(version));
                    }
                }
            }
        }
        match candidate.source.kind {
            SchemaType::Avro => {
                let grave = candidate.schema.flaws().into_iter().flatten().filter(|flaw| flaw.is_grave);
                self.require_inherited(subject, grave.collect())?;
            }
            SchemaType::Json => {
                self.require_inherited(subject, candidate.schema.flaws().map_err(candidate::invalid)?)?;
            }
            SchemaType::Protobuf => candidate.schema.check_new().map_err(candidate::invalid)?,
        }
        Ok(None)
    }

    /// One with the very text goes before the others, and needs no parsing.
    pub(super) fn first_like(
        &self,
        candidate: &Candidate,
        versions: &[&'a Version],
        likeness: Likeness,
    ) -> Result<Option<&'a Version>, Refusal> {
        let new = &candidate.source;
        let alike = versions.iter().copied().filter(|version| {
            let old = version.source();
            old.kind == new.kind
                && (new.references.is_empty() || has_references(old, &new.references, likeness))
                && has_metadata(version, new)
                && (candidate.ignores_rules || old.rule_set == new.rule_set)
        });
        if let Some(version) = alike.clone().find(|version| version.source().text == new.text) {
            return Ok(Some(version));
        }
        let wanted = LazyCell::new(|| fingerprint(&candidate.schema, likeness));
        for version in alike {
            let found = self.fingerprints(version)?.map(|fingerprints| match likeness {
                Likeness::Equivalent => fingerprints.equivalent,
                Likeness::Normalized => fingerprints.normalized,
            });
            if found == Some(*wanted) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// None if another registry has stored what we cannot parse.
    fn fingerprints(&self, version: &Version) -> Result<Option<Fingerprints>, Refusal> {
        let known = &version.definition.fingerprints;
        if known.get().is_none()
            && let Ok(schema) = self.parsed(version)?.schema
        {
            known.get_or_init(|| Fingerprints {
                equivalent: fingerprint(&schema, Likeness::Equivalent),
                normalized: fingerprint(&schema, Likeness::Normalized),
            });
        }
        Ok(known.get().copied())
    }
}

fn has_references(old: &Source, references: &[Reference], likeness: Likeness) -> bool {
    fn sorted(references: &[Reference]) -> std::collections::BTreeSet<(&str, &str, i32)> {
        references.iter().map(|it| (it.name.as_str(), it.subject.as_str(), it.version)).collect()
    }
    match likeness {
        Likeness::Equivalent => old.references == references,
        Likeness::Normalized => sorted(&old.references) == sorted(references),
    }
}

/// Either may leave out the property that only repeats the version's number.
fn has_metadata(version: &Version, new: &Source) -> bool {
    let old = version.source();
    let number = |source: &Source| source.property(Metadata::VERSION)?.parse::<i32>().ok();
    let is_rest_equal = || {
        let none = Metadata::default();
        let [old, new] = [old, new].map(|source| source.metadata.as_ref().unwrap_or(&none));
        let [olds, news] =
            [old, new].map(|it| it.properties.iter().filter(|(key, _)| *key != Metadata::VERSION));
        olds.eq(news) && old.tags == new.tags && old.sensitive == new.sensitive
    };
    match (number(old), number(new)) {
        (Some(_), None) => is_rest_equal(),
        (None, Some(number)) => number == version.place.version && is_rest_equal(),
        _ => old.metadata == new.metadata,
    }
}

fn fingerprint(schema: &Schema, likeness: Likeness) -> Guid {
    let text = match (likeness, schema.kind()) {
        (Likeness::Normalized, _) => schema.normalized_text() + &schema.message_layout(),
        (Likeness::Equivalent, SchemaType::Json | SchemaType::Protobuf) => schema.canonical_text(),
        (Likeness::Equivalent, SchemaType::Avro) => {
            let resolved = schema.formatted_text("resolved").ok().flatten();
            let text = resolved.unwrap_or_else(|| schema.canonical_text());
            serde_json::from_str(&text).map_or(text, |mut value| {
                sort(&mut value);
                value.to_string()
            })
        }
    };
    Source { text, ..Source::default() }.guid()
}

/// The depth is bounded by the parser of `value`.
fn sort(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(sort),
        Value::Object(members) => {
            if let Some(Value::Array(aliases)) = members.get_mut("aliases") {
                aliases.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
            }
            members.sort_keys();
            members.values_mut().for_each(sort);
        }
        _ => {}
    }
}
