//! The schema that a record names, for a broker that validates it.

use std::sync::Arc;

use ottla_schema::wire::SchemaId;
use ottla_schema::{Error, Schema, SchemaType};

use crate::definition::Version;
use crate::state::Registry;
use crate::subject::Subject;

#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    registry: &'a Registry,
    id: SchemaId,
    version: &'a Version,
}

impl Registry {
    /// A number is looked for in the context of `subject`, a GUID in all. It parses nothing.
    pub fn find(&self, id: SchemaId, subject: &str) -> Option<Found<'_>> {
        let subject = self.follow_alias(&Subject::parse(subject));
        let version = match id {
            SchemaId::Id(id) => self.with_id(subject.context(), id).next(),
            SchemaId::Guid(guid) => {
                self.with_guid_in(&subject, guid).next().or_else(|| self.meant_by(guid).next())
            }
        };
        version.map(|version| Found { registry: self, id, version })
    }
}

impl Found<'_> {
    pub fn kind(&self) -> SchemaType {
        self.version.source().kind
    }

    /// Whether a live version of `subject` has it.
    pub fn is_in(&self, subject: &str) -> bool {
        let registry = self.registry;
        let subject = registry.follow_alias(&Subject::parse(subject));
        let is_live = |version: &Version| !version.is_deleted;
        match self.id {
            SchemaId::Id(id) => {
                subject.context() == self.version.subject().context()
                    && registry.with_id_in(&subject, id).any(is_live)
            }
            SchemaId::Guid(guid) => registry.with_guid_in(&subject, guid).any(is_live),
        }
    }

    /// It is parsed unless it was used lately.
    pub fn schema(&self) -> Result<Arc<Schema>, Error> {
        self.registry.parsed(self.version).schema
    }
}
