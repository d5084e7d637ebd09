//! What keeps a group from getting records: its own findings, those of its topics, and the errors that brokers have answered.

use std::collections::BTreeSet;

use futures_util::future::{BoxFuture, join_all};
use ottla_client_sdk::internals::{diagnose, pinned_to_connected};
use ottla_client_sdk::{Admin, Client, Error, Operation};

use super::progress::{Progress, Why};
use super::topic::{self, Evidence};
use super::{Finding, lost_quorum};
use crate::health::HealthSurvey;
use crate::lookups::{PATIENCE, briefly};
use crate::refusals::{Related, Subject};
use crate::{brokers, omissions};

/// The most topics of a group that are examined, and whose writers are looked up.
const EXAMINED_TOPICS_MAX: usize = 3;
const WRITTEN_TOPICS_MAX: usize = 100;

/// The findings on the present state of a group, the most pressing first; [`Why::revise`] adds those of its history. It need not exist.
///
/// # Errors
/// The lack of the right to describe the group; errors that keep its coordinator from answering, unless a lost quorum explains them.
pub async fn findings(admin: &Admin, id: &str) -> Result<Vec<Finding>, Error> {
    let connected = pinned_to_connected(admin);
    match tokio::join!(diagnose(admin, id), no_controller(&connected)) {
        (Err(_), Some(no_controller)) => Ok(vec![no_controller]),
        (found, no_controller) => {
            let (found, gaps) = found?;
            gaps.into_iter().for_each(omissions::report);
            Ok(no_controller.into_iter().chain(found).collect())
        }
    }
}

/// The brokers are surveyed only if no controller responds. It is a hint unless brokers have failed too, since a group needs no controller.
fn no_controller(admin: &Admin) -> BoxFuture<'_, Option<Finding>> {
    Box::pin(async move {
        // Asking without the permission would add to the errors that brokers remember.
        briefly(PATIENCE, admin.cluster_authorized_operations())
            .await
            .filter(|it| it.contains(&Operation::Describe))?;
        let cluster = briefly(PATIENCE, admin.describe_cluster()).await?;
        if brokers::controller(admin, &cluster, PATIENCE).await.is_some() {
            return None;
        }
        let mut survey = HealthSurvey::of(admin, cluster, None).await;
        survey.check_quorum(admin).await;
        let is_hint = survey.unresponsive_brokers.is_empty() && survey.blocked_writes.is_empty();
        Some(lost_quorum(&survey)?.hint_if(is_hint))
    })
}

/// What is wrong around a group.
pub struct Surroundings {
    /// Why nothing arrives in topics of which the group has read everything.
    pub topic_findings: Vec<Finding>,
    /// The errors of the group, of its members, and of producers to its topics.
    pub errors: Related,
}

impl Surroundings {
    /// `why` is `None` for a group that does not exist.
    pub fn of<'a>(
        client: &'a Client,
        id: &'a str,
        findings: &'a [Finding],
        why: Option<&'a Why>,
    ) -> BoxFuture<'a, Surroundings> {
        Box::pin(async move {
            let admin = client.admin();
            let members = why.map_or(&[][..], |why| &why.group.members);
            let partitions = why.map_or(&[][..], |why| &why.partitions);
            let events = why.and_then(|why| why.explanation.as_ref()).map_or(&[][..], |told| &told.events);

            let mut read: BTreeSet<&str> =
                partitions.iter().map(|it| it.consumed.place.topic.as_str()).collect();
            let mut topics = read.clone();
            topics.extend(members.iter().flat_map(|member| &member.topics).map(|topic| topic.as_str()));
            topics.extend(findings.iter().filter_map(|finding| finding.topic.as_deref()));
            let visible = partitions.iter().filter(|it| it.consumed.end.is_some());
            let mut written: Vec<&str> = visible.map(|it| it.consumed.place.topic.as_str()).collect();
            written.dedup();
            written.truncate(WRITTEN_TOPICS_MAX);
            for waiting in partitions.iter().filter(|it| it.consumed.unread().is_some_and(|lag| lag > 0)) {
                read.remove(waiting.consumed.place.topic.as_str());
            }
            let examined =
                read.iter().take(EXAMINED_TOPICS_MAX).map(|name| Evidence::gather(client, name, None));
            let (examined, writers) = tokio::join!(join_all(examined), topic::writers(&admin, &written));
            let examined: Vec<Evidence> = examined.into_iter().flatten().collect();

            let present =
                members.iter().map(|it| (it.client_id.as_str(), Some(it.host.trim_start_matches('/'))));
            let past = events.iter().filter_map(|event| Some((event.client_id.as_deref()?, None)));
            let subject = Subject {
                group: Some(id),
                members: present.chain(past.filter(|_| members.is_empty())).collect(),
                topics,
                writers: writers.as_deref().unwrap_or_default(),
                lacks_readers: members.is_empty(),
                lacks_writers: examined.iter().any(Evidence::is_silent),
            };
            let mut topic_findings: Vec<_> =
                examined.iter().flat_map(Evidence::findings_for_readers).collect();
            topic_findings.dedup();
            topic_findings.retain(|finding| !findings.contains(finding));
            let is_open =
                why.is_none_or(|why| partitions.iter().any(|it| why.verdict(it).0 == Progress::Stuck));
            Surroundings { topic_findings, errors: subject.errors(&admin, is_open).await }
        })
    }
}
