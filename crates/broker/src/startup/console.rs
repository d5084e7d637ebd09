//! Decides whether and on which port the web console is served, and how the console reaches this broker: as a client like any other. It gets
//! nothing of the node's logins, keys or certificates.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::Context as _;
use axum::Router;
use axum::http::StatusCode;
use ottla_broker_node::config::{BrokerConfig, SecurityProtocol};
use ottla_broker_node::limits::CONSOLE_BYTES_MAX;
use ottla_broker_services::security::authentication::has_groups;
use ottla_cluster::config::keys::broker;
use ottla_console::{Admission, Client, Console, HTTP_LIMITS, SignOn, Tls, TokenLogin, within_budget};
use ottla_process::config::{Mechanism, OAuthConfig};
use ottla_process::http::{self, HttpServer};
use ottla_process::runner::descriptors_max;
use ottla_transport::http_server::{HttpAcceptor, HttpLimits};
use ottla_transport::tls::https_config;
use tokio_util::task::AbortOnDropHandle;

const PATH: &str = "/console";
/// The connections to the console's own port use at most this fraction of the process's file descriptors.
const DESCRIPTORS_SHARE: usize = 8;

/// Finds a listener or a trust store that cannot be used before a visitor does.
pub(super) fn check(config: &BrokerConfig) -> anyhow::Result<()> {
    let logins = config
        .console
        .listener_index
        .and_then(|index| config.sasl.listeners.get(&config.listeners[index].name));
    anyhow::ensure!(
        !logins.is_some_and(|logins| logins.is_kerberos_only()),
        "ottla.console.listener offers only GSSAPI, which the console does not support; add SCRAM-SHA-512 to its \
         sasl.enabled.mechanisms, or name another listener"
    );
    if let Some(trust) = config.console.oidc.as_ref().and_then(|oidc| oidc.trust.clone()) {
        https_config(Some(trust)).context(broker::OTTLA_CONSOLE_OIDC_SSL_TRUSTSTORE_LOCATION.name)?;
    }
    match (&config.console.authorities, config.console.listener_index) {
        (Some(file), Some(_)) => {
            Tls::new().authorities(file).check().context(broker::OTTLA_CONSOLE_SSL_TRUSTSTORE_LOCATION.name)
        }
        _ => Ok(()),
    }
}

/// Until [`mount`] is called, visitors are told that the broker is starting.
pub(super) fn reserve(http: &HttpServer) {
    let starting = async || {
        (StatusCode::SERVICE_UNAVAILABLE, "the broker is starting; /readyz shows what it is waiting for\n")
    };
    http.mount(PATH, Router::new().fallback(starting));
}

/// `bound` has the addresses of the listeners for clients.
pub(super) fn mount(config: &BrokerConfig, http: Option<&HttpServer>, bound: &[SocketAddr]) {
    let Some(http) = http else {
        if config.console.listener_index.is_some() {
            tracing::warn!("the console is off, since ottla.http.listener is");
        }
        return;
    };
    let Some(console) = console(config, http.address(), bound) else {
        return http.mount(PATH, Router::new());
    };
    announce(
        config,
        &console,
        http.address(),
        &format!("{}://{}{PATH}/", http.scheme(), reachable(http.address())),
    );
    http.mount(PATH, console.routes());
}

/// `ottla.console.http.listener`. It is bound before the broker starts, so that a mistake in it is reported immediately.
pub(super) struct OwnPort {
    acceptor: HttpAcceptor,
    address: SocketAddr,
}

impl OwnPort {
    pub(super) fn bind(config: &BrokerConfig) -> anyhow::Result<Option<OwnPort>> {
        let (key, listener) = (broker::OTTLA_CONSOLE_HTTP_LISTENER.name, &config.console.http_listener);
        let Some(address) = listener.address.filter(|_| config.console.enable) else { return Ok(None) };
        let bound: Vec<_> = config.listeners.iter().filter_map(|listener| listener.address().ok()).collect();
        anyhow::ensure!(
            config.console.listener_index.is_some() || protects_nothing(config, address, &bound),
            "{key} is set, but ottla.console.listener is not; name the listener for clients at which visitors log in"
        );
        let tls = listener
            .tls
            .clone()
            .map(http::tls)
            .transpose()
            .with_context(|| format!("cannot use TLS on {key}"))?;
        let socket = http::bind(address)
            .with_context(|| format!("cannot listen on {address} for the console ({key})"))?;
        let connections_max = HTTP_LIMITS.connections_max.min(descriptors_max() / DESCRIPTORS_SHARE);
        let address = socket.local_addr()?;
        Ok(Some(OwnPort {
            acceptor: HttpAcceptor::new(socket, HttpLimits { connections_max, ..HTTP_LIMITS }).tls(tls),
            address,
        }))
    }

    /// Serves until the result is dropped. `bound` has the addresses of the listeners for clients.
    pub(super) fn serve(self, config: &BrokerConfig, bound: &[SocketAddr]) -> Option<AbortOnDropHandle<()>> {
        let mut console = console(config, self.address, bound)?;
        // So that a proxy does not have to rewrite the path.
        let public_path =
            config.console.url.as_ref().map(|url| url.path.clone()).filter(|path| !path.is_empty());
        console.roots.splice(..0, public_path);
        let scheme = if config.console.http_listener.tls.is_some() { "https" } else { "http" };
        announce(config, &console, self.address, &format!("{scheme}://{}/", reachable(self.address)));
        Some(AbortOnDropHandle::new(tokio::spawn(self.acceptor.serve(http::on_own_thread(console.routes())))))
    }
}

fn announce(config: &BrokerConfig, console: &Console, address: SocketAddr, url: &str) {
    if matches!(console.admission, Admission::Open) && !is_loopback(address) {
        tracing::warn!(
            "the console is OPEN TO EVERYBODY who reaches the HTTP listener: ottla.console.listener has no logins"
        );
    }
    tracing::info!("the console is at {url}");
    if let Some((oidc, url)) = config.console.oidc.as_ref().zip(config.console.url.as_ref()) {
        tracing::info!(
            issuer = oidc.issuer,
            "the console's redirect URI for sign-on is {}auth/callback",
            url.text
        );
    }
}

/// Whoever reaches the console of such a broker can do everything without it, too.
fn protects_nothing(config: &BrokerConfig, http: SocketAddr, bound: &[SocketAddr]) -> bool {
    is_loopback(http)
        && bound.iter().copied().all(is_loopback)
        && config.listeners.iter().all(|listener| listener.protocol == SecurityProtocol::Plaintext)
        && config.authorizer.is_none()
}

fn token_login(config: &BrokerConfig, oauth: &OAuthConfig) -> TokenLogin {
    let groups_claim = oauth.groups_claim.clone();
    let sign_on = config.console.oidc.clone().zip(config.console.url.as_ref()).map(|(oidc, url)| SignOn {
        url: url.text.clone(),
        issuer: oidc.issuer,
        client_id: oidc.client_id,
        client_secret: oidc.client_secret,
        scopes: oidc.scopes,
        audience: oidc.audience,
        trust: oidc.trust,
    });
    TokenLogin {
        issuer: oauth.issuer.clone(),
        audiences: oauth.audiences.clone(),
        user_claim: oauth.user_claim.clone(),
        has_groups: Arc::new(move |claims| {
            groups_claim.as_ref().is_some_and(|name| has_groups(claims, name))
        }),
        sign_on,
    }
}

fn console(config: &BrokerConfig, http: SocketAddr, bound: &[SocketAddr]) -> Option<Console> {
    let settings = &config.console;
    let index =
        settings.listener_index.or((settings.enable && protects_nothing(config, http, bound)).then_some(0))?;
    let (listener, own) = (&config.listeners[index], reachable(bound[index]));

    let advertised = config.advertised(&listener.name).map(|told| {
        let port = if told.port == 0 { own.port() } else { told.port };
        let host = if told.host.contains(':') { format!("[{}]", told.host) } else { told.host.clone() };
        format!("{host}:{port}")
    });

    let mut client = within_budget(Client::options(&own.to_string()), config.budget(CONSOLE_BYTES_MAX));
    if listener.protocol.is_encrypted() {
        client = client.tls(settings.authorities.iter().fold(Tls::new(), Tls::authorities));
        // That is the name in its certificate.
        if let Some(address) = &advertised {
            client = client.bootstrap(address);
        }
    }
    let admission = config.sasl.listeners.get(&listener.name).map_or(Admission::Open, |sasl| {
        let passwords = sasl.mechanisms.iter().filter_map(|mechanism| match mechanism {
            Mechanism::Password(mechanism) => Some(*mechanism),
            Mechanism::OAuthBearer | Mechanism::Gssapi => None,
        });
        let tokens = sasl.oauth.as_ref().map(|oauth| token_login(config, oauth));
        Admission::Login { passwords: passwords.collect(), tokens }
    });
    let trusting = settings.clone();
    Some(Console {
        client,
        registry: None,
        name: Some(advertised.unwrap_or_else(|| own.to_string())),
        admission,
        roots: vec![PATH.to_owned()],
        hosts: settings.hosts.clone(),
        is_trusted: Box::new(move |address| trusting.trusts(address)),
        read_only: settings.read_only,
    })
}

fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Where this machine reaches a listener that is bound to `address`.
fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, address.port()).into() } else { address }
}

#[cfg(test)]
mod tests {
    use ottla_broker_node::config::StaticSettings;

    use super::*;

    const SASL: &str = "listeners=PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2 sasl.enabled.mechanisms=SCRAM-SHA-512";
    const TLS: &str = "listeners=PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:2 ssl.keystore.location=node.p12 ssl.keystore.password=x";

    /// Nothing is bound, read or connected to.
    fn decided(settings: &str) -> Result<Option<Console>, String> {
        let settings: Vec<String> = settings.split_whitespace().map(str::to_owned).collect();
        let config = StaticSettings::gather(None, [], &settings).and_then(BrokerConfig::from_settings);
        let config = config.map_err(|error| error.to_string())?;
        let bound: Vec<_> = config.listeners.iter().map(|listener| listener.address().unwrap()).collect();
        Ok(console(&config, config.http_listener.address.unwrap(), &bound))
    }

    #[test]
    fn the_console_is_on_by_default_only_where_nothing_is_protected() {
        assert!(matches!(decided("").unwrap().unwrap().admission, Admission::Open));
        for settings in [
            "ottla.console.enable=false",
            "ottla.console.enable=false ottla.console.listener=PLAINTEXT",
            "ottla.http.listener=0.0.0.0:9095",
            "listeners=PLAINTEXT://:9092 advertised.listeners=PLAINTEXT://localhost:9092",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            SASL,
            TLS,
        ] {
            assert!(decided(settings).unwrap().is_none(), "{settings}");
        }
    }

    #[test]
    fn a_named_listener_decides_how_visitors_log_in() {
        let settings = format!("{SASL} ottla.console.listener=sasl_plaintext ottla.console.read.only=true");
        let console = decided(&settings).unwrap().unwrap();
        assert!(console.read_only && format!("{:?}", console.client).contains("127.0.0.1:2"));
        assert!(
            matches!(console.admission, Admission::Login { passwords, tokens: None } if passwords.len() == 1)
        );
        let console = decided(&format!("{TLS} ottla.console.listener=SSL")).unwrap().unwrap();
        let client = format!("{:?}", console.client);
        assert!(client.contains("tls: Some") && !client.contains("node.p12"), "{client}");
    }

    #[test]
    fn a_listener_with_only_kerberos_is_refused() {
        let is_accepted = |mechanisms: &str| {
            let settings = [
                "listeners=SASL_PLAINTEXT://127.0.0.1:1",
                "ottla.console.listener=SASL_PLAINTEXT",
                "listener.name.sasl_plaintext.gssapi.sasl.jaas.config=M required keyTab=k principal=p;",
                &format!("sasl.enabled.mechanisms={mechanisms}"),
            ];
            let settings = StaticSettings::gather(None, [], &settings.map(str::to_owned)).unwrap();
            check(&BrokerConfig::from_settings(settings).unwrap()).is_ok()
        };
        assert!(is_accepted("GSSAPI,SCRAM-SHA-512") && !is_accepted("GSSAPI"));
    }

    #[test]
    fn only_the_named_proxies_are_trusted() {
        let trusts =
            |settings, peer: &str| (decided(settings).unwrap().unwrap().is_trusted)(peer.parse().unwrap());
        let named = "ottla.console.trusted.proxies=192.0.2.1,2001:db8::/64";
        assert!(trusts(named, "192.0.2.1") && trusts(named, "2001:db8::7"));
        assert!(!trusts(named, "192.0.2.2") && !trusts("", "192.0.2.1"));
    }

    #[test]
    fn sign_on_needs_all_of_its_settings() {
        let complete = "listeners=PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2 sasl.enabled.mechanisms=OAUTHBEARER \
            sasl.oauthbearer.jwks.endpoint.url=https://idp.example/keys sasl.oauthbearer.expected.audience=kafka \
            sasl.oauthbearer.expected.issuer=https://idp.example ottla.console.listener=SASL_PLAINTEXT \
            ottla.console.url=HTTPS://Tools.example:8443/kafka ottla.console.oidc.issuer.url=https://idp.example \
            ottla.console.oidc.client.id=console";
        let console = decided(complete).unwrap().unwrap();
        let Admission::Login { tokens: Some(TokenLogin { sign_on: Some(sign_on), .. }), .. } =
            console.admission
        else {
            panic!("there is no sign-on");
        };
        assert_eq!(
            (sign_on.url.as_str(), console.hosts),
            ("https://Tools.example:8443/kafka/", vec!["tools.example".to_owned()])
        );
        for (change, expected) in [
            ("ottla.console.url=", "ottla.console.url"),
            ("ottla.console.url=http://tools.example/", "requires https"),
            ("ottla.console.url=tools.example", "not a URL"),
            ("ottla.console.url=https://tools.example/?a=b", "not a URL"),
            ("ottla.console.oidc.client.id=", "ottla.console.oidc.client.id"),
            ("ottla.console.oidc.issuer.url=", "ottla.console.oidc.issuer.url"),
            ("ottla.console.oidc.issuer.url=http://idp.example", "not an https URL"),
            (
                "ottla.console.oidc.issuer.url=https://idp.example/.well-known/openid-configuration",
                "discovery document",
            ),
            ("ottla.console.listener=PLAINTEXT", "OAUTHBEARER"),
            ("ottla.console.http.listener=https://127.0.0.1:3", "no key store"),
        ] {
            let error = decided(&format!("{complete} {change}")).err().expect(change);
            assert!(error.contains(expected), "{change}: {error}");
        }
    }

    #[test]
    fn settings_that_cannot_work_are_refused() {
        let mutual = format!(
            "{TLS} ssl.client.auth=required ssl.truststore.location=ca.p12 ottla.console.listener=SSL"
        );
        for (settings, expected) in [
            ("ottla.console.listener=CONTROLLER", "name one of PLAINTEXT"),
            ("ottla.console.hosts=https://kafka.example", "without scheme and port"),
            ("ottla.console.trusted.proxies=nginx", "nginx is not an address"),
            (&mutual, "requires a certificate"),
        ] {
            let error = decided(settings).err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }
}
