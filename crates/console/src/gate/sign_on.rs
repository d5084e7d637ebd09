//! The routes of sign-on, and the decision when a visitor without a session is sent to the provider. A failure always ends on a page
//! that explains it, and never in another redirect.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::html;
use ottla_client_sdk::{OAuthLogin, SaslMechanism};

use super::{Arrival, Gate, Progress};
use crate::cookies::Kind;
use crate::oidc::{self, Attempt, Provider};
use crate::page::{Failure, Page};
use crate::sessions::{Origin, Session};
use crate::tokens::TokenLogin;
use crate::visit::Fields;
use crate::{Admission, login};

/// The ids of sessions from sign-on begin with this, so that a broker recognizes them after a restart.
const ID_PREFIX: &str = "oidc.";
/// The value of the session cookie after a logout. Otherwise the provider's own session would sign the visitor in again at once.
const LOGGED_OUT: &str = "logged-out";
/// A session that is missing within this time after its sign-on would be missing again after the next one.
const JUST_SIGNED_IN_SECONDS: u32 = 5;

impl Gate {
    fn sign_on(&self) -> Option<(&Arc<Provider>, &TokenLogin, &[SaslMechanism])> {
        match (&self.provider, &self.console.admission) {
            (Some(provider), Admission::Login { passwords, tokens: Some(listener) }) => {
                Some((provider, listener, passwords))
            }
            _ => None,
        }
    }

    /// Answers `auth/login` and `auth/callback`.
    pub(super) async fn sign_on_route(
        &self,
        request: &Arrival<'_>,
        progress: &mut Progress,
    ) -> Option<Response> {
        let (provider, listener, passwords) = self.sign_on().filter(|_| !request.changes)?;
        let mut next = request.query.text("next").to_owned();
        let target = match request.path {
            "/auth/login" => begin(provider, request, progress).await,
            "/auth/callback" => match Attempt::find(request.cookies, request.query.text("state")) {
                Some(attempt) => {
                    progress.cookies.push(attempt.delete(request.cookies));
                    next.clone_from(&attempt.next);
                    self.finish(provider, listener, &attempt, request, progress)
                        .await
                        .inspect_err(|failure| provider.warn(failure))
                }
                // The visitor has gone back in the browser's history.
                None if self.sessions_of(request).next().is_some() => Ok(provider.settings.url.clone()),
                None => Err(oidc::refused(
                    "This sign-on has expired, is already complete, or began in another browser. Sign in again. If this persists, allow \
                     cookies for this site.",
                )),
            },
            path if path.ends_with("/auth/login") => Err(oidc::refused(format!(
                "The proxy passes on {}auth/login with the additional path {}. The operator has to make it use /console/.",
                provider.settings.url,
                path.trim_end_matches("auth/login")
            ))),
            _ => return None,
        };
        Some(match target {
            Ok(url) => Redirect::to(&url).into_response(),
            Err(failure) => self.explain(&failure, provider.settings.login_url(&next), passwords, request),
        })
    }

    fn explain(
        &self,
        failure: &Failure,
        login_url: String,
        passwords: &[SaslMechanism],
        request: &Arrival<'_>,
    ) -> Response {
        let form = login::Form { sign_on: Some(login_url), ..self.login_form(passwords, request) };
        form.page(&Fields::default(), Some(failure)).into_response()
    }

    fn sessions_of<'a>(&'a self, request: &'a Arrival<'_>) -> impl Iterator<Item = Arc<Session>> + 'a {
        request.cookies.values(Kind::Session).filter_map(|id| self.sessions.find(id, false))
    }

    /// Returns the URL of the page that the visitor had asked for.
    async fn finish(
        &self,
        provider: &Arc<Provider>,
        listener: &TokenLogin,
        attempt: &Attempt,
        request: &Arrival<'_>,
        progress: &mut Progress,
    ) -> Result<String, Failure> {
        let settings = &provider.settings;
        let grant = Arc::new(oidc::finish(provider, listener, attempt, &request.query).await?);
        let token = grant.access_token().await?.ok_or_else(|| {
            oidc::refused("The access token has already expired. The operator has to check its lifetime, and the clocks of provider and broker.")
        })?;
        let source = grant.clone();
        let login = OAuthLogin::from_fn(move || {
            let grant = source.clone();
            async move { grant.access_token().await?.ok_or_else(login::session_ended) }
        });
        let mut session = Session::new(self.console.client.clone().oauth(login), listener.user(&token));
        (session.id, session.origin) = (format!("{ID_PREFIX}{}", session.id), Origin::SignOn(grant));
        listener.connect(&self.console, &session, &token).await?;

        self.sessions_of(request).for_each(|earlier| self.sessions.remove(&earlier));
        progress.cookies.push(request.cookies.set(&request.cookies.name(Kind::Session), &session.id));
        progress.cookies.push(request.cookies.set_for(
            &request.cookies.name(Kind::JustSignedIn),
            "1",
            JUST_SIGNED_IN_SECONDS,
        ));
        self.sessions.add(session);
        Ok(format!("{}{}", settings.url, &attempt.next[1..]))
    }

    /// The response to a request that needs a session and has none.
    pub(super) fn to_login(
        &self,
        request: &Arrival<'_>,
        progress: &mut Progress,
    ) -> Result<Response, Failure> {
        let Some((provider, _, passwords)) = self.sign_on() else { return Ok(request.redirect("/login")) };
        if request.is_logout() {
            self.remember_logout(request, progress);
            return Ok(request.redirect("/login"));
        }
        if request.changes {
            let text = "Your session has ended, and nothing was changed. Reload the page to sign in again.";
            return Err(Failure::new(StatusCode::UNAUTHORIZED, "Session ended", text));
        }
        if !request.is_navigation() {
            return Ok(request.redirect("/login"));
        }
        let next = request.address();
        let had_session = request.cookies.values(Kind::Session).any(|id| id.starts_with(ID_PREFIX));
        let is_looping = request.cookies.values(Kind::JustSignedIn).next().is_some();
        let url = provider.settings.login_url(&next);
        if has_logged_out(request) || !had_session && !is_looping && !passwords.is_empty() {
            return Ok(request.redirect(&crate::visit::address("/login", &[("next", &next)])));
        }
        if is_looping {
            let failure = oidc::refused(
                "You have just signed in, but this broker has no valid session for you. It may have restarted. If this persists, a load \
                 balancer distributes requests over several brokers, and the operator has to turn on its session affinity (sticky sessions).",
            );
            return Ok(self.explain(&failure, url, passwords, request));
        }
        // The request may come from a search form, and the content security policy keeps its redirects from reaching the provider.
        if request.headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin") {
            let page =
                Page::outside("Signing in", html! { a.button.primary.sign-on href=(url) { "Continue" } });
            return Ok(([("refresh", format!("0; url={url}"))], page).into_response());
        }
        Ok(Redirect::to(&url).into_response())
    }

    pub(super) fn remember_logout(&self, request: &Arrival<'_>, progress: &mut Progress) {
        if self.provider.is_some() {
            progress.cookies.push(request.cookies.set(&request.cookies.name(Kind::Session), LOGGED_OUT));
        }
    }

    pub(super) fn login_form<'a>(
        &self,
        passwords: &'a [SaslMechanism],
        request: &Arrival<'a>,
    ) -> login::Form<'a> {
        let provider = self.provider.as_deref();
        login::Form {
            base: request.base,
            passwords,
            takes_bearer: matches!(self.console.admission, Admission::Login { tokens: Some(_), .. }),
            is_private: request.route.is_private,
            sign_on: provider
                .map(|provider| provider.settings.login_url(request.query.get("next").unwrap_or("/"))),
            end_session: provider.filter(|_| has_logged_out(request)).and_then(Provider::end_session_url),
        }
    }
}

/// Returns the URL at the provider.
async fn begin(
    provider: &Arc<Provider>,
    request: &Arrival<'_>,
    progress: &mut Progress,
) -> Result<String, Failure> {
    let settings = &provider.settings;
    // The provider returns the visitor to the configured host, which would not get this host's cookies.
    if !settings.is_host_of(request.headers) {
        return Err(oidc::refused(format!(
            "Sign-on works only at {}. If you have opened that address, the operator has to make the proxy keep the Host header.",
            settings.url
        )));
    }
    let attempt = Attempt::new(request.query.text("next"));
    let url = oidc::authorization_url(provider, &attempt).await?;
    progress.cookies.extend(attempt.store(request.cookies));
    Ok(url)
}

fn has_logged_out(request: &Arrival<'_>) -> bool {
    request.cookies.values(Kind::Session).any(|value| value == LOGGED_OUT)
}
