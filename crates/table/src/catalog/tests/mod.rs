//! The REST client against scripted servers on loopback, and a table with real files in a directory.

mod hosted;

use std::collections::VecDeque;
use std::sync::Mutex;

use serde_json::{Value, json};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::{TlsAcceptor, rustls};

use super::store::{Location, Variables};
use super::*;
use crate::columns::{INITIAL_TIMESTAMP_ID, Schema};
use crate::commit::{Append, Opening, Outcome, Table};
use crate::data::{Content, PlainValues, Record, Writer};
use crate::position::Position;

#[derive(Default)]
struct Script {
    responses: VecDeque<(u16, Value)>,
    requests: Vec<String>,
}

/// Without a scripted response, it stays silent.
struct Server {
    url: String,
    script: Arc<Mutex<Script>>,
    _task: JoinSet<()>,
}

impl Server {
    async fn start(tls: Option<TlsAcceptor>, responses: &[(u16, Value)]) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url =
            format!("http{}://{}", if tls.is_some() { "s" } else { "" }, listener.local_addr().unwrap());
        let script =
            Arc::new(Mutex::new(Script { responses: responses.to_vec().into(), requests: Vec::new() }));
        let (shared, mut task) = (script.clone(), JoinSet::new());
        task.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                match &tls {
                    None => serve(stream, &shared).await,
                    Some(tls) => {
                        let Ok(stream) = tls.accept(stream).await else { continue };
                        serve(stream, &shared).await;
                    }
                }
            }
        });
        Server { url, script, _task: task }
    }

    fn options(&self, auth: CatalogAuth) -> RestOptions {
        RestOptions {
            url: self.url.clone(),
            warehouse: Some("a b".to_owned()),
            auth,
            ca_file: None,
            headers: Vec::new(),
            location: None,
            is_unpartitioned: false,
        }
    }

    fn warehouse(&self, auth: CatalogAuth) -> Warehouse {
        Warehouse::rest(self.options(auth), "eu.shop", self.variables()).unwrap()
    }

    fn variables(&self) -> Variables {
        let all = [
            ("AWS_ENDPOINT_URL", self.url.as_str()),
            ("AWS_ACCESS_KEY_ID", "own-id"),
            ("AWS_SECRET_ACCESS_KEY", "own-secret"),
            ("AWS_SESSION_TOKEN", "own-token"),
            ("AWS_REGION", "test-1"),
            ("AWS_DISABLE_SYSTEM_CERTIFICATES", "true"),
        ];
        all.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Each request must contain the corresponding text.
    #[track_caller]
    fn expect(&self, texts: &[&str]) -> Vec<String> {
        let requests = std::mem::take(&mut self.script.lock().unwrap().requests);
        assert!(
            requests.len() == texts.len() && requests.iter().zip(texts).all(|(it, text)| it.contains(text)),
            "{requests:#?}"
        );
        requests
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, script: &Mutex<Script>) {
    let (mut stream, mut request) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut request).await.unwrap() > 2 {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut request).await.unwrap();
    script.lock().unwrap().requests.push(request);
    let response = script.lock().unwrap().responses.pop_front();
    let Some((status, body)) = response else { return std::future::pending().await };
    let body =
        body.as_str().filter(|xml| xml.starts_with('<')).map_or_else(|| body.to_string(), str::to_owned);
    let response =
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\netag: 1\r\nlocation: /elsewhere\r\n\r\n{body}");
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}

fn ok() -> (u16, Value) {
    (200, json!({}))
}

fn error(status: u16) -> (u16, Value) {
    (status, json!({"error": {"message": "rejected hunter2", "type": "Exception", "code": status}}))
}

fn empty_table(location: &str) -> (u16, Value) {
    let definition = Definition {
        schema: Schema::initial().to_json(),
        last_column_id: 13,
        timestamp_id: Some(INITIAL_TIMESTAMP_ID),
        properties: [("ottla.topic".to_owned(), "t".to_owned())].into(),
    };
    let metadata = Metadata::new(&definition, "ab".to_owned(), location.to_owned(), 0);
    (200, json!({"metadata": metadata, "metadata-location": format!("{location}/metadata/0.json")}))
}

#[tokio::test]
async fn a_table_is_created_and_committed_below_the_prefix() {
    let directory = tempfile::tempdir().unwrap();
    let location = format!("file:{}", directory.path().display());
    let loaded = || empty_table(&location);
    let config = json!({"defaults": {"prefix": "no"}, "overrides": {"prefix": "w%3A1/x"}});
    let script =
        [(200, config), error(404), error(409), error(403), ok(), loaded(), error(409), loaded(), error(500)];
    let server = Server::start(None, &script).await;
    let mut table =
        Table::open(&server.warehouse(CatalogAuth::None), "t", "t", Opening::default()).await.unwrap();
    let append =
        Append { base: table.state(), files: Vec::new(), position: Position::default(), columns: None };
    assert!(matches!(table.commit(&append).await, Err(TableError::Retry(_))));
    let load = "GET /v1/w%3A1/x/namespaces/eu%1Fshop/tables/t ";
    let requests = server.expect(&[
        "/v1/config?warehouse=a%20b ",
        load,
        r#"["eu"]"#,
        r#"["eu","shop"]"#,
        r#""format-version":"2""#,
        load,
        "add-snapshot",
        load,
        "add-snapshot",
    ]);
    let commit: Value = requests[8].lines().last().unwrap().parse().unwrap();
    let requirements = json!([
        {"type": "assert-table-uuid", "uuid": "ab"},
        {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": null},
        {"type": "assert-current-schema-id", "current-schema-id": 0},
        {"type": "assert-last-assigned-field-id", "last-assigned-field-id": 13},
        {"type": "assert-default-spec-id", "default-spec-id": 0},
    ]);
    assert_eq!(commit["requirements"], requirements);
    assert_eq!(requests[8].matches("ottla.position").count(), 2);
    assert_eq!(directory.path().join("metadata").read_dir().unwrap().count(), 2);

    server.script.lock().unwrap().responses.extend([loaded(), loaded()]);
    assert!(table.commit(&append).await.unwrap_err().to_string().contains("returned the table without it"));
}

#[tokio::test]
async fn outages_are_retried_and_refusals_pause() {
    let script = [
        ok(),
        error(429),
        error(503),
        (200, json!("hunter2")),
        error(401),
        error(403),
        error(307),
        (404, json!("a proxy")),
    ];
    let server = Server::start(None, &script).await;
    let warehouse = server.warehouse(CatalogAuth::Token("hunter2".to_owned()));
    for index in 1..script.len() {
        let error = warehouse.load("t", false).await.err().unwrap();
        assert!(
            matches!(error, TableError::Retry(_)) == (index < 4) && !error.to_string().contains("hunter2"),
            "{error:?}"
        );
    }
    server.expect(&["Bearer hunter2"; 8]);
    tokio::time::pause();
    assert!(
        matches!(warehouse.load("t", false).await, Err(TableError::Retry(_))),
        "a silent catalog times out"
    );
}

#[tokio::test]
async fn tokens_are_renewed_when_old_or_rejected() {
    let token = |text: &str, seconds: u64| (200, json!({"access_token": text, "expires_in": seconds}));
    let other = Server::start(None, &[]).await;
    let config = json!({"overrides": {"uri": other.url, "oauth2-server-uri": other.url}});
    let script = [
        token("one", 0),
        (200, config),
        token("two", 3600),
        error(401),
        token("three", 0),
        error(404),
        error(503),
        error(404),
    ];
    let server = Server::start(None, &script).await;
    let warehouse = server.warehouse(CatalogAuth::OAuth {
        client_id: "me".to_owned(),
        secret: "a&b".to_owned(),
        token_url: None,
        scope: None,
    });
    for _ in 0..2 {
        assert!(warehouse.load("t", false).await.unwrap().is_none());
    }
    let form = "client_id=me&client_secret=a%26b&scope=catalog";
    server.expect(&[form, "Bearer one", form, "Bearer two", form, "Bearer three", form, "Bearer three"]);
    other.expect(&[]);
}

#[tokio::test]
async fn a_token_file_is_read_again() {
    let (file, server) =
        (tempfile::NamedTempFile::new().unwrap(), Server::start(None, &[ok(), error(404), error(404)]).await);
    let warehouse = server.warehouse(CatalogAuth::TokenFile(file.path().to_owned()));
    for token in ["one\n", "\u{feff}two\r\n"] {
        std::fs::write(&file, token).unwrap();
        warehouse.load("t", false).await.unwrap();
    }
    server.expect(&["Bearer one\r", "Bearer one\r", "Bearer two\r"]);
}

#[tokio::test]
async fn requests_are_signed_for_the_service() {
    let server = Server::start(None, &[ok(), error(404)]).await;
    server.warehouse(CatalogAuth::SigV4 { service: "glue".to_owned() }).load("t", false).await.unwrap();
    server.expect(&["/test-1/glue/aws4_request"; 2]);
}

#[tokio::test]
async fn expired_storage_credentials_are_replaced() {
    let grant = |id: &str| {
        let keys = |id: &str| json!({"s3.access-key-id": id, "s3.secret-access-key": "secret"});
        let credentials = [("s3://b/t", id), ("s3://b", "broad"), ("s3://b/other", "other")]
            .map(|(prefix, id)| json!({"prefix": prefix, "config": keys(id)}));
        (200, json!({"metadata": {}, "config": keys("general"), "storage-credentials": credentials}))
    };
    let expired = (400, json!("<Error><Code>ExpiredToken</Code></Error>"));
    let server =
        Server::start(None, &[ok(), grant("one"), expired, grant("two"), ok(), grant("three"), ok()]).await;
    let store = server.warehouse(CatalogAuth::None).catalog.store("t");
    store.write("s3://b/t/1", "x".into()).await.unwrap();
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(3600)).await;
    tokio::time::resume();
    store.write("s3://b/t/2", "x".into()).await.unwrap();
    let vended = "vended-credentials";
    let requests = server.expect(&[
        "config",
        vended,
        "Credential=one/",
        vended,
        "Credential=two/",
        vended,
        "Credential=three/",
    ]);
    assert!(!requests.concat().contains("own-"));
}

#[tokio::test]
async fn own_credentials_stay_at_the_own_endpoint() {
    let other = Server::start(None, &[]).await;
    let grant = json!({"metadata": {}, "config": {"s3.endpoint": other.url}});
    let server = Server::start(None, &[ok(), error(403), (200, grant), ok()]).await;
    server.warehouse(CatalogAuth::None).catalog.store("t").write("s3://b/own", "x".into()).await.unwrap();
    server.expect(&["config", "vended-credentials", "GET", "Credential=own-id/"]);
    other.expect(&[]);
    // Without an endpoint of the user, the settings are refused before any client exists.
    let refusal = vended::amazon(&|name| (name == "s3.endpoint").then_some(other.url.as_str()), &Vec::new());
    assert!(refusal.unwrap_err().contains("set AWS_ENDPOINT_URL"));
}

#[tokio::test]
async fn a_new_table_is_not_written_to_a_server_without_its_metadata() {
    let (table, missing) = (empty_table("s3://b/t"), (404, json!("<Error><Code>NoSuchKey</Code></Error>")));
    let server = Server::start(None, &[ok(), table.clone(), table, missing]).await;
    let error =
        Table::open(&server.warehouse(CatalogAuth::None), "t", "t", Opening::default()).await.err().unwrap();
    assert!(error.to_string().contains("the same storage server as the catalog"), "{error}");
    server.expect(&["config", "tables/t", "vended-credentials", "GET /b/t/metadata/0.json"]);
}

#[tokio::test]
async fn a_private_ca_must_be_named() {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate =
        rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().self_signed(&key).unwrap();
    let config =
        rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.serialize_der().try_into().unwrap());
    let server = Server::start(Some(Arc::new(config.unwrap()).into()), &[ok(), error(404)]).await;
    let error = server.warehouse(CatalogAuth::None).load("t", false).await.err().unwrap();
    assert!(error.to_string().contains("--catalog-ca"), "{error}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, certificate.pem()).unwrap();
    let options = RestOptions { ca_file: Some(file.path().to_owned()), ..server.options(CatalogAuth::None) };
    assert!(Warehouse::rest(options, "shop", Vec::new()).unwrap().load("t", false).await.unwrap().is_none());
}

#[test]
fn locations_have_several_spellings() {
    for url in ["/a%20b", "file:/a%20b", "file:///a%20b", "file://localhost/a%20b"] {
        assert_eq!(Location::parse(url), Ok(Location::Local("/a%20b")));
    }
    assert_eq!(Location::parse("s3a://b/k").unwrap(), Location::parse("s3://b/k").unwrap());
    assert!(["hdfs://host/a", "file://host/a", "a/b"].iter().all(|url| Location::parse(url).is_err()));
}

#[tokio::test]
async fn parquet_files_in_a_directory_are_merged() {
    let root = tempfile::tempdir().unwrap();
    let warehouse = Warehouse::at(root.path().to_str().unwrap(), None, Vec::new()).unwrap();
    let mut table = Table::open(&warehouse, "t", "t", Opening::default()).await.unwrap();
    for offset in 0..3 {
        let mut writer = Writer::new(table.state.columns.clone(), PlainValues::Text);
        let (value, content) = (Some(&b"text"[..]), Content::Plain);
        writer
            .push(&Record {
                partition: 5,
                offset,
                timestamp_ms: 1,
                key: None,
                key_json: None,
                headers: &[],
                value,
                content,
            })
            .unwrap();
        let files = vec![table.write(&writer.take_file().unwrap().unwrap()).await.unwrap()];
        let mut position = Position::default();
        position.observe(5, crate::source::Bounds { start: 0, stable: 0, end: 0 });
        position.advance(5, crate::position::Advance { next_offset: offset + 1, ..Default::default() });
        let append = Append { base: table.state(), files, position, columns: writer.columns().change() };
        assert_eq!(table.commit(&append).await.unwrap(), Outcome::Committed);
    }
    table.maintain().await.unwrap();
    let files = table.scan().await.unwrap();
    assert_eq!((files.len(), files[0].offsets.clone()), (1, Some(0..=2)));
    assert_eq!(table.last_rows_of(&files[0], &table.state.columns).await.unwrap(), [(5, 2)].into());

    std::fs::rename(root.path().join("t"), root.path().join("moved")).unwrap();
    let error = Table::open(&warehouse, "moved", "t", Opening::default()).await.err().unwrap();
    assert!(error.to_string().contains("moved or copied"), "{error}");
}
