//! A client of Google Cloud Storage, from the variables and files of Google's tools and those of object_store.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::client::HttpConnector as _;
use object_store::gcp::{GcpSigningCredential, GoogleCloudStorageBuilder, ServiceAccountKey};
use ottla_transport::proxy::Proxies;
use serde_json::Value;

use super::credentials::{Credentials, Expiry};
use super::google_tokens::{Grant, Issuer};
use super::http::Connector;
use super::variables::{Variables, checked_url, checked_word, is_plain, no_retries};
use super::{Client, Deletion, Service};

const ENDPOINT: &str = "GOOGLE_BASE_URL";
const EMULATOR: &str = "STORAGE_EMULATOR_HOST";
const TOKENS: [&str; 2] = ["GOOGLE_OAUTH_ACCESS_TOKEN", "GOOGLE_BEARER_TOKEN"];
const KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
const FILES: [&str; 3] =
    ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT_PATH", "GOOGLE_SERVICE_ACCOUNT"];
const METADATA: &str = "GCE_METADATA_HOST";
const FILE_BYTES_MAX: u64 = 1 << 20;

enum Login {
    Token(String),
    /// In JSON. The library signs tokens with it, and asks nobody.
    Key(String),
    Grant(Grant),
}

pub(super) fn client(bucket: &str, variables: &Variables) -> Result<Client, String> {
    let (endpoint, login) = match (variables.get(ENDPOINT), variables.get(EMULATOR)) {
        (Some(url), _) => (Some(checked_url(ENDPOINT, url)?.to_owned()), login(variables)?),
        // As with Google's libraries, an emulator gets no credentials.
        (None, Some(host)) => (Some(url_of_host(EMULATOR, host)?), Login::Token(String::new())),
        (None, None) => (None, login(variables)?),
    };
    let options = variables.options(endpoint.as_deref());
    // No URL is signed, for which the library would look for credentials by itself.
    let no_signer = GcpSigningCredential { email: String::new(), private_key: None };
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_client_options(options.clone())
        .with_retry(no_retries())
        .with_disable_bulk_delete(true)
        .with_signing_credentials(Arc::new(StaticCredentialProvider::new(no_signer)))
        .with_http_connector(variables.connector());
    if let Some(url) = &endpoint {
        builder = builder.with_base_url(url);
    }
    builder = match login {
        Login::Token(token) => builder.with_bearer_token(token),
        Login::Key(key) => builder.with_service_account_key(key),
        Login::Grant(grant) => {
            let expiry = Arc::<Expiry>::default();
            let mut connector = Connector { expiry: Some(expiry.clone()), ..variables.connector() };
            connector.allows_http = is_plain(grant.url());
            if matches!(grant, Grant::Metadata { .. }) {
                // A proxy would answer with the identity of its own machine.
                connector.proxies = Proxies::default();
            }
            let http = connector.connect(&options).map_err(|error| error.to_string())?;
            let issuer = Arc::new(Issuer::new(grant, http, expiry.clone()));
            builder.with_credentials(Arc::new(Credentials::new(Service::Google, issuer, expiry)))
        }
    };
    let store = Arc::new(builder.build().map_err(|error| error.to_string())?);
    Ok(Client { store, server: endpoint.unwrap_or_default(), deletion: Deletion::Singly })
}

/// In the order of Google's Application Default Credentials. Errors quote no value: where a path is expected, there may be a key.
fn login(variables: &Variables) -> Result<Login, String> {
    let of_file = |name: &str, path: &Path| {
        of_json(name, &read_text(path).map_err(|error| format!("cannot read {name}: {error}"))?)
    };
    if let Some((name, token)) = variables.first(&TOKENS) {
        Ok(Login::Token(checked_word(name, token)?.to_owned()))
    } else if let Some(text) = variables.get(KEY) {
        of_json(KEY, text)
    } else if let Some((name, path)) = variables.first(&FILES) {
        if path.starts_with('{') {
            return Err(format!("{name} must be the path of a file; its contents belong into {KEY}"));
        }
        of_file(&format!("the file in {name}"), Path::new(path))
    } else if let Some(path) = file_of_gcloud(variables).filter(|path| path.exists()) {
        of_file(&path.display().to_string(), &path)
    } else if let Some(host) = variables.get(METADATA) {
        let url = format!(
            "{}/computeMetadata/v1/instance/service-accounts/default/token",
            url_of_host(METADATA, host)?
        );
        Ok(Login::Grant(Grant::Metadata { url }))
    } else {
        Err("there are no credentials: set GOOGLE_APPLICATION_CREDENTIALS to a service account's key file, run `gcloud auth \
             application-default login`, or set GCE_METADATA_HOST=metadata.google.internal for the service account of this instance or pod"
            .to_owned())
    }
}

fn file_of_gcloud(variables: &Variables) -> Option<PathBuf> {
    let (home, below) = if cfg!(windows) { ("APPDATA", "gcloud") } else { ("HOME", ".config/gcloud") };
    let usual = || Some(Path::new(variables.get(home)?).join(below));
    let directory = variables.get("CLOUDSDK_CONFIG").map(PathBuf::from).or_else(usual)?;
    Some(directory.join("application_default_credentials.json"))
}

fn of_json(name: &str, text: &str) -> Result<Login, String> {
    let json: Value = serde_json::from_str(text).map_err(|error| format!("{name} is not JSON: {error}"))?;
    let optional = |field: &str| json.pointer(&format!("/{}", field.replace('.', "/")))?.as_str();
    let field =
        |field: &str| optional(field).map(str::to_owned).ok_or_else(|| format!("{name} has no {field}"));
    let url = |field: &str, url: &str| {
        let (name, server) = (format!("{field} in {name}"), url.split("/serviceAccounts/").next());
        // The path of an impersonation ends with an e-mail address.
        checked_url(&name, server.unwrap_or(url)).and(checked_word(&name, url)).map(str::to_owned)
    };
    let instead = "use a service account's key, or set GOOGLE_OAUTH_ACCESS_TOKEN to what `gcloud auth print-access-token` prints";
    match field("type")?.as_str() {
        "service_account" => {
            field("client_email").and(field("private_key_id"))?;
            ServiceAccountKey::from_pem(field("private_key")?.as_bytes())
                .map_err(|_| format!("private_key in {name} is no RSA key in PEM"))?;
            Ok(Login::Key(text.to_owned()))
        }
        "authorized_user" => Ok(Login::Grant(Grant::User {
            url: url("token_uri", optional("token_uri").unwrap_or("https://oauth2.googleapis.com/token"))?,
            client_id: field("client_id")?,
            client_secret: field("client_secret")?,
            refresh_token: field("refresh_token")?,
        })),
        "external_account" => {
            let impersonation = "service_account_impersonation_url";
            Ok(Login::Grant(Grant::Federation {
                url: url("token_url", &field("token_url")?)?,
                audience: field("audience")?,
                token_type: field("subject_token_type")?,
                file: field("credential_source.file")
                    .map_err(|why| format!("{why}, and no other source is supported: {instead}"))?
                    .into(),
                field: optional("credential_source.format.subject_token_field_name").map(str::to_owned),
                impersonation: optional(impersonation).map(|text| url(impersonation, text)).transpose()?,
            }))
        }
        _ => Err(format!(
            "the type of {name} is not service_account, authorized_user or external_account: {instead}"
        )),
    }
}

/// Google's variables have `HOST:PORT`, or a URL.
fn url_of_host(name: &str, host: &str) -> Result<String, String> {
    let url = if host.contains("://") { host.to_owned() } else { format!("http://{host}") };
    checked_url(name, &url).map(str::to_owned)
}

/// Without a byte order mark, and without blanks around it.
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(ottla_protocol::text::decode(&bytes).map_err(io::Error::other)?.trim().to_owned())
}
