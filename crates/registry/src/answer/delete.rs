//! Deleting versions, subjects and contexts: softly first, then for good.

use super::{Answering, Written, no_subject, no_version};
use crate::definition::Version;
use crate::record::{Change, Key};
use crate::response::{Code, Refusal, Response};
use crate::rights::Access;
use crate::subject::{Place, Subject};

impl Answering<'_> {
    pub(super) fn delete_version(&self, asked: &Place) -> Written {
        let (subject, is_permanent) = (&asked.subject, self.query.flag("permanent"));
        let version = self.registry.version(asked, true);
        let version = version.ok_or_else(|| self.missing(subject, true, no_version(asked)))?;
        let place = &version.place;
        if version.is_deleted && !is_permanent {
            let message = format!("{place} is soft-deleted already; `permanent=true` deletes it for good");
            return Err(Code::VersionSoftDeleted.because(message));
        }
        self.require_writable(subject)?;
        self.require_unreferenced(place, |referrer| is_permanent || !referrer.is_deleted)?;
        let mut changes = Vec::new();
        if !is_permanent {
            changes.push(Change::Schema(Version { is_deleted: true, ..version.clone() }));
        } else if version.is_deleted {
            changes.push(Change::Remove(Key::Schema(place.clone())));
            if self.registry.versions(subject).nth(1).is_none() {
                changes.extend(self.remains(subject));
            }
        } else {
            return Err(Code::VersionNotSoftDeleted.because(format!("{place} must be soft-deleted first")));
        }
        Ok((Response::of(&place.version), changes))
    }

    pub(super) fn delete_subject(&self, subject: &Subject) -> Written {
        let is_permanent = self.query.flag("permanent");
        let highest = self.registry.versions(subject).next_back().ok_or_else(|| no_subject(subject))?;
        let versions: Vec<_> =
            self.registry.versions(subject).filter(|it| is_permanent || !it.is_deleted).collect();
        if versions.is_empty() {
            let message = format!("{subject} is soft-deleted already; `permanent=true` deletes it for good");
            return Err(Code::SubjectSoftDeleted.because(message));
        }
        self.require_writable(subject)?;
        for version in &versions {
            self.require_unreferenced(&version.place, |referrer| {
                referrer.subject() != subject && (is_permanent || !referrer.is_deleted)
            })?;
            if is_permanent && !version.is_deleted {
                return Err(
                    Code::SubjectNotSoftDeleted.because(format!("{subject} must be soft-deleted first"))
                );
            }
        }
        let changes = if is_permanent {
            let removals =
                versions.iter().rev().map(|version| Change::Remove(Key::Schema(version.place.clone())));
            removals.chain(self.remains(subject)).collect()
        } else {
            // Up to the highest, live or not: compaction drops the earlier record that may have deleted that one.
            vec![Change::DeleteSubject(subject.clone(), highest.place.version)]
        };
        Ok((Response::of(&versions.iter().map(|version| version.place.version).collect::<Vec<_>>()), changes))
    }

    pub(super) fn delete_context(&self, context: &Subject) -> Written {
        self.require(Access::Delete, context)?;
        if self.registry.subjects_from(context).next().is_some() {
            let message = format!("{context} still has subjects, which must be deleted permanently first");
            return Err(Code::ContextNotEmpty.because(message));
        }
        let is_recorded = self.registry.contexts.get(context.context()).is_some_and(|it| it.is_recorded);
        let removal = is_recorded.then(|| Change::Remove(Key::Context(context.clone())));
        Ok((Response { status: 204, body: String::new() }, removal.into_iter().collect()))
    }

    pub(super) fn require_unreferenced(
        &self,
        place: &Place,
        counts: impl Fn(&Version) -> bool,
    ) -> Result<(), Refusal> {
        let referrer = match self.registry.referrers(place).find(|referrer| counts(referrer)) {
            None => return Ok(()),
            Some(referrer) if !self.may_read(referrer.subject()) => {
                "a schema that you may not read".to_owned()
            }
            Some(referrer) if referrer.is_deleted => format!("the soft-deleted {}", referrer.place),
            Some(referrer) => referrer.place.to_string(),
        };
        Err(Code::Referenced.because(format!("{place} must stay, because {referrer} refers to it")))
    }

    /// What goes with the last version of a subject.
    fn remains(&self, subject: &Subject) -> impl Iterator<Item = Change> {
        let keys = [
            self.registry.modes.contains_key(subject).then(|| Key::Mode(subject.clone())),
            self.registry.configs.contains_key(subject).then(|| Key::Config(subject.clone())),
            Some(Key::DeleteSubject(subject.clone())),
        ];
        keys.into_iter().flatten().map(Change::Remove)
    }
}
