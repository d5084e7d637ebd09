//! Parsing a schema with all that it refers to.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_schema::{Error, Import, Schema, limits};

use crate::cache::Parsed;
use crate::definition::{Reference, Source, Version};
use crate::state::Registry;
use crate::subject::{Place, Subject};

/// Each name once, after those that it refers to itself.
#[derive(Default)]
pub(crate) struct Imports<'a> {
    pub(crate) versions: Vec<(&'a str, &'a Version)>,
    names: HashSet<&'a str>,
}

pub(crate) enum Unresolved {
    Missing(Place),
    TooMany,
}

impl From<Unresolved> for Error {
    fn from(unresolved: Unresolved) -> Self {
        match unresolved {
            Unresolved::Missing(place) => {
                Self::Invalid(format!("it refers to {place}, which does not exist"))
            }
            Unresolved::TooMany => Self::Limit(format!("it has more than {} references", limits::REFERENCES)),
        }
    }
}

impl<'a> Imports<'a> {
    pub(crate) fn of(
        registry: &'a Registry,
        referrer: &Subject,
        references: &'a [Reference],
        with_deleted: bool,
    ) -> Result<Self, Unresolved> {
        let mut imports = Self::default();
        imports.add(registry, referrer, references, with_deleted)?;
        Ok(imports)
    }

    fn add(
        &mut self,
        registry: &'a Registry,
        referrer: &Subject,
        references: &'a [Reference],
        with_deleted: bool,
    ) -> Result<(), Unresolved> {
        for reference in references {
            if !self.names.insert(&reference.name) {
                continue;
            }
            if self.names.len().max(references.len()) > limits::REFERENCES {
                return Err(Unresolved::TooMany);
            }
            let target = reference.target(referrer);
            let version = registry.version(&target, with_deleted).ok_or(Unresolved::Missing(target))?;
            self.add(registry, version.subject(), &version.source().references, with_deleted)?;
            self.versions.push((&reference.name, version));
        }
        Ok(())
    }

    pub(crate) fn parse(&self, source: &Source) -> Result<Schema, Error> {
        let imports =
            self.versions.iter().map(|(name, version)| Import { name, text: &version.source().text });
        Schema::parse(source.kind, &source.text, &imports.collect::<Vec<_>>())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.versions.iter().map(|(_, version)| version.source().text.len()).sum()
    }
}

impl Registry {
    pub(crate) fn parsed(&self, version: &Version) -> Parsed {
        self.cache.get_or_parse(&version.definition, || {
            let source = version.source();
            let imports = Imports::of(self, version.subject(), &source.references, true);
            let bytes = source.text.len() + imports.as_ref().map_or(0, Imports::bytes);
            let schema = imports.map_err(Error::from).and_then(|imports| imports.parse(source));
            Parsed { schema: schema.map(Arc::new), bytes }
        })
    }
}
