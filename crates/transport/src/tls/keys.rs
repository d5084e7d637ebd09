//! Kafka's `ssl.*` settings, which are the same for brokers and clients.

use std::path::Path;

use rustls::crypto::aws_lc_rs::DEFAULT_CIPHER_SUITES;

use super::{ClientAuth, Secret, Store, StoreFormat, TlsOptions, TlsVersion, registered_name};

/// A setting whose value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}; {advice}")]
pub struct BadKey {
    /// The setting's name, without the listener prefix.
    pub key: &'static str,
    /// What is wrong; never contains a secret.
    pub reason: String,
    /// How to fix it.
    pub advice: String,
}

fn bad(key: &'static str, reason: impl Into<String>, advice: impl Into<String>) -> BadKey {
    BadKey { key, reason: reason.into(), advice: advice.into() }
}

/// The names of the settings for one store.
struct Names {
    kind: &'static str,
    location: &'static str,
    password: &'static str,
    /// Settings with PEM text, which is joined in this order.
    texts: &'static [&'static str],
    has_key: bool,
}

const KEYS: Names = Names {
    kind: "ssl.keystore.type",
    location: "ssl.keystore.location",
    password: "ssl.keystore.password",
    texts: &["ssl.keystore.key", "ssl.keystore.certificate.chain"],
    has_key: true,
};
const TRUST: Names = Names {
    kind: "ssl.truststore.type",
    location: "ssl.truststore.location",
    password: "ssl.truststore.password",
    texts: &["ssl.truststore.certificates"],
    has_key: false,
};
const KEY_PASSWORD: &str = "ssl.key.password";
/// The files of a key store that is a directory, as Kubernetes mounts a Secret of the type `kubernetes.io/tls`.
const KEY_FILES: [&str; 2] = ["tls.key", "tls.crt"];

impl TlsOptions {
    /// Reads Kafka's settings. `get` returns the value of one that is set. Files are not read.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn from_keys(get: &dyn Fn(&str) -> Option<String>) -> Result<TlsOptions, BadKey> {
        let set = |key: &str| get(key).filter(|value| !value.trim().is_empty());
        let mut left_out = Vec::new();
        Ok(TlsOptions {
            keys: store(&set, &KEYS)?,
            trust: store(&set, &TRUST)?,
            is_trust_stored: false,
            versions: versions(&set, &mut left_out)?,
            cipher_suites: cipher_suites(&set, &mut left_out)?,
            left_out,
            client_auth: client_auth(&set)?,
            checks_host: checks_host(get)?,
        })
    }
}

fn store(set: &dyn Fn(&str) -> Option<String>, names: &Names) -> Result<Option<Store>, BadKey> {
    let kind = set(names.kind).map(|kind| kind.trim().to_uppercase());
    let format = match kind.as_deref() {
        // Java's JKS implementation reads PKCS12 as well, and is Kafka's default.
        None | Some("JKS") => StoreFormat::Any,
        Some("PEM") => StoreFormat::Pem,
        Some("PKCS12") => StoreFormat::Pkcs12,
        Some(other) => {
            return Err(bad(names.kind, format!("{other} is not supported"), "use PEM or PKCS12, or JKS"));
        }
    };
    let password = set(names.password).map(Secret);
    // A trust store gets the key's password only where that may open it, so that it stays the same store when the key changes.
    let is_needed = names.has_key || (password.is_none() && format != StoreFormat::Pem);
    let key_password = set(KEY_PASSWORD).filter(|_| is_needed).map(Secret);
    let texts: Vec<String> = names.texts.iter().filter_map(|name| set(name)).collect();
    let place = names.texts[0];
    match (set(names.location), texts.len()) {
        (None, 0) => Ok(None),
        (Some(location), 0) => {
            let path = Path::new(location.trim());
            let paths = match names.has_key && path.is_dir() {
                true => KEY_FILES.map(|name| path.join(name)).into(),
                false => vec![path.into()],
            };
            Ok(Some(Store::Files { paths, format, password, key_password }))
        }
        (Some(_), _) => {
            Err(bad(place, format!("{} is set as well", names.location), "leave one of them out"))
        }
        (None, count) if count < names.texts.len() => {
            let both = names.texts.join(" and ");
            Err(bad(place, "only one of the two is set", format!("set {both}")))
        }
        (None, _) => {
            let password = format.pem_password(password, key_password).filter(|_| names.has_key);
            Ok(Some(Store::Pem { place, text: Secret(texts.join("\n")), password }))
        }
    }
}

fn versions(
    set: &dyn Fn(&str) -> Option<String>,
    left_out: &mut Vec<String>,
) -> Result<Vec<TlsVersion>, BadKey> {
    let served = [("TLSv1.2".to_owned(), TlsVersion::V1_2), ("TLSv1.3".to_owned(), TlsVersion::V1_3)];
    let versions = usable(set, "ssl.enabled.protocols", &served, left_out)?;
    Ok(if versions.is_empty() { TlsOptions::default().versions } else { versions })
}

fn cipher_suites(
    set: &dyn Fn(&str) -> Option<String>,
    left_out: &mut Vec<String>,
) -> Result<Vec<String>, BadKey> {
    let served: Vec<_> =
        DEFAULT_CIPHER_SUITES.iter().map(registered_name).map(|name| (name.clone(), name)).collect();
    usable(set, "ssl.cipher.suites", &served, left_out)
}

/// What is `served` of a list; its other names are added to `left_out`. It is an error if there are only such.
fn usable<T: Clone>(
    set: &dyn Fn(&str) -> Option<String>,
    key: &'static str,
    served: &[(String, T)],
    left_out: &mut Vec<String>,
) -> Result<Vec<T>, BadKey> {
    let (mut usable, mut others) = (Vec::new(), Vec::new());
    for name in set(key).unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty()) {
        match served.iter().find(|(known, _)| known == name) {
            Some((_, value)) => usable.push(value.clone()),
            None => others.push(name.to_owned()),
        }
    }
    if usable.is_empty() && !others.is_empty() {
        let verb = if others.len() == 1 { "is" } else { "are" };
        let served: Vec<&str> = served.iter().map(|(name, _)| name.as_str()).collect();
        let reason = format!("{} {verb} not supported", others.join(", "));
        return Err(bad(key, reason, format!("choose from {}", served.join(", "))));
    }
    left_out.extend(others);
    Ok(usable)
}

fn client_auth(set: &dyn Fn(&str) -> Option<String>) -> Result<ClientAuth, BadKey> {
    const KEY: &str = "ssl.client.auth";
    match set(KEY).as_deref().map(str::trim) {
        None | Some("none") => Ok(ClientAuth::None),
        Some("requested") => Ok(ClientAuth::Requested),
        Some("required") => Ok(ClientAuth::Required),
        Some(other) => Err(bad(KEY, format!("{other} is unknown"), "use none, requested or required")),
    }
}

/// Kafka disables the check by an empty value, librdkafka by `none`.
fn checks_host(get: &dyn Fn(&str) -> Option<String>) -> Result<bool, BadKey> {
    const KEY: &str = "ssl.endpoint.identification.algorithm";
    match get(KEY).map(|value| value.trim().to_lowercase()).as_deref() {
        None | Some("https") => Ok(true),
        Some("" | "none") => Ok(false),
        Some(other) => {
            Err(bad(KEY, format!("{other} is unknown"), "use https, or leave it empty to turn the check off"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &[(&str, &str)]) -> Result<TlsOptions, String> {
        let get =
            |key: &str| keys.iter().find(|(name, _)| *name == key).map(|(_, value)| (*value).to_owned());
        TlsOptions::from_keys(&get).map_err(|error| error.to_string())
    }

    #[test]
    fn nothing_set_is_the_default() {
        assert_eq!(read(&[]).unwrap(), TlsOptions::default());
    }

    #[test]
    fn stores_in_files_and_in_the_configuration() {
        let options = read(&[
            ("ssl.keystore.location", "/keys.p12"),
            ("ssl.keystore.password", "hush"),
            ("ssl.truststore.certificates", "PEM"),
            ("ssl.truststore.type", "PEM"),
            ("ssl.enabled.protocols", "TLSv1.3"),
            ("ssl.client.auth", "required"),
            ("ssl.endpoint.identification.algorithm", ""),
        ])
        .unwrap();
        let password = Some(Secret("hush".to_owned()));
        let keys = Store::Files {
            paths: vec!["/keys.p12".into()],
            format: StoreFormat::Any,
            password,
            key_password: None,
        };
        assert_eq!(options.keys, Some(keys));
        assert!(matches!(options.trust, Some(Store::Pem { place: "ssl.truststore.certificates", .. })));
        assert_eq!(options.versions, [TlsVersion::V1_3]);
        assert_eq!((options.client_auth, options.checks_host), (ClientAuth::Required, false));
        assert!(!format!("{options:?}").contains("hush"));
    }

    #[test]
    fn a_directory_as_key_store_has_the_files_of_a_secret() {
        let directory = tempfile::tempdir().unwrap();
        let (path, text) = (directory.path(), directory.path().to_str().unwrap());
        let options = read(&[("ssl.keystore.location", text), ("ssl.truststore.location", text)]).unwrap();
        assert_eq!(options.keys.unwrap().files(), [path.join("tls.key"), path.join("tls.crt")]);
        assert_eq!(options.trust.unwrap().files(), [path]);
    }

    #[test]
    fn what_is_usable_in_a_list_is_used() {
        let options = read(&[
            ("ssl.enabled.protocols", "SSLv2Hello, TLSv1.3,TLSv1.1"),
            ("ssl.cipher.suites", "SSL_RSA_WITH_RC4_128_MD5,TLS_AES_256_GCM_SHA384"),
        ])
        .unwrap();
        assert_eq!(options.versions, [TlsVersion::V1_3]);
        assert_eq!(options.cipher_suites, ["TLS_AES_256_GCM_SHA384"]);
        assert_eq!(options.left_out, ["SSLv2Hello", "TLSv1.1", "SSL_RSA_WITH_RC4_128_MD5"]);
    }

    #[test]
    fn what_cannot_be_is_refused_with_its_reason() {
        for (keys, part) in [
            (&[("ssl.keystore.type", "BCFKS")][..], "BCFKS is not supported; use PEM or PKCS12"),
            (&[("ssl.keystore.key", "x")], "set ssl.keystore.key and ssl.keystore.certificate.chain"),
            (&[("ssl.truststore.location", "x"), ("ssl.truststore.certificates", "x")], "leave one of them"),
            (&[("ssl.enabled.protocols", "TLSv1.1")], "TLSv1.1 is not supported"),
            (
                &[("ssl.enabled.protocols", "SSLv3, TLSv1")],
                "SSLv3, TLSv1 are not supported; choose from TLSv1.2, TLSv1.3",
            ),
            (
                &[("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA")],
                "CBC_SHA is not supported; choose from TLS_AES",
            ),
            (&[("ssl.client.auth", "yes")], "yes is unknown"),
            (&[("ssl.endpoint.identification.algorithm", "ldap")], "ldap is unknown"),
        ] {
            let text = read(keys).unwrap_err();
            assert!(text.contains(part), "{keys:?} gives: {text}");
        }
    }
}
