//! Reads keys and certificates from PEM, PKCS12 and JKS, in files or in the configuration itself.

use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::text;
use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12Archive, Pkcs12ImportPolicy};
use pem::PemError;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::InconsistentKeys;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};
use rustls::sign::CertifiedKey;

use super::key_cost::{TOO_EXPENSIVE, is_affordable};
use super::pbe::TripleDesKey;
use super::{TlsError, directory, explain, jks, trust};
use crate::limits::STORE_BYTES_MAX;

/// First bytes of Java's format JCEKS.
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
/// First byte of a DER sequence, with which PKCS12 begins.
const DER_SEQUENCE: u8 = 0x30;
const NO_PASSWORD: &str = "it is encrypted, but no password is set";
const WRONG_KEY_PASSWORD: &str = "its key's password is wrong";
/// The error for a key whose encryption is too old.
const OLD_WAY: &str = "its key is encrypted with an outdated method";

/// Text that is never shown in logs or errors.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// Where to find a private key with its certificates, or trusted certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Store {
    /// In files: a single one, or for PEM also one with the key and one with the certificates.
    Files {
        /// Read in this order.
        paths: Vec<PathBuf>,
        /// Their required format.
        format: StoreFormat,
        /// Decrypts the store, or the key in it.
        password: Option<Secret>,
        /// `ssl.key.password`. Only in JKS can a key have another password than its store; elsewhere it stands in for `password`.
        key_password: Option<Secret>,
    },
    /// PEM text in the configuration.
    Pem {
        /// The setting that has it, for errors.
        place: &'static str,
        /// The text.
        text: Secret,
        /// Decrypts the key in it.
        password: Option<Secret>,
    },
}

/// `ssl.keystore.type` and `ssl.truststore.type`. JKS is recognized whatever they say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum StoreFormat {
    /// Determined by the file's content.
    #[default]
    Any,
    /// PEM.
    Pem,
    /// PKCS12.
    Pkcs12,
}

impl StoreFormat {
    /// Which of the two passwords decrypts a key in PEM.
    pub(super) fn pem_password<T>(self, of_store: Option<T>, of_key: Option<T>) -> Option<T> {
        of_store.filter(|_| self != StoreFormat::Pem).or(of_key)
    }
}

/// A private key and its certificates, the key's own first.
struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

/// The content of a store.
enum Content {
    Pem(Vec<u8>),
    Pkcs12(Vec<u8>),
    Jks(Vec<jks::Entry>),
}

impl Store {
    /// A file of any format.
    #[must_use]
    pub fn file(path: impl Into<PathBuf>) -> Store {
        Store::Files {
            paths: vec![path.into()],
            format: StoreFormat::Any,
            password: None,
            key_password: None,
        }
    }

    /// Whether both are the same files, or the same text. Passwords are not compared.
    #[must_use]
    pub fn is_same_place(&self, other: &Store) -> bool {
        match (self, other) {
            (Store::Files { paths, .. }, Store::Files { paths: others, .. }) => paths == others,
            (Store::Pem { text, .. }, Store::Pem { text: other, .. }) => text == other,
            (Store::Files { .. }, Store::Pem { .. }) | (Store::Pem { .. }, Store::Files { .. }) => false,
        }
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        match self {
            Store::Files { paths, .. } => paths.clone(),
            Store::Pem { .. } => Vec::new(),
        }
    }

    pub(super) fn place(&self) -> String {
        match self {
            Store::Files { paths, .. } => {
                paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
            }
            Store::Pem { place, .. } => (*place).to_owned(),
        }
    }

    /// The store's password, and the key's.
    fn passwords(&self) -> (Option<&str>, Option<&str>) {
        let (of_store, of_key) = match self {
            Store::Files { password, key_password, .. } => (password.as_ref(), key_password.as_ref()),
            Store::Pem { password, .. } => (None, password.as_ref()),
        };
        (of_store.map(|word| word.0.as_str()), of_key.map(|word| word.0.as_str()))
    }

    /// The password for PKCS12.
    fn password(&self) -> Option<&str> {
        let (of_store, of_key) = self.passwords();
        of_store.or(of_key)
    }

    fn unusable(&self, reason: impl Into<String>) -> TlsError {
        TlsError::Unusable { place: self.place(), reason: reason.into() }
    }

    fn content(&self) -> Result<Content, TlsError> {
        let (paths, format) = match self {
            Store::Files { paths, format, .. } => (paths, *format),
            Store::Pem { text, .. } => return Ok(Content::Pem(text.0.clone().into_bytes())),
        };
        let mut texts = String::new();
        for path in paths {
            let bytes = read(path)?;
            if bytes.starts_with(&jks::MAGIC) {
                let entries = jks::entries(&bytes, self.passwords().0);
                return entries.map(Content::Jks).map_err(|reason| self.unusable(reason));
            }
            if bytes.starts_with(&JCEKS_MAGIC) {
                return Err(self.unusable(
                    "this is in Java's format JCEKS, which is not supported; convert it: keytool -importkeystore \
                     -srckeystore OLD -srcstoretype JCEKS -destkeystore NEW.p12 -deststoretype PKCS12",
                ));
            }
            // In PKCS12, the length after this byte takes more than one byte, whose first is not ASCII.
            match (format, matches!(bytes[..], [DER_SEQUENCE, 0x80..=0xff, ..])) {
                (StoreFormat::Pem, true) => {
                    return Err(self.unusable("this is not PEM, although its type is set to PEM"));
                }
                (StoreFormat::Pkcs12, false) => {
                    return Err(self.unusable("this is not PKCS12, although its type is set to PKCS12"));
                }
                (StoreFormat::Any | StoreFormat::Pkcs12, true) => return Ok(Content::Pkcs12(bytes)),
                (StoreFormat::Any | StoreFormat::Pem, false) => {}
            }
            // Programs in C may write the zero byte at the end of their text, too. In UTF-16, it is half of a character.
            let unterminated = bytes.strip_suffix(&[0]).filter(|_| !text::has_byte_order_mark(&bytes));
            let text = text::decode(unterminated.unwrap_or(&bytes));
            texts +=
                &text.map_err(|error| self.unusable(format!("this is not PEM, PKCS12 or JKS: {error}")))?;
            texts.push('\n');
        }
        Ok(Content::Pem(texts.into_bytes()))
    }

    /// The key, ready to sign, and its certificates.
    pub(super) fn certified_key(&self, provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
        let Identity { chain, key } = self.identity()?;
        let key = provider.key_provider.load_private_key(key).map_err(|_| {
            self.unusable(
                "its key is damaged, or is not RSA with at least 2048 bits, ECDSA or Ed25519 (older versions of keytool make DSA); \
                 make another: keytool -genkeypair -keyalg RSA -keysize 2048 -ext SAN=DNS:HOST -keystore NEW",
            )
        })?;
        let certified = CertifiedKey::new(chain, key);
        let matches = match certified.cert.first().and_then(|own| trust::key_of_version_1(own)) {
            Some(public) if certified.key.public_key().as_ref() == Some(&public) => Ok(()),
            Some(_) => Err(InconsistentKeys::KeyMismatch.into()),
            None => certified.keys_match(),
        };
        matches.map_err(|error| self.unusable(explain::describe(&error)))?;
        Ok(certified)
    }

    fn identity(&self) -> Result<Identity, TlsError> {
        match self.content()? {
            Content::Jks(entries) => {
                let entry = entries.into_iter().find_map(|entry| Some((entry.key?, entry.chain)));
                let (key, chain) = entry.ok_or_else(|| self.unusable("there is no private key in it"))?;
                let (of_store, of_key) = self.passwords();
                let of_store = of_store.ok_or_else(|| self.unusable(NO_PASSWORD))?;
                let key = jks::decrypt(&key, of_key.unwrap_or(of_store)).ok_or_else(|| {
                    self.unusable(match of_key {
                        Some(_) => WRONG_KEY_PASSWORD,
                        None => "its key has another password than the store; set ssl.key.password",
                    })
                })?;
                Ok(Identity { chain, key: PrivatePkcs8KeyDer::from(key).into() })
            }
            Content::Pem(text) => self.pem_identity(&text),
            Content::Pkcs12(bytes) => {
                let store = KeyStore::from_pkcs12(
                    &bytes,
                    self.password().unwrap_or_default(),
                    Pkcs12ImportPolicy::Strict,
                );
                let store = store.map_err(|error| self.locked(&error))?;
                let mut chains = store.entries().filter_map(|(_, entry)| match entry {
                    KeyStoreEntry::PrivateKeyChain(chain) => Some(chain),
                    KeyStoreEntry::Certificate(_) | KeyStoreEntry::Secret(_) => None,
                });
                let chain = chains.next().ok_or_else(|| self.unusable("there is no private key in it"))?;
                let key = PrivatePkcs8KeyDer::from(chain.key().as_der().to_vec());
                let certificates = chain.certs().iter();
                Ok(Identity {
                    chain: certificates.map(|one| CertificateDer::from(one.as_der().to_vec())).collect(),
                    key: key.into(),
                })
            }
        }
    }

    /// The trusted certificates, at least one. As in Java, the certificate of a key in the store is among them.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        if let Store::Files { paths, .. } = self
            && let [path] = &paths[..]
            && path.is_dir()
        {
            let paths = directory::authorities(path).map_err(|error| self.unusable(error.to_string()))?;
            return Store::Files { paths, format: StoreFormat::Pem, password: None, key_password: None }
                .certificates();
        }
        let certificates: Vec<_> = match self.content()? {
            Content::Pem(text) => self.blocks(&text)?.into_iter().filter_map(certificate).collect(),
            Content::Jks(entries) => {
                entries.into_iter().filter_map(|entry| entry.chain.into_iter().next()).collect()
            }
            Content::Pkcs12(bytes) => {
                let archive = Pkcs12Archive::from_pkcs12(&bytes, self.password().unwrap_or_default());
                let archive = archive.map_err(|error| self.locked(&error))?;
                let has_key = |id: &[u8]| {
                    archive.keys.iter().flat_map(|key| &key.local_key_id).any(|it| it.as_ref() == id)
                };
                // Java marks what it trusts, and the other certificates are a key's chain. OpenSSL marks none.
                let is_javas = !archive.keys.is_empty() && archive.certs.iter().any(|bag| bag.trusted);
                let trusted = archive
                    .certs
                    .iter()
                    .filter(|bag| bag.local_key_id.as_deref().map_or(bag.trusted || !is_javas, has_key));
                trusted.map(|bag| CertificateDer::from(bag.cert.as_der().to_vec())).collect()
            }
        };
        match certificates.is_empty() {
            true => Err(self.unusable("there is no trusted certificate in it")),
            false => Ok(certificates),
        }
    }

    fn locked(&self, error: &p12_keystore::error::Error) -> TlsError {
        use p12_keystore::error::Error::{InvalidData, InvalidParameters, MacError, Pkcs5Error, UnpadError};
        match error {
            MacError(_) | UnpadError | Pkcs5Error(_) | InvalidData => self.unusable(match self.password() {
                Some(_) => "its password is wrong",
                None => NO_PASSWORD,
            }),
            InvalidParameters => self.unusable(
                "it is encrypted with more than 1,000,000 rounds, by scrypt with more than 1 GiB, or with invalid parameters",
            ),
            other => self.unusable(format!("it cannot be read as PKCS12: {other}")),
        }
    }

    fn blocks(&self, text: &[u8]) -> Result<Vec<pem::Pem>, TlsError> {
        // The library's own messages quote the file, which may contain a private key.
        pem::parse_many(text).map_err(|error| {
            self.unusable(match error {
                PemError::InvalidHeader(_) => "there is an empty line inside a PEM block",
                PemError::MismatchedTags(..) => "a PEM block's BEGIN and END lines do not match",
                PemError::InvalidData(_) | PemError::NotUtf8(_) => {
                    "a PEM block has characters that are not Base64"
                }
                PemError::MalformedFraming
                | PemError::MissingBeginTag
                | PemError::MissingEndTag
                | PemError::MissingData => "a PEM block is not complete",
            })
        })
    }

    fn pem_identity(&self, text: &[u8]) -> Result<Identity, TlsError> {
        let (mut chain, mut key) = (Vec::new(), None);
        for block in self.blocks(text)? {
            // The first key is used. Others are not decrypted, since each may take seconds.
            if key.is_none() {
                key = self.private_key(&block)?;
            }
            chain.extend(certificate(block));
        }
        let key = key.ok_or_else(|| self.unusable("there is no private key in it"))?;
        match chain.is_empty() {
            true => Err(self.unusable("there is no certificate in it")),
            false => Ok(Identity { chain, key }),
        }
    }

    /// The error for a key that has to be encrypted anew.
    fn old_key(&self, what: &str) -> TlsError {
        self.unusable(format!("{what}; convert it: openssl pkcs8 -topk8 -in OLD -out NEW"))
    }

    /// The private key in a block, if there is one.
    fn private_key(&self, block: &pem::Pem) -> Result<Option<PrivateKeyDer<'static>>, TlsError> {
        if block.headers().get("Proc-Type").is_some() {
            return Err(self.old_key(OLD_WAY));
        }
        let der = || block.contents().to_vec();
        Ok(Some(match block.tag() {
            "PRIVATE KEY" => PrivatePkcs8KeyDer::from(der()).into(),
            "RSA PRIVATE KEY" => PrivatePkcs1KeyDer::from(der()).into(),
            "EC PRIVATE KEY" => PrivateSec1KeyDer::from(der()).into(),
            "ENCRYPTED PRIVATE KEY" => {
                let (of_store, of_key) = self.passwords();
                let password = match self {
                    Store::Files { format, .. } => format.pem_password(of_store, of_key),
                    Store::Pem { .. } => of_key,
                };
                let password =
                    password.ok_or_else(|| self.unusable("its key is encrypted; set ssl.key.password"))?;
                PrivatePkcs8KeyDer::from(self.decrypted(block.contents(), password)?).into()
            }
            _ => return Ok(None),
        }))
    }

    /// Decrypts a key in PKCS8.
    fn decrypted(&self, der: &[u8], password: &str) -> Result<Vec<u8>, TlsError> {
        if let Some(key) = TripleDesKey::parse(der) {
            if !key.is_affordable() {
                return Err(self.unusable(TOO_EXPENSIVE));
            }
            return key.decrypt(password).ok_or_else(|| self.unusable(WRONG_KEY_PASSWORD));
        }
        let info = EncryptedPrivateKeyInfoRef::try_from(der);
        let info =
            info.map_err(|error| self.old_key(&format!("its encrypted key cannot be read: {error}")))?;
        let scheme = info.encryption_algorithm.pbes2().ok_or_else(|| self.old_key(OLD_WAY))?;
        if !is_affordable(&scheme.kdf) {
            return Err(self.unusable(TOO_EXPENSIVE));
        }
        let key = info.decrypt(password).map_err(|_| self.unusable(WRONG_KEY_PASSWORD))?;
        Ok(key.as_bytes().to_vec())
    }
}

/// Reads a file or a pipe.
fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let unreadable =
        |error: io::Error| TlsError::Unreadable { path: path.to_owned(), error: Arc::new(error) };
    let mut options = OpenOptions::new();
    // Reading some of the system's own files blocks forever, so files are read without blocking. A pipe has to wait for its data.
    #[cfg(unix)]
    if std::fs::metadata(path).map_err(unreadable)?.is_file() {
        use std::os::unix::fs::OpenOptionsExt as _;
        options.custom_flags(rustix::fs::OFlags::NONBLOCK.bits().cast_signed());
    }
    let file = options.read(true).open(path).map_err(unreadable)?;
    let mut bytes = Vec::new();
    file.take(STORE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 <= STORE_BYTES_MAX {
        return Ok(bytes);
    }
    let reason =
        "this has more than 1 MiB, which is too large for a store of keys and certificates".to_owned();
    Err(TlsError::Unusable { place: path.display().to_string(), reason })
}

fn certificate(block: pem::Pem) -> Option<CertificateDer<'static>> {
    (block.tag() == "CERTIFICATE").then(|| CertificateDer::from(block.into_contents()))
}
