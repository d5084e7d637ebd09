//! Further headers for the requests to a catalog. Their values may be secrets, so no message quotes one.

use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use serde_json::{Map, Value};

/// Asks the catalog for storage credentials.
pub(super) const DELEGATION: &str = "x-iceberg-access-delegation";
/// Another value would break the request, or make its response unreadable.
const RESERVED: [&str; 7] = [
    "accept",
    "accept-encoding",
    "connection",
    "content-length",
    "content-type",
    "host",
    "transfer-encoding",
];

/// Parses the user's headers, each of which is `NAME=VALUE`.
pub(super) fn parse(texts: &[String], has_authentication: bool) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for text in texts {
        let (name, value) = text
            .split_once('=')
            .and_then(|(name, value)| header(name, value))
            .ok_or("a catalog header must be like NAME=VALUE, with a value of printable ASCII characters")?;
        if RESERVED.contains(&name.as_str()) {
            return Err(format!("the catalog header {name} cannot be changed"));
        }
        if name == AUTHORIZATION && has_authentication {
            return Err(format!("the catalog header {name} cannot be combined with other authentication"));
        }
        headers.try_append(name, value).map_err(|_| "there are too many catalog headers")?;
    }
    Ok(headers)
}

/// The headers that a catalog requests with the settings `header.NAME`.
pub(super) fn requested(settings: &Map<String, Value>) -> HeaderMap {
    const HEADERS_MAX: usize = 100;
    let all =
        settings.iter().filter_map(|(name, value)| header(name.strip_prefix("header.")?, value.as_str()?));
    all.filter(|(name, _)| name != AUTHORIZATION && !RESERVED.contains(&name.as_str()))
        .take(HEADERS_MAX)
        .collect()
}

/// The texts to remove from a server's error message. Of `Basic abc`, it may quote only the last word.
pub(super) fn secrets(headers: &HeaderMap) -> impl Iterator<Item = String> {
    let values =
        headers.iter().filter(|(name, _)| *name != DELEGATION).filter_map(|(_, it)| it.to_str().ok());
    values.flat_map(|value| [value, value.rsplit(' ').next().unwrap_or(value)]).map(str::to_owned)
}

fn header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    let mut value =
        HeaderValue::from_str(value.trim()).ok().filter(|it| !it.is_empty() && it.to_str().is_ok())?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}
