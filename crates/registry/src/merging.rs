//! Carries the state of one registry into another, with its ids.

use std::collections::BTreeSet;

use crate::definition::Version;
use crate::record::{Change, Record};
use crate::state::{Registry, is_same_text};
use crate::subject::{DEFAULT_CONTEXT, Subject};

/// How a registry relates to one that it is to take over from. Ids are written as `7`, or as `:.context:7`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Merge {
    /// Ids under which it has other schemas.
    pub conflicting: Vec<String>,
    /// Ids that it does not know.
    pub unknown: Vec<String>,
    /// They replace nothing, and no id of the other registry is given out after them. They have no schemas if the two disagree on an id
    /// or a version, since references could then lead to the wrong ones. A merge after some of them yields the rest.
    pub records: Vec<Record>,
}

impl Registry {
    /// Records that build this state.
    pub fn records(&self) -> Vec<Record> {
        Self::default().merge(self).records
    }

    pub fn merge(&self, other: &Self) -> Merge {
        let mut versions: Vec<&Version> = other.versions_under(&Subject::default()).collect();
        versions.sort_by_key(|version| version.id);
        let (mut conflicting, mut unknown) = (BTreeSet::new(), BTreeSet::new());
        let (mut new, mut is_version_taken) = (Vec::new(), false);
        for version in versions {
            let (context, id) = (version.subject().context(), version.id);
            let ours = self.with_id(context, id).next();
            if ours.is_none() {
                unknown.insert((context, id));
            } else if ours.is_some_and(|ours| !is_same_schema(ours, version)) {
                conflicting.insert((context, id));
            }
            // What is absent below the highest id was deleted here, and stays so.
            let highest = self.highest_id(context);
            let is_new = highest == 0 || id > highest || (id == highest && ours.is_some());
            match self.at(&version.place) {
                Some(there) => is_version_taken |= there.id != id,
                None => new.extend(is_new.then_some(version)),
            }
        }
        let mut changes = Vec::new();
        if conflicting.is_empty() && !is_version_taken {
            changes = self.settings_for(other, &new);
            changes.extend(new.into_iter().cloned().map(Change::Schema));
        }
        let higher = other.contexts.iter().filter(|(name, it)| it.highest_id > self.highest_id(name));
        changes.extend(higher.map(|(name, it)| Change::HighestId(Subject::of_context(name), it.highest_id)));
        let text = |(context, id): (&str, i32)| match context {
            DEFAULT_CONTEXT => id.to_string(),
            _ => format!(":{context}:{id}"),
        };
        Merge {
            conflicting: conflicting.into_iter().map(text).collect(),
            unknown: unknown.into_iter().map(text).collect(),
            records: changes.iter().map(Change::encode).collect(),
        }
    }

    /// A registry that is in use takes only the settings of subjects that are new to it.
    fn settings_for(&self, other: &Self, new: &[&Version]) -> Vec<Change> {
        let is_unused = self.subjects().next().is_none();
        let subjects: BTreeSet<&Subject> = new.iter().map(|version| version.subject()).collect();
        let takes = |it: &Subject| is_unused || (subjects.contains(it) && !self.has_subject(it, true));
        let contexts =
            other.contexts.iter().filter(|(name, it)| it.is_recorded && !self.contexts.contains_key(*name));
        let configs = other.configs.iter().filter(|(it, _)| takes(it) && !self.configs.contains_key(*it));
        let modes = other.modes.iter().filter(|(it, _)| takes(it) && !self.modes.contains_key(*it));
        (contexts.map(|(name, _)| Change::Context(Subject::of_context(name))))
            .chain(configs.map(|(it, config)| Change::Config(it.clone(), Box::new(config.clone()))))
            .chain(modes.map(|(it, mode)| Change::Mode(it.clone(), *mode)))
            .collect()
    }
}

fn is_same_schema(one: &Version, other: &Version) -> bool {
    let (one, other) = (one.source(), other.source());
    one.kind == other.kind
        && one.references == other.references
        && one.rule_set == other.rule_set
        && is_same_text(&one.text, &other.text)
}
