//! A sign-on that has begun. It exists only in a cookie of the browser that began it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::cookies::Cookies;
use crate::sessions::{digest, is_same_secret, random_token};

const COOKIE_PREFIX: &str = "ottla-attempt-";
/// How long a visitor may take at the provider.
const LIFETIME_SECONDS: u32 = 15 * 60;
/// Maximum size of a browser's attempts. Proxies commonly refuse a `Cookie` header above 8 KiB.
const COOKIES_BYTES_MAX: usize = 3000;
const NEXT_BYTES_MAX: usize = 1000;

/// State, nonce and code verifier are hashes of one random secret, as OpenID Connect Core suggests in section 15.5.2. None of them
/// reveals another.
pub(crate) struct Attempt {
    secret: String,
    /// The page to return to, with its query. It begins with `/`, and is below the console's URL.
    pub next: String,
}

impl Attempt {
    pub(crate) fn new(next: &str) -> Attempt {
        Attempt { secret: random_token(), next: page_of_console(next).to_owned() }
    }

    /// The attempt with this state, if this browser has begun it.
    pub(crate) fn find(cookies: Cookies<'_>, state: &str) -> Option<Attempt> {
        let attempts = cookies.all().filter(|(name, _)| name.starts_with(COOKIE_PREFIX));
        let mut attempts = attempts.filter_map(|(_, value)| {
            let (secret, next) = value.split_once('.')?;
            let next = String::from_utf8(URL_SAFE_NO_PAD.decode(next).ok()?).ok()?;
            Some(Attempt { secret: secret.to_owned(), next: page_of_console(&next).to_owned() })
        });
        attempts.find(|attempt| is_same_secret(&attempt.state(), state))
    }

    pub(super) fn state(&self) -> String {
        digest(&format!("state {}", self.secret))
    }

    pub(super) fn nonce(&self) -> String {
        digest(&format!("nonce {}", self.secret))
    }

    pub(super) fn code_verifier(&self) -> String {
        digest(&format!("verifier {}", self.secret))
    }

    pub(super) fn code_challenge(&self) -> String {
        digest(&self.code_verifier())
    }

    /// Each attempt has its own cookie, so that several tabs can sign in at once.
    fn cookie_name(&self) -> String {
        format!("{COOKIE_PREFIX}{}", &self.state()[..8])
    }

    /// The cookies that store this attempt, and that delete the oldest ones if the browser has too many.
    pub(crate) fn store(&self, cookies: Cookies<'_>) -> Vec<String> {
        let value = format!("{}.{}", self.secret, URL_SAFE_NO_PAD.encode(&self.next));
        let mut changes = vec![cookies.set_for(&self.cookie_name(), &value, LIFETIME_SECONDS)];
        // Browsers send older cookies first.
        let earlier = Vec::from_iter(cookies.all().filter(|(name, _)| name.starts_with(COOKIE_PREFIX)));
        let mut bytes = value.len();
        for (name, value) in earlier.into_iter().rev() {
            bytes += name.len() + value.len();
            if bytes > COOKIES_BYTES_MAX {
                changes.push(cookies.delete(name));
            }
        }
        changes
    }

    /// The cookie that deletes this attempt.
    pub(crate) fn delete(&self, cookies: Cookies<'_>) -> String {
        cookies.delete(&self.cookie_name())
    }
}

/// Returns `next` if it can only be a page of the console, and otherwise the first page.
fn page_of_console(next: &str) -> &str {
    let (path, query) = next.split_once('?').unwrap_or((next, ""));
    let is_page = path.starts_with('/')
        && !path.contains("//")
        && !path.starts_with("/auth/")
        && path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_".contains(&byte));
    let is_valid =
        is_page && next.len() <= NEXT_BYTES_MAX && query.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_page_of_the_console_is_a_return_address() {
        for next in ["/", "/topics", "/records?topic=a.b&where=x%3D%22%2F..%22"] {
            assert_eq!(Attempt::new(next).next, next);
        }
        let long = format!("/topics?q={}", "x".repeat(NEXT_BYTES_MAX));
        for next in [
            "",
            "https://other.example/",
            "//other.example",
            "/\\other",
            "/../app",
            "/%2e%2e/app",
            "/auth/login",
            "/a?b\r\nc",
            &long,
        ] {
            assert_eq!(Attempt::new(next).next, "/", "{next}");
        }
    }
}
