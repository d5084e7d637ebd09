//! The state that the records build. It knows nothing of requests or rights, and parses no schema.

use std::sync::Arc;

use ottla_schema::wire::Guid;
use rpds::RedBlackTreeMapSync;
use serde_json::Value;

use crate::cache::Cache;
use crate::config::{Config, Mode};
use crate::definition::{LATEST, Version};
use crate::index::Index;
use crate::limits::{Limits, Size};
use crate::record::{self, Change, Key, Record, Unreadable};
use crate::spellings::Spellings;
use crate::subject::{DEFAULT_CONTEXT, GLOBAL_CONTEXT, Place, Subject};

/// A clone is a snapshot, and costs next to nothing.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    pub(crate) limits: Limits,
    /// None is without versions.
    subjects: RedBlackTreeMapSync<Subject, RedBlackTreeMapSync<i32, Version>>,
    /// By name. One that has given an id stays, so that it never gives it again.
    pub(crate) contexts: RedBlackTreeMapSync<String, Context>,
    pub(crate) configs: RedBlackTreeMapSync<Subject, Config>,
    pub(crate) modes: RedBlackTreeMapSync<Subject, Mode>,
    guids: Index<Guid>,
    former_guids: Index<Guid>,
    referrers: Index<Place>,
    pub(crate) spellings: Spellings,
    pub(crate) cache: Arc<Cache>,
    schemas: usize,
    bytes: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Context {
    pub(crate) ids: Index<i32>,
    pub(crate) highest_id: i32,
    /// The last [`Change::HighestId`].
    pub(crate) marked_id: i32,
    /// It has a [`Change::Context`].
    pub(crate) is_recorded: bool,
}

impl Registry {
    pub fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Takes the next record of the topic. After an error the record is skipped, and the next one may follow.
    pub fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(), Unreadable> {
        let spelling = key.ok_or(Unreadable::Key)?;
        let change = Change::decode(offset, spelling, value).inspect_err(|_| {
            // Whoever wrote it may have given its id to a producer.
            if let Some((subject, id)) = record::claimed_id(spelling, value) {
                self.take_id(&subject, id);
            }
        })?;
        let (key, is_removal) = (change.key(), matches!(change, Change::Remove(_)));
        self.change(change)?;
        if is_removal {
            self.spellings.removed(&key, spelling);
        } else {
            self.spellings.written(&key, spelling);
        }
        Ok(())
    }

    pub fn size(&self) -> Size {
        Size { schemas: self.schemas, subjects: self.subjects.size(), bytes: self.bytes }
    }

    /// The highest id that each context has given, by its name.
    pub fn highest_ids(&self) -> impl Iterator<Item = (&str, i32)> {
        self.contexts.iter().map(|(name, context)| (name.as_str(), context.highest_id))
    }

    /// The record after which a context gives only ids above `id`; `None` if it does so already.
    pub fn reserve_ids(&self, context: &str, id: i32) -> Option<Record> {
        let context = Subject::of_context(context);
        (id > self.highest_id(context.context())).then(|| Change::HighestId(context, id).encode())
    }

    /// The records after which each context, the default one included, leaves out its next `count` ids.
    pub fn skip_ids(&self, count: i32) -> Vec<Record> {
        let others = self.highest_ids().filter(|(context, _)| *context != DEFAULT_CONTEXT);
        let all = others.chain([(DEFAULT_CONTEXT, self.highest_id(DEFAULT_CONTEXT))]);
        all.filter_map(|(context, id)| self.reserve_ids(context, id.checked_add(count)?)).collect()
    }

    pub(crate) fn change(&mut self, change: Change) -> Result<(), Unreadable> {
        match change {
            Change::Schema(version) => self.put_version(version)?,
            Change::Config(subject, config) => {
                self.remove_config(&subject);
                self.bytes += config.bytes();
                self.configs.insert_mut(subject, *config);
            }
            Change::Mode(subject, mode) => self.modes.insert_mut(subject, mode),
            Change::Context(context) => self.context_mut(&context).is_recorded = true,
            Change::DeleteSubject(subject, last) => {
                if let Some(versions) = self.subjects.get_mut(&subject) {
                    let live = versions.range(..=last).filter(|(_, version)| !version.is_deleted);
                    for version in live.map(|(_, version)| version.clone()).collect::<Vec<_>>() {
                        versions.insert_mut(version.place.version, Version { is_deleted: true, ..version });
                    }
                }
            }
            Change::ClearSubject(scope) => {
                let deleted = self.versions_under(&scope).filter(|version| version.is_deleted);
                for place in deleted.map(|version| version.place.clone()).collect::<Vec<_>>() {
                    self.remove_version(&place);
                    self.spellings.cleared(Key::Schema(place));
                }
            }
            Change::HighestId(context, id) => self.take_id(&context, id).marked_id = id,
            Change::Remove(Key::Schema(place)) => self.remove_version(&place),
            Change::Remove(Key::Config(subject)) => self.remove_config(&subject),
            Change::Remove(Key::Mode(subject)) => drop(self.modes.remove_mut(&subject)),
            Change::Remove(Key::Context(context)) => self.context_mut(&context).is_recorded = false,
            Change::Remove(Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop(_)) => {}
        }
        Ok(())
    }

    fn put_version(&mut self, mut version: Version) -> Result<(), Unreadable> {
        let first = self.with_id(version.subject().context(), version.id).next();
        match first.map(|first| &first.definition) {
            Some(first) if first.source == *version.source() => version.definition = Arc::clone(first),
            Some(first) if !is_same_text(&first.source.text, &version.source().text) => {
                return Err(Unreadable::IdTaken(version.id));
            }
            _ => {}
        }
        let place = version.place.clone();
        self.remove_version(&place);
        self.take_id(&place.subject, version.id).ids.insert(version.id, &place);
        self.guids.insert(version.definition.guid, &place);
        if let Some(guid) = version.definition.former_guid {
            self.former_guids.insert(guid, &place);
        }
        version.targets().for_each(|target| self.referrers.insert(target, &place));
        self.schemas += 1;
        self.bytes += version.bytes();
        match self.subjects.get_mut(&place.subject) {
            Some(versions) => versions.insert_mut(place.version, version),
            None => self.subjects.insert_mut(place.subject, [(place.version, version)].into_iter().collect()),
        }
        Ok(())
    }

    fn remove_version(&mut self, place: &Place) {
        // What was parsed with this version, or failed for want of it, is out of date. Older snapshots keep their cache.
        if self.referrers.contains(place) || self.referrers.contains(&Place::new(&place.subject, LATEST)) {
            self.cache = Arc::default();
        }
        let Some(version) = self.at(place).cloned() else { return };
        let versions = self.subjects.get_mut(&place.subject);
        if versions.is_some_and(|versions| versions.remove_mut(&place.version) && versions.is_empty()) {
            self.subjects.remove_mut(&place.subject);
        }
        self.context_mut(&place.subject).ids.remove(&version.id, place);
        self.guids.remove(&version.definition.guid, place);
        if let Some(guid) = &version.definition.former_guid {
            self.former_guids.remove(guid, place);
        }
        version.targets().for_each(|target| self.referrers.remove(&target, place));
        self.schemas -= 1;
        self.bytes -= version.bytes();
    }

    fn remove_config(&mut self, subject: &Subject) {
        self.bytes -= self.configs.get(subject).map_or(0, Config::bytes);
        self.configs.remove_mut(subject);
    }

    fn take_id(&mut self, subject: &Subject, id: i32) -> &mut Context {
        let context = self.context_mut(subject);
        context.highest_id = context.highest_id.max(id);
        context
    }

    fn context_mut(&mut self, subject: &Subject) -> &mut Context {
        if !self.contexts.contains_key(subject.context()) {
            self.contexts.insert_mut(subject.context().to_owned(), Context::default());
        }
        self.contexts.get_mut(subject.context()).expect("it was just inserted")
    }
}

/// Karapace has stored one schema with its keys in several orders.
pub(crate) fn is_same_text(one: &str, other: &str) -> bool {
    let value = |text| serde_json::from_str::<Value>(text).ok();
    one == other || value(one).is_some_and(|one| Some(one) == value(other))
}

/// Soft-deleted versions are included unless the name says otherwise, and versions ascend.
impl Registry {
    pub(crate) fn at(&self, place: &Place) -> Option<&Version> {
        self.subjects.get(&place.subject)?.get(&place.version)
    }

    /// [`LATEST`] is always a live one.
    pub(crate) fn version(&self, place: &Place, with_deleted: bool) -> Option<&Version> {
        match place.version {
            LATEST => self.live_versions(&place.subject).next_back(),
            _ => self.at(place).filter(|version| with_deleted || !version.is_deleted),
        }
    }

    pub(crate) fn versions<'a>(
        &'a self,
        subject: &Subject,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.subjects.get(subject).into_iter().flat_map(|versions| versions.values())
    }

    pub(crate) fn live_versions<'a>(
        &'a self,
        subject: &Subject,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.versions(subject).filter(|version| !version.is_deleted)
    }

    pub(crate) fn has_subject(&self, subject: &Subject, with_deleted: bool) -> bool {
        self.versions(subject).rev().any(|version| with_deleted || !version.is_deleted)
    }

    /// Those in the context of `prefix` whose names begin with its name.
    pub(crate) fn subjects_from<'a>(
        &'a self,
        prefix: &Subject,
    ) -> impl Iterator<Item = &'a Subject> + use<'a> {
        let (text, context) = (prefix.clone(), prefix.clone());
        let subjects = self.subjects.range(prefix.clone()..).map(|(subject, _)| subject);
        subjects
            .take_while(move |subject| subject.as_str().starts_with(text.as_str()))
            .filter(move |subject| subject.context() == context.context())
    }

    pub(crate) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.subjects.keys()
    }

    /// What an import into `scope` concerns. For the default context, that is all contexts.
    pub(crate) fn versions_under<'a>(
        &'a self,
        scope: &Subject,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let subjects: Vec<_> = match (scope.is_context(), scope.context()) {
            (true, DEFAULT_CONTEXT | GLOBAL_CONTEXT) => self.subjects().cloned().collect(),
            (true, _) => self.subjects_from(scope).cloned().collect(),
            (false, _) => vec![scope.clone()],
        };
        subjects.into_iter().flat_map(|subject| self.versions(&subject))
    }

    pub(crate) fn with_id<'a>(
        &'a self,
        context: &str,
        id: i32,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.all_at(self.contexts.get(context).map(|context| context.ids.get(&id)).into_iter().flatten())
    }

    pub(crate) fn with_id_in<'a>(
        &'a self,
        subject: &Subject,
        id: i32,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let places = self.contexts.get(subject.context()).map(|context| context.ids.get_in(&id, subject));
        self.all_at(places.into_iter().flatten())
    }

    pub(crate) fn with_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        self.all_at(self.guids.get(&guid))
    }

    pub(crate) fn with_former_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        self.all_at(self.former_guids.get(&guid))
    }

    /// What a record means by a GUID, the likeliest first: a present GUID goes before a former one, then the default context before others.
    pub(crate) fn meant_by(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        [&self.guids, &self.former_guids].into_iter().flat_map(move |index| {
            let of_default = index.get(&guid).filter(|place| place.subject.context() == DEFAULT_CONTEXT);
            self.all_at(of_default.chain(index.get(&guid)))
        })
    }

    /// By their present or their former GUID.
    pub(crate) fn with_guid_in<'a>(
        &'a self,
        subject: &Subject,
        guid: Guid,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.all_at(self.guids.get_in(&guid, subject).chain(self.former_guids.get_in(&guid, subject)))
    }

    pub(crate) fn referrers<'a>(&'a self, place: &Place) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.all_at(self.referrers.get(place))
    }

    pub(crate) fn all_at<'a, I: Iterator<Item = &'a Place>>(
        &'a self,
        places: I,
    ) -> impl Iterator<Item = &'a Version> + use<'a, I> {
        places.filter_map(|place| self.at(place))
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |context| context.highest_id)
    }

    /// `subject`, and if that is in the default context, the subjects of its name in the others.
    pub(crate) fn namesakes<'a>(&'a self, subject: &'a Subject) -> impl Iterator<Item = Subject> {
        let contexts = self.contexts.keys().take_while(|_| subject.has_namesakes());
        let others = contexts.filter(|context| *context != DEFAULT_CONTEXT);
        std::iter::once(subject.clone()).chain(others.map(|context| Subject::within(context, subject.name())))
    }

    /// An alias of an alias is not followed.
    pub(crate) fn follow_alias(&self, subject: &Subject) -> Subject {
        match self.configs.get(subject).and_then(|config| config.alias.as_deref()) {
            Some(alias) if !alias.is_empty() && !subject.is_context() => {
                Subject::within(subject.context(), alias)
            }
            _ => subject.clone(),
        }
    }

    /// The nearest config holds as a whole: what it leaves open has its default, and is not inherited.
    pub(crate) fn config_in_force(&self, subject: &Subject) -> Config {
        in_force(&self.configs, subject)
    }

    pub(crate) fn mode_in_force(&self, subject: &Subject) -> Mode {
        in_force(&self.modes, subject)
    }
}

fn in_force<T: Clone + Default>(settings: &RedBlackTreeMapSync<Subject, T>, subject: &Subject) -> T {
    let of_context = |context| settings.get(&Subject::of_context(context));
    let nearest = settings.get(subject).or_else(|| of_context(subject.context()));
    nearest.or_else(|| of_context(GLOBAL_CONTEXT)).cloned().unwrap_or_default()
}
