//! Schemas by id and GUID. One is readable through any readable subject that has it.

use std::collections::BTreeSet;

use ottla_schema::wire::Guid;
use serde_json::json;

use super::view::View;
use super::{Answering, Read};
use crate::definition::Version;
use crate::operation::{Operation, Route};
use crate::response::{Code, Refusal, Response};
use crate::state::Registry;
use crate::subject::{Place, Subject};

impl Registry {
    /// Whether a success of `operation` counts as a miss: it asks for an id by a subject that names no context and is not known to have
    /// that id, so records that are still unread may show that another context is meant.
    pub fn guesses(&self, operation: &Operation) -> bool {
        let (Route::Schema(id, asked) | Route::SchemaText(id, asked)) = &operation.route else {
            return false;
        };
        let subject = self.follow_alias(asked);
        subject.has_namesakes() && self.with_id_in(&subject, *id).next().is_none()
    }
}

impl<'a> Answering<'a> {
    pub(super) fn schema(&self, id: i32, subject: &Subject) -> Read {
        let version = self.by_id(id, subject)?;
        let highest = || self.registry.highest_id(version.subject().context());
        let max_id = self.query.flag("fetchMaxId").then(highest);
        let subjects =
            self.query.flag("includeSubjects").then(|| self.subjects_with(id, subject)).transpose()?;
        Ok(Response::of(&View { max_id, subjects, ..self.view(version)? }))
    }

    pub(super) fn schema_text(&self, id: i32, subject: &Subject) -> Read {
        Ok(self.view(self.by_id(id, subject)?)?.into_text())
    }

    pub(super) fn schema_subjects(&self, id: i32, subject: &Subject) -> Read {
        Ok(Response::of(&self.query.page(self.subjects_with(id, subject)?)))
    }

    pub(super) fn schema_versions(&self, id: i32, subject: &Subject) -> Read {
        Ok(Response::of(&self.query.page(self.places(id, subject)?)))
    }

    pub(super) fn guid(&self, guid: Option<Guid>) -> Read {
        let guid = guid.ok_or_else(|| Code::NoSchema.because("that is no GUID"))?;
        let view = self.view(self.first_readable(self.registry.meant_by(guid), guid)?)?;
        Ok(Response::of(&View { place: None, id: None, guid: guid.to_string(), deleted: None, ..view }))
    }

    pub(super) fn guid_ids(&self, guid: Option<Guid>) -> Response {
        let former =
            guid.filter(|guid| !self.registry.with_guid(*guid).any(|it| self.may_read(it.subject())));
        let former = former.into_iter().flat_map(|guid| self.registry.with_former_guid(guid));
        let versions = guid.into_iter().flat_map(|guid| self.registry.with_guid(guid)).chain(former);
        let readable = versions.filter(|version| self.may_read(version.subject()));
        let ids: BTreeSet<_> = readable.map(|version| (version.subject().context(), version.id)).collect();
        Response::of(&self.query.page(ids.iter().map(|(context, id)| json!({"context": context, "id": id}))))
    }

    /// A deserializer knows only its topic's subject. So that subject goes first, in whichever context it has this id, and then any other
    /// in the default context. One that names its context must have the id.
    fn by_id(&self, id: i32, asked: &Subject) -> Result<&'a Version, Refusal> {
        let registry = self.registry;
        let subject = registry.follow_alias(asked);
        let own = registry.namesakes(&subject).find_map(|namesake| registry.with_id_in(&namesake, id).last());
        let context = own.map_or(subject.context(), |version| version.subject().context());
        let is_meant = own.is_some() || subject.is_context() || subject.has_namesakes();
        self.first_readable(own.into_iter().chain(registry.with_id(context, id).take_while(|_| is_meant)), id)
    }

    fn subjects_with(&self, id: i32, subject: &Subject) -> Result<BTreeSet<&'a Subject>, Refusal> {
        Ok(self.places(id, subject)?.into_iter().map(|place| &place.subject).collect())
    }

    fn places(&self, id: i32, subject: &Subject) -> Result<Vec<&'a Place>, Refusal> {
        let with_deleted = self.query.flag("deleted");
        let versions = self.registry.with_id(self.by_id(id, subject)?.subject().context(), id);
        let shown = versions.filter(|it| (with_deleted || !it.is_deleted) && self.may_read(it.subject()));
        Ok(shown.map(|version| &version.place).collect())
    }

    fn first_readable(
        &self,
        versions: impl Iterator<Item = &'a Version>,
        id: impl std::fmt::Display,
    ) -> Result<&'a Version, Refusal> {
        let mut versions = versions.peekable();
        if versions.peek().is_none() {
            return Err(Code::NoSchema.because(format!("schema {id} was not found")));
        }
        let readable = versions.find(|version| self.may_read(version.subject()));
        readable.ok_or_else(|| Code::Denied.because(format!("you may read no subject that has schema {id}")))
    }
}
