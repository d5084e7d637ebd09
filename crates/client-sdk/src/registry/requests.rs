//! The requests of Confluent's REST API. Where Karapace, Redpanda or Apicurio lack one, others stand in.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use ottla_schema::wire::Guid;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use super::way::{Way, Ways};
use super::{RegistryError, Remote, SchemaId, SchemaType, references};
use crate::Client;

pub const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const REQUESTS_AT_ONCE: usize = 8;

type Result<T> = std::result::Result<T, RegistryError>;

/// A schema as it is registered.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Source {
    #[serde(rename = "schemaType", default, deserialize_with = "schema_type")]
    pub kind: SchemaType,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(default, deserialize_with = "or_default")]
    pub references: Vec<Reference>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    /// -1 registers a reference to the latest one.
    pub version: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Version {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub guid: Option<String>,
    #[serde(rename = "ruleSet", default)]
    pub rule_set: Value,
    #[serde(flatten)]
    pub source: Source,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compatibility {
    pub level: String,
    /// The subject has no level of its own.
    pub is_inherited: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registered {
    pub id: i32,
    pub version: i32,
    /// The subject did not have this schema before.
    pub is_new: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is nothing to compare with.
    NewSubject,
    Compatible,
    Incompatible(Vec<String>),
}

#[derive(Clone)]
pub struct Registry(Ways);

impl Registry {
    /// Without `remote` it is the cluster's own, which the client's user asks.
    pub fn new(client: &Client, remote: Option<&Remote>) -> Registry {
        remote.map_or_else(|| Registry(Ways::once(Way::Cluster(client.clone()))), Registry::remote)
    }

    pub fn remote(remote: &Remote) -> Registry {
        Registry(Ways::once(Way::Http(remote.clone().into())))
    }

    /// Asks these servers of one registry in turn, and repeats a request that may succeed later. There has to be at least one.
    pub(crate) fn retrying(remotes: impl Iterator<Item = Remote>) -> Registry {
        Registry(Ways::retrying(remotes.map(|remote| Way::Http(remote.into())).collect()))
    }

    /// Fails if there is no registry, or it does not accept the login.
    pub async fn reach(&self) -> Result<()> {
        match self.get::<IgnoredAny>("/schemas/types").await {
            Err(error) if error.is_not_found() => self.get::<IgnoredAny>("/subjects?limit=1").await.map(drop),
            Err(error) if !error.is_general() => Ok(()),
            reached => reached.map(drop),
        }
    }

    /// Whether the registry answers this path with a list that is not empty.
    pub async fn lists_any(&self, path: &str) -> bool {
        self.get::<Vec<IgnoredAny>>(path).await.is_ok_and(|list| !list.is_empty())
    }

    /// Sorted, of all contexts.
    pub async fn subjects(&self, deleted: bool) -> Result<Vec<String>> {
        self.get(&format!("/subjects?deleted={deleted}")).await.map(sorted)
    }

    /// The newest live version of each subject, sorted by subject.
    pub async fn latest_versions(&self) -> Result<Vec<Version>> {
        let subjects = self.subjects(false).await?;
        // Some registries lack this list, and others cut it short.
        let listed = self.get::<Vec<Version>>("/schemas?latestOnly=true&subjectPrefix=%3A*%3A").await;
        let mut listed = listed.unwrap_or_default();
        listed.sort_by_key(|version| version.version);
        let mut listed: BTreeMap<_, _> = listed.into_iter().map(|it| (it.subject.clone(), it)).collect();
        let wanted: Vec<_> = subjects.into_iter().map(|subject| (listed.remove(&subject), subject)).collect();
        let lookups = stream::iter(wanted).map(|(listed, subject)| async move {
            match listed {
                Some(version) => Ok(Some(version)),
                None => found(self.version(&subject, None, false).await),
            }
        });
        let (mut lookups, mut versions) = (lookups.buffered(REQUESTS_AT_ONCE), Vec::new());
        while let Some(version) = lookups.next().await {
            versions.extend(version?);
        }
        Ok(versions)
    }

    /// Ascending.
    pub async fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<i32>> {
        self.get(&format!("/subjects/{}/versions?deleted={deleted}", segment(subject)?)).await.map(sorted)
    }

    /// The latest one without `version`.
    pub async fn version(&self, subject: &str, version: Option<i32>, deleted: bool) -> Result<Version> {
        let version = version.map_or("latest".to_owned(), |number| number.to_string());
        self.get(&format!("/subjects/{}/versions/{version}?deleted={deleted}", segment(subject)?)).await
    }

    /// `subject` tells in which context a number is meant.
    pub async fn source(&self, id: SchemaId, subject: Option<&str>) -> Result<Source> {
        let path = match id {
            SchemaId::Id(id) => format!("/schemas/ids/{id}"),
            SchemaId::Guid(guid) => return self.get(&format!("/schemas/guids/{guid}")).await,
        };
        let Some(subject) = subject else { return self.get(&path).await };
        match self.get(&format!("{path}?subject={}", segment(subject)?)).await {
            // Some registries insist that the subject has it, which the record name strategies do not give.
            // A 404 without the registry's error code is a proxy's, and says nothing about the subject.
            Err(RegistryError::Refused { status: 404, code, .. })
                if code != 404 && references::context(subject).is_empty() =>
            {
                self.get(&path).await
            }
            answer => answer,
        }
    }

    /// The context in which [`Registry::source`] has found this schema, as it precedes a subject.
    pub(super) async fn context_of(&self, id: SchemaId, subject: &str) -> Result<String> {
        let found = match id {
            SchemaId::Id(id) => self.subjects_with(id, subject).await.map(|all| all.into_iter().next()),
            SchemaId::Guid(guid) => self.context_of_guid(guid, subject).await,
        };
        match found {
            Ok(subject) => Ok(references::context(&subject.unwrap_or_default()).to_owned()),
            Err(error) if error.is_general() => Err(error),
            // The subject lacks the id, so `source` has found it in the default context.
            Err(RegistryError::Refused { status: 404, code, .. }) if code != 404 => Ok(String::new()),
            // Some registries cannot tell. Assuming the default context is safe only if there is no other.
            Err(error) => match self.get::<Vec<String>>("/contexts").await {
                Ok(contexts) if contexts.iter().any(|name| name != ".") => Err(error),
                Err(error) if error.is_general() => Err(error),
                _ => Ok(String::new()),
            },
        }
    }

    /// The same text has the same GUID in every context, but its references may lead to different schemas.
    /// Returns the first context in which `subject` has the schema, or else the first one.
    async fn context_of_guid(&self, guid: Guid, subject: &str) -> Result<Option<String>> {
        let places = self.places_of(guid).await?;
        if places.len() > 1 {
            for (id, context) in &places {
                let qualified = format!("{}{subject}", references::context(context));
                if self.subjects_with(*id, context).await?.iter().any(|it| *it == qualified || it == subject)
                {
                    return Ok(Some(context.clone()));
                }
            }
        }
        Ok(places.into_iter().next().map(|(_, context)| context))
    }

    async fn subjects_with(&self, id: i32, subject: &str) -> Result<Vec<String>> {
        self.get(&format!("/schemas/ids/{id}/subjects?deleted=true&subject={}", segment(subject)?)).await
    }

    /// The id of a schema in each context that has it.
    async fn places_of(&self, guid: Guid) -> Result<Vec<(i32, String)>> {
        #[derive(Deserialize)]
        struct Place {
            context: String,
            id: i32,
        }
        let places: Vec<Place> = self.get(&format!("/schemas/guids/{guid}/ids")).await?;
        Ok(places.into_iter().map(|place| (place.id, format!(":{}:", place.context))).collect())
    }

    /// The subjects and versions that have this schema. `subject` tells in which context a number is meant.
    pub async fn uses(&self, id: SchemaId, subject: Option<&str>) -> Result<Vec<(String, i32)>> {
        #[derive(Deserialize)]
        struct Use {
            subject: String,
            version: i32,
        }
        let places = match id {
            SchemaId::Id(id) => vec![(id, references::context(subject.unwrap_or_default()).to_owned())],
            SchemaId::Guid(guid) => self.places_of(guid).await?,
        };
        let mut uses = Vec::new();
        for (id, context) in places {
            let query = match references::context(&context) {
                "" => String::new(),
                context => format!("?subject={}", segment(context)?),
            };
            uses.extend(self.get::<Vec<Use>>(&format!("/schemas/ids/{id}/versions{query}")).await?);
        }
        Ok(sorted(uses.into_iter().map(|it| (it.subject, it.version)).collect()))
    }

    /// The ids of the schemas that refer to this version.
    pub async fn referenced_by(&self, subject: &str, version: i32) -> Result<Vec<i32>> {
        self.get(&format!("/subjects/{}/versions/{version}/referencedby", segment(subject)?))
            .await
            .map(sorted)
    }

    /// That of the whole registry without `subject`.
    pub async fn compatibility(&self, subject: Option<&str>) -> Result<Compatibility> {
        let own = config_path(subject)?;
        let paths = [own.clone(), format!("{own}?defaultToGlobal=true"), config_path(None)?];
        for (index, path) in paths.iter().enumerate() {
            let config: Value = found(self.get(path).await)?.unwrap_or_default();
            if let Some(level) = config["compatibilityLevel"].as_str() {
                return Ok(Compatibility {
                    level: level.to_owned(),
                    is_inherited: index > 0 && subject.is_some(),
                });
            }
        }
        Err(RegistryError::Unusable("the registry names no compatibility level".to_owned()))
    }

    /// The one that is in effect: READWRITE, READONLY or IMPORT.
    pub async fn mode(&self, subject: Option<&str>) -> Result<String> {
        #[derive(Deserialize)]
        struct Answer {
            mode: String,
        }
        let own = subject.map(segment).transpose()?.map(|subject| format!("/{subject}?defaultToGlobal=true"));
        Ok(self.get::<Answer>(&format!("/mode{}", own.unwrap_or_default())).await?.mode)
    }

    pub async fn set_compatibility(&self, subject: Option<&str>, level: &str) -> Result<()> {
        let body = json!({"compatibility": level});
        self.0.ask::<IgnoredAny>("PUT", &config_path(subject)?, Some(&body)).await.map(drop)
    }

    /// Removes all settings of the subject, which then inherits them.
    pub async fn clear_compatibility(&self, subject: &str) -> Result<()> {
        found(self.0.ask::<IgnoredAny>("DELETE", &config_path(Some(subject))?, None).await).map(drop)
    }

    /// The version of the subject that has this schema.
    pub async fn look_up(&self, subject: &str, source: &Source, normalize: bool) -> Result<Version> {
        let path = format!("/subjects/{}?normalize={normalize}", segment(subject)?);
        self.0.ask("POST", &path, Some(&source.body())).await
    }

    pub async fn register(&self, subject: &str, source: &Source, normalize: bool) -> Result<Registered> {
        #[derive(Deserialize)]
        struct Answer {
            id: i32,
            version: Option<i32>,
        }
        let path = format!("/subjects/{}/versions?normalize={normalize}", segment(subject)?);
        let before = match self.look_up(subject, source, normalize).await {
            Err(error) if error.is_general() => return Err(error),
            // Registering says better what is wrong.
            before => before.ok(),
        };
        let Answer { id, version } = self.0.ask("POST", &path, Some(&source.body())).await?;
        let before = before.filter(|before| before.id == id).map(|before| before.version);
        let version = match version.or(before) {
            Some(version) => version,
            None => {
                let after = self.look_up(subject, source, normalize).await;
                after
                    .map_err(|error| {
                        error.about(&format!("it is registered with id {id}, but its version is unknown"))
                    })?
                    .version
            }
        };
        Ok(Registered { id, version, is_new: before != Some(version) })
    }

    /// Compares with `version`, or else with those that the subject's level asks for. A schema that is invalid is an error.
    pub async fn check(
        &self,
        subject: &str,
        source: &Source,
        version: Option<i32>,
        normalize: bool,
    ) -> Result<Verdict> {
        // A wrong URL is "not found" as well, but without a registry's code.
        let versions = self.versions(subject, false).await;
        let is_new = matches!(versions, Err(RegistryError::Refused { code: 40401, .. }));
        // What we cannot parse, such as an edition, is left to the registry.
        if source.kind == SchemaType::Protobuf
            && !versions.as_ref().is_err_and(RegistryError::is_general)
            && let Ok(schema) = references::parse(self, source, references::context(subject)).await
        {
            schema.check_new().and_then(|()| schema.check_compiles()).map_err(references::invalid)?;
        }
        let path = format!("/compatibility/subjects/{}/versions", segment(subject)?);
        let compare = |tail: String| self.compare(format!("{path}{tail}?normalize={normalize}"), source);
        if let Some(version) = version {
            return compare(format!("/{version}")).await;
        }
        if is_new {
            // Such as the carriage return of a script from Windows. Registries only refuse it when it is registered.
            if subject.contains(char::is_control) || subject == references::context(subject) {
                return Err(RegistryError::Unusable(format!("{subject:?} cannot be the name of a subject")));
            }
            // Not every registry looks at a schema that it has nothing to compare with.
            let schema = references::parse(self, source, references::context(subject)).await?;
            schema.check_new().map_err(references::invalid)?;
        }
        match compare(String::new()).await {
            Ok(Verdict::Compatible) | Err(RegistryError::Refused { status: 404 | 405, .. }) if is_new => {
                Ok(Verdict::NewSubject)
            }
            // This registry compares with one version at a time.
            Err(RegistryError::Refused { code: 404 | 405, .. }) => {
                let versions = versions?;
                let mut verdict = compare("/latest".to_owned()).await?;
                if verdict == Verdict::Compatible
                    && self.compatibility(Some(subject)).await?.level.ends_with("_TRANSITIVE")
                {
                    let mut older = versions.iter().rev().skip(1);
                    while verdict == Verdict::Compatible
                        && let Some(version) = older.next()
                    {
                        verdict = compare(format!("/{version}")).await?;
                    }
                }
                Ok(verdict)
            }
            verdict => verdict,
        }
    }

    async fn compare(&self, path: String, source: &Source) -> Result<Verdict> {
        #[derive(Deserialize)]
        struct Answer {
            is_compatible: bool,
            #[serde(default, deserialize_with = "or_default")]
            messages: Vec<String>,
        }
        let body = source.body();
        // With `verbose`, an invalid schema would pass for an incompatible one.
        if self.0.ask::<Answer>("POST", &path, Some(&body)).await?.is_compatible {
            return Ok(Verdict::Compatible);
        }
        let path = format!("{path}&verbose=true");
        Ok(Verdict::Incompatible(self.0.ask::<Answer>("POST", &path, Some(&body)).await?.messages))
    }

    /// Deletes a version or the whole subject, and returns the versions. `permanent` includes the soft deletion that has to come first.
    pub async fn delete(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<Vec<i32>> {
        let mut path = format!("/subjects/{}", segment(subject)?);
        path.extend(version.map(|version| format!("/versions/{version}")));
        let mut is_soft_deleted = false;
        if permanent {
            is_soft_deleted = found(self.0.ask::<IgnoredAny>("DELETE", &path, None).await)?.is_some();
            path.push_str("?permanent=true");
        }
        let deleted = match version {
            Some(_) => self.0.ask("DELETE", &path, None).await.map(|version| vec![version]),
            None => self.0.ask("DELETE", &path, None).await.map(sorted),
        };
        deleted.map_err(|error| match is_soft_deleted {
            true => error.about(&format!(
                "subject {subject}: the soft deletion succeeded, but the permanent one failed"
            )),
            false => error,
        })
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.0.ask("GET", path, None).await
    }
}

impl Source {
    fn body(&self) -> Value {
        json!({"schemaType": self.kind.name(), "schema": self.text, "references": self.references})
    }
}

/// A subject as a part of a path. Without one, or with dots that a proxy resolves, the request would be about the whole registry.
fn segment(subject: &str) -> Result<String> {
    if ["", ".", ".."].contains(&subject) {
        return Err(RegistryError::Unusable(format!("{subject:?} cannot be the name of a subject")));
    }
    Ok(utf8_percent_encode(subject, RESERVED).to_string())
}

fn config_path(subject: Option<&str>) -> Result<String> {
    subject.map_or(Ok("/config".to_owned()), |subject| Ok(format!("/config/{}", segment(subject)?)))
}

fn found<T>(answer: Result<T>) -> Result<Option<T>> {
    answer.map(Some).or_else(|error| if error.is_not_found() { Ok(None) } else { Err(error) })
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort();
    items
}

fn schema_type<'de, D: Deserializer<'de>>(deserializer: D) -> std::result::Result<SchemaType, D::Error> {
    let Some(name) = Option::<String>::deserialize(deserializer)? else { return Ok(SchemaType::default()) };
    SchemaType::from_name(&name).ok_or_else(|| D::Error::custom(format!("the type {name} is unknown")))
}

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> std::result::Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}
