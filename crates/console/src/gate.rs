//! The one way of every request: where it comes from, whose it is, whether it may change something, its limits; then the page, and the
//! layout around it; last, users' text is made legible. Pages do none of this.
//!
//! A proxy may have changed the console's path without saying so. So links and redirects do not name it, except those of sign-on,
//! which has the URL from its settings.

mod forms;
mod sign_on;
mod visitors;

use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use ottla_admin::omissions;
use ottla_admin::schemas::Registry;
use ottla_client_sdk::Error;
use ottla_transport::http_server::Encrypted;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tower_service::Service as _;

pub(crate) use self::forms::BODY_BYTES_MAX;
use self::forms::Forms;
use crate::cluster_state::ClusterState;
use crate::cookies::Cookies;
use crate::guard::{self, Policy, Rejection, Route};
use crate::layout::{self, Frame};
use crate::oidc::Provider;
use crate::page::{Failure, Page};
use crate::sessions::{
    AUTHENTICATION_AGE_MAX, Connected, Origin, Session, Sessions, digest, is_same_secret, lock,
};
use crate::visit::{Fields, Visit};
use crate::{Admission, Console, legible, refusal, submissions};

pub(crate) const CLIENT_ID: &str = "ottla-console";
/// Below the time after which a broker closes a silent HTTP connection.
const REQUEST_MAX: Duration = Duration::from_secs(25);
const CALL_MAX: Duration = Duration::from_secs(10);
const UNKNOWN_TOPIC_MAX: Duration = Duration::from_secs(1);
/// Most requests for pages that are worked on at a time. Others wait.
pub(crate) const WORKING_MAX: usize = 8;
/// The same for logins, apart, so that strangers cannot keep those waiting who have logged in.
const LOGINS_MAX: usize = 2;

pub(crate) struct Gate {
    console: Console,
    /// See [`Cookies::console_id`].
    console_id: String,
    pages: Router,
    sessions: Sessions,
    provider: Option<Arc<Provider>>,
    forms: Forms,
    working: Semaphore,
    logins: Semaphore,
}

impl Gate {
    pub(crate) fn new(mut console: Console, pages: Router) -> Gate {
        console.client =
            console.client.client_id(CLIENT_ID).call_max(CALL_MAX).unknown_topic_max(UNKNOWN_TOPIC_MAX);
        let pages = pages
            .fallback(async || Failure::not_found("This page does not exist."))
            .method_not_allowed_fallback(async || {
                Failure::new(
                    StatusCode::METHOD_NOT_ALLOWED,
                    "Method not allowed",
                    "Go back and submit the form again.",
                )
            });
        let (working, logins) = (Semaphore::new(WORKING_MAX), Semaphore::new(LOGINS_MAX));
        let sign_on = match &console.admission {
            Admission::Login { tokens: Some(listener), .. } => listener.sign_on.clone(),
            _ => None,
        };
        // Any broker can finish a sign-on, so all of them need the same id. Other sessions are known to one broker only.
        let identity = sign_on.as_ref().map(|settings| &settings.url).or(console.name.as_ref());
        let console_id = digest(identity.map_or("", String::as_str))[..8].to_owned();
        let provider = sign_on.map(|settings| Arc::new(Provider::new(settings)));
        Gate {
            sessions: Sessions::new(&console.admission),
            console,
            console_id,
            pages,
            provider,
            forms: Forms::new(),
            working,
            logins,
        }
    }
}

/// What is known about a request so far. It outlives a failure, whose page needs it.
#[derive(Default)]
struct Progress {
    session: Option<Arc<Session>>,
    cluster: Option<Arc<ClusterState>>,
    /// The values of `Set-Cookie`.
    cookies: Vec<String>,
}

/// A request that has passed the checks of its origin.
struct Arrival<'a> {
    headers: &'a HeaderMap,
    cookies: Cookies<'a>,
    peer: IpAddr,
    route: Route,
    /// The way from this page to the console's root.
    base: &'a str,
    /// Without the console's own path.
    path: &'a str,
    query: Fields,
    changes: bool,
}

impl Arrival<'_> {
    fn redirect(&self, path: &str) -> Response {
        Redirect::to(&format!("{}{path}", self.base)).into_response()
    }

    /// The path with the query.
    fn address(&self) -> String {
        crate::visit::address(self.path, &Vec::from_iter(self.query.pairs()))
    }

    /// The script marks those of its requests that the visitor has caused.
    fn is_activity(&self) -> bool {
        self.headers.get("x-requested-with").is_none_or(|cause| cause == "visitor")
    }

    fn is_logout(&self) -> bool {
        self.changes && self.path == "/logout"
    }

    /// Whether the browser will show the response as a page.
    fn is_navigation(&self) -> bool {
        !self.headers.contains_key("x-requested-with")
            && self.headers.get("sec-fetch-dest").is_none_or(|kind| kind == "document")
    }
}

pub(crate) async fn answer(
    State(gate): State<Arc<Gate>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
) -> Response {
    let is_of_script = request.headers().contains_key("x-requested-with");
    let mut progress = Progress::default();
    let root = root_of(&gate.console.roots, request.uri().path());
    let (peer, base) = (peer.ip().to_canonical(), relative_base(root, request.uri().path()));
    let admitted = timeout(REQUEST_MAX, Box::pin(gate.admit(peer, root, &base, request, &mut progress)));
    let (answered, omissions) = omissions::collect(admitted).await;
    let answered = answered.unwrap_or_else(|_elapsed| {
        let text = "The cluster or the console is too busy. If you submitted a change, it may still have been applied.";
        Err(Failure::new(StatusCode::GATEWAY_TIMEOUT, "Request timed out", text))
    });
    let mut response = answered.into_response();
    if let Some(page) = response.extensions_mut().remove::<Page>() {
        let session = progress.session.as_deref();
        let message = session.filter(|_| !is_of_script).and_then(|session| lock(&session.message).take());
        let cluster = progress.cluster.as_deref().filter(|_| session.is_some());
        let frame = Frame { console: &gate.console, base: &base, session, message, cluster, omissions };
        let headers = std::mem::take(response.headers_mut());
        response = (response.status(), headers, layout::around(&page, &frame)).into_response();
    }
    if response
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"))
    {
        let (mut head, body) = response.into_parts();
        // The router of the pages has set it, but the layout and the next step change the body.
        head.headers.remove(header::CONTENT_LENGTH);
        let html = to_bytes(body, usize::MAX).await.expect("pages are in memory");
        response = Response::from_parts(head, legible::html(&String::from_utf8_lossy(&html)).into());
    }
    for cookie in progress.cookies.into_iter().filter_map(|cookie| HeaderValue::try_from(cookie).ok()) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    guard::restrict(response.headers_mut());
    response
}

impl Gate {
    async fn admit(
        &self,
        peer: IpAddr,
        root: &str,
        base: &str,
        request: Request,
        progress: &mut Progress,
    ) -> Result<Response, Failure> {
        let Console { admission, hosts, is_trusted, read_only, .. } = &self.console;
        let (head, mut body) = request.into_parts();
        let changes = !matches!(head.method, Method::GET | Method::HEAD);
        let policy = Policy {
            hosts,
            is_trusted: is_trusted(peer),
            is_open: matches!(admission, Admission::Open),
            is_encrypted: head.extensions.get::<Encrypted>().is_some(),
        };
        let route = guard::check(&head.headers, peer, changes, &policy)?;
        let Some(path) = below(root, head.uri.path()) else {
            return Ok(Redirect::to(&format!("{base}/")).into_response());
        };
        if let Some(asset) = layout::asset(path).filter(|_| !changes) {
            return Ok(asset);
        }
        let query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());
        let headers = &head.headers;
        // The URL of sign-on tells the browser's scheme, even if a proxy does not.
        let is_at_https_url =
            |it: &Arc<Provider>| it.settings.url.starts_with("https:") && it.settings.is_host_of(headers);
        let is_secure = route.is_https || self.provider.as_ref().is_some_and(is_at_https_url);
        let cookies = Cookies { headers, is_secure, port: route.port, console_id: &self.console_id };
        let arrival = Arrival { headers, cookies, peer, route, base, path, query, changes };
        let session = match self.identify(&arrival, &mut body, progress).await? {
            ControlFlow::Continue(session) => session,
            ControlFlow::Break(response) => return Ok(response),
        };
        progress.session = Some(session.clone());

        if arrival.is_logout() {
            return self.log_out(&session, &arrival, body, progress).await;
        }
        if changes && *read_only {
            return Err(Failure::forbidden("This console is read-only."));
        }
        // Before the turn, so that a slow identity provider does not delay other visitors.
        if let Origin::SignOn(grant) = &session.origin
            && grant.access_token().await?.is_none()
        {
            return self.expel(&session, &arrival, progress);
        }
        let (form, _memory) =
            self.forms.read(if changes { body } else { Body::empty() }, BODY_BYTES_MAX).await?;
        let _turn = self.working.acquire().await.expect("it is never closed");
        if changes && !is_same_secret(&session.form_token, form.text("csrf")) {
            return Err(stale_form());
        }
        if form.get("password").is_some() && !route.is_private {
            return Err(Rejection::not_private(peer).into());
        }

        // Every change authenticates again: otherwise a deleted user would have time to recreate the account.
        let age_max = if changes { Duration::ZERO } else { AUTHENTICATION_AGE_MAX };
        let Some(Connected { client, decoder, state, .. }) = self.connect(&session, age_max).await? else {
            return self.expel(&session, &arrival, progress);
        };
        let registry = Registry::new(&client, self.console.registry.as_ref());
        let visit = Visit {
            client,
            registry,
            decoder,
            state,
            query: arrival.query.clone(),
            form,
            read_only: *read_only,
            is_private: route.is_private,
            base: base.to_owned(),
            path: path.to_owned(),
            session,
            refusal: None,
        };
        let page = self.page(head.method.clone(), visit.clone());
        let mut response = if changes {
            submissions::once(&visit, page).await?
        } else {
            let check = async { progress.cluster = Some(visit.cluster_state().await) };
            tokio::join!(page, check).0?
        };
        let Some(failure) = response.extensions_mut().remove::<Failure>() else { return Ok(response) };
        // Brokers close the connections of a deleted user, and refuse the client's next login.
        if !changes
            && failure.status() == StatusCode::UNAUTHORIZED
            && self.connect(&visit.session, Duration::ZERO).await?.is_none()
        {
            return self.expel(&visit.session, &arrival, progress);
        }
        let failure = failure.with_reason(&visit).await;
        if changes && let Some(form) = self.form_again(visit, &failure).await {
            return Ok(form);
        }
        Err(failure)
    }

    /// Returns `None` if the cluster no longer accepts the visitor's credentials.
    async fn connect(&self, session: &Session, age_max: Duration) -> Result<Option<Connected>, Error> {
        let has_logins = matches!(self.console.admission, Admission::Login { .. });
        match session.connect(self.console.registry.as_ref(), age_max).await {
            Err(Error::Login { .. } | Error::Token { .. }) if has_logins => Ok(None),
            connected => connected.map(Some),
        }
    }

    async fn page(&self, method: Method, visit: Visit) -> Result<Response, Failure> {
        let inner = Request::builder().method(method).uri(&visit.path).extension(visit).body(Body::empty());
        let inner = inner.map_err(|error| Failure::bad_request(error.to_string()))?;
        // A router is always ready.
        let Ok(response) = self.pages.clone().call(inner).await;
        Ok(response)
    }

    async fn form_again(&self, sent: Visit, failure: &Failure) -> Option<Response> {
        let visit = refusal::return_to_form(sent, failure)?;
        let refused = visit.refusal.clone()?;
        refusal::answer(self.page(Method::GET, visit).await.ok()?, &refused, failure)
    }
}

/// The first of the console's paths that contains `path`.
fn root_of<'a>(roots: &'a [String], path: &str) -> &'a str {
    roots.iter().find(|root| path == *root || below(root, path).is_some()).map_or("", String::as_str)
}

/// The rest of a path that is below `base`.
fn below<'a>(base: &str, path: &'a str) -> Option<&'a str> {
    path.strip_prefix(base).filter(|rest| rest.starts_with('/'))
}

/// The way from the page at `path` to `base`, such as `..`.
fn relative_base(base: &str, path: &str) -> String {
    match below(base, path).map(depth) {
        // The path is the base without its trailing slash.
        None => format!("./{}", base.rsplit('/').next().unwrap_or_default()),
        Some(0) => ".".to_owned(),
        Some(depth) => vec![".."; depth].join("/"),
    }
}

/// How many directories of the console a page is in.
fn depth(path: &str) -> usize {
    path.matches('/').count() - 1
}

fn stale_form() -> Failure {
    Failure::forbidden("The form has expired, and nothing was changed. Reload the page and try again.")
}
