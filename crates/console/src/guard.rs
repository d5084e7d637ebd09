//! What the headers of a request say about where it comes from, and the headers that restrict what a browser does with a response.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};

use crate::Console;
use crate::page::Failure;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// How a request has reached the console.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    /// The port in `Host`, or 0.
    pub port: u16,
    /// Through a proxy that ends TLS, on this machine or trusted.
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
    console: &Console,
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
    if ip.is_none() && !is_localhost && !console.hosts.iter().any(|known| known.eq_ignore_ascii_case(name)) {
        let text = format!(
            "The console does not answer to the name {name}. Use localhost or an IP address; a broker also takes the names in ottla.console.hosts."
        );
        return Err(Failure::new(StatusCode::FORBIDDEN, "Unknown host", text));
    }

    // Another port of this host counts as "same-site", and its requests carry our cookie.
    let site = header("sec-fetch-site");
    let is_own_site = matches!(site, None | Some("same-origin" | "none"));
    let is_own_origin = header("origin").is_none_or(|origin| {
        let rest = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        // A proxy may drop or add the port in `Host`. Then only the browser knows whether it is the same.
        rest.and_then(|rest| rest.parse::<Authority>().ok()).is_some_and(|origin| {
            origin == host || site == Some("same-origin") && origin.host().eq_ignore_ascii_case(name)
        })
    });
    let follows_link = !changes && header("sec-fetch-dest") == Some("document");
    if !(is_own_origin && (is_own_site || follows_link)) {
        return Err(Failure::forbidden("The request comes from another site."));
    }

    let (is_near, is_trusted) = (peer.is_loopback(), (console.is_trusted)(peer));
    // In a list, the first proxy is the one that the browser has reached.
    let first = |name| header(name).and_then(|list| list.split(',').next());
    let standard = || first("forwarded")?.split(';').find_map(|pair| pair.trim().strip_prefix("proto="));
    let scheme = first("x-forwarded-proto").or_else(standard).unwrap_or_default();
    let is_https = (is_near || is_trusted) && scheme.trim_matches([' ', '"']).eq_ignore_ascii_case("https");
    let is_proxied =
        ["forwarded", "x-forwarded-for", "x-forwarded-proto"].iter().any(|name| headers.contains_key(*name));
    let names_loopback = is_localhost || ip.is_some_and(|ip| ip.to_canonical().is_loopback());
    let is_private = is_https || names_loopback && (is_trusted || is_near && !is_proxied);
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
