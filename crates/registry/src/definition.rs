//! What an id stands for, and the versions that have it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use ottla_schema::SchemaType;
use ottla_schema::wire::Guid;
use serde::{Deserialize, Serialize, Serializer};

use crate::lenient;
use crate::rules::RuleSet;
use crate::subject::{Place, Subject};

/// In place of a version's number.
pub(crate) const LATEST: i32 = -1;

#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) place: Place,
    pub(crate) id: i32,
    /// Softly: its id still resolves.
    pub(crate) is_deleted: bool,
    pub(crate) definition: Arc<Definition>,
}

impl Version {
    pub(crate) fn subject(&self) -> &Subject {
        &self.place.subject
    }

    pub(crate) fn source(&self) -> &Source {
        &self.definition.source
    }

    pub(crate) fn bytes(&self) -> usize {
        let source = self.source();
        let references = source.references.iter().map(|it| it.name.len() + it.subject.len());
        self.subject().as_str().len()
            + source.text.len()
            + references.sum::<usize>()
            + source.metadata.as_ref().map_or(0, Metadata::bytes)
            + source.rule_set.as_ref().map_or(0, RuleSet::bytes)
    }

    pub(crate) fn targets(&self) -> impl Iterator<Item = Place> {
        self.source().references.iter().map(|reference| reference.target(self.subject()))
    }
}

#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) source: Source,
    pub(crate) guid: Guid,
    /// If it has a rule set: the GUID without that, which records written with Ottla 0.1.0 carry.
    pub(crate) former_guid: Option<Guid>,
    /// Found at the first comparison, so that a lookup does not parse a subject's versions again.
    pub(crate) fingerprints: OnceLock<Fingerprints>,
}

impl Definition {
    pub(crate) fn new(source: Source) -> Self {
        let former_guid = source.rule_set.as_ref().map(|_| source.guid_with(None));
        Self { guid: source.guid(), former_guid, source, fingerprints: OnceLock::new() }
    }
}

/// Hashes that are the same for other spellings of a schema.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fingerprints {
    /// For those that make no new version.
    pub(crate) equivalent: Guid,
    /// For those that `normalize` makes one.
    pub(crate) normalized: Guid,
}

/// It is spelled the same in records and answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Source {
    #[serde(rename = "schemaType", serialize_with = "kind_name")]
    pub(crate) kind: SchemaType,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule_set: Option<RuleSet>,
    #[serde(rename = "schema")]
    pub(crate) text: String,
}

impl Source {
    pub(crate) fn guid(&self) -> Guid {
        self.guid_with(self.rule_set.as_ref())
    }

    fn guid_with(&self, rule_set: Option<&RuleSet>) -> Guid {
        let references = self.references.iter().map(|it| (it.name.as_str(), it.subject.as_str(), it.version));
        let metadata = self.metadata.as_ref().map(|metadata| metadata.texts().collect::<String>());
        Guid::of(&self.text, references, metadata.into_iter().chain(rule_set.map(RuleSet::hashed)))
    }

    pub(crate) fn property(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(key).map(String::as_str)
    }
}

fn kind_name<S: Serializer>(kind: &SchemaType, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(kind.name())
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reference {
    #[serde(deserialize_with = "lenient::scalar")]
    pub(crate) name: String,
    #[serde(deserialize_with = "lenient::scalar")]
    pub(crate) subject: String,
    #[serde(deserialize_with = "lenient::scalar")]
    pub(crate) version: i32,
}

impl Reference {
    pub(crate) fn target(&self, referrer: &Subject) -> Place {
        Place { subject: Subject::within(referrer.context(), &self.subject), version: self.version }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "lenient::or_default")]
    pub(crate) tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "lenient::texts")]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", deserialize_with = "lenient::or_default")]
    pub(crate) sensitive: BTreeSet<String>,
}

impl Metadata {
    /// The property that has the version's number. With it, an old schema can become the latest version again.
    pub(crate) const VERSION: &str = "confluent:version";

    /// What `later` says holds.
    pub(crate) fn merge(mut self, later: Self) -> Self {
        self.tags.extend(later.tags);
        self.properties.extend(later.properties);
        self.sensitive.extend(later.sensitive);
        self
    }

    /// Each text counts with what it takes to hold one.
    pub(crate) fn bytes(&self) -> usize {
        self.texts().map(|text| text.len() + size_of::<String>()).sum()
    }

    /// In the order in which the GUID takes them.
    fn texts(&self) -> impl Iterator<Item = &str> {
        let tags = self.tags.iter().flat_map(|(path, tags)| std::iter::once(path).chain(tags));
        let properties = self.properties.iter().flat_map(|(key, value)| [key, value]);
        tags.chain(properties).chain(&self.sensitive).map(String::as_str)
    }
}
