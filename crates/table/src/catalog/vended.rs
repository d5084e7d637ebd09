//! Storage settings and temporary credentials that a REST catalog issues for one table.
//!
//! An endpoint that the catalog names receives only the catalog's credentials, never those of the environment.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::rest::Rest;
use super::security::{self, Settings};
use super::store::{Location, Variables, variable};
use super::{Host as _, System, TableError};

/// Credentials are renewed after half of their lifetime, within these limits.
const RENEWAL_MIN: Duration = Duration::from_secs(1);
const RENEWAL_MAX: Duration = Duration::from_secs(30 * 60);
const S3_ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
/// One of these is overridden if the catalog has issued credentials.
const CREDENTIALS: [&str; 3] =
    ["AWS_ACCESS_KEY_ID", "GOOGLE_OAUTH_ACCESS_TOKEN", "AZURE_STORAGE_CONNECTION_STRING"];

/// Settings by the prefix of the URLs that they apply to. A later entry overrides an earlier one.
pub(super) type Grant = Vec<(String, Map<String, Value>)>;

pub(super) struct Vendor {
    catalog: Arc<Rest>,
    table: String,
    /// The settings, and when to renew them.
    grant: Mutex<Option<(Grant, Instant)>>,
}

impl Vendor {
    pub(super) fn new(catalog: Arc<Rest>, table: &str) -> Self {
        Self { catalog, table: table.to_owned(), grant: Mutex::default() }
    }

    pub(super) async fn forget(&self) {
        *self.grant.lock().await = None;
    }

    /// The variables that override the environment for a URL. The inner error is about the settings.
    pub(super) async fn variables(&self, url: &str) -> Result<Result<Variables, String>, TableError> {
        let Ok(Location::Bucket { scheme, name, azure_host, .. }) = Location::parse(url) else {
            return Ok(Ok(Vec::new()));
        };
        let environment = &self.catalog.places.environment;
        self.with_settings(url, |settings| {
            let setting = |name: &str| settings.get(name).copied();
            let mut overrides = match (scheme, azure_host) {
                ("s3", _) => amazon(&setting, environment),
                ("gs", _) => Ok(google(&setting)),
                (_, Some(host)) => azure(host, &setting, environment),
                (_, None) => Ok(Vec::new()),
            };
            // A refused setting is reported first, since the remedy of the other error would not help.
            let has_credentials = overrides.iter().flatten().any(|(name, _)| CREDENTIALS.contains(name))
                || (scheme == "s3" && variable(environment, "AWS_ACCESS_KEY_ID").is_some());
            security::check_bucket(scheme, name, settings, has_credentials)?;
            if let ("s3", Ok(overrides)) = (scheme, &mut overrides) {
                overrides.extend(security::s3_encryption(settings)?);
            }
            Ok(overrides?.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
        })
        .await
    }

    pub(super) async fn allows_deletion(&self, url: &str) -> Result<bool, TableError> {
        if !matches!(Location::parse(url), Ok(Location::Bucket { scheme: "s3", .. })) {
            return Ok(true);
        }
        self.with_settings(url, |all| all.get("s3.delete-enabled").is_none_or(|it| security::is_on(it))).await
    }

    async fn with_settings<T>(
        &self,
        url: &str,
        read: impl FnOnce(&Settings<'_>) -> T,
    ) -> Result<T, TableError> {
        let mut cached = self.grant.lock().await;
        let (grant, _) = match &mut *cached {
            Some(valid) if Instant::now() < valid.1 => valid,
            expired => {
                let grant = self.catalog.grant(&self.table).await?;
                let renewal = Instant::now() + half_life(&grant);
                expired.insert((grant, renewal))
            }
        };
        let applicable = grant.iter().filter(|(prefix, _)| url.starts_with(prefix));
        let mut settings = Settings::new();
        settings.extend(applicable.flat_map(|(_, layer)| texts(layer)));
        Ok(read(&settings))
    }
}

/// The protocol has only strings, but a switch must not be overlooked because it was sent as a boolean.
pub(super) fn texts(settings: &Map<String, Value>) -> impl Iterator<Item = (&str, &str)> {
    settings.iter().filter_map(|(name, value)| {
        let switch = value.as_bool().map(|is_on| if is_on { "true" } else { "false" });
        Some((name.as_str(), value.as_str().or(switch)?))
    })
}

type Setting<'a, 'b> = &'b dyn Fn(&str) -> Option<&'a str>;
type Overrides = Vec<(&'static str, String)>;

fn half_life(grant: &Grant) -> Duration {
    let expiries =
        grant.iter().flat_map(|(_, settings)| settings).filter(|(name, _)| name.contains("token-expires-at"));
    let first = expiries.filter_map(|(_, ms)| ms.as_str()?.parse::<u64>().ok()).min().unwrap_or(u64::MAX);
    Duration::from_millis(first.saturating_sub(System.now_ms().unsigned_abs()) / 2)
        .clamp(RENEWAL_MIN, RENEWAL_MAX)
}

pub(super) fn amazon(setting: Setting<'_, '_>, environment: &Variables) -> Result<Overrides, String> {
    let mut overrides = Overrides::new();
    // The region becomes part of a host name.
    let region = setting("client.region").or(setting("s3.region"));
    if let Some(region) =
        region.filter(|region| region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
    {
        overrides.push(("AWS_REGION", region.to_owned()));
    }
    // The user's endpoint wins: the catalog's is often a name that only its own network resolves.
    let endpoint = setting("s3.endpoint")
        .filter(|_| S3_ENDPOINTS.iter().all(|name| variable(environment, name).is_none()));
    if let Some((id, secret)) = setting("s3.access-key-id")
        .zip(setting("s3.secret-access-key"))
        .filter(|(id, _)| !id.trim().is_empty())
    {
        overrides.extend([
            ("AWS_ACCESS_KEY_ID", id.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", secret.to_owned()),
            ("AWS_SESSION_TOKEN", setting("s3.session-token").unwrap_or_default().to_owned()),
            ("AWS_TOKEN", String::new()),
        ]);
        overrides.extend(endpoint.map(|url| ("AWS_ENDPOINT_URL", url.to_owned())));
    } else if let Some(url) = endpoint {
        let origin = url::Url::parse(url).map(|url| url.origin().ascii_serialization()).unwrap_or_default();
        return Err(format!(
            "the catalog names the S3 endpoint {origin} but issues no credentials: set AWS_ENDPOINT_URL to use your own there"
        ));
    }
    Ok(overrides)
}

fn google(setting: Setting<'_, '_>) -> Overrides {
    let Some(token) = setting("gcs.oauth2.token").filter(|token| !token.trim().is_empty()) else {
        return Vec::new();
    };
    let endpoint = setting("gcs.service.host").map(|url| ("GOOGLE_BASE_URL", url.to_owned()));
    endpoint.into_iter().chain([("GOOGLE_OAUTH_ACCESS_TOKEN", token.to_owned())]).collect()
}

fn azure(host: &str, setting: Setting<'_, '_>, environment: &Variables) -> Result<Overrides, String> {
    let account = host.split('.').next().unwrap_or(host);
    if let Some(token) = [host, account].iter().find_map(|name| setting(&format!("adls.sas-token.{name}"))) {
        let endpoint = variable(environment, "AZURE_STORAGE_ENDPOINT")
            .map_or_else(|| format!("https://{}", host.replacen(".dfs.", ".blob.", 1)), str::to_owned);
        return Ok(vec![
            (
                "AZURE_STORAGE_CONNECTION_STRING",
                format!("AccountName={account};BlobEndpoint={endpoint};SharedAccessSignature={token}"),
            ),
            ("AZURE_CREDENTIAL_TYPE", "sas_token".to_owned()),
        ]);
    }
    // Otherwise the files would go to a container of the same name in another account.
    let own = match variable(environment, "AZURE_STORAGE_CONNECTION_STRING") {
        Some(text) => text.split(';').find_map(|part| part.trim().strip_prefix("AccountName=")),
        None => variable(environment, "AZURE_STORAGE_ACCOUNT_NAME")
            .or(variable(environment, "AZURE_STORAGE_ACCOUNT")),
    };
    if own != Some(account) {
        return Err(format!(
            "the catalog issues no credentials: set AZURE_STORAGE_ACCOUNT={account} to use your own"
        ));
    }
    Ok(Vec::new())
}
