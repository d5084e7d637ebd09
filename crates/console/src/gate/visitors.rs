//! Finds the session of a request, and begins and ends sessions.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use ottla_client_sdk::{OAuthLogin, SaslMechanism};

use super::{Arrival, Gate, Progress, stale_form};
use crate::cookies::Kind;
use crate::guard::Rejection;
use crate::page::Failure;
use crate::sessions::{Origin, Session, digest, is_same_secret, random_token};
use crate::tokens::{self, TokenLogin};
use crate::visit::Fields;
use crate::{Admission, login};

const LOGIN_BYTES_MAX: usize = 128 << 10;

/// The session, or the response for a visitor who has none yet.
type Identified = Result<ControlFlow<Response, Arc<Session>>, Failure>;

impl Gate {
    /// Takes the body if it is that of the login form.
    pub(super) async fn identify(
        &self,
        request: &Arrival<'_>,
        body: &mut Body,
        progress: &mut Progress,
    ) -> Identified {
        let Arrival { cookies, path, query, changes, .. } = request;
        if let Some(response) = self.sign_on_route(request, progress).await {
            return Ok(Break(response));
        }
        let known =
            cookies.values(Kind::Session).find_map(|id| self.sessions.find(id, request.is_activity()));
        let known = known.filter(|session| !matches!(session.origin, Origin::Proxy { .. }));
        let anonymous = || Session::new(self.console.client.clone(), None);
        match (&self.console.admission, known) {
            (Admission::Token(token), known) if !changes && query.get("token").is_some() => {
                if !is_same_secret(token, query.text("token")) {
                    return Err(login::needs_token());
                }
                if known.is_none() {
                    self.begin(anonymous(), request, progress);
                }
                // So that the token does not stay in the address bar.
                Ok(Break(request.redirect("/")))
            }
            (_, Some(_)) if *path == "/login" => Ok(Break(request.redirect("/"))),
            (_, Some(session)) => Ok(Continue(session)),
            (Admission::Token(_), None) => Err(login::needs_token()),
            (Admission::Open, None) if request.is_logout() => Ok(Break(request.redirect("/"))),
            (Admission::Open, None) if *changes => Err(stale_form()),
            (Admission::Open, None) => Ok(Continue(self.begin(anonymous(), request, progress))),
            (Admission::Login { passwords, tokens }, None) => {
                self.identify_without_session(passwords, tokens.as_ref(), request, body, progress).await
            }
        }
    }

    /// For a console with logins, if no cookie names a session.
    async fn identify_without_session(
        &self,
        passwords: &[SaslMechanism],
        tokens: Option<&TokenLogin>,
        request: &Arrival<'_>,
        body: &mut Body,
        progress: &mut Progress,
    ) -> Identified {
        let mut problem = None;
        if let Some((listener, token)) = tokens.zip(tokens::forwarded(request.headers)) {
            match self.session_of_proxy(listener, token, request, progress).await {
                Ok(_) if request.path == "/login" => return Ok(Break(request.redirect("/"))),
                Ok(session) => return Ok(Continue(session)),
                // The visitor may still log in by other means.
                Err(failure) if failure.status() == StatusCode::UNAUTHORIZED => problem = Some(failure),
                Err(failure) => return Err(failure),
            }
        }
        if request.path != "/login" {
            return match problem {
                Some(failure) if request.changes => Err(failure),
                Some(_) => Ok(Break(request.redirect("/login"))),
                None => self.to_login(request, progress).map(Break),
            };
        }
        let form = self.login_form(passwords, request);
        if !request.route.is_private && (request.changes || problem.is_none() && form.sign_on.is_none()) {
            return Err(Rejection::not_private(request.peer).into());
        }
        if !request.changes {
            return Ok(Break(form.page(&Fields::default(), problem.as_ref()).into_response()));
        }
        let (entered, _memory) = self.forms.read(std::mem::take(body), LOGIN_BYTES_MAX).await?;
        let _turn = self.logins.acquire().await.expect("it is never closed");
        Ok(Break(match form.log_in(&self.console, &entered).await {
            Ok(session) => {
                self.begin(session, request, progress);
                request.redirect("/")
            }
            Err(failure) => form.page(&entered, Some(&failure)).into_response(),
        }))
    }

    /// The proxy sends the token with every request, so the session belongs to the token, and any broker can create it. The form token
    /// comes from a cookie, so that a form outlives its session.
    async fn session_of_proxy(
        &self,
        listener: &TokenLogin,
        token: &str,
        request: &Arrival<'_>,
        progress: &mut Progress,
    ) -> Result<Arc<Session>, Failure> {
        if !(self.console.is_trusted)(request.peer) {
            let text = format!(
                "The request has an access token in a header, but comes from {}. If that is your sign-on proxy, the operator has to add \
                 it to ottla.console.trusted.proxies.",
                request.peer
            );
            return Err(Failure::new(StatusCode::UNAUTHORIZED, "Token ignored", text));
        }
        let is_random = |value: &&str| value.len() == random_token().len() && value.is_ascii();
        let in_cookie = request.cookies.values(Kind::Form).find(is_random);
        let id = digest(token);
        let session = match self.sessions.find(&id, true) {
            Some(session) => session,
            None => {
                let options = self.console.client.clone().oauth(OAuthLogin::token(token));
                let mut session = Session::new(options, listener.user(token));
                let cookie = in_cookie.map_or_else(random_token, str::to_owned);
                // A form of another user of this browser must not be accepted.
                session.form_token =
                    digest(&format!("{cookie} {}", session.user.as_deref().unwrap_or_default()));
                (session.id, session.origin) = (id, Origin::Proxy { cookie });
                let _turn = self.logins.acquire().await.expect("it is never closed");
                listener.connect(&self.console, &session, token).await?;
                self.sessions.add(session)
            }
        };
        if let Origin::Proxy { cookie } = &session.origin
            && in_cookie != Some(cookie)
        {
            progress.cookies.push(request.cookies.set(&request.cookies.name(Kind::Form), cookie));
        }
        Ok(session)
    }

    fn begin(&self, session: Session, request: &Arrival<'_>, progress: &mut Progress) -> Arc<Session> {
        progress.cookies.push(request.cookies.set(&request.cookies.name(Kind::Session), &session.id));
        self.sessions.add(session)
    }

    /// Ends a session whose credentials are no longer accepted.
    pub(super) fn expel(
        &self,
        session: &Arc<Session>,
        request: &Arrival<'_>,
        progress: &mut Progress,
    ) -> Result<Response, Failure> {
        self.sessions.remove(session);
        progress.session = None;
        // The cookie of a sign-on stays, so that the next page begins another one.
        if matches!(session.origin, Origin::Entered) {
            progress.cookies.push(request.cookies.delete(&request.cookies.name(Kind::Session)));
        }
        match session.origin {
            _ if request.changes => Err(login::session_ended()),
            Origin::SignOn(_) => self.to_login(request, progress),
            Origin::Entered | Origin::Proxy { .. } => Ok(request.redirect("/login")),
        }
    }

    /// The form may be that of an earlier session. Its token is needed only if the browser does not name the request's origin, which
    /// the guard has checked.
    pub(super) async fn log_out(
        &self,
        session: &Arc<Session>,
        request: &Arrival<'_>,
        body: Body,
        progress: &mut Progress,
    ) -> Result<Response, Failure> {
        let (form, _memory) = self.forms.read(body, LOGIN_BYTES_MAX).await?;
        if !request.headers.contains_key("origin") && !is_same_secret(&session.form_token, form.text("csrf"))
        {
            return Err(stale_form());
        }
        self.sessions.remove(session);
        progress.session = None;
        let mut end_session = None;
        if let Origin::SignOn(grant) = &session.origin {
            end_session = grant.end_session_url();
            grant.clone().revoke().await;
        }
        progress.cookies.push(request.cookies.delete(&request.cookies.name(Kind::Session)));
        self.remember_logout(request, progress);
        // After a redirect, no broker would have the ID token for the link.
        if let (Some(_), Admission::Login { passwords, .. }) = (&end_session, &self.console.admission) {
            let form = login::Form { end_session, ..self.login_form(passwords, request) };
            return Ok(form.page(&Fields::default(), None).into_response());
        }
        Ok(request.redirect("/"))
    }
}
