//! Access to manifests for the fuzz target `backup_manifest`.

use super::manifest::{Manifest, VERSION, seal};

/// The file of a manifest with this body, since a fuzzer cannot guess its checksum.
#[must_use]
pub fn sealed(body: &[u8]) -> Vec<u8> {
    [seal(VERSION, body).as_bytes(), body].concat()
}

/// Reads the manifest of backup 1, and writes it again. `None` if it is refused.
#[must_use]
pub fn rewritten_manifest(file: &[u8]) -> Option<Vec<u8>> {
    Manifest::decode(file, 1).ok().map(|manifest| manifest.encode())
}
