//! A backup's manifest from arbitrary bytes, with a seal that fits.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/backup_manifest.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::backup_manifest(data));
