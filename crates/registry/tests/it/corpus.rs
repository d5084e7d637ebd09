//! The corpora of the fuzz targets `registry_record` and `registry_request`, replayed.

#[path = "../../../../fuzz/bodies/registry.rs"]
mod body;
#[path = "../../../../fuzz/replay.rs"]
mod replay;

fn lines(input: &[u8]) -> usize {
    str::from_utf8(input).unwrap().lines().count()
}

#[test]
fn registry_record() {
    for input in replay::replay("registry_record", 3, |data| _ = body::registry_record(data)) {
        assert_eq!(body::registry_record(&input), lines(&input), "{}", input.escape_ascii());
    }
}

#[test]
fn registry_request() {
    for input in replay::replay("registry_request", 3, |data| _ = body::registry_request(data)) {
        assert_eq!(body::registry_request(&input), lines(&input), "{}", input.escape_ascii());
    }
}
