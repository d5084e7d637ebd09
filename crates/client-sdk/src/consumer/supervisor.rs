//! Does what fetchers cannot: looks up leaders and positions, and starts a fetcher for each broker. Owns the fetchers'
//! tasks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::assignment::PendingLookups;
use super::{Shared, fetcher, statistics, truncation};
use crate::error::Error;
use crate::offsets;
use crate::retry::{Backoff, TIMEOUT_MAX};

/// Runs until `stop`, then stops the fetchers and waits for them.
pub(super) fn run(shared: Arc<Shared>, stop: Arc<Notify>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut fetchers = JoinSet::new();
        tokio::select! {
            () = supervise(&shared, &mut fetchers) => {}
            () = statistics::keep_current(&shared) => {}
            () = stop.notified() => {}
        }
        fetchers.shutdown().await;
    })
}

async fn supervise(shared: &Arc<Shared>, fetchers: &mut JoinSet<()>) {
    let mut backoff = Backoff::default();
    let age_max = shared.options.client.metadata_age_max();
    let mut refresh_at = Instant::now() + age_max;
    loop {
        let mut lookups = shared.assignment().pending_lookups();
        if shared.refresh_leaders.swap(false, Ordering::Relaxed) || Instant::now() >= refresh_at {
            refresh_at = Instant::now() + age_max;
            let mut topics: Vec<_> =
                shared.assignment().partitions().into_iter().map(|place| place.topic).collect();
            topics.dedup();
            lookups.leaders = topics;
        }
        let found = find_leaders(shared, &lookups).await;
        let missing = shared.assignment().add_fetchers();
        for (broker, work) in missing {
            fetchers.spawn(fetcher::run(shared.clone(), broker, work));
        }
        // Partitions whose leader has just been found can look up their position immediately.
        let lookups = shared.assignment().pending_lookups();
        report_missing_leaders(shared, &lookups, found);
        find_positions(shared, &lookups).await;
        shared.looked_up.notify_waiters();
        check_positions(shared, &lookups).await;
        let is_well = lookups.leaders.is_empty() && lookups.positions.is_empty() && lookups.checks.is_empty();
        let wake_at = if is_well {
            if lookups.retry_at.is_none() {
                backoff = Backoff::default();
            }
            lookups.retry_at.unwrap_or(refresh_at).min(refresh_at)
        } else {
            Instant::now() + backoff.next()
        };
        tokio::select! {
            () = shared.wake_supervisor.notified() => {}
            () = sleep_until(wake_at) => {}
        }
    }
}

/// # Errors
/// Errors that keep brokers from answering for now.
async fn find_leaders(shared: &Shared, lookups: &PendingLookups) -> Result<(), Error> {
    if lookups.leaders.is_empty() {
        return Ok(());
    }
    let mut found = Ok(());
    let client = &shared.options.client;
    if let Err(error) = client.refresh(&lookups.leaders, false, client.request_max()).await {
        tracing::warn!(%error, "a consumer cannot get metadata");
        let mut assignment = shared.assignment();
        match &error {
            _ if error.is_retriable() || error.is_unforeseen() => found = Err(error),
            Error::Topic { topic, .. } => {
                let topic = topic.clone();
                assignment.fail_topic(&topic, error);
            }
            // A failed login says nothing about the partitions, and may succeed later.
            _ => assignment.raise(error),
        }
    }
    for topic in &lookups.leaders {
        let Some(topic) = client.cluster().topic(topic, Duration::MAX) else { continue };
        let mut assignment = shared.assignment();
        shared.note_change();
        assignment.update_topic(&topic, client.unknown_topic_max());
    }
    found
}

/// Reports partitions that still have no leader after brokers were asked.
fn report_missing_leaders(shared: &Shared, lookups: &PendingLookups, found: Result<(), Error>) {
    let client = &shared.options.client;
    let error = found.err();
    for topic in &lookups.leaders {
        let (code, limit) = match client.cluster().topic(topic, Duration::MAX) {
            Some(_) => (ErrorCode::LeaderNotAvailable, client.call_max()),
            None => (ErrorCode::UnknownTopicOrPartition, client.unknown_topic_max()),
        };
        let limit = if error.is_some() { client.call_max() } else { limit };
        let error = error.clone().unwrap_or_else(|| Error::topic(topic, code));
        shared.assignment().leader_missing(topic, limit, error);
    }
}

async fn find_positions(shared: &Shared, lookups: &PendingLookups) {
    if lookups.positions.is_empty() {
        return;
    }
    let wanted: Vec<_> =
        lookups.positions.iter().map(|(place, position, _)| (place.clone(), *position)).collect();
    let (client, isolation) = (&shared.options.client, shared.options.isolation);
    let found = offsets::find_once(client, &wanted, isolation, TIMEOUT_MAX).await;
    let mut assignment = shared.assignment();
    for (place, found) in found {
        let version =
            lookups.positions.iter().find(|(other, ..)| *other == place).map(|(_, _, version)| *version);
        if let Some(version) = version {
            assignment.set_position(&place, version, found, shared.options.start_at);
        }
    }
}

async fn check_positions(shared: &Shared, lookups: &PendingLookups) {
    if lookups.checks.is_empty() {
        return;
    }
    let ends = truncation::find_ends(&shared.options.client, &lookups.checks).await;
    let mut assignment = shared.assignment();
    shared.note_change();
    for (check, end) in lookups.checks.iter().zip(ends) {
        assignment.apply_check(check, end, shared.options.start_at);
    }
}
