//! Whose certificates are accepted. The library checks chains of X.509 version 3 up to an authority. Java accepts two more kinds,
//! which are checked here: a certificate that is itself in the trust store, and one of version 1, if an authority in the trust store
//! has signed it directly. Neither can sign for others on that way, and the other end always has to prove that it has the key.

use std::sync::Arc;

use ottla_protocol::phrases::tls::UNTRUSTED;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::server::{
    WebPkiClientVerifier,
    danger::{ClientCertVerified, ClientCertVerifier},
};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use x509_cert::Version;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::{Any, AnyRef, Decode as _, Encode as _, Reader as _, SliceReader};
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, NameConstraints, SubjectAltName};
use x509_cert::spki::AlgorithmIdentifierOwned;

#[cfg(feature = "server")]
use super::rejection::note_rejected;
use super::{Store, TlsError};

/// Read without the limit of 20 bytes for the serial number, which neither Java nor some authorities keep.
pub(super) type Certificate = CertificateInner<Raw>;

/// Why a certificate of version 1 is refused, if no trusted authority has the name of its issuer.
#[derive(Debug, thiserror::Error)]
#[error(
    "its {UNTRUSTED}; since it is of X.509 version 1, the authority that signed it must \
     itself be in the trust store, and have no name constraints"
)]
pub(super) struct IndirectVersion1;

/// The content of a trust store.
#[derive(Debug)]
struct Trust {
    /// Those that may sign.
    authorities: Arc<RootCertStore>,
    /// All of them.
    certificates: Vec<Certificate>,
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    fn new(store: Option<&Store>, provider: &CryptoProvider) -> Result<Trust, TlsError> {
        let (mut all, mut authorities, mut certificates) =
            (RootCertStore::empty(), RootCertStore::empty(), Vec::new());
        let listed = store.map_or_else(of_system, Store::certificates)?;
        for (at, der) in listed.into_iter().enumerate() {
            let certificate = Certificate::from_der(&der);
            match all.add(der) {
                Ok(()) => {}
                // Some of the system's certificates may be of an unsupported kind; the others are used.
                Err(_) if store.is_none() => continue,
                Err(error) => return Err(TlsError::Options(format!("trust store: {error}"))),
            }
            match &certificate {
                Ok(trusted) if may_sign(trusted) => authorities.extend(all.roots.last().cloned()),
                Ok(trusted) => warn_of_unclear_role(trusted),
                Err(error) => tracing::warn!(
                    %error,
                    "certificate {} of the trust store cannot be read, and is not trusted",
                    at + 1
                ),
            }
            certificates.extend(certificate.ok());
        }
        let algorithms = provider.signature_verification_algorithms;
        Ok(Trust { authorities: Arc::new(authorities), certificates, subjects: all.subjects(), algorithms })
    }

    /// Decides on a certificate that the library has `refused`.
    fn reconsider(&self, der: &CertificateDer<'_>, now: UnixTime, refused: Error) -> Result<(), Error> {
        let Ok(certificate) = Certificate::from_der(der) else { return Err(refused) };
        if !self.certificates.iter().any(|trusted| stands_for(trusted, &certificate)) {
            if !is_version_1(&certificate) {
                return Err(refused);
            }
            self.check_issuer(der, &certificate)?;
        }
        let validity = certificate.tbs_certificate().validity();
        let [not_before, not_after] = [validity.not_before, validity.not_after]
            .map(|time| UnixTime::since_unix_epoch(time.to_unix_duration()));
        if now < not_before {
            return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
        }
        if now > not_after {
            return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
        }
        Ok(())
    }

    /// Checks that an authority in the store has signed a certificate of version 1.
    fn check_issuer(&self, der: &[u8], certificate: &Certificate) -> Result<(), CertificateError> {
        let content = certificate.tbs_certificate();
        let is_issuer = |trusted: &&Certificate| {
            let of = trusted.tbs_certificate();
            let is_unconstrained = matches!(of.get_extension::<NameConstraints>(), Ok(None));
            of.subject() == content.issuer() && may_sign(trusted) && is_unconstrained
        };
        let issuers: Vec<_> = self.certificates.iter().filter(is_issuer).collect();
        if issuers.is_empty() {
            return Err(match content.issuer() == content.subject() {
                true => CertificateError::UnknownIssuer,
                false => CertificateError::Other(OtherError(Arc::new(IndirectVersion1))),
            });
        }
        // The bytes as they came: encoding them anew may give others.
        let signed =
            AnyRef::from_der(der).and_then(|whole| SliceReader::new(whole.value())?.tlv_bytes()).ok();
        let signed = signed.filter(|_| content.signature() == certificate.signature_algorithm());
        let (signed, signature) =
            signed.zip(certificate.signature().as_bytes()).ok_or(CertificateError::BadEncoding)?;
        let method = identifier(content.signature());
        let methods: Vec<_> = self
            .algorithms
            .all
            .iter()
            .copied()
            .filter(|known| *known.signature_alg_id() == *method)
            .collect();
        if methods.is_empty() {
            let (signature_algorithm_id, supported_algorithms) = (method, Vec::new());
            return Err(CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id,
                supported_algorithms,
            });
        }
        match issuers.iter().any(|issuer| has_signed(issuer, &methods, signed, signature)) {
            true => Ok(()),
            false => Err(CertificateError::BadSignature),
        }
    }

    fn check_tls12(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(certificate) = version_1(der) else {
            return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        };
        let methods = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        match methods
            .is_some_and(|(_, methods)| has_signed(&certificate, methods, message, signed.signature()))
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn check_tls13(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match key_of_version_1(der) {
            Some(key) => crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms),
            None => crypto::verify_tls13_signature(message, der, signed, &self.algorithms),
        }
    }
}

/// The trust store of those who name none.
fn of_system() -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let named_by = ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().find(is_set);
    or_shipped(rustls_native_certs::load_native_certs().certs, named_by)
}

/// A system without certificates gets Mozilla's. Who has named others by a variable must not trust those because of a wrong path.
fn or_shipped(
    found: Vec<CertificateDer<'static>>,
    named_by: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    match named_by {
        _ if !found.is_empty() => Ok(found),
        None => Ok(webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec()),
        Some(name) => Err(TlsError::Options(format!(
            "the variable {name} leads to no trusted certificate: correct it, or unset it to trust the usual authorities"
        ))),
    }
}

/// Whether a certificate in the trust store is an authority, by Java's rule. Otherwise a client that is trusted by its own certificate
/// could make itself one with any name.
fn may_sign(trusted: &Certificate) -> bool {
    let of = trusted.tbs_certificate();
    let is_authority = matches!(of.get_extension::<BasicConstraints>(), Ok(Some((_, it))) if it.ca);
    let is_forbidden = matches!(of.get_extension::<KeyUsage>(), Ok(Some((_, it))) if !it.key_cert_sign());
    of.version() != Version::V3 || (is_authority && !is_forbidden)
}

/// Names a certificate that may not sign, unless it says itself that it is no authority.
fn warn_of_unclear_role(trusted: &Certificate) {
    let of = trusted.tbs_certificate();
    if !matches!(of.get_extension::<BasicConstraints>(), Ok(Some((_, it))) if !it.ca) {
        tracing::warn!(
            subject = ?of.subject().to_string(),
            "a certificate in the trust store is trusted itself, but not those that it has signed; an authority needs \
             basicConstraints=CA:TRUE, and keyCertSign if it has keyUsage"
        );
    }
}

/// Whether `shown` is the trusted certificate, or its renewal with the same name and key.
fn stands_for(trusted: &Certificate, shown: &Certificate) -> bool {
    let (old, new) = (trusted.tbs_certificate(), shown.tbs_certificate());
    let is_renewed =
        old.subject() == new.subject() && old.subject_public_key_info() == new.subject_public_key_info();
    trusted == shown || (is_renewed && !may_sign(trusted))
}

fn is_version_1(certificate: &Certificate) -> bool {
    let of = certificate.tbs_certificate();
    of.version() == Version::V1 && of.extensions().is_none()
}

fn version_1(der: &[u8]) -> Option<Certificate> {
    Certificate::from_der(der).ok().filter(is_version_1)
}

/// The public key of a certificate; `None` unless it is of version 1, which the library does not read.
pub(super) fn key_of_version_1(der: &[u8]) -> Option<SubjectPublicKeyInfoDer<'static>> {
    Some(version_1(der)?.tbs_certificate().subject_public_key_info().to_der().ok()?.into())
}

/// Whether a certificate has alternative names, where alone hosts are looked for.
pub(super) fn names_a_host(der: &[u8]) -> bool {
    let has_none =
        |it: Certificate| matches!(it.tbs_certificate().get_extension::<SubjectAltName>(), Ok(None));
    !Certificate::from_der(der).is_ok_and(has_none)
}

/// Whether the key of `signer` has made the signature, by one of these methods.
fn has_signed(
    signer: &Certificate,
    methods: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.tbs_certificate().subject_public_key_info();
    let (kind, Some(key)) = (identifier(&key.algorithm), key.subject_public_key.as_bytes()) else {
        return false;
    };
    let mut fitting = methods.iter().filter(|method| *method.public_key_alg_id() == *kind);
    fitting.any(|method| method.verify_signature(key, message, signature).is_ok())
}

/// An algorithm as the library names it: DER without the outer sequence.
fn identifier(algorithm: &AlgorithmIdentifierOwned) -> Vec<u8> {
    Any::encode_from(algorithm).map(|whole| whole.value().to_vec()).unwrap_or_default()
}

/// The servers that a client accepts.
#[derive(Debug)]
pub(super) struct Servers {
    trust: Trust,
    checks_host: bool,
}

impl Servers {
    /// Without a store, the system's is used.
    pub(super) fn new(
        store: Option<&Store>,
        checks_host: bool,
        provider: &CryptoProvider,
    ) -> Result<Servers, TlsError> {
        Ok(Servers { trust: Trust::new(store, provider)?, checks_host })
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Trust { authorities, algorithms, .. } = &self.trust;
        ParsedCertificate::try_from(own)
            .and_then(|own| {
                verify_server_cert_signed_by_trust_anchor(&own, authorities, others, now, algorithms.all)
            })
            .or_else(|refused| self.trust.reconsider(own, now, refused))?;
        if self.checks_host {
            if !names_a_host(own) {
                let (expected, presented) = (host.to_owned(), Vec::new());
                return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
            }
            verify_server_name(&ParsedCertificate::try_from(own)?, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_tls12(message, der, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_tls13(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// Only a node's listener reports the subject of a rejected certificate.
#[cfg(not(feature = "server"))]
fn note_rejected(_certificate: &[u8]) {}

/// The clients that a server accepts.
#[derive(Debug)]
pub(super) struct Clients {
    trust: Trust,
    /// `None` if there is no authority in the store.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    is_required: bool,
}

impl Clients {
    pub(super) fn new(
        store: &Store,
        is_required: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Clients, TlsError> {
        let trust = Trust::new(Some(store), provider)?;
        let chains = WebPkiClientVerifier::builder_with_provider(trust.authorities.clone(), provider.clone());
        Ok(Clients { trust, chains: chains.build().ok(), is_required })
    }
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.subjects
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = match &self.chains {
            Some(chains) => chains.verify_client_cert(own, others, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        verified
            .or_else(|refused| {
                self.trust.reconsider(own, now, refused).map(|()| ClientCertVerified::assertion())
            })
            .inspect_err(|_| note_rejected(own))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_tls12(message, der, signed).inspect_err(|_| note_rejected(der))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_tls13(message, der, signed).inspect_err(|_| note_rejected(der))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_without_certificates_gets_authorities_unless_others_were_named() {
        let shipped = or_shipped(Vec::new(), None).unwrap();
        let read: Vec<_> = shipped.iter().map(|der| Certificate::from_der(der).unwrap()).collect();
        assert!(read.iter().all(may_sign));
        assert!(
            read.iter().any(|it| it.tbs_certificate().subject().to_string().contains("Amazon Root CA 1"))
        );
        assert_eq!(or_shipped(shipped[..1].to_vec(), None).unwrap().len(), 1);
        let error = or_shipped(Vec::new(), Some("SSL_CERT_FILE")).unwrap_err();
        assert!(error.to_string().contains("SSL_CERT_FILE"), "{error}");
    }
}
