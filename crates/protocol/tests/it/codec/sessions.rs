//! Whole recorded sessions of five clients with Kafka 4.3, in both directions: every frame decodes to its last byte
//! and encodes to the same bytes again.

use crate::codec::recordings::{Exchange, exchanges};
use bytes::Bytes;
use ottla_protocol::generated::ApiKey;
use ottla_protocol::schema::{self, Kind};
use std::collections::BTreeSet;

fn recode(kind: Kind, api: ApiKey, version: i16, body: Bytes) {
    let schema = schema::of_api(kind, api.code()).unwrap();
    let what = format!("{} {version}", schema.name);
    assert!(schema.versions.has(version), "{what} is not defined");
    let again = (schema.recode)(body.clone(), version).unwrap_or_else(|e| panic!("{what}: {e}"));
    assert!(again == body, "{what}: \n{body:?}\n{again:?}");
}

fn check(name: &str, frames_expected: usize) {
    let (mut frames, mut seen) = (0, BTreeSet::new());
    for Exchange { api, version, request, response } in exchanges(name) {
        seen.insert((api, version));
        frames += 1 + usize::from(response.is_some());
        recode(Kind::Request, api, version, request);
        if let Some(response) = response {
            recode(Kind::Response, api, version, response);
        }
    }
    println!("{name}: {frames} frames, {} APIs and versions", seen.len());
    assert_eq!(frames, frames_expected, "frames of {name}");
}

#[test]
fn aiokafka() {
    check("aiokafka", 166);
}

#[test]
fn java_client() {
    check("java-client", 294);
}

#[test]
fn kafka_python() {
    check("kafka-python", 102);
}

#[test]
fn kcat() {
    check("kcat", 116);
}

#[test]
fn librdkafka() {
    check("librdkafka", 576);
}
