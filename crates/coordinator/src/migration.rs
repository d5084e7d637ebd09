//! Migrates a cluster whose feature level is below the lowest one at which this release runs.
//!
//! The migration is one record in the metadata log, which raises the level. Brokers read the files of all earlier levels, and add what
//! those lack when they open them. So a crash at any point leaves a cluster that is either unchanged or migrated.
//!
//! Until that record is committed, older programs must be able to continue with all data:
//!
//! * A broker waits in [`await_migration`], before it opens its log directories or registers.
//! * A coordinator votes and stores the entries of its leader, so the quorum of the older nodes keeps its size, and they can finalize a
//!   level themselves. As the leader it decides nothing, and hands over to an older voter if there is one.
//! * The leader raises the level when it has had a majority for a session timeout, without hearing an older node ([`Migration`]). That
//!   majority then runs this release. An older node that returns later reads the record or is refused, and stops unless it knows the level.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ottla_cluster::features::{LAST_RELEASE, OTTLA_FEATURE, OTTLA_FEATURE_LEVEL_MIN, needs_migration};
use ottla_cluster::timeouts::{CONTROLLER_STALL_MS, LEADER_LIVES};
use ottla_process::health::{Health, State};
use ottla_protocol::text::printable;
use tokio::time::{Instant, timeout_at};

use crate::feed::{ImageReplica, MetadataFeed};
use crate::limits::KNOWN_NODES_MAX;

/// Interval between the leader's checks for older nodes.
const CHECK_MS: i64 = 100;
/// A wait is logged after this time. A node that only catches up with a migrated cluster usually needs less.
const FIRST_NOTICE: Duration = Duration::from_secs(1);
/// Interval between further notices.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// The nodes of earlier releases that were heard since the leader's last check.
#[derive(Debug, Default)]
pub(crate) struct OlderNodes(Mutex<BTreeMap<String, Option<i32>>>);

impl OlderNodes {
    /// Notes a request to the controller. Nodes of this release send none before the migration.
    pub(crate) fn note_client(&self, client_id: &str) {
        self.note(printable(client_id).into_owned(), None);
    }

    /// Notes a member of the quorum that supports levels at which this release does not run.
    pub(crate) fn note_member(&self, id: i32) {
        self.note(format!("coordinator-{id}"), Some(id));
    }

    fn note(&self, name: String, member_id: Option<i32>) {
        let mut heard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if heard.len() < KNOWN_NODES_MAX {
            let known = heard.entry(name).or_default();
            *known = known.or(member_id);
        }
    }

    /// Their names, each with its id if it has responded as a member of the quorum.
    pub(crate) fn take(&self) -> BTreeMap<String, Option<i32>> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The leader's decision when to raise the level. Times are monotonic milliseconds.
#[derive(Debug)]
pub(crate) struct Migration {
    /// For how long no older node must be heard.
    silence_ms: i64,
    /// Since when this node has listened without interruption, and has heard none.
    silent_since_ms: i64,
    checked_ms: i64,
    /// When each older node was last named in the log.
    logged: BTreeMap<String, i64>,
}

impl Migration {
    pub(crate) fn new(session_ms: i64, now_ms: i64) -> Self {
        // A shorter time would not show that the leader has its majority without older voters.
        let silence_ms = session_ms.max(as_ms(LEADER_LIVES));
        Self { silence_ms, silent_since_ms: now_ms, checked_ms: now_ms, logged: BTreeMap::new() }
    }

    pub(crate) fn next_check_ms(&self) -> i64 {
        self.checked_ms + CHECK_MS
    }

    /// Returns true if the level may be raised. Only called while the leader has a majority, so a late call means that it has had none
    /// or was stalled, and may have missed older nodes.
    pub(crate) fn check(&mut self, has_heard_older_node: bool, now_ms: i64) -> bool {
        if has_heard_older_node || now_ms - self.checked_ms > CONTROLLER_STALL_MS {
            self.silent_since_ms = now_ms;
        }
        self.checked_ms = now_ms;
        now_ms - self.silent_since_ms >= self.silence_ms
    }

    /// Warns of an older node, unless it has been named recently.
    pub(crate) fn warn_of(&mut self, node: &str, level: i16, now_ms: i64) {
        self.logged.retain(|_, at_ms| now_ms - *at_ms < as_ms(NOTICE_INTERVAL));
        if self.logged.len() < KNOWN_NODES_MAX && !self.logged.contains_key(node) {
            self.logged.insert(node.to_owned(), now_ms);
            tracing::warn!("{node} runs an earlier release, so the controller waits: {}", advice(level));
        }
    }
}

fn as_ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).expect("a constant of a few seconds")
}

/// Why a node waits at `level`, and what an operator can do.
fn advice(level: i16) -> String {
    format!(
        "the cluster has {OTTLA_FEATURE} {level}, and this release needs {OTTLA_FEATURE_LEVEL_MIN}. The level is raised automatically when \
         a majority of the coordinators runs this release and no older node is running. If older nodes are still running, either \
         stop all nodes and start them with this release, or first run {LAST_RELEASE} on all nodes and finalize its level with \
         `ottla cluster upgrade`"
    )
}

/// Follows the metadata until it has a level at which this release runs. Meanwhile `health` and the log say what the node waits for.
///
/// # Errors
/// The feed has ended, or has an entry that cannot be applied.
pub async fn await_migration(
    replica: &mut ImageReplica,
    feed: &mut MetadataFeed,
    health: &Health,
) -> anyhow::Result<()> {
    let (mut notice_at, mut is_overdue) = (Instant::now() + FIRST_NOTICE, false);
    while needs_migration(replica.image()) {
        // Cancel-safe.
        if let Ok(entries) = timeout_at(notice_at, feed.next()).await {
            let (_, delta) = replica.apply(&entries?)?;
            if !delta.features_changed.is_empty() {
                notice_at = notice_at.min(Instant::now() + FIRST_NOTICE);
            }
            continue;
        }
        let level = replica.image().feature(OTTLA_FEATURE);
        let why = if level > 0 {
            advice(level)
        } else {
            "no coordinator has sent the cluster's metadata yet: a majority of the coordinators has to be reachable; if most of them are \
             lost permanently, see docs/repair/lost-quorum.md"
                .to_owned()
        };
        if is_overdue && level > 0 {
            tracing::warn!("waiting: {why}");
        } else {
            tracing::info!("waiting: {why}");
        }
        health.set(State::Waiting(why));
        (notice_at, is_overdue) = (Instant::now() + NOTICE_INTERVAL, true);
    }
    health.set(State::Starting);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time of the first check that allows the migration. Older nodes are heard at `heard_ms`, and there is no check during `stall_ms`.
    fn raised_at(session_ms: i64, heard_ms: &[i64], stall_ms: std::ops::Range<i64>) -> Option<i64> {
        let mut migration = Migration::new(session_ms, 0);
        let mut checks = (1..200).map(|step| step * CHECK_MS).filter(|now_ms| !stall_ms.contains(now_ms));
        checks.find(|now_ms| migration.check(heard_ms.contains(now_ms), *now_ms))
    }

    #[test]
    fn the_level_is_raised_after_an_uninterrupted_session_without_older_nodes() {
        assert_eq!(raised_at(4000, &[], 0..0), Some(4000));
        assert_eq!(raised_at(4000, &[1000, 4900], 0..0), Some(8900));
        assert_eq!(raised_at(4000, &[], 2000..6000), Some(10_000), "a stalled leader has heard nobody");
        assert_eq!(raised_at(100, &[], 0..0), Some(2000), "an older voter may still count for the majority");
    }
}
