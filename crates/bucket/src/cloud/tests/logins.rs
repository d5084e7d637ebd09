//! The credentials of Google and Azure. Each issuer is a server of the test, and each secret contains `hunter2`.

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::*;

struct Cloud {
    server: Server,
    issuer: Server,
    directory: tempfile::TempDir,
}

impl Cloud {
    async fn start() -> Cloud {
        let (server, issuer) = (Server::start(None).await, Server::start(None).await);
        Cloud { server, issuer, directory: tempfile::tempdir().unwrap() }
    }

    fn open(&self, service: Service, words: &str) -> Result<Bucket, String> {
        let own = ["MAX_ATTEMPTS=2", NO_TRUST].map(|word| service.variable(word)).join(" ");
        let words = format!("{} {own} {words}", self.server.endpoints());
        Bucket::new(service, "b", "p", Purpose::Backups, environment(&words))
    }

    /// Returns its path.
    fn file(&self, name: &str, contents: impl ToString) -> String {
        let path = self.directory.path().join(name);
        std::fs::write(&path, contents.to_string()).unwrap();
        path.display().to_string()
    }

    fn answer(&self, status: u16, json: &Value) {
        self.issuer.fail(format!("HTTP/1.1 {status} X\r\n\r\n{json}").leak());
    }

    fn issue(&self, token: &str, seconds: i64) {
        let expires_on = (jiff::Timestamp::now().as_second() + seconds).to_string();
        self.answer(200, &json!({"access_token": token, "expires_in": seconds, "expires_on": expires_on}));
    }

    /// The head of a request to the bucket.
    async fn request(&self, bucket: &Bucket) -> String {
        bucket.list("d").await.unwrap();
        self.server.heads().concat()
    }

    fn federation(&self) -> Value {
        json!({
            "type": "external_account", "audience": "pool", "subject_token_type": "jwt", "token_url": format!("{}/sts", self.issuer.url),
            "credential_source": {"file": self.file("subject", "hunter2\n")},
        })
    }

    /// The variables of each way to a token, and parts of the request for it.
    fn logins(&self) -> [(Service, String, [&'static str; 2]); 6] {
        let url = &self.issuer.url;
        let user = json!({
            "type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "1//hunter2", "token_uri": url,
        });
        self.file("application_default_credentials.json", user);
        let application = format!("AZURE_AUTHORITY_HOST={url}/ AZURE_TENANT_ID=t AZURE_CLIENT_ID=c");
        // The bucket's server is its own proxy, and would see a request for a machine's identity.
        let proxy = format!("HTTP_PROXY={}", self.server.url);
        [
            (
                Service::Google,
                format!("{proxy} GCE_METADATA_HOST={}", url.trim_start_matches("http://")),
                [
                    "GET /computeMetadata/v1/instance/service-accounts/default/token ",
                    "metadata-flavor: Google",
                ],
            ),
            (
                Service::Google,
                format!("CLOUDSDK_CONFIG={}", self.directory.path().display()),
                ["grant_type=refresh_token", "refresh_token=1%2F%2Fhunter2"],
            ),
            (
                Service::Google,
                format!("GOOGLE_APPLICATION_CREDENTIALS={}", self.file("federation", self.federation())),
                ["POST /sts ", "audience=pool&subject_token_type=jwt&subject_token=hunter2"],
            ),
            (
                Service::Azure,
                format!("{application} AZURE_CLIENT_SECRET=hunter2"),
                ["POST /t/oauth2/v2.0/token ", "client_secret=hunter2"],
            ),
            (
                Service::Azure,
                format!("{application} AZURE_FEDERATED_TOKEN_FILE={}", self.file("assertion", "hunter2")),
                ["POST /t/oauth2/v2.0/token ", "client_assertion=hunter2"],
            ),
            (
                Service::Azure,
                format!("{proxy} IDENTITY_ENDPOINT={url}/identity AZURE_CLIENT_ID=c"),
                ["GET /identity?", "client_id=c"],
            ),
        ]
    }
}

#[tokio::test]
async fn a_token_is_fetched_once_from_a_throttled_issuer_whose_refusal_is_told() {
    let cloud = Cloud::start().await;
    for (service, words, asked) in cloud.logins() {
        let bucket = cloud.open(service, &words).unwrap();
        cloud.answer(
            400,
            &json!({"error": "invalid_grant", "error_description": "Gone.\r\nTrace", "request": "hunter2"}),
        );
        let error = bucket.list("d").await.unwrap_err();
        let told = "status 400: invalid_grant: Gone. (when asking 127.0.0.1 for credentials)";
        assert!(matches!(&error, BucketError::Refused(why) if why == told), "{words}: {error:?}");
        cloud.answer(429, &json!({}));
        cloud.issue("issued", 3600);
        for _ in 0..2 {
            assert!(cloud.request(&bucket).await.contains("authorization: Bearer issued\r"), "{words}");
            pass_the_pause().await;
        }
        let heads = cloud.issuer.heads();
        assert!(heads.len() == 3 && asked.iter().all(|part| heads[2].contains(part)), "{heads:?}");
    }
}

#[tokio::test]
async fn a_token_is_kept_through_an_outage_of_its_issuer_and_replaced_after_it() {
    let cloud = Cloud::start().await;
    for (service, words, _) in cloud.logins() {
        let bucket = cloud.open(service, &words).unwrap();
        cloud.issue("first", 200);
        cloud.answer(503, &json!({}));
        cloud.issue("second", 3600);
        // The library refreshes by the real clock, after 100 ms.
        let began = std::time::Instant::now();
        while cloud.request(&bucket).await.contains("Bearer first") {
            assert!(began.elapsed() < Duration::from_secs(60), "{words}: no refresh");
            pass_the_pause().await;
        }
        assert!(cloud.request(&bucket).await.contains("Bearer second"), "{words}");
        assert_eq!(cloud.issuer.heads().len(), 3, "{words}");
    }
}

async fn pass_the_pause() {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(5)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_federated_identity_impersonates_a_service_account() {
    let cloud = Cloud::start().await;
    let mut key = cloud.federation();
    let path = "/v1/projects/-/serviceAccounts/me@p.test:generateAccessToken";
    key["service_account_impersonation_url"] = format!("{}{path}", cloud.issuer.url).into();
    key["credential_source"] = json!({
        "file": cloud.file("subject", json!({"id": "hunter2"})), "format": {"type": "json", "subject_token_field_name": "id"},
    });
    let bucket = cloud.open(Service::Google, &format!("GOOGLE_SERVICE_ACCOUNT_KEY={key}")).unwrap();
    cloud.issue("federated", 3600);
    cloud.answer(200, &json!({"accessToken": "impersonated", "expireTime": "2999-01-01T00:00:00Z"}));
    assert!(cloud.request(&bucket).await.contains("Bearer impersonated"));
    let heads = cloud.issuer.heads();
    assert!(heads[0].ends_with("subject_token=hunter2"), "{heads:?}");
    assert!(heads[1].contains(path) && heads[1].contains("Bearer federated"), "{heads:?}");
}

#[tokio::test]
async fn a_service_accounts_key_signs_its_own_token() {
    let (cloud, pair) = (Cloud::start().await, KeyPair::generate(KeySize::Rsa2048).unwrap());
    let der = BASE64_STANDARD.encode(pair.as_der().unwrap().as_ref());
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{der}\n-----END PRIVATE KEY-----\n");
    let key = json!({"type": "service_account", "client_email": "me@p.test", "private_key_id": "1", "private_key": pem});
    let file = cloud.file("key", format!("\u{feff}{key:#}\r\n"));
    let bucket = cloud.open(Service::Google, &format!("GOOGLE_APPLICATION_CREDENTIALS={file}")).unwrap();
    let head = cloud.request(&bucket).await;
    let token = head.lines().find_map(|line| line.strip_prefix("authorization: Bearer ")).unwrap();
    let (signed, signature) = token.rsplit_once('.').unwrap();
    let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, pair.public_key());
    public.verify(signed.as_bytes(), &BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap()).unwrap();
}

#[tokio::test]
async fn an_emulator_gets_no_credentials_and_a_shared_access_signature_is_in_no_error() {
    let cloud = Cloud::start().await;
    let words =
        format!("GOOGLE_BASE_URL= STORAGE_EMULATOR_HOST={} GOOGLE_BEARER_TOKEN=hunter2", cloud.server.url);
    assert!(!cloud.request(&cloud.open(Service::Google, &words).unwrap()).await.contains("hunter2"));

    let words =
        "AZURE_MAX_ATTEMPTS=1 AZURE_CONTAINER_NAME=other AZURE_STORAGE_SAS_TOKEN=?sv=1&sig=hunter2%2B";
    let bucket = cloud.open(Service::Azure, words).unwrap();
    let head = cloud.request(&bucket).await;
    assert!(head.starts_with("GET /b?") && head.contains("&sig=hunter2%2B "), "{head}");
    for fault in [
        "HTTP/1.1 200",
        "HTTP/1.1 400 X\r\n\r\n",
        "HTTP/1.1 403 X\r\n\r\n<html>/b?sv=1&sig=hunter2%2B is blocked</html>",
    ] {
        for _ in 0..3 {
            cloud.server.fail(fault);
        }
        let names = ["a".to_owned()];
        for error in
            [bucket.list("d").await.err(), bucket.read("a", 1).await.err(), bucket.delete(&names).await.err()]
        {
            let why = error.unwrap().to_string();
            assert!(!why.contains("hunter2"), "{why}");
        }
    }
}

#[tokio::test]
async fn wrong_credentials_are_named_before_any_request_and_not_repeated() {
    let cloud = Cloud::start().await;
    let key = |json: Value| format!("GOOGLE_SERVICE_ACCOUNT_KEY={json}");
    let of_google = [
        (String::new(), "there are no credentials"),
        ("GOOGLE_APPLICATION_CREDENTIALS=hunter2".to_owned(), "cannot read the file in GOOGLE_APP"),
        ("GOOGLE_APPLICATION_CREDENTIALS={hunter2}".to_owned(), "belong into GOOGLE_SERVICE_ACCOUNT_KEY"),
        (format!("GOOGLE_SERVICE_ACCOUNT={}", cloud.file("large", "hunter2".repeat(1 << 18))), "more than"),
        ("GOOGLE_SERVICE_ACCOUNT_KEY=hunter2".to_owned(), "is not JSON"),
        (key(json!("hunter2")), "has no type"),
        (key(json!({"type": "hunter2"})), "is not service_account"),
        (
            key(
                json!({"type": "service_account", "client_email": "", "private_key_id": "", "private_key": "hunter2"}),
            ),
            "no RSA key",
        ),
        (key(json!({"type": "authorized_user", "token_uri": "http://me:hunter2@127.0.0.1"})), "token_uri"),
        ("GOOGLE_BEARER_TOKEN=hunter2\nhunter2".to_owned(), "GOOGLE_BEARER_TOKEN"),
        ("GOOGLE_BEARER_TOKEN=t GOOGLE_TIMEOUT=30".to_owned(), "GOOGLE_TIMEOUT"),
    ];
    let of_azure = [
        ("", "there are no credentials"),
        ("AZURE_STORAGE_ACCOUNT= AZURE_STORAGE_KEY=hunter22", "set AZURE_STORAGE_ACCOUNT"),
        ("AZURE_STORAGE_ACCOUNT=hunter2==", "AZURE_STORAGE_ACCOUNT may only"),
        ("AZURE_STORAGE_KEY='hunter2'", "AZURE_STORAGE_KEY must"),
        ("AZURE_STORAGE_SAS_TOKEN=hunter2", "AZURE_STORAGE_SAS_TOKEN must"),
        ("AZURE_STORAGE_ENDPOINT=http://127.0.0.1/?sig=hunter2", "AZURE_STORAGE_ENDPOINT must"),
        ("AZURE_STORAGE_CONNECTION_STRING=hunter2=", "must be like AccountName"),
        ("AZURE_STORAGE_CONNECTION_STRING=AccountName=a;AccountKey=hunter2", "AccountKey in"),
        ("AZURE_CREDENTIAL_TYPE=hunter2", "must be one of"),
        ("AZURE_FEDERATED_TOKEN_FILE=hunter2", "names no file"),
    ];
    let of_google = of_google.iter().map(|(words, told)| (Service::Google, words.as_str(), *told));
    for (service, words, told) in of_google.chain(of_azure.map(|(words, told)| (Service::Azure, words, told)))
    {
        let why = cloud.open(service, words).err().unwrap();
        assert!(why.contains(told) && !why.contains("hunter2"), "{words}: {why}");
    }
}
