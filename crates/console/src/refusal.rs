//! A form that was refused is shown again on its page, with the reason and with what was typed. Handlers only return their failure.

use std::sync::{Arc, Mutex};

use axum::response::{IntoResponse as _, Response};
use maud::{Html, html};

use crate::page::{Failure, Page};
use crate::sessions::lock;
use crate::visit::{Fields, Visit};

/// The field in which a form names its page.
pub(crate) const PAGE_FIELD: &str = "from_page";

pub(crate) struct Refusal {
    /// Where the form was sent.
    pub path: String,
    /// Until it is shown.
    failure: Mutex<Option<Failure>>,
}

impl Refusal {
    /// The reason, the first time that it is asked for. It takes the focus, so that the browser scrolls to it.
    pub fn notice(&self) -> Html {
        let failure = lock(&self.failure).take();
        html! { @if let Some(failure) = failure { div.refusal role="alert" tabindex="-1" autofocus { (failure.notice()) } } }
    }
}

/// Turns the visit that has sent a form into one of the form's page, if it names that. Links stay relative to the address that the
/// browser has.
pub(crate) fn return_to_form(visit: Visit, failure: &Failure) -> Option<Visit> {
    let address = visit.form.get(PAGE_FIELD).filter(|address| address.starts_with('/'))?;
    let (path, query) = address.split_once('?').unwrap_or((address, ""));
    let (path, query) = (path.to_owned(), Fields::parse(query.as_bytes()));
    let refusal = Refusal { path: visit.path.clone(), failure: Mutex::new(Some(failure.clone())) };
    Some(Visit { path, query, refusal: Some(Arc::new(refusal)), ..visit })
}

/// The answer to the form, from the answer to the visit of its page. `None` if that is no page, or has failed too.
pub(crate) fn answer(mut shown: Response, refusal: &Refusal, failure: &Failure) -> Option<Response> {
    let has_failed = shown.extensions().get::<Failure>().is_some();
    let mut page = shown.extensions_mut().remove::<Page>().filter(|_| !has_failed)?;
    page.body = html! { (refusal.notice()) (page.body) };
    // The browser's address is that of the change, which cannot be fetched.
    page.refresh_seconds = None;
    Some(page.status(failure.status()).into_response())
}
