//! Explains why a TLS handshake failed, in words that tell an operator what to check.

use std::io;

use ottla_protocol::phrases::tls::{
    CERTIFICATE, CERTIFICATE_REQUIRED, EXPIRED, NOT_VALID_YET, OTHER_HOST, OWN_REJECTED, UNTRUSTED,
};
use rustls::{AlertDescription, CertificateError, Error};

/// The reason in plain words if it concerns TLS, otherwise the system's error.
#[must_use]
pub fn explain(error: &io::Error) -> String {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    tls.map_or_else(|| error.to_string(), describe)
}

/// Like [`explain`], for a handshake, during which the other side should not close the connection.
pub(crate) fn explain_handshake(error: &io::Error) -> String {
    if is_disconnection(error) {
        "it closed the connection during the TLS handshake".to_owned()
    } else {
        explain(error)
    }
}

/// Whether the other side has closed the connection without giving a reason.
pub(crate) fn is_disconnection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

pub(super) fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(reason) => certificate(reason),
        Error::AlertReceived(alert) => alerted(*alert),
        Error::NoCertificatesPresented => format!("it sent no {CERTIFICATE}, but one is required"),
        Error::InvalidMessage(_) => "it does not respond with TLS".to_owned(),
        Error::InconsistentKeys(_) => format!("the {CERTIFICATE} does not belong to the private key"),
        other => other.to_string(),
    }
}

fn certificate(reason: &CertificateError) -> String {
    match reason {
        CertificateError::UnknownIssuer => format!("its {UNTRUSTED}"),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            format!("its {CERTIFICATE} {EXPIRED}")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            format!("its {CERTIFICATE} is {NOT_VALID_YET}")
        }
        CertificateError::NotValidForName => format!("its {OTHER_HOST} another host"),
        CertificateError::NotValidForNameContext { expected, presented } => match &presented[..] {
            [] => {
                let host = expected.to_str();
                format!("its {CERTIFICATE} names no host, but must be for {host}; {}", how_to_name(&host))
            }
            names => {
                let names: Vec<&str> = names.iter().map(|name| bare(name)).collect();
                format!("its {OTHER_HOST} {}, not for {}", names.join(", "), expected.to_str())
            }
        },
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
            format!(
                "its {CERTIFICATE} is signed by a method that is not supported, such as SHA-1 or DSA; have it signed again, by an RSA or \
             ECDSA key: openssl x509 -req -sha256 -in REQUEST -CA ca.pem -CAkey ca.key"
            )
        }
        CertificateError::Other(other) if other.0.is::<super::trust::IndirectVersion1>() => {
            other.0.to_string()
        }
        // The library's own errors have no other public form.
        CertificateError::Other(other) if other.0.to_string() == "CaUsedAsEndEntity" => {
            format!(
                "its {CERTIFICATE} is that of an authority (CA:TRUE), and is not itself in the trust store; add it there, or make one \
             with: openssl req -addext basicConstraints=CA:FALSE"
            )
        }
        CertificateError::Other(other) if other.0.to_string() == "EndEntityUsedAsCa" => {
            format!("its {UNTRUSTED}: the {CERTIFICATE} that signed it lacks CA:TRUE")
        }
        other => format!("its {CERTIFICATE} is invalid: {other}"),
    }
}

/// What to do about a certificate that has its host only in the CN, as all of version 1 have.
pub(super) fn how_to_name(host: &str) -> String {
    let kind = if host.parse::<std::net::IpAddr>().is_ok() { "IP" } else { "DNS" };
    format!(
        "a name in the CN does not count, and X.509 version 1 has no other. Make a certificate with: openssl x509 -req -in REQUEST \
         -CA ca.pem -CAkey ca.key -days 365 -extfile <(echo subjectAltName={kind}:{host})"
    )
}

/// The library formats names as `DnsName("host")`.
fn bare(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, rest)| rest.trim_matches(['"', ')']))
}

fn alerted(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::UnknownCA => {
            format!("it does not trust the authority that signed {OWN_REJECTED} {CERTIFICATE}")
        }
        AlertDescription::CertificateExpired => {
            format!("it rejected {OWN_REJECTED} {CERTIFICATE} as expired")
        }
        AlertDescription::CertificateRequired => format!("it {CERTIFICATE_REQUIRED}, but this side has none"),
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            format!("it does not accept {OWN_REJECTED} {CERTIFICATE}")
        }
        AlertDescription::ProtocolVersion => "it supports other versions of TLS".to_owned(),
        AlertDescription::UnexpectedMessage => {
            "it did not expect TLS: the listener may be unencrypted".to_owned()
        }
        AlertDescription::HandshakeFailure => {
            format!("it supports none of this side's cipher suites, or {CERTIFICATE_REQUIRED}")
        }
        other => format!("it ended the handshake with the alert {other:?}"),
    }
}
