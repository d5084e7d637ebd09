//! What is around every page: the head, the navigation, the title; and the files that it loads.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Html, html};
use ottla_admin::omissions::Omissions;

use crate::cluster_state::ClusterState;
use crate::icons::Icon;
use crate::page::{self, Page, Section, Tone};
use crate::sessions::{Origin, Session, lock};
use crate::why::with_code;
use crate::{Admission, Console};

/// Path, type and text.
const ASSETS: [(&str, &str, &str); 7] = [
    ("/assets/charts.js", "text/javascript; charset=utf-8", include_str!("../assets/charts.js")),
    ("/assets/console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("/assets/console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("/assets/logo.svg", "image/svg+xml", include_str!("../assets/logo.svg")),
    ("/assets/records.css", "text/css; charset=utf-8", include_str!("../assets/records.css")),
    ("/assets/records.js", "text/javascript; charset=utf-8", include_str!("../assets/records.js")),
    ("/assets/time.js", "text/javascript; charset=utf-8", include_str!("../assets/time.js")),
];

/// Part of the assets' addresses, so that browsers may keep them.
static ASSETS_HASH: LazyLock<u64> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    hasher.finish()
});

const NAVIGATION: [(Section, &str, &str, Icon); 13] = [
    (Section::Overview, "Overview", "/", Icon::Overview),
    (Section::Brokers, "Brokers", "/brokers", Icon::Brokers),
    (Section::Topics, "Topics", "/topics", Icon::Topics),
    (Section::Schemas, "Schemas", "/schemas", Icon::Schemas),
    (Section::Groups, "Groups", "/groups", Icon::Groups),
    (Section::Clients, "Clients", "/clients", Icon::Clients),
    (Section::Transactions, "Transactions", "/transactions", Icon::Transactions),
    (Section::Errors, "Errors", "/errors", Icon::Alert),
    (Section::Cost, "Cost", "/cost", Icon::Cost),
    (Section::Users, "Users", "/users", Icon::User),
    (Section::Rights, "ACLs", "/rights", Icon::Rights),
    (Section::Quotas, "Quotas", "/quotas", Icon::Quotas),
    (Section::Audit, "Audit trail", "/audit", Icon::Audit),
];

pub(crate) fn asset(path: &str) -> Option<Response> {
    let (_, kind, text) = ASSETS.into_iter().find(|asset| asset.0 == path)?;
    Some(([(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "max-age=86400")], text).into_response())
}

pub(crate) struct Frame<'a> {
    pub console: &'a Console,
    /// The way from this page to the console's root.
    pub base: &'a str,
    /// Without one there is no navigation.
    pub session: Option<&'a Session>,
    pub message: Option<String>,
    pub cluster: Option<&'a ClusterState>,
    pub omissions: Omissions,
}

pub(crate) fn around(page: &Page, frame: &Frame<'_>) -> Html {
    let base = frame.base;
    let asset = |name: &str| format!("{base}/assets/{name}?{:x}", *ASSETS_HASH);
    let brand = html! { a.brand href={ (base) "/" } { img src=(asset("logo.svg")) alt=""; "Ottla" span { "Console" } } };
    // Whoever is not let in learns nothing about the cluster.
    let id = frame.session.and_then(|session| lock(&session.cluster_id).clone());
    let name = frame.session.and(frame.console.name.as_deref()).or(id.as_deref());
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title) @if let Some(name) = name { " · " (name) } " · Ottla" }
                link rel="icon" href=(asset("logo.svg"));
                link rel="stylesheet" href=(asset("console.css"));
                link rel="stylesheet" href=(asset("records.css"));
                // Not deferred: it sets the theme before anything is painted.
                script src=(asset("console.js")) {}
                script src=(asset("charts.js")) defer {}
                script src=(asset("records.js")) defer {}
                script src=(asset("time.js")) defer {}
            }
            body.outside[frame.session.is_none()] {
                @if let Some(session) = frame.session {
                    a.skip href="#main" { "Skip to content" }
                    aside.side { (brand) (cluster(name, id.as_deref())) (navigation(page, frame, session)) }
                } @else {
                    (brand)
                }
                main #main tabindex="-1" data-refresh=[page.refresh_seconds] {
                    (heading(page))
                    @if let Some(message) = &frame.message {
                        div role="status" { (page::notice(Tone::Ok, html! { (message) })) }
                    }
                    @if page.refresh_seconds.is_some() { (refresh_status()) }
                    (cluster_state(page, frame.cluster))
                    (incomplete(&frame.omissions))
                    (page.body)
                }
            }
        }
    }
}

/// The script fills it whenever the page may not show the present state.
fn refresh_status() -> Html {
    html! {
        div.notice.warn role="status" data-refresh-status hidden {
            (Icon::Alert) span {} button.small type="button" data-resume { "Resume" }
        }
    }
}

/// The overview has its own account of the cluster's health.
fn cluster_state(page: &Page, state: Option<&ClusterState>) -> Html {
    let state = state.filter(|state| state.is_doubtful() && page.section != Some(Section::Overview));
    html! {
        div #cluster-state data-live role="status" hidden[state.is_none()] { @if let Some(state) = state { (state.notice()) } }
    }
}

/// The element is always there, so that a refresh can fill it.
fn incomplete(omissions: &Omissions) -> Html {
    let content = html! {
        strong { "Incomplete: " }
        @match &omissions.texts()[..] {
            [text] => { (with_code(text)) "." },
            all => ul { @for text in all { li { (with_code(text)) } } },
        }
    };
    html! {
        div #omissions data-live role="status" hidden[omissions.is_empty()] {
            @if !omissions.is_empty() { (page::notice(Tone::Warn, content)) }
        }
    }
}

fn cluster(name: Option<&str>, id: Option<&str>) -> Html {
    html! {
        @if let Some(name) = name {
            div.cluster title={ "Cluster " (id.unwrap_or(name)) } {
                span { "Cluster" }
                strong.clip { (name) }
                @if let Some(id) = id.filter(|id| *id != name) { span.clip { (id) } }
            }
        }
    }
}

fn navigation(page: &Page, frame: &Frame<'_>, session: &Session) -> Html {
    let Frame { console, base, .. } = frame;
    html! {
        nav aria-label="Main" {
            @for (section, label, path, icon) in NAVIGATION {
                @if section == Section::Users { span.heading { "Access" } }
                a href={ (base) (path) } aria-current=[(page.section == Some(section)).then_some("page")] {
                    (icon) (label)
                }
            }
        }
        footer {
            @if console.read_only { (page::badge(Tone::Info, "Read-only")) }
            @if let Some(user) = &session.user { span.user { (Icon::User) span.clip { (user) } } }
            button type="button" data-theme-toggle { (Icon::Theme) span { "Switch theme" } }
            // Behind a sign-on proxy, the next request would begin a session again.
            @if !matches!(console.admission, Admission::Open) && !matches!(session.origin, Origin::Proxy { .. }) {
                form method="post" action={ (base) "/logout" } {
                    input type="hidden" name="csrf" value=(session.form_token);
                    button { (Icon::Leave) span { "Log out" } }
                }
            }
        }
    }
}

fn heading(page: &Page) -> Html {
    html! {
        header.title {
            div {
                @if !page.parents.is_empty() {
                    nav.parents aria-label="Breadcrumb" {
                        @for (label, link) in &page.parents { a href=(link) { (label) } span aria-hidden="true" { "/" } }
                    }
                }
                h1 { (page.title) }
                @if let Some(subtitle) = &page.subtitle { div.subtitle { (subtitle) } }
            }
            @if let Some(actions) = &page.actions { div.row { (actions) } }
        }
    }
}
