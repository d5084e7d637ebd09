//! What the headers of a request say about where it comes from, and the headers that restrict what a browser does with a response.
//! A broker's other routes that change something pass these checks, too.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Why a request is not answered.
#[derive(Debug)]
pub struct Rejection {
    /// The status of the response.
    pub status: StatusCode,
    /// A few words.
    pub title: &'static str,
    /// Whole sentences.
    pub text: String,
}

impl Rejection {
    fn forbidden(text: impl Into<String>) -> Rejection {
        Rejection { status: StatusCode::FORBIDDEN, title: "Not allowed", text: text.into() }
    }

    /// For a password from `peer` on a route that is not private.
    pub fn not_private(peer: IpAddr) -> Rejection {
        Rejection::forbidden(format!(
            "Passwords are not accepted over plain HTTP from another machine. Use TLS (ottla.console.http.listener), an SSH tunnel to localhost, a proxy with TLS that sends X-Forwarded-Proto, or \"ottla console\" on your own machine. This request comes from {peer}. If that is a proxy or a container gateway, add it to ottla.console.trusted.proxies."
        ))
    }
}

/// The ways by which requests may come.
#[derive(Debug)]
pub struct Policy<'a> {
    /// Host names besides `localhost` and IP addresses.
    pub hosts: &'a [String],
    /// Whether the peer is a proxy, or the forwarder of a published port, to which the operator entrusts passwords.
    pub is_trusted: bool,
    /// Whether requests need no login.
    pub is_open: bool,
    /// Whether the connection itself has TLS.
    pub is_encrypted: bool,
}

/// How a request has come.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The port in `Host`, or 0.
    pub port: u16,
    /// Whether the browser uses HTTPS, to this server or to a proxy. The proxy that says so may not be trusted.
    pub is_https: bool,
    /// Whether nobody on the network can have read it.
    pub is_private: bool,
}

/// Refuses requests that another site has caused, except that it may link to a page.
///
/// # Errors
/// The request comes from another site, or under a name or through a proxy that `policy` does not know.
pub fn check(
    headers: &HeaderMap,
    peer: IpAddr,
    changes: bool,
    policy: &Policy<'_>,
) -> Result<Route, Rejection> {
    let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let host = header("host").and_then(|host| host.parse::<Authority>().ok());
    let Some(host) = host.filter(|host| !host.as_str().contains('@')) else {
        let text = "The request has no valid Host header.".to_owned();
        return Err(Rejection { status: StatusCode::BAD_REQUEST, title: "Unknown host", text });
    };
    let name = host.host();
    let ip = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().ok();
    let is_localhost = name.eq_ignore_ascii_case("localhost");
    // Whoever owns any other name can point it here, and is then the same origin to a browser.
    if ip.is_none() && !is_localhost && !policy.hosts.iter().any(|known| known.eq_ignore_ascii_case(name)) {
        let text = format!(
            "The host name {name} is not allowed. Use localhost or an IP address, or add the name to the broker's ottla.console.hosts."
        );
        return Err(Rejection { status: StatusCode::FORBIDDEN, title: "Unknown host", text });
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
        return Err(Rejection::forbidden("Requests from another site are not allowed."));
    }

    let (is_near, is_trusted) = (peer.is_loopback(), policy.is_trusted);
    // In a list, the first proxy is the one that the browser has reached.
    let first = |name| header(name).and_then(|list| list.split(',').next());
    let standard = || first("forwarded")?.split(';').find_map(|pair| pair.trim().strip_prefix("proto="));
    let scheme = first("x-forwarded-proto").or_else(standard).unwrap_or_default();
    let scheme = scheme.trim_matches([' ', '"']);
    // A proxy may use TLS to the console, although the browser does not use it to the proxy.
    let is_https = scheme.eq_ignore_ascii_case("https") || policy.is_encrypted && scheme.is_empty();
    let is_proxied =
        ["forwarded", "x-forwarded-for", "x-forwarded-proto"].iter().any(|name| headers.contains_key(*name));
    // A proxy that was set up for the metrics of a broker on loopback must not open its records to the network.
    if is_proxied && policy.hosts.is_empty() && policy.is_open {
        return Err(Rejection::forbidden(
            "This server has no authentication, so it accepts requests through a proxy only if ottla.console.hosts contains the proxy's host name.",
        ));
    }
    let names_loopback = is_localhost || ip.is_some_and(|ip| ip.to_canonical().is_loopback());
    let is_private = is_https && (is_near || is_trusted || policy.is_encrypted)
        || names_loopback && (is_trusted || is_near && !is_proxied);
    Ok(Route { port: host.port_u16().unwrap_or(0), is_https, is_private })
}

/// Adds the headers that every response has.
pub fn restrict(headers: &mut HeaderMap) {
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
