//! The list of topics.

use maud::html;
use ottla_admin::units::count_text;
use ottla_client_sdk::Topic;

use super::figures::Figures;
use super::{health, replication_factor};
use crate::icons::Icon;
use crate::page::{self, Failure, Page, Paging, Section, Tone};
use crate::visit::Visit;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let admin = visit.admin();
    let all = admin.list_topics().await?;
    let search = visit.query.text("q").trim().to_ascii_lowercase();
    let shows_internal = visit.query.get("internal").is_some();
    let mut topics: Vec<&Topic> =
        all.iter().filter(|topic| topic.name.to_ascii_lowercase().contains(&search)).collect();
    let internal_count = topics.iter().filter(|topic| topic.is_internal).count();
    topics.retain(|topic| shows_internal || !topic.is_internal);
    let paging = Paging::new(&visit, topics.len());
    let shown = paging.of(&topics);
    let figures = Figures::of(&admin, shown).await;

    let rows = html! {
        @for topic in shown {
            tr {
                td {
                    (visit.topic_link(&topic.name))
                    @if topic.is_internal { " " (page::badge(Tone::Neutral, "Internal")) }
                }
                td { (health(&topic.partitions)) }
                td.num { (count_text(topic.partitions_count().into())) }
                td.num { (replication_factor(topic)) }
                td.num { a href=(visit.link("/records", &[("topic", &topic.name)])) title="Show the records" {
                    (figures.records(topic, &topic.partitions))
                } }
                td.num { (figures.size(topic, &topic.partitions)) }
            }
        }
    };
    let content = match (shown.is_empty(), search.is_empty()) {
        (false, _) => page::table(&["Name", "State", "#Partitions", "#Replicas", "#Records", "#Size"], rows),
        (true, true) => page::empty("No topics", "There are none yet, or none that you may describe."),
        (true, false) => page::empty("No such topic", "No name contains that text."),
    };
    let toggle = visit.link_with(&[("internal", if shows_internal { "" } else { "on" }), ("page", "")]);
    let body = html! {
        div.row {
            (page::search(&visit, "Search topics"))
            span.spacer {}
            @if internal_count > 0 {
                a.button href=(toggle) { (if shows_internal { "Hide" } else { "Show" }) " internal topics (" (internal_count) ")" }
            }
        }
        (page::card("", content))
        (paging.links(&visit))
        @if !shown.is_empty() { (figures.footnote()) }
    };
    let create = html! {
        @if !visit.read_only { a.button.primary href=(visit.link("/topics/new", &[])) { (Icon::Plus) "Create topic" } }
    };
    Ok(Page::new(Section::Topics, "Topics", body).actions(create))
}
