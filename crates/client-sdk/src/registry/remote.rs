//! A registry that is named by a URL, with a login of its own.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_transport::http::{Call, Endpoint};
use ottla_transport::tls::{Secret, Store};
use percent_encoding::percent_decode_str;

use super::RegistryError;

/// Enough for the latest versions of tens of thousands of subjects.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// It is displayed without its login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    endpoint: Endpoint,
    /// The user that the URL names without a password.
    user: Option<String>,
    authorization: Option<Secret>,
}

impl Remote {
    /// `http://` or `https://`, perhaps with `USER:PASSWORD@` and with a path below which the API lies.
    ///
    /// # Errors
    /// A text that shows the valid form. It never repeats the URL.
    pub fn parse(url: &str) -> Result<Remote, String> {
        let wrong =
            || "give one URL such as http://HOST:8081 or https://HOST/PATH, without a query".to_owned();
        let (scheme, rest) = url.trim().split_once("://").ok_or_else(wrong)?;
        // At the last one, so that a password with an unencoded `/`, `#` or `@` is not taken for the host or the path.
        let (login, place) =
            rest.rsplit_once('@').map_or((None, rest), |(login, place)| (Some(login), place));
        let scheme = scheme.to_ascii_lowercase();
        let port = place.split('/').next().and_then(|host| host.rsplit(']').next()?.split_once(':'));
        if !["http", "https"].contains(&scheme.as_str())
            || rest.contains("://")
            // The `@` is in the path, and what follows it is no host.
            || login.and_then(|login| login.split(':').next()).is_some_and(|user| user.contains('/'))
            || place.contains(['?', '#', ','])
            || port.is_some_and(|(_, port)| port.parse::<u16>().is_err())
        {
            return Err(wrong());
        }
        let endpoint = Endpoint::parse(&format!("{scheme}://{place}")).map_err(|_| wrong())?;
        let remote = Remote { endpoint, user: None, authorization: None };
        let plain = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        Ok(match login.map(|login| (login, login.split_once(':'))) {
            Some((_, Some((user, password)))) => remote.with_password(&plain(user), &plain(password)),
            Some((user, None)) => Remote { user: Some(plain(user)), ..remote },
            None => remote,
        })
    }

    pub fn has_login(&self) -> bool {
        self.authorization.is_some()
    }

    /// The user that the URL names without a password.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Whether others on the network can read its login.
    pub fn exposes_login(&self) -> bool {
        self.has_login() && self.endpoint.is_exposed()
    }

    pub fn with_password(self, user: &str, password: &str) -> Remote {
        let basic = format!("Basic {}", BASE64.encode(format!("{user}:{password}")));
        Remote { user: None, authorization: Some(Secret(basic)), ..self }
    }

    pub fn with_token(self, token: &str) -> Remote {
        Remote { user: None, authorization: Some(Secret(format!("Bearer {}", token.trim()))), ..self }
    }

    /// Trusts only the authorities in this file or directory, instead of the system's.
    pub fn with_authorities(mut self, path: &Path) -> Remote {
        self.endpoint.trust = Some(Store::file(path));
        self
    }

    /// Limits the time of each request.
    pub fn within(mut self, limit: Duration) -> Remote {
        (self.endpoint.connect_max, self.endpoint.read_max) = (limit / 2, limit / 2);
        self
    }

    pub(super) async fn call(
        &self,
        method: &'static str,
        path: &str,
        json: Option<String>,
    ) -> Result<(u16, Vec<u8>), RegistryError> {
        let (path, authorization) = (path.to_owned(), self.authorization.clone());
        let call = Call { method, path, authorization, json, answer_bytes_max: ANSWER_BYTES_MAX };
        let answer = self.endpoint.call(call).await;
        match answer
            .map_err(|error| RegistryError::Unreachable(format!("the registry at {self}: {error}")))?
        {
            (300..400, _) => Err(RegistryError::Unreachable(format!(
                "the registry at {self} answers with a redirect, which is not followed: name the URL that it has moved to"
            ))),
            answer => Ok(answer),
        }
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.endpoint.to_string().trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_in_the_url_is_taken_and_never_shown() {
        for (login, password) in [("me:hush", "hush"), ("me:hu%2Fsh", "hu/sh"), ("me:hush/#@:?", "hush/#@:?")]
        {
            let remote = Remote::parse(&format!("HTTPS://{login}@db1:8081/apis/ccompat/v7/")).unwrap();
            assert_eq!(remote.to_string(), "https://db1:8081/apis/ccompat/v7");
            assert_eq!(remote, Remote::parse(&format!("{remote}/")).unwrap().with_password("me", password));
            assert!(!format!("{remote:?}").contains("Basic"));
        }
        assert_eq!(Remote::parse("http://me@[::1]:8081").unwrap().user(), Some("me"));
        for wrong in [
            "db1:8081",
            "file:///hush",
            "http://",
            "http://me:hush",
            "http://a?hush",
            "http://a/b@c",
            "http://a,http://b",
        ] {
            assert!(!Remote::parse(wrong).unwrap_err().contains("hush"), "{wrong}");
        }
    }
}
