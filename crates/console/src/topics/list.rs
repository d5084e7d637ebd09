//! The list of topics.

use maud::html;
use ottla_admin::copies;
use ottla_admin::history::Measure;
use ottla_admin::units::count_text;
use ottla_client_sdk::Topic;

use super::figures::Figures;
use super::traffic::Rates;
use super::{health, health_rank, replication_factor};
use crate::icons::Icon;
use crate::listing::{self, Listing};
use crate::page::{self, Failure, Page, Section, Tone};
use crate::table::Table;
use crate::visit::Visit;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let admin = visit.admin();
    let state = visit.cluster_state().await;
    let mut all = state.metadata_source(&admin).list_topics().await?;
    all.iter_mut().for_each(|topic| state.correct(topic));
    let shows_internal = visit.query.get("internal").is_some();
    let internal_count =
        all.iter().filter(|topic| topic.is_internal && listing::is_found(&visit, &topic.name)).count();
    let topics: Vec<&Topic> = all.iter().filter(|topic| shows_internal || !topic.is_internal).collect();
    let (closed, rates) = tokio::join!(copies::closed(&admin), Rates::ask(&admin));
    let table = Table::new(
        &visit,
        ["Name", "State", "#Partitions", "#Replicas", "#Written", "#Read", "#Records", "#Size"],
    )
    .minor(&["#Partitions", "#Replicas", "#Written", "#Read"]);
    let mut listing = Listing::new(table, topics, |topic| topic.name.to_string());
    // The figures have a limit of their own.
    let of_all = match listing.needs(&["#Records", "#Size"], usize::MAX) {
        Some(topics) => Some(Figures::of(&admin, topics).await),
        None => None,
    };
    listing.sort(|topic| {
        [
            topic.name.as_str().into(),
            health_rank(&topic.partitions)
                .saturating_sub(closed.contains_key(topic.name.as_str()).into())
                .into(),
            topic.partitions_count().into(),
            replication_factor(topic).into(),
            rates.of(topic, Measure::RecordsIn).into(),
            rates.of(topic, Measure::RecordsOut).into(),
            of_all.as_ref().and_then(|figures| figures.records(topic, &topic.partitions)).into(),
            of_all.as_ref().and_then(|figures| figures.size(topic, &topic.partitions)).into(),
        ]
    });
    let figures = match of_all {
        Some(figures) => figures,
        None => Figures::of(&admin, listing.shown()).await,
    };

    let rows = html! {
        @for topic in listing.shown() {
            tr {
                td {
                    (visit.topic_link(&topic.name))
                    @if topic.is_internal { " " (page::badge(Tone::Neutral, "Internal")) }
                }
                td {
                    @if let Some(closure) = closed.get(topic.name.as_str()) {
                        span title=(closure.meaning()) { (page::badge(Tone::Warn, "Read-only")) } " "
                    }
                    (health(&topic.partitions))
                }
                td.num.minor { a href=(visit.link("/topic", &[("name", &topic.name)])) title="Show traffic and partitions" {
                    (count_text(topic.partitions_count().into()))
                } }
                td.num.minor { (replication_factor(topic)) }
                td.num.minor { (rates.text(topic, Measure::RecordsIn)) }
                td.num.minor { (rates.text(topic, Measure::RecordsOut)) }
                td.num { (figures.records_text(topic, &topic.partitions)) }
                td.num { (figures.size_text(topic, &topic.partitions)) }
            }
        }
    };
    let toggle = visit.link_with(&[("internal", if shows_internal { "" } else { "on" }), ("page", "")]);
    let body = html! {
        div.row {
            (listing.search("topics"))
            span.spacer {}
            span #internal data-filtered {
                @if internal_count > 0 {
                    a.button href=(toggle) { (if shows_internal { "Hide" } else { "Show" }) " internal topics (" (internal_count) ")" }
                }
            }
        }
        (listing.results("topics", "The cluster has no topics, or you do not have permission to describe them.", rows))
        div #footnote data-filtered { @if !listing.shown().is_empty() { (rates.footnote()) (figures.footnote()) } }
    };
    let create = html! {
        @if !visit.read_only { a.button.primary href=(visit.link("/topics/new", &[])) { (Icon::Plus) "Create topic" } }
    };
    Ok(Page::new(Section::Topics, "Topics", body).actions(create))
}
