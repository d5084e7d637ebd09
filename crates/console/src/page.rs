//! What a handler returns, and the parts that pages are made of.

use std::fmt;

use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{Html, html};
use ottla_admin::error::PlanError;
use ottla_admin::schemas::RegistryError;
use ottla_admin::units::count_text;
use ottla_admin::{names, refusals};
use ottla_client_sdk::{Error, ErrorCode};

use crate::gate::CLIENT_ID;
use crate::guard::Rejection;
use crate::icons::Icon;
use crate::visit::Visit;

const ROWS_PER_PAGE: usize = 50;

/// An entry of the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Brokers,
    Topics,
    Schemas,
    Groups,
    Clients,
    Transactions,
    Errors,
    Cost,
    Users,
    Rights,
    Quotas,
    Audit,
}

/// A page without its layout, which the gate adds.
#[derive(Clone)]
pub(crate) struct Page {
    pub section: Option<Section>,
    pub title: String,
    pub body: Html,
    pub subtitle: Option<Html>,
    pub actions: Option<Html>,
    pub parents: Vec<(String, String)>,
    pub refresh_seconds: Option<u32>,
    status: StatusCode,
}

impl Page {
    pub(crate) fn new(section: Section, title: impl Into<String>, body: Html) -> Page {
        Page { section: Some(section), title: title.into(), ..Page::outside("", body) }
    }

    /// A page of no section.
    pub(crate) fn outside(title: &str, body: Html) -> Page {
        Page {
            section: None,
            title: title.to_owned(),
            body,
            subtitle: None,
            actions: None,
            parents: Vec::new(),
            refresh_seconds: None,
            status: StatusCode::OK,
        }
    }

    pub(crate) fn subtitle(self, subtitle: Html) -> Page {
        Page { subtitle: Some(subtitle), ..self }
    }

    /// Buttons beside the title.
    pub(crate) fn actions(self, actions: Html) -> Page {
        Page { actions: Some(actions), ..self }
    }

    /// Adds a link above the title.
    pub(crate) fn parent(mut self, label: &str, link: String) -> Page {
        self.parents.push((label.to_owned(), link));
        self
    }

    /// Makes the browser fetch the page again and again, and replace the elements that have `data-live` and an `id`.
    pub(crate) fn refresh(self, seconds: u32) -> Page {
        Page { refresh_seconds: Some(seconds), ..self }
    }

    pub(crate) fn status(self, status: StatusCode) -> Page {
        Page { status, ..self }
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        (self.status, Extension(self)).into_response()
    }
}

/// Why a page, or a part of one, cannot be shown.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    status: StatusCode,
    title: &'static str,
    text: String,
    /// The cluster's error, if a permission is missing.
    denial: Option<Box<Error>>,
    /// The cluster's error, if a topic or group does not exist.
    absence: Option<Box<Error>>,
}

impl From<Rejection> for Failure {
    fn from(Rejection { status, title, text }: Rejection) -> Failure {
        Failure::new(status, title, text)
    }
}

impl Failure {
    pub(crate) fn new(status: StatusCode, title: &'static str, text: impl Into<String>) -> Failure {
        Failure { status, title, text: text.into(), denial: None, absence: None }
    }

    pub(crate) fn bad_request(text: impl Into<String>) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, "Request failed", text)
    }

    pub(crate) fn not_found(text: impl Into<String>) -> Failure {
        Failure::new(StatusCode::NOT_FOUND, "Not found", text)
    }

    pub(crate) fn forbidden(text: impl Into<String>) -> Failure {
        Failure::new(StatusCode::FORBIDDEN, "Not allowed", text)
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    /// If a permission is missing, asks the brokers which one, and which principals they tried. If a name does not exist, suggests one.
    pub(crate) async fn with_reason(mut self, visit: &Visit) -> Failure {
        if let Some(mut error) = self.denial.take() {
            refusals::add_reason(&visit.admin(), CLIENT_ID, visit.session.options.user(), &mut error).await;
            self.text = error.to_string();
        }
        if let Some(error) = self.absence.take()
            && let Some(name) = names::meant_by(&visit.admin(), &error).await
        {
            self.text = format!("{}. Did you mean {name}?", self.text);
        }
        self
    }

    /// For a page whose other parts work.
    pub(crate) fn notice(&self) -> Html {
        let tone = if self.status == StatusCode::FORBIDDEN { Tone::Warn } else { Tone::Bad };
        notice(tone, html! { strong { (self.title) ". " } (self.text) })
    }
}

impl From<PlanError> for Failure {
    fn from(error: PlanError) -> Failure {
        match error {
            PlanError::NotFound(text) => Failure::not_found(text),
            PlanError::Invalid(text) => Failure::bad_request(text),
            PlanError::PartlyDone { .. } => Failure::bad_request(error.to_string()),
            PlanError::Client(error) => error.into(),
        }
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Failure {
        let text = error.to_string();
        match error {
            RegistryError::Client(error) => Error::clone(&error).into(),
            RegistryError::Absent(_) => Failure::new(StatusCode::NOT_FOUND, "No schema registry", text),
            RegistryError::Refused { .. } if error.is_not_found() => Failure::not_found(text),
            RegistryError::Refused { .. } if error.is_denied() => Failure::forbidden(text),
            RegistryError::Refused { status: ..500, .. } | RegistryError::Unusable(_) => {
                Failure::bad_request(text)
            }
            RegistryError::Refused { .. } | RegistryError::Unreachable(_) => {
                Failure::new(StatusCode::BAD_GATEWAY, "Schema registry unavailable", text)
            }
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let text = error.to_string();
        match (&error, error.code()) {
            (Error::Login { .. } | Error::Token { .. }, _) => {
                Failure::new(StatusCode::UNAUTHORIZED, "Authentication failed", text)
            }
            (_, Some(code)) if refusals::is_denial(code) => {
                Failure { denial: Some(Box::new(error)), ..Failure::forbidden(text) }
            }
            (_, Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound)) => {
                Failure { absence: Some(Box::new(error)), ..Failure::not_found(text) }
            }
            (Error::Bootstrap { .. } | Error::Connection { .. } | Error::TimedOut { .. }, _) => {
                Failure::new(StatusCode::BAD_GATEWAY, "Cluster unavailable", text)
            }
            _ => Failure::bad_request(text),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let body = html! {
            div.failure role="alert" { (Icon::Alert) p { (self.text) } }
            p { button type="button" data-back { "Back" } }
        };
        let page = Page::outside(self.title, body).status(self.status);
        // By which the gate knows a form that was refused.
        (Extension(self), page).into_response()
    }
}

pub(crate) fn error(error: &Error) -> Html {
    Failure::from(error.clone()).notice()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Neutral,
    Ok,
    Warn,
    Bad,
    Info,
}

impl Tone {
    fn look(self) -> (&'static str, Icon) {
        match self {
            Tone::Neutral => ("neutral", Icon::Info),
            Tone::Ok => ("ok", Icon::Check),
            Tone::Warn => ("warn", Icon::Alert),
            Tone::Bad => ("bad", Icon::Alert),
            Tone::Info => ("info", Icon::Info),
        }
    }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Html {
    html! { span class={ "badge " (tone.look().0) } { (text) } }
}

pub(crate) fn notice(tone: Tone, content: Html) -> Html {
    let (class, icon) = tone.look();
    html! { div class={ "notice " (class) } { (icon) div { (content) } } }
}

/// What stands in the place of a list without entries.
pub(crate) fn empty(title: &str, hint: &str) -> Html {
    html! { div.empty { (Icon::Empty) strong { (title) } @if !hint.is_empty() { p { (hint) } } } }
}

pub(crate) fn card(title: &str, body: Html) -> Html {
    html! { section.card { @if !title.is_empty() { h2 { (title) } } div.card-body { (body) } } }
}

pub(crate) fn stat(label: &str, value: &str) -> Html {
    html! { div.stat { span { (label) } strong { (value) } } }
}

/// For rows whose order is their meaning; others are in a [`Table`](crate::table::Table). A header that begins with `#` is that of numbers.
pub(crate) fn table(headers: &[&str], rows: Html) -> Html {
    let headers = html! {
        @for header in headers { th.num[header.starts_with('#')] scope="col" { (header.trim_start_matches('#')) } }
    };
    table_of(None, headers, rows)
}

pub(crate) fn table_of(id: Option<&str>, headers: Html, rows: Html) -> Html {
    html! { div.table id=[id] { table { thead { tr { (headers) } } tbody { (rows) } } } }
}

pub(crate) fn field(label: &str, hint: &str, control: Html) -> Html {
    html! { label.field { span { (label) } (control) @if !hint.is_empty() { small { (hint) } } } }
}

/// Each with its label, its link, and whether it is this page.
pub(crate) fn tabs(tabs: &[(&str, String, bool)]) -> Html {
    html! {
        nav.tabs aria-label="Tabs" {
            @for (label, link, is_current) in tabs {
                a href=(link) aria-current=[is_current.then_some("page")] { (label) }
            }
        }
    }
}

/// A form for the parameter `q` of this page. While one types, the script replaces the elements that have `data-filtered` and an `id`.
pub(crate) fn search(visit: &Visit, placeholder: &str) -> Html {
    html! {
        form.search role="search" action=(visit.link(&visit.path, &[])) {
            @for (name, value) in visit.query.pairs().filter(|(name, _)| !matches!(*name, "q" | "page")) {
                input type="hidden" name=(name) value=(value);
            }
            (Icon::Search)
            input type="search" name="q" value=(visit.query.text("q")) placeholder=(placeholder) aria-label=(placeholder)
                autocomplete="off" data-search;
            kbd aria-hidden="true" { "/" }
        }
    }
}

/// The rows of a long list that the parameter `page` selects.
pub(crate) struct Paging {
    /// From 1.
    number: usize,
    total: usize,
}

impl Paging {
    pub(crate) fn new(visit: &Visit, total: usize) -> Paging {
        let last = total.div_ceil(ROWS_PER_PAGE).max(1);
        Paging { number: visit.query.text("page").parse().unwrap_or(1).clamp(1, last), total }
    }

    fn bounds(&self, total: usize) -> (usize, usize) {
        (((self.number - 1) * ROWS_PER_PAGE).min(total), (self.number * ROWS_PER_PAGE).min(total))
    }

    pub(crate) fn of<'a, T>(&self, items: &'a [T]) -> &'a [T] {
        let (start, end) = self.bounds(items.len());
        &items[start..end]
    }

    pub(crate) fn links(&self, visit: &Visit) -> Html {
        let (start, end) = self.bounds(self.total);
        let to = |number: usize| visit.link_with(&[("page", &number.to_string())]);
        let count = |count: usize| count_text(count as i64);
        html! {
            @if self.total > ROWS_PER_PAGE {
                nav.paging aria-label="Pages" {
                    span.muted { (count(start + 1)) "–" (count(end)) " of " (count(self.total)) }
                    @if start > 0 { a.button.small rel="prev" href=(to(self.number - 1)) { "Previous" } }
                    @if end < self.total { a.button.small rel="next" href=(to(self.number + 1)) { "Next" } }
                }
            }
        }
    }
}
