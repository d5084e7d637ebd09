//! The users that log in with SCRAM.

use axum::response::Response;
use maud::{Html, html};
use ottla_admin::principals::check_new_user;
use ottla_client_sdk::{ScramMechanism, User};

use super::{delete_cell, panel, text_field};
use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::table::{Key, Table};
use crate::visit::Visit;

const NO_PASSWORDS: &str = "The console does not accept passwords over an unencrypted network connection. Use an SSH tunnel or the ottla user command.";

pub(super) async fn list(visit: Visit) -> Page {
    let body = match visit.admin().list_users().await {
        Ok(users) => table(&visit, &users),
        Err(error) => visit.error(&error).await,
    };
    Page::new(Section::Users, "Users", body)
        .subtitle(html! { "Users with SCRAM credentials. Users that authenticate with PLAIN, OAuth or a certificate are not stored in the cluster." })
}

fn table(visit: &Visit, users: &[User]) -> Html {
    let table = Table::new(visit, ["User", "Mechanisms", "", ""]);
    let mut listing = Listing::new(table, users.iter().collect(), |user| user.name.clone());
    listing.sort(|user| {
        let mechanisms: String = user.mechanisms.iter().map(|(mechanism, _)| mechanism.name()).collect();
        [user.name.as_str().into(), mechanisms.into(), Key::Unknown, Key::Unknown]
    });
    let rows = html! {
        @for User { name, mechanisms, .. } in listing.shown() {
            tr {
                td { strong { (name) } }
                td { @for (mechanism, _) in mechanisms { (page::badge(Tone::Neutral, mechanism.name())) " " } }
                td { a href=(visit.link("/rights", &[("q", &format!("User:{name}"))])) { "Show ACLs" } }
                (delete_cell(visit, "/users/delete", &format!("Delete the user {name}?"), &[("name", name)]))
            }
        }
    };
    let typed = visit.typed("/users");
    let fields = html! {
        (text_field(typed, "Name", "name", "", true))
        (page::field("Password", "", html! { input type="password" name="password" required autocomplete="new-password"; }))
    };
    html! {
        (listing.render("users", "No SCRAM credentials have been created.", rows))
        @if visit.is_private {
            (panel(visit, "Add a user or change a password", "/users", fields, "Save user"))
        } @else if !visit.read_only {
            p.muted { (NO_PASSWORDS) }
        }
    }
}

pub(super) async fn save(visit: Visit) -> Result<Response, Failure> {
    if !visit.is_private {
        return Err(Failure::bad_request(NO_PASSWORDS));
    }
    let (name, password) = (visit.form.required("name")?, visit.form.required("password")?);
    if let Err(why) = check_new_user(name)
        && !visit.admin().list_users().await?.iter().any(|user| user.name == name)
    {
        return Err(Failure::bad_request(format!("The user was not created: {why}.")));
    }
    for mechanism in ScramMechanism::ALL {
        visit.admin().set_password(name, mechanism, password).await?;
    }
    Ok(visit.done(&format!("Set the password of {name}."), &visit.link("/users", &[])))
}

pub(super) async fn delete(visit: Visit) -> Result<Response, Failure> {
    let (name, admin) = (visit.form.required("name")?, visit.admin());
    let user = admin.list_users().await?.into_iter().find(|user| user.name == name);
    let user = user.ok_or_else(|| Failure::not_found(format!("The user {name} does not exist.")))?;
    let mechanisms = user.mechanisms.into_iter().map(|(mechanism, _)| mechanism).collect();
    for mechanism in ottla_admin::users::deletion_order(mechanisms, visit.session.options.mechanism()) {
        admin.delete_password(name, mechanism).await?;
    }
    Ok(visit.done(
        &format!("Deleted the user {name}. The user's ACLs were not deleted."),
        &visit.link("/users", &[]),
    ))
}
