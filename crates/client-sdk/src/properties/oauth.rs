//! The properties of OAUTHBEARER, by the names of Java's client and of librdkafka.

use std::collections::BTreeMap;

use ottla_protocol::settings::jaas;
use ottla_transport::http::Endpoint;
use ottla_transport::oauth::percent_encoded;
use ottla_transport::tls::TlsOptions;

use super::tls::{authorities, only_one};
use super::wrong;
use crate::error::Error;
use crate::oauth::OAuthLogin;

const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";

/// What valid settings contain.
pub(super) enum Found {
    Login(Box<OAuthLogin>),
    /// They lack credentials, which is this error unless there are others.
    Missing(Error),
}

/// The login in the settings `sasl.oauthbearer.*` and `https.*`, and in the options of `sasl.jaas.config`, which count less.
pub(super) fn login(settings: &BTreeMap<String, String>, jaas: Option<&str>) -> Result<Found, Error> {
    let options = jaas.map(jaas::options).transpose().map_err(|why| wrong("sasl.jaas.config", why))?;
    let options = options.unwrap_or_default();
    let get =
        |keys: &[&str], option: &str| keys.iter().find_map(|key| settings.get(*key)).or(options.get(option));
    let missing = |key, advice| Ok(Found::Missing(wrong(key, advice)));
    let Some(url) = settings.get(ENDPOINT) else {
        return missing(ENDPOINT, "name the provider's token endpoint");
    };
    let endpoint = Endpoint::parse(url).map_err(|why| wrong(ENDPOINT, why))?;
    let mut login = if endpoint.is_file() {
        OAuthLogin::from_file(endpoint)
    } else {
        let id = get(&[CLIENT_ID, "sasl.oauthbearer.client.id"], "clientId");
        let Some(id) = id else { return missing(CLIENT_ID, "name the client") };
        let secret = get(&[SECRET, "sasl.oauthbearer.client.secret"], "clientSecret");
        let Some(secret) = secret else {
            return missing(SECRET, "set it: client assertions are not supported");
        };
        match settings
            .get("sasl.oauthbearer.header.urlencode")
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
        {
            true => OAuthLogin::client_credentials(url, percent_encoded(id), percent_encoded(secret)),
            false => OAuthLogin::client_credentials(url, id, secret),
        }
    };
    if let Some(scope) = get(&["sasl.oauthbearer.scope"], "scope") {
        login = login.scope(scope);
    }
    let javas =
        options.iter().filter_map(|(key, value)| Some((key.strip_prefix("extension_")?, value.as_str())));
    let listed = settings.get("sasl.oauthbearer.extensions").into_iter().flat_map(|list| list.split(','));
    for (name, value) in javas.chain(listed.filter_map(|pair| pair.trim().split_once('='))) {
        login = login.extension(name, value);
    }
    let tls = TlsOptions::from_keys(&|key| options.get(key).cloned());
    let tls = tls.map_err(|error| wrong("sasl.jaas.config", &error.to_string()))?;
    if !tls.checks_host {
        tracing::warn!(
            "ssl.endpoint.identification.algorithm in sasl.jaas.config is not obeyed: the token endpoint's name is always verified"
        );
    }
    if tls.keys.is_some() {
        return Err(wrong(
            "sasl.jaas.config",
            "this client shows no certificate to the token endpoint: leave ssl.keystore.* out",
        ));
    }
    let [file, text] = authorities(settings, "https.ca.location", "https.ca.pem");
    login.trust = only_one([("ssl.truststore.* in sasl.jaas.config", tls.trust), file, text])?;
    Ok(Found::Login(Box::new(login)))
}
