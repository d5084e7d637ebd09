//! Decides whether the HTTP listener serves the web console, and how the console reaches this broker: as a client like any other. It gets
//! nothing of the node's logins, keys or certificates.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context as _;
use ottla_broker_node::config::{BrokerConfig, SecurityProtocol};
use ottla_cluster::config::keys::broker;
use ottla_console::{Admission, Client, Console, Tls};
use ottla_process::config::Mechanism;
use ottla_process::http::HttpServer;

const PATH: &str = "/console";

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
    match (&config.console.authorities, config.console.listener_index) {
        (Some(file), Some(_)) => {
            Tls::new().authorities(file).check().context(broker::OTTLA_CONSOLE_SSL_TRUSTSTORE_LOCATION.name)
        }
        _ => Ok(()),
    }
}

/// `bound` has the addresses of the listeners for clients.
pub(super) fn mount(config: &BrokerConfig, http: Option<&HttpServer>, bound: &[SocketAddr]) {
    let Some(http) = http else {
        if config.console.listener_index.is_some() {
            tracing::warn!("the console is off, since ottla.http.listener is");
        }
        return;
    };
    let Some(console) = console(config, http.address(), bound) else { return };
    if matches!(console.admission, Admission::Open) && !is_loopback(http.address()) {
        tracing::warn!(
            "the console is OPEN TO EVERYBODY who reaches the HTTP listener: ottla.console.listener has no logins"
        );
    }
    http.mount(PATH, console.routes());
    tracing::info!("the console is at http://{}{PATH}/", reachable(http.address()));
}

fn console(config: &BrokerConfig, http: SocketAddr, bound: &[SocketAddr]) -> Option<Console> {
    // Whoever reaches the console of such a broker can do everything without it, too.
    let protects_nothing = is_loopback(http)
        && bound.iter().copied().all(is_loopback)
        && config.listeners.iter().all(|listener| listener.protocol == SecurityProtocol::Plaintext)
        && config.authorizer.is_none();
    let settings = &config.console;
    let index = settings.listener_index.or((settings.enable && protects_nothing).then_some(0))?;
    let (listener, own) = (&config.listeners[index], reachable(bound[index]));

    let advertised = config.advertised(&listener.name).map(|told| {
        let port = if told.port == 0 { own.port() } else { told.port };
        let host = if told.host.contains(':') { format!("[{}]", told.host) } else { told.host.clone() };
        format!("{host}:{port}")
    });

    let mut client = Client::options(&own.to_string());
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
        let takes_bearer = sasl.mechanisms.contains(&Mechanism::OAuthBearer);
        Admission::Login { passwords: passwords.collect(), takes_bearer }
    });
    let trusting = settings.clone();
    Some(Console {
        client,
        registry: None,
        name: Some(advertised.unwrap_or_else(|| own.to_string())),
        admission,
        base: PATH,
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
            matches!(console.admission, Admission::Login { passwords, takes_bearer: false } if passwords.len() == 1)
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
