//! Why nothing arrives in a topic: findings, who is refused, and who writes. The topic need not exist.

use maud::{Html, html};
use ottla_admin::times::ago;
use ottla_admin::why::topic::TopicWhy;
use ottla_admin::{omissions, refusals};
use ottla_client_sdk::TopicWriter;

use super::{Tab, frame};
use crate::page::{self, Failure, Page, Section, Tone};
use crate::table::Table;
use crate::visit::Visit;
use crate::{format, why};

const REFRESH_SECONDS: u32 = 10;
const WRITERS_MAX: usize = 200;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let name = visit.query.required("name")?;
    let TopicWhy { findings, errors, writers, summary } = TopicWhy::ask(&visit.client, name).await?;
    let has_errors = errors.entries.iter().any(|(_, one)| refusals::is_recent(one));
    let body = html! {
        div.stack #why data-live {
            @if findings.is_empty() && !has_errors && !omissions::exist() {
                (page::notice(Tone::Ok, html! { strong { "No findings" } ": no problems with producing to this topic were detected." }))
            }
            (why::findings(&visit, None, &findings))
            (why::related_errors(&visit, &errors))
            @if let Ok(summary) = &summary {
                (page::card("Producers", writers_table(&visit, writers)))
                p.muted.small { "This topic: " (summary) "." }
            }
        }
    };
    let page = match summary {
        Ok(_) => frame(&visit, &visit.admin().describe_topic(name).await?, Tab::Why, body).await,
        Err(_) => Page::new(Section::Topics, name, body).parent("Topics", visit.link("/topics", &[])),
    };
    Ok(page.refresh(REFRESH_SECONDS))
}

fn writers_table(visit: &Visit, writers: Option<Vec<TopicWriter>>) -> Html {
    let Some(mut writers) = writers else {
        return page::empty("Unknown", "The cluster has not reported the topic's producers.");
    };
    if writers.is_empty() {
        return page::empty("No producers", "The brokers have not recorded any producer for this topic.");
    }
    let table = Table::new(visit, ["Client", "Host", "User", "Transactional id", "#Last write"]);
    table.sort(&mut writers, |one| {
        [
            one.client_id.as_str().into(),
            one.host.as_str().into(),
            one.user.as_str().into(),
            one.transactional_id.as_deref().into(),
            one.last_timestamp_ms.into(),
        ]
    });
    table.render(html! {
        @for one in writers.iter().take(WRITERS_MAX) {
            tr {
                td { (one.client_id) }
                td.mono { (one.host) }
                td { (one.user) }
                td { (one.transactional_id.as_deref().unwrap_or(format::UNKNOWN)) }
                td.num { (ago(one.last_timestamp_ms)) }
            }
        }
        @if writers.len() > WRITERS_MAX { tr { td.muted colspan="5" { "and " (writers.len() - WRITERS_MAX) " more" } } }
    })
}
