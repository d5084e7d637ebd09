//! The body of the fuzz target `key_store`; the tests of `ottla-transport` replay its corpus through the same function.

use ottla_transport::tls::fuzzing::read_jks;

/// The password of the stores in the corpus.
pub const PASSWORD: &str = "changeit";

/// A store holds no more than its own bytes, whatever its counts and lengths claim.
pub fn key_store(data: &[u8]) {
    if let Some(found) = read_jks(data, PASSWORD) {
        assert!(found.iter().map(Vec::len).sum::<usize>() <= data.len());
    }
}
