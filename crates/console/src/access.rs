//! Who may do what, and how much: users, ACLs and quotas; and who has done what.

mod audit;
mod quotas;
mod rights;
mod users;

use axum::Router;
use axum::routing::{get, post};
use maud::{Markup, html};

use crate::page;
use crate::visit::{Fields, Visit};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/users", get(users::list).post(users::save))
        .route("/users/delete", post(users::delete))
        .route("/rights", get(rights::list).post(rights::add))
        .route("/rights/delete", post(rights::delete))
        .route("/quotas", get(quotas::list).post(quotas::set))
        .route("/quotas/delete", post(quotas::delete))
        .route("/audit", get(audit::list))
}

/// A form that folds open.
fn panel(visit: &Visit, title: &str, path: &str, fields: Markup, button: &str) -> Markup {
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
fn delete_cell(visit: &Visit, path: &str, question: &str, fields: &[(&str, &str)]) -> Markup {
    let content = html! {
        @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
        button.small.danger title=(question) { "Delete" }
    };
    html! { td.num.row-action { (visit.post_confirmed(path, question, content)) } }
}

fn text_field(typed: &Fields, label: &str, name: &str, placeholder: &str, is_required: bool) -> Markup {
    let input = html! { input type="text" name=(name) value=(typed.text(name)) placeholder=(placeholder) required[is_required] autocomplete="off"; };
    page::field(label, "", input)
}

fn select_field(
    typed: &Fields,
    label: &str,
    name: &str,
    options: &mut dyn Iterator<Item = &'static str>,
) -> Markup {
    let options =
        html! { @for option in options { option selected[option == typed.text(name)] { (option) } } };
    page::field(label, "", html! { select name=(name) { (options) } })
}
