//! A client of Iceberg's REST catalog protocol.
//!
//! The settings `uri` and `oauth2-server-uri` from the catalog are ignored: they would send the user's
//! credentials to another host.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Client, Method};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::sync::OnceCell;

use super::auth::{Authenticator, CatalogAuth};
use super::http::{self, Response};
use super::store::{Files, Location, Places, Variables};
use super::vended::{Grant, Vendor};
use super::{Catalog, Store, TableError, levels};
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
}

pub(super) struct Rest {
    pub url: String,
    pub places: Arc<Places>,
    warehouse: Option<String>,
    namespace: Vec<String>,
    client: Client,
    authenticator: Authenticator,
    config: OnceCell<Config>,
}

struct Config {
    settings: Map<String, Value>,
    namespaces_url: String,
    tables_url: String,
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
        if url.scheme() == "http" && !http::is_loopback(&url) && !matches!(options.auth, CatalogAuth::None) {
            tracing::warn!("the catalog's credentials are sent unencrypted; use an https URL");
        }
        let url = url.as_str().trim_end_matches('/').to_owned();
        Ok(Rest {
            warehouse: options.warehouse,
            namespace: levels(namespace)?,
            client: http::client(options.ca_file.as_deref(), &variables)?,
            authenticator: Authenticator::new(options.auth, &url, &variables)?,
            config: OnceCell::new(),
            places: Arc::new(Places::new(variables)),
            url,
        })
    }

    /// Requests the storage settings and credentials of a table.
    pub(super) async fn grant(&self, name: &str) -> Result<Grant, TableError> {
        let url = format!("{}?snapshots=refs", self.table_url(name).await?);
        let mut response = self.call(&url, Call::GetCredentials).await?;
        // A catalog that cannot issue credentials may reject the whole request.
        if matches!(response.status.as_u16(), 400 | 403 | 406 | 422 | 501) {
            response = self.call(&url, Call::Get).await?;
        }
        let general = self.config().await?.settings.clone();
        let loaded = parse(&response.success(CHECK_ADDRESS)?)?;
        let mut grant = vec![(String::new(), general), (String::new(), loaded.config.unwrap_or_default())];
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
        Ok(Config { tables_url: format!("{namespaces_url}/{namespace}/tables"), namespaces_url, settings })
    }

    async fn table_url(&self, name: &str) -> Result<String, TableError> {
        Ok(format!("{}/{}", self.config().await?.tables_url, escape(name)))
    }

    async fn call(&self, url: &str, call: Call<'_>) -> Result<Response, TableError> {
        let (method, body) = match call {
            Call::Get | Call::GetCredentials => (Method::GET, String::new()),
            Call::Post(json) => (Method::POST, json.to_string()),
        };
        let mut is_repeated = false;
        loop {
            let (headers, secrets) =
                self.authenticator.credentials(&self.client, &method, url, &body).await?;
            let request = self.client.request(method.clone(), url).headers(headers);
            let request = match call {
                Call::Get => request,
                Call::GetCredentials => request.header("X-Iceberg-Access-Delegation", "vended-credentials"),
                Call::Post(_) => request.header("Content-Type", "application/json").body(body.clone()),
            };
            let response = http::send("the catalog", request, &secrets).await?;
            if is_repeated
                || !matches!(response.status.as_u16(), 401 | 419)
                || !self.authenticator.discard(&secrets).await
            {
                return Ok(response);
            }
            is_repeated = true;
        }
    }
}

#[async_trait]
impl Catalog for Rest {
    async fn load(&self, name: &str, _: bool) -> Result<Option<Metadata>, TableError> {
        let response = self.call(&self.table_url(name).await?, Call::Get).await?;
        if response.status == 404 && response.is_protocol_error {
            return Ok(None);
        }
        let Loaded { metadata, metadata_location, .. } = parse(&response.success(CHECK_ADDRESS)?)?;
        // Writers need no access to files outside of the table, or to the catalog's own disk.
        let bucket_file = metadata_location.filter(|url| {
            url.starts_with(&metadata.location) && matches!(Location::parse(url), Ok(Location::Bucket { .. }))
        });
        Ok(Some(Metadata { bucket_file, ..metadata }))
    }

    async fn create(&self, name: &str, definition: &Definition) -> Result<(), TableError> {
        let config = self.config().await?;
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
        let mut request = json!({
            "name": name,
            "schema": definition.schema,
            "partition-spec": definition.partition_spec(),
            "stage-create": false,
            "properties": definition.properties,
        });
        request["properties"]["format-version"] = "2".into();
        let response = self.call(&config.tables_url, Call::Post(&request)).await?;
        match response.status.as_u16() {
            409 => Ok(()),
            404 => namespace.and(response.success(CHECK_ADDRESS)).map(drop),
            _ => response.success("check that the namespace has a default location for new tables").map(drop),
        }
    }

    async fn update(&self, name: &str, update: &Update) -> Result<Option<Metadata>, TableError> {
        let mut request = update.to_json();
        request["identifier"] = json!({"namespace": self.namespace, "name": name});
        let response = self.call(&self.table_url(name).await?, Call::Post(&request)).await?;
        if response.status == 409 {
            return Ok(None);
        }
        Ok(Some(parse(&response.success("check the catalog's log, and this machine's clock")?)?.metadata))
    }

    fn store(self: Arc<Self>, name: &str) -> Arc<dyn Store> {
        Arc::new(Files { places: self.places.clone(), vendor: Some(Vendor::new(self, name)) })
    }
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
