//! Stand-ins for what hosted catalogs require, and the settings that protect a table's files.

use super::*;
use crate::catalog::security::{Settings, check_bucket};

fn invalid(message: &str) -> (u16, Value) {
    (400, json!({"error": {"message": message, "type": "BadRequestException", "code": 400}}))
}

fn definition() -> Definition {
    let schema = Schema::initial().to_json();
    Definition { schema, last_column_id: 13, timestamp_id: Some(INITIAL_TIMESTAMP_ID), properties: [].into() }
}

fn with_headers(server: &Server, auth: CatalogAuth, headers: &[&str]) -> Result<Warehouse, String> {
    let headers = headers.iter().map(|text| (*text).to_owned()).collect();
    Warehouse::rest(RestOptions { headers, ..server.options(auth) }, "shop", server.variables())
}

fn oauth(token_url: Option<String>, scope: Option<&str>) -> CatalogAuth {
    let (client_id, secret) = ("me".to_owned(), "hunter2".to_owned());
    CatalogAuth::OAuth { client_id, secret, token_url, scope: scope.map(str::to_owned) }
}

/// Commits without any files.
async fn commit_nothing(table: &mut Table, next_offset: i64) {
    let mut position = Position::default();
    position.observe(0, crate::source::Bounds { start: 0, stable: 0, end: 0 });
    position.advance(0, crate::position::Advance { next_offset, ..Default::default() });
    let append = Append { base: table.state(), files: Vec::new(), position, columns: None };
    assert_eq!(table.commit(&append).await.unwrap(), Outcome::Committed);
}

async fn create(script: &[(u16, Value)], change: fn(&mut RestOptions)) -> (Server, Result<(), String>) {
    let server = Server::start(None, script).await;
    let mut options = server.options(CatalogAuth::None);
    change(&mut options);
    let warehouse = Warehouse::rest(options, "shop", server.variables()).unwrap();
    let result = warehouse.catalog.create("t", &definition()).await;
    (server, result.map_err(|error| error.to_string()))
}

#[tokio::test]
async fn glue_gets_the_location_of_the_namespace_or_of_the_option() {
    let missing = invalid("Location information cannot be null");
    let namespace = (200, json!({"properties": {"location": "s3://b/shop.db/"}}));
    let (server, result) = create(&[ok(), error(409), missing.clone(), namespace, ok()], |_| {}).await;
    result.unwrap();
    let location = r#""location":"s3://b/shop.db/t""#;
    let requests = server.expect(&["config", "namespaces", "tables", "GET /v1/namespaces/shop ", location]);
    assert!(!requests[2].contains("location"));

    let (_, result) = create(&[ok(), ok(), missing, ok()], |_| {}).await;
    assert!(result.unwrap_err().ends_with("add --location"));

    let (server, result) = create(&[ok(), ok(), ok()], |it| it.location = Some("s3://b/p/".to_owned())).await;
    result.unwrap();
    server.expect(&["config", "namespaces", r#""location":"s3://b/p/shop/t""#]);
    for location in ["lake", "s3://", "s3://b/p?sig=1"] {
        let options =
            RestOptions { location: Some(location.to_owned()), ..server.options(CatalogAuth::None) };
        assert!(Warehouse::rest(options, "shop", Vec::new()).is_err(), "{location}");
    }
}

#[tokio::test]
async fn unity_gets_a_table_without_a_transform() {
    let namespace = (200, json!({"properties": {"location": "s3://b"}}));
    let script =
        [ok(), ok(), invalid("Unsupported transform: day"), namespace, invalid("No location allowed")];
    let error = create(&script, |_| {}).await.1.unwrap_err();
    assert!(error.contains("transform: day") && error.ends_with("add --unpartitioned"), "{error}");
    let (server, result) = create(&[ok(), ok(), ok()], |it| it.is_unpartitioned = true).await;
    result.unwrap();
    server.expect(&["config", "namespaces", r#""fields":[]"#]);
}

#[tokio::test]
async fn new_tables_get_the_properties_that_the_catalog_prescribes() {
    let config = |name: &str, value: &str| (200, json!({"overrides": {name: value}}));
    let (server, result) = create(&[config("table-override.gc.enabled", "false"), ok(), ok()], |_| {}).await;
    result.unwrap();
    server.expect(&["config", "namespaces", r#""gc.enabled":"false""#]);
    let (server, result) = create(&[config("table-default.encryption.key-id", "k")], |_| {}).await;
    assert!(result.unwrap_err().contains("encryption.key-id"));
    server.expect(&["config"]);
}

#[tokio::test]
async fn biglake_gets_the_delegation_header_once_it_has_demanded_it() {
    let demand = invalid("X-Iceberg-Access-Delegation header must be present");
    let (server, result) = create(&[ok(), demand.clone(), ok(), ok()], |_| {}).await;
    result.unwrap();
    let requests = server.expect(&["config", "namespaces", "vended-credentials", "vended-credentials"]);
    assert!(!requests[..2].concat().contains("vended-credentials"));
    // A catalog that is not satisfied by the header causes no endless loop.
    assert!(create(&[demand.clone(), demand], |_| {}).await.1.is_err());
}

#[tokio::test]
async fn headers_are_sent_and_signed_but_never_quoted() {
    let config =
        json!({"defaults": {"header.X-Realm": "a", "header.X-Key": "other", "header.Host": "other"}});
    let server = Server::start(None, &[(200, config), error(403)]).await;
    let auth = CatalogAuth::SigV4 { service: "glue".to_owned() };
    let warehouse = with_headers(&server, auth, &["X-Key=Key hunter2"]).unwrap();
    let error = warehouse.load("t", false).await.err().unwrap().to_string();
    assert!(error.contains("rejected [hidden]"), "{error}");
    let requests = server.expect(&["x-key: Key hunter2\r"; 2]);
    assert!(requests[1].contains(";x-key;x-realm") && !requests[1].contains("other"), "{}", requests[1]);

    for text in
        ["hunter2", "X-Key: hunter2==", "X-Key=hunter2\nb", "X-Key=", "Host=hunter2", "Authorization=hunter2"]
    {
        let error = with_headers(&server, CatalogAuth::Token("t".to_owned()), &[text]).err().unwrap();
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn polaris_gets_its_scope_and_only_the_catalog_gets_the_headers() {
    let (token, rejected) = ((200, json!({"access_token": "one"})), (400, json!({"error": "invalid_scope"})));
    let server = Server::start(None, &[rejected.clone(), token.clone(), ok(), error(404)]).await;
    with_headers(&server, oauth(None, None), &["Realm=r"]).unwrap().load("t", false).await.unwrap();
    let requests =
        server.expect(&["scope=catalog", "scope=PRINCIPAL_ROLE%3AALL", "Bearer one", "Bearer one"]);
    assert!(requests.iter().all(|request| request.contains("realm: r\r")));

    // A scope that the user has chosen is never widened.
    let other = Server::start(None, &[rejected, token]).await;
    let auth = oauth(Some(other.url.clone()), Some("PRINCIPAL_ROLE:one"));
    assert!(with_headers(&server, auth, &["Realm=r"]).unwrap().load("t", false).await.is_err());
    assert!(!other.expect(&["scope=PRINCIPAL_ROLE%3Aone"])[0].contains("realm"));
}

#[tokio::test]
async fn a_commit_to_full_metadata_is_told_from_other_rejections() {
    let update = Update {
        table_uuid: String::new(),
        heads: [].into(),
        action: crate::iceberg::update::Action::Expire([].into()),
    };
    for (response, rejection) in [
        (invalid("The metadata file exceeds the maximum size"), Some(Rejection::MetadataTooLarge)),
        (invalid("Invalid snapshot timestamp"), Some(Rejection::Other)),
        ((429, json!({"message": "Too many metadata requests"})), None),
        (error(403), None),
    ] {
        let server = Server::start(None, &[ok(), response]).await;
        let error = server.warehouse(CatalogAuth::None).catalog.update("t", &update).await.err().unwrap();
        assert!(error.rejection() == rejection, "{error}");
    }
}

#[tokio::test]
async fn only_full_metadata_shortens_a_recent_history() {
    let root = tempfile::tempdir().unwrap();
    let warehouse = Warehouse::at(root.path().to_str().unwrap(), None, Vec::new()).unwrap();
    let mut table = Table::open(&warehouse, "t", "t", Opening::default()).await.unwrap();
    for next_offset in 1..=4 {
        commit_nothing(&mut table, next_offset).await;
    }
    let [full, other] =
        [Rejection::MetadataTooLarge, Rejection::Other].map(|it| TableError::paused("", it.remedy()));
    for (error, has_room, snapshots) in
        [(&other, false, 4), (&full, true, 2), (&full, true, 1), (&full, false, 1)]
    {
        assert_eq!((table.make_room(error).await, table.state.snapshots), (has_room, snapshots));
    }
    commit_nothing(&mut table, 5).await;
}

#[tokio::test]
async fn files_are_left_to_a_service_without_listings_or_deletions() {
    let grant = |config: Value| (200, json!({"metadata": {}, "config": config}));
    let refusal = |status, code: &str| (status, json!(format!("<Error><Code>{code}</Code></Error>")));
    let (plain, denied) = (grant(json!({})), refusal(403, "AccessDenied"));
    for (script, is_skipped) in [
        (vec![ok(), plain.clone(), refusal(405, "MethodNotAllowed")], true),
        (vec![ok(), plain.clone(), (405, json!("no XML"))], true),
        (vec![ok(), grant(json!({"s3.delete-enabled": "false"}))], true),
        (vec![ok(), plain.clone(), denied.clone(), plain, denied], false),
    ] {
        let server = Server::start(None, &script).await;
        match server.warehouse(CatalogAuth::None).catalog.store("t").list_deletable("s3://b/t/data").await {
            Ok(entries) => assert!(is_skipped && entries.is_none()),
            Err(error) => assert!(!is_skipped && error.to_string().contains("--no-maintenance"), "{error}"),
        }
    }
}

/// Uploads a file with these settings of the catalog, of the table, and in the table's properties.
async fn upload(general: &Value, config: &Value, properties: &Value) -> Result<String, String> {
    let table = json!({"metadata": {"properties": properties}, "config": config});
    let server = Server::start(None, &[(200, json!({"defaults": general})), (200, table), ok()]).await;
    match server.warehouse(CatalogAuth::None).catalog.store("t").write("s3://b/t/1", "x".into()).await {
        Ok(()) => Ok(server.expect(&["config", "tables/t", "PUT"]).remove(2)),
        Err(error) => {
            server.expect(&["config", "tables/t"]);
            Err(error.to_string())
        }
    }
}

#[tokio::test]
async fn lakekeeper_gets_its_encryption_from_any_layer() {
    let (none, kms) = (json!({}), json!({"s3.sse.type": "kms", "s3.sse.key": "arn:one"}));
    for (general, config, properties, algorithm, key) in [
        (&kms, &none, &none, Some("aws:kms"), Some("arn:one")),
        (&none, &kms, &none, Some("aws:kms"), Some("arn:one")),
        (&none, &none, &kms, Some("aws:kms"), Some("arn:one")),
        (&kms, &json!({"s3.sse.key": "arn:two"}), &none, Some("aws:kms"), Some("arn:two")),
        (&kms, &json!({"s3.sse.type": "S3"}), &none, Some("AES256"), None),
        (&kms, &none, &json!({"s3.sse.type": "none"}), Some("aws:kms"), Some("arn:one")),
        (&json!({"s3.sse.type": "dsse-kms"}), &none, &none, Some("aws:kms:dsse"), None),
        (&json!({"s3.sse.type": "none"}), &none, &none, None, None),
    ] {
        let request = upload(general, config, properties).await.unwrap();
        let header = |name: &str| request.lines().find_map(|line| line.strip_prefix(name));
        assert_eq!(header("x-amz-server-side-encryption: "), algorithm, "{request}");
        assert_eq!(header("x-amz-server-side-encryption-aws-kms-key-id: "), key, "{request}");
    }
}

#[tokio::test]
async fn nothing_is_uploaded_despite_a_refused_setting() {
    for (settings, name) in [
        (json!({"s3.sse.type": "custom", "s3.sse.key": "hunter2"}), "s3.sse.type"),
        (json!({"s3.sse.key": "hunter2"}), "s3.sse.key"),
        (json!({"s3.sse.type": "kms", "s3.sse.key": "hunter2\nx"}), "s3.sse.key"),
        (json!({"s3.cse.enabled": true}), "s3.cse.enabled"),
    ] {
        for (general, config) in [(&settings, &json!({})), (&json!({}), &settings)] {
            let error = upload(general, config, &json!({})).await.unwrap_err();
            assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
        }
    }
    let issued =
        json!({"s3.remote-signing-enabled": "true", "s3.access-key-id": "id", "s3.secret-access-key": "s"});
    assert!(upload(&json!({}), &issued, &json!({})).await.unwrap().contains("Credential=id/"));
    // The user has provided an access key.
    assert!(upload(&json!({}), &json!({"s3.remote-signing-enabled": "true"}), &json!({})).await.is_ok());
}

#[test]
fn settings_are_refused_only_if_they_protect_the_bucket() {
    // Whether a setting is refused without, and with, credentials from the catalog or the user.
    let (always, without_credentials, never) = ([true, true], [true, false], [false, false]);
    for (scheme, setting, expected) in [
        ("s3", "s3.cse.kms-key-id=k", always),
        ("s3", "s3.sse.context=c", always),
        ("s3", "hadoop.fs.s3a.encryption.algorithm=CSE-KMS", always),
        ("s3", "s3.access-points.b=arn", always),
        ("s3", "client.assume-role.arn=arn", always),
        ("s3", "s3.role-arn=arn", always),
        ("s3", "s3.acl=bucket-owner-full-control", always),
        ("gs", "gcs.encryption-key=k", always),
        ("gs", "gcs.kms-key-name=k", always),
        ("gs", "gcs.impersonate.service-account=a", always),
        ("az", "adls.encryption-scope=s", always),
        ("s3", "s3.remote-signing-enabled=true", without_credentials),
        ("s3", "s3.signer=S3V4RestSigner", without_credentials),
        ("s3", "s3.access-grants.enabled=true", without_credentials),
        ("s3", "client.credentials-provider=Class", without_credentials),
        ("az", "adls.token-credential-provider=Class", without_credentials),
        ("s3", "s3.remote-signing-enabled=False", never),
        ("s3", "s3.access-points.kms-logs=arn", never),
        ("s3", "s3.write.storage-class=GLACIER_IR", never),
        ("s3", "s3.session-token=t", never),
        ("s3", "gcs.encryption-key=k", never),
        ("gs", "client.assume-role.arn=arn", never),
        ("az", "adls.sas-token.crypto.dfs.core.windows.net=t", never),
    ] {
        let (name, value) = setting.split_once('=').unwrap();
        let is_refused = |has_credentials| {
            check_bucket(scheme, "b", &Settings::from([(name, value)]), has_credentials)
                .is_err_and(|why| why.contains(name))
        };
        assert_eq!([false, true].map(is_refused), expected, "{setting}");
    }
}

#[tokio::test]
async fn an_encrypted_table_is_not_written() {
    let mut plain = empty_table("file:/t");
    plain.1["config"] = json!({"encryption.kms-type": "aws"});
    let [mut by_property, mut by_config] = [plain.clone(), plain.clone()];
    by_property.1["metadata"]["properties"]["encryption.key-id"] = "hunter2".into();
    by_config.1["config"]["encryption.key-id"] = "hunter2".into();
    for encrypted in [by_property, by_config] {
        let server = Server::start(None, &[ok(), encrypted.clone(), plain.clone(), encrypted]).await;
        let warehouse = server.warehouse(CatalogAuth::None);
        let open = || Table::open(&warehouse, "t", "t", Opening::default());
        for error in [open().await.err(), open().await.unwrap().refresh().await.err()] {
            let error = error.unwrap().to_string();
            assert!(error.contains("encryption.key-id") && !error.contains("hunter2"), "{error}");
        }
    }
}
