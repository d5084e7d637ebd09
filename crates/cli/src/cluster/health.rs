//! `ottla health` and `ottla cluster health`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use ottla_admin::health::{self, Health, HealthSurvey, Trouble, Troubled};
use ottla_admin::lookups::{PATIENCE, checked};
use ottla_admin::reach::{Reach, UnreachableBroker};
use ottla_admin::{brokers, omissions};
use ottla_client_sdk::internals::counted;
use ottla_client_sdk::{BudgetUsage, LogDirectory, StorageProblem, Topic};
use serde::Serialize;
use serde_json::json;

use super::{CONTROLLER_WAIT_MAX, code, name_of};
use crate::failure::DOCTOR_HINT;
use crate::outcome::take_omissions;
use crate::output::{Column, Highlight, remark};
use crate::session::Session;

/// Maximum number of broken links in the line of `ottla health`. If there are more, the line only counts
/// them, and standard error lists them.
const LINKS_IN_LINE_MAX: usize = 2;

/// With this many replicas, automatic placement would have made a broker the preferred leader of some partition.
const UNLED_REPLICAS_MIN: usize = 12;

/// An unhealthy partition.
#[derive(Serialize)]
struct UnhealthyPartition<'a> {
    topic: &'a str,
    partition: i32,
    trouble: &'static str,
    leader: Option<i32>,
    replicas: &'a [i32],
    in_sync_replicas: &'a [i32],
    min_isr: Option<usize>,
    is_under_min_isr: bool,
}

impl<'a> UnhealthyPartition<'a> {
    fn of(one: &'a Troubled<'_>) -> Option<UnhealthyPartition<'a>> {
        let trouble = match one.trouble {
            Trouble::NoLeader => "offline",
            Trouble::UnderMinIsr | Trouble::UnderReplicated => "under-replicated",
            Trouble::BeingMoved => return None,
        };
        Some(UnhealthyPartition {
            topic: one.topic,
            partition: one.partition.index,
            trouble,
            leader: one.partition.leader,
            replicas: &one.replicas,
            in_sync_replicas: &one.partition.in_sync_replicas,
            min_isr: one.min_isr,
            is_under_min_isr: one.trouble == Trouble::UnderMinIsr,
        })
    }
}

/// The advertised address of a broker is not in question if other brokers cannot reach it either.
fn remark_on_unreachable(brokers: &[UnreachableBroker], survey: &HealthSurvey) {
    let brokers: Vec<_> = brokers.iter().filter(|it| !survey.is_unresponsive(it.broker)).collect();
    for UnreachableBroker { broker, address, reason } in &brokers {
        remark(&format!("broker {broker} cannot be reached at its advertised address {address}: {reason}"));
    }
    if !brokers.is_empty() {
        remark(DOCTOR_HINT);
    }
}

/// `ottla cluster health`.
pub(super) async fn of_partitions(session: &mut Session) -> Result<ExitCode> {
    let Reach { mut survey, unreachable, admin } = Reach::of(&session.options, session.admin()).await?;
    let topics = admin.list_topics().await?;
    // Only `--timeout` limits it: without the list of moves, their new replicas would count as behind.
    let mut troubled = health::troubled(&admin, &topics, Duration::MAX).await;
    survey.check_quorum(&admin).await;
    survey.mark_troubled(&topics, &mut troubled);
    let directories = survey.or_incomplete(match unreachable.is_empty() {
        true => checked("the log directories", PATIENCE, session.admin().describe_log_directories()).await,
        false => Err("the log directories could not be checked: a broker is unreachable".to_owned()),
    });
    survey.incomplete.iter().for_each(omissions::report);
    let rows: Vec<_> = troubled.iter().filter_map(UnhealthyPartition::of).collect();
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("trouble", "TROUBLE")
            .highlight(|trouble| if trouble == "offline" { Highlight::Bad } else { Highlight::Doubtful }),
        Column::new("leader", "LEADER"),
        Column::new("replicas", "REPLICAS"),
        Column::new("in_sync_replicas", "IN SYNC"),
        Column::new("min_isr", "MIN ISR"),
    ];
    let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let state = if !survey.blocked_writes.is_empty() {
        "in sync, but writes are blocked"
    } else if survey.is_quorum_lost {
        "in sync, but no controller is available"
    } else if !unreachable.is_empty() {
        "healthy, but not every broker can be reached"
    } else if !survey.broken_links.is_empty() {
        "in sync, but a link between nodes is broken"
    } else if !survey.incomplete.is_empty() {
        "in sync, but the check is incomplete"
    } else {
        "healthy"
    };
    let summary = match partitions {
        1 => format!("the only partition is {state}"),
        _ => format!("all {partitions} partitions are {state}"),
    };
    session.out.rows(&columns, &rows, &summary)?;
    session.out.flush()?;
    remark_on_unreachable(&unreachable, &survey);
    survey.offline_brokers.iter().for_each(|broker| remark(&format!("broker {} is offline", broker.id)));
    survey.conditions.iter().filter_map(brokers::degradation_text).for_each(|text| remark(&text));
    remark_on_survey(&survey, 0);
    let offline = remark_on_offline(&directories);
    Ok(code(rows.is_empty() && unreachable.is_empty() && offline == 0 && !survey.has_problems()))
}

/// Lists the broken links only if there are more than `links_in_line_max`.
fn remark_on_survey(survey: &HealthSurvey, links_in_line_max: usize) {
    if survey.is_quorum_lost {
        remark("no controller is available: a majority of the metadata quorum is down or unreachable");
    }
    survey.unresponsive_brokers.iter().for_each(|link| remark(&link.unresponsive_text()));
    if survey.broken_links.len() > links_in_line_max {
        survey.broken_links.iter().for_each(|link| remark(&link.to_string()));
    }
    survey.blocked_writes.iter().for_each(|blocked| remark(&blocked.to_string()));
    survey.unreachable_coordinators.iter().for_each(|link| remark(&format!("warning: {link}")));
    if let Some(warning) = brokers::cordon_warning(&survey.cluster, &survey.conditions) {
        remark(&format!("warning: {warning}"));
    }
    let budgets = health::budget_warnings(&survey.nearly_full_budgets);
    for warning in budgets.into_iter().chain(health::problem_texts(&survey.storage_warnings)) {
        remark(&format!("warning: {warning}"));
    }
    health::problem_texts(&survey.storage_problems).iter().for_each(|text| remark(text));
}

/// The parts of the line of `ottla health` on blocked writes and broken links. Only Ottla reports refusals,
/// so `under_min_isr` is the count according to the metadata.
fn availability_summary(survey: &HealthSurvey, under_min_isr: usize) -> Vec<String> {
    let blocked = |is_refused: bool| -> i64 {
        survey
            .blocked_writes
            .iter()
            .filter(|it| it.is_refused == is_refused)
            .map(|it| it.partition_count)
            .sum()
    };
    let mut parts = Vec::new();
    for (count, state) in [(blocked(true).max(under_min_isr as i64), "refused"), (blocked(false), "stalled")]
    {
        if count > 0 {
            parts.push(format!(", writes {state} in {}", counted(count, "partition")));
        }
    }
    match survey.broken_links.len() {
        ..=LINKS_IN_LINE_MAX => parts.extend(survey.broken_links.iter().map(|link| format!(", {link}"))),
        count => parts.push(format!(", {count} broken links")),
    }
    parts.extend(survey.unreachable_coordinators.iter().map(|link| match link.peer {
        ..0 => format!(", coordinator at {} unreachable", link.address),
        id => format!(", coordinator {id} unreachable"),
    }));
    parts
}

/// Names the directories that are offline, and returns their number.
pub fn remark_on_offline(directories: &[LogDirectory]) -> usize {
    let offline: Vec<_> = health::offline_directories(directories).collect();
    for LogDirectory { broker, path, .. } in &offline {
        remark(&format!(
            "broker {broker}: the log directory {path} is offline after a storage error: check its disk"
        ));
    }
    offline.len()
}

/// `ottla health`.
///
/// # Errors
/// Errors that keep the cluster from answering.
pub async fn in_one_line(session: &mut Session) -> Result<ExitCode> {
    let Reach { survey, unreachable, admin } = Reach::of(&session.options, session.admin()).await?;
    let topics = admin.list_topics().await?;
    let health = Health::of(&admin, survey, &topics, CONTROLLER_WAIT_MAX).await;
    let survey = &health.survey;
    let (controller, offline) = (health.controller, health.count(Trouble::NoLeader));
    let under_min_isr = health.count(Trouble::UnderMinIsr);
    let under_replicated = under_min_isr + health.count(Trouble::UnderReplicated);
    survey.incomplete.iter().for_each(omissions::report);
    let (has_no_problem, omissions) = (health.is_healthy() && unreachable.is_empty(), take_omissions());
    let is_healthy = has_no_problem && omissions.is_empty();
    let word = match (has_no_problem, is_healthy) {
        (true, true) => "healthy",
        (true, false) => "incomplete",
        (false, _) => "unhealthy",
    };
    let brokers = survey.cluster.brokers.len() - survey.unresponsive_brokers.len();
    let budgets = survey.nearly_full_budgets.iter().map(|BudgetUsage { broker, name, setting, used, limit, fullness, .. }| {
        json!({"broker": broker, "budget": name, "setting": setting, "used": used, "limit": limit, "fullness": fullness})
    });
    let degraded = survey.conditions.iter().filter_map(|it| {
        let degradation = it.degradation.as_ref()?;
        Some(json!({
            "broker": it.broker,
            "since_ms": degradation.since_ms,
            "reason": degradation.reason,
            "is_broken_link": degradation.is_broken_link,
        }))
    });
    let cordoned: Vec<i32> =
        survey.conditions.iter().filter(|it| it.is_cordoned).map(|it| it.broker).collect();
    let as_json = |it: &StorageProblem| json!({"broker": it.broker, "kind": it.kind, "text": it.text});
    let row = json!({
        "is_healthy": is_healthy,
        "brokers": brokers,
        "controller": controller,
        "topics": topics.len(),
        "offline": offline,
        "under_replicated": under_replicated,
        "unreachable": unreachable,
        "under_min_isr": under_min_isr,
        "being_moved": health.count(Trouble::BeingMoved),
        "offline_brokers": survey.offline_brokers.iter().map(|broker| broker.id).collect::<Vec<_>>(),
        "nearly_full_budgets": budgets.collect::<Vec<_>>(),
        "storage_problems": survey.storage_problems.iter().map(as_json).collect::<Vec<_>>(),
        "storage_warnings": survey.storage_warnings.iter().map(as_json).collect::<Vec<_>>(),
        "standby": health.standby,
        "degraded_brokers": degraded.collect::<Vec<_>>(),
        "cordoned_brokers": cordoned,
        "broken_links": survey.broken_links,
        "unreachable_coordinators": survey.unreachable_coordinators,
        "unresponsive_brokers": survey.unresponsive_brokers,
        "blocked_writes": survey.blocked_writes,
        "incomplete": omissions.texts(),
    });
    let names: BTreeSet<&str> =
        survey.nearly_full_budgets.iter().map(|budget| budget.name.as_str()).collect();
    let kinds: BTreeSet<&str> = survey.storage_problems.iter().map(|it| it.kind.as_str()).collect();
    let warned: BTreeSet<&str> = survey.storage_warnings.iter().map(|it| it.kind.as_str()).collect();
    let more: Vec<String> = unreachable
        .iter()
        .map(|one| format!(", broker {} unreachable at {}", one.broker, one.address))
        .chain(survey.offline_brokers.iter().map(|broker| format!(", broker {} offline", broker.id)))
        .chain(availability_summary(survey, under_min_isr))
        .chain(survey.conditions.iter().filter_map(brokers::degradation_text).map(|text| format!(", {text}")))
        .chain(cordoned.iter().map(|id| format!(", broker {id} cordoned")))
        .chain(names.iter().map(|name| format!(", budget {name} nearly full")))
        .chain(kinds.iter().map(|kind| format!(", storage problem {kind}")))
        .chain(warned.iter().map(|kind| format!(", storage warning {kind}")))
        .chain(health.standby.iter().map(|standby| format!(", standby of {}", standby.summary())))
        .collect();
    session.out.done(
        &row,
        &format!(
            "{word}: brokers {brokers}, controller {}, topics {}, partitions offline {offline}, under-replicated {under_replicated}{}",
            name_of(controller),
            topics.len(),
            more.concat()
        ),
    )?;
    session.out.flush()?;
    remark_on_unreachable(&unreachable, survey);
    remark_on_survey(survey, LINKS_IN_LINE_MAX);
    for warning in health.standby.iter().flat_map(|standby| standby.warnings()) {
        remark(&format!("warning: {warning}"));
    }
    if is_healthy && cordoned.is_empty() && health.troubled.is_empty() {
        for (id, replicas) in brokers_without_leaders(&topics) {
            remark(&format!(
                "note: broker {id} has {replicas} replicas, but is the preferred leader of no partition; see `ottla cluster balance`"
            ));
        }
    }
    Ok(code(is_healthy))
}

/// The brokers that have many replicas and are the preferred leader of none, each with its number of replicas. Internal topics do not
/// count: they would hide that a broker gets none of the clients' records.
fn brokers_without_leaders(topics: &[Topic]) -> BTreeMap<i32, usize> {
    let (mut replicas, mut leaders) = (BTreeMap::new(), BTreeSet::new());
    for partition in topics.iter().filter(|topic| !topic.is_internal).flat_map(|topic| &topic.partitions) {
        leaders.extend(partition.replicas.first().copied());
        partition.replicas.iter().for_each(|id| *replicas.entry(*id).or_insert(0) += 1);
    }
    replicas.retain(|id, count| *count >= UNLED_REPLICAS_MIN && !leaders.contains(id));
    replicas
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::Partition;

    use super::*;

    #[test]
    fn only_a_broker_with_many_replicas_is_expected_to_lead() {
        let topic = |is_internal, count, replicas: &[i32]| {
            let (mut topic, mut partition) = (Topic::default(), Partition::default());
            partition.replicas = replicas.to_vec();
            (topic.is_internal, topic.partitions) = (is_internal, vec![partition; count]);
            topic
        };
        let topics = [topic(false, 11, &[1, 2, 3, 4]), topic(false, 1, &[2, 1, 3]), topic(true, 50, &[3, 4])];
        assert_eq!(brokers_without_leaders(&topics), [(3, 12)].into());
    }
}
