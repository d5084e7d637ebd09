//! The console's cookies. Scripts cannot read them, and none contains a token of the identity provider.

use axum::http::{HeaderMap, header};

use crate::guard::Route;

/// All ports of a host share their cookies, so each name ends with the console's port.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// The id of the session.
    Session,
    /// The source of the form token of a visitor whose proxy passes on an access token.
    Form,
    /// Exists for a few seconds after a sign-on, to recognize a redirect loop.
    JustSignedIn,
}

impl Kind {
    pub(crate) fn name(self, route: Route) -> String {
        let stem = match self {
            Kind::Session => "console",
            Kind::Form => "form",
            Kind::JustSignedIn => "signed-in",
        };
        format!("ottla-{stem}-{}", route.port)
    }

    /// There can be several, with different paths.
    pub(crate) fn values(self, headers: &HeaderMap, route: Route) -> impl Iterator<Item = &str> {
        let wanted = self.name(route);
        all(headers).filter(move |(name, _)| *name == wanted).map(|(_, value)| value)
    }
}

/// The names and values of a request's cookies.
pub(crate) fn all(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    // As bytes, since the cookies of other programs on this host may be any text.
    let all =
        headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    all.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='))
}

/// The requests with which a browser sends a cookie.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    /// Without a path, a browser uses the directory of the page.
    pub path: Option<&'a str>,
    pub is_secure: bool,
}

impl Scope<'_> {
    /// The value of `Set-Cookie`. It is `Lax`, so that a link from elsewhere leads to the page: requests for pages change nothing.
    pub(crate) fn set(self, name: &str, value: &str) -> String {
        let path = self.path.map(|path| format!("; Path={path}")).unwrap_or_default();
        let secure = if self.is_secure { "; Secure" } else { "" };
        format!("{name}={value}{path}; HttpOnly; SameSite=Lax{secure}")
    }

    pub(crate) fn set_for(self, name: &str, value: &str, seconds: u32) -> String {
        format!("{}; Max-Age={seconds}", self.set(name, value))
    }

    pub(crate) fn delete(self, name: &str) -> String {
        self.set_for(name, "", 0)
    }
}
