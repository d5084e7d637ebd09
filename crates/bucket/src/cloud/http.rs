//! Sends the requests of object_store, those for credentials included. Its own client has other rules for trust and for `NO_PROXY` than
//! the rest of Ottla, needs the system's certificates even for `http:`, and does not tell the status of a response that has failed.

use std::sync::Arc;
use std::time::Duration;

use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use ottla_transport::proxy::Proxies;
use ottla_transport::tls::{Secret, Store, https_config};
use reqwest::{Certificate, Proxy};

use super::credentials::Expiry;
use super::error::of_http;
use super::{BucketError, Service};

#[derive(Debug)]
pub(super) struct Connector {
    pub service: Service,
    /// The path of the trusted certificates; `None` for the system's.
    pub bundle: Option<String>,
    pub proxies: Proxies,
    /// Whatever the options say, which never allow it for STS.
    pub allows_http: bool,
    /// Set if the requests are for credentials.
    pub expiry: Option<Arc<Expiry>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let sender = self.sender(options);
        Ok(HttpClient::new(
            sender.map_err(|why| object_store::Error::Generic { store: "HTTP", source: why.into() })?,
        ))
    }
}

impl Connector {
    fn sender(&self, options: &ClientOptions) -> Result<Sender, String> {
        let is_on = |key| options.get_config_value(&key).is_some_and(|value| is_true(&value));
        let agent = options.get_config_value(&ClientConfigKey::UserAgent);
        let mut builder = reqwest::Client::builder()
            .user_agent(agent.as_deref().unwrap_or("ottla"))
            .https_only(!self.allows_http && !is_on(ClientConfigKey::AllowHttp))
            .http1_only()
            .proxy(self.proxy()?);
        if let Some(limit) = duration(self.service, options, ClientConfigKey::Timeout)? {
            builder = builder.timeout(limit);
        }
        if let Some(limit) = duration(self.service, options, ClientConfigKey::ConnectTimeout)? {
            builder = builder.connect_timeout(limit);
        }
        if let Some(limit) = duration(self.service, options, ClientConfigKey::ReadTimeout)? {
            builder = builder.read_timeout(limit);
        }
        let more = options.get_config_value(&ClientConfigKey::ProxyCaCertificate);
        let certificates = more.as_deref().map(|pem| parse_certificates(self.service, pem)).transpose()?;
        let uses_system = self.bundle.is_none() && !is_on(ClientConfigKey::NoSystemCertificates);
        let (builder, distrust) = match certificates {
            _ if is_on(ClientConfigKey::AllowInvalidCertificates) => {
                (builder.tls_danger_accept_invalid_certs(true), None)
            }
            // A `Store` replaces the system's certificates, and cannot add to them.
            Some(certificates) if uses_system => (builder.tls_certs_merge(certificates), None),
            _ => {
                let store = if uses_system { Ok(None) } else { self.store(more).map(Some) };
                match store.and_then(|store| https_config(store).map_err(|error| error.to_string())) {
                    Ok(config) => (builder.tls_backend_preconfigured(config), None),
                    Err(why) if self.bundle.is_some() => (
                        builder.tls_certs_only([]),
                        Some(format!("{}: {why}", self.service.variable("CA_BUNDLE"))),
                    ),
                    Err(why) => (builder.tls_certs_only([]), Some(why)),
                }
            }
        };
        Ok(Sender {
            service: self.service,
            client: builder.build().map_err(|error| error.to_string())?,
            distrust,
            expiry: self.expiry.clone(),
        })
    }

    /// What is trusted instead of the system's certificates: the bundle, and `more` in PEM.
    fn store(&self, more: Option<String>) -> Result<Store, String> {
        let text = match (&self.bundle, more) {
            (Some(path), None) => return Ok(Store::file(path)),
            (Some(path), Some(more)) => {
                let text = std::fs::read(path)
                    .and_then(|bytes| ottla_protocol::text::decode(&bytes).map_err(std::io::Error::other));
                format!("{}\n{more}", text.map_err(|error| format!("cannot read {path}: {error}"))?)
            }
            (None, Some(more)) => more,
            (None, None) => {
                let [none, bundle] =
                    ["DISABLE_SYSTEM_CERTIFICATES", "CA_BUNDLE"].map(|name| self.service.variable(name));
                return Err(format!("{none} leaves nobody to trust: set {bundle}"));
            }
        };
        Ok(Store::Pem {
            place: "the trusted certificates of the bucket and its proxy",
            text: Secret(text),
            password: None,
        })
    }

    fn proxy(&self) -> Result<Proxy, String> {
        let proxies = self.proxies.clone();
        // The library would go past a proxy that it does not understand. Its URL is not quoted, since it may contain a password.
        if [&proxies.http, &proxies.https].into_iter().flatten().any(|url| Proxy::all(url).is_err()) {
            return Err(
                "a proxy in HTTPS_PROXY, HTTP_PROXY or ALL_PROXY must be like http://HOST:PORT".to_owned()
            );
        }
        Ok(Proxy::custom(move |url| {
            let proxy = if url.scheme() == "https" { &proxies.https } else { &proxies.http };
            proxy.clone().filter(|_| !proxies.is_exempt(url.host_str().unwrap_or_default()))
        }))
    }
}

/// As object_store reads it.
pub(super) fn is_true(value: &str) -> bool {
    matches!(value.to_ascii_lowercase().as_str(), "true" | "1" | "on" | "yes" | "y")
}

fn parse_certificates(service: Service, pem: &str) -> Result<Vec<Certificate>, String> {
    let parsed = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|all| !all.is_empty());
    let name = service.variable("PROXY_CA_CERTIFICATE");
    parsed.ok_or_else(|| format!("{name} must be a certificate in PEM, not the name of a file"))
}

fn duration(
    service: Service,
    options: &ClientOptions,
    key: ClientConfigKey,
) -> Result<Option<Duration>, String> {
    options.get_config_value(&key).map(|text| parse_duration(service, &text, key)).transpose()
}

pub(super) fn parse_duration(service: Service, text: &str, key: ClientConfigKey) -> Result<Duration, String> {
    let parsed = text.parse::<jiff::SignedDuration>().ok().filter(jiff::SignedDuration::is_positive);
    let wrong = || {
        format!("{} must be a time such as 30s or 5m", service.variable(&key.as_ref().to_ascii_uppercase()))
    };
    parsed.map(jiff::SignedDuration::unsigned_abs).ok_or_else(wrong)
}

#[derive(Debug)]
struct Sender {
    service: Service,
    client: reqwest::Client,
    /// Why no server can be trusted, which does not matter for `http:`.
    distrust: Option<String>,
    expiry: Option<Arc<Expiry>>,
}

#[async_trait::async_trait]
impl HttpService for Sender {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let issuer = self.expiry.as_ref().and(request.uri().host()).map(str::to_owned);
        self.send(request).await.map_err(|error| {
            let error = if let Some(host) = issuer { error.of_issuer(&host) } else { error };
            HttpError::new(HttpErrorKind::Unknown, error)
        })
    }
}

impl Sender {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, BucketError> {
        if let Some(why) = self.distrust.as_ref().filter(|_| request.uri().scheme_str() == Some("https")) {
            return Err(BucketError::Failed(why.clone()));
        }
        let (mark, roots): (_, &[_]) = match self.service {
            Service::S3 | Service::Google => ("list-type=2", &["ListBucket", "ListObjects"]),
            Service::Azure => ("comp=list", &["EnumerationResults"]),
        };
        let is_listing = request.uri().query().is_some_and(|query| query.contains(mark));
        let failed = |error| of_http(self.service, &error);
        let response = HttpService::call(&self.client, request).await.map_err(failed)?;
        let status = response.status();
        match status.as_u16() {
            502 | 504 => Err(BucketError::Unanswered(format!("a gateway answers {status}"))),
            408 | 429 | 500 | 503 | 520.. => Err(BucketError::Busy(format!("the server answers {status}"))),
            200..300 if is_listing || self.expiry.is_some() => {
                let (head, body) = response.into_parts();
                let body = body.bytes().await.map_err(failed)?;
                let text = String::from_utf8_lossy(&body);
                if let Some(expiry) = &self.expiry {
                    expiry.note(&text);
                } else if !roots.iter().any(|root| text.contains(root)) {
                    // The library would read any page, such as a proxy's, as the listing of an empty directory.
                    return Err(BucketError::Unanswered(
                        "the answer is not the listing of a bucket".to_owned(),
                    ));
                }
                Ok(HttpResponse::from_parts(head, body.into()))
            }
            // Amazon's issuers answer as S3 does.
            status if self.expiry.is_some() && self.service != Service::S3 => {
                Err(BucketError::of_oauth(status, &response.into_body().bytes().await.map_err(failed)?))
            }
            _ => Ok(response),
        }
    }
}
