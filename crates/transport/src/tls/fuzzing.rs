//! Access to JKS for the fuzz target `key_store`.

use super::jks;

/// The certificates of a store, and the keys that `password` decrypts. The store's hash is not checked, since a fuzzer cannot guess it.
#[must_use]
pub fn read_jks(store: &[u8], password: &str) -> Option<Vec<Vec<u8>>> {
    let mut found = Vec::new();
    for entry in jks::entries(store, None).ok()? {
        found.extend(entry.key.and_then(|key| jks::decrypt(&key, password)));
        found.extend(entry.chain.iter().map(|certificate| certificate.to_vec()));
    }
    Some(found)
}
