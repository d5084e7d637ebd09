//! Settings of a catalog or a table that protect its files. Each is either honoured or refused by its name.
//! All other unknown settings are ignored.
//!
//! Clients differ in their names for these settings, and new ones appear, so they are recognized by the words
//! in them. A value may be a key, so no message quotes one.

use std::collections::BTreeMap;

use super::TableError;

/// The settings that apply to one file.
pub(super) type Settings<'a> = BTreeMap<&'a str, &'a str>;

const SSE_TYPE: &str = "s3.sse.type";
const SSE_KEY: &str = "s3.sse.key";
const REMOTE_SIGNING: &str = "s3.remote-signing-enabled";
/// These protect nothing by themselves, or continue with a name that a user has chosen.
const EXEMPT: [&str; 8] = [
    "s3.sse.md5",
    "s3.sse.bucket-key",
    "s3.access-points.",
    "s3.write.tags.",
    "s3.delete.tags.",
    "adls.sas-token",
    "adls.connection-string",
    "client.credentials-provider.",
];

/// Refuses encryption of the files by their writer, which applies to any storage.
pub(crate) fn check_table<'a>(
    settings: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<(), TableError> {
    let is_refused = |name: &str| {
        ["encryption.", "write.", "parquet."].iter().any(|family| name.starts_with(family))
            && name.contains("encrypt")
            && !(name.starts_with("write.") && name.contains(".column."))
            // These say how to encrypt, and have no effect on a table without a key.
            && !name.starts_with("encryption.kms")
            && name != "encryption.data-key-length"
    };
    match settings.into_iter().find(|(name, value)| is_on(value) && is_refused(name)) {
        Some((name, _)) => Err(TableError::paused(
            refusal(name, "client-side encryption"),
            "write to a table without it, and let the bucket encrypt the files",
        )),
        None => Ok(()),
    }
}

/// Refuses what cannot be honoured in a bucket. `has_credentials` tells whether the catalog has issued some, or
/// the user has provided an access key.
pub(super) fn check_bucket(
    scheme: &str,
    bucket: &str,
    settings: &Settings<'_>,
    has_credentials: bool,
) -> Result<(), String> {
    let families: &[&str] = match scheme {
        "s3" => &["s3.", "client.", "fs.s3a."],
        "gs" => &["gcs.", "fs.gs."],
        _ => &["adls.", "adlfs.", "azure.", "fs.azure."],
    };
    for (&full_name, &value) in settings.iter().filter(|(_, value)| is_on(value)) {
        let name = full_name.trim_start_matches("hadoop.");
        if !families.iter().any(|family| name.starts_with(family)) {
            continue;
        }
        let has = |words: &[&str]| has_word(name, words);
        let feature = match name {
            _ if name.strip_prefix("s3.access-points.") == Some(bucket) => "an access point",
            SSE_TYPE | SSE_KEY => continue,
            _ if EXEMPT.iter().any(|prefix| name.starts_with(prefix)) => continue,
            _ if is_storage_encryption(name) => "a kind of encryption",
            _ if has(&["role"]) && has(&["arn"]) => "an assumed role",
            _ if name.contains("impersonat") && has(&["account"]) => "impersonation",
            "s3.acl" if value.starts_with("bucket-owner") => "an object ACL",
            // The others only say how to get credentials. Otherwise the machine's own role would be used instead.
            _ if has_credentials => continue,
            REMOTE_SIGNING => "remote signing without issuing credentials",
            "s3.signer" if !settings.contains_key(REMOTE_SIGNING) => {
                "remote signing without issuing credentials"
            }
            "s3.access-grants.enabled" => "S3 Access Grants",
            _ if has(&["credential", "credentials"]) && has(&["provider"]) => "a credentials provider",
            _ => continue,
        };
        return Err(refusal(full_name, feature));
    }
    Ok(())
}

/// The variables that make each upload to S3 request the catalog's server-side encryption.
pub(super) fn s3_encryption(settings: &Settings<'_>) -> Result<Vec<(&'static str, String)>, String> {
    let setting = |name: &str| settings.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    let (kind, key) = (setting(SSE_TYPE).map(str::to_ascii_lowercase), setting(SSE_KEY));
    let (algorithm, key) = match kind.as_deref() {
        None if key.is_some() => return Err(format!("the catalog sets {SSE_KEY} without {SSE_TYPE}")),
        None | Some("none") => return Ok(Vec::new()),
        // S3 rejects a KMS key with this algorithm, so one in the environment is unset.
        Some("s3") => ("AES256", Some("")),
        Some("kms") => ("aws:kms", key),
        Some("dsse-kms") => ("aws:kms:dsse", key),
        Some(_) => return Err(refusal(SSE_TYPE, "a kind of encryption other than s3, kms and dsse-kms")),
    };
    if key.is_some_and(|key| !key.chars().all(|c| c.is_ascii_graphic())) {
        return Err(format!("the catalog's {SSE_KEY} is not the id or ARN of a KMS key"));
    }
    let key = key.map(|key| ("AWS_SSE_KMS_KEY_ID", key.to_owned()));
    Ok(key.into_iter().chain([("AWS_SERVER_SIDE_ENCRYPTION", algorithm.to_owned())]).collect())
}

pub(super) fn is_storage_encryption(name: &str) -> bool {
    name.contains("crypt") || has_word(name, &["sse", "dsse", "cse", "kms", "cmek", "csek", "cpk"])
}

fn has_word(name: &str, words: &[&str]) -> bool {
    name.split(['.', '-', '_']).any(|word| words.contains(&word))
}

pub(super) fn is_on(value: &str) -> bool {
    !["", "false", "none"].iter().any(|off| value.trim().eq_ignore_ascii_case(off))
}

fn refusal(name: &str, feature: &str) -> String {
    format!("the setting {name} requires {feature}, which Ottla does not support")
}
