//! What Confluent's registry 8.3.1 answered and wrote. Our answers may have more fields.

use serde_json::Value;

use crate::host::{ANYBODY, Host, record};

type SameText = fn(&str, &str) -> bool;

#[test]
fn requests_get_confluents_answers_and_a_replay_gives_the_same_state() {
    let mut host = replay(include_str!("../fixtures/requests.jsonl"), |one, other| one == other);
    assert_replays(&mut host);
}

#[test]
fn a_topic_of_confluent_is_taken_over() {
    assert_replays(&mut replay(include_str!("../fixtures/topic-confluent.jsonl"), is_same_meaning));
}

#[test]
fn a_topic_of_karapace_is_taken_over() {
    assert_replays(&mut replay(include_str!("../fixtures/topic-karapace.jsonl"), is_same_meaning));
}

#[test]
fn our_records_are_confluents_byte_for_byte() {
    let mut host = Host::default();
    let mut ask =
        |request, body: &str| assert!(host.send(&ANYBODY, request, None, body).response.status < 300);
    let schema =
        |name| format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"id","type":"long"}}]}}"#);
    let body = |name, more| format!(r#"{{"schema":{}{more}}}"#, Value::from(schema(name)));
    ask("PUT /mode/legacy", r#"{"mode":"IMPORT"}"#);
    ask("POST /subjects/orders/versions", &body("Order", ""));
    ask("POST /subjects/legacy/versions", &body("Old", r#","id":100,"version":5"#));
    ask("DELETE /mode/legacy", "");
    ask("PUT /mode/owned", r#"{"mode":"IMPORT"}"#);
    ask(
        "POST /subjects/owned/versions",
        &body("Order", r#","id":14,"metadata":{"properties":{"owner":"billing"}}"#),
    );
    ask("PUT /config", r#"{"compatibility":"FORWARD"}"#);
    ask("PUT /config/orders", r#"{"compatibility":"FULL_TRANSITIVE"}"#);
    ask("POST /subjects/drafts/versions", &body("Draft", ""));
    ask("DELETE /subjects/drafts", "");
    ask("POST /subjects/:.test:other/versions", &body("Order", ""));
    let theirs: Vec<_> = lines(include_str!("../fixtures/topic-confluent.jsonl")).collect();
    let text = |bytes: &[u8]| Value::from(str::from_utf8(bytes).unwrap());
    let is_theirs = |record: &ottla_registry::Record| {
        let (key, value) = (text(&record.key), record.value.as_deref().map_or(Value::Null, text));
        theirs.iter().any(|line| line["key"] == key && line["value"] == value)
    };
    // The others have subjects or ids that the recording does not have.
    let others = host.log.iter().filter(|(_, record)| !is_theirs(record)).map(|(offset, _)| *offset);
    assert_eq!((others.collect::<Vec<_>>(), host.log.len()), (vec![5, 6, 10, 13], 14));
}

fn assert_replays(host: &mut Host) {
    let mut others = [host.restarted(), host.compacted()];
    let (state, id) = (host.state(), host.register("next", record("Next", &[])));
    for other in &mut others {
        assert_eq!(other.state(), state);
        assert_eq!(other.register("next", record("Next", &[])), id);
    }
}

fn lines(fixture: &str) -> impl Iterator<Item = Value> {
    fixture.lines().map(|line| serde_json::from_str(line).unwrap())
}

/// Records before the first request are what the topic had. Later ones are what it must have by then.
fn replay(fixture: &str, is_same: SameText) -> Host {
    let (mut host, mut has_begun, mut differences) = (Host::default(), false, Vec::new());
    for (index, line) in lines(fixture).enumerate() {
        has_begun |= line.get("method").is_some();
        let difference = match line["key"].as_str() {
            None => ask(&mut host, &line, is_same),
            Some(key) if has_begun => {
                let (_, record) = host.log.iter().rfind(|(_, record)| record.key == key.as_bytes()).unwrap();
                let value = serde_json::from_slice(record.value.as_ref().unwrap()).unwrap();
                let expected = serde_json::from_str(line["value"].as_str().unwrap()).unwrap();
                (!fits(&expected, &value, is_same)).then(|| value.to_string())
            }
            Some(key) => host.found(key, line["value"].as_str()).err().map(|error| error.to_string()),
        };
        differences.extend(difference.map(|got| format!("line {}: {got}", index + 1)));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    host
}

/// The response, if it is not the recorded one.
fn ask(host: &mut Host, line: &Value, is_same: SameText) -> Option<String> {
    let path = line["path"].as_str().unwrap();
    let request = format!("{} {path}", line["method"].as_str().unwrap());
    let body = line.get("body").map(|body| body.as_str().map_or_else(|| body.to_string(), str::to_owned));
    let content_type = line["headers"]["Content-Type"].as_str().or(Some(ottla_registry::CONTENT_TYPE));
    let response = host.send(&ANYBODY, &request, content_type, &body.unwrap_or_default()).response;
    let is_right = line["status"] == response.status
        && match line.get("text") {
            Some(text) => *text == response.body,
            None => {
                let (mut expected, mut answer) =
                    (line["answer"].clone(), serde_json::from_str(&response.body).unwrap());
                if line["any_order"] == true {
                    [&mut expected, &mut answer].into_iter().for_each(sort);
                }
                let must_explain = path.contains("verbose=true") && expected["is_compatible"] == false;
                fits(&expected, &answer, is_same)
                    && (response.status < 400 || answer["message"].as_str().is_some_and(|it| !it.is_empty()))
                    && (!must_explain || answer["messages"][0].is_string())
            }
        };
    (!is_right).then(|| format!("{request}: {response:?}"))
}

fn sort(list: &mut Value) {
    list.as_array_mut().unwrap().sort_by_key(|item| match item {
        Value::Object(_) => ["context", "subject", "version"].map(|key| item[key].to_string()).concat(),
        _ => item.to_string(),
    });
}

fn fits(expected: &Value, got: &Value, is_same: SameText) -> bool {
    match (expected, got) {
        (Value::Object(fields), Value::Object(_)) => {
            fields.iter().all(|(key, value)| match (value, &got[key]) {
                (Value::String(one), Value::String(other)) if key == "schema" => is_same(one, other),
                (_, other) => fits(value, other, is_same),
            })
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| fits(one, other, is_same))
        }
        _ => expected == got,
    }
}

fn is_same_meaning(one: &str, other: &str) -> bool {
    let meaning = |text: &str| {
        serde_json::from_str(text)
            .unwrap_or_else(|_| Value::from(text.split_whitespace().collect::<String>()))
    };
    meaning(one) == meaning(other)
}
