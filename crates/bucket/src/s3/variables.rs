//! What the environment says about a bucket: the variables of AWS's tools, and those for proxies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::{ClientConfigKey, RetryConfig};
use ottla_transport::proxy::Proxies;

use super::credentials::{Credentials, Expiry};
use super::http::{Connector, is_true, parse_duration};

/// Of one request, unless `AWS_TIMEOUT` is set. The library's 30 s are too few for many chunks at once on a slow line.
const TIMEOUT: &str = "5m";

const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const STS_ENDPOINT: &str = "AWS_ENDPOINT_URL_STS";
/// Amazon's endpoints for S3 do not serve STS, as those of other servers do.
const AMAZON_DOMAINS: [&str; 5] =
    [".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".amazonwebservices.com.cn", ".aws"];
/// The library puts these into headers and URLs unchecked.
const WORDS: [&str; 4] = ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"];
/// Each set of variables is a way to credentials. Without one, the library would ask the instance's metadata service.
const LOGINS: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];
/// They tune the library's own client, which is not used.
const IGNORED: [&str; 8] = [
    "AWS_HTTP2_ONLY",
    "AWS_HTTP2_KEEP_ALIVE_INTERVAL",
    "AWS_HTTP2_KEEP_ALIVE_TIMEOUT",
    "AWS_HTTP2_KEEP_ALIVE_WHILE_IDLE",
    "AWS_HTTP2_MAX_FRAME_SIZE",
    "AWS_POOL_IDLE_TIMEOUT",
    "AWS_POOL_MAX_IDLE_PER_HOST",
    "AWS_RANDOMIZE_ADDRESSES",
];

/// An empty one is not set, and a secret from a file may end in a line break.
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub(super) fn new(environment: impl Iterator<Item = (String, String)>) -> Self {
        let trimmed = environment.map(|(name, value)| (name, value.trim().to_owned()));
        Self(trimmed.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(super) fn builder(&self, bucket: &str) -> Result<AmazonS3Builder, String> {
        check(&self.0)?;
        for name in self.ignored() {
            tracing::warn!("{name} is set, and has no effect");
        }
        // Who writes `http://` means it.
        let is_plain =
            ENDPOINTS.iter().filter_map(|name| self.0.get(*name)).any(|url| url.starts_with("http://"));
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_allow_http(is_plain)
            .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), TIMEOUT)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(self.connector());
        if self.sends_checksums()? {
            // The signature needs this one anyway, and more servers know it than CRC-64.
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (name, value) in self.0.iter().filter(|(name, _)| name.starts_with("AWS_")) {
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        if self.0.contains_key("AWS_ACCESS_KEY_ID") {
            return Ok(builder);
        }
        let credentials = self.temporary_credentials(builder.clone())?;
        Ok(builder.with_credentials(Arc::new(credentials)))
    }

    /// That of S3; `None` for Amazon's in the region.
    pub(super) fn endpoint(&self) -> Option<&str> {
        ENDPOINTS.iter().find_map(|name| self.0.get(*name)).map(String::as_str)
    }

    pub(super) fn tries_max(&self) -> Result<u32, String> {
        let tries = self.0.get("AWS_MAX_ATTEMPTS").map_or(Some(u32::MAX), |text| text.parse().ok());
        tries
            .filter(|tries| *tries > 0)
            .ok_or_else(|| "AWS_MAX_ATTEMPTS must be a number from 1 on".to_owned())
    }

    pub(super) fn timeout(&self) -> Result<Option<Duration>, String> {
        self.0.get("AWS_TIMEOUT").map(|text| parse_duration(text, ClientConfigKey::Timeout)).transpose()
    }

    /// The library gives out its ways to credentials only as part of a client.
    fn temporary_credentials(&self, mut builder: AmazonS3Builder) -> Result<Credentials, String> {
        let expiry = Arc::<Expiry>::default();
        let mut connector = Connector { expiry: Some(expiry.clone()), ..self.connector() };
        if let Some(url) = self.sts_endpoint() {
            connector.allows_http = url.starts_with("http://");
            builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, url);
        }
        let client = builder.with_http_connector(connector).build().map_err(|error| error.to_string())?;
        Ok(Credentials::new(client.credentials().clone(), expiry))
    }

    /// Who gets the token of a web identity; `None` for Amazon's STS in the region.
    fn sts_endpoint(&self) -> Option<&str> {
        let general = self.0.get("AWS_ENDPOINT_URL").filter(|url| !is_amazons(url));
        self.0.get(STS_ENDPOINT).or(general).map(String::as_str)
    }

    fn connector(&self) -> Connector {
        let bundle = self.0.get("AWS_CA_BUNDLE").cloned();
        Connector { bundle, proxies: self.proxies(), allows_http: false, expiry: None }
    }

    fn ignored(&self) -> impl Iterator<Item = &str> {
        let is_ignored = |(name, value): &(&String, &String)| {
            IGNORED.contains(&name.as_str()) || *name == "AWS_HTTP1_ONLY" && !is_true(value)
        };
        self.0.iter().filter(is_ignored).map(|(name, _)| name.as_str())
    }

    fn sends_checksums(&self) -> Result<bool, String> {
        match self.0.get("AWS_REQUEST_CHECKSUM_CALCULATION").map(|when| when.to_ascii_lowercase()).as_deref()
        {
            None | Some("when_supported") => Ok(true),
            Some("when_required") => Ok(false),
            Some(_) => {
                Err("AWS_REQUEST_CHECKSUM_CALCULATION must be when_supported or when_required".to_owned())
            }
        }
    }

    fn proxies(&self) -> Proxies {
        let variable = |name: &str| self.0.get(name).cloned();
        match variable("AWS_PROXY_URL") {
            None => Proxies::from_variables(variable),
            url => Proxies {
                http: url.clone(),
                https: url,
                exceptions: variable("AWS_PROXY_EXCLUDES").unwrap_or_default(),
            },
        }
    }
}

fn is_amazons(url: &str) -> bool {
    let Ok(url) = reqwest::Url::parse(url) else { return false };
    let host = url.host_str().unwrap_or_default().trim_end_matches('.');
    // Customers' own servers have names there, too: those of load balancers and instances.
    let is_rented = host.split('.').any(|label| matches!(label, "elb" | "compute" | "compute-1"));
    !is_rented && AMAZON_DOMAINS.iter().any(|domain| host.ends_with(domain))
}

fn check(variables: &BTreeMap<String, String>) -> Result<(), String> {
    let all_of =
        |allowed: &str, text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || allowed.contains(c));
    let uses_sts = variables.contains_key("AWS_WEB_IDENTITY_TOKEN_FILE");
    for (name, value) in variables {
        if ENDPOINTS.contains(&name.as_str()) || uses_sts && name == STS_ENDPOINT {
            let rest = value.strip_prefix("https://").or_else(|| value.strip_prefix("http://"));
            if !rest.is_some_and(|rest| !rest.is_empty() && all_of("-._~:/[]", rest)) {
                return Err(format!("{name} must be like https://HOST:PORT, without a user or a password"));
            }
        } else if WORDS.contains(&name.as_str()) && !value.chars().all(|c| c.is_ascii_graphic()) {
            return Err(format!("{name} contains a blank or a character that cannot be sent"));
        }
    }
    let has_login = LOGINS.iter().any(|names| names.iter().all(|name| variables.contains_key(*name)));
    let asks_instance =
        variables.get("AWS_EC2_METADATA_DISABLED").is_some_and(|is| is.eq_ignore_ascii_case("false"));
    if has_login || asks_instance {
        return Ok(());
    }
    Err("there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (`aws configure export-credentials \
         --format env` prints those of a profile), or AWS_EC2_METADATA_DISABLED=false for the role of this EC2 instance"
        .to_owned())
}

/// None of them sends a request.
#[cfg(test)]
mod tests {
    use super::super::server::{KEYS, environment};
    use super::*;

    #[test]
    fn variables_without_an_effect_are_named() {
        let variables =
            Variables::new(environment("AWS_HTTP1_ONLY=false AWS_POOL_IDLE_TIMEOUT=1s AWS_TIMEOUT=1s"));
        assert_eq!(Vec::from_iter(variables.ignored()), ["AWS_HTTP1_ONLY", "AWS_POOL_IDLE_TIMEOUT"]);
    }

    #[test]
    fn sts_has_its_own_endpoint_or_else_the_general_one_unless_that_is_amazons() {
        let chosen = |words: &str| Variables::new(environment(words)).sts_endpoint().map(str::to_owned);
        for (url, is_chosen) in [
            ("http://127.0.0.1:9000", true),
            ("https://s3.amazonaws.com.example.test", true),
            ("https://notamazonaws.com/s3.amazonaws.com", true),
            ("https://minio-1.eu-west-1.elb.amazonaws.com", true),
            ("https://S3.eu-west-1.AmazonAWS.com.:443/", false),
            ("https://bucket.vpce-1.s3.us-east-1.vpce.amazonaws.com", false),
            ("https://s3.cn-north-1.amazonaws.com.cn", false),
        ] {
            let general = format!("AWS_ENDPOINT_URL={url}");
            assert_eq!(chosen(&general).as_deref(), is_chosen.then_some(url), "{url}");
            assert_eq!(
                chosen(&format!("{general} {STS_ENDPOINT}=https://sts.test")).unwrap(),
                "https://sts.test"
            );
        }
        assert_eq!(chosen("AWS_ENDPOINT_URL_S3=https://s3.test"), None);
    }

    #[test]
    fn credentials_come_only_from_where_the_environment_says() {
        for (words, is_enough) in [
            ("", false),
            (KEYS, true),
            ("AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=", false),
            ("AWS_PROFILE=work", false),
            ("AWS_ROLE_ARN=role", false),
            ("AWS_ROLE_ARN=role AWS_WEB_IDENTITY_TOKEN_FILE=token", true),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/role", true),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1:1", false),
            ("AWS_EC2_METADATA_DISABLED=true", false),
            ("AWS_EC2_METADATA_DISABLED=false", true),
        ] {
            match check(&Variables::new(environment(words)).0) {
                Ok(()) => assert!(is_enough, "{words}"),
                Err(why) => assert!(!is_enough && why.contains("set AWS_ACCESS_KEY_ID"), "{words}: {why}"),
            }
        }
    }
}
