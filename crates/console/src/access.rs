//! Who may do what, and how much: users, ACLs and quotas; and who has done what.

mod audit;
mod quotas;
mod rights;
mod users;

use axum::Router;
use axum::routing::{get, post};
use maud::{Html, html};
use ottla_admin::audit::{SETTING, TOPIC};
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_client_sdk::{ConfigEntry, Operation, Resource};

use crate::page::{self, Failure, Page, Section};
use crate::permissions::Target;
use crate::visit::{Fields, Visit};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/users", get(list_users).post(users::save))
        .route("/users/delete", post(users::delete))
        .route("/rights", get(list_acls).post(rights::add))
        .route("/rights/delete", post(rights::delete))
        .route("/quotas", get(list_quotas).post(quotas::set))
        .route("/quotas/delete", post(quotas::delete))
        .route("/audit", get(list_events))
}

async fn list_users(visit: Visit) -> Page {
    match visit.require("Listing users", Operation::Describe, Target::Cluster).await {
        Ok(()) => users::list(visit).await,
        Err(failure) => Page::new(Section::Users, "Users", failure.notice()),
    }
}

async fn list_acls(visit: Visit) -> Page {
    match visit.require("Listing ACLs", Operation::Describe, Target::Cluster).await {
        Ok(()) if lacks_authorizer(&visit).await => {
            let hint =
                "All clients have full access. To enable ACLs, set authorizer.class.name on the brokers.";
            Page::new(
                Section::Rights,
                "ACLs",
                page::card("", page::empty("This cluster has no authorizer", hint)),
            )
        }
        Ok(()) => rights::list(visit).await,
        Err(failure) => Page::new(Section::Rights, "ACLs", failure.notice()),
    }
}

/// Asking such a cluster for its ACLs would be recorded as an error. False if it is unknown.
async fn lacks_authorizer(visit: &Visit) -> bool {
    let admin = visit.admin();
    let settings = async {
        let Some(broker) = admin.describe_cluster().await?.brokers.pop() else { return Ok(Vec::new()) };
        admin.describe_configs(&Resource::Broker(broker.id)).await
    };
    let is_unset =
        |entry: &ConfigEntry| entry.key == "authorizer.class.name" && entry.value.as_deref() == Some("");
    visit.may(Operation::DescribeConfigs, Target::Cluster).await
        && briefly(PATIENCE, settings).await.is_some_and(|entries| entries.iter().any(is_unset))
}

async fn list_quotas(visit: Visit) -> Page {
    match visit.require("Listing quotas", Operation::DescribeConfigs, Target::Cluster).await {
        Ok(()) => quotas::list(visit).await,
        Err(failure) => Page::new(Section::Quotas, "Quotas", failure.notice()),
    }
}

async fn list_events(visit: Visit) -> Result<Page, Failure> {
    // Asking for a topic that is missing or hidden would be recorded as an error.
    let is_listed = visit.admin().list_topics().await?.iter().any(|topic| topic.name == TOPIC);
    if is_listed && visit.may(Operation::Read, Target::Topic(TOPIC)).await {
        return Ok(audit::list(visit).await);
    }
    let hint = format!(
        "Ottla brokers create the topic {TOPIC} when they run with {SETTING}=true. Reading it requires the Read permission on that topic."
    );
    let body = page::empty("This cluster has no audit topic, or you may not read it", &hint);
    Ok(Page::new(Section::Audit, "Audit trail", page::card("", body)))
}

/// A form that folds open.
fn panel(visit: &Visit, title: &str, path: &str, fields: Html, button: &str) -> Html {
    html! {
        @if !visit.read_only {
            details.panel open[visit.is_refused(path)] {
                summary { (title) }
                (visit.post(path, html! { div.toolbar { (fields) } div.row { button.primary { (button) } } }))
            }
        }
    }
}

/// The last cell of a row. `fields` identify what is deleted.
fn delete_cell(visit: &Visit, path: &str, question: &str, fields: &[(&str, &str)]) -> Html {
    let content = html! {
        @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
        button.small.danger title=(question) { "Delete" }
    };
    html! { td.num.row-action { (visit.post_confirmed(path, question, content)) } }
}

fn text_field(typed: &Fields, label: &str, name: &str, placeholder: &str, is_required: bool) -> Html {
    let input = html! { input type="text" name=(name) value=(typed.text(name)) placeholder=(placeholder) required[is_required] autocomplete="off"; };
    page::field(label, "", input)
}

fn select_field(
    typed: &Fields,
    label: &str,
    name: &str,
    options: &mut dyn Iterator<Item = &'static str>,
) -> Html {
    let options =
        html! { @for option in options { option selected[option == typed.text(name)] { (option) } } };
    page::field(label, "", html! { select name=(name) { (options) } })
}
