//! The pages about schemas, with a registry that is a script behind a URL.

use axum::http::{StatusCode, Uri};
use serde_json::{Value, json};

use super::pages::between;
use super::*;

const SUBJECT: &str = "<i>a/b-value";

/// The second has another field, and refers to a newer version.
fn version(subject: &str, number: i32) -> Value {
    let fields = [json!({"name": "total", "type": "int"}), json!({"name": "<b>note", "type": "string"})];
    let schema = json!({"fields": fields[..number as usize], "name": "Order", "type": "record"});
    let references = [json!({"name": "Money", "subject": "money", "version": number})];
    json!({"subject": subject, "version": number, "id": 6 + number, "schema": schema.to_string(), "references": references})
}

/// Version 1 of [`SUBJECT`] is deleted.
async fn registry(uri: Uri) -> (StatusCode, String) {
    let parts: Vec<&str> = uri.path().split('/').skip(1).collect();
    let with_deleted = uri.query().is_some_and(|query| query.contains("deleted=true"));
    let body = match parts[..] {
        [_, "secret", ..] => {
            return (StatusCode::FORBIDDEN, json!({"error_code": 40301, "message": "<i>No."}).to_string());
        }
        ["subjects"] => {
            (0..60).map(|number| format!("topic-{number}-key")).chain([SUBJECT.to_owned()]).collect()
        }
        ["schemas"] => {
            let others = (0..60).map(|number| version(&format!("topic-{number}-key"), 1));
            others.chain([version(SUBJECT, 2)]).collect()
        }
        ["schemas", "ids", "8"] => version(SUBJECT, 2),
        ["schemas", "ids", "8", "versions"] => json!([{"subject": SUBJECT, "version": 2}]),
        ["subjects", _, "versions"] if with_deleted => json!([1, 2]),
        ["subjects", _, "versions"] => json!([2]),
        ["subjects", _, "versions", "1"] if with_deleted => version(SUBJECT, 1),
        ["subjects", _, "versions", "2"] => version(SUBJECT, 2),
        ["config", _] => json!({"compatibilityLevel": "FULL"}),
        ["mode", _] => json!({"mode": "READONLY"}),
        _ => {
            return (
                StatusCode::NOT_FOUND,
                json!({"error_code": 40402, "message": "None such."}).to_string(),
            );
        }
    };
    (StatusCode::OK, body.to_string())
}

async fn browser() -> Browser {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let remote = Remote::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    tokio::spawn(axum::serve(listener, Router::new().fallback(registry)).into_future());
    Browser::with_registry(Admission::Open, false, Some(remote)).await
}

#[tokio::test]
async fn subjects_are_paged_and_sorted_and_lead_to_their_versions() {
    let mut browser = browser().await;
    assert!(browser.get("/schemas").await.body.contains("1–50 of 61"));
    let sorted = browser.get("/schemas?sort=-subject&q=5+KEY").await.body;
    assert_eq!(between(&sorted, "/subject?name=", "\"")[..2], ["topic-59-key", "topic-58-key"]);

    let list = browser.get("/schemas").await.body;
    let latest = browser.follow(&list, "&lt;i&gt;a/b-value").await;
    for text in ["Version 2", "FULL", "READONLY", "money, version 2", "&lt;b&gt;note"] {
        assert!(latest.contains(text), "{text} in {latest}");
    }
    assert!(!latest.contains("is deleted") && !latest.contains("<i>") && !latest.contains("<b>"));
    assert!(browser.get("/subject?name=a&version=1").await.body.contains("is deleted"));
    let by_id = browser.get("/schema?id=8").await.body;
    assert_eq!(browser.follow(&by_id, "&lt;i&gt;a/b-value, version 2").await.matches("Version 2").count(), 1);
}

#[tokio::test]
async fn the_difference_of_one_line_texts_has_only_what_changed() {
    let page = browser().await.get("/subject/difference?name=a&from=1&to=2").await.body;
    let (added, removed) =
        (between(&page, "<ins>", "</ins>").concat(), between(&page, "<del>", "</del>").concat());
    assert!(added.contains("&lt;b&gt;note") && added.contains("money, version 2"), "{added}");
    assert!(removed.contains("money, version 1") && !removed.contains("Order"), "{removed}");
    assert!(!added.contains("Order") && page.contains("Order"), "{added}");
}

#[tokio::test]
async fn what_cannot_be_shown_says_why() {
    let mut browser = browser().await;
    for (path, status, text) in [
        ("/subject?name=secret", 403, "&lt;i&gt;No."),
        ("/subject?name=a&version=3", 404, "None such."),
        ("/subject/difference?name=a&from=0", 400, "must be a positive integer"),
        ("/schema?id=x", 400, "a number or a GUID"),
    ] {
        let answer = browser.get(path).await;
        assert!(answer.status == status && answer.body.contains(text), "{path}: {}", answer.body);
    }
}
