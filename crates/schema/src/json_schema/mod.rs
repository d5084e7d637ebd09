//! JSON Schema, drafts 4 to 2020-12. [`load`] reads the documents into a [`Model`], on which [`compatibility`] compares schemas and
//! [`validation`] checks records.

mod compatibility;
mod documents;
mod format;
mod load;
mod model;
mod pattern;
mod record;
#[cfg(test)]
mod tests;
mod text;
mod typed;
mod validation;
mod value;

use std::sync::OnceLock;

use serde_json::value::RawValue;

use self::model::Model;
use crate::json::Json;
use crate::limits::Steps;
use crate::{Error, Flaw, Import, Incompatibility, Policy};

#[derive(Debug)]
pub(crate) struct Schema {
    root: Json,
    imports: Vec<(String, Json)>,
    /// Most stored schemas are only ever handed out as text.
    model: OnceLock<Result<Model, Error>>,
}

impl Schema {
    pub(crate) fn parse(text: &str, imports: &[Import<'_>]) -> Result<Self, Error> {
        let imports = imports.iter().map(|import| match document(import.text) {
            Ok(json) => Ok((import.name.to_owned(), json)),
            Err(Error::Invalid(reason)) => {
                Err(Error::Invalid(format!("its reference {}: {reason}", excerpt(import.name))))
            }
            Err(limit) => Err(limit),
        });
        Ok(Self {
            root: document(text)?,
            imports: imports.collect::<Result<_, _>>()?,
            model: OnceLock::new(),
        })
    }

    pub(crate) fn check_new(&self) -> Result<(), Error> {
        self.flaws()?.into_iter().next().map_or(Ok(()), |flaw| Err(Error::Invalid(flaw.reason)))
    }

    pub(crate) fn flaws(&self) -> Result<Vec<Flaw>, Error> {
        let model = self.model()?;
        model.flaw.clone().map_or(Ok(()), Err)?;
        let errors = model.patterns.iter().filter_map(|pattern| pattern.check_compiles().err());
        errors
            .map(|error| match error {
                Error::Invalid(reason) => Ok(Flaw { reason, is_grave: false }),
                limit => Err(limit),
            })
            .collect()
    }

    pub(crate) fn imported_files(&self) -> Vec<String> {
        let (mut files, mut pending) = (Vec::new(), vec![&self.root]);
        while let Some(json) = pending.pop() {
            let file = json.get("$ref").and_then(|target| target.as_str()?.split('#').next());
            files.extend(file.filter(|file| !file.is_empty()).map(str::to_owned));
            match json {
                Json::Array(items) => pending.extend(items),
                Json::Object(members) => pending.extend(members.iter().map(|(_, member)| member)),
                _ => {}
            }
        }
        files
    }

    pub(crate) fn check_references(&self) -> Result<(), Error> {
        self.model().map(drop)
    }

    pub(crate) fn canonical_text(&self) -> String {
        text::canonical(&self.root).to_string()
    }

    pub(crate) fn normalized_text(&self) -> String {
        text::normalized(&self.root).to_string()
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        self.root.get("title")?.as_str().map(str::to_owned)
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        policy: Policy,
        steps: &mut Steps,
    ) -> Result<Vec<Incompatibility>, Error> {
        compatibility::compare(self.model()?, writer.model()?, policy, steps)
    }

    pub(crate) fn validate(&self, body: &[u8]) -> Result<(), Error> {
        validation::validate(self.model()?, body)
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Error> {
        let body = Json::parse(json)?.to_string().into_bytes();
        self.validate(&body)?;
        Ok(body)
    }

    fn model(&self) -> Result<&Model, Error> {
        self.model.get_or_init(|| load::load(&self.root, &self.imports)).as_ref().map_err(Error::clone)
    }
}

pub(crate) fn decode(body: &[u8]) -> Result<String, Error> {
    Ok(Json::parse(str::from_utf8(body).map_err(not_json)?)?.to_string())
}

/// As in Confluent's registry, what follows the first value is not read.
fn document(text: &str) -> Result<Json, Error> {
    let first = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>().next();
    match Json::parse(first.transpose().map_err(not_json)?.map_or(text, RawValue::get))? {
        json @ (Json::Object(_) | Json::Bool(_)) => Ok(json),
        _ => Err(Error::Invalid("a JSON Schema is an object, true or false".to_owned())),
    }
}

fn not_json(error: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("it is not JSON: {error}"))
}

/// A user's text as a reason quotes it: short, and without control characters.
fn excerpt(text: &str) -> String {
    const CHARACTERS_MAX: usize = 100;
    let mut characters = text.chars();
    let mut excerpt: String = characters
        .by_ref()
        .take(CHARACTERS_MAX)
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect();
    if characters.next().is_some() {
        excerpt.push_str("...");
    }
    excerpt
}

/// The path of what lies at `inner` within the property or `[item]` called `outer`.
fn within(outer: &str, inner: &str) -> String {
    let dot = if inner.is_empty() || inner.starts_with('[') { "" } else { "." };
    format!("{}{dot}{inner}", excerpt(outer))
}
