//! A client of Azure Blob Storage, from the variables of Azure's tools and those of object_store.

use std::collections::HashMap;
use std::sync::Arc;

use object_store::azure::{AzureAccessKey, AzureConfigKey as Key, MicrosoftAzureBuilder, split_sas};
use ottla_transport::proxy::Proxies;

use super::credentials::{Credentials, Expiry};
use super::http::{Connector, is_true};
use super::variables::{Variables, checked_url, checked_word, is_plain, no_retries};
use super::{Client, Deletion, Service};

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";
/// Names that Azure's own tools have for the library's keys.
const ALIASES: [(&str, Key); 4] = [
    ("AZURE_STORAGE_ACCOUNT", Key::AccountName),
    ("AZURE_STORAGE_KEY", Key::AccessKey),
    ("AZURE_STORAGE_SERVICE_ENDPOINT", Key::Endpoint),
    ("IDENTITY_ENDPOINT", Key::MsiEndpoint),
];
const ACCESS_KEY: &str = "access_key";
const SAS_TOKEN: &str = "sas_token";
const MANAGED_IDENTITY: &str = "managed_identity";
/// The library's types of credentials and what each needs, by precedence. Left to itself, it would ask the instance's metadata service.
const LOGINS: [(&str, &[Key]); 7] = [
    (ACCESS_KEY, &[Key::AccessKey]),
    (SAS_TOKEN, &[Key::SasKey]),
    ("bearer_token", &[Key::Token]),
    ("client_secret", &[Key::AuthorityId, Key::ClientId, Key::ClientSecret]),
    ("workload_identity", &[Key::AuthorityId, Key::ClientId, Key::FederatedTokenFile]),
    ("azure_cli", &[Key::UseAzureCli]),
    (MANAGED_IDENTITY, &[Key::MsiEndpoint]),
];

/// The values have been checked.
#[derive(Default)]
struct Settings(HashMap<Key, String>);

pub(super) fn client(container: &str, variables: &Variables) -> Result<Client, String> {
    let settings = Settings::read(variables)?;
    let endpoint = settings.get(Key::Endpoint);
    let mut builder = MicrosoftAzureBuilder::new();
    for (key, value) in &settings.0 {
        builder = builder.with_config(*key, value);
    }
    builder = builder
        .with_container_name(container)
        .with_client_options(variables.options(endpoint))
        .with_retry(no_retries());
    // Azurite at its usual port has an account and a key that the library knows.
    if settings.get(Key::UseEmulator).is_none() {
        let login = settings.login()?;
        builder = builder.with_account(settings.account(login)?).with_credential_type(login);
        let expiry = Arc::<Expiry>::default();
        let mut connector = Connector { expiry: Some(expiry.clone()), ..variables.connector() };
        connector.allows_http = settings.get(Key::AuthorityHost).is_some_and(is_plain);
        if login == MANAGED_IDENTITY {
            // A proxy would answer with the identity of its own machine.
            connector.proxies = Proxies::default();
        }
        // The library gives out its ways to credentials only as part of a client.
        let issuing = builder.clone().with_http_connector(connector).build();
        let issuer = issuing.map_err(|error| error.to_string())?.credentials().clone();
        builder = builder.with_credentials(Arc::new(Credentials::new(Service::Azure, issuer, expiry)));
    }
    let store =
        builder.with_http_connector(variables.connector()).build().map_err(|error| error.to_string())?;
    let server = endpoint.or(settings.get(Key::AccountName)).unwrap_or_default().to_owned();
    Ok(Client { store: Arc::new(store), server, deletion: Deletion::InBatches })
}

impl Settings {
    fn read(variables: &Variables) -> Result<Settings, String> {
        let mut settings = Settings::default();
        let aliased = ALIASES.into_iter().filter_map(|(name, key)| Some((key, name, variables.get(name)?)));
        for (key, name, value) in aliased.chain(variables.known()) {
            settings.set(key, name, value)?;
        }
        if let Some(text) = variables.get(CONNECTION_STRING) {
            settings.take_connection_string(text)?;
        }
        Ok(settings)
    }

    /// As for `az`, it replaces what other variables say about the account.
    fn take_connection_string(&mut self, text: &str) -> Result<(), String> {
        let wrong =
            || format!("{CONNECTION_STRING} must be like AccountName=NAME;AccountKey=KEY, without quotes");
        let mut parts = HashMap::new();
        for part in text.split(';').map(str::trim).filter(|part| !part.is_empty()) {
            let pair = part.split_once('=').filter(|(name, _)| name.chars().all(|c| c.is_ascii_alphabetic()));
            let (name, value) = pair.ok_or_else(wrong)?;
            parts.insert(name.to_ascii_lowercase(), value);
        }
        let part =
            |name: &str| parts.get(&name.to_ascii_lowercase()).copied().filter(|value| !value.is_empty());
        for (name, key) in [
            ("AccountName", Key::AccountName),
            ("AccountKey", Key::AccessKey),
            ("SharedAccessSignature", Key::SasKey),
            ("BlobEndpoint", Key::Endpoint),
            ("UseDevelopmentStorage", Key::UseEmulator),
        ] {
            self.0.remove(&key);
            if let Some(value) = part(name) {
                self.set(key, &format!("{name} in {CONNECTION_STRING}"), value)?;
            }
        }
        match (part("BlobEndpoint"), part("AccountName")) {
            (None, Some(account)) => {
                let protocol = part("DefaultEndpointsProtocol").unwrap_or("https");
                let suffix = part("EndpointSuffix").unwrap_or("core.windows.net");
                let name = format!("the endpoint that follows from {CONNECTION_STRING}");
                self.set(Key::Endpoint, &name, &format!("{protocol}://{account}.blob.{suffix}"))
            }
            (None, None) if self.get(Key::UseEmulator).is_none() => Err(wrong()),
            _ => Ok(()),
        }
    }

    /// The library's own errors would quote parts of secrets.
    fn set(&mut self, key: Key, name: &str, value: &str) -> Result<(), String> {
        let is_sas = |pairs: Vec<(String, String)>| pairs.iter().any(|(name, _)| name == "sig");
        let value = match key {
            Key::Client(_) => return Ok(()),
            Key::UseEmulator | Key::UseAzureCli if !is_true(value) => return Ok(()),
            Key::CredentialType if value == "auto" => return Ok(()),
            Key::Endpoint | Key::AuthorityHost | Key::MsiEndpoint => checked_url(name, value)?,
            Key::Token => checked_word(name, value)?,
            Key::AccountName | Key::AuthorityId
                if !value.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c)) =>
            {
                return Err(format!("{name} may only have letters, digits, dots and hyphens"));
            }
            Key::AccessKey | Key::EncryptionKey if AzureAccessKey::try_new(value).is_err() => {
                return Err(format!("{name} must be a key in Base64"));
            }
            Key::SasKey if value.contains("://") || !split_sas(value).is_ok_and(is_sas) => {
                return Err(format!(
                    "{name} must be like sv=...&sig=..., which is what follows the ? of a URL"
                ));
            }
            Key::FederatedTokenFile if !std::path::Path::new(value).is_file() => {
                return Err(format!("{name} names no file"));
            }
            _ => value,
        };
        self.0.insert(key, value.to_owned());
        Ok(())
    }

    fn get(&self, key: Key) -> Option<&str> {
        self.0.get(&key).map(String::as_str)
    }

    fn login(&self) -> Result<&'static str, String> {
        if let Some(chosen) = self.get(Key::CredentialType) {
            let names = LOGINS.map(|(name, _)| name);
            let wrong = || format!("AZURE_CREDENTIAL_TYPE must be one of {}", names.join(", "));
            return names.into_iter().find(|name| *name == chosen).ok_or_else(wrong);
        }
        let found = LOGINS.iter().find(|(_, keys)| keys.iter().all(|key| self.0.contains_key(key)));
        found.map(|(name, _)| *name).ok_or_else(|| {
            "there are no credentials: set AZURE_STORAGE_CONNECTION_STRING, AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN; or \
             AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET; or AZURE_USE_AZURE_CLI=true after `az login`; or \
             AZURE_CREDENTIAL_TYPE=managed_identity for the identity of this machine"
                .to_owned()
        })
    }

    fn account(&self, login: &str) -> Result<&str, String> {
        match self.get(Key::AccountName) {
            Some(account) => Ok(account),
            // The name is only needed for the endpoint, and to sign with a key.
            None if login != ACCESS_KEY && self.get(Key::Endpoint).is_some() => Ok(""),
            None => {
                Err("set AZURE_STORAGE_ACCOUNT to the name of the container's storage account".to_owned())
            }
        }
    }
}

/// None of them sends a request.
#[cfg(test)]
mod tests {
    use super::super::server::environment;
    use super::*;

    fn settings(words: &str) -> Settings {
        Settings::read(&Variables::new(Service::Azure, environment(words))).unwrap()
    }

    #[test]
    fn credentials_come_only_from_where_the_environment_says() {
        let application = "AZURE_TENANT_ID=t AZURE_CLIENT_ID=c";
        for (words, login) in [
            ("AZURE_STORAGE_ACCOUNT=a", None),
            (application, None),
            ("AZURE_CREDENTIAL_TYPE=auto AZURE_USE_AZURE_CLI=false", None),
            ("AZURE_USE_AZURE_CLI=true", Some("azure_cli")),
            ("AZURE_STORAGE_ACCOUNT_KEY=a2V5", Some(ACCESS_KEY)),
            (&format!("{application} AZURE_CLIENT_SECRET=s"), Some("client_secret")),
            (&format!("{application} AZURE_CLIENT_SECRET=s AZURE_STORAGE_SAS_TOKEN=?sig=s"), Some(SAS_TOKEN)),
            ("AZURE_STORAGE_KEY=a2V5 AZURE_CREDENTIAL_TYPE=managed_identity", Some(MANAGED_IDENTITY)),
        ] {
            assert_eq!(settings(words).login().ok(), login, "{words}");
        }
    }

    #[test]
    fn a_connection_string_replaces_the_other_variables_of_an_account() {
        let others =
            "AZURE_STORAGE_ACCOUNT=other AZURE_STORAGE_KEY=a2V5 AZURE_STORAGE_ENDPOINT=https://other.test";
        for (text, account, endpoint, login) in [
            ("AccountName=a;AccountKey=aw==;EndpointSuffix=test;", "a", "https://a.blob.test", ACCESS_KEY),
            (
                "blobendpoint=https://a.test/;SharedAccessSignature=sv=1&sig=s",
                "",
                "https://a.test",
                SAS_TOKEN,
            ),
        ] {
            let settings = settings(&format!("{others} {CONNECTION_STRING}={text}"));
            assert_eq!((settings.login(), settings.account(login)), (Ok(login), Ok(account)));
            assert_eq!(settings.get(Key::Endpoint), Some(endpoint));
        }
    }
}
