//! The one way of every request: where it comes from, whose it is, whether it may change something, its limits; then the page, and the
//! layout around it; last, users' text is made legible. Pages do none of this.
//!
//! No link, redirect or cookie names the console's own path, which a proxy may have changed without saying so.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use ottla_admin::schemas::Registry;
use ottla_client_sdk::Error;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tower_service::Service as _;

use crate::guard::{self, Policy, Rejection, Route};
use crate::layout::{self, Frame};
use crate::page::{Failure, Page};
use crate::sessions::{AUTHENTICATION_AGE_MAX, Connected, Session, Sessions, is_same_secret, lock};
use crate::visit::{Fields, Visit};
use crate::{Admission, Console, legible, login, refusal};

pub(crate) const CLIENT_ID: &str = "ottla-console";
/// Room for a record of 1 MiB of which every byte is escaped.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;
const LOGIN_BYTES_MAX: usize = 128 << 10;
/// Most fields of a form, each of which takes more memory than its text.
const FIELDS_MAX: usize = 10_000;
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
    pages: Router,
    sessions: Sessions,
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
        Gate { console, pages, sessions: Sessions::default(), working, logins }
    }
}

/// What is known about a request so far. It outlives a failure, whose page needs it.
#[derive(Default)]
struct Progress {
    session: Option<Arc<Session>>,
    cookie: Option<String>,
}

pub(crate) async fn answer(
    State(gate): State<Arc<Gate>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
) -> Response {
    let is_of_script = request.headers().contains_key("x-requested-with");
    let mut progress = Progress::default();
    let (peer, base) = (peer.ip().to_canonical(), relative_base(gate.console.base, request.uri().path()));
    let answered = timeout(REQUEST_MAX, gate.admit(peer, &base, request, &mut progress)).await;
    let answered = answered.unwrap_or_else(|_elapsed| {
        let text = "The cluster or the console is too busy. If you submitted a change, it may still have been applied.";
        Err(Failure::new(StatusCode::GATEWAY_TIMEOUT, "Request timed out", text))
    });
    let mut response = answered.into_response();
    if let Some(page) = response.extensions_mut().remove::<Page>() {
        let session = progress.session.as_deref();
        let message = session.filter(|_| !is_of_script).and_then(|session| lock(&session.message).take());
        let frame = Frame { console: &gate.console, base: &base, session, message };
        response = (response.status(), layout::around(&page, &frame)).into_response();
    }
    if response
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"))
    {
        let (head, body) = response.into_parts();
        let html = to_bytes(body, usize::MAX).await.expect("pages are in memory");
        response = Response::from_parts(head, legible::html(&String::from_utf8_lossy(&html)).into());
    }
    if let Some(cookie) = progress.cookie.and_then(|cookie| HeaderValue::try_from(cookie).ok()) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    guard::restrict(response.headers_mut());
    response
}

impl Gate {
    async fn admit(
        &self,
        peer: IpAddr,
        base: &str,
        request: Request,
        progress: &mut Progress,
    ) -> Result<Response, Failure> {
        let Console { admission, hosts, is_trusted, read_only, client, .. } = &self.console;
        let (head, body) = request.into_parts();
        let changes = !matches!(head.method, Method::GET | Method::HEAD);
        let policy =
            Policy { hosts, is_trusted: is_trusted(peer), is_open: matches!(admission, Admission::Open) };
        let route = guard::check(&head.headers, peer, changes, &policy)?;
        let go_to = |path: &str| Ok(Redirect::to(&format!("{base}{path}")).into_response());
        let Some(path) = below(self.console.base, head.uri.path()) else {
            return go_to("/");
        };
        if let Some(asset) = layout::asset(path).filter(|_| !changes) {
            return Ok(asset);
        }
        let query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());

        // The script marks those of its requests that the visitor has caused.
        let is_activity = head.headers.get("x-requested-with").is_none_or(|cause| cause == "visitor");
        let known = cookies(&head.headers, route).find_map(|id| self.sessions.find(id, is_activity));
        let session = match (admission, known) {
            (Admission::Token(token), known) if !changes && query.get("token").is_some() => {
                if !is_same_secret(token, query.text("token")) {
                    return Err(login::needs_token());
                }
                if known.is_none() {
                    self.begin(Session::new(client.clone(), None), route, path, progress);
                }
                // So that the token does not stay in the address bar.
                return go_to("/");
            }
            (_, Some(_)) if path == "/login" => return go_to("/"),
            (_, Some(session)) => session,
            (Admission::Token(_), None) => return Err(login::needs_token()),
            (Admission::Open, None) if changes => return Err(stale_form()),
            (Admission::Open, None) => self.begin(Session::new(client.clone(), None), route, path, progress),
            (Admission::Login { .. }, None) if path != "/login" => return go_to("/login"),
            (Admission::Login { .. }, None) if !route.is_private => {
                return Err(Rejection::not_private(peer).into());
            }
            (Admission::Login { passwords, takes_bearer }, None) => {
                let login = login::Form { base, passwords, takes_bearer: *takes_bearer };
                if !changes {
                    return Ok(login.page(&Fields::default(), None).into_response());
                }
                let form = read_form(body, LOGIN_BYTES_MAX).await?;
                let _turn = self.logins.acquire().await.expect("it is never closed");
                return match login.log_in(&self.console, &form).await {
                    Ok(session) => {
                        self.begin(session, route, path, progress);
                        go_to("/")
                    }
                    Err(failure) => Ok(login.page(&form, Some(&failure)).into_response()),
                };
            }
        };
        progress.session = Some(session.clone());

        let logs_out = changes && path == "/logout";
        if changes && *read_only && !logs_out {
            return Err(Failure::forbidden("This console is read-only."));
        }
        let _turn = self.working.acquire().await.expect("it is never closed");
        let form = if changes { read_form(body, BODY_BYTES_MAX).await? } else { Fields::default() };
        if changes && !is_same_secret(&session.form_token, form.text("csrf")) {
            return Err(stale_form());
        }
        if form.get("password").is_some() && !route.is_private {
            return Err(Rejection::not_private(peer).into());
        }
        if logs_out {
            self.end(&session, route, path, progress);
            return go_to("/");
        }

        // Every change authenticates again: otherwise a deleted user would have time to recreate the account.
        let age_max = if changes { Duration::ZERO } else { AUTHENTICATION_AGE_MAX };
        let remote = self.console.registry.as_ref();
        let Connected { client, decoder, .. } = match session.connect(remote, age_max).await {
            Err(Error::Login { .. } | Error::Token { .. })
                if matches!(admission, Admission::Login { .. }) =>
            {
                self.end(&session, route, path, progress);
                return if changes { Err(login::session_ended()) } else { go_to("/login") };
            }
            connected => connected?,
        };
        let registry = Registry::new(&client, remote);
        let visit = Visit {
            client,
            registry,
            decoder,
            query,
            form,
            read_only: *read_only,
            is_private: route.is_private,
            base: base.to_owned(),
            path: path.to_owned(),
            session,
            refusal: None,
        };
        let mut response = self.page(head.method, visit.clone()).await?;
        let Some(failure) = response.extensions_mut().remove::<Failure>() else { return Ok(response) };
        let failure = failure.with_reason(&visit).await;
        if changes && let Some(form) = self.form_again(visit, &failure).await {
            return Ok(form);
        }
        Err(failure)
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

    fn begin(&self, session: Session, route: Route, path: &str, progress: &mut Progress) -> Arc<Session> {
        progress.cookie = Some(cookie(route, path, &session.id));
        self.sessions.add(session)
    }

    fn end(&self, session: &Arc<Session>, route: Route, path: &str, progress: &mut Progress) {
        self.sessions.remove(session);
        *progress = Progress { session: None, cookie: Some(cookie(route, path, "") + "; Max-Age=0") };
    }
}

/// The rest of a path that is below `base`.
fn below<'a>(base: &str, path: &'a str) -> Option<&'a str> {
    path.strip_prefix(base).filter(|rest| rest.starts_with('/'))
}

/// The way from the page at `path` to `base`, such as `..`.
fn relative_base(base: &str, path: &str) -> String {
    match below(base, path).map(depth) {
        None => format!(".{base}"),
        Some(0) => ".".to_owned(),
        Some(depth) => vec![".."; depth].join("/"),
    }
}

/// How many directories of the console a page is in.
fn depth(path: &str) -> usize {
    path.matches('/').count() - 1
}

/// Without `Path`, a browser takes the directory of the page. For a login that is the console's; but a console without logins begins
/// sessions on deeper pages, too. `Lax`, so that a link from elsewhere leads to the page: requests for pages change nothing.
fn cookie(route: Route, path: &str, id: &str) -> String {
    let scope = if depth(path) == 0 { "" } else { "; Path=/" };
    let secure = if route.is_https { "; Secure" } else { "" };
    format!("{}{id}{scope}; HttpOnly; SameSite=Lax{secure}", cookie_prefix(route))
}

/// All ports of a host share their cookies, so each console has a name of its own.
fn cookie_prefix(route: Route) -> String {
    format!("ottla-console-{}=", route.port)
}

fn cookies(headers: &HeaderMap, route: Route) -> impl Iterator<Item = &str> {
    let prefix = cookie_prefix(route);
    // As bytes, since the cookies of other programs on this host may be any text.
    let all =
        headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    all.filter_map(move |cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(&prefix))
}

async fn read_form(body: Body, bytes_max: usize) -> Result<Fields, Failure> {
    let bytes = to_bytes(body, bytes_max).await.ok();
    match bytes.filter(|bytes| bytes.split(|byte| *byte == b'&').count() <= FIELDS_MAX) {
        Some(bytes) => Ok(Fields::parse(&bytes)),
        None => {
            let text = format!("A form is limited to {} KiB and {FIELDS_MAX} fields.", bytes_max >> 10);
            Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "Request too large", text))
        }
    }
}

fn stale_form() -> Failure {
    Failure::forbidden("The form has expired, and nothing was changed. Reload the page and try again.")
}
