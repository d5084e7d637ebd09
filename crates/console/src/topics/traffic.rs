//! What is written to topics and read from them, where the brokers remember it.

use std::time::Duration;

use maud::{Html, html};
use ottla_admin::history::{History, Kind, Measure, Query, Subject};
use ottla_client_sdk::{Admin, Error, Topic};

use crate::curves::{self, Curves};
use crate::format;
use crate::visit::Visit;

/// What the rates in the list are averages of.
const WINDOW: Duration = Duration::from_secs(60);

/// `None` for a cluster without a history.
pub(super) async fn charts(visit: &Visit, topic: &Topic) -> Option<Html> {
    let query = Query { kinds: &[Kind::Topic], topics: &[&topic.name], ..Query::default() };
    Some(match curves::ask(visit, query, 1).await.transpose()? {
        Ok(history) => {
            let curves = Curves::of(&history, |_| true);
            html! { (curves::ranges(visit)) div.grid { (curves.traffic()) } (curves.note()) }
        }
        Err(error) => visit.error(&error).await,
    })
}

/// The rates of all topics in the last minute. Idle topics cost nothing.
pub(super) struct Rates(Result<Option<History>, Error>);

impl Rates {
    pub async fn ask(admin: &Admin) -> Rates {
        let query = Query { kinds: &[Kind::Topic], age_max: WINDOW, step: WINDOW / 4, ..Query::default() };
        Rates(History::ask(admin, &query).await)
    }

    pub fn of(&self, topic: &Topic, measure: Measure) -> Option<f64> {
        let history = self.0.as_ref().ok()?.as_ref()?;
        Some(history.rate(&Subject::Topic(topic.name.to_string()), measure, WINDOW))
    }

    pub fn text(&self, topic: &Topic, measure: Measure) -> Html {
        self.of(topic, measure).map_or(html! { (format::UNKNOWN) }, format::records_rate)
    }

    pub fn footnote(&self) -> Html {
        self.0.iter().flatten().for_each(History::report_omissions);
        html! {
            p.muted.small {
                @match &self.0 {
                    Ok(Some(_)) => { "“Written” and “Read” are records per second, averaged over the last minute." },
                    Ok(None) => "This cluster does not report write and read rates.",
                    Err(error) => strong { "Rates are unknown: " (error) "." },
                }
            }
        }
    }
}
