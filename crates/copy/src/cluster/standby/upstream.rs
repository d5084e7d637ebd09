//! Handles a source that is itself a standby. A copy inherits its age, its problems and its stored quotas.
//! A migration refuses topics that are still being restored. A backup or a mirror names them and continues.

use std::collections::BTreeSet;

use ottla_client_sdk::internals::{CollectMap as _, explain_copies};
use ottla_client_sdk::{self as sdk, Client, ClosedTopic};
use ottla_protocol::copies::{Problem, ProblemKind};

use super::standing;
use crate::cluster::target::Target;
use crate::error::Error;
use crate::model::{Catalog, SourceRounds};
use crate::options::Selection;
use crate::report::{Lack, Note};

const SUBJECT: &str = "the source";

/// The selected topics that are being copied into the source, and the problems that concern them.
async fn read(
    client: &Client,
    selection: &Selection,
) -> Result<(Vec<ClosedTopic>, Vec<Problem>), sdk::Error> {
    let (mut topics, mut problems) = match explain_copies(&client.admin()).await {
        Err(sdk::Error::Unsupported { .. }) => Default::default(),
        answer => answer?,
    };
    // The copy of a deleted topic does not get outdated.
    let deleted: BTreeSet<&String> =
        problems.iter().filter(|it| it.kind == ProblemKind::Deleted).map(|it| &it.topic).collect();
    topics.retain(|it| !it.is_sealed && selection.has_topic(&it.name) && !deleted.contains(&it.name));
    problems.retain(|it| it.kind.raises_alert() && (it.is_of_cluster() || selection.has_topic(&it.topic)));
    Ok((topics, problems))
}

pub(in crate::cluster) async fn rounds(
    client: &Client,
    selection: &Selection,
) -> Result<SourceRounds, Error> {
    match read(client, selection).await {
        Ok((topics, _)) => Ok(topics.into_iter().map(|it| (it.name, it.round_time_ms)).collect_map()),
        Err(error) if error.is_retriable() => Err(Error::Source(error)),
        // `extend` reports this, and offsets are still copied.
        Err(_) => Ok(SourceRounds::new()),
    }
}

/// Fails if a restore or a migration into a selected topic has not finished. A copy of that topic would look
/// complete, although it lacks records and committed offsets.
pub(crate) async fn refuse_unfinished(client: &Client, selection: &Selection) -> Result<(), Error> {
    let mut topics = match read(client, selection).await {
        Err(error) if error.is_retriable() => return Err(Error::Source(error)),
        // `extend` reports any other error.
        answer => answer.unwrap_or_default().0,
    };
    topics.retain(|it| it.round_time_ms.is_none());
    // The origin is shown to users who may describe the cluster, which is also required to see the holder.
    let visible: BTreeSet<&str> =
        topics.iter().filter(|it| it.origin.is_some()).map(|it| it.name.as_str()).collect();
    let mut names: BTreeSet<String> =
        topics.iter().filter(|it| it.has_pending_groups).map(|it| it.name.clone()).collect();
    if !visible.is_empty() {
        let copies = match Target::new(client).describe(|name| visible.contains(name)).await {
            // The source does not describe its copies. `extend` still names the topics.
            Err(Error::Refused(_)) => Vec::new(),
            copies => copies.map_err(Error::of_source)?,
        };
        names.extend(copies.into_iter().filter(|it| it.copy.closed && it.copy.holder < 0).map(|it| it.name));
    }
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "a restore or a migration into the source has not finished, so these topics are incomplete: {}. Finish it, use \
         --exclude-topic, or open them there as they are with `ottla migrate --promote --topic TOPIC`",
        Vec::from_iter(names).join(", ")
    )))
}

/// Adds the source's problems to its catalog, and the quotas that its promotion would apply.
pub(in crate::cluster) async fn extend(
    catalog: &mut Catalog,
    client: &Client,
    selection: &Selection,
) -> Result<(), Error> {
    let note = |problem: &str| Note::new(SUBJECT, problem, "check `ottla health` on the source");
    let (topics, problems) = match read(client, selection).await {
        Ok(answer) => answer,
        Err(error) if error.is_retriable() => return Err(Error::Source(error)),
        Err(error) => {
            catalog
                .notes
                .push(note(&format!("it does not report whether it is a standby: {error}")).unmirrored());
            return Ok(());
        }
    };
    let mut kinds: BTreeSet<&str> = problems.iter().map(|it| it.kind.name()).collect();
    kinds.extend(topics.iter().any(|it| it.may_lack_tombstones).then_some("missing tombstones"));
    if !kinds.is_empty() {
        let kinds = Vec::from_iter(kinds).join(", ");
        catalog.notes.push(
            note(&format!("it is itself a standby, and has problems ({kinds})"))
                .unmirrored()
                .lacking(Lack::Other),
        );
    } else if topics.iter().any(|it| it.round_time_ms.is_some()) {
        catalog.notes.push(note("it is itself a standby, so it may lack the latest records of its primary"));
    }
    for ClosedTopic { name, .. } in topics.iter().filter(|it| it.round_time_ms.is_none()) {
        let problem =
            format!("its copy of topic {name} may lack any number of records and committed offsets");
        catalog.notes.push(note(&problem).lacking(Lack::Topic(name.clone())));
    }
    let primaries: BTreeSet<&str> =
        topics.iter().filter_map(|it| Some(it.origin.as_ref()?.rsplit_once('/')?.0)).collect();
    for primary in primaries.into_iter().filter(|_| catalog.standing.has_quotas) {
        let mut quotas = standing::quotas(&Target::new(client), primary).await.map_err(Error::of_source)?;
        let own: BTreeSet<_> = catalog.quotas.iter().map(|it| (&it.entity, it.key)).collect();
        quotas.retain(|it| !own.contains(&(&it.entity, it.key)));
        catalog.quotas.extend(quotas);
    }
    Ok(())
}
