//! What the headers of a request say about where it comes from, and the headers that restrict what a browser does with a response.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};

use crate::page::Failure;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// How a request has reached the console.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    /// The port in the browser's address, or 0.
    pub port: u16,
    /// Through a proxy on this machine that ends TLS.
    pub is_https: bool,
    /// Whether a proxy says that it has passed it on.
    pub is_proxied: bool,
    /// Whether nobody on the network can have read it.
    pub is_private: bool,
}

/// Refuses requests that another site has caused, except that it may link to a page.
pub(crate) fn check(
    headers: &HeaderMap,
    peer: IpAddr,
    changes: bool,
    hosts: &[String],
) -> Result<Route, Failure> {
    let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let host = header("host").and_then(|host| host.parse::<Authority>().ok());
    let Some(host) = host.filter(|host| !host.as_str().contains('@')) else {
        return Err(Failure::bad_request("The request names no host."));
    };
    let name = host.host();
    let ip = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().ok();
    let is_localhost = name.eq_ignore_ascii_case("localhost");
    // Whoever owns any other name can point it here, and is then the same origin to a browser.
    if ip.is_none() && !is_localhost && !hosts.iter().any(|known| known.eq_ignore_ascii_case(name)) {
        let text = format!(
            "The console does not answer to the name {name}. Use localhost or an IP address; a broker also takes the names in ottla.console.hosts."
        );
        return Err(Failure::new(StatusCode::FORBIDDEN, "Unknown host", text));
    }

    // Another port of this host counts as "same-site", and its requests carry our cookie.
    let is_own_site = matches!(header("sec-fetch-site"), None | Some("same-origin" | "none"));
    let is_own_origin = header("origin").is_none_or(|origin| {
        let rest = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        rest.is_some_and(|rest| rest.eq_ignore_ascii_case(host.as_str()))
    });
    let follows_link = !changes && header("sec-fetch-dest") == Some("document");
    if !(is_own_origin && (is_own_site || follows_link)) {
        return Err(Failure::forbidden("The request comes from another site."));
    }

    let is_near = peer.to_canonical().is_loopback();
    let is_https = is_near && header("x-forwarded-proto") == Some("https");
    let is_proxied =
        ["forwarded", "x-forwarded-for", "x-forwarded-proto"].iter().any(|name| headers.contains_key(*name));
    let names_loopback = is_localhost || ip.is_some_and(|ip| ip.to_canonical().is_loopback());
    let is_private = is_https || is_near && names_loopback && !is_proxied;
    Ok(Route { port: host.port_u16().unwrap_or(0), is_https, is_proxied, is_private })
}

/// Adds the headers that every response has.
pub(crate) fn restrict(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-frame-options", "DENY"),
        ("x-content-type-options", "nosniff"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        // With "no-referrer", browsers would send "null" as the origin of our own forms.
        ("referrer-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}
