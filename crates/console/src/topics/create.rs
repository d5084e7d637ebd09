//! Creates a topic.

use axum::response::Response;
use maud::html;
use ottla_admin::configs::in_unit_of;
use ottla_client_sdk::NewTopic;

use super::{form_card, positive, textarea};
use crate::page::{self, Failure, Page, Section};
use crate::settings::UNITS_HINT;
use crate::visit::Visit;

pub(super) async fn create(visit: Visit) -> Result<Response, Failure> {
    let name = visit.form.text("name").trim();
    create_topic(&visit, name).await?;
    // Brokers learn of a topic a moment after the controller. This waits for that, if the visitor may see it at all.
    let link = match visit.client.topic(name).await {
        Ok(_) => visit.link("/records", &[("topic", name)]),
        Err(_) => visit.link("/topics", &[]),
    };
    Ok(visit.done(&format!("Created the topic {name}."), &link))
}

async fn create_topic(visit: &Visit, name: &str) -> Result<(), Failure> {
    let mut topic = NewTopic::new(name);
    if let Some(count) = positive(&visit.form, "partitions")? {
        topic = topic.partitions(count);
    }
    if let Some(count) = positive(&visit.form, "replicas")? {
        topic = topic.replication_factor(count);
    }
    for (key, value) in settings(visit.form.text("settings"))? {
        topic = topic.config(key, &value);
    }
    Ok(visit.admin().create_topic(&topic).await?)
}

fn settings(text: &str) -> Result<Vec<(&str, String)>, Failure> {
    let mut settings = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let Some((key, value)) = line.split_once('=') else {
            return Err(Failure::bad_request(format!(
                "Line {number} of the settings must have the form key=value."
            )));
        };
        settings.push((key.trim(), in_unit_of(key.trim(), value.trim()).map_err(Failure::bad_request)?));
    }
    Ok(settings)
}

pub(super) async fn show(visit: Visit) -> Page {
    let fields = visit.typed("/topics/new");
    let count = |name: &str| html! { input type="number" name=(name) min="1" placeholder="Cluster default" value=(fields.text(name)); };
    let content = html! {
        (page::field("Name", "Letters, digits, dots, underscores and hyphens.", html! {
            input type="text" name="name" value=(fields.text("name")) required autofocus autocomplete="off" spellcheck="false";
        }))
        (page::field("Partitions", "Limits how many consumers in a group can read in parallel.", count("partitions")))
        (page::field("Replication factor", "Cannot exceed the number of brokers.", count("replicas")))
        (page::field("Settings", &format!("One key=value per line. {UNITS_HINT}"), textarea(fields, "settings", 4, "retention.ms=7d")))
        div.row {
            button.primary { "Create topic" }
            a.button href=(visit.link("/topics", &[])) { "Cancel" }
        }
    };
    Page::new(Section::Topics, "Create a topic", form_card(&visit, "/topics/new", content))
        .parent("Topics", visit.link("/topics", &[]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_lines_of_key_and_value() {
        assert_eq!(
            settings(" a = 1\r\n\r\nb=x=y\r\nc=\r\nretention.ms = 2s").ok().unwrap(),
            [("a", "1"), ("b", "x=y"), ("c", ""), ("retention.ms", "2000")]
                .map(|(key, value)| (key, value.to_owned()))
        );
        assert!(settings("a=1\n\nb").unwrap_err().to_string().contains("Line 3"));
    }
}
