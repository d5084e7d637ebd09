//! What a standby keeps of its source besides topics, in shared notes that are named after the source's cluster id: the quotas that a
//! promotion applies, the users that `ottla doctor` looks for, and which of its ACLs are the source's.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_client_sdk::{Error as ClientError, ErrorCode, Quota};
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, WantedNote};

use super::copies::{self, Action};
use super::target::Target;
use crate::backup::StoredQuota;
use crate::error::Error;
use crate::model::Catalog;
use crate::report::Note;

/// JSON, as in a backup's manifest.
const QUOTAS: &str = "quotas";
/// A JSON array of names.
const USERS: &str = "users";
/// Fingerprints of eight bytes, big-endian.
const ACLS: &str = "acls";

/// Stores the catalog's quotas and users.
pub(super) async fn keep(target: &Target, catalog: &Catalog) -> Result<Vec<Note>, Error> {
    let mut notes = Vec::new();
    if catalog.standing.has_quotas {
        let quotas: Vec<StoredQuota> = catalog.quotas.iter().map(StoredQuota::new).collect();
        notes.extend(write(target, &catalog.cluster_id, QUOTAS, json(&quotas)).await?);
    }
    if let Some(users) = &catalog.standing.users {
        notes.extend(write(target, &catalog.cluster_id, USERS, json(users)).await?);
    }
    Ok(notes)
}

pub(super) async fn quotas(target: &Target, source: &str) -> Result<Vec<Quota>, Error> {
    let note = read(target, source, QUOTAS).await?;
    if note.is_empty() {
        return Ok(Vec::new());
    }
    let stored: Option<Vec<StoredQuota>> = serde_json::from_slice(&note).ok();
    stored.and_then(|all| all.iter().map(StoredQuota::read).collect()).ok_or_else(|| {
        Error::Refused(
            "a later version of this program has stored the quotas: use that version, or add --no-quotas"
                .to_owned(),
        )
    })
}

/// The fingerprints of the ACLs that the source has been seen to have, and that were not removed here.
pub(super) async fn acls(target: &Target, source: &str) -> Result<BTreeSet<u64>, Error> {
    Ok(read(target, source, ACLS).await?.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect())
}

pub(super) async fn keep_acls(
    target: &Target,
    source: &str,
    acls: &BTreeSet<u64>,
) -> Result<Option<Note>, Error> {
    write(target, source, ACLS, acls.iter().flat_map(|acl| acl.to_be_bytes()).collect()).await
}

/// Nothing for no items, which removes the note.
fn json(items: &[impl serde::Serialize]) -> Bytes {
    if items.is_empty() {
        Bytes::new()
    } else {
        serde_json::to_vec(items).expect("texts can be encoded").into()
    }
}

fn named(source: &str, what: &str) -> WantedNote {
    WantedNote { name: format!("{source}/{what}").into(), ..WantedNote::default() }
}

async fn read(target: &Target, source: &str, what: &str) -> Result<Bytes, Error> {
    let shared_notes = vec![named(source, what)];
    let request = AlterCopiesRequest { action: Action::Describe as i8, shared_notes, ..Default::default() };
    let response = copies::ask(target.client(), &request).await.map_err(Error::Target)?;
    Ok(response.shared_notes.into_iter().next().map(|note| note.value).unwrap_or_default())
}

/// Returns a note if the target has no room for it.
async fn write(target: &Target, source: &str, what: &str, value: Bytes) -> Result<Option<Note>, Error> {
    if read(target, source, what).await? == value {
        return Ok(None);
    }
    let shared_notes = vec![WantedNote { value, ..named(source, what) }];
    let request = AlterCopiesRequest { action: Action::Round as i8, shared_notes, ..Default::default() };
    match copies::ask(target.client(), &request).await {
        Ok(_) => Ok(None),
        Err(ClientError::Refused {
            code: ErrorCode::InvalidRequest | ErrorCode::PolicyViolation | ErrorCode::MessageTooLarge,
            message,
            ..
        }) => Ok(Some(Note::new(
            format!("the source's {what}"),
            format!("the target cannot keep a list of them: {}", message.unwrap_or_default()),
            "synchronize them manually",
        ))),
        Err(error) => Err(Error::Target(error)),
    }
}
