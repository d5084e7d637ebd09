//! The list of brokers.

mod detail;
pub(crate) mod disk_activity;

use std::collections::BTreeMap;

use axum::Router;
use axum::routing::{get, post};
use maud::{Html, html};
use ottla_admin::brokers::{self, Load};
use ottla_admin::lookups::PATIENCE;
use ottla_admin::omissions;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{Admin, Broker, BrokerCondition, Error, LogDirectory};
use tokio::time::timeout;

use crate::format;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::table::Table;
use crate::visit::Visit;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/brokers", get(list))
        .route("/broker", get(detail::show))
        .route("/broker/settings", post(detail::change))
}

async fn list(visit: Visit) -> Result<Page, Failure> {
    let (brokers, directories) = Brokers::look_up(&visit).await?;
    let body = html! { (brokers.degradations(None)) (page::card("", brokers.table(&visit))) (directories.err().unwrap_or_default()) };
    Ok(Page::new(Section::Brokers, "Brokers", body))
}

/// The log directories of all brokers, or the notice of the error.
pub(crate) async fn directories(admin: &Admin) -> Result<Vec<LogDirectory>, Html> {
    match timeout(PATIENCE, admin.describe_log_directories()).await {
        Ok(described) => described.map_err(|error| page::error(&error)),
        Err(_elapsed) => {
            omissions::report("log sizes are unknown, because a broker did not respond in time");
            Err(Html::default())
        }
    }
}

pub(crate) struct Brokers {
    pub online: Vec<Broker>,
    /// Those among `online` that do not respond.
    pub silent: Vec<i32>,
    pub offline: Vec<Broker>,
    pub conditions: Vec<BrokerCondition>,
    pub controller: Option<i32>,
    pub loads: BTreeMap<i32, Load>,
}

impl Brokers {
    async fn look_up(visit: &Visit) -> Result<(Brokers, Result<Vec<LogDirectory>, Html>), Error> {
        let (any, state) = (visit.admin(), visit.cluster_state().await);
        let admin = state.metadata_source(&any);
        let cluster = admin.describe_cluster().await?;
        let (topics, offline, conditions, controller, directories) = tokio::join!(
            admin.list_topics(),
            brokers::offline(admin, &cluster),
            brokers::conditions(admin),
            brokers::controller(admin, &cluster, PATIENCE),
            directories(&any),
        );
        let mut topics = topics?;
        topics.iter_mut().for_each(|topic| state.correct(topic));
        let silent = state.unreachable.iter().map(|broker| broker.id).collect();
        let loads = brokers::loads(&topics, directories.as_deref().unwrap_or_default());
        Ok((
            Brokers { online: cluster.brokers, silent, offline: offline?, conditions, controller, loads },
            directories,
        ))
    }

    fn all(&self) -> impl Iterator<Item = &Broker> {
        self.online.iter().chain(&self.offline)
    }

    fn is_online(&self, id: i32) -> bool {
        self.online.iter().any(|broker| broker.id == id) && !self.silent.contains(&id)
    }

    fn load(&self, id: i32) -> Load {
        self.loads.get(&id).copied().unwrap_or_default()
    }

    fn state(&self, id: i32) -> Html {
        html! {
            @if self.is_online(id) { (page::badge(Tone::Ok, "online")) }
            @else if self.silent.contains(&id) { (page::badge(Tone::Bad, "not responding")) }
            @else { (page::badge(Tone::Bad, "offline")) }
            @if self.controller == Some(id) { " " (page::badge(Tone::Info, "controller")) }
            @if let Some(condition) = self.conditions.iter().find(|it| it.broker == id) {
                @if condition.is_cordoned { " " (page::badge(Tone::Info, "cordoned")) }
                @if condition.degradation.is_some() { " " (page::badge(Tone::Warn, "degraded")) }
            }
        }
    }

    /// A notice for each degraded broker, or only for this one.
    fn degradations(&self, only: Option<i32>) -> Html {
        let shown = self.conditions.iter().filter(|it| only.is_none_or(|id| id == it.broker));
        html! {
            @for text in shown.filter_map(brokers::degradation_text) {
                (page::notice(Tone::Warn, html! { strong { "Degraded broker" } ": " (text) "." }))
            }
        }
    }

    pub fn table(&self, visit: &Visit) -> Html {
        let headers = ["Broker", "State", "Address", "Rack", "#Replicas", "#Leaders", "#Size"];
        let table = Table::named(visit, "brokers", headers).minor(&headers[2..6]);
        let mut all: Vec<_> = self.all().map(|broker| (broker, self.load(broker.id))).collect();
        table.sort(&mut all, |(broker, load)| {
            [
                broker.id.into(),
                i64::from(self.is_online(broker.id)).into(),
                broker.address().into(),
                broker.rack.as_deref().into(),
                load.replicas.into(),
                load.leaders.into(),
                load.bytes.into(),
            ]
        });
        table.render(html! {
            @for (broker, load) in &all {
                tr {
                    td.nowrap { a href=(visit.link("/broker", &[("id", &broker.id.to_string())])) { "Broker " (broker.id) } }
                    td.nowrap { (self.state(broker.id)) }
                    td.mono.minor { (broker.address()) }
                    td.minor { (broker.rack.as_deref().unwrap_or(format::UNKNOWN)) }
                    td.num.minor { (count_text(load.replicas)) }
                    td.num.minor { (count_text(load.leaders)) }
                    td.num { (load.bytes.map_or(format::UNKNOWN.to_owned(), bytes_text)) }
                }
            }
        })
    }
}
