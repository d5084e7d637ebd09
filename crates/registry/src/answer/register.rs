//! Registering a schema: which version and id it gets.

use std::sync::Arc;

use ottla_schema::{Error, limits};

use super::candidate::{self, Candidate};
use super::lookup::Likeness;
use super::{Answering, Written, check_name};
use crate::body::Submission;
use crate::config::{self, Config, Mode};
use crate::definition::{Definition, LATEST, Metadata, Source, Version};
use crate::limits::Limit;
use crate::record::{Change, Key};
use crate::response::{Code, Refusal, Response};
use crate::rights::Access;
use crate::subject::{DEFAULT_CONTEXT, GLOBAL_CONTEXT, Place, Subject};

/// In place of a version's number: whichever has the schema, or else the next.
const ANY: i32 = 0;

impl<'a> Answering<'a> {
    pub(super) fn register(&self, subject: &Subject, submission: &Submission) -> Written {
        check_name(subject)?;
        if subject.is_context() || subject.context() == GLOBAL_CONTEXT {
            return Err(Code::InvalidSubject.because(format!("{subject} can have settings, but no schemas")));
        }
        let (config, mode) = (self.registry.config_in_force(subject), self.registry.mode_in_force(subject));
        let live: Vec<_> = self.registry.live_versions(subject).rev().collect();
        let latest = live.first().copied();
        let id = submission.id.filter(|id| *id >= 0);
        let answer = |version: &Version, changes| Ok((Response::of(&self.view(version)?), changes));

        let mut candidate = match latest {
            Some(latest) if submission.is_empty() && !mode.imports() => {
                self.candidate(subject, &with_schema_of(latest, submission), &config)?
            }
            _ => self.candidate(subject, submission, &config)?,
        };
        if !submission.is_empty()
            && !config.adds_to_schemas()
            && let Some(known) = self.known(&candidate, &live, id, submission.version)?
        {
            return answer(known, Vec::new());
        }

        let as_sent = (!config.adds_to_schemas()).then(|| candidate.source.clone());
        let highest = self.registry.versions(subject).next_back().map_or(0, |version| version.place.version);
        let next = highest.checked_add(1);
        if !mode.imports() {
            candidate::inherit(&mut candidate.source, latest, &config)?;
            let metadata = &mut candidate.source.metadata;
            let is_numbered =
                metadata.as_ref().is_some_and(|it| it.properties.contains_key(Metadata::VERSION));
            if let Some(next) = next.filter(|_| is_numbered || submission.version != ANY) {
                metadata
                    .get_or_insert_default()
                    .properties
                    .insert(Metadata::VERSION.to_owned(), next.to_string());
            }
        }
        if submission.version == ANY
            && let Some(known) = self.known(&candidate, &live, id, ANY)?
        {
            return answer(known, Vec::new());
        }
        // The rules of a config are meant to make a new version.
        if submission.version == ANY
            && submission.rule_set.is_none()
            && !submission.is_empty()
            && !mode.imports()
            && config.rule_sets() == [None, None]
        {
            candidate.ignores_rules = true;
            // The source with what it has inherited comes last, and so stays.
            for source in as_sent.into_iter().chain([candidate.source.clone()]) {
                candidate.source = source;
                if let Some(known) = self.known(&candidate, &live, id, ANY)? {
                    return answer(known, Vec::new());
                }
            }
        }

        self.require_writable(subject)?;
        check_mode(subject, mode, id)?;
        if !mode.imports() {
            self.check(subject, &candidate, &live, &config)?;
        }
        let place = Place::new(subject, number(submission.version, next, mode)?);
        let version = self.new_version(place, id, candidate.source)?;
        answer(&version, self.changes(&version)?)
    }

    /// The version among the `live` ones that a request asks for again.
    fn known(
        &self,
        candidate: &Candidate,
        live: &[&'a Version],
        id: Option<i32>,
        number: i32,
    ) -> Result<Option<&'a Version>, Refusal> {
        let asked = live.iter().enumerate().filter(|(age, version)| match number {
            ANY => id.is_none_or(|id| id == version.id),
            LATEST => *age == 0 && id.is_none_or(|id| id == version.id),
            _ => number == version.place.version && id == Some(version.id),
        });
        let asked: Vec<_> = asked.map(|(_, version)| *version).collect();
        self.first_like(candidate, &asked, Likeness::Equivalent)
    }

    fn check(
        &self,
        subject: &Subject,
        new: &Candidate,
        live: &[&Version],
        config: &Config,
    ) -> Result<(), Refusal> {
        self.check_new(subject, new, config)?;
        let objections = self.objections(new, live, config)?;
        if objections.is_empty() {
            return Ok(());
        }
        let (level, objections) = (config::name(config.level()), objections.join("; "));
        let message =
            format!("the schema is incompatible with {subject}, whose level is {level}: {objections}");
        Err(Code::Incompatible.because(message))
    }

    fn new_version(&self, place: Place, id: Option<i32>, source: Source) -> Result<Version, Refusal> {
        // Printing may have made it longer, and what is stored must parse again.
        if source.text.len() > limits::SCHEMA_BYTES {
            let reason = format!("as it is stored it has more than {} bytes", limits::SCHEMA_BYTES);
            return Err(candidate::invalid(Error::Limit(reason)));
        }
        let (context, definition) = (place.subject.context(), Arc::new(Definition::new(source)));
        let id = match id {
            Some(id) => {
                let holder = self.registry.with_id(context, id).next();
                // The last id would leave none for other subjects, and a freed one would give their old records another schema.
                if holder.is_none() {
                    self.require(Access::Write, &Subject::of_context(context)).map_err(|_| {
                        Code::Denied.because("choosing a new `id` needs the rights of the cluster, since all subjects share the ids")
                    })?;
                }
                if holder.is_some_and(|holder| *holder.source() != definition.source) {
                    return Err(Code::NotPermitted.because(format!("the id {id} belongs to another schema")));
                }
                id
            }
            None => self.id_for(context, &definition)?,
        };
        Ok(Version { place, id, is_deleted: false, definition })
    }

    /// The one that it has in the context, or else a new one.
    fn id_for(&self, context: &str, definition: &Definition) -> Result<i32, Refusal> {
        let twins = self.registry.with_guid(definition.guid).filter(|it| it.subject().context() == context);
        // Only imports give a schema several ids.
        let known = twins.fold(None, |highest, twin| {
            if Some(twin.id) > highest && *twin.source() == definition.source {
                Some(twin.id)
            } else {
                highest
            }
        });
        let id = known.or_else(|| self.registry.highest_id(context).checked_add(1));
        id.ok_or_else(|| Refusal::beyond(Limit::Schemas, "the context has given its last id".to_owned()))
    }

    fn changes(&self, new: &Version) -> Result<Vec<Change>, Refusal> {
        let registry = self.registry;
        if registry.at(&new.place).is_some_and(|old| old.id != new.id) {
            self.require(Access::Delete, new.subject())?;
            self.require_unreferenced(&new.place, |_| true)?;
        }
        let context = new.subject().context();
        let is_recorded = registry.contexts.get(context).is_some_and(|context| context.is_recorded);
        let new_context = (context != DEFAULT_CONTEXT && !is_recorded).then(|| Subject::of_context(context));
        let superseded = registry.with_id_in(new.subject(), new.id).filter(|old| {
            old.is_deleted && old.place < new.place && registry.referrers(&old.place).next().is_none()
        });
        let removals = superseded.map(|old| Change::Remove(Key::Schema(old.place.clone())));
        Ok(new_context
            .map(Change::Context)
            .into_iter()
            .chain(removals)
            .chain([Change::Schema(new.clone())])
            .collect())
    }
}

/// A request without a schema changes only the metadata and the rule set.
fn with_schema_of(latest: &Version, submission: &Submission) -> Submission {
    let source = latest.source();
    Submission {
        schema: source.text.clone(),
        schema_type: Some(source.kind.name().to_owned()),
        references: source.references.clone(),
        ..submission.clone()
    }
}

fn check_mode(subject: &Subject, mode: Mode, id: Option<i32>) -> Result<(), Refusal> {
    let reason = match (mode.imports(), id) {
        (true, None) => "a schema needs an `id`",
        (false, Some(_)) => "a schema cannot choose its `id`: that takes the mode IMPORT",
        _ => return Ok(()),
    };
    Err(Code::NotPermitted
        .because(format!("{subject} is in the mode {}, where {reason}", config::name(mode))))
}

fn number(asked: i32, next: Option<i32>, mode: Mode) -> Result<i32, Refusal> {
    match next {
        _ if asked > 0 && mode.imports() => Ok(asked),
        Some(next) if asked <= 0 || asked == next => Ok(next),
        Some(next) => Err(Code::InvalidSchema.because(format!("the next version is {next}, not {asked}"))),
        None => Err(Code::InvalidVersion.because("the subject has had its last version")),
    }
}
