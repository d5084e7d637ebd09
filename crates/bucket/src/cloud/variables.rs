//! What the environment says about a bucket, as far as that is the same for each service: times, trust and proxies.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use object_store::{ClientConfigKey, ClientOptions, RetryConfig};
use ottla_transport::proxy::Proxies;

use super::Service;
use super::http::{Connector, is_true, parse_duration};

/// Of one request, unless the variable is set. The library's 30 s are too few for many chunks at once on a slow line.
const TIMEOUT: &str = "5m";
/// They tune the library's own client, which is not used.
const IGNORED: [&str; 8] = [
    "HTTP2_ONLY",
    "HTTP2_KEEP_ALIVE_INTERVAL",
    "HTTP2_KEEP_ALIVE_TIMEOUT",
    "HTTP2_KEEP_ALIVE_WHILE_IDLE",
    "HTTP2_MAX_FRAME_SIZE",
    "POOL_IDLE_TIMEOUT",
    "POOL_MAX_IDLE_PER_HOST",
    "RANDOMIZE_ADDRESSES",
];

/// An empty one is not set, and a secret from a file may end in a line break.
pub(super) struct Variables {
    service: Service,
    all: BTreeMap<String, String>,
}

impl Variables {
    pub(super) fn new(service: Service, environment: impl Iterator<Item = (String, String)>) -> Self {
        let mut all = BTreeMap::from_iter(environment.map(|(name, value)| (name, value.trim().to_owned())));
        all.retain(|_, value| !value.is_empty());
        Self { service, all }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.all.get(name).map(String::as_str)
    }

    /// The first that is set, with its name.
    pub(super) fn first(&self, names: &[&'static str]) -> Option<(&'static str, &str)> {
        names.iter().find_map(|name| Some((*name, self.get(name)?)))
    }

    /// Those of the service that the library knows, as its key, their name and their value.
    pub(super) fn known<Key: FromStr>(&self) -> impl Iterator<Item = (Key, &str, &str)> {
        let prefix = self.service.variable("");
        let own = self.all.iter().filter(move |(name, _)| name.starts_with(&prefix));
        own.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, &**name, &**value)))
    }

    pub(super) fn tries_max(&self) -> Result<u32, String> {
        let tries = self.own("MAX_ATTEMPTS").map_or(Some(u32::MAX), |text| text.parse().ok());
        let wrong = || format!("{} must be a number from 1 on", self.service.variable("MAX_ATTEMPTS"));
        tries.filter(|tries| *tries > 0).ok_or_else(wrong)
    }

    pub(super) fn timeout(&self) -> Result<Option<Duration>, String> {
        let parse = |text| parse_duration(self.service, text, ClientConfigKey::Timeout);
        self.own("TIMEOUT").map(parse).transpose()
    }

    /// Who writes `http://` into an endpoint means it.
    pub(super) fn options(&self, endpoint: Option<&str>) -> ClientOptions {
        let defaults = ClientOptions::new()
            .with_allow_http(endpoint.is_some_and(is_plain))
            .with_config(ClientConfigKey::Timeout, TIMEOUT);
        let prefix = self.service.variable("");
        let set = self.all.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(&prefix)?.to_ascii_lowercase().parse().ok()?, value))
        });
        set.fold(defaults, |options, (key, value)| options.with_config(key, value))
    }

    pub(super) fn connector(&self) -> Connector {
        let bundle = self.own("CA_BUNDLE").map(str::to_owned);
        Connector { service: self.service, bundle, proxies: self.proxies(), allows_http: false, expiry: None }
    }

    /// Those that are set, and have no effect.
    pub(super) fn ignored(&self) -> impl Iterator<Item = String> {
        let wants_http2 = self.own("HTTP1_ONLY").is_some_and(|value| !is_true(value));
        let set = IGNORED.into_iter().filter(|name| self.own(name).is_some());
        wants_http2.then_some("HTTP1_ONLY").into_iter().chain(set).map(|name| self.service.variable(name))
    }

    fn own(&self, name: &str) -> Option<&str> {
        self.get(&self.service.variable(name))
    }

    fn proxies(&self) -> Proxies {
        match self.own("PROXY_URL").map(str::to_owned) {
            None => Proxies::from_variables(|name| self.all.get(name).cloned()),
            url => Proxies {
                http: url.clone(),
                https: url,
                exceptions: self.own("PROXY_EXCLUDES").unwrap_or_default().to_owned(),
            },
        }
    }
}

/// For the library: `retries` repeats requests.
pub(super) fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

pub(super) fn is_plain(url: &str) -> bool {
    url.starts_with("http://")
}

/// The URL without a slash at its end. The error does not quote it.
pub(super) fn checked_url<'a>(name: &str, url: &'a str) -> Result<&'a str, String> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~:/[]".contains(c);
    if rest.is_some_and(|rest| rest.chars().all(is_allowed)) && url::Url::parse(url).is_ok() {
        return Ok(url.trim_end_matches('/'));
    }
    Err(format!("{name} must be like https://HOST:PORT, without a user or a password"))
}

/// For what the library puts into headers and URLs unchecked.
pub(super) fn checked_word<'a>(name: &str, value: &'a str) -> Result<&'a str, String> {
    if value.chars().all(|c| c.is_ascii_graphic()) {
        return Ok(value);
    }
    Err(format!("{name} contains a blank or a character that cannot be sent"))
}

#[cfg(test)]
mod tests {
    use super::super::server::environment;
    use super::*;

    #[test]
    fn variables_without_an_effect_are_named() {
        let set = "AWS_HTTP1_ONLY=false AWS_POOL_IDLE_TIMEOUT=1s AWS_TIMEOUT=1s AZURE_HTTP2_ONLY=true";
        let ignored = |service| Vec::from_iter(Variables::new(service, environment(set)).ignored());
        assert_eq!(ignored(Service::S3), ["AWS_HTTP1_ONLY", "AWS_POOL_IDLE_TIMEOUT"]);
        assert_eq!(ignored(Service::Azure), ["AZURE_HTTP2_ONLY"]);
    }
}
