//! A record's key and value as they are shown and searched: as JSON if they name a schema, otherwise as they are.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use maud::{Markup, html};
use ottla_admin::schemas::{Decoded, Part};
use ottla_client_sdk::ConsumerRecord;
use tokio::time::timeout;

use super::view::{View, Views};
use crate::schemas::{schema_link, type_label};
use crate::sessions::lock;
use crate::visit::{Fields, Visit};

/// For one schema with all that it refers to.
const SCHEMA_WAIT_MAX: Duration = Duration::from_secs(8);

pub(super) struct Content {
    part: Part,
    view: View,
    pub decoded: Decoded,
    /// Whether it is unlikely to be other bytes that merely begin like an id.
    seems_encoded: bool,
}

impl Content {
    /// The JSON that is shown instead of the bytes.
    pub fn json(&self) -> Option<&str> {
        self.decoded.json().filter(|_| matches!(self.view, View::Auto | View::Json))
    }

    pub fn bytes<'a>(&'a self, record: &'a ConsumerRecord) -> Option<&'a [u8]> {
        self.json().map(str::as_bytes).or(self.part.of(record))
    }

    /// How to show [`Content::bytes`].
    pub fn view(&self) -> View {
        if self.json().is_some() { View::Json } else { self.view }
    }

    /// Why it is not decoded, though it seems to name a schema.
    pub fn trouble(&self) -> Option<String> {
        match &self.decoded {
            Decoded::Plain | Decoded::Json { .. } => None,
            Decoded::Unknown { id, error } if error.is_not_found() => {
                Some(format!("The data appears to use schema {id}, which is not in the registry."))
            }
            Decoded::Unknown { id, error } => {
                Some(format!("The data appears to use schema {id}, which could not be loaded: {error}"))
            }
            Decoded::Unfit { id, reason } => Some(format!("The data does not match schema {id}: {reason}")),
        }
    }

    /// A few words about its schema, and a link if there is one.
    pub fn tag(&self, visit: &Visit, topic: &str) -> Option<Markup> {
        let link = |id| schema_link(visit, id, &self.part.subject(topic));
        let trouble = self.trouble();
        Some(match &self.decoded {
            Decoded::Plain => return None,
            Decoded::Unknown { .. } if !self.seems_encoded => return None,
            Decoded::Json { id, kind, .. } => {
                html! { a.schema-tag href=(link(*id)) title={ "Schema " (id) } { (type_label(*kind)) } }
            }
            Decoded::Unfit { id, .. } => {
                html! { a.schema-tag.warn href=(link(*id)) title=[trouble] { "schema mismatch" } }
            }
            Decoded::Unknown { error, .. } => html! {
                span.payload-tag title=[trouble] { @if error.is_not_found() { "unknown schema" } @else { "not decoded" } }
            },
        })
    }
}

pub(super) struct Contents {
    pub key: Content,
    pub value: Content,
}

/// Decodes for one request.
pub(super) struct Decoding<'a> {
    visit: &'a Visit,
    views: Views,
    /// The parts that filters need decoded, in whatever view they are shown.
    filtered: Vec<Part>,
    /// A registry that hangs is waited for once.
    is_stuck: AtomicBool,
    /// The first reason why a record was not decoded. A missing or mismatched schema only matters to a filter.
    obstacle: Mutex<Option<String>>,
}

impl<'a> Decoding<'a> {
    pub fn new(visit: &'a Visit, views: Views) -> Decoding<'a> {
        Decoding {
            visit,
            views,
            filtered: Vec::new(),
            is_stuck: AtomicBool::new(false),
            obstacle: Mutex::new(None),
        }
    }

    pub fn for_filters(mut self, query: &Fields) -> Decoding<'a> {
        for (name, part) in [("key", Part::Key), ("where", Part::Value)] {
            self.filtered.extend(query.all(name).next().map(|_| part));
        }
        self
    }

    pub async fn of(&self, record: &ConsumerRecord) -> Contents {
        Contents {
            key: self.content(record, Part::Key, self.views.key).await,
            value: self.content(record, Part::Value, self.views.value).await,
        }
    }

    /// Why records have stayed bytes, if the registry is the reason.
    pub fn remark(&self) -> Option<String> {
        let obstacle = lock(&self.obstacle);
        obstacle.as_ref().map(|error| {
            format!("Some records could not be decoded, so their fields cannot be shown or searched: {error}")
        })
    }

    async fn content(&self, record: &ConsumerRecord, part: Part, view: View) -> Content {
        let mut content =
            Content { part, view, decoded: Decoded::Plain, seems_encoded: part.seems_encoded(record) };
        let is_needed = matches!(view, View::Auto | View::Json) || self.filtered.contains(&part);
        if !is_needed || self.is_stuck.load(Ordering::Relaxed) {
            return content;
        }
        match timeout(SCHEMA_WAIT_MAX, self.visit.decoder.decode_part(record, part)).await {
            Ok(decoded) => content.decoded = decoded,
            Err(_elapsed) => {
                self.is_stuck.store(true, Ordering::Relaxed);
                *lock(&self.obstacle) = Some("the request to the schema registry timed out".to_owned());
            }
        }
        let has_field_filter = part == Part::Value && self.filtered.contains(&part);
        if let Decoded::Unfit { id, .. } = &content.decoded
            && content.seems_encoded
            && has_field_filter
        {
            lock(&self.obstacle).get_or_insert_with(|| format!("a value does not match schema {id}"));
        }
        if let Decoded::Unknown { error, .. } = &content.decoded
            && content.seems_encoded
            && (!error.is_not_found() || has_field_filter)
        {
            lock(&self.obstacle).get_or_insert_with(|| error.to_string());
        }
        content
    }
}
