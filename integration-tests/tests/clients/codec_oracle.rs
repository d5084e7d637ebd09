//! The same messages through an independent implementation, in the versions that it knows: the third witness. Never on
//! hostile input, since it allocates what a count claims.
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

#[path = "../../../crates/protocol/tests/it/codec/filler.rs"]
mod filler;
#[path = "../../../crates/protocol/tests/it/codec/recordings.rs"]
mod recordings;

use self::filler::{every, fill, fill_without_foreign_tags};
use self::recordings::{Exchange, RECORDINGS, exchanges};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use ottla_protocol::error_response::{self, Request};
use ottla_protocol::generated::{self, ErrorCode};
use ottla_protocol::schema::{self, Kind, Schema};
use ottla_protocol::wire::Reader;
use proptest::prelude::*;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The bytes it wrote and how many it left unread, or what it said.
type Outcome = Result<(Bytes, usize), String>;

/// The other implementation's API, if it knows the message in this version.
fn known(schema: &Schema, version: i16) -> Option<ApiKey> {
    let api = ApiKey::try_from(schema.key?).ok()?;
    let known = api.valid_versions();
    // Its list of versions is ahead of some of its messages.
    let missing = match schema.name {
        "InitProducerIdRequest" | "InitProducerIdResponse" => 6,
        "OffsetCommitRequest" | "OffsetCommitResponse" | "OffsetFetchRequest" | "OffsetFetchResponse" => 10,
        _ => i16::MAX,
    };
    (version >= known.min && version <= known.max && version < missing).then_some(api)
}

/// Has the other implementation read the error response to a request, to its last byte. Returns whether it knows the version.
fn check_error_response(api: generated::ApiKey, version: i16, body: Bytes) -> bool {
    const CODE: ErrorCode = ErrorCode::NotEnoughReplicas;
    let Some(other) = known(schema::of_api(Kind::Response, api.code()).unwrap(), version) else {
        return false;
    };
    let request = Request::read(api, version, Reader::new(body)).unwrap();
    let mut response = request.error_response(CODE, "why").unwrap();
    let decoded = ResponseKind::decode(other, &mut response, version);
    let text = format!("{api:?} {version}: {decoded:?}");
    assert!(decoded.is_ok() && response.is_empty(), "{text}");
    assert_eq!(text.contains(&format!("error_code: {},", CODE.code())), request.can_fail(), "{text}");
    true
}

/// What the other implementation makes of the message; `None` where it does not know the version.
fn recode(schema: &Schema, version: i16, message: &Bytes) -> Option<Outcome> {
    let api = known(schema, version)?;
    let mut from = message.clone();
    let mut to = BytesMut::new();
    let result = match schema.kind {
        Kind::Request => {
            RequestKind::decode(api, &mut from, version).and_then(|m| m.encode(&mut to, version))
        }
        Kind::Response => {
            ResponseKind::decode(api, &mut from, version).and_then(|m| m.encode(&mut to, version))
        }
        _ => return None,
    };
    Some(result.map(|()| (to.freeze(), from.len())).map_err(|e| format!("{e:#}")))
}

#[test]
fn an_independent_implementation_reads_and_writes_the_same() {
    let seen = RefCell::new(BTreeSet::new());
    every(32, |schema, version, tape| {
        let message = Bytes::from(fill_without_foreign_tags(schema, version, tape));
        if let Some(again) = recode(schema, version, &message) {
            prop_assert_eq!(again, Ok((message, 0)));
            seen.borrow_mut().insert((schema.name, version));
        }
        Ok(())
    });
    let count = seen.borrow().len();
    println!("{count} messages and versions compared");
    assert!(count > 450, "only {count} messages and versions were compared");
}

#[test]
fn an_independent_implementation_reads_the_error_response_of_every_version() {
    let mut compared = 0;
    for api in generated::ApiKey::ALL.iter().copied().filter(|api| error_response::exists(*api)) {
        let (min, max) = api.served_versions().unwrap();
        let schema = schema::of_api(Kind::Request, api.code()).unwrap();
        for version in min..=max {
            // Each array has that many entries.
            for count in [0, 1, 2] {
                let body = Bytes::from(fill(schema, version, &[count; 20_000]));
                compared += usize::from(check_error_response(api, version, body) && count == 1);
            }
        }
    }
    println!("{compared} APIs and versions compared");
    assert!(compared > 220, "only {compared} APIs and versions were compared");
}

#[test]
fn an_independent_implementation_reads_the_error_responses_to_real_clients() {
    for (name, _) in RECORDINGS {
        let mut compared = 0;
        for Exchange { api, version, request, .. } in exchanges(name) {
            if api.served_versions().is_some_and(|(min, max)| (min..=max).contains(&version)) {
                compared += usize::from(check_error_response(api, version, request));
            }
        }
        assert!(compared > 0, "no response to {name} was compared");
    }
}
