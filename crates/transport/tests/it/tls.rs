//! TLS between this crate's two ends: what is let through, who is refused and what both are told.

use crate::certificates::{Authority, Issued};
use crate::support::{serve_by, serve_with, until};
use crate::tls_ends::{ask, connect, echo, pem, trusting};
use bytes::Bytes;
use ottla_test_support::TimedOut;
use ottla_transport::client::ClientError;
use ottla_transport::limits::TLS_UNREAD_BYTES_MAX;
use ottla_transport::server::{Body, ConnectionInfo, Reply, ReplyFrame, ServerOptions, Service, Splice};
use ottla_transport::tls::{
    ClientAuth, ClientTls, PrincipalRules, Secret, ServerTls, Store, TlsError, TlsOptions, TlsVersion,
};
use pkcs8::EncryptedPrivateKeyInfoOwned;
use pkcs8::der::Encode as _;
use pkcs8::der::asn1::OctetString;
use pkcs8::pkcs5::pbes2::{EncryptionScheme, Kdf, Parameters, Salt, ScryptParams};
use rustls::HandshakeKind;
use std::io;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

fn serving(issued: &Issued) -> TlsOptions {
    TlsOptions { keys: pem(issued.store()), ..TlsOptions::default() }
}

#[tokio::test]
async fn a_muted_connection_ends_with_its_client() {
    let authority = Authority::new("authority");
    let tls = ServerTls::new(serving(&authority.host(&["localhost"])), None).unwrap();
    let server = serve_with(ServerOptions::default(), Some(tls), |connection, frame| {
        connection.mute(Duration::from_secs(3600));
        Reply::bytes(frame.slice(4..))
    });
    let client = connect(&server, "localhost", &ClientTls::new(trusting(&authority))).await.unwrap();
    ask(&client, b"").await.unwrap();
    drop(client);
    until("the end is noticed", || server.stats.connections_now() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_of_all_sizes_pass_in_both_versions() {
    let authority = Authority::new("ours");
    for versions in [vec![TlsVersion::V1_2], vec![TlsVersion::V1_3]] {
        let options = TlsOptions {
            versions: versions.clone(),
            ..serving(&authority.host(&["localhost", "127.0.0.1"]))
        };
        let (server, _) = echo(options, "DEFAULT");
        let tls = ClientTls::new(trusting(&authority));
        for host in ["localhost", "127.0.0.1"] {
            let client = connect(&server, host, &tls).await.unwrap();
            let large: Vec<u8> = (0..9_000_000_u32).map(|i| (i % 251) as u8).collect();
            for body in [&b"x"[..], &large[..20_000], &large, b"again"] {
                assert!(ask(&client, body).await.unwrap() == body, "{} bytes, {versions:?}", body.len());
            }
        }
        let other = vec![if versions[0] == TlsVersion::V1_2 { TlsVersion::V1_3 } else { TlsVersion::V1_2 }];
        let tls = ClientTls::new(TlsOptions { versions: other, ..trusting(&authority) });
        let refused = connect(&server, "localhost", &tls).await.unwrap_err().to_string();
        assert!(refused.ends_with("it supports other versions of TLS"), "{refused}");
    }
}

#[tokio::test]
async fn only_the_cipher_suites_that_are_set_are_spoken() {
    let authority = Authority::new("ours");
    let speaking = |suite: &str| {
        let get = |key: &str| (key == "ssl.cipher.suites").then(|| suite.to_owned());
        TlsOptions::from_keys(&get).unwrap().cipher_suites
    };
    let (one, other) = (speaking("TLS_AES_128_GCM_SHA256"), speaking("TLS_AES_256_GCM_SHA384"));
    let options = TlsOptions { cipher_suites: one.clone(), ..serving(&authority.host(&["localhost"])) };
    let (server, _) = echo(options, "DEFAULT");
    for (cipher_suites, is_understood) in [(one, true), (other, false)] {
        let tls = ClientTls::new(TlsOptions { cipher_suites, ..trusting(&authority) });
        assert_eq!(connect(&server, "localhost", &tls).await.is_ok(), is_understood);
    }
}

#[tokio::test]
async fn a_client_believes_only_whom_it_should() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let strict = ClientTls::new(trusting(&ours));
    let lax = ClientTls::new(TlsOptions { checks_host: false, ..trusting(&ours) });
    let refusals = [
        (ours.host(&["elsewhere"]), "its certificate is for elsewhere, not for localhost", true),
        (ours.expired(&["localhost"]), "its certificate has expired", false),
        (theirs.host(&["localhost"]), "its certificate is not signed by a trusted authority", false),
    ];
    for (issued, reason, lax_believes) in refusals {
        let (server, _) = echo(serving(&issued), "DEFAULT");
        let refused = connect(&server, "localhost", &strict).await.unwrap_err();
        assert!(matches!(&refused, ClientError::Tls { reason: told, .. } if told == reason), "{refused}");
        let believed = connect(&server, "localhost", &lax).await;
        assert_eq!(believed.is_ok(), lax_believes, "{reason}: {:?}", believed.err());
        until("all are gone", || server.stats.connections_now() == 0 || lax_believes).await;
    }
}

#[tokio::test]
async fn a_client_is_who_its_certificate_says_and_the_rules_make_of_it() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let host = ours.host(&["localhost"]);
    let wanting = |client_auth| TlsOptions { client_auth, trust: pem(ours.pem.clone()), ..serving(&host) };
    let with = |issued: Issued| ClientTls::new(TlsOptions { keys: pem(issued.store()), ..trusting(&ours) });
    let (alice, stranger) = (with(ours.client("alice")), with(theirs.client("alice")));
    let late = with(ours.expired(&["alice"]));
    let nobody = ClientTls::new(trusting(&ours));
    for (auth, rules, client, expected) in [
        (ClientAuth::Required, "DEFAULT", &alice, Ok(Some("User:CN=alice,O=Ottla\\, friends,C=CZ"))),
        (ClientAuth::Required, "RULE:^CN=(.*?),.*$/$1/U", &alice, Ok(Some("User:ALICE"))),
        (ClientAuth::Requested, "DEFAULT", &nobody, Ok(None)),
        (ClientAuth::None, "DEFAULT", &alice, Ok(None)),
        (ClientAuth::Required, "DEFAULT", &nobody, Err("it requires a certificate, but this side has none")),
        (
            ClientAuth::Requested,
            "DEFAULT",
            &stranger,
            Err("it does not trust the authority that signed this side's certificate"),
        ),
        (ClientAuth::Requested, "DEFAULT", &late, Err("it rejected this side's certificate as expired")),
        (ClientAuth::Required, "RULE:^OU=x$/x/", &alice, Err("by the peer")),
    ] {
        let (server, asked) = echo(wanting(auth), rules);
        // In TLS 1.3 a client has done its part before the server has judged it.
        let answered = match connect(&server, "localhost", client).await {
            Ok(client) => ask(&client, b"who am I").await,
            Err(error) => Err(error),
        };
        match expected {
            Ok(principal) => {
                answered.unwrap();
                assert_eq!(asked.lock().unwrap().as_deref(), principal, "{auth:?} {rules}");
            }
            Err(reason) => {
                let refused = answered.unwrap_err().to_string();
                assert!(refused.ends_with(reason), "{auth:?} {rules}: {refused}");
            }
        }
    }
}

#[tokio::test]
async fn who_is_vouched_for_by_a_stored_authority_is_a_stored_user() {
    let ours = Authority::new("ours");
    let alice = TlsOptions { keys: pem(ours.client("alice").store()), ..trusting(&ours) };
    for is_trust_stored in [false, true] {
        let host = serving(&ours.host(&["localhost"]));
        let (client_auth, trust) = (ClientAuth::Required, pem(ours.pem.clone()));
        let wanting = TlsOptions { client_auth, trust, is_trust_stored, ..host };
        let tls = ServerTls::new(wanting, Some(PrincipalRules::default())).unwrap();
        let server = serve_with(ServerOptions::default(), Some(tls), |connection, frame| {
            Reply::bytes([&frame[4..8], &[u8::from(connection.is_stored_user())]].concat())
        });
        let client = connect(&server, "localhost", &ClientTls::new(alice.clone())).await.unwrap();
        assert_eq!(&ask(&client, b"").await.unwrap()[..], [u8::from(is_trust_stored)]);
    }
}

/// More than sockets hold.
struct Much;

impl Body for Much {
    fn len_bytes(&self) -> u64 {
        1 << 30
    }

    fn read_at_nowait(&self, buffer: &mut [u8], _: u64) -> io::Result<usize> {
        Ok(buffer.len())
    }

    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_at_nowait(buffer, at)
    }
}

#[tokio::test]
async fn what_tls_keeps_for_a_client_that_reads_nothing_is_counted() {
    let authority = Authority::new("ours");
    let tls = ServerTls::new(serving(&authority.host(&["localhost"])), None).unwrap();
    let server = serve_with(ServerOptions::default(), Some(tls), |_connection, _frame| {
        Reply::Ready(ReplyFrame::spliced(Bytes::new(), vec![Splice { position: 0, body: Arc::new(Much) }]))
    });
    let stream = TcpStream::connect(server.address).await.unwrap();
    let tls = ClientTls::new(trusting(&authority)).unwrap();
    let mut silent = tls.connect("localhost", stream).await.unwrap();
    silent.write_all(b"\0\0\0\x01x").await.unwrap();
    until("its chunk is given back, and that is left", || {
        (TLS_UNREAD_BYTES_MAX as u64..80_000).contains(&server.stats.request_bytes_now())
    })
    .await;
}

/// Otherwise a client would be who its certificate said long after that has expired.
#[tokio::test]
async fn where_certificates_are_asked_for_each_connection_shows_them() {
    let ours = Authority::new("ours");
    let alice = TlsOptions { keys: pem(ours.client("alice").store()), ..trusting(&ours) };
    for (client_auth, is_resumed) in [(ClientAuth::None, true), (ClientAuth::Requested, false)] {
        for version in [TlsVersion::V1_2, TlsVersion::V1_3] {
            let host = serving(&ours.host(&["localhost"]));
            let wanting =
                TlsOptions { client_auth, trust: pem(ours.pem.clone()), versions: vec![version], ..host };
            let (server, _) = echo(wanting, "DEFAULT");
            let tls = ClientTls::new(alice.clone()).unwrap();
            let mut resumed = Vec::new();
            for _ in 0..2 {
                let stream = TcpStream::connect(server.address).await.unwrap();
                let mut stream = tls.connect("localhost", stream).await.unwrap();
                // What a later session begins with comes before the first answer.
                stream.write_all(&[&14_u32.to_be_bytes()[..], &[0; 14]].concat()).await.unwrap();
                stream.read_exact(&mut [0; 8]).await.unwrap();
                resumed.push(stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed));
            }
            assert_eq!(resumed, [false, is_resumed], "{client_auth:?} {version:?}");
        }
    }
}

/// Takes no large request from whom it does not know by a certificate.
struct Wary;

impl Service for Wary {
    fn opened(&self, connection: &Arc<ConnectionInfo>) {
        connection.limit_frames(Some(100));
        connection.limit_login(Some(Duration::from_secs(60)));
    }

    fn identified(&self, connection: &Arc<ConnectionInfo>) -> Result<(), String> {
        assert!(connection.principal().is_some());
        connection.limit_frames(None);
        connection.limit_login(None);
        Ok(())
    }

    fn call(&self, _connection: &Arc<ConnectionInfo>, frame: Bytes) -> Reply {
        Reply::bytes(frame.slice(4..8))
    }
}

#[tokio::test]
async fn a_service_hears_of_a_certificate_before_the_first_request() {
    let ours = Authority::new("ours");
    let wanting = TlsOptions {
        client_auth: ClientAuth::Requested,
        trust: pem(ours.pem.clone()),
        ..serving(&ours.host(&["localhost"]))
    };
    let tls = ServerTls::new(wanting, Some(PrincipalRules::parse("DEFAULT").unwrap())).unwrap();
    let server = serve_by(ServerOptions::default(), Some(tls), Arc::new(Wary), Arc::default());
    let alice = TlsOptions { keys: pem(ours.client("alice").store()), ..trusting(&ours) };
    for (client, is_known) in [(alice, true), (trusting(&ours), false)] {
        let client = connect(&server, "localhost", &ClientTls::new(client)).await.unwrap();
        // It comes at once behind the handshake.
        assert_eq!(ask(&client, &[0; 100_000]).await.is_ok(), is_known);
    }
}

#[tokio::test]
async fn a_certificate_without_a_subject_makes_nobody_the_server() {
    let authority = Authority::new("ours");
    let wanting = |issued: &Issued| TlsOptions {
        client_auth: ClientAuth::Required,
        trust: pem(authority.pem.clone()),
        ..serving(issued)
    };
    let own = |issued: Issued| {
        let rules = PrincipalRules::parse("DEFAULT").unwrap();
        ServerTls::new(wanting(&issued), Some(rules)).unwrap().own_principal()
    };
    assert_eq!(own(authority.host(&["localhost"])).as_deref(), Some("User:CN=broker"));
    assert_eq!(own(authority.nameless(&["localhost"])), None);
    let (server, asked) = echo(wanting(&authority.nameless(&["localhost"])), "DEFAULT");
    let keys = pem(authority.nameless(&["client"]).store());
    let tls = ClientTls::new(TlsOptions { keys, ..trusting(&authority) });
    ask(&connect(&server, "localhost", &tls).await.unwrap(), b"who am I").await.unwrap();
    assert_eq!(asked.lock().unwrap().as_deref(), Some("User:"), "as in Kafka");
}

#[test]
fn an_unusable_store_is_not_repeated() {
    let issued = Authority::new("ours").host(&["localhost"]);
    let (begin, key) = issued.key.split_once('\n').unwrap();
    let secret = &key[..20];
    for (broken, reason) in [
        (format!("{begin}\n{}\n\n{}", &key[..64], &key[64..]), "there is an empty line inside a PEM block"),
        (format!("{}\n{key}", begin.trim_end_matches('-')), "BEGIN and END lines do not match"),
        (issued.key.replacen(secret, &format!("{secret}!"), 1), "characters that are not Base64"),
    ] {
        let keys = pem(format!("{broken}{}", issued.certificate));
        let error =
            ServerTls::new(TlsOptions { keys, ..TlsOptions::default() }, None).unwrap_err().to_string();
        assert!(error.contains(reason) && !error.contains(secret), "{error}");
    }
}

#[tokio::test]
async fn who_does_not_speak_tls_is_sent_away() {
    let authority = Authority::new("ours");
    let (server, _) = echo(serving(&authority.host(&["localhost"])), "DEFAULT");
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"\0\0\0\x05hello", b"\x16\x03\x01\0\x05hello", b"\xff"] {
        let mut raw = server.connect().await;
        raw.send_bytes(bytes).await.unwrap();
        // An alert at most.
        let mut stream = raw.into_stream();
        let mut said = Vec::new();
        tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut said).await.ok();
        assert!(said.len() <= 7, "{said:?}");
    }
    until("all are gone", || server.stats.connections_now() == 0).await;
    assert_eq!(server.stats.requests_total(), 0);
    let client = connect(&server, "localhost", &ClientTls::new(trusting(&authority))).await.unwrap();
    assert_eq!(&ask(&client, b"well").await.unwrap()[..], b"well");
}

/// A connection that only ended would be tried again.
#[tokio::test]
async fn who_speaks_tls_where_there_is_none_is_told_so() {
    let server = serve_with(ServerOptions::default(), None, |_connection, frame| Reply::bytes(frame));
    let tls = ClientTls::new(trusting(&Authority::new("ours")));
    let refused = connect(&server, "localhost", &tls).await.unwrap_err();
    let expected = "it did not expect TLS: the listener may be unencrypted";
    assert!(matches!(&refused, ClientError::Tls { reason, .. } if reason == expected), "{refused}");
}

#[tokio::test]
async fn certificates_that_change_on_disk_are_used_for_new_connections() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keys.pem");
    std::fs::write(&path, old.host(&["localhost"]).store()).unwrap();
    let (server, _) = echo(TlsOptions { keys: Some(Store::file(&path)), ..TlsOptions::default() }, "DEFAULT");
    let (of_old, of_new) = (ClientTls::new(trusting(&old)), ClientTls::new(trusting(&new)));
    let kept = connect(&server, "localhost", &of_old).await.unwrap();
    assert!(connect(&server, "localhost", &of_new).await.is_err());
    std::fs::write(&path, new.host(&["localhost"]).store()).unwrap();
    let deadline = std::time::Instant::now() + Duration::from_secs(20);
    while connect(&server, "localhost", &of_new).await.is_err() {
        TimedOut::check(deadline, "the new certificate is not used");
    }
    assert!(connect(&server, "localhost", &of_old).await.is_err());
    assert_eq!(&ask(&kept, b"still here").await.unwrap()[..], b"still here");
}

#[tokio::test]
async fn authorities_that_change_on_disk_are_used_for_new_connections() {
    // Names of other lengths make files of other lengths: a change is seen however soon it comes.
    let (old, new) = (Authority::new("old"), Authority::new("another"));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ca.pem");
    std::fs::write(&path, &old.pem).unwrap();
    let (client_auth, trust) = (ClientAuth::Required, Some(Store::file(&path)));
    let options = TlsOptions { client_auth, trust, ..serving(&old.host(&["localhost"])) };
    let (server, _) = echo(options, "DEFAULT");
    let with = |issued: Issued| ClientTls::new(TlsOptions { keys: pem(issued.store()), ..trusting(&old) });
    let (of_old, of_new) = (with(old.client("alice")), with(new.client("alice")));
    // In TLS 1.3 a client has done its part before the server has judged it.
    let is_let_in = async |tls: &Result<Arc<ClientTls>, TlsError>| {
        let Ok(client) = connect(&server, "localhost", tls).await else { return false };
        ask(&client, b"well").await.is_ok()
    };
    assert!(is_let_in(&of_old).await && !is_let_in(&of_new).await);
    std::fs::write(&path, &new.pem).unwrap();
    let deadline = std::time::Instant::now() + Duration::from_secs(20);
    while !is_let_in(&of_new).await {
        TimedOut::check(deadline, "the new authority is not trusted");
    }
    assert!(!is_let_in(&of_old).await);
}

/// A key that whoever opens it needs a pebibyte for.
fn dear_key() -> String {
    let salt = Salt::new(b"salt").unwrap();
    let (cost_parameter, block_size, parallelization) = (1 << 40, 8, 1);
    let kdf =
        Kdf::Scrypt(ScryptParams { salt, cost_parameter, block_size, parallelization, key_length: None });
    let scheme = Parameters { kdf, encryption: EncryptionScheme::Aes256Cbc { iv: [0; 16] } };
    let encrypted_data = OctetString::new([0_u8; 32]).unwrap();
    let key = EncryptedPrivateKeyInfoOwned { encryption_algorithm: scheme.into(), encrypted_data };
    pem::encode(&pem::Pem::new("ENCRYPTED PRIVATE KEY", key.to_der().unwrap()))
}

#[test]
fn a_store_takes_neither_all_memory_nor_a_thread() {
    let issued = Authority::new("ours").host(&["localhost"]);
    let opened = |keys| {
        let made = ServerTls::new(TlsOptions { keys: Some(keys), ..TlsOptions::default() }, None);
        made.map(drop).map_err(|error| error.to_string())
    };
    let password = || Some(Secret("hush".to_owned()));
    let written = |text: String| Store::Pem { place: "the test", text: Secret(text), password: password() };
    let error = opened(written(dear_key() + &issued.certificate)).unwrap_err();
    assert!(error.contains("takes too much time or memory to decrypt"), "{error}");
    opened(written(issued.store() + &dear_key())).expect("the first key counts");

    let error = opened(Store::file("/dev/zero")).unwrap_err();
    assert!(error.contains("/dev/zero: this has more than 1 MiB"), "{error}");
}

/// As a shell gives one for `<(...)`.
#[test]
fn a_store_may_come_by_a_pipe() {
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let options = TlsOptions { keys: Some(Store::file(&pipe)), ..TlsOptions::default() };
    let store = Authority::new("ours").host(&["localhost"]).store();
    std::thread::scope(|scope| {
        scope.spawn(|| std::fs::write(&pipe, store).unwrap());
        ServerTls::new(options, None).unwrap();
    });
}
