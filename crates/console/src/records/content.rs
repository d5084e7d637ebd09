//! A record's key and value as they are shown and searched: as JSON if they name a schema, otherwise as they are.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use maud::{Html, html};
use ottla_admin::filter::{Cell, Path, fields_of};
use ottla_admin::schemas::{self, Decoded, Part};
use ottla_client_sdk::ConsumerRecord;
use tokio::time::timeout;

use super::view::{View, Views};
use super::{change_event, counted};
use crate::schemas::{schema_link, type_label};
use crate::sessions::lock;
use crate::visit::Visit;

/// For one schema with all that it refers to.
const SCHEMA_WAIT_MAX: Duration = Duration::from_secs(8);

pub(super) struct Content {
    part: Part,
    view: View,
    pub decoded: Decoded,
    /// JSON with readable dates and decimals, and without Connect's envelope. See [`Decoding::make_readable`].
    pub readable: Option<String>,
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

    /// What a list shows, and how.
    pub fn listed<'a>(&'a self, record: &'a ConsumerRecord) -> (Option<&'a [u8]>, View) {
        match &self.readable {
            Some(json) => (Some(json.as_bytes()), View::Json),
            None => (self.bytes(record), self.view()),
        }
    }

    /// Why it is not decoded, though it seems to name a schema.
    pub fn trouble(&self) -> Option<String> {
        match &self.decoded {
            Decoded::Plain | Decoded::Json { .. } | Decoded::File { .. } => None,
            Decoded::UnfitForFile { .. } => self.decoded.problem(),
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
    pub fn tag(&self, visit: &Visit, topic: &str) -> Option<Html> {
        let link = |id| schema_link(visit, id, &self.part.subject(topic));
        let trouble = self.trouble();
        Some(match &self.decoded {
            Decoded::Plain | Decoded::File { .. } | Decoded::UnfitForFile { .. } => return None,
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

/// Parsing its value would delay all other pages, so that is done only if the visitor asks for a field.
fn is_large(record: &ConsumerRecord) -> bool {
    record.value().is_some_and(|value| value.len() > 1 << 20)
}

pub(super) struct Contents {
    pub key: Content,
    pub value: Content,
}

/// Decodes for one request.
pub(super) struct Decoding<'a> {
    visit: &'a Visit,
    views: Views,
    /// A registry that hangs is waited for once.
    is_stuck: AtomicBool,
    /// The number of records that name a schema and were not decoded, and the first reason.
    failures: Mutex<Option<(usize, String)>>,
}

impl<'a> Decoding<'a> {
    pub fn new(visit: &'a Visit, views: Views) -> Decoding<'a> {
        Decoding { visit, views, is_stuck: AtomicBool::new(false), failures: Mutex::new(None) }
    }

    pub async fn of(&self, record: &ConsumerRecord) -> Contents {
        let key = self.content(record, Part::Key, self.views.key).await;
        let value = self.content(record, Part::Value, self.views.value).await;
        // A binary key, such as an integer, often only looks like a schema id.
        let is_key_unavailable =
            matches!(&key.decoded, Decoded::Unknown { error, .. } if !error.is_not_found());
        let parts = std::iter::once(&value).chain(is_key_unavailable.then_some(&key));
        let mut encoded = parts.filter(|content| content.seems_encoded);
        if let Some(problem) = encoded.find_map(|content| content.decoded.problem()) {
            lock(&self.failures).get_or_insert((0, problem)).0 += 1;
        }
        Contents { key, value }
    }

    /// Adds the readable form of each part that has a schema, unless the user has chosen a view for it.
    pub async fn make_readable(&self, record: &ConsumerRecord, contents: &mut Contents) {
        for content in [&mut contents.key, &mut contents.value] {
            if content.view == View::Auto
                && content.readable.is_none()
                && let Some(schemas::View::Typed(typed)) =
                    self.in_time(self.visit.decoder.view(record, content.part)).await
            {
                content.readable = typed.value().ok().map(|value| value.to_json());
            }
        }
    }

    /// The summary of a Debezium event, unless the user has chosen a view for values.
    pub async fn change_event(&self, record: &ConsumerRecord) -> Option<Html> {
        if self.views.value != View::Auto || is_large(record) {
            return None;
        }
        let view = self.in_time(self.visit.decoder.view(record, Part::Value)).await?;
        change_event::summary(&view.value().ok()?)
    }

    /// The fields of the value that can become columns.
    pub async fn fields(&self, record: &ConsumerRecord) -> Vec<(Path, Cell)> {
        if !matches!(self.views.value, View::Auto | View::Json) || is_large(record) {
            return Vec::new();
        }
        self.in_time(fields_of(&self.visit.decoder, record)).await.unwrap_or_default()
    }

    /// Runs work that may wait for the schema registry. `None` if it times out, or if earlier work did.
    pub async fn in_time<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        if self.has_timed_out() {
            return None;
        }
        timeout(SCHEMA_WAIT_MAX, work)
            .await
            .inspect_err(|_| self.is_stuck.store(true, Ordering::Relaxed))
            .ok()
    }

    pub fn has_timed_out(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed)
    }

    /// How many records were not decoded, and why.
    pub fn remark(&self) -> Option<String> {
        if self.has_timed_out() {
            return Some(
                "some records could not be decoded: the request to the schema registry timed out".to_owned(),
            );
        }
        let (count, reason) = lock(&self.failures).clone()?;
        Some(format!("{} could not be decoded: {reason}", counted(count, "record", "records")))
    }

    async fn content(&self, record: &ConsumerRecord, part: Part, view: View) -> Content {
        let mut decoded = Decoded::Plain;
        if matches!(view, View::Auto | View::Json) {
            decoded = self.in_time(self.visit.decoder.decode_part(record, part)).await.unwrap_or(decoded);
        }
        Content { part, view, decoded, readable: None, seems_encoded: part.seems_encoded(record) }
    }
}
