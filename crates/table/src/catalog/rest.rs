//! A client of Iceberg's REST catalog protocol.
//!
//! The settings `uri` and `oauth2-server-uri` from the catalog are ignored: they would send the user's
//! credentials to another host.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{Client, Method};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::sync::OnceCell;

use super::auth::{Authenticator, CatalogAuth};
use super::headers::{self, DELEGATION};
use super::http::{self, Response};
use super::store::{Files, Location, Places, Variables};
use super::vended::{Grant, Vendor, texts};
use super::{Catalog, Rejection, Store, TableError, check_encryption, levels, security};
use crate::iceberg::metadata::{Definition, Metadata};
use crate::iceberg::update::Update;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const CHECK_ADDRESS: &str = "check --catalog, --warehouse and --namespace";

pub struct RestOptions {
    pub url: String,
    pub warehouse: Option<String>,
    pub auth: CatalogAuth,
    /// The CAs to trust instead of the system's, for the catalog and the OAuth endpoint.
    pub ca_file: Option<PathBuf>,
    /// Sent with each request to the catalog. Each is `NAME=VALUE`.
    pub headers: Vec<String>,
    /// New tables are created in `LOCATION/NAMESPACE/TABLE`, and not where the catalog chooses.
    pub location: Option<String>,
    /// New tables have no partition field.
    pub is_unpartitioned: bool,
}

pub(super) struct Rest {
    pub url: String,
    pub places: Arc<Places>,
    warehouse: Option<String>,
    namespace: Vec<String>,
    /// The directory of new tables, if the user has chosen one.
    location: Option<String>,
    is_unpartitioned: bool,
    client: Client,
    headers: HeaderMap,
    /// Whether the catalog has demanded [`DELEGATION`], as BigLake does. Otherwise only requests for credentials
    /// have that header, because Polaris requires more privileges with it.
    always_delegates: AtomicBool,
    authenticator: Authenticator,
    config: OnceCell<Config>,
}

struct Config {
    settings: Map<String, Value>,
    headers: HeaderMap,
    namespaces_url: String,
    namespace_url: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Loaded {
    metadata: Metadata,
    metadata_location: Option<String>,
    config: Option<Map<String, Value>>,
    storage_credentials: Option<Vec<Value>>,
}

#[derive(Clone, Copy)]
enum Call<'a> {
    Get,
    GetCredentials,
    Post(&'a Value),
}

impl Rest {
    pub(super) fn new(options: RestOptions, namespace: &str, variables: Variables) -> Result<Rest, String> {
        let url = http::parse_url("the catalog's URL", &options.url)?;
        let has_authentication = !matches!(options.auth, CatalogAuth::None);
        let headers = headers::parse(&options.headers, has_authentication)?;
        let has_secrets = has_authentication || headers::secrets(&headers).next().is_some();
        if url.scheme() == "http" && !http::is_loopback(&url) && has_secrets {
            tracing::warn!("the catalog's credentials are sent unencrypted; use an https URL");
        }
        let namespace = levels(namespace)?;
        Ok(Rest {
            location: options.location.map(|root| directory(&root, &namespace)).transpose()?,
            is_unpartitioned: options.is_unpartitioned,
            warehouse: options.warehouse,
            namespace,
            client: http::client(options.ca_file.as_deref(), &variables)?,
            authenticator: Authenticator::new(options.auth, &url, &headers, &variables)?,
            headers,
            always_delegates: AtomicBool::new(false),
            config: OnceCell::new(),
            places: Arc::new(Places::new(variables)),
            url: url.as_str().trim_end_matches('/').to_owned(),
        })
    }

    /// Requests the storage settings and credentials of a table.
    pub(super) async fn grant(&self, name: &str) -> Result<Grant, TableError> {
        let url = format!("{}?snapshots=refs", self.table_url(name).await?);
        let mut response = self.call(&url, Call::GetCredentials).await?;
        // A catalog that cannot issue credentials may reject the whole request.
        if matches!(response.status.as_u16(), 400 | 403 | 406 | 422 | 501)
            && !self.headers(Call::Get).contains_key(DELEGATION)
        {
            response = self.call(&url, Call::Get).await?;
        }
        let general = self.config().await?.settings.clone();
        let loaded = parse(&response.success(CHECK_ADDRESS)?)?;
        // Some clients also read these from the table's properties, which must not redirect any request.
        let properties = loaded.metadata.properties.into_iter();
        let encryption = properties.filter(|(name, _)| security::is_storage_encryption(name));
        let encryption = encryption.map(|(name, value)| (name, value.into())).collect();
        let layers = [encryption, general, loaded.config.unwrap_or_default()];
        let mut grant = Vec::from(layers.map(|settings| (String::new(), settings)));
        for credential in loaded.storage_credentials.unwrap_or_default() {
            grant.extend(
                credential["prefix"]
                    .as_str()
                    .map(str::to_owned)
                    .zip(credential["config"].as_object().cloned()),
            );
        }
        grant.sort_by_key(|(prefix, _)| prefix.len());
        Ok(grant)
    }

    async fn config(&self) -> Result<&Config, TableError> {
        self.config.get_or_try_init(|| Box::pin(self.request_config())).await
    }

    async fn request_config(&self) -> Result<Config, TableError> {
        let query =
            self.warehouse.as_ref().map(|name| format!("?warehouse={}", escape(name))).unwrap_or_default();
        let remedy = "check --warehouse and --catalog, whose URL ends before /v1/config";
        let body = self.call(&format!("{}/v1/config{query}", self.url), Call::Get).await?.success(remedy)?;
        let json: Map<String, Value> = serde_json::from_slice(&body)
            .map_err(|_| TableError::paused("the server is not an Iceberg REST catalog", remedy))?;
        let layers =
            ["defaults", "overrides"].into_iter().filter_map(|name| json.get(name)?.as_object().cloned());
        let settings = Map::from_iter(layers.flatten());
        // Both settings are already percent-encoded.
        let setting = |name: &str| settings.get(name)?.as_str().filter(|value| !value.is_empty());
        let prefix =
            setting("prefix").map(|prefix| format!("/{}", prefix.trim_matches('/'))).unwrap_or_default();
        let namespace = Vec::from_iter(self.namespace.iter().map(|level| escape(level)))
            .join(setting("namespace-separator").unwrap_or("%1F"));
        let namespaces_url = format!("{}/v1{prefix}/namespaces", self.url);
        Ok(Config {
            namespace_url: format!("{namespaces_url}/{namespace}"),
            namespaces_url,
            headers: headers::requested(&settings),
            settings,
        })
    }

    async fn table_url(&self, name: &str) -> Result<String, TableError> {
        Ok(format!("{}/tables/{}", self.config().await?.namespace_url, escape(name)))
    }

    async fn call(&self, url: &str, call: Call<'_>) -> Result<Response, TableError> {
        let (method, body) = match call {
            Call::Get | Call::GetCredentials => (Method::GET, String::new()),
            Call::Post(json) => (Method::POST, json.to_string()),
        };
        let mut is_renewed = false;
        loop {
            let headers = self.headers(call);
            let (delegates, mut secrets) =
                (headers.contains_key(DELEGATION), Vec::from_iter(headers::secrets(&headers)));
            let (headers, tokens) =
                self.authenticator.credentials(&self.client, &method, url, headers, &body).await?;
            secrets.extend(tokens.iter().cloned());
            let request = self.client.request(method.clone(), url).headers(headers);
            let request = match call {
                Call::Get | Call::GetCredentials => request,
                Call::Post(_) => request.header("Content-Type", "application/json").body(body.clone()),
            };
            let response = http::send("the catalog", request, &secrets).await?;
            if !delegates && response.is_invalid() && response.mentions(&[DELEGATION]) {
                self.always_delegates.store(true, Ordering::Relaxed);
            } else if !is_renewed
                && matches!(response.status.as_u16(), 401 | 419)
                && self.authenticator.discard(&tokens).await
            {
                is_renewed = true;
            } else {
                return Ok(response);
            }
        }
    }

    fn headers(&self, call: Call<'_>) -> HeaderMap {
        let mut headers = self.config.get().map(|config| config.headers.clone()).unwrap_or_default();
        if matches!(call, Call::GetCredentials) || self.always_delegates.load(Ordering::Relaxed) {
            headers.insert(DELEGATION, HeaderValue::from_static("vended-credentials"));
        }
        headers.extend(self.headers.clone());
        headers
    }

    /// The protocol's `CreateTableRequest`.
    fn creation(&self, config: &Config, name: &str, definition: &Definition) -> Result<Value, TableError> {
        let of_catalog = |prefix: &'static str| {
            texts(&config.settings)
                .filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
                .filter(|(name, _)| !name.starts_with("ottla."))
        };
        let own = definition.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let layers = of_catalog("table-default.").chain(own).chain(of_catalog("table-override."));
        let properties = BTreeMap::from_iter(layers.chain([("format-version", "2")]));
        check_encryption(properties.clone())?;
        let mut request = json!({
            "name": name,
            "schema": definition.schema,
            "partition-spec": definition.partition_spec(),
            "stage-create": false,
            "properties": properties,
        });
        if self.is_unpartitioned {
            request["partition-spec"]["fields"] = json!([]);
        }
        if let Some(directory) = &self.location {
            request["location"] = format!("{directory}/{name}").into();
        }
        Ok(request)
    }

    async fn namespace_location(&self, config: &Config) -> Result<Option<String>, TableError> {
        let body = match self.call(&config.namespace_url, Call::Get).await?.success(CHECK_ADDRESS) {
            Err(TableError::Paused { .. }) => return Ok(None),
            body => body?,
        };
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let location = json["properties"]["location"].as_str().map(|url| url.trim_end_matches('/'));
        Ok(location.filter(|url| !url.is_empty()).map(str::to_owned))
    }
}

#[async_trait]
impl Catalog for Rest {
    async fn load(&self, name: &str, is_writer: bool) -> Result<Option<Metadata>, TableError> {
        let response = self.call(&self.table_url(name).await?, Call::Get).await?;
        if response.status == 404 && response.is_protocol_error {
            return Ok(None);
        }
        let Loaded { metadata, metadata_location, config, .. } = parse(&response.success(CHECK_ADDRESS)?)?;
        if is_writer {
            check_encryption(texts(&self.config().await?.settings).chain(config.iter().flat_map(texts)))?;
        }
        // Writers need no access to files outside of the table, or to the catalog's own disk.
        let bucket_file = metadata_location.filter(|url| {
            url.starts_with(&metadata.location) && matches!(Location::parse(url), Ok(Location::Bucket { .. }))
        });
        Ok(Some(Metadata { bucket_file, ..metadata }))
    }

    async fn create(&self, name: &str, definition: &Definition) -> Result<(), TableError> {
        let config = self.config().await?;
        let mut request = self.creation(config, name, definition)?;
        // Some catalogs accept a table in a missing namespace, so this comes first. A refusal matters only if
        // the table cannot be created either: the user may lack just this permission.
        let mut namespace = Ok(Vec::new());
        for depth in 1..=self.namespace.len() {
            let request = json!({"namespace": self.namespace[..depth], "properties": {}});
            let response = self.call(&config.namespaces_url, Call::Post(&request)).await?;
            if response.status != 409 {
                namespace = response.success("create the namespace in the catalog");
            }
        }
        let url = format!("{}/tables", config.namespace_url);
        let mut response = self.call(&url, Call::Post(&request)).await?;
        // Glue chooses no location. Other catalogs reject or relocate one, so it is not sent at first.
        if response.is_invalid()
            && self.location.is_none()
            && let Some(directory) = self.namespace_location(config).await?
        {
            request["location"] = format!("{directory}/{name}").into();
            let second = self.call(&url, Call::Post(&request)).await?;
            if !second.is_invalid() || response.mentions(&["location"]) {
                response = second;
            }
        }
        let remedy = if response.mentions(&["partition", "transform"]) && !self.is_unpartitioned {
            "if the catalog does not support partitioning by day, add --unpartitioned"
        } else if self.location.is_some() {
            "check that the catalog permits the location of --location"
        } else {
            "if the catalog chooses no location for new tables, set the namespace's property location, or add --location"
        };
        match response.status.as_u16() {
            409 => Ok(()),
            404 => namespace.and(response.success(CHECK_ADDRESS)).map(drop),
            _ => response.success(remedy).map(drop),
        }
    }

    async fn update(&self, name: &str, update: &Update) -> Result<Option<Metadata>, TableError> {
        let mut request = update.to_json();
        request["identifier"] = json!({"namespace": self.namespace, "name": name});
        let response = self.call(&self.table_url(name).await?, Call::Post(&request)).await?;
        if response.status == 409 {
            return Ok(None);
        }
        if matches!(response.status.as_u16(), 400 | 413 | 422 | 500)
            && response.mentions(&["metadata", "snapshots"])
            && response.mentions(&["size", "too large", "too big", "too many", "exceeds"])
        {
            return Err(TableError::paused(response.summary, Rejection::MetadataTooLarge.remedy()));
        }
        Ok(Some(parse(&response.success(Rejection::Other.remedy())?)?.metadata))
    }

    fn store(self: Arc<Self>, name: &str) -> Arc<dyn Store> {
        Arc::new(Files { places: self.places.clone(), vendor: Some(Vendor::new(self, name)) })
    }
}

/// The directory of a namespace below the user's `root`. The error does not quote a URL with a signature.
fn directory(root: &str, namespace: &[String]) -> Result<String, String> {
    let is_complete = match Location::parse(root) {
        Ok(Location::Local(_)) => true,
        Ok(Location::Bucket { name, .. }) => !name.is_empty(),
        Err(_) => false,
    };
    if !is_complete || root.contains(['#', '?']) || root.contains(char::is_control) {
        return Err("--location must be a URL such as s3://BUCKET/PREFIX, without # or ?".to_owned());
    }
    Ok(format!("{}/{}", root.trim_end_matches('/'), namespace.join("/")))
}

/// The parser's own message could quote credentials.
fn parse(body: &[u8]) -> Result<Loaded, TableError> {
    serde_json::from_slice(body).map_err(|error| {
        TableError::retry(format!(
            "the catalog returned invalid table metadata (line {}, column {})",
            error.line(),
            error.column()
        ))
    })
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
