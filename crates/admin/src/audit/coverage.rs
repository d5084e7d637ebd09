//! Checks whether the events of all brokers reach the audit topic.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_client_sdk::{Admin, BudgetUsage, Operation, Resource};
use tokio::time::{Instant, sleep};

use super::{SETTING, gap};
use crate::brokers::{offline_gaps, silent_gaps};
use crate::lookups::{PATIENCE, briefly, checked};
use crate::omissions::Omission;

/// How long a search waits for the events that brokers have not written yet.
const QUEUE_WAIT_MAX: Duration = Duration::from_secs(3);

pub(super) async fn gaps(admin: &Admin) -> Vec<Omission> {
    // Simply trying would add a denial to the trail with each search.
    let allowed = match checked("the brokers", PATIENCE, admin.cluster_authorized_operations()).await {
        Ok(allowed) => allowed,
        Err(why) => return vec![unchecked(why)],
    };
    let (delayed, disabled, offline) =
        tokio::join!(delayed(admin, &allowed), disabled(admin, &allowed), offline_gaps(admin));
    let found = [delayed, disabled].into_iter().flat_map(|it| it.unwrap_or_else(|why| vec![unchecked(why)]));
    found.chain(offline.into_iter().map(unchecked)).collect()
}

fn unchecked(text: String) -> Omission {
    gap("unchecked", text)
}

/// Waits briefly until the queue of each online broker has been empty once, and names the other brokers.
async fn delayed(admin: &Admin, allowed: &[Operation]) -> Result<Vec<Omission>, String> {
    if !allowed.contains(&Operation::Describe) {
        return Err("checking for delayed events requires the Describe permission on the cluster".to_owned());
    }
    let ask = || async { admin.list_budgets().await.map(|it| (with_events(&it.entries), it.silent_brokers)) };
    let (mut delayed, silent) = checked("the brokers' queues of events", 2 * PATIENCE, ask()).await?;
    let deadline = Instant::now() + QUEUE_WAIT_MAX;
    while !delayed.is_empty() && Instant::now() < deadline {
        sleep(QUEUE_WAIT_MAX / 30).await;
        let Some((still, unknown)) = briefly(2 * PATIENCE, ask()).await else { break };
        delayed.retain(|broker| still.contains(broker) || unknown.contains(broker));
    }
    let mut gaps: Vec<Omission> = silent_gaps(&silent).into_iter().map(unchecked).collect();
    if !delayed.is_empty() {
        let text = format!("the latest events of {} are still waiting to be written", names(&delayed));
        gaps.push(gap("delayed", text));
    }
    Ok(gaps)
}

fn with_events(budgets: &[BudgetUsage]) -> Vec<i32> {
    budgets.iter().filter(|it| it.name == "audit_queue" && it.used > 0).map(|it| it.broker).collect()
}

/// Names the online brokers that do not write to the topic.
async fn disabled(admin: &Admin, allowed: &[Operation]) -> Result<Vec<Omission>, String> {
    if !allowed.contains(&Operation::DescribeConfigs) {
        return Err(format!("checking {SETTING} requires the DescribeConfigs permission on the cluster"));
    }
    let brokers = checked(SETTING, PATIENCE, admin.describe_cluster()).await?.brokers;
    let answers = join_all(brokers.iter().map(|broker| is_enabled(admin, broker.id))).await;
    let (mut gaps, mut disabled) = (Vec::new(), Vec::new());
    for (broker, answer) in brokers.iter().zip(answers) {
        match answer {
            Ok(true) => {}
            Ok(false) => disabled.push(broker.id),
            Err(why) => gaps.push(unchecked(why)),
        }
    }
    if !disabled.is_empty() {
        let brokers = names(&disabled);
        let text = format!("new events of {brokers} are not recorded, because {SETTING} is not true there");
        gaps.push(gap("disabled", text));
    }
    Ok(gaps)
}

async fn is_enabled(admin: &Admin, broker: i32) -> Result<bool, String> {
    let subject = format!("{SETTING} of broker {broker}");
    let settings = checked(&subject, PATIENCE, admin.describe_configs(&Resource::Broker(broker))).await?;
    let value = settings.into_iter().find(|entry| entry.key == SETTING).and_then(|entry| entry.value);
    Ok(value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")))
}

fn names(brokers: &[i32]) -> String {
    brokers.iter().map(|id| format!("broker {id}")).collect::<Vec<_>>().join(", ")
}
