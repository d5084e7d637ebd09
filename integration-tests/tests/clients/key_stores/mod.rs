//! The transport reads the keys and stores that `openssl` and `keytool` write.

mod recipes;
#[path = "../../../../crates/transport/tests/it/support.rs"]
#[allow(dead_code, reason = "shared with the tests of the transport, which need more of it")]
mod support;
#[path = "../../../../crates/transport/tests/it/tls_ends.rs"]
mod tls_ends;

use std::process::Command;

use ottla_transport::tls::{ClientTls, Secret, ServerTls, Store, StoreFormat, TlsOptions};
use tls_ends::{ask, connect, echo, pem, trusting};

use crate::certificates::Authority;

/// Runs a command line in `directory`.
fn run(directory: &std::path::Path, line: &str) {
    let done = Command::new("sh").args(["-c", line]).current_dir(directory).output().unwrap();
    assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
}

#[test]
fn stores_of_other_tools_are_read() {
    let authority = Authority::new("ours");
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let issued = authority.host(&["localhost"]);
    std::fs::write(at("key.pem"), &issued.key).unwrap();
    std::fs::write(at("chain.pem"), &issued.certificate).unwrap();
    std::fs::write(at("ca.pem"), &authority.pem).unwrap();
    for line in [
        "openssl pkcs12 -export -inkey key.pem -in chain.pem -certfile ca.pem -passout pass:hush -out new.p12",
        "openssl pkcs8 -topk8 -in key.pem -passout pass:hush -out locked.key",
        "openssl pkcs12 -export -nokeys -in ca.pem -passout pass:hush -out trust.p12",
        "cat chain.pem locked.key > locked.pem",
        "openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -in key.pem -passout pass:hush -out 3des.key",
        "openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -iter 1000001 -in key.pem -passout pass:hush -out slow.key",
        "openssl pkcs8 -topk8 -v1 PBE-SHA1-2DES -in key.pem -passout pass:hush -out old.key",
        "printf '\\376\\355\\376\\355\\0\\0\\0\\2' > old.jks",
        "printf '\\316\\316\\316\\316' > old.jceks",
    ] {
        run(directory.path(), line);
    }
    let trusting = |password: &str| {
        let get = |key: &str| match key {
            "ssl.truststore.location" => Some(at("trust.p12").display().to_string()),
            "ssl.truststore.password" => Some(password.to_owned()),
            "ssl.client.auth" => Some("required".to_owned()),
            _ => None,
        };
        TlsOptions::from_keys(&get).unwrap()
    };
    let opened = |options| ServerTls::new(options, None).map(drop).map_err(|error| error.to_string());
    let server = |files: &[&str], password: Option<&str>| {
        let password = password.map(|word| Secret(word.to_owned()));
        let paths = files.iter().map(|name| at(name)).collect();
        let keys = Some(Store::Files { paths, format: StoreFormat::Any, password, key_password: None });
        opened(TlsOptions { keys, ..trusting("hush") })
    };
    let keys = pem(issued.store());
    let error = opened(TlsOptions { keys, ..trusting("hash") }).unwrap_err();
    assert!(error.contains("its password is wrong"), "{error}");
    for files in [
        &["new.p12"][..],
        &["locked.pem"],
        &["locked.key", "chain.pem"],
        &["3des.key", "chain.pem"],
        &["key.pem", "chain.pem"],
    ] {
        server(files, Some("hush")).unwrap();
    }
    for (files, password, reason) in [
        (&["new.p12"][..], Some("hash"), "its password is wrong"),
        (&["new.p12"], None, "it is encrypted, but no password is set"),
        (&["locked.pem"], Some("hash"), "its key's password is wrong"),
        (&["locked.pem"], None, "its key is encrypted; set ssl.key.password"),
        (&["3des.key"], Some("hash"), "its key's password is wrong"),
        (&["slow.key"], Some("hush"), "too much time"),
        (&["old.key"], Some("hush"), "convert it: openssl pkcs8"),
        (&["key.pem"], None, "there is no certificate in it"),
        (&["ca.pem"], None, "there is no private key in it"),
        (&["key.pem", "ca.pem"], None, "the certificate does not belong to the private key"),
        (&["old.jks"], Some("hush"), "it begins as JKS, but is damaged"),
        (&["old.jceks"], Some("hush"), "convert it: keytool -importkeystore"),
        (&["missing"], None, "No such file"),
    ] {
        let error = server(files, password).unwrap_err();
        assert!(error.contains(reason), "{files:?}: {error}");
    }
}

#[tokio::test]
async fn a_server_takes_its_locked_key_from_the_configuration_itself() {
    let authority = Authority::new("ours");
    let issued = authority.host(&["localhost"]);
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("key.pem"), &issued.key).unwrap();
    run(directory.path(), "openssl pkcs8 -topk8 -in key.pem -passout pass:hush -out locked.key");
    let locked = std::fs::read_to_string(directory.path().join("locked.key")).unwrap();
    let options = |password: Option<&str>| {
        let get = |key: &str| match key {
            "ssl.keystore.type" => Some("PEM".to_owned()),
            "ssl.keystore.key" => Some(locked.clone()),
            "ssl.keystore.certificate.chain" => Some(issued.certificate.clone()),
            "ssl.key.password" => password.map(str::to_owned),
            _ => None,
        };
        TlsOptions::from_keys(&get).unwrap()
    };
    let error = ServerTls::new(options(None), None).unwrap_err().to_string();
    assert!(error.contains("its key is encrypted; set ssl.key.password"), "{error}");
    let (server, _) = echo(options(Some("hush")), "DEFAULT");
    let client = connect(&server, "localhost", &ClientTls::new(trusting(&authority))).await.unwrap();
    assert_eq!(&ask(&client, b"well").await.unwrap()[..], b"well");
}
