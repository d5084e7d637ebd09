//! The console's public URL, and the settings of its sign-on.

use ottla_cluster::config::Key;
use ottla_cluster::config::keys::broker::{
    self, OTTLA_CONSOLE_OIDC_CLIENT_ID, OTTLA_CONSOLE_OIDC_ISSUER_URL, OTTLA_CONSOLE_URL,
};
use ottla_process::config::OAuthConfig;
use ottla_transport::http::Endpoint;
use ottla_transport::tls::{Secret, Store};

use super::{ConfigError, Reader};

/// `ottla.console.url`.
#[derive(Clone, Debug)]
pub struct ConsoleUrl {
    /// The whole URL. It ends with `/`.
    pub text: String,
    /// In lower case, without the port.
    pub host: String,
    /// Without a trailing `/`, so it is empty for the root.
    pub path: String,
    /// Whether it is plain HTTP to another machine.
    is_exposed: bool,
}

/// `ottla.console.oidc.*`.
#[derive(Clone, Debug)]
pub struct OidcConfig {
    pub issuer: String,
    pub client_id: String,
    pub client_secret: Option<Secret>,
    pub scopes: Vec<String>,
    pub audience: Option<String>,
    pub trust: Option<Store>,
}

fn given(r: &Reader<'_>, key: Key<Option<String>>) -> Option<String> {
    r.get(key).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
}

pub(super) fn url(r: &Reader<'_>) -> Result<Option<ConsoleUrl>, ConfigError> {
    let parse = |text: &str| {
        let (scheme, rest) = text.trim_end_matches('/').split_once("://")?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let text = format!("{}://{rest}/", scheme.to_ascii_lowercase());
        let endpoint = Endpoint::parse(&text).ok().filter(|it| !it.is_file())?;
        let is_plain = rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/[]".contains(&byte));
        let host = authority
            .rsplit_once(':')
            .filter(|_| !authority.ends_with(']'))
            .map_or(authority, |(host, _)| host);
        let (host, path) = (host.to_ascii_lowercase(), path.to_owned());
        is_plain.then(|| ConsoleUrl { text, host, path, is_exposed: endpoint.is_exposed() })
    };
    let bad = || {
        let reason = "it is not a URL with only a host, a port and a path";
        r.bad(OTTLA_CONSOLE_URL.name, reason, "write for example https://tools.example.com/kafka/")
    };
    given(r, OTTLA_CONSOLE_URL).map(|text| parse(&text).ok_or_else(bad)).transpose()
}

/// `listener` has the settings for tokens of the console's listener, if it offers OAUTHBEARER.
pub(super) fn oidc(
    r: &Reader<'_>,
    url: Option<&ConsoleUrl>,
    listener: Option<&OAuthConfig>,
) -> Result<Option<OidcConfig>, ConfigError> {
    let missing = |key: &str, advice: &str| Err(r.bad(key, "sign-on to the console requires it", advice));
    let (issuer, client_id) =
        match (given(r, OTTLA_CONSOLE_OIDC_ISSUER_URL), given(r, OTTLA_CONSOLE_OIDC_CLIENT_ID)) {
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                return missing(OTTLA_CONSOLE_OIDC_ISSUER_URL.name, "set it to the provider's issuer URL");
            }
            (Some(_), None) => {
                return missing(
                    OTTLA_CONSOLE_OIDC_CLIENT_ID.name,
                    "register the console at the provider, and set its client id",
                );
            }
            (Some(issuer), Some(client_id)) => (issuer, client_id),
        };
    let bad_issuer = |reason: &str| {
        let advice = "write the provider's issuer, for example https://idp.example.com/realms/company";
        Err(r.bad(OTTLA_CONSOLE_OIDC_ISSUER_URL.name, reason, advice))
    };
    if issuer.contains(['?', '#', '@'])
        || !Endpoint::parse(&issuer).is_ok_and(|it| !it.is_file() && !it.is_exposed())
    {
        return bad_issuer(
            "it is not an https URL without user and query; plain http is accepted only on loopback",
        );
    }
    if issuer.contains("/.well-known/") {
        return bad_issuer("it is the URL of the discovery document");
    }
    match url {
        None => {
            return missing(OTTLA_CONSOLE_URL.name, "set it to the URL at which browsers open the console");
        }
        Some(url) if url.is_exposed => {
            let advice =
                "serve the console with TLS (ottla.console.http.listener), or put it behind a proxy with TLS";
            return Err(r.bad(OTTLA_CONSOLE_URL.name, "sign-on requires https, except on localhost", advice));
        }
        Some(_) => {}
    }
    let Some(listener) = listener else {
        let reason = "sign-on to the console requires a listener that offers OAUTHBEARER";
        let advice = "name a listener that has OAUTHBEARER in its sasl.enabled.mechanisms";
        return Err(r.bad(broker::OTTLA_CONSOLE_LISTENER.name, reason, advice));
    };
    // OAuth separates scopes by spaces, so users write them like that, too.
    let scopes = r.get(broker::OTTLA_CONSOLE_OIDC_SCOPES);
    let trust = given(r, broker::OTTLA_CONSOLE_OIDC_SSL_TRUSTSTORE_LOCATION).map(Store::file);
    Ok(Some(OidcConfig {
        issuer,
        client_id,
        client_secret: given(r, broker::OTTLA_CONSOLE_OIDC_CLIENT_SECRET).map(Secret),
        scopes: scopes.iter().flat_map(|scopes| scopes.split_whitespace()).map(str::to_owned).collect(),
        audience: given(r, broker::OTTLA_CONSOLE_OIDC_AUDIENCE),
        trust: trust.or_else(|| listener.jwks.endpoint.trust.clone()),
    }))
}
