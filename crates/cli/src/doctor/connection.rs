//! The steps from an address to a broker that answers: name, port, TLS, protocol, login.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_admin::error::without_advice;
use ottla_client_sdk::{Client, ClientError, ClientOptions, ClusterInfo, Error, Operation, Probe, Tls};
use ottla_protocol::phrases::tls::{
    CERTIFICATE, CERTIFICATE_REQUIRED, EXPIRED, NOT_VALID_YET, OTHER_HOST, OWN_REJECTED, UNTRUSTED,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::check::{Check, Step};
use crate::failure::{self, REFUSED, UNREACHABLE};

const STEPS: [Step; 5] = [Step::Name, Step::Port, Step::Tls, Step::Protocol, Step::Login];
/// Most IP addresses of a name that are tried.
const IP_ADDRESSES_MAX: usize = 16;
/// How much is read from a server that is no broker.
const GREETING_BYTES_MAX: usize = 80;
/// How a record of TLS with an alert begins.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

/// A broker that has accepted this client.
pub struct Reached {
    pub address: String,
    pub probe: Probe,
    /// The cluster as this broker describes it.
    pub cluster: ClusterInfo,
}

impl Reached {
    /// Whether the user is known to lack a permission on the cluster. Simply trying would add a denial to the audit trail.
    pub async fn lacks(&self, operation: Operation) -> bool {
        self.probe.admin().cluster_authorized_operations().await.is_ok_and(|it| !it.contains(&operation))
    }

    /// Says which cluster answers at the address.
    pub fn identity(&self) -> String {
        format!(
            "{} belongs to cluster {}",
            self.address,
            self.cluster.id.as_deref().unwrap_or("without an id")
        )
    }
}

/// A check for each step, and the broker if none has failed.
///
/// # Errors
/// Files of certificates that cannot be used.
pub async fn check(
    options: &ClientOptions,
    address: &str,
    limit: Duration,
) -> Result<(Vec<Check>, Option<Reached>), Error> {
    let mut attempt = Attempt { options, address, limit, checks: Vec::new() };
    let reached = attempt.run().await?;
    let made = |step: Step| attempt.checks.iter().find(|check| check.step == step).cloned();
    Ok((STEPS.map(|step| made(step).unwrap_or_else(|| step.unreached(address))).into(), reached))
}

/// The host of `host:port`, without the brackets around an IPv6 address.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _port)| host).trim_matches(['[', ']'])
}

struct Attempt<'a> {
    options: &'a ClientOptions,
    address: &'a str,
    limit: Duration,
    checks: Vec<Check>,
}

impl Attempt<'_> {
    async fn run(&mut self) -> Result<Option<Reached>, Error> {
        let Some(found) = self.name().await else { return Ok(None) };
        let Some(peer) = self.port(&found).await else { return Ok(None) };
        // No secret is sent before it is known that a broker listens there.
        let anonymous = match self.options.clone().without_login().probe(self.address).await {
            Ok(probe) => probe,
            Err(error @ Error::Options(_)) => return Err(error),
            Err(error) => {
                let check = self.mismatch(&error, peer).await;
                self.checks.push(check);
                return Ok(None);
            }
        };
        self.checks.push(Step::Tls.at(self.address).ok(match self.options.has_tls() {
            true => "encrypted, and the broker's certificate is accepted",
            false => "not encrypted, as the listener expects",
        }));
        let protocol = Step::Protocol.at(self.address);
        if !anonymous.is_broker() {
            let check =
                protocol.failed(UNREACHABLE, "this is a controller's listener, which serves no clients");
            let check = check.evidence("it answers ApiVersions, but does not serve Metadata");
            self.checks.push(check.remedy("use the port of a broker's listener for clients, often 9092"));
            return Ok(None);
        }
        self.checks.push(protocol.ok("a broker answers"));
        Ok(self.login(anonymous, peer).await)
    }

    async fn name(&mut self) -> Option<Vec<SocketAddr>> {
        let (step, host) = (Step::Name.at(self.address), host_of(self.address));
        let found: Vec<SocketAddr> = match within(self.limit, lookup_host(self.address)).await {
            Ok(found) => found.take(IP_ADDRESSES_MAX).collect(),
            Err(error) => {
                let check = step.failed(UNREACHABLE, format!("cannot resolve the host name {host}"));
                let remedy =
                    "check its spelling; container and service names resolve only inside their network";
                self.checks.push(check.evidence(error).remedy(remedy));
                return None;
            }
        };
        let listed: Vec<String> = found.iter().map(|one| one.ip().to_string()).collect();
        self.checks.push(step.ok(match host.parse::<IpAddr>() {
            Ok(_) => format!("{host} is an IP address"),
            Err(_) => format!("{host} resolves to {}", listed.join(", ")),
        }));
        Some(found)
    }

    /// The first address that accepts a connection, which is the one that clients use.
    async fn port(&mut self, found: &[SocketAddr]) -> Option<SocketAddr> {
        let step = Step::Port.at(self.address);
        let tried = join_all(found.iter().map(|one| within(self.limit, TcpStream::connect(*one)))).await;
        if let Some((open, _)) = found.iter().zip(&tried).find(|(_, stream)| stream.is_ok()) {
            self.checks.push(step.ok(format!("{open} accepts connections")));
            return Some(*open);
        }
        let errors: Vec<io::Error> = tried.into_iter().filter_map(Result::err).collect();
        let check = match errors.iter().any(|error| error.kind() == ErrorKind::ConnectionRefused) {
            true => step.failed(UNREACHABLE, "nothing is listening on this port").remedy(
                "start the broker, or compare host and port with its `listeners`; a container's port has to be published",
            ),
            false => step.failed(UNREACHABLE, "the port cannot be reached").remedy(
                "check that the machine is running, and that routes and firewalls allow connections to it",
            ),
        };
        let evidence = found.iter().zip(errors).map(|(one, error)| format!("{one}: {error}"));
        self.checks.push(evidence.fold(check, Check::evidence));
        None
    }

    /// Finds out what listens at an open port that did not answer as expected. The other ways are tried with fresh
    /// options, which have neither a login nor a certificate.
    async fn mismatch(&self, error: &Error, peer: SocketAddr) -> Check {
        let (tls, protocol) = (Step::Tls.at(self.address), Step::Protocol.at(self.address));
        let has_tls = self.options.has_tls();
        let said = without_advice(error);
        if let Some(remedy) = tls_reason(error).filter(|_| has_tls).and_then(certificate_remedy) {
            return tls.failed(UNREACHABLE, "a certificate is not accepted").evidence(said).remedy(remedy);
        }
        let plain = Client::options(self.address).client_id("ottla-cli").connect_max(self.limit);
        let other = if has_tls { plain } else { plain.tls(Tls::new()) };
        let (other, greeting) = tokio::join!(other.probe(self.address), within(self.limit, greeting(peer)));
        let greeting = greeting.unwrap_or_default();
        let shows_certificate =
            other.as_ref().err().and_then(tls_reason).is_some_and(|reason| reason.contains(CERTIFICATE));
        let speaks_tls = greeting.starts_with(&TLS_ALERT) || shows_certificate;
        let greeting = String::from_utf8_lossy(&greeting);
        let first_line = greeting.lines().next().unwrap_or_default();
        let other_port = "use the port of a broker's listener for clients, often 9092";
        let check = if has_tls && other.is_ok() {
            tls.failed(UNREACHABLE, "the listener does not use TLS")
                .evidence("a broker answers there without it; no password was sent")
                .remedy(
                    "use the port of a listener with SSL or SASL_SSL, or omit --tls, --ca and --certificate",
                )
        } else if !has_tls && (other.is_ok() || speaks_tls) {
            tls.failed(UNREACHABLE, "the listener requires TLS")
                .remedy("use --tls, or --ca FILE if its certificate is signed by a private CA")
        } else if first_line.starts_with("HTTP/") {
            protocol
                .failed(UNREACHABLE, "this is a web server, such as a broker's port for health and metrics")
                .evidence(format!("it answers {first_line:?}"))
                .remedy(other_port)
        } else if !speaks_tls && !first_line.is_empty() {
            protocol
                .failed(UNREACHABLE, "the server on this port is not a broker")
                .evidence(format!("it answers {first_line:?}"))
                .remedy(other_port)
        } else if matches!(error, Error::Connection { source: ClientError::Tls { .. }, .. }) {
            tls.failed(UNREACHABLE, "the TLS handshake fails").remedy(
                "compare the listener's ssl.enabled.protocols and ssl.cipher.suites with TLS 1.2 and 1.3",
            )
        } else if matches!(error, Error::Connection { source: ClientError::Timeout(_), .. }) {
            protocol.failed(UNREACHABLE, "the port accepts connections, but nothing answers").remedy(
                "check that it is a broker's port, and that the broker does not hang, or increase --timeout",
            )
        } else {
            let certificate = if has_tls { "; it may also require --certificate FILE" } else { "" };
            protocol.failed(UNREACHABLE, "the connection was closed without a response").remedy(format!(
                "the broker may be starting or have too many connections, or a proxy or a published \
                 port of a container forwards to the wrong address{certificate}"
            ))
        };
        check.evidence(said)
    }

    async fn login(&mut self, anonymous: Probe, peer: SocketAddr) -> Option<Reached> {
        let step = Step::Login.at(self.address);
        let mechanism = self.options.mechanism();
        let logged_in = async {
            let own = match mechanism {
                Some(_) => Some(self.options.probe(self.address).await?),
                None => None,
            };
            let cluster = own.as_ref().unwrap_or(&anonymous).admin().describe_cluster().await?;
            Ok::<_, Error>((own, cluster))
        };
        let (own, cluster) = match logged_in.await {
            Ok(logged_in) => logged_in,
            Err(error) => {
                self.checks.push(refusal(step, &error, mechanism, &anonymous.mechanisms().await));
                return None;
            }
        };
        let is_exposed = !self.options.has_tls() && !peer.ip().is_loopback();
        self.checks.push(match (mechanism, self.options.user()) {
            (None, _) => step.ok("the listener does not require authentication"),
            (Some(mechanism @ ("PLAIN" | "OAUTHBEARER")), _) if is_exposed => step
                .warning(format!("authenticated with {mechanism}, which sends the credentials unencrypted"))
                .remedy("use a listener with SASL_SSL, and use --tls"),
            (Some(mechanism), Some(user)) => step.ok(format!("authenticated as {user} with {mechanism}")),
            (Some(mechanism), None) => step.ok(format!("authenticated with {mechanism}")),
        });
        Some(Reached { address: self.address.to_owned(), probe: own.unwrap_or(anonymous), cluster })
    }
}

/// Why the login with `mechanism` has failed at a listener that has `offered` these.
fn refusal(step: Check, error: &Error, mechanism: Option<&str>, offered: &[String]) -> Check {
    let offers = format!("it offers {}", offered.join(", "));
    let ways = offered.iter().filter_map(|name| match name.as_str() {
        "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => {
            Some(format!("--user NAME --mechanism {}", name.to_lowercase()))
        }
        "OAUTHBEARER" => Some("--oauth-endpoint URL --oauth-client-id ID".to_owned()),
        _ => None,
    });
    let ways = match ways.collect::<Vec<_>>().join(", or ") {
        _ if offered == ["GSSAPI"] => {
            "ottla does not support Kerberos as a client: use a listener with PLAIN, SCRAM or OAUTHBEARER, \
                                       where `ottla doctor` also reports why Kerberos clients were refused"
                .to_owned()
        }
        ways if ways.is_empty() => "use a listener with PLAIN, SCRAM or OAUTHBEARER".to_owned(),
        ways => format!("use {ways}"),
    };
    match (error, mechanism) {
        (Error::Token { .. }, _) => step
            .failed(failure::of_cluster(error), "cannot obtain an OAuth token")
            .evidence(error)
            .remedy("check --oauth-endpoint, --oauth-client-id, the secret and the scope, or the token's file"),
        (Error::Login { .. }, None) => {
            step.failed(REFUSED, "the listener requires authentication, but no credentials were given").evidence(offers).remedy(ways)
        }
        (Error::Login { reason, .. }, Some(_)) if offered.is_empty() => step
            .failed(REFUSED, "credentials were given, but the listener does not use SASL")
            .evidence(reason)
            .remedy("use the port of a listener with SASL, or remove the credentials from --user, OTTLA_USER and the profile"),
        (Error::Login { .. }, Some(mechanism)) if !offered.iter().any(|name| name == mechanism) => {
            step.failed(REFUSED, format!("the listener does not offer {mechanism}")).evidence(offers).remedy(ways)
        }
        (Error::Login { reason, .. }, Some("OAUTHBEARER")) => step
            .failed(REFUSED, "the broker rejected the token")
            .evidence(reason)
            .remedy("compare its issuer, audience and expiry with the broker's sasl.oauthbearer.*; `ottla errors` shows an administrator which check failed"),
        (Error::Login { reason, .. }, Some(mechanism)) => {
            let users = match mechanism {
                "PLAIN" => "the users of PLAIN are in the listener's sasl.jaas.config",
                _ => "`ottla user list` shows users and their mechanisms, `ottla user password NAME` sets a password",
            };
            let check = step.failed(REFUSED, format!("the user or the password is wrong for {mechanism}"));
            check.evidence(reason).remedy(format!("check both; {users}"))
        }
        _ => step
            .failed(UNREACHABLE, "the broker did not return the cluster's metadata")
            .evidence(without_advice(error))
            .remedy("the broker may be starting, or unable to reach its controller: try again, or increase --timeout"),
    }
}

/// The reason of an error that may be one of TLS. In TLS 1.3, a client learns only after the handshake that its
/// certificate is refused.
fn tls_reason(error: &Error) -> Option<&str> {
    match error {
        Error::Connection { source: ClientError::Tls { reason, .. }, .. } => Some(reason),
        Error::Connection { source: ClientError::Closed(reason), .. } => Some(reason),
        _ => None,
    }
}

/// What mends the certificate that the client's reason speaks of; `None` if it speaks of none.
fn certificate_remedy(reason: &str) -> Option<&'static str> {
    let remedies = [
        (CERTIFICATE_REQUIRED, "use --certificate FILE, and --key-file FILE if the key is not in it"),
        (
            OWN_REJECTED,
            "use --certificate FILE with a valid certificate from a CA in the broker's trust store",
        ),
        (UNTRUSTED, "use --ca FILE with the CA that signed the broker's certificate"),
        (OTHER_HOST, "connect by a name that is in the certificate, or add this one to its subjectAltName"),
        (EXPIRED, "renew the broker's certificate, or set this machine's clock"),
        (NOT_VALID_YET, "set the clock of this machine, or of the one that has issued the certificate"),
        (CERTIFICATE, "give the broker another certificate"),
    ];
    remedies.into_iter().find(|(words, _)| reason.contains(words)).map(|(_, remedy)| remedy)
}

/// The beginning of what a server answers to a request of HTTP. Most that are no brokers give themselves away by it.
async fn greeting(peer: SocketAddr) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(peer).await?;
    stream.write_all(b"HEAD / HTTP/1.0\r\n\r\n").await?;
    let mut greeting = [0; GREETING_BYTES_MAX];
    let count = stream.read(&mut greeting).await?;
    Ok(greeting[..count].to_vec())
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_elapsed| Err(io::Error::new(ErrorKind::TimedOut, format!("no answer within {limit:?}")));
    timeout(limit, work).await.unwrap_or_else(late)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_errors_have_specific_remedies() {
        for (reason, remedy) in [
            ("it requires a certificate, but this side has none", "--key-file"),
            ("it rejected this side's certificate as expired", "a valid certificate"),
            ("its certificate is not signed by a trusted authority", "--ca FILE"),
            ("its certificate is for db1, not for db2", "subjectAltName"),
            ("its certificate has expired", "renew"),
            ("its certificate is not valid yet", "set the clock"),
            ("its certificate is invalid: BadEncoding", "another certificate"),
        ] {
            assert!(certificate_remedy(reason).is_some_and(|found| found.contains(remedy)), "{reason}");
        }
        assert_eq!(certificate_remedy("it does not respond with TLS"), None);
    }
}
