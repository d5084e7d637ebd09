//! Key stores, trust stores and their passwords in the images' directories.

use std::path::{Path, PathBuf};

use ottla_cluster::config::keys::broker;

use super::addresses::protocols;
use super::{Image, fill, given, is_there, read_file, read_value, refused, replace, warn_of_idle};
use crate::config::notices::Notice;
use crate::config::reader::scoped;
use crate::config::{ConfigError, Listeners, Source, StaticSettings};

const CLIENT_AUTH: &str = broker::SSL_CLIENT_AUTH.name;
const KEYS: &str = broker::SSL_KEYSTORE_LOCATION.name;
const TRUST: &str = broker::SSL_TRUSTSTORE_LOCATION.name;

/// Variables of apache/kafka and Confluent's image that name files in `/etc/kafka/secrets`, with their keys.
const SECRETS: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", KEYS),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", broker::SSL_KEYSTORE_PASSWORD.name),
    ("KAFKA_SSL_KEY_CREDENTIALS", broker::SSL_KEY_PASSWORD.name),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", TRUST),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", broker::SSL_TRUSTSTORE_PASSWORD.name),
];

pub(super) fn translate(
    image: &Image,
    listeners: &Listeners,
    settings: &mut StaticSettings,
) -> Result<(), ConfigError> {
    let encrypted = protocols(listeners).filter(|(_, protocol)| protocol.is_encrypted());
    let encrypted: Vec<&str> = encrypted.map(|(name, _)| name).collect();
    if encrypted.is_empty() {
        let asked = image.first_of(&[SECRETS[0].0, "KAFKA_CERTIFICATE_PASSWORD", "KAFKA_TLS_CLIENT_AUTH"]);
        warn_of_idle(settings, asked, "SSL or SASL_SSL");
    }
    client_auth(image, &encrypted, settings)?;
    if !encrypted.is_empty() {
        secrets(image, settings)?;
        bitnami(image, listeners, settings)?;
    }
    Ok(())
}

/// Bitnami's `KAFKA_TLS_CLIENT_AUTH` and `KAFKA_TLS_LISTENER_CLIENT_AUTH`. They may ask more of clients than their keys, but never less.
fn client_auth(image: &Image, encrypted: &[&str], settings: &mut StaticSettings) -> Result<(), ConfigError> {
    for (name, value) in &image.variables {
        let Some(rest) = name.strip_prefix("KAFKA_TLS_") else { continue };
        let key = match rest.strip_suffix("_CLIENT_AUTH") {
            None if rest == "CLIENT_AUTH" => CLIENT_AUTH.to_owned(),
            None => continue,
            Some(listener) if encrypted.contains(&listener) => scoped(listener, CLIENT_AUTH),
            Some(_) if value == "none" => continue,
            // Older versions of the image have this name, whatever the listener is called.
            Some("INTER_BROKER") => {
                let advice = "write the listener's name: KAFKA_TLS_NAME_CLIENT_AUTH";
                return Err(refused(name, "it is not supported", advice));
            }
            Some(listener) => {
                settings.note(Notice::Idle { key: name.clone(), missing: format!("{listener} with TLS") });
                continue;
            }
        };
        if given(settings, &key).is_none_or(|own| strictness(own) < strictness(value)) {
            replace(settings, &key, value, Source::Environment(name.clone()));
        }
    }
    Ok(())
}

/// Orders the values of `ssl.client.auth`. An invalid one is the highest, so that it stays and is refused.
fn strictness(value: &str) -> usize {
    let known = ["none", "requested", "required"];
    known.iter().position(|it| it.eq_ignore_ascii_case(value.trim())).unwrap_or(known.len())
}

fn secrets(image: &Image, settings: &mut StaticSettings) -> Result<(), ConfigError> {
    // The images' condition. With other names of listeners they leave the keys alone.
    let goes_first = image.get("KAFKA_ADVERTISED_LISTENERS").is_some()
        && given(settings, broker::ADVERTISED_LISTENERS.name).is_some_and(|told| told.contains("SSL://"));
    let asks = |(key, value): (&str, &str)| key.ends_with(CLIENT_AUTH) && value != "none";
    let needs_trust = settings.iter().map(|(key, setting)| (key, setting.value.as_str())).any(asks);
    for (name, key) in SECRETS {
        let Some(variable) = image.get(name) else { continue };
        let path = image.path("etc/kafka/secrets").join(variable.value.trim());
        let is_wanted = match given(settings, key) {
            Some(_) => goes_first && is_there(&path),
            None => needs_trust || !key.starts_with("ssl.truststore") || is_there(&path),
        };
        if is_wanted {
            let is_password = key.ends_with(".password");
            let value = if is_password { read_value(name, &path)? } else { path.display().to_string() };
            replace(settings, key, &value, variable.source());
        }
    }
    Ok(())
}

/// Bitnami's stores have fixed names, in a directory `certs`.
fn bitnami(image: &Image, listeners: &Listeners, settings: &mut StaticSettings) -> Result<(), ConfigError> {
    let kind = image.get("KAFKA_TLS_TYPE");
    let is_pem = match kind {
        Some(kind) if kind.value.eq_ignore_ascii_case("PEM") => true,
        Some(kind) if !["JKS", "PKCS12"].contains(&&*kind.value.to_uppercase()) => {
            return Err(kind.refused(format!("{} is unknown", kind.value), "write JKS or PEM"));
        }
        Some(_) | None => false,
    };
    let extension = if is_pem { "pem" } else { "jks" };
    let places = |name: &str| image.bitnami_dirs().map(|dir| dir.join("certs").join(name));
    let find = |name: &str| places(name).into_iter().find(|path| image.is_bitnami() && is_there(path));
    let set_path = |settings: &mut StaticSettings, key, path: &Path| {
        fill(settings, key, &path.display().to_string(), Source::Default);
    };
    let named_trust = image.get("KAFKA_TLS_TRUSTSTORE_FILE").map(|file| PathBuf::from(file.value));
    if let Some(trust) = named_trust.or_else(|| find(&format!("kafka.truststore.{extension}")))
        && given(settings, broker::SSL_TRUSTSTORE_CERTIFICATES.name).is_none()
    {
        set_path(settings, TRUST, &trust);
    }
    if let Some(password) = image.get("KAFKA_CERTIFICATE_PASSWORD") {
        for key in [
            broker::SSL_KEY_PASSWORD.name,
            broker::SSL_KEYSTORE_PASSWORD.name,
            broker::SSL_TRUSTSTORE_PASSWORD.name,
        ] {
            fill(settings, key, password.value, password.source());
        }
    }
    let name = format!("kafka.keystore.{extension}");
    let Some(keys) = find(&name) else {
        let has_keys = settings
            .iter()
            .any(|(key, _)| key.ends_with(KEYS) || key.ends_with(broker::SSL_KEYSTORE_KEY.name));
        let needs_keys =
            listeners.clients.iter().chain(&listeners.controllers).any(|it| it.protocol.is_encrypted());
        if image.is_bitnami() && needs_keys && !has_keys {
            let [place, ..] = places(&name);
            let advice = "mount it there, or set KAFKA_CFG_SSL_KEYSTORE_LOCATION";
            return Err(refused(
                &place.display().to_string(),
                "a listener uses TLS, but this file is missing",
                advice,
            ));
        }
        return Ok(());
    };
    if !is_pem {
        set_path(settings, KEYS, &keys);
    } else if given(settings, KEYS).is_none() {
        let key = keys.with_extension("key");
        for (setting, path) in
            [(broker::SSL_KEYSTORE_CERTIFICATE_CHAIN.name, &keys), (broker::SSL_KEYSTORE_KEY.name, &key)]
        {
            fill(settings, setting, &read_file("KAFKA_TLS_TYPE", path)?, Source::Default);
        }
    }
    // The image's default, unlike Kafka's.
    fill(settings, CLIENT_AUTH, "required", Source::Default);
    Ok(())
}
