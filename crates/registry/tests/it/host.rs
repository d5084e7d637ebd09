//! A registry with its topic in memory.

use std::collections::HashMap;

use ottla_registry::{AllRights, Call, Limits, Operation, Outcome, Record, Registry, Rights, Unreadable};
use serde_json::{Value, json};

pub const ANYBODY: Call<'static> = Call { rights: &AllRights, cluster_id: "cluster", read_only: None };

#[derive(Default)]
pub struct Host {
    pub registry: Registry,
    /// With their offsets.
    pub log: Vec<(i64, Record)>,
}

impl Host {
    pub fn with(limits: Limits) -> Self {
        Self { registry: Registry::new(limits), log: Vec::new() }
    }

    pub fn append(&mut self, record: Record) -> Result<(), Unreadable> {
        let offset = self.log.last().map_or(0, |(offset, _)| offset + 1);
        let applied = self.registry.apply(offset, Some(&record.key), record.value.as_deref());
        self.log.push((offset, record));
        applied
    }

    /// A record of another registry.
    pub fn found(&mut self, key: &str, value: Option<&str>) -> Result<(), Unreadable> {
        self.append(Record { key: key.into(), value: value.map(Into::into) })
    }

    /// `request` is a method and a path.
    pub fn send(
        &mut self,
        call: &Call<'_>,
        request: &str,
        content_type: Option<&str>,
        body: &str,
    ) -> Outcome {
        let (method, target) = request.split_once(' ').unwrap();
        let operation = match Operation::parse(method, target, content_type, body.as_bytes()) {
            Ok(operation) => operation,
            Err(response) => {
                return Outcome { response, records: Vec::new(), limit: None };
            }
        };
        let outcome = self.registry.answer(&operation, call);
        assert!(
            outcome.records.is_empty() || operation.writes() && outcome.response.status < 300,
            "{request}"
        );
        for record in &outcome.records {
            self.append(record.clone()).unwrap();
        }
        outcome
    }

    /// The answer, or only the code of an error.
    pub fn ask_as(&mut self, rights: &dyn Rights, request: &str, body: Value) -> Value {
        let response = self.send(&Call { rights, ..ANYBODY }, request, None, &body.to_string()).response;
        let answer = serde_json::from_str(&response.body).unwrap_or(Value::String(response.body));
        if response.status < 400 { answer } else { answer["error_code"].clone() }
    }

    pub fn ask(&mut self, request: &str, body: Value) -> Value {
        self.ask_as(&AllRights, request, body)
    }

    pub fn get(&mut self, path: &str) -> Value {
        self.ask(&format!("GET {path}"), Value::Null)
    }

    pub fn delete(&mut self, path: &str) -> Value {
        self.ask(&format!("DELETE {path}"), Value::Null)
    }

    /// The id, or the code of an error.
    pub fn register(&mut self, subject: &str, body: Value) -> Value {
        let answer = self.ask(&format!("POST /subjects/{subject}/versions"), body);
        answer.get("id").unwrap_or(&answer).clone()
    }

    /// The words of a refusal.
    pub fn refusal(&mut self, request: &str, body: Value) -> String {
        self.send(&ANYBODY, request, None, &body.to_string()).response.message().unwrap()
    }

    pub fn restarted(&self) -> Self {
        Self::reading(self.log.clone())
    }

    /// Restarted after a compaction that has also dropped the tombstones.
    pub fn compacted(&self) -> Self {
        let last: HashMap<_, _> = self.log.iter().map(|(offset, record)| (&record.key, *offset)).collect();
        let kept =
            self.log.iter().filter(|(offset, record)| last[&record.key] == *offset && record.value.is_some());
        Self::reading(kept.cloned().collect())
    }

    /// All that it says of its state.
    pub fn state(&mut self) -> Vec<Value> {
        let mut state = ["/schemas?deleted=true&subjectPrefix=:*:", "/contexts", "/config", "/mode"]
            .map(|it| self.get(it))
            .to_vec();
        for subject in self.get("/subjects?deleted=true").as_array().unwrap() {
            let subject = subject.as_str().unwrap().replace('/', "%2F");
            state.extend(
                ["config", "mode"].map(|it| self.get(&format!("/{it}/{subject}?defaultToGlobal=true"))),
            );
        }
        state.push(format!("{:?}", self.registry.size()).into());
        state
    }

    fn reading(log: Vec<(i64, Record)>) -> Self {
        let mut registry = Registry::default();
        for (offset, record) in &log {
            // What is skipped was reported to the test when it was appended.
            registry.apply(*offset, Some(&record.key), record.value.as_deref()).ok();
        }
        Self { registry, log }
    }
}

/// The body with an Avro record whose fields are `int`s without defaults.
pub fn record(name: &str, fields: &[&str]) -> Value {
    let fields: Vec<_> = fields.iter().map(|name| json!({"name": name, "type": "int"})).collect();
    json!({"schema": json!({"type": "record", "name": name, "fields": fields}).to_string()})
}

/// The body with an Avro record that holds the record `target`, which is the first version of `subject`.
pub fn referring(name: &str, target: &str, subject: &str) -> Value {
    let schema = json!({"type": "record", "name": name, "fields": [{"name": "part", "type": target}]});
    json!({"schema": schema.to_string(), "references": [{"name": target, "subject": subject, "version": 1}]})
}

pub fn with(mut body: Value, more: Value) -> Value {
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body
}
