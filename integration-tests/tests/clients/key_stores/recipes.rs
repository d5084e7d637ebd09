//! Stores and certificates as `keytool` and `openssl` make them, between the transport's client and server.

use std::fs;
use std::sync::Arc;

use ottla_test_support::InTime as _;
use ottla_transport::tls::{ClientTls, ServerTls, TlsOptions};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;
use x509_cert::der::Decode as _;

use super::run;
use super::tls_ends::{ask, connect, echo};
use crate::certificates::Authority;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
const KEYTOOL: &str = "keytool -J-XX:TieredStopAtLevel=1 -noprompt";
const FOR_HOST: &str = "subjectAltName=DNS:localhost";
const ANY_HOST: &str = "endpoint.identification.algorithm=";

struct Files(TempDir);

impl Files {
    /// With the authority `ca`, and its ordinary certificate `good`.
    fn new() -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        files.self_signed("ca", "");
        files.signed("good", "ca", &format!("-extfile {}", files.extensions(FOR_HOST)));
        files
    }

    fn run(&self, line: &str) {
        run(self.0.path(), line);
    }

    fn extensions(&self, text: &str) -> &'static str {
        fs::write(self.0.path().join("extensions"), text).unwrap();
        "extensions"
    }

    /// Makes `NAME.crt`, `NAME.key`, and `NAME` with both. It has CA:TRUE, unless the options say otherwise.
    fn self_signed(&self, name: &str, options: &str) {
        self.run(&format!(
            "openssl req -x509 {NEW_KEY} -keyout {name}.key -out {name}.crt -subj /CN={name} {options} && cat {name}.key {name}.crt > {name}"
        ));
    }

    /// Likewise, with the issuer's certificate at the end of `NAME`. It is of version 1, unless the options add extensions.
    fn signed(&self, name: &str, issuer: &str, options: &str) {
        let request = format!("openssl req -config /dev/null {NEW_KEY} -keyout {name}.key -subj /CN={name}");
        let signing = format!("-CA {issuer}.crt -CAkey {issuer}.key -out {name}.crt {options}");
        // Since OpenSSL 3.2 version 1 has to be asked for, in a command that has no extensions from a file and no negative days.
        let dated = signing.replace("-days -1", "-not_before 20010101000000Z -not_after 20020101000000Z");
        self.run(&format!("{request} -x509v1 {dated} || {request} | openssl x509 -req {signing}"));
        self.run(&format!("cat {name}.key {name}.crt {issuer}.crt > {name}"));
        let certificate = x509_cert::Certificate::from_der(&self.certificate(name)).unwrap();
        let is_version_1 = certificate.tbs_certificate().version() == x509_cert::Version::V1;
        assert_eq!(is_version_1, !options.contains("-extfile"));
    }

    fn certificate(&self, name: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.0.path().join(format!("{name}.crt"))).unwrap()
    }

    /// From settings without `ssl.`, separated by blanks. `keys` and `trust` are the stores' files.
    fn options(&self, settings: &str) -> TlsOptions {
        let get = |key: &str| {
            let mut pairs = settings.split_whitespace().filter_map(|pair| pair.split_once('='));
            pairs.find_map(|(name, value)| match (name, key) {
                ("keys", "ssl.keystore.location") | ("trust", "ssl.truststore.location") => {
                    Some(self.0.path().join(value).display().to_string())
                }
                _ => (key.strip_prefix("ssl.") == Some(name)).then(|| value.to_owned()),
            })
        };
        TlsOptions::from_keys(&get).unwrap()
    }

    /// Checks in both versions of TLS that the server takes the client for this `User:`, or that an error has this text.
    async fn check(&self, server: &str, client: &str, expected: &str) {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let options = self.options(&format!("{server} client.auth=required enabled.protocols={version}"));
            let (listener, asked) = echo(options, "DEFAULT");
            let answered = match connect(&listener, "localhost", &ClientTls::new(self.options(client))).await
            {
                Ok(client) => ask(&client, b"who am I").await,
                Err(error) => Err(error),
            };
            let outcome =
                answered.map_or_else(|error| error.to_string(), |_| asked.lock().unwrap().clone().unwrap());
            assert!(outcome.contains(expected), "{server}; {client}; {version}: {outcome}");
        }
    }

    /// Checks that an end that trusts `trust` refuses `keys` from a server for this reason, and from a client.
    async fn check_refused(&self, keys: &str, trust: &str, reason: &str) {
        self.check(
            &format!("keys={keys} trust=ca.crt"),
            &format!("keys=good trust={trust} {ANY_HOST}"),
            reason,
        )
        .await;
        self.check(&format!("keys=good trust={trust}"), &format!("keys={keys} trust=ca.crt"), ": it ").await;
    }

    fn error(&self, settings: &str) -> String {
        ServerTls::new(self.options(settings), None).unwrap_err().to_string()
    }
}

#[tokio::test]
async fn jks_is_read_as_java_reads_it() {
    let files = Files::new();
    let store = "-keystore all.jks -storetype JKS -storepass of-störe -keypass of-key";
    let keytool = format!("LC_ALL=C.UTF-8 {KEYTOOL}");
    files.run(&format!(
        "{keytool} -genkeypair -keyalg RSA -keysize 2048 -dname CN=erin -ext SAN=DNS:localhost {store}"
    ));
    files.run(&format!("{keytool} -importcert -alias ca -file ca.crt {store}"));
    let keys = "keys=all.jks keystore.password=of-störe key.password=of-key";
    for more in ["", "truststore.password=of-störe", "keystore.type=PKCS12 truststore.type=PEM"] {
        let both = format!("{keys} trust=all.jks {more}");
        files.check(&both, &both, "User:CN=erin").await;
    }
    files.check("keys=good trust=all.jks", "keys=good trust=all.jks", "User:CN=good").await;
    for (settings, reason) in [
        ("keys=all.jks keystore.password=of-store key.password=of-key", "its password is wrong"),
        ("keys=all.jks keystore.password=of-störe key.password=other", "its key's password is wrong"),
        ("keys=all.jks keystore.password=of-störe", "set ssl.key.password"),
        ("keys=all.jks", "no password is set"),
        ("keys=good client.auth=required trust=all.jks truststore.password=of-key", "its password is wrong"),
    ] {
        assert!(files.error(settings).contains(reason), "{settings}: {}", files.error(settings));
    }
    let whole = fs::read(files.0.path().join("all.jks")).unwrap();
    for length in (4..whole.len()).step_by(13) {
        fs::write(files.0.path().join("cut.jks"), &whole[..length]).unwrap();
        assert!(files.error("keys=cut.jks").contains("damaged or not complete"), "{length}");
    }
}

#[tokio::test]
async fn of_a_key_in_a_trust_store_its_own_certificate_is_trusted() {
    let files = Files::new();
    files.signed("sibling", "ca", &format!("-extfile {}", files.extensions(FOR_HOST)));
    files.run("openssl pkcs12 -export -inkey good.key -in good.crt -passout pass:secret -out one.p12");
    files.run("openssl pkcs12 -export -in good -passout pass:secret -out chain.p12");
    files.run(&format!(
        "{KEYTOOL} -importkeystore -srckeystore chain.p12 -srcstorepass secret -destkeystore one.jks -deststoretype JKS -deststorepass secret"
    ));
    files.self_signed("other", "");
    files.run(&format!(
        "cp chain.p12 javas.p12 && {KEYTOOL} -importcert -alias other -file other.crt -keystore javas.p12 -storepass secret"
    ));
    for (store, keys) in [("javas.p12", "other"), ("chain.p12", "sibling")] {
        let server = format!("keys=good trust={store} truststore.password=secret");
        files.check(&server, &format!("keys={keys} trust=ca.crt"), &format!("User:CN={keys}")).await;
    }
    for store in ["one.p12", "javas.p12", "one.jks"] {
        let both = format!("keys={store} trust={store} keystore.password=secret truststore.password=secret");
        files.check(&both, &both, "User:CN=good").await;
        files.check(&both, "keys=sibling trust=ca.crt", "it does not trust the authority").await;
    }
}

#[tokio::test]
async fn version_1_needs_a_trusted_authoritys_own_signature() {
    let files = Files::new();
    files.signed("localhost", "ca", "");
    let old = format!("keys=localhost trust=ca.crt {ANY_HOST}");
    files.check(&old, &old, "User:CN=localhost").await;
    files.check(&old, "keys=good trust=ca.crt", "-extfile <(echo subjectAltName=DNS:localhost)").await;
    files.run("cat good.key localhost.crt > mixed");
    assert!(files.error("keys=mixed").contains("does not belong to the private key"));

    files.signed("late", "ca", "-days -1");
    files.check_refused("late", "ca.crt", "has expired").await;
    files.signed("weak", "ca", "-sha1");
    files.check_refused("weak", "ca.crt", "such as SHA-1").await;
    files.self_signed("twin", "-subj /CN=ca");
    files.signed("forged", "twin", "");
    files.check_refused("forged", "ca.crt", "BadSignature").await;
    files.signed("child", "localhost", "");
    files.check_refused("child", "ca.crt", "must itself be in the trust store").await;
    files.signed("new-child", "localhost", &format!("-extfile {}", files.extensions(FOR_HOST)));
    files.check_refused("new-child", "ca.crt", "its certificate is").await;
    files.self_signed("narrow", "-addext 'nameConstraints=permitted;DNS:example.com'");
    files.signed("outside", "narrow", "");
    files.check_refused("outside", "narrow.crt", "name constraints").await;
}

#[tokio::test]
async fn version_1_is_of_no_use_without_its_key() {
    let files = Files::new();
    files.signed("frank", "ca", "");
    let (server, _) = echo(files.options("keys=good trust=ca.crt client.auth=required"), "DEFAULT");
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let key = PrivateKeyDer::from_pem_file(files.0.path().join("good.key")).unwrap();
        let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).unwrap();
        let shown = SingleCertAndKey::from(CertifiedKey::new(vec![files.certificate("frank")], key));
        let mut roots = rustls::RootCertStore::empty();
        roots.add(files.certificate("ca")).unwrap();
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ));
        let config = config.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
        let connector =
            tokio_rustls::TlsConnector::from(Arc::new(config.with_client_cert_resolver(Arc::new(shown))));
        let stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
        let read =
            async { connector.connect("localhost".try_into().unwrap(), stream).await?.read_u8().await };
        let error = tokio::time::timeout(std::time::Duration::from_secs(20), read)
            .await
            .in_time("an answer")
            .unwrap_err();
        assert!(error.to_string().contains("DecryptError"), "{version:?}: {error}");
    }
}

#[tokio::test]
async fn a_certificate_that_is_itself_trusted_is_accepted_for_its_hosts_and_its_time() {
    let files = Files::new();
    files.self_signed("gina", &format!("-addext {FOR_HOST}"));
    files.check("keys=gina trust=gina.crt", "keys=gina trust=gina.crt", "User:CN=gina").await;
    files.self_signed("far", "-addext subjectAltName=DNS:far");
    files.check("keys=far trust=ca.crt", "keys=good trust=far.crt", "is for far, not for localhost").await;
    files.self_signed("twin", &format!("-subj /CN=gina -addext {FOR_HOST}"));
    files.check_refused("twin", "gina.crt", "is not itself in the trust store").await;
    fs::write(files.0.path().join("late"), Authority::new("ours").expired(&["localhost"]).store()).unwrap();
    files.check_refused("late", "late", "has expired").await;
}

#[tokio::test]
async fn a_trusted_certificate_that_is_no_authority_signs_for_nobody_else() {
    let files = Files::new();
    files.self_signed("hal", "-addext basicConstraints=CA:FALSE");
    files.run("openssl req -x509 -key hal.key -subj /CN=hal -days 90 | cat hal.key - > renewed");
    for keys in ["hal", "renewed"] {
        files.check("keys=good trust=hal.crt", &format!("keys={keys} trust=ca.crt"), "User:CN=hal").await;
    }
    for options in ["", &format!("-extfile {}", files.extensions(FOR_HOST))] {
        files.signed("admin", "hal", options);
        files.check_refused("admin", "hal.crt", "not signed by a trusted authority").await;
    }
}

#[tokio::test]
async fn only_ca_true_makes_an_authority_however_long_its_serial_number() {
    let files = Files::new();
    let serial = format!("-config /dev/null -set_serial 0x{}", "5a".repeat(23));
    for (extension, expected) in [
        ("basicConstraints=CA:TRUE", "User:CN=ivy"),
        ("basicConstraints=CA:FALSE", ": it "),
        ("keyUsage=keyCertSign", ": it "),
    ] {
        files.self_signed("long", &format!("{serial} -addext {extension}"));
        files.signed("ivy", "long", &format!("-extfile {}", files.extensions(FOR_HOST)));
        files.check("keys=good trust=long.crt", "keys=ivy trust=ca.crt", expected).await;
    }
    files.check("keys=good trust=long.crt", "keys=long trust=ca.crt", "User:CN=long").await;
}

#[test]
fn what_cannot_serve_is_named_at_once() {
    let files = Files::new();
    files.run("openssl req -x509 -newkey rsa:1024 -nodes -keyout - -subj /CN=short > short");
    assert!(files.error("keys=short").contains("make another: keytool -genkeypair -keyalg RSA"));
    let suites = "cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    assert!(files.error(&format!("keys=good {suites}")).contains("the key, which is ECDSA"));
}

#[tokio::test]
async fn pem_is_read_however_it_was_saved() {
    let (files, authority) = (Files(tempfile::tempdir().unwrap()), Authority::new("ours"));
    let store = authority.host(&["localhost"]).store() + &authority.pem;
    let windows = format!("{}\r\n \r\n", store.replace('\n', "\r\n"));
    let marked = format!("\u{feff}{windows}");
    let wide =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let (little, big) = (wide(&marked, u16::to_le_bytes), wide(&marked, u16::to_be_bytes));
    for saved in [marked.as_bytes(), &little, &big, format!("{store}\0").as_bytes()] {
        fs::write(files.0.path().join("saved"), saved).unwrap();
        files.check("keys=saved trust=saved", "keys=saved trust=saved", "User:CN=broker").await;
    }
    fs::write(files.0.path().join("mixed"), [store.as_bytes(), &little].concat()).unwrap();
    assert!(files.error("keys=mixed").contains("save the file as UTF-8"));
    fs::write(files.0.path().join("unmarked"), wide(&windows, u16::to_le_bytes)).unwrap();
    assert!(files.error("keys=unmarked").contains("line 1 has zero bytes"));
    // A value of a properties file that is continued over lines has no line ends left.
    for text in [marked, store.replace('\n', " "), store.replace('\n', "")] {
        let texts = ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates"];
        let options = TlsOptions::from_keys(&|key| texts.contains(&key).then(|| text.clone())).unwrap();
        let (server, _) = echo(options.clone(), "DEFAULT");
        connect(&server, "localhost", &ClientTls::new(options)).await.unwrap();
    }
}
