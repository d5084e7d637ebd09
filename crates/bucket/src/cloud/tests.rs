mod logins;

use std::time::Duration;

use super::server::{KEYS, Server, environment};
use super::*;

impl Server {
    fn bucket(&self, more: &str) -> Bucket {
        self.bucket_of(Service::S3, more)
    }

    fn bucket_of(&self, service: Service, more: &str) -> Bucket {
        Bucket::new(service, "b", "p", Purpose::Backups, self.variables(more).into_iter()).unwrap()
    }
}

/// Saves the time that reading them takes.
const NO_TRUST: &str = "DISABLE_SYSTEM_CERTIFICATES=true";
const BARE_404: &str = "HTTP/1.1 404 X\r\n\r\npage not found";

#[tokio::test]
async fn every_request_gets_through_faults_and_hangs() {
    let faults = [
        "",
        "HTTP/1.1 200",
        "HTTP/1.1 503 X\r\n\r\n",
        "HTTP/1.1 502 X\r\n\r\n",
        BARE_404,
        "HTTP/1.1 404 X\r\n\r\n<Error><Code>NoRoute</Code></Error>",
        "HTTP/1.1 400 X\r\n\r\n<Error><Code>RequestTimeout</Code></Error>",
        "HTTP/1.1 400 X\r\n\r\n<Error><Code>ThrottlingException</Code></Error>",
        "HTTP/1.1 400 X\r\n\r\n{\"__type\": \"TooManyRequestsException\"}",
    ];
    let runs = Service::ALL.into_iter().flat_map(|service| faults.map(|fault| (service, fault)));
    let runs = runs.map(|(service, fault)| async move {
        let (server, bucket) = impatient_bucket(service).await;
        let began = std::time::Instant::now();
        server.fail(fault);
        bucket.write("d/new", Bytes::from_static(b"new")).await.unwrap();
        assert!(began.elapsed() >= Duration::from_secs(1), "a repeated write waits for its turn");
        server.fail(fault);
        assert_eq!(bucket.read("d/new", 9).await.unwrap(), "new");
        server.fail(fault);
        assert!(!bucket.create("d/object", Bytes::new()).await.unwrap());
        server.fail(fault);
        bucket.delete(&["d/new".to_owned()]).await.unwrap();
        server.fail(fault);
        assert_eq!(bucket.list("d").await.unwrap().objects.len(), 1);
        if let Deletion::InBulk { singly, .. } = &bucket.client.deletion {
            assert!(singly.get().is_none(), "{fault}");
        }
    });
    futures_util::future::join_all(runs).await;
}

/// It has `d/object`.
async fn impatient_bucket(service: Service) -> (Server, Bucket) {
    let server = Server::start(None).await;
    server.contents.lock().unwrap().objects.insert("p/d/object".to_owned(), vec![4; 9]);
    let mut bucket = server.bucket_of(service, &service.variable(NO_TRUST));
    Arc::get_mut(&mut bucket.retries).unwrap().silence_max = Duration::from_millis(500);
    (server, bucket)
}

#[tokio::test]
async fn after_a_bare_404_only_a_listing_shows_that_an_object_is_absent() {
    let server = Server::start(None).await;
    let bucket = server.bucket("AWS_MAX_ATTEMPTS=1");
    let fail = |faults: &[&'static str]| {
        for fault in faults {
            server.fail(fault);
        }
    };
    let names = ["a".to_owned()];
    for listing in [
        BARE_404,
        "HTTP/1.1 200 X\r\n\r\n<html><body>Back soon</body></html>",
        "HTTP/1.1 200 X\r\n\r\n<ListBucketResult><NextContinuationToken>1</NextContinuationToken></ListBucketResult>",
        "HTTP/1.1 200 X\r\n\r\n<ListBucketResult><Contents><Key>p/a</Key><Size>1</Size>\
         <LastModified>2026-01-31T12:00:00Z</LastModified></Contents></ListBucketResult>",
    ] {
        fail(&[BARE_404, listing]);
        assert!(matches!(bucket.read_range("a", 0..1).await, Err(BucketError::Unrouted)), "{listing}");
        fail(&[BARE_404, BARE_404, listing]);
        assert!(matches!(bucket.delete(&names).await, Err(BucketError::Unrouted)), "{listing}");
    }
    fail(&[BARE_404]);
    assert!(matches!(bucket.read("a", 1).await, Err(BucketError::NotFound)));
    fail(&[BARE_404, BARE_404]);
    bucket.delete(&names).await.unwrap();
}

#[tokio::test]
async fn each_service_tells_what_is_absent_archived_or_denied() {
    let answer = |status: u16, code: &str, more: &str| {
        &*format!("HTTP/1.1 {status} X\r\n\r\n<Error><Code>{code}</Code>{more}</Error>").leak()
    };
    for (service, no_bucket, denied, told) in [
        (
            Service::Google,
            "NoSuchBucket",
            answer(
                403,
                "AccessDenied",
                "<Message>Access denied.</Message><Details>me lacks storage.objects.get</Details>",
            ),
            "AccessDenied: Access denied. me lacks storage.objects.get",
        ),
        (
            Service::Azure,
            "ContainerNotFound",
            answer(
                403,
                "AuthenticationFailed",
                "<Message>No.\nRequestId:1</Message><AuthenticationErrorDetail>hunter2</AuthenticationErrorDetail>",
            ),
            "AuthenticationFailed: No.",
        ),
    ] {
        let server = Server::start(None).await;
        let bucket = server.bucket_of(service, &service.variable("MAX_ATTEMPTS=1"));
        assert!(bucket.create("a", Bytes::new()).await.unwrap());
        assert!(matches!(bucket.read("other", 1).await, Err(BucketError::NotFound)));
        // The object is there, whatever a proxy says.
        server.fail(BARE_404);
        assert!(matches!(bucket.read("a", 1).await, Err(BucketError::Unrouted)));
        server.fail("HTTP/1.1 200 X\r\n\r\n<html><body>Back soon</body></html>");
        assert!(matches!(bucket.list("").await, Err(BucketError::Unanswered(_))));
        server.fail(answer(404, no_bucket, ""));
        assert!(matches!(bucket.list("").await, Err(BucketError::NoBucket)));
        server.fail(denied);
        assert!(matches!(bucket.read("a", 1).await, Err(BucketError::Refused(why)) if why == told));
        server.contents.lock().unwrap().archived.insert("p/a".to_owned());
        assert!(matches!(bucket.read("a", 1).await, Err(BucketError::Archived)));
    }
}

#[tokio::test]
async fn a_batch_of_deletions_fails_if_one_of_them_does() {
    let (server, bucket) = impatient_bucket(Service::Azure).await;
    let batch = |status: u16| {
        let part = |id, status| format!("--p\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 {status} X\r\n\r\n");
        let head = "HTTP/1.1 202 X\r\ncontent-type: multipart/mixed; boundary=p\r\n\r\n";
        &*format!("{head}{}{}--p--", part(0, 404), part(1, status)).leak()
    };
    let names = ["absent", "d/object"].map(str::to_owned);
    server.fail(batch(403));
    assert!(bucket.delete(&names).await.unwrap_err().to_string().contains("403"));
    server.fail(batch(503));
    bucket.delete(&names).await.unwrap();
    assert!(server.contents.lock().unwrap().objects.is_empty());
}

#[tokio::test]
async fn each_service_has_the_variables_for_trust_and_proxies() {
    let (encrypted, pem) = encrypted_server(rcgen::IsCa::NoCa).await;
    let (server, proxy) = (Server::start(None).await, Server::start(None).await);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, pem).unwrap();
    for service in Service::ALL {
        let bundle = service.variable("CA_BUNDLE");
        let why = encrypted.bucket_of(service, "").list("d").await.unwrap_err().to_string();
        assert!(why.contains(&bundle), "{why}");
        encrypted.bucket_of(service, &format!("{bundle}={}", file.path().display())).list("d").await.unwrap();
        server.bucket_of(service, &format!("HTTP_PROXY={}", proxy.url)).list("d").await.unwrap();
        assert_eq!((server.heads().len(), proxy.heads().len()), (0, 1));
    }
}

#[tokio::test]
async fn a_web_identity_gets_credentials_from_a_throttled_sts_and_keeps_them_through_its_outage() {
    let (server, sts) = (Server::start(None).await, Server::start(None).await);
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "dummy").unwrap();
    let variables = format!(
        "AWS_MAX_ATTEMPTS=2 AWS_ROLE_ARN=role AWS_WEB_IDENTITY_TOKEN_FILE={} AWS_ENDPOINT_URL_S3={} AWS_ENDPOINT_URL_STS={}",
        token.path().display(),
        server.url,
        sts.url
    );
    let bucket = Bucket::new(Service::S3, "b", "p", Purpose::Backups, environment(&variables)).unwrap();
    let issued = format!(
        "HTTP/1.1 200 X\r\n\r\n<R><AssumeRoleWithWebIdentityResult><Credentials><SessionToken>t</SessionToken>\
         <SecretAccessKey>s</SecretAccessKey><AccessKeyId>issued</AccessKeyId><Expiration>{}</Expiration>\
         </Credentials></AssumeRoleWithWebIdentityResult></R>",
        jiff::Timestamp::now() + Duration::from_secs(200)
    );
    sts.fail("HTTP/1.1 400 X\r\n\r\n<Error><Code>Throttling</Code></Error>");
    sts.fail(issued.leak());
    bucket.list("d").await.unwrap();
    assert!(sts.heads()[1].contains("WebIdentityToken=dummy"));
    sts.fail("HTTP/1.1 403 X\r\n\r\n<Error><Code>AccessDenied</Code></Error>");
    // The library refreshes by the real clock, after 100 ms.
    let began = std::time::Instant::now();
    while sts.heads().is_empty() {
        assert!(began.elapsed() < Duration::from_secs(60), "no refresh was tried");
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(5)).await;
        tokio::time::resume();
        bucket.list("d").await.unwrap();
    }
    assert!(server.heads().iter().all(|head| head.contains("Credential=issued/")));
}

#[tokio::test]
async fn half_an_object_is_read_again_and_a_refusal_is_final() {
    let (server, bucket) = impatient_bucket(Service::S3).await;
    let fail = |fault| server.fail(fault);
    for half in
        ["HTTP/1.1 200 X\r\ncontent-length: 9\r\n\r\n...", "HTTP/1.1 200 X\r\ncontent-length: 9\r\n\r\nend"]
    {
        fail(half);
        assert_eq!(bucket.read("d/object", 9).await.unwrap(), vec![4; 9]);
    }
    assert!(matches!(bucket.read("d/object", 8).await, Err(BucketError::TooLarge(9))));
    assert!(matches!(bucket.read("d/other", 8).await, Err(BucketError::NotFound)));
    fail("HTTP/1.1 501 X\r\n\r\n<Error><Code>NotImplemented</Code></Error>");
    assert!(matches!(bucket.create("d/other", Bytes::new()).await, Err(BucketError::Refused(_))));
}

#[tokio::test]
async fn uploads_have_checksums_unless_those_are_switched_off() {
    for (more, has_checksums) in [("", true), ("AWS_REQUEST_CHECKSUM_CALCULATION=WHEN_REQUIRED", false)] {
        let server = Server::start(None).await;
        let bucket = server.bucket(more);
        bucket.write("a", Bytes::from_static(b"abc")).await.unwrap();
        bucket.create("b", Bytes::new()).await.unwrap();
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
            let listed = Bucket::new(Service::S3, "b", "p", Purpose::Backups, variables.into_iter())
                .unwrap()
                .list("d")
                .await;
            assert_eq!(listed.is_ok(), is_trusted, "{more}: {listed:?}");
        }
    }
    let error = server.bucket(alone).list("d").await.unwrap_err();
    assert!(error.to_string().contains("nobody to trust"), "{error}");
}

#[test]
fn a_try_has_the_time_that_the_user_gives_it() {
    let bucket =
        Bucket::new(Service::S3, "b", "", Purpose::Backups, environment(&format!("{KEYS} AWS_TIMEOUT=20m")))
            .unwrap();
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
            Bucket::new(Service::S3, "b", "", Purpose::Backups, environment(&format!("{KEYS} {wrong}")))
                .err()
                .unwrap();
        assert!(why.contains(wrong.split('=').next().unwrap()) && !why.contains("hunter2"), "{why}");
    }
    let bucket = Bucket::new(Service::S3, "b", "a b/c//", Purpose::Backups, environment(KEYS)).unwrap();
    assert_eq!(bucket.path("d/1.json").as_ref(), "a b/c/d/1.json");
    let answer = "<Error><Code>InvalidToken</Code><Message>Bad.</Message><Token-0>hunter2</Token-0></Error>";
    let error =
        BucketError::of(Service::S3, &object_store::Error::Generic { store: "S3", source: answer.into() });
    assert_eq!(error.to_string(), "InvalidToken: Bad.");
}
