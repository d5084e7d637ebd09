//! The part of the form for sending that has to do with schemas: a key or value is typed as JSON, and written with a subject's schema or
//! with that of the record that is copied.

use maud::{Html, html};
use ottla_admin::key_placement::KeyPlacement;
use ottla_admin::record_json::ParsedRecord;
use ottla_admin::schemas::{Decoded, Encoder, Part, rules};
use ottla_client_sdk::{ConsumerRecord, Partitioner};

use super::content::Decoding;
use super::single::find;
use super::view::{View, Views};
use crate::page::{self, Failure};
use crate::schemas::{topic_of, version_in};
use crate::visit::{Fields, Visit};

/// Words of the fields `key_as` and `value_as`.
pub(super) const SUBJECT: &str = "subject";
pub(super) const ORIGINAL: &str = "original";
/// The field that has the partition and offset of the record that is copied.
const ORIGINAL_FIELD: &str = "original";
const PARTS: [Part; 2] = [Part::Key, Part::Value];
const OFFERED_SUBJECTS_MAX: usize = 1000;

fn name(part: Part, suffix: &str) -> String {
    format!("{}_{suffix}", part.name())
}

/// An empty form, in which the subjects that are named after the topic are chosen.
pub(super) fn offer(topic: &str, subjects: &[String]) -> Fields {
    let mut fields = Fields::default();
    for part in PARTS.into_iter().filter(|part| subjects.contains(&part.subject(topic))) {
        fields.set(&name(part, "as"), SUBJECT);
    }
    fields
}

/// In the form for a copy, puts JSON in the place of the bytes that can be decoded.
pub(super) async fn decode_copy(
    visit: &Visit,
    record: &ConsumerRecord,
    bytes_max: usize,
    fields: &mut Fields,
) {
    let contents = Decoding::new(visit, Views { key: View::Auto, value: View::Auto }).of(record).await;
    for (part, content) in PARTS.into_iter().zip([contents.key, contents.value]) {
        if let Some(json) = content.json().filter(|json| json.len() <= bytes_max) {
            fields.set(part.name(), json);
            fields.set(&name(part, "as"), ORIGINAL);
            fields.set(ORIGINAL_FIELD, &format!("{}-{}", record.partition(), record.offset()));
        }
    }
}

/// Replaces the JSON in a record that was typed, and checks the partition of a tombstone, which depends on the encoded key.
pub(super) async fn encode(visit: &Visit, topic: &str, record: &mut ParsedRecord) -> Result<(), Failure> {
    for (part, bytes) in PARTS.into_iter().zip([&mut record.key, &mut record.value]) {
        let Some(bytes) = bytes else { continue };
        let json = visit.form.text(part.name());
        let (encoded, header) = match visit.form.text(&name(part, "as")) {
            SUBJECT => (by_subject(visit, part, json).await?, None),
            ORIGINAL => as_original(visit, topic, part, json).await?,
            _ => continue,
        };
        *bytes = encoded;
        // Readers believe this header before the payload.
        let named = (part.header().as_bytes().to_vec(), header);
        if named.1.is_none() || record.headers.iter().rfind(|one| one.0 == named.0) != Some(&named) {
            record.headers.retain(|one| one.0 != named.0);
            record.headers.extend(named.1.is_some().then_some(named));
        }
    }
    check_tombstone(visit, topic, record).await
}

async fn check_tombstone(visit: &Visit, topic: &str, record: &ParsedRecord) -> Result<(), Failure> {
    if let (Some(key), None, None) = (&record.key, &record.value, record.partition)
        && let Some(placement) = KeyPlacement::of(&visit.client, topic).await
        && let Some(partition) = placement.missed_partition(key, None, Partitioner::default())
    {
        return Err(Failure::bad_request(format!(
            "The tombstone would miss its key, because this topic's producers use the partitioner {}. Enter the partition {partition}.",
            placement.name
        )));
    }
    Ok(())
}

fn refuse_rule(rule: Option<String>) -> Result<(), Failure> {
    rule.map_or(Ok(()), |rule| {
        Err(Failure::bad_request(format!(
            "The record was not sent: {rule}. Send it with a serializer that runs rules."
        )))
    })
}

async fn by_subject(visit: &Visit, part: Part, json: &str) -> Result<Vec<u8>, Failure> {
    let form = &visit.form;
    let subject = form.get(&name(part, "subject"));
    let subject =
        subject.ok_or_else(|| Failure::bad_request(format!("Enter the subject for the {}.", part.name())))?;
    let version = version_in(form, &name(part, "version"))?;
    let encoder = Encoder::new(&visit.registry, subject, version, form.get(&name(part, "message"))).await?;
    refuse_rule(rules::of_subject(&visit.registry, subject, version).await?)?;
    encoder.encode(json).map_err(|reason| {
        let (part, version) = (part.name(), encoder.version);
        Failure::bad_request(format!("The {part} does not match version {version} of {subject}: {reason}"))
    })
}

/// With the value of the header that names the schema, if the original has one.
async fn as_original(
    visit: &Visit,
    topic: &str,
    part: Part,
    json: &str,
) -> Result<(Vec<u8>, Option<Vec<u8>>), Failure> {
    let (partition, offset) = visit.form.required(ORIGINAL_FIELD)?.split_once('-').unwrap_or_default();
    let mut place = Fields::default();
    for (name, value) in [("topic", topic), ("partition", partition), ("offset", offset)] {
        place.set(name, value);
    }
    let original = find(visit, &place).await?;
    let (header, bytes) = (part.header_of(&original), part.of(&original).unwrap_or_default());
    // Encoding need not give the same bytes again, and those of a key decide its partition and what it replaces.
    let decoded = visit.decoder.decode(topic, part, header, bytes).await;
    let is_unchanged = matches!(&decoded, Decoded::Json { json: before, .. } if before == json);
    if !is_unchanged && let Decoded::Json { id, .. } = decoded {
        refuse_rule(rules::of_schema(&visit.registry, id, &part.subject(topic)).await?)?;
    }
    let encoded = match is_unchanged {
        true => bytes.to_vec(),
        false => visit.decoder.encode_like(topic, part, header, bytes, json).await.map_err(|reason| {
            Failure::bad_request(format!(
                "The {} does not match the schema of the original record: {reason}",
                part.name()
            ))
        })?,
    };
    Ok((encoded, header.map(Vec::from)))
}

/// What a key or value may be written as, with the labels.
pub(super) fn choices(fields: &Fields) -> Vec<(&'static str, &'static str)> {
    let mut choices = vec![("", "Text"), ("hex", "Hex"), (SUBJECT, "JSON with schema")];
    if fields.get(ORIGINAL_FIELD).is_some() {
        choices.push((ORIGINAL, "JSON with original schema"));
    }
    choices
}

/// The style sheet shows them while [`SUBJECT`] is chosen.
pub(super) fn subject_fields(topic: &str, part: Part, fields: &Fields) -> Html {
    let input = |suffix: &str, otherwise: &str, placeholder: &str| {
        let name = name(part, suffix);
        html! {
            input type="text" name=(name) value=(fields.get(&name).unwrap_or(otherwise)) placeholder=(placeholder)
                list=[(suffix == "subject").then_some("subjects")] autocomplete="off" spellcheck="false";
        }
    };
    html! {
        div.record-subject {
            (page::field("Subject", "", input("subject", &part.subject(topic), "")))
            (page::field("Version", "", input("version", "", "Latest")))
            (page::field("Protobuf message", "", input("message", "", "First message")))
        }
    }
}

/// What both parts share. The topic's own subjects are offered first.
pub(super) fn hidden_fields(topic: &str, fields: &Fields, subjects: &[String]) -> Html {
    let (own, others): (Vec<_>, Vec<_>) =
        subjects.iter().partition(|subject| topic_of(subject) == Some(topic));
    html! {
        @if let Some(place) = fields.get(ORIGINAL_FIELD) { input type="hidden" name=(ORIGINAL_FIELD) value=(place); }
        datalist #subjects { @for subject in own.iter().chain(&others).take(OFFERED_SUBJECTS_MAX) { option value=(subject) {} } }
    }
}
