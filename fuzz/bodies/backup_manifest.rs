//! The body of the fuzz target `backup_manifest`; the tests of `ottla-copy` replay its corpus through the same function.

use ottla_copy::fuzzing::{rewritten_manifest, sealed};

/// A manifest that is read can be written, and is then read as the same.
pub fn backup_manifest(data: &[u8]) {
    for file in [data, &sealed(data)] {
        if let Some(written) = rewritten_manifest(file) {
            assert!(rewritten_manifest(&written) == Some(written));
        }
    }
}
