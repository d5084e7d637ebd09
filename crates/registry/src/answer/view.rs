//! A version as answers show it.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Serialize;

use super::Answering;
use crate::definition::{Source, Version};
use crate::imports::Imports;
use crate::response::{Refusal, Response};
use crate::subject::{Place, Subject};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct View<'a> {
    #[serde(flatten)]
    pub(super) place: Option<&'a Place>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<i32>,
    pub(super) guid: String,
    #[serde(flatten)]
    pub(super) source: Cow<'a, Source>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_id: Option<i32>,
    /// An extension of Karapace's registry, which its REST proxy requires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) subjects: Option<BTreeSet<&'a Subject>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) aliases: Option<&'a Vec<Subject>>,
}

impl<'a> View<'a> {
    pub(super) fn of(version: &'a Version) -> Self {
        Self {
            place: Some(&version.place),
            id: Some(version.id),
            guid: version.definition.guid.to_string(),
            source: Cow::Borrowed(version.source()),
            deleted: Some(version.is_deleted),
            max_id: None,
            subjects: None,
            aliases: None,
        }
    }

    pub(super) fn into_text(self) -> Response {
        Response::text(self.source.into_owned().text)
    }
}

impl Answering<'_> {
    /// In the `format` and `referenceFormat` of the query.
    pub(super) fn view<'v>(&self, version: &'v Version) -> Result<View<'v>, Refusal> {
        let mut view = View::of(version);
        if let Some(format) = self.query.format() {
            let invalid = |error| Refusal::of_schema(&version.place, error);
            if format.eq_ignore_ascii_case("resolved") {
                let imports =
                    Imports::of(self.registry, version.subject(), &version.source().references, true);
                self.require_imports(&imports.map_err(|unresolved| invalid(unresolved.into()))?)?;
            }
            let schema = self.registry.parsed(version).schema.map_err(invalid)?;
            let text = schema.formatted_text(&format.to_ascii_lowercase()).map_err(invalid)?;
            view.source.to_mut().text = text.unwrap_or_else(|| schema.canonical_text());
        }
        if self.query.get("referenceFormat") == Some("qualified") {
            for reference in &mut view.source.to_mut().references {
                reference.subject = reference.target(version.subject()).subject.as_str().to_owned();
            }
        }
        Ok(view)
    }
}
