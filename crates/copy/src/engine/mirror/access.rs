//! Copies and compares ACLs, quotas and users: periodically, and before a new topic gets its copy.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::differences::{self, Check};
use super::{Mirror, START_WAIT_MAX, rest_after};
use crate::error::Error;

const INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn keep_copying(mirror: &Mirror<'_>) -> Infallible {
    loop {
        // Either outcome means that it is time.
        timeout(INTERVAL, mirror.access_due.notified()).await.ok();
        let (tick, began) = (mirror.tick(), Instant::now());
        mirror.tolerate("ACLs and quotas", copy(mirror).await).await;
        mirror.access_copied.send_replace(tick);
        rest_after(began).await;
    }
}

/// Waits for the ACLs that the source had when this topic was first listed.
pub(super) async fn await_acls(mirror: &Mirror<'_>, topic: &str) {
    let listed = mirror.tracks.borrow().get(topic).map_or(0, |track| track.listed);
    let mut copied = mirror.access_copied.subscribe();
    if *copied.borrow() < listed {
        mirror.access_due.notify_one();
        // A broker that hangs must not keep the topic from being copied.
        timeout(START_WAIT_MAX, copied.wait_for(|tick| *tick >= listed)).await.ok();
    }
}

pub(super) async fn copy(mirror: &Mirror<'_>) -> Result<(), Error> {
    let catalog = mirror.primary.catalog().await?;
    mirror.link.notes.tell(catalog.notes.iter().cloned());
    mirror.hidden.borrow_mut().clone_from(&catalog.hidden);
    if mirror.is_waiting.get() {
        return Ok(());
    }
    let is_promoted = mirror.is_promoted.get();
    // After a data loss, the earlier findings are the ones that matter for a failover.
    let Some(notes) = mirror.standby.copy_access(&catalog, is_promoted).await? else { return Ok(()) };
    if !is_promoted {
        let mut summary = mirror.summary.borrow_mut();
        (summary.acls, summary.quotas) = (catalog.acls.len(), catalog.quotas.len());
    }
    differences::record(mirror, Check::Access, [catalog.notes, notes].concat());
    Ok(())
}
