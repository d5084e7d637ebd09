//! Topics that refuse writes whatever the user's rights are, since a copy has closed them, and the users that such a standby lacks.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_admin::copies::{self, Closure};
use ottla_admin::lookups::checked;
use ottla_client_sdk::internals::shared_note;
use ottla_client_sdk::{Admin, ClosedTopic};
use tokio::time::timeout;

use super::check::{Check, Step};
use super::connection::Reached;

const NAMES_MAX: usize = 5;

/// Warnings if `topic` is closed, or without one if any is. Then the users of each cluster that a mirror copies from.
pub async fn check(reached: &Reached, topic: Option<&str>, limit: Duration) -> Vec<Check> {
    let admin = reached.probe.admin();
    let closed = match checked("mirrored topics", limit, admin.list_closed_topics()).await {
        Ok(closed) => closed,
        Err(gap) => return vec![Step::Standby.at(&reached.address).skipped(gap)],
    };
    let warnings =
        [Closure::Copy, Closure::Sealed].map(|closure| of_topics(&reached.address, &closed, closure, topic));
    let mut checks: Vec<Check> = warnings.into_iter().flatten().collect();
    for source in copies::sources(&closed) {
        let check = Step::Standby.at(&reached.address);
        let unknown = format!("cannot compare the users with those of cluster {source}");
        checks.push(match timeout(limit, missing_users(&admin, source)).await {
            Ok(Ok(None)) => continue,
            Ok(Ok(Some(missing))) => of_users(check, source, &missing),
            Ok(Err(error)) => check.skipped(format!("{unknown}: {error:#}")),
            Err(_late) => check.skipped(format!("{unknown}: no answer in time")),
        });
    }
    checks
}

fn of_topics(address: &str, closed: &[ClosedTopic], closure: Closure, topic: Option<&str>) -> Option<Check> {
    let names = closed.iter().filter(|one| Closure::of(one) == closure).map(|one| one.name.as_str());
    let names: Vec<&str> = names.filter(|name| topic.is_none_or(|topic| topic == *name)).collect();
    let cause = closure.cause();
    let text = match names.len() {
        0 => return None,
        1 => format!("topic {} is closed {cause}", names[0]),
        2..=NAMES_MAX => format!("topics {} are closed {cause}", names.join(", ")),
        count => format!("{count} topics are closed {cause}: `ottla topic list` shows them"),
    };
    Some(Step::Topic.at(address).warning(text).evidence(closure.meaning()).remedy(closure.remedy()))
}

/// `None` if no mirror has stored the source's users.
async fn missing_users(admin: &Admin, source: &str) -> Result<Option<Vec<String>>> {
    let note = shared_note(admin, &format!("{source}/users")).await?;
    if note.is_empty() {
        return Ok(None);
    }
    let mut names: BTreeSet<String> =
        serde_json::from_slice(&note).context("the mirror's list is unreadable")?;
    for user in admin.list_users().await? {
        names.remove(&user.name);
    }
    Ok(Some(names.into_iter().collect()))
}

fn of_users(check: Check, source: &str, missing: &[String]) -> Check {
    if missing.is_empty() {
        return check.ok(format!("this cluster has every SCRAM user of cluster {source}"));
    }
    check
        .warning(format!("this cluster lacks SCRAM users of cluster {source}: {}", missing.join(", ")))
        .evidence("Passwords cannot be copied, so these users could not authenticate after a promotion.")
        .remedy("Create each of them here with `ottla user create NAME`, with the password that it has on the source.")
}
