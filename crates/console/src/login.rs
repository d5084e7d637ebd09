//! The login form. The cluster checks what is entered; the console only keeps it for the visitor's connections.

use axum::http::StatusCode;
use maud::html;
use ottla_client_sdk::{OAuthLogin, SaslLogin, SaslMechanism};

use crate::Console;
use crate::page::{self, Failure, Page};
use crate::sessions::{AUTHENTICATION_AGE_MAX, Session};
use crate::visit::Fields;

pub(crate) struct Form<'a> {
    pub base: &'a str,
    pub passwords: &'a [SaslMechanism],
    pub takes_bearer: bool,
    /// Whether the page may ask for a password or a token.
    pub is_private: bool,
    /// The URL that begins a sign-on.
    pub sign_on: Option<String>,
    /// The URL at which a visitor who has logged out can also sign out of the provider.
    pub end_session: Option<String>,
}

impl Form<'_> {
    /// Shows again what was `entered`, except secrets.
    pub(crate) fn page(&self, entered: &Fields, failure: Option<&Failure>) -> Page {
        let form = html! {
            form.form method="post" action={ (self.base) "/login" } {
                @if !self.passwords.is_empty() {
                    (page::field("User", "", html! {
                        input name="user" value=(entered.text("user")) autocomplete="username" autocapitalize="none" autofocus;
                    }))
                    (page::field("Password", "", html! { input name="password" type="password" autocomplete="current-password"; }))
                }
                @if self.passwords.len() > 1 {
                    (page::field("Mechanism", "", html! {
                        select name="mechanism" {
                            @for mechanism in self.passwords {
                                option selected[mechanism.name() == entered.text("mechanism")] { (mechanism.name()) }
                            }
                        }
                    }))
                }
                @if self.takes_bearer {
                    @let hint = if self.passwords.is_empty() { "" } else { "An alternative to user and password." };
                    (page::field("OAuth access token", hint, html! { input name="bearer" type="password" autocomplete="off"; }))
                }
                button.primary[self.sign_on.is_none()] { "Log in" }
            }
        };
        let body = html! {
            @if let Some(failure) = failure { (failure.notice()) }
            @if let Some(url) = &self.sign_on { a.button.primary.sign-on href=(url) { "Sign in with single sign-on" } }
            @if let Some(url) = &self.end_session {
                p { "You have logged out of the console. On a shared computer, also " a href=(url) { "sign out of the identity provider" } "." }
            }
            @match (self.is_private, &self.sign_on) {
                (true, Some(_)) => details open[!entered.text("user").is_empty()] { summary { "Use other credentials" } (form) },
                (true, None) => (form),
                (false, _) => {},
            }
        };
        let credentials = if self.sign_on.is_some() { "" } else { "Use your cluster credentials. " };
        let subtitle = html! { (credentials) "Your ACLs determine what you can see and change." };
        Page::outside("Log in", body)
            .subtitle(subtitle)
            .status(failure.map_or(StatusCode::OK, Failure::status))
    }

    /// A session that has connected with what was entered.
    pub(crate) async fn log_in(&self, console: &Console, form: &Fields) -> Result<Session, Failure> {
        let options = console.client.clone();
        let session = match form.get("bearer").filter(|_| self.takes_bearer) {
            Some(token) => Session::new(options.oauth(OAuthLogin::token(token.trim())), None),
            None => {
                let wanted = form.get("mechanism");
                let found =
                    self.passwords.iter().find(|known| wanted.is_none_or(|name| name == known.name()));
                let mechanism = *found.ok_or_else(|| {
                    Failure::bad_request("The listener does not support this SASL mechanism.")
                })?;
                let (user, password) = (form.required("user")?, form.required("password")?);
                let login = SaslLogin { mechanism, user: user.to_owned(), password: password.to_owned() };
                Session::new(options.login(login), Some(user.to_owned()))
            }
        };
        session.connect(console.registry.as_ref(), AUTHENTICATION_AGE_MAX).await?;
        Ok(session)
    }
}

pub(crate) fn needs_token() -> Failure {
    let text = "Open the full URL printed by \"ottla console\", including its token.";
    Failure::new(StatusCode::UNAUTHORIZED, "Token required", text)
}

pub(crate) fn session_ended() -> Failure {
    let text = "The cluster no longer accepts your credentials, and nothing was changed. Log in again.";
    Failure::new(StatusCode::UNAUTHORIZED, "Session ended", text)
}
