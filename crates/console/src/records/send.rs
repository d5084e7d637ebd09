//! Sends one record: one that was typed, or one of the log again.

use std::time::Duration;

use axum::response::Response;
use maud::{Html, html};
use ottla_admin::record_json::ParsedRecord;
use ottla_admin::schemas::Part;
use ottla_admin::units::bytes_text;
use ottla_client_sdk::{Compression, ConsumerRecord, Receipt, Record, Topic};

use super::read::{memory_bytes, size_bytes};
use super::single::find;
use super::{chosen_partition, draft, encoding, partition_input, record_link};
use crate::icons::Icon;
use crate::page::{self, Failure, Page};
use crate::schemas;
use crate::topics::{Tab, form_card, frame, textarea};
use crate::visit::{Fields, Visit};

const DELIVERY_MAX: Duration = Duration::from_secs(10);
/// The largest record that is put into the form, which the gate has to take back.
const EDITED_BYTES_MAX: usize = 1 << 20;
/// A larger record may have fitted its topic only because it was compressed.
const UNCOMPRESSED_BYTES_MAX: usize = 64 << 10;

/// With an offset in its address, the form begins as a copy of that record.
pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let subjects = schemas::subjects(&visit).await;
    let fields = if visit.is_refused("/records/send") {
        visit.form.clone()
    } else if visit.query.get("offset").is_some() {
        let record = find(&visit, &visit.query).await?;
        if memory_bytes(&record) > EDITED_BYTES_MAX {
            let most = bytes_text(EDITED_BYTES_MAX as i64);
            return Err(Failure::bad_request(format!(
                "Records larger than {most} cannot be edited. They can only be sent again unchanged."
            )));
        }
        let mut fields = draft::fields(&copy(&record));
        encoding::decode_copy(&visit, &record, EDITED_BYTES_MAX / 2, &mut fields).await;
        fields
    } else {
        encoding::offer(&topic.name, &subjects)
    };
    Ok(frame(&visit, &topic, Tab::Send, form(&visit, &topic, &fields, &subjects)).await)
}

pub(super) async fn send(visit: Visit) -> Result<Response, Failure> {
    // This comes first, since a producer would create a topic that is missing.
    let topic = visit.admin().describe_topic(visit.form.required("topic")?).await?;
    let partition = chosen_partition(&visit.form, &topic)?;
    let mut record = ParsedRecord { partition, ..draft::parse(&visit.form)? };
    encoding::encode(&visit, &topic.name, &mut record).await?;
    produce(&visit, &topic, &record, Compression::None).await
}

/// The bytes do not pass the browser. In its own topic the record keeps its partition, which its producer may have chosen by other rules.
pub(super) async fn again(visit: Visit) -> Result<Response, Failure> {
    let topic = visit.admin().describe_topic(visit.form.required("to")?.trim()).await?;
    let record = find(&visit, &visit.form).await?;
    let partition = (record.topic() == topic.name.as_str()).then_some(record.partition());
    // Every client reads gzip.
    let compression =
        if size_bytes(&record) > UNCOMPRESSED_BYTES_MAX { Compression::Gzip(-1) } else { Compression::None };
    produce(&visit, &topic, &ParsedRecord { partition, ..copy(&record) }, compression).await
}

/// Without the time: with an old one, retention could delete the copy at once.
fn copy(record: &ConsumerRecord) -> ParsedRecord {
    ParsedRecord {
        partition: Some(record.partition()),
        timestamp_ms: None,
        key: record.key().map(Vec::from),
        value: record.value().map(Vec::from),
        headers: record.headers().map(|(name, value)| (name.to_vec(), value.map(Vec::from))).collect(),
    }
}

async fn produce(
    visit: &Visit,
    topic: &Topic,
    parts: &ParsedRecord,
    compression: Compression,
) -> Result<Response, Failure> {
    let mut record = Record::to(&topic.name);
    if let Some(partition) = parts.partition {
        record = record.partition(partition);
    }
    if let Some(key) = &parts.key {
        record = record.key(key);
    }
    if let Some(value) = &parts.value {
        record = record.value(value);
    }
    for (name, value) in &parts.headers {
        record = record.header(name, value.as_deref());
    }
    // Without a producer id, a refusal names the topic rather than the cluster.
    let options =
        visit.client.producer().idempotence(false).linger(Duration::ZERO).delivery_max(DELIVERY_MAX);
    let producer = options.compression(compression).start().await?;
    let Receipt { partition, offset, .. } = producer.send(record).await?.await?;
    let link = match offset {
        Some(offset) => record_link(visit, &topic.name, partition, offset),
        None => visit.link("/records", &[("topic", &topic.name), ("partition", &partition.to_string())]),
    };
    Ok(visit.done(&format!("Sent the record to partition {partition}."), &link))
}

fn form(visit: &Visit, topic: &Topic, fields: &Fields, subjects: &[String]) -> Html {
    let written_as = |label: &str, name: &str, choices: &[(&str, &str)]| {
        page::field(
            label,
            "",
            html! {
                select name=(name) { @for (word, label) in choices { option value=(word) selected[fields.text(name) == *word] { (label) } } }
            },
        )
    };
    let bytes = &encoding::choices(fields);
    let partition_hint = match visit.query.get("offset") {
        Some(_) => {
            "This is the partition of the original record. If you change the key, clear this field to partition by key."
        }
        None => {
            "If empty, the murmur2 hash of the key selects the partition, as in the Java client. kcat and librdkafka use a different hash."
        }
    };
    let content = html! {
        input type="hidden" name="topic" value=(topic.name.as_str());
        (encoding::hidden_fields(&topic.name, fields, subjects))
        div.record-part {
            (page::field("Key", "If left empty, the key is null. For a zero-length key, select Hex.", html! {
                input.mono type="text" name="key" value=(fields.text("key")) autocomplete="off" spellcheck="false";
            }))
            (written_as("Key as", "key_as", bytes))
            (encoding::subject_fields(&topic.name, Part::Key, fields))
        }
        div.record-part {
            (page::field("Value", "Text is sent as UTF-8, with LF between lines.", textarea(fields, "value", 10, "")))
            (written_as("Value as", "value_as", bytes))
            (encoding::subject_fields(&topic.name, Part::Value, fields))
        }
        label.check {
            input type="checkbox" name="tombstone" checked[fields.get("tombstone").is_some()];
            "Tombstone: a null value, which deletes the key from a compacted topic"
        }
        div.record-part {
            (page::field("Headers", "One name=value per line; a name without = has a null value. As JSON, enter a map or a list as in an export.", textarea(fields, "headers", 3, "")))
            (written_as("Headers as", "headers_as", &[("", "Lines"), ("json", "JSON")]))
        }
        (page::field("Partition", partition_hint, partition_input(fields, topic, "Any")))
        div.row { button.primary { (Icon::Send) "Send record" } }
    };
    form_card(visit, "/records/send", content)
}
