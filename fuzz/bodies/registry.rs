//! The bodies of the fuzz targets `registry_record` and `registry_request`; the tests of `ottla-registry` replay their corpora through the
//! same functions.

#![allow(dead_code, reason = "each target uses one")]

use ottla_registry::{AllRights, Call, Operation, Registry};

const LINES_MAX: usize = 50;
/// What is asked of every state.
const PROBES: &str = r#"GET /schemas?subjectPrefix=:*:&deleted=true
GET /schemas/ids/1?format=resolved
GET /schemas/ids/1/versions
GET /subjects/a/versions/latest/referencedby
GET /config/a?defaultToGlobal=true
GET /mode
GET /contexts
POST /subjects/a/versions {"schema":"\"int\""}
DELETE /subjects/a
DELETE /subjects/a?permanent=true"#;

/// Each line is a record of `_schemas`: a key, and after a tab its value. Gives the number of those that were read.
pub fn registry_record(data: &[u8]) -> usize {
    let (mut registry, mut offset, mut count) = (Registry::default(), 0, 0);
    for line in lines(data) {
        let mut parts = line.splitn(2, |byte| *byte == b'\t');
        count += usize::from(registry.apply(offset, parts.next(), parts.next()).is_ok());
        offset += 1;
    }
    serve(&mut registry, &mut offset, PROBES.as_bytes());
    count
}

/// Each line is a request: method, target and body, with spaces between them. Gives the number of those that succeeded.
pub fn registry_request(data: &[u8]) -> usize {
    let (mut registry, mut offset) = (Registry::default(), 0);
    let count = serve(&mut registry, &mut offset, data);
    serve(&mut registry, &mut offset, PROBES.as_bytes());
    count
}

/// Only what says so writes, and the registry can read all that it writes.
fn serve(registry: &mut Registry, offset: &mut i64, requests: &[u8]) -> usize {
    let call = Call { rights: &AllRights, cluster_id: "fuzzed", read_only: None };
    let mut count = 0;
    for line in lines(requests) {
        let mut parts = line.splitn(3, |byte| *byte == b' ');
        let [method, target, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let [method, target] = [method, target].map(String::from_utf8_lossy);
        let Ok(operation) = Operation::parse(&method, &target, None, body) else { continue };
        let outcome = registry.answer(&operation, &call);
        let has_succeeded = outcome.response.status < 300;
        assert!(outcome.records.is_empty() || operation.writes() && has_succeeded);
        for record in outcome.records {
            registry.apply(*offset, Some(&record.key), record.value.as_deref()).expect("it wrote this");
            *offset += 1;
        }
        count += usize::from(has_succeeded);
    }
    count
}

fn lines(data: &[u8]) -> impl Iterator<Item = &[u8]> {
    data.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).take(LINES_MAX)
}
