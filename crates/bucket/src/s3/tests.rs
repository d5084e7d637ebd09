use std::time::Duration;

use super::server::{KEYS, Server, environment};
use super::*;

impl Server {
    fn bucket(&self, more: &str) -> Bucket {
        Bucket::new("b", "p", Purpose::Backups, self.variables(more).into_iter()).unwrap()
    }
}

#[tokio::test]
async fn every_request_gets_through_faults_and_hangs() {
    let server = Server::start(None).await;
    let mut bucket = server.bucket("");
    Arc::get_mut(&mut bucket.retries).unwrap().silence_max = Duration::from_millis(500);
    bucket.write("d/first", Bytes::new()).await.unwrap();
    let fail = |fault| server.fail(fault);
    for (at, fault) in [
        "",
        "HTTP/1.1 200",
        "HTTP/1.1 503 X\r\n\r\n",
        "HTTP/1.1 502 X\r\n\r\n",
        "HTTP/1.1 400 X\r\n\r\n<Error><Code>RequestTimeout</Code></Error>",
    ]
    .into_iter()
    .enumerate()
    {
        fail(fault);
        bucket.write("d/object", Bytes::from(vec![at as u8; 9])).await.unwrap();
        fail(fault);
        assert_eq!(bucket.read("d/object", 9).await.unwrap(), vec![at as u8; 9]);
        fail(fault);
        assert!(!bucket.create("d/first").await.unwrap());
        fail(fault);
        assert_eq!(bucket.list("d").await.unwrap().objects.len(), 2);
    }
    for half in
        ["HTTP/1.1 200 X\r\ncontent-length: 9\r\n\r\n...", "HTTP/1.1 200 X\r\ncontent-length: 9\r\n\r\nend"]
    {
        fail(half);
        assert_eq!(bucket.read("d/object", 9).await.unwrap(), vec![4; 9]);
    }
    assert!(matches!(bucket.read("d/object", 8).await, Err(BucketError::TooLarge(9))));
    assert!(matches!(bucket.read("d/other", 8).await, Err(BucketError::NotFound)));
    fail("HTTP/1.1 501 X\r\n\r\n<Error><Code>NotImplemented</Code></Error>");
    assert!(matches!(bucket.create("d/other").await, Err(BucketError::Refused(_))));
}

#[tokio::test]
async fn uploads_have_checksums_unless_those_are_switched_off() {
    let server = Server::start(None).await;
    for (more, has_checksums) in [("", true), ("AWS_REQUEST_CHECKSUM_CALCULATION=WHEN_REQUIRED", false)] {
        let bucket = server.bucket(more);
        bucket.write("a", Bytes::from_static(b"abc")).await.unwrap();
        bucket.create("b").await.unwrap();
        let sums =
            ["ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=", "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="];
        for (head, sum) in server.heads().iter().zip(sums) {
            assert_eq!(head.contains(&format!("x-amz-checksum-sha256: {sum}")), has_checksums, "{head}");
        }
    }
}

#[tokio::test]
async fn a_proxy_is_used_except_for_the_hosts_in_no_proxy() {
    let (server, proxy) = (Server::start(None).await, Server::start(None).await);
    for (exceptions, is_direct) in
        [("", false), ("*", true), ("a.test,127.0.0.0/8", true), ("127.0.0.2", false)]
    {
        server.bucket(&format!("HTTP_PROXY={} NO_PROXY={exceptions}", proxy.url)).list("d").await.unwrap();
        assert_eq!(
            (server.heads().len(), proxy.heads().is_empty()),
            (usize::from(is_direct), is_direct),
            "{exceptions}"
        );
    }
}

/// With its self-signed certificate in PEM.
async fn encrypted_server(is_ca: rcgen::IsCa) -> (Server, String) {
    use tokio_rustls::rustls;

    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = is_ca;
    let certificate = params.self_signed(&key).unwrap();
    let config =
        rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.serialize_der().try_into().unwrap());
    (Server::start(Some(Arc::new(config.unwrap()).into())).await, certificate.pem())
}

#[tokio::test]
async fn the_certificate_of_a_proxy_is_trusted_besides_the_others() {
    let (server, pem) = encrypted_server(rcgen::IsCa::NoCa).await;
    let (other, other_pem) = encrypted_server(rcgen::IsCa::NoCa).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, other_pem).unwrap();
    let bundle = format!("AWS_CA_BUNDLE={}", file.path().display());
    let alone = "AWS_DISABLE_SYSTEM_CERTIFICATES=true";
    for (more, trusts_other) in [("", false), (alone, false), (&bundle, true)] {
        for (server, is_trusted) in [(&server, true), (&other, trusts_other)] {
            let mut variables = server.variables(&format!("AWS_MAX_ATTEMPTS=1 {more}"));
            variables.push(("AWS_PROXY_CA_CERTIFICATE".to_owned(), pem.clone()));
            let listed =
                Bucket::new("b", "p", Purpose::Backups, variables.into_iter()).unwrap().list("d").await;
            assert_eq!(listed.is_ok(), is_trusted, "{more}: {listed:?}");
        }
    }
    let error = server.bucket(alone).list("d").await.unwrap_err();
    assert!(error.to_string().contains("nobody to trust"), "{error}");
}

#[test]
fn a_try_has_the_time_that_the_user_gives_it() {
    let bucket =
        Bucket::new("b", "", Purpose::Backups, environment(&format!("{KEYS} AWS_TIMEOUT=20m"))).unwrap();
    assert_eq!(bucket.retries.silence_max.as_secs(), 1200);
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_if_it_is_in_the_bundle() {
    // As `openssl req -x509` makes them.
    let (server, pem) = encrypted_server(rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained)).await;
    let bundle = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&bundle, format!("\u{feff}{}", pem.replace('\n', "\r\n"))).unwrap();
    let trusting = format!("AWS_CA_BUNDLE={}", bundle.path().display());

    server.bucket(&trusting).list("d").await.unwrap();
    for (more, words) in
        [(String::new(), "its certificate"), (format!("{trusting}.missing"), "AWS_CA_BUNDLE: cannot read")]
    {
        let error = server.bucket(&more).list("d").await.unwrap_err();
        assert!(matches!(&error, BucketError::Failed(why) if why.contains(words)), "{error:?}");
    }
    Server::start(None).await.bucket(&format!("{trusting}.missing")).list("d").await.unwrap();
}

#[test]
fn wrong_variables_are_named_and_secrets_are_not_repeated() {
    for wrong in [
        "AWS_ENDPOINT_URL=http://id:hunter2@127.0.0.1:1",
        "AWS_SESSION_TOKEN=hunter2\nhunter2",
        "HTTPS_PROXY=http://id:hunter2@127.0.0.1:port",
        "AWS_REQUEST_CHECKSUM_CALCULATION=off",
        "AWS_MAX_ATTEMPTS=0",
        "AWS_TIMEOUT=30",
        "AWS_PROXY_CA_CERTIFICATE=proxy.pem",
    ] {
        let why =
            Bucket::new("b", "", Purpose::Backups, environment(&format!("{KEYS} {wrong}"))).err().unwrap();
        assert!(why.contains(wrong.split('=').next().unwrap()) && !why.contains("hunter2"), "{why}");
    }
    let bucket = Bucket::new("b", "a b/c//", Purpose::Backups, environment(KEYS)).unwrap();
    assert_eq!(bucket.path("d/1.json").as_ref(), "a b/c/d/1.json");
    let answer = "<Error><Code>InvalidToken</Code><Message>Bad.</Message><Token-0>hunter2</Token-0></Error>";
    let error = BucketError::from(object_store::Error::Generic { store: "S3", source: answer.into() });
    assert_eq!(error.to_string(), "InvalidToken: Bad.");
}
