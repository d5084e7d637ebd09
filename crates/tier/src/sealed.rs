//! The frame of the files that are JSON: descriptions, manifests and pages.
//!
//! The first line is a seal, `{"ottla_tier":VERSION,"kind":"…","checksum":"…"}`. Its checksum is the CRC32C of all further lines,
//! exclusive-or the version. That stays so in later versions, so that a newer file is told from a damaged one.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::store::{Store, TierError};
use crate::{FORMAT_VERSION, checksum, unknown_version};

/// Enough for a manifest of a hundred million objects.
const SEALED_BYTES_MAX: u64 = 64 << 20;

#[derive(Deserialize)]
struct Seal {
    ottla_tier: u16,
}

pub(crate) fn seal(version: u16, kind: &str, body: &[u8]) -> String {
    let checksum = checksum(body) ^ u32::from(version);
    format!("{{\"ottla_tier\":{version},\"kind\":\"{kind}\",\"checksum\":\"{checksum:08x}\"}}\n")
}

pub(crate) fn encode(kind: &str, value: &impl Serialize) -> Bytes {
    let mut file = serde_json::to_vec(value).expect("all keys are texts");
    file.push(b'\n');
    let seal = seal(FORMAT_VERSION, kind, &file);
    file.splice(..0, seal.into_bytes());
    file.into()
}

pub(crate) fn decode<T: DeserializeOwned>(kind: &str, file: &[u8]) -> Result<T, String> {
    let (line, body) = file.split_at(file.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    let Seal { ottla_tier: version } =
        serde_json::from_slice(line).map_err(|_| format!("it does not begin as a {kind} does"))?;
    if line != seal(version, kind, body).as_bytes() {
        return Err(format!("it does not match its checksum, or is no {kind}"));
    }
    if version != FORMAT_VERSION {
        return Err(unknown_version(version));
    }
    serde_json::from_slice(body).map_err(|error| format!("it is not understood at column {}", error.column()))
}

pub(crate) async fn read<T>(
    store: &impl Store,
    name: &str,
    parse: impl FnOnce(&[u8]) -> Result<T, String>,
) -> Result<T, TierError> {
    let file = store.read(name, SEALED_BYTES_MAX).await.map_err(|error| TierError::of_store(name, error))?;
    parse(&file).map_err(|why| TierError::damaged(name, why))
}

pub(crate) async fn write(store: &impl Store, name: &str, file: Bytes) -> Result<(), TierError> {
    store.write(name, file).await.map_err(|error| TierError::of_store(name, error))
}

/// For `#[serde(with)]`.
#[derive(Serialize, Deserialize)]
#[serde(remote = "ottla_protocol::ids::Offset")]
pub(crate) struct StoredOffset(pub i64);
