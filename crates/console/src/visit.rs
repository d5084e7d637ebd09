//! What a page gets of a request that was let in, and the links and forms that depend on it.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use ottla_admin::schemas::{Decoder, Registry};
use ottla_client_sdk::{Admin, Client, Error};

use crate::cluster_state::{ClusterState, RecentState};
use crate::page::Failure;
use crate::refusal::{PAGE_FIELD, Refusal};
use crate::sessions::{Session, lock, random_token};
use crate::submissions;

/// The parameters of an address, or the fields of a form.
#[derive(Clone, Default)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn parse(encoded: &[u8]) -> Fields {
        // Any bytes are pairs of text.
        Fields(serde_urlencoded::from_bytes(encoded).unwrap_or_default())
    }

    /// `None` if it is absent or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|value| !value.is_empty())
    }

    /// Empty if it is absent.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.pairs().find(|(key, _)| *key == name).map_or("", |(_, value)| value)
    }

    /// The values of a repeated field, except empty ones.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.pairs().filter(move |(key, value)| *key == name && !value.is_empty()).map(|(_, value)| value)
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str, Failure> {
        self.get(name).ok_or_else(|| Failure::bad_request(format!("The field \"{name}\" is required.")))
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, Failure> {
        let text = Some(self.text(name).trim()).filter(|text| !text.is_empty());
        let number = text.map(str::parse).transpose();
        number.map_err(|_| Failure::bad_request(format!("The field \"{name}\" must be an integer.")))
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.0.retain(|(key, _)| key != name);
        self.0.push((name.to_owned(), value.to_owned()));
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

#[derive(Clone)]
pub(crate) struct Visit {
    /// With the visitor's own login.
    pub client: Client,
    pub registry: Registry,
    /// It remembers the schemas that this session may read, and serves no other.
    pub decoder: Arc<Decoder>,
    pub state: Arc<RecentState>,
    pub query: Fields,
    pub form: Fields,
    pub read_only: bool,
    /// Whether a form may ask for a password.
    pub is_private: bool,
    /// The way from this page to the console's root.
    pub base: String,
    /// Without the base.
    pub path: String,
    pub session: Arc<Session>,
    /// If this page is shown because `form` was refused.
    pub refusal: Option<Arc<Refusal>>,
}

impl FromRequestParts<()> for Visit {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Visit, Self::Rejection> {
        Ok(parts.extensions.remove().expect("pages are reached only through the gate"))
    }
}

impl Visit {
    pub(crate) fn admin(&self) -> Admin {
        self.client.admin()
    }

    pub(crate) async fn cluster_state(&self) -> Arc<ClusterState> {
        self.state.get(&self.client).await
    }

    /// The notice for an error, with the brokers' reason if a permission is missing.
    pub(crate) async fn error(&self, error: &Error) -> Html {
        self.or_notice(Err(error.clone().into())).await
    }

    /// A part of a page, or the notice of why it cannot be shown.
    pub(crate) async fn or_notice(&self, part: Result<Html, Failure>) -> Html {
        match part {
            Ok(part) => part,
            Err(failure) => failure.with_reason(self).await.notice(),
        }
    }

    pub(crate) fn link(&self, path: &str, query: &[(&str, &str)]) -> String {
        format!("{}{}", self.base, address(path, query))
    }

    /// The address of this page with these parameters replaced. An empty value removes one.
    pub(crate) fn link_with(&self, changes: &[(&str, &str)]) -> String {
        let kept = self.query.pairs().filter(|(key, _)| changes.iter().all(|(changed, _)| changed != key));
        let query: Vec<_> =
            kept.chain(changes.iter().copied().filter(|(_, value)| !value.is_empty())).collect();
        self.link(&self.path, &query)
    }

    pub(crate) fn topic_link(&self, name: &str) -> Html {
        html! { a href=(self.link("/records", &[("topic", name)])) { (name) } }
    }

    pub(crate) fn group_link(&self, id: &str) -> Html {
        html! { a href=(self.link("/group", &[("name", id)])) { (id) } }
    }

    pub(crate) fn broker_link(&self, id: i32) -> Html {
        html! { a href=(self.link("/broker", &[("id", &id.to_string())])) title={ "Broker " (id) } { (id) } }
    }

    /// A form that changes something; nothing in a read-only console. If it is refused, the first one for `path` shows why.
    pub(crate) fn post(&self, path: &str, content: Html) -> Html {
        let notice = self.refusal_at(path).map(Refusal::notice).unwrap_or_default();
        self.post_confirmed(path, "", html! { (notice) (content) })
    }

    /// The fields of the form for `path` if it was just refused, otherwise none.
    pub(crate) fn typed(&self, path: &str) -> &Fields {
        static NONE: Fields = Fields(Vec::new());
        if self.is_refused(path) { &self.form } else { &NONE }
    }

    pub(crate) fn is_refused(&self, path: &str) -> bool {
        self.refusal_at(path).is_some()
    }

    fn refusal_at(&self, path: &str) -> Option<&Refusal> {
        self.refusal.as_deref().filter(|refusal| refusal.path == path)
    }

    /// The browser asks the `question` first, unless it is empty.
    pub(crate) fn post_confirmed(&self, path: &str, question: &str, content: Html) -> Html {
        let question = Some(question).filter(|question| !question.is_empty());
        html! {
            @if !self.read_only {
                form.form method="post" action=(self.link(path, &[])) data-confirm=[question] {
                    input type="hidden" name="csrf" value=(self.session.form_token);
                    input type="hidden" name=(submissions::FIELD) value=(random_token());
                    input type="hidden" name=(PAGE_FIELD) value=(address(&self.path, &self.query.pairs().collect::<Vec<_>>()));
                    (content)
                }
            }
        }
    }

    /// Ends a change: goes to `link`, whose page shows the message.
    pub(crate) fn done(&self, message: &str, link: &str) -> Response {
        *lock(&self.session.message) = Some(message.to_owned());
        Redirect::to(link).into_response()
    }

    /// Works on the session's one value of this type, whose size the caller bounds.
    pub(crate) fn remember<T: Default + Send + 'static, R>(&self, work: impl FnOnce(&mut T) -> R) -> R {
        let mut memory = lock(&self.session.memory);
        if !memory.iter().any(|value| value.is::<T>()) {
            memory.push(Box::new(T::default()));
        }
        work(memory.iter_mut().find_map(|value| value.downcast_mut()).expect("it was just added"))
    }
}

pub(crate) fn address(path: &str, query: &[(&str, &str)]) -> String {
    let query = serde_urlencoded::to_string(query).expect("pairs of text can be encoded");
    format!("{path}{}{query}", if query.is_empty() { "" } else { "?" })
}
