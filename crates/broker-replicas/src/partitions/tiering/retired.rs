//! Empties the directories of topics that are deleted or no longer tiered. A leader that has not heard of it yet may still upload, so the
//! controller is told only when a later pass has found nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_drivers::tiering::empty_topic;
use ottla_protocol::ids::Uuid;
use tokio::time::{Instant, sleep_until};

use super::Remote;
use super::backoff::Backoff;
use crate::partitions::Partitions;

/// The pause between two passes over a directory: so many intervals of the tasks, up to a time within which a write ends.
const PAUSE_INTERVALS: u32 = 120;
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// The passes over one directory.
#[derive(Clone, Copy)]
struct Passes {
    next: Instant,
    has_emptied: bool,
    backoff: Option<Backoff>,
}

pub(super) async fn run(partitions: &Partitions, remote: &Remote, controller: &ControllerClient) {
    let (mut images, interval) = (partitions.images.clone(), partitions.config.tiering.task_interval);
    let mut retired: BTreeMap<(Uuid, i32), Passes> = BTreeMap::new();
    loop {
        let image = images.borrow_and_update().clone();
        let first = Passes { next: Instant::now(), has_emptied: false, backoff: None };
        let ours = image.retired_tiers().filter(|_| remote.is_caretaker(&image));
        retired = ours.map(|tier| (tier, retired.get(&tier).copied().unwrap_or(first))).collect();
        drop(image);
        for (tier, passes) in retired.iter_mut().filter(|(_, passes)| passes.next <= Instant::now()) {
            // An empty mount point would pass for an emptied directory.
            if !remote.store.permit().may_delete {
                passes.next = Instant::now() + interval;
                continue;
            }
            *passes = match pass(remote, controller, *tier, passes.has_emptied).await {
                Ok(()) => {
                    let pause = interval.saturating_mul(PAUSE_INTERVALS).min(PAUSE_MAX);
                    Passes { next: Instant::now() + pause, has_emptied: true, backoff: None }
                }
                Err(why) => {
                    if passes.backoff.is_none() {
                        let directory = remote.topic_path(tier.0, tier.1).directory();
                        tracing::warn!(directory, why, "cannot remove a topic from the bucket; retrying");
                    }
                    let backoff = Backoff::after(passes.backoff, interval);
                    Passes { next: backoff.until, backoff: Some(backoff), ..*passes }
                }
            };
        }
        let next = retired.values().map(|passes| passes.next).min();
        // Both branches are cancel-safe.
        tokio::select! {
            changed = images.changed() => if changed.is_err() { return },
            () = sleep_until(next.unwrap_or(first.next)), if next.is_some() => {}
        }
    }
}

async fn pass(
    remote: &Remote,
    controller: &ControllerClient,
    tier: (Uuid, i32),
    has_emptied: bool,
) -> Result<(), String> {
    let path = remote.topic_path(tier.0, tier.1);
    let files = empty_topic(&remote.store, &path).await.map_err(|error| error.to_string())?;
    if files > 0 {
        tracing::info!(directory = path.directory(), files, "removed a topic from the bucket");
    } else if has_emptied {
        let told = controller.alter_tiers(&[], &[tier]).await;
        told.map_err(|code| format!("the controller cannot be told: {}", code.name()))?;
    }
    Ok(())
}
