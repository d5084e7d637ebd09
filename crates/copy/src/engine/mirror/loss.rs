//! Detects that the source has lost its data, and keeps the mirror's view of the operator's decisions current.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::ends::{Copies, Stage};
use super::state::{METADATA_LAG_MAX, State};
use super::{Listed, Mirror};
use crate::decisions::{CopiedTopic, note_of_loss};
use crate::error::Error;

/// Shorter than `METADATA_LAG_MAX`, so that a loss which another mirror has stored is known before pruning.
const READ_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct LossDetector {
    last_read: Option<Instant>,
    suspected_since: Option<Instant>,
}

impl LossDetector {
    /// Returns `false` while a loss is suspected but not stored. A new copy would hide it then.
    pub(super) async fn check(
        &mut self,
        mirror: &Mirror<'_>,
        listed: &Listed,
        copies: &Copies,
    ) -> Result<bool, Error> {
        let source = &listed.listing.cluster_id;
        if self.last_read.is_none_or(|then| then.elapsed() >= READ_INTERVAL) {
            read_decisions(mirror, source).await?;
            self.last_read = Some(Instant::now());
            if mirror.differences.borrow().decisions.is_loss_outdated(&listed.listing.origins) {
                mirror.standby.keep_loss(source, &BTreeSet::new()).await?;
            }
        }
        let copied = copies.iter().filter(|(_, it)| it.stage != Stage::Plain && it.cluster_id == *source);
        let copied = copied.map(|(name, it)| CopiedTopic {
            name,
            origin: &it.origin,
            is_expected: matches!(it.stage, Stage::Copying | Stage::Cut),
        });
        let lost = mirror.differences.borrow().decisions.detect_loss(copied, &listed.listing.origins);
        // If all topics are merely hidden from the mirror's user, there is nothing to create or prune yet.
        let has_changed =
            mirror.tracks.borrow().values().any(|it| it.state.is_gone() || it.state == State::New);
        let Some(lost) = lost.filter(|_| has_changed) else {
            self.suspected_since = None;
            return Ok(true);
        };
        if listed.answered < *self.suspected_since.get_or_insert_with(Instant::now) + METADATA_LAG_MAX {
            return Ok(false);
        }
        self.last_read = None;
        mirror.standby.keep_loss(source, &lost).await?;
        read_decisions(mirror, source).await.map(|()| true)
    }
}

async fn read_decisions(mirror: &Mirror<'_>, source: &str) -> Result<(), Error> {
    let decisions = mirror.standby.decisions(source).await?;
    let mut known = mirror.differences.borrow_mut();
    match (known.decisions.has_unconfirmed_loss(), decisions.has_unconfirmed_loss()) {
        (false, true) => mirror.link.notes.tell_again(note_of_loss()),
        (true, false) => mirror.access_due.notify_one(),
        (true, true) | (false, false) => {}
    }
    known.decisions = decisions;
    Ok(())
}
