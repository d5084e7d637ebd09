//! Sends one record.

use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use maud::{Markup, html};
use ottla_client_sdk::{Receipt, Record, Topic};

use super::{chosen_partition, partition_input};
use crate::icons::Icon;
use crate::page::{self, Failure, Page};
use crate::topics::{Tab, form_card, frame, refused, textarea};
use crate::visit::{Fields, Visit};

const DELIVERY_MAX: Duration = Duration::from_secs(10);

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    Ok(form(&visit, &topic, Markup::default()))
}

pub(super) async fn send(visit: Visit) -> Result<Response, Failure> {
    // This comes first, since a producer would create a topic that is missing.
    let topic = visit.admin().describe_topic(visit.form.required("topic")?).await?;
    let Receipt { partition, offset, .. } = match produce(&visit, &topic).await {
        Ok(receipt) => receipt,
        Err(failure) => return Ok(refused(failure, |notice| form(&visit, &topic, notice)).into_response()),
    };
    let (name, partition) = (topic.name.as_str(), partition.to_string());
    let link = match offset.map(|offset| offset.to_string()) {
        Some(offset) => {
            visit.link("/record", &[("topic", name), ("partition", &partition), ("offset", &offset)])
        }
        None => visit.link("/records", &[("topic", name), ("partition", &partition)]),
    };
    Ok(visit.done(&format!("Sent the record to partition {partition}."), &link))
}

async fn produce(visit: &Visit, topic: &Topic) -> Result<Receipt, Failure> {
    let fields = &visit.form;
    let mut record = Record::to(&topic.name);
    if let Some(partition) = chosen_partition(fields, topic)? {
        record = record.partition(partition);
    }
    if let Some(key) = fields.get("key") {
        record = record.key(key);
    }
    let value = value(fields.text("value"), fields.get("tombstone").is_some())?;
    if let Some(value) = &value {
        record = record.value(value);
    }
    for (name, value) in headers(fields.text("headers")) {
        record = record.header(name, value.map(str::as_bytes));
    }
    // Without a producer id, a refusal names the topic rather than the cluster.
    let options =
        visit.client.producer().idempotence(false).linger(Duration::ZERO).delivery_max(DELIVERY_MAX);
    let producer = options.start().await?;
    Ok(producer.send(record).await?.await?)
}

/// Browsers send each line break as CRLF, though it was typed as LF.
fn value(text: &str, is_tombstone: bool) -> Result<Option<String>, Failure> {
    if is_tombstone && !text.is_empty() {
        return Err(Failure::bad_request("A tombstone has no value. Clear the value, or untick Tombstone."));
    }
    Ok((!is_tombstone).then(|| text.replace("\r\n", "\n")))
}

fn headers(text: &str) -> Vec<(&str, Option<&str>)> {
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    lines.map(|line| line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value)))).collect()
}

/// After a refusal it has what was typed.
fn form(visit: &Visit, topic: &Topic, notice: Markup) -> Page {
    let fields: &Fields = &visit.form;
    let content = html! {
        input type="hidden" name="topic" value=(topic.name.as_str());
        (page::field("Key", "If empty, the key is null.", html! {
            input.mono type="text" name="key" value=(fields.text("key")) autocomplete="off" spellcheck="false";
        }))
        (page::field("Value", "Sent as UTF-8, with LF between lines.", textarea(fields, "value", 10, "")))
        label.check {
            input type="checkbox" name="tombstone" checked[fields.get("tombstone").is_some()];
            "Tombstone: a null value, which deletes the key from a compacted topic"
        }
        (page::field("Headers", "One name=value on each line. A name alone has a null value.", textarea(fields, "headers", 3, "")))
        (page::field("Partition", "If empty, the key decides.", partition_input(fields, topic, "Any")))
        div.row { button.primary { (Icon::Send) "Send record" } }
    };
    frame(visit, topic, Tab::Send, html! { (notice) (form_card(visit, "/records/send", content)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_sent_as_typed() {
        assert_eq!(value("\r\n a\r\nb ", false).ok(), Some(Some("\n a\nb ".to_owned())));
        assert_eq!(value("", false).ok(), Some(Some(String::new())));
        assert_eq!(value("", true).ok(), Some(None));
        assert!(value("a", true).is_err());
        assert_eq!(headers("a=b=c\r\n\r\na=\r\nn\r\n"), [("a", Some("b=c")), ("a", Some("")), ("n", None)]);
    }
}
