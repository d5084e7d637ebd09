//! The client against a registry over HTTP that gives prepared answers, as other registries than ours do.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;

/// The heads of the requests so far.
type Asked = Arc<Mutex<Vec<String>>>;

/// An answer is for the requests that begin with its text. All others get 404.
async fn serve(answers: Vec<(&'static str, u16, Value)>) -> (Registry, Asked) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, asked) = (listener.local_addr().unwrap(), Asked::default());
    let heads = asked.clone();
    // It ends with the test's runtime.
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let length = head
                .lines()
                .find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
            let head = head.replacen(" /prefix/", " /", 1);
            let answer = answers.iter().find(|(request, ..)| head.starts_with(request));
            let (status, body) =
                answer.map_or((404, "<html>".to_owned()), |(_, status, body)| (*status, body.to_string()));
            heads.lock().unwrap().push(head);
            let length = body.len();
            let head = format!(
                "HTTP/1.1 {status} X\r\nLocation: http://{address}/moved\r\nContent-Length: {length}"
            );
            stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        }
    });
    (Registry::remote(&Remote::parse(&format!("http://me:hush@{address}/prefix/")).unwrap()), asked)
}

fn record(name: &str, field: &str) -> String {
    json!({"type": "record", "name": name, "fields": [{"name": "f", "type": field}]}).to_string()
}

fn version(subject: &str, schema: String, references: Value) -> Value {
    json!({"subject": subject, "version": 1, "id": 7, "schema": schema, "references": references})
}

#[tokio::test]
async fn the_login_goes_to_the_url_and_no_further() {
    let (registry, asked) =
        serve(vec![("GET /subjects?", 307, json!([])), ("GET /config", 401, json!("hush"))]).await;
    let errors =
        [registry.subjects(false).await.unwrap_err(), registry.compatibility(None).await.unwrap_err()];
    assert!(errors[0].to_string().contains("redirect") && errors[1].is_denied());
    assert!(!format!("{errors:?}").contains("hush"));
    assert!(registry.delete("..", None, false).await.is_err());
    let asked = asked.lock().unwrap();
    assert!(asked.len() == 2 && asked[0].contains("Basic bWU6aHVzaA=="), "{asked:?}");
}

#[tokio::test]
async fn references_are_followed_in_their_context_and_asked_for_once() {
    let refers = |name: &str| json!([{"name": name, "subject": name, "version": 1}]);
    let (registry, asked) = serve(vec![
        (
            "GET /schemas/ids/7?subject=t-value",
            200,
            json!({"schema": record("A", "B"), "references": refers("B")}),
        ),
        ("GET /schemas/ids/7/subjects", 200, json!([":.eu:t-value"])),
        ("GET /subjects/%3A.eu%3AB/versions/1", 200, version("B", record("B", "C"), refers("C"))),
        ("GET /subjects/%3A.eu%3AC/versions/1", 200, version("C", record("C", "int"), refers("B"))),
    ])
    .await;
    let (decoder, id) = (Decoder::new(registry), SchemaId::Id(7));
    for (header, payload) in [(None, id.frame(&[2])), (Some(id.frame(b"")), vec![2])] {
        let decoded = decoder.decode("t", Part::Value, header.as_deref(), &payload).await;
        assert!(
            matches!(&decoded, Decoded::Json { json, .. } if json == r#"{"f":{"f":{"f":1}}}"#),
            "{decoded:?}"
        );
        let other = decoder
            .encode_like("t", Part::Value, header.as_deref(), &payload, r#"{"f":{"f":{"f":2}}}"#)
            .await;
        assert_eq!(other.unwrap(), [&payload[..payload.len() - 1], &[4]].concat());
    }
    assert!(matches!(decoder.decode("t", Part::Value, None, &id.frame(b"")).await, Decoded::Unfit { .. }));
    assert!(matches!(decoder.decode("t", Part::Key, None, &7_i64.to_be_bytes()).await, Decoded::Plain));
    assert_eq!(asked.lock().unwrap().len(), 4);
}

#[tokio::test]
async fn other_requests_stand_in_for_those_that_a_registry_lacks() {
    let (registry, _) = serve(vec![
        ("GET /subjects?", 200, json!(["s", "gone"])),
        ("GET /subjects/s/versions/latest", 200, version("s", record("A", "int"), Value::Null)),
        ("GET /subjects/s/versions?", 200, json!([1])),
        (
            "POST /compatibility/subjects/s/versions/latest",
            200,
            json!({"is_compatible": false, "messages": ["why"]}),
        ),
        ("GET /config ", 200, json!({"compatibilityLevel": "FULL"})),
    ])
    .await;
    let [only] = &registry.latest_versions().await.unwrap()[..] else { panic!("one subject has a version") };
    let verdict = registry.check("s", &only.source, None, false).await.unwrap();
    assert_eq!(verdict, Verdict::Incompatible(vec!["why".to_owned()]));
    assert_eq!(
        registry.compatibility(Some("s")).await.unwrap(),
        Compatibility { level: "FULL".to_owned(), is_inherited: true }
    );
    assert!(registry.check("other", &only.source, None, false).await.is_err(), "a wrong URL passes no check");
}

#[tokio::test]
async fn no_check_passes_what_the_registry_would_refuse() {
    let no_subject = json!({"error_code": 40401, "message": "no subject"});
    let (registry, _) = serve(vec![
        ("GET /subjects/all/versions?", 200, json!([1, 2, 3])),
        ("GET /subjects/last/versions?", 200, json!([1, 2, 3])),
        ("GET /subjects/", 404, no_subject),
        ("GET /config/all", 200, json!({"compatibilityLevel": "FULL_TRANSITIVE"})),
        ("GET /config/last", 200, json!({"compatibilityLevel": "FULL"})),
        ("POST /compatibility/subjects/all/versions/1", 200, json!({"is_compatible": false})),
        ("POST /compatibility/subjects/all/versions/", 200, json!({"is_compatible": true})),
        ("POST /compatibility/subjects/last/versions/latest", 200, json!({"is_compatible": true})),
        ("POST /compatibility/subjects/strict/versions?", 422, json!({"error_code": 42201, "message": "no"})),
    ])
    .await;
    let source = Source { kind: SchemaType::Avro, text: record("A", "int"), references: Vec::new() };
    for (subject, verdict) in [
        ("all", Some(Verdict::Incompatible(Vec::new()))),
        ("last", Some(Verdict::Compatible)),
        ("new", Some(Verdict::NewSubject)),
        ("strict", None),
        ("all\r", None),
        (":.eu:", None),
    ] {
        assert_eq!(registry.check(subject, &source, None, false).await.ok(), verdict, "{subject}");
    }
    let text = "message M { optional bool a = 1; optional bool b = 1; }".to_owned();
    let merged = Source { kind: SchemaType::Protobuf, text, references: Vec::new() };
    for (subject, version) in [("last", None), ("all", Some(2)), ("new", None)] {
        let error = registry.check(subject, &merged, version, false).await.unwrap_err();
        assert!(error.to_string().contains("M.b: a has the number 1 too"), "{error}");
    }
}

async fn viewed(decoder: &Decoder, header: Option<&[u8]>, payload: &[u8]) -> String {
    match decoder.view_of("t", Part::Value, header, Some(payload)).await {
        View::Typed(typed) => typed.value().map_or("unfit".to_owned(), |value| value.to_json()),
        other => format!("{other:?}").split('(').next().unwrap().to_owned(),
    }
}

#[tokio::test]
async fn a_view_distinguishes_bad_records_from_registry_failures() {
    let messages = "message A {} message B { optional int32 n = 1; }";
    let (registry, _) = serve(vec![
        ("GET /schemas/ids/1?", 200, json!({"schema": messages, "schemaType": "PROTOBUF"})),
        ("GET /schemas/ids/2?", 200, json!({"schema": "invalid"})),
        ("GET /schemas/ids/3", 404, json!({"error_code": 40403, "message": "not found"})),
        ("GET /schemas/ids/5?", 403, json!({"error_code": 40301, "message": "denied"})),
        ("GET /schemas/ids/6?", 500, json!({"error_code": 50001, "message": "failed"})),
        ("GET /schemas/ids/7?", 200, json!("a login page")),
    ])
    .await;
    let (decoder, framed) = (Decoder::new(registry), |id, body: &[u8]| SchemaId::Id(id).frame(body));
    for (payload, expected) in [
        (b"text".to_vec(), "Plain"),
        (framed(i32::MAX, b""), "Plain"),
        (br#"{"schema":{"type":"int8"},"payload":1}"#.to_vec(), "1"),
        (framed(1, &[2, 2, 8, 7]), r#"{"n":7}"#),
        (framed(1, &[2, 2, 8]), "unfit"),
        (framed(1, &[2, 4]), "Undecodable"),
        (framed(2, b""), "Undecodable"),
        (framed(3, b""), "Undecodable"),
        (framed(4, b""), "Unavailable"),
        (framed(5, b""), "Unavailable"),
        (framed(6, b""), "Unavailable"),
        (framed(7, b""), "Unavailable"),
    ] {
        assert_eq!(viewed(&decoder, None, &payload).await, expected, "{payload:?}");
    }
    assert_eq!(viewed(&decoder, Some(&framed(1, &[2, 2])), &[8, 7]).await, r#"{"n":7}"#);
    assert_eq!(viewed(&decoder, Some(&framed(1, &[2, 2, 8])), &[7]).await, "Undecodable");
}

#[tokio::test]
async fn the_recent_schema_does_not_change_a_view() {
    let messages = "message A { optional int32 a = 1; } message B { optional int32 b = 1; }";
    let records: [(Option<&[u8]>, &[u8]); 6] = [
        (None, &[0, 0, 0, 0, 1, 0, 8, 7]),
        (None, &[0, 0, 0, 0, 1, 2, 2, 8, 7]),
        (None, &[0, 0, 0, 0, 2, 14]),
        (None, &[0, 0, 0, 0, 2, 0, 0x30, 0x41]),
        (Some(&[0, 0, 0, 0, 2]), &[0, 0, 0, 0, 2, 14]),
        (None, br#"{"schema":{"type":"int8"},"payload":1}"#),
    ];
    let schema = Schema::parse(SchemaType::Avro, &record("B", "double"), &[]).unwrap();
    for file in [None, Some(SchemaFile::new(schema, None).unwrap())] {
        let (registry, _) = serve(vec![
            ("GET /schemas/ids/1?", 200, json!({"schema": messages, "schemaType": "PROTOBUF"})),
            ("GET /schemas/ids/2?", 200, json!({"schema": record("A", "int")})),
        ])
        .await;
        let (decoder, mut recent) = (Decoder::new(registry).with_file(file), RecentSchema::default());
        for (header, payload) in records.into_iter().flat_map(|record| [record; 2]) {
            let view = decoder.view_next(&mut recent, "t", Part::Value, header, Some(payload)).await;
            let found = view.value().map_or("unfit".to_owned(), |value| value.to_json());
            assert_eq!(found, viewed(&decoder, header, payload).await, "{payload:?}");
        }
    }
}

#[tokio::test]
async fn a_schema_file_decodes_values_without_an_id() {
    let (registry, _) = serve(vec![
        ("GET /schemas/ids/2?", 200, json!({"schema": record("A", "int")})),
        ("GET /schemas/ids/1073741824?", 200, json!({"schema": record("A", "int")})),
        ("GET /schemas/ids/3", 404, json!({"error_code": 40403, "message": "not found"})),
    ])
    .await;
    let schema = Schema::parse(SchemaType::Avro, &record("B", "double"), &[]).unwrap();
    let decoder = Decoder::new(registry).with_file(Some(SchemaFile::new(schema, None).unwrap()));
    for (payload, expected) in [
        (&0.1_f64.to_le_bytes()[..], r#"{"f":0.1}"#),
        // This double begins like the id 2.
        (&[0, 0, 0, 0, 2, 0, 0x30, 0x41], r#"{"f":1048578.0}"#),
        (&[0, 0, 0, 0, 2, 14], r#"{"f":7}"#),
        // This value matches both schemas.
        (&[0, 0, 0, 0, 2, 0x80, 0x80, 1], r#"{"f":8192}"#),
        (&[0, 0x40, 0, 0, 0, 0x80, 0x80, 1], r#"{"f":8192}"#),
        (&[0, 0x40, 0, 0, 0, 14], r#"{"f":7}"#),
        (b"text", "unfit"),
    ] {
        assert_eq!(viewed(&decoder, None, payload).await, expected);
        assert_eq!(decoder.decode("t", Part::Value, None, payload).await.json().unwrap_or("unfit"), expected);
    }
    let unknown = &[0, 0, 0, 0, 3, 14][..];
    let problems = [
        decoder.view_of("t", Part::Value, None, Some(unknown)).await.value().unwrap_err(),
        decoder.decode("t", Part::Value, None, unknown).await.problem().unwrap(),
    ];
    assert!(problems.iter().all(|it| it.contains("the schema file")), "{problems:?}");
    assert!(matches!(decoder.view_of("t", Part::Key, None, Some(b"some key")).await, View::Plain(_)));
    // The response for the id 4 is a proxy's page. Only the first value matches the file.
    for payload in [&[0, 0, 0, 0, 4, 0x80, 0x80, 1][..], &[0, 0, 0, 0, 4, 14]] {
        assert!(matches!(decoder.view_of("t", Part::Value, None, Some(payload)).await, View::Unavailable(_)));
    }
}

#[tokio::test]
async fn exhaustive_decoder_looks_up_every_id() {
    let (registry, asked) =
        serve(vec![("GET", 404, json!({"error_code": 40403, "message": "not found"}))]).await;
    let decoder = Decoder::new(registry).exhaustive(true);
    let is_looked_up = async |id: u8| {
        decoder.view_of("t", Part::Value, None, Some(&[0, 0x70, 0, 0, id])).await;
        asked.lock().unwrap().drain(..).count() > 0
    };
    for id in 0..30 {
        assert!(is_looked_up(id).await);
    }
    assert!(!is_looked_up(0).await);
    decoder.refresh("t");
    assert!(is_looked_up(0).await);
}

#[tokio::test]
async fn the_context_of_a_schema_is_not_guessed() {
    let references = json!([{"name": "B", "subject": "B", "version": 1}]);
    let top = json!({"schema": record("A", "B"), "references": references});
    let (registry, _) = serve(vec![
        ("GET /contexts", 200, json!([".", ".eu"])),
        ("GET /subjects/B/", 200, version("B", record("B", "boolean"), json!([]))),
        ("GET /subjects/%3A.eu%3AB/", 200, version("B", record("B", "int"), json!([]))),
        // A proxy's page answers the request for id 1 with a subject, and that for the subjects of id 2.
        ("GET /schemas/ids/1 ", 200, json!({"schema": record("A", "int")})),
        ("GET /schemas/ids/2?", 200, top.clone()),
        (
            "GET /schemas/guids/01010101-0101-0101-0101-010101010101/ids",
            200,
            json!([{"context": ".", "id": 3}, {"context": ".eu", "id": 4}]),
        ),
        ("GET /schemas/guids/", 200, top),
        ("GET /schemas/ids/3/subjects", 200, json!(["other-value"])),
        ("GET /schemas/ids/4/subjects", 200, json!([":.eu:t-value"])),
    ])
    .await;
    let decoder = Decoder::new(registry);
    for payload in [[0, 0, 0, 0, 1, 0], [0, 0, 0, 0, 2, 0]] {
        assert!(matches!(
            decoder.view_of("t", Part::Value, None, Some(&payload)).await,
            View::Unavailable(_)
        ));
    }
    assert_eq!(viewed(&decoder, Some(&[1; 17]), &[0]).await, r#"{"f":{"f":0}}"#);
}
