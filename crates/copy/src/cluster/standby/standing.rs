//! What a standby keeps of its source besides topics, in shared notes that are named after the source's cluster id: the quotas that a
//! promotion applies, the users that `ottla doctor` looks for, which of its ACLs and users are the source's, and the
//! operator's decisions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_client_sdk::{Error as ClientError, ErrorCode, Quota};
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, WantedNote};

use crate::backup::StoredQuota;
use crate::cluster::copies::{self, Action};
use crate::cluster::target::Target;
use crate::decisions::Decisions;
use crate::error::Error;
use crate::model::Catalog;
use crate::report::Note;

/// JSON, as in a backup's manifest.
const QUOTAS: &str = "quotas";
/// In the same format: the quotas that the source got from this cluster before a failover.
const BASELINE_QUOTAS: &str = "baseline-quotas";
/// A JSON array of names.
const USERS: &str = "users";
/// In the same format: the users that were seen on both clusters, and that still exist here.
const SHARED_USERS: &str = "shared-users";
/// A JSON array of topic names with their replication factors, for the copies that have fewer replicas.
const REPLICAS: &str = "replicas";
/// Fingerprints of eight bytes, big-endian.
const ACLS: &str = "acls";
/// A JSON array of problem ids.
const ACCEPTED: &str = "accepted";
/// Fingerprints of topics. A copy writes the first note and an operator the second, so they cannot race.
const LOST: &str = "lost";
const CONFIRMED: &str = "confirmed";

/// Stores the catalog's quotas, users and replication factors.
pub(in crate::cluster) async fn keep(target: &Target, catalog: &Catalog) -> Result<Vec<Note>, Error> {
    let mut notes = Vec::new();
    if catalog.standing.has_quotas {
        let quotas: Vec<StoredQuota> = catalog.quotas.iter().map(StoredQuota::new).collect();
        notes.extend(write(target, &catalog.cluster_id, QUOTAS, json(&quotas)).await?);
    }
    if let Some(users) = &catalog.standing.users {
        notes.extend(write(target, &catalog.cluster_id, USERS, json(users)).await?);
    }
    let lacking = crate::cluster::durability::lacking(target.client(), &catalog.topics).await?;
    notes.extend(write(target, &catalog.cluster_id, REPLICAS, json(&lacking)).await?);
    Ok(notes)
}

/// The replication factors of the sources' topics whose copies had fewer replicas when they were last compared.
pub(in crate::cluster) async fn replicas(
    target: &Target,
    sources: BTreeSet<&str>,
) -> Result<BTreeMap<String, i16>, Error> {
    let mut all = BTreeMap::new();
    for source in sources {
        let note = read(target, source, REPLICAS).await?;
        all.extend(serde_json::from_slice::<Vec<(String, i16)>>(&note).unwrap_or_default());
    }
    Ok(all)
}

pub(in crate::cluster) async fn quotas(target: &Target, source: &str) -> Result<Vec<Quota>, Error> {
    parse_quotas(&read(target, source, QUOTAS).await?)
}

pub(in crate::cluster) async fn baseline_quotas(target: &Target, source: &str) -> Result<Vec<Quota>, Error> {
    parse_quotas(&read(target, source, BASELINE_QUOTAS).await?)
}

pub(in crate::cluster) async fn keep_baseline_quotas(
    target: &Target,
    source: &str,
    quotas: &[Quota],
) -> Result<Option<Note>, Error> {
    write(target, source, BASELINE_QUOTAS, json(&Vec::from_iter(quotas.iter().map(StoredQuota::new)))).await
}

/// Moves the stored quotas of a lost primary to its successor, whose mirror then updates them.
pub(in crate::cluster) async fn move_quotas(
    target: &Target,
    former: &str,
    source: &str,
) -> Result<Option<Note>, Error> {
    if read(target, source, QUOTAS).await?.is_empty()
        && let Some(refusal) = write(target, source, QUOTAS, read(target, former, QUOTAS).await?).await?
    {
        return Ok(Some(refusal));
    }
    write(target, former, QUOTAS, Bytes::new()).await
}

fn parse_quotas(note: &[u8]) -> Result<Vec<Quota>, Error> {
    if note.is_empty() {
        return Ok(Vec::new());
    }
    let stored: Option<Vec<StoredQuota>> = serde_json::from_slice(note).ok();
    stored.and_then(|all| all.iter().map(StoredQuota::read).collect()).ok_or_else(|| {
        Error::Refused(
            "a later version of this program has stored the quotas: use that version, or add --no-quotas"
                .to_owned(),
        )
    })
}

/// The fingerprints of the ACLs that the source has been seen to have, and that were not removed here.
pub(in crate::cluster) async fn acls(target: &Target, source: &str) -> Result<BTreeSet<u64>, Error> {
    Ok(decode(&read(target, source, ACLS).await?))
}

pub(in crate::cluster) async fn keep_acls(
    target: &Target,
    source: &str,
    acls: &BTreeSet<u64>,
) -> Result<Option<Note>, Error> {
    write(target, source, ACLS, encode(acls)).await
}

/// The users that the source had when it was last seen, and the [`shared_users`].
pub(in crate::cluster) async fn users(target: &Target, source: &str) -> Result<BTreeSet<String>, Error> {
    Ok(read_all(target, source, [USERS, SHARED_USERS])
        .await?
        .iter()
        .flat_map(|note| parse_names(note))
        .collect())
}

pub(in crate::cluster) async fn shared_users(
    target: &Target,
    source: &str,
) -> Result<BTreeSet<String>, Error> {
    Ok(parse_names(&read(target, source, SHARED_USERS).await?))
}

pub(in crate::cluster) async fn keep_shared_users(
    target: &Target,
    source: &str,
    users: &BTreeSet<String>,
) -> Result<Option<Note>, Error> {
    write(target, source, SHARED_USERS, json(&Vec::from_iter(users))).await
}

/// A missing or unreadable list has no names.
fn parse_names(note: &[u8]) -> BTreeSet<String> {
    serde_json::from_slice(note).unwrap_or_default()
}

pub(in crate::cluster) async fn decisions(target: &Target, source: &str) -> Result<Decisions, Error> {
    let [accepted, lost, confirmed] = read_all(target, source, [ACCEPTED, LOST, CONFIRMED]).await?;
    Ok(Decisions { accepted: parse_names(&accepted), lost: decode(&lost), confirmed: decode(&confirmed) })
}

/// Stores what the operator has accepted and confirmed.
pub(in crate::cluster) async fn keep_decisions(
    target: &Target,
    source: &str,
    decisions: &Decisions,
) -> Result<(), Error> {
    require(write(target, source, ACCEPTED, json(&Vec::from_iter(&decisions.accepted))).await?)?;
    require(write(target, source, CONFIRMED, encode(&decisions.confirmed)).await?)
}

pub(in crate::cluster) async fn keep_loss(
    target: &Target,
    source: &str,
    lost: &BTreeSet<u64>,
) -> Result<(), Error> {
    require(write(target, source, LOST, encode(lost)).await?)
}

fn require(refusal: Option<Note>) -> Result<(), Error> {
    refusal.map_or(Ok(()), |note| Err(Error::Refused(format!("the standby's differences: {}", note.problem))))
}

fn encode(fingerprints: &BTreeSet<u64>) -> Bytes {
    fingerprints.iter().flat_map(|it| it.to_be_bytes()).collect()
}

fn decode(note: &[u8]) -> BTreeSet<u64> {
    note.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect()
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
    read_all(target, source, [what]).await.map(|[note]| note)
}

async fn read_all<const N: usize>(
    target: &Target,
    source: &str,
    names: [&str; N],
) -> Result<[Bytes; N], Error> {
    let shared_notes = names.map(|what| named(source, what)).into();
    let request = AlterCopiesRequest { action: Action::Describe as i8, shared_notes, ..Default::default() };
    let response = copies::ask(target.client(), &request).await.map_err(Error::Target)?;
    let mut values = response.shared_notes.into_iter().map(|note| note.value);
    Ok(names.map(|_| values.next().unwrap_or_default()))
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
        }) => Ok(Some(
            Note::new(
                format!("the source's {what}"),
                format!("the target cannot keep a list of them: {}", message.unwrap_or_default()),
                "synchronize them manually",
            )
            .unmirrored(),
        )),
        Err(error) => Err(Error::Target(error)),
    }
}
