//! Keeps a run from ending the wait of consumers whose offsets it has not stored. A claim replaces the list
//! of waiting groups, so they would start where `auto.offset.reset` says.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client_sdk::internals::pending_topics;
use ottla_client_sdk::{self as sdk, Client, ErrorCode};

use crate::cluster::catalog::REQUESTS_MAX;
use crate::error::Error;
use crate::options::Selection;
use crate::report::Note;

const SUBJECT: &str = "groups that wait for their offsets";
const MIRROR_ADVICE: &str =
    "finish the copy without --follow, or stop these consumers until the mirror has caught up";

/// The wait that an unfinished restore or migration has left on the target.
#[derive(Default)]
pub(in crate::cluster) struct Waiting {
    topics: BTreeSet<String>,
    /// Pairs of a topic and a group that waits for it and has members.
    consumers: BTreeSet<(String, String)>,
}

impl Waiting {
    pub(in crate::cluster) async fn read(
        target: &Client,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Self, Error> {
        let admin = target.admin();
        let mut topics = BTreeSet::from_iter(pending_topics(&admin, None).await.map_err(Error::Target)?);
        topics.retain(|name| is_wanted(name));
        if topics.is_empty() {
            return Ok(Self::default());
        }
        let groups = admin.list_groups().await.map_err(Error::Target)?;
        let consumers = stream::iter(&groups).map(async |group| {
            let mut awaited = pending_topics(&admin, Some(&group.id)).await?;
            awaited.retain(|name| topics.contains(name));
            let is_running = !awaited.is_empty()
                && match admin.describe_group(&group.id).await {
                    Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => false,
                    described => !described?.members.is_empty(),
                };
            let pairs = awaited.into_iter().filter(|_| is_running).map(|topic| (topic, group.id.clone()));
            Ok::<_, sdk::Error>(BTreeSet::from_iter(pairs))
        });
        let consumers = consumers.buffered(REQUESTS_MAX).try_concat().await.map_err(Error::Target)?;
        Ok(Self { topics, consumers })
    }

    /// Fails if consumers wait for offsets that the run will not store. `will_store` gets a topic and a group.
    pub(in crate::cluster) fn check_resumption(
        mut self,
        selection: &Selection,
        will_store: impl Fn(&str, &str) -> bool,
    ) -> Result<Option<Note>, Error> {
        self.consumers.retain(|(topic, group)| !will_store(topic, group));
        self.refuse("select these groups as the earlier run did, or stop their consumers")?;
        let note = self.note(
            "this run also ends the wait of groups that it does not select",
            "run the command again with all groups to list the offsets that are missing",
        );
        Ok(note.filter(|_| selection.groups.is_some()))
    }

    pub(in crate::cluster) fn has_consumers(&self, topic: &str) -> bool {
        self.consumers.iter().any(|(awaited, _)| awaited == topic)
    }

    /// Explains why a running mirror does not take over the topics that have consumers.
    pub(in crate::cluster) fn note_of_delay(&self) -> Option<Note> {
        Some(Note::new("topics that are not mirrored yet", self.problem()?, MIRROR_ADVICE))
    }

    fn problem(&self) -> Option<String> {
        let pairs = self.consumers.iter().map(|(topic, group)| format!("group {group} in topic {topic}"));
        (!self.consumers.is_empty()).then(|| {
            format!(
                "consumers are waiting for the offsets of an unfinished restore or migration ({}), and this run \
                 would make them skip or repeat records",
                Vec::from_iter(pairs).join(", ")
            )
        })
    }

    fn refuse(&self, advice: &str) -> Result<(), Error> {
        self.problem().map_or(Ok(()), |problem| Err(Error::Refused(format!("{problem}: {advice}"))))
    }

    /// Covers the consumers that cannot be detected, because they join no group or start later.
    fn note(&self, cause: &str, advice: &str) -> Option<Note> {
        let names = Vec::from_iter(self.topics.iter().map(String::as_str)).join(", ");
        let problem = format!("{cause}, so their consumers may skip or repeat records of {names}");
        (!names.is_empty()).then(|| Note::new(SUBJECT, problem, advice))
    }
}

/// Fails if consumers wait in the selected topics, since a mirror holds back no group.
pub(crate) async fn check_mirror(target: &Client, selection: &Selection) -> Result<Option<Note>, Error> {
    let waiting = Waiting::read(target, |name| selection.has_topic(name)).await?;
    waiting.refuse(MIRROR_ADVICE)?;
    Ok(waiting.note("a mirror ends that wait", "keep them stopped until the mirror has caught up"))
}

/// Fails if consumers wait in the copies that a resync or a failback is about to claim.
pub(in crate::cluster) async fn check_claim(
    target: &Client,
    is_claimed: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    Waiting::read(target, is_claimed)
        .await?
        .refuse("stop these consumers until their offsets have been copied")
}
