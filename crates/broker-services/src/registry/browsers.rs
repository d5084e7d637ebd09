//! Recognizes DNS rebinding: whoever owns a name can point it at loopback, and a browser then lets their pages read the answers. Other
//! programs come under any name, through proxies and tunnels.

use std::net::IpAddr;

use axum::http::HeaderMap;
use axum::http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, REFERER, USER_AGENT};
use axum::http::uri::Authority;

/// Whether a browser has sent the request to a name other than `localhost`, an IP address and `hosts`.
pub(super) fn is_under_foreign_name(headers: &HeaderMap, hosts: &[String]) -> bool {
    let is_own = |name: &str| {
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || name.eq_ignore_ascii_case("localhost")
            || hosts.iter().any(|known| known.eq_ignore_ascii_case(name))
    };
    let host = || Authority::try_from(headers.get(HOST)?.as_bytes()).ok();
    is_of_browser(headers) && !host().is_some_and(|host| is_own(host.host()))
}

/// Over plain HTTP a page can avoid all of these but `Accept-Language`, which it can only change. Node's `fetch` sends that too, but with
/// `Sec-Fetch-Mode`, which no page can set, and no browser sends without `Sec-Fetch-Site`.
fn is_of_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    headers.contains_key(ORIGIN)
        || headers.contains_key(REFERER)
        || headers.contains_key("sec-fetch-site")
        || headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode")
        || agent.starts_with("Mozilla/") && !agent.contains("PowerShell/")
}
