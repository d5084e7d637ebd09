//! Subjects and their versions. Lists show only what is readable.

use std::collections::{BTreeMap, BTreeSet};

use super::view::View;
use super::{Answering, Read, no_subject, no_version};
use crate::definition::Version;
use crate::limits::{LIST_BYTES_MAX, Limit};
use crate::response::{Code, Refusal, Response};
use crate::rules::RuleSet;
use crate::subject::{DEFAULT_CONTEXT, Place, Subject, WILDCARD};

impl<'a> Answering<'a> {
    pub(super) fn contexts(&self) -> Response {
        let sees_all = self.may_read(&Subject::default());
        let others = self.registry.contexts.iter().filter(|(name, context)| {
            let mut subjects = self.registry.subjects_from(&Subject::of_context(name));
            *name != DEFAULT_CONTEXT
                && (sees_all && context.is_recorded || subjects.any(|it| self.may_read(it)))
        });
        let prefix = self.query.get("contextPrefix").unwrap_or("");
        let names = [DEFAULT_CONTEXT].into_iter().chain(others.map(|(name, _)| name.as_str()));
        Response::of(&self.query.page(names.filter(|name| name.starts_with(prefix))))
    }

    pub(super) fn subjects(&self, prefix: &Subject) -> Response {
        let (with_deleted, only_deleted) = (self.query.flag("deleted"), self.query.flag("deletedOnly"));
        let subjects = self.readable_subjects(prefix).filter(|subject| {
            if self.registry.has_subject(subject, false) {
                !only_deleted
            } else {
                only_deleted || with_deleted
            }
        });
        Response::of(&self.query.page(subjects))
    }

    pub(super) fn schemas(&self, prefix: &Subject) -> Read {
        let (with_deleted, only_latest) = (self.query.flag("deleted"), self.query.flag("latestOnly"));
        let aliases = if self.query.flag("aliases") { self.aliases(prefix) } else { BTreeMap::new() };
        let subjects: BTreeSet<_> = self.readable_subjects(prefix).chain(aliases.keys()).collect();
        let versions = subjects.into_iter().flat_map(|subject| {
            let versions = self.registry.versions(subject).filter(|it| with_deleted || !it.is_deleted);
            if only_latest { versions.rev().take(1).collect() } else { versions.collect::<Vec<_>>() }
        });
        let rule_type = self.query.get("ruleType").filter(|it| !it.is_empty());
        let versions = self.query.page(versions.filter(|version| {
            let mut types = version.source().rule_set.iter().flat_map(RuleSet::executors);
            rule_type.is_none_or(|wanted| types.any(|it| it == wanted))
        }));
        if versions.iter().map(|version| version.bytes()).sum::<usize>() > LIST_BYTES_MAX {
            let message =
                format!("the list has more than {LIST_BYTES_MAX} bytes; page it with `offset` and `limit`");
            return Err(Refusal::beyond(Limit::Bytes, message));
        }
        let views =
            versions.into_iter().map(|it| View { aliases: aliases.get(it.subject()), ..View::of(it) });
        Ok(Response::of(&views.collect::<Vec<_>>()))
    }

    pub(super) fn versions(&self, subject: &Subject) -> Read {
        let [with_deleted, only_deleted, as_negative] =
            ["deleted", "deletedOnly", "deletedAsNegative"].map(|name| self.query.flag(name));
        if !self.registry.has_subject(subject, with_deleted || only_deleted) {
            return Err(no_subject(subject));
        }
        let numbers = self.registry.versions(subject).filter_map(|version| {
            let number = version.place.version;
            match version.is_deleted {
                true if as_negative => Some(-number),
                true => (with_deleted || only_deleted).then_some(number),
                false => (as_negative || !only_deleted).then_some(number),
            }
        });
        Ok(Response::of(&self.query.page(numbers)))
    }

    pub(super) fn version(&self, place: &Place) -> Read {
        Ok(Response::of(&self.view(self.by_place(place, self.query.flag("deleted"))?)?))
    }

    pub(super) fn version_text(&self, place: &Place) -> Read {
        Ok(self.view(self.by_place(place, self.query.flag("deleted"))?)?.into_text())
    }

    pub(super) fn referenced_by(&self, place: &Place) -> Read {
        let with_deleted = self.query.flag("deleted");
        let referrers = self.registry.referrers(&self.by_place(place, true)?.place);
        let shown = referrers.filter(|it| (with_deleted || !it.is_deleted) && self.may_read(it.subject()));
        let ids: BTreeSet<_> = shown.map(|version| (version.subject().context(), version.id)).collect();
        Ok(Response::of(&self.query.page(ids.into_iter().map(|(_, id)| id))))
    }

    /// The latest version that has all the properties in the query.
    pub(super) fn by_metadata(&self, subject: &Subject) -> Read {
        let with_deleted = self.query.flag("deleted");
        let wanted: BTreeMap<_, _> = self.query.all("key").zip(self.query.all("value")).collect();
        let found = self.registry.versions(subject).rev().find(|version| {
            let source = version.source();
            (with_deleted || !version.is_deleted)
                && source.metadata.is_some()
                && wanted.iter().all(|(key, value)| source.property(key) == Some(value))
        });
        let no_schema = || Code::NoSchema.because(format!("no version of {subject} has this metadata"));
        Ok(Response::of(&self.view(found.ok_or_else(|| self.missing(subject, with_deleted, no_schema()))?)?))
    }

    fn by_place(&self, place: &Place, with_deleted: bool) -> Result<&'a Version, Refusal> {
        let mut namesakes = self.registry.namesakes(&place.subject);
        let found =
            namesakes.find_map(|it| self.registry.version(&Place::new(&it, place.version), with_deleted));
        found.ok_or_else(|| self.missing(&place.subject, with_deleted, no_version(place)))
    }

    fn readable_subjects<'b>(&'b self, prefix: &'b Subject) -> impl Iterator<Item = &'b Subject> {
        self.registry.subjects().filter(move |subject| begins_with(subject, prefix) && self.may_read(subject))
    }

    /// The aliases that begin with `prefix`, by their targets.
    fn aliases(&self, prefix: &Subject) -> BTreeMap<Subject, Vec<Subject>> {
        let mut aliases = BTreeMap::<_, Vec<_>>::new();
        for alias in self.registry.configs.keys().filter(|alias| begins_with(alias, prefix)) {
            let target = self.registry.follow_alias(alias);
            if target != *alias && self.may_read(alias) && self.may_read(&target) {
                aliases.entry(target).or_default().push(alias.clone());
            }
        }
        aliases
    }
}

fn begins_with(subject: &Subject, prefix: &Subject) -> bool {
    match prefix.as_str().strip_prefix(WILDCARD) {
        Some(name) => subject.name().starts_with(name),
        None => subject.context() == prefix.context() && subject.name().starts_with(prefix.name()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::definition::{Definition, Source};
    use crate::record::Change;
    use crate::{AllRights, Call, Operation, Registry};

    #[test]
    fn a_list_that_is_too_large_can_be_paged() {
        let mut registry = Registry::default();
        let definition = Arc::new(Definition::new(Source {
            text: "x".repeat(LIST_BYTES_MAX / 1000),
            ..Source::default()
        }));
        for number in 1..=1001 {
            let (place, definition) = (Place::new(&Subject::parse("a"), number), Arc::clone(&definition));
            registry.change(Change::Schema(Version { place, id: 1, is_deleted: false, definition })).unwrap();
        }
        let call = Call { rights: &AllRights, cluster_id: "", read_only: None };
        let get = |target| registry.answer(&Operation::parse("GET", target, None, b"").unwrap(), &call);
        assert_eq!(get("/schemas").limit, Some(Limit::Bytes));
        assert_eq!(get("/schemas?offset=1000").response.status, 200);
    }
}
