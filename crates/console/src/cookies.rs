//! The console's cookies. Scripts cannot read them, and none contains a token of the identity provider.
//!
//! Under HTTPS their names have the prefix `__Host-`, and cookies without it are ignored. Browsers accept such a cookie only from the host
//! itself, so that no other host of the domain can give a visitor its own session. The prefix requires the path `/`. Therefore the names,
//! not the paths, distinguish the consoles of one host.

use axum::http::{HeaderMap, header};

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// The id of the session.
    Session,
    /// The source of the form token of a visitor whose proxy passes on an access token.
    Form,
    /// Exists for a few seconds after a sign-on, to recognize a redirect loop.
    JustSignedIn,
}

/// Reads the cookies of one request, and writes the values of `Set-Cookie` for its response.
#[derive(Clone, Copy)]
pub(crate) struct Cookies<'a> {
    pub headers: &'a HeaderMap,
    /// Whether the browser uses HTTPS.
    pub is_secure: bool,
    /// All ports of a host share their cookies, so the names contain the console's port.
    pub port: u16,
    /// Distinguishes the consoles that a proxy serves under different paths of one host and port.
    pub console_id: &'a str,
}

impl<'a> Cookies<'a> {
    /// The name of a cookie, without the prefix.
    pub(crate) fn name(self, kind: Kind) -> String {
        let Self { port, console_id, .. } = self;
        match kind {
            Kind::Session => format!("ottla-console-{port}-{console_id}"),
            // Every broker has to find it, and its value suits any console.
            Kind::Form => format!("ottla-form-{port}"),
            Kind::JustSignedIn => format!("ottla-signed-in-{port}-{console_id}"),
        }
    }

    /// Over plain HTTP there can be several, with different paths or domains. Under HTTPS, only a browser that does not enforce the prefix
    /// sends several, and then none is trusted.
    pub(crate) fn values(self, kind: Kind) -> impl Iterator<Item = &'a str> {
        let wanted = self.name(kind);
        let mut values =
            Vec::from_iter(self.all().filter(|(name, _)| *name == wanted).map(|(_, value)| value));
        if self.is_secure && values.len() > 1 {
            values.clear();
        }
        values.into_iter()
    }

    /// The names, without the prefix, and the values of the request's cookies.
    pub(crate) fn all(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        // As bytes, since the cookies of other programs on this host may be any text.
        let lines = self.headers.get_all(header::COOKIE).iter();
        let all = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        // A browser does not recognize the prefix behind other white space, so only ASCII's is removed.
        all.filter_map(move |cookie| {
            str::from_utf8(cookie.trim_ascii()).ok()?.strip_prefix(self.prefix())?.split_once('=')
        })
    }

    /// The cookie is `Lax`, so that a link from elsewhere leads to the page: requests for pages change nothing.
    pub(crate) fn set(self, name: &str, value: &str) -> String {
        let secure = if self.is_secure { "; Secure" } else { "" };
        format!("{}{name}={value}; Path=/; HttpOnly; SameSite=Lax{secure}", self.prefix())
    }

    pub(crate) fn set_for(self, name: &str, value: &str, seconds: u32) -> String {
        format!("{}; Max-Age={seconds}", self.set(name, value))
    }

    pub(crate) fn delete(self, name: &str) -> String {
        self.set_for(name, "", 0)
    }

    fn prefix(self) -> &'static str {
        if self.is_secure { "__Host-" } else { "" }
    }
}
