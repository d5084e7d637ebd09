//! The properties of TLS, by the names of Java's client and of librdkafka. None that says whom to trust is ignored.

use std::collections::BTreeMap;

use ottla_protocol::settings::typed;
use ottla_transport::tls::{Secret, Store, TlsOptions};

use super::wrong;
use crate::error::Error;
use crate::tls::Tls;

const MANAGERS: &[&str] = &["PKIX", "SunPKIX", "X509", "SunX509", "NewSunX509", "IbmX509", "IbmPKIX"];
const ENGINES: &[&str] = &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"];
const NAME_FILES: &str = "name the authorities and the client's certificate as files";

/// Keys that change whom to trust or who the client is, each with the values that change nothing, and what to do instead.
const REFUSED: [(&str, &[&str], &str); 6] = [
    ("ssl.crl.location", &[], "leave it out to connect without a check for revoked certificates"),
    ("ssl.ca.certificate.stores", &["Root"], "export the authorities, and name them in ssl.ca.location"),
    ("ssl.engine.location", &[], NAME_FILES),
    ("ssl.engine.factory.class", ENGINES, NAME_FILES),
    ("ssl.trustmanager.algorithm", MANAGERS, NAME_FILES),
    ("ssl.keymanager.algorithm", MANAGERS, NAME_FILES),
];

/// The options in the settings `ssl.*`. Files are not read.
pub(super) fn options(settings: &BTreeMap<String, String>) -> Result<Tls, Error> {
    for (key, usual, advice) in REFUSED {
        let is_usual = |value: &str| usual.iter().any(|it| it.eq_ignore_ascii_case(typed::plain(value)));
        if set(settings, key).is_some_and(|value| !is_usual(value)) {
            return Err(wrong(key, &format!("this client does not support it: {advice}")));
        }
    }
    let javas = TlsOptions::from_keys(&|key| settings.get(key).cloned());
    let javas = javas.map_err(|error| Error::Options(error.to_string()))?;
    let [file, text] = authorities(settings, "ssl.ca.location", "ssl.ca.pem");
    let trust =
        only_one([(key_of(javas.trust.as_ref(), "ssl.truststore.location"), javas.trust), file, text])?;

    let password = set(settings, "ssl.key.password");
    let files =
        pair(settings, "ssl.certificate.location", "ssl.key.location")?.and_then(|(certificate, key)| {
            Tls::new().certificate_with_password(certificate, key, password.unwrap_or_default()).options.keys
        });
    let texts = pair(settings, "ssl.certificate.pem", "ssl.key.pem")?.map(|(certificate, key)| Store::Pem {
        place: "ssl.certificate.pem and ssl.key.pem",
        text: Secret(format!("{key}\n{certificate}")),
        password: password.map(|password| Secret(password.to_owned())),
    });
    let keys = only_one([
        (key_of(javas.keys.as_ref(), "ssl.keystore.location"), javas.keys),
        ("ssl.certificate.location", files),
        ("ssl.certificate.pem", texts),
    ])?;
    Ok(Tls { options: TlsOptions { trust, keys, ..javas } })
}

/// A key among these that only makes sense with TLS.
pub(super) fn telling_key(settings: &BTreeMap<String, String>) -> Option<&str> {
    let is_telling =
        |key: &&str| [".location", ".pem", ".certificates", ".chain"].iter().any(|end| key.ends_with(end));
    settings.keys().map(String::as_str).filter(is_telling).find(|key| set(settings, key).is_some())
}

/// A store, if the key before it is set.
pub(super) type Named = (&'static str, Option<Store>);

/// The authorities in librdkafka's two keys for them. `probe` means those of the system.
pub(super) fn authorities(
    settings: &BTreeMap<String, String>,
    location: &'static str,
    pem: &'static str,
) -> [Named; 2] {
    let text = |text: &str| Store::Pem { place: pem, text: Secret(text.to_owned()), password: None };
    let file = set(settings, location).filter(|path| *path != "probe").map(Store::file);
    [(location, file), (pem, set(settings, pem).map(text))]
}

/// The store that is set. Two are refused, since one of them would be ignored.
pub(super) fn only_one(stores: [Named; 3]) -> Result<Option<Store>, Error> {
    let mut set = stores.into_iter().filter_map(|(key, store)| Some((key, store?)));
    match (set.next(), set.next()) {
        (Some((one, _)), Some((other, _))) => {
            Err(wrong(one, &format!("{other} is set as well: leave one of them out")))
        }
        (only, _) => Ok(only.map(|(_, store)| store)),
    }
}

fn key_of(store: Option<&Store>, location: &'static str) -> &'static str {
    if let Some(Store::Pem { place, .. }) = store { place } else { location }
}

fn pair<'a>(
    settings: &'a BTreeMap<String, String>,
    one: &str,
    other: &str,
) -> Result<Option<(&'a str, &'a str)>, Error> {
    match (set(settings, one), set(settings, other)) {
        (Some(_), None) => Err(wrong(one, &format!("set {other} as well"))),
        (None, Some(_)) => Err(wrong(other, &format!("set {one} as well"))),
        (one, other) => Ok(one.zip(other)),
    }
}

fn set<'a>(settings: &'a BTreeMap<String, String>, key: &str) -> Option<&'a str> {
    settings.get(key).map(String::as_str).filter(|value| !value.is_empty())
}
