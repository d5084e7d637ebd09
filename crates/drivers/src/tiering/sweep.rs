//! Removing from the bucket what no manifest will name again.
//!
//! Each manifest is made of the committed one and files with a higher revision. So a file that a committed manifest does not name, and
//! whose revision is not higher, is garbage for good. That needs no clock, and holds for a deposed leader, too. Of the files
//! from before a claim, another history may need all but the expired objects of this one.

use std::collections::{BTreeSet, VecDeque};

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::tiering::{TierChange, TierSettings};
use ottla_partition::tiered::TierView;
use ottla_protocol::ids::LeaderEpoch;
use ottla_tier::{Lineage, Stamp, Store, TierError, TopicPath, claim_of, object_offsets};

use super::round::Running;
use super::{Host, UpkeepError, due};

/// Garbage that is known, and reasons to look for more. Listing a long partition takes many requests, so it needs a reason.
#[derive(Debug, Default)]
pub(super) struct Sweeps {
    /// Files with the time until which readers of earlier manifests may use them.
    garbage: VecDeque<(i64, Vec<String>)>,
    litter: Option<Litter>,
    /// The leadership in which a listing has found what earlier ones have left, and whether that was after its first commit.
    listed_in: Option<(LeaderEpoch, bool)>,
    /// The leadership of the last commit. The metadata cannot tell: a lone broker keeps its epochs when it restarts.
    committed_in: Option<LeaderEpoch>,
}

/// Files may have been left behind, up to this revision.
#[derive(Clone, Copy, Debug)]
struct Litter {
    revision: i64,
    /// By then, a write that was given up has arrived if it ever does.
    due_ms: i64,
}

impl Sweeps {
    pub(super) fn is_blank(&self) -> bool {
        self.garbage.is_empty()
            && self.litter.is_none()
            && self.listed_in.is_none()
            && self.committed_in.is_none()
    }

    pub(super) fn is_due(&self, view: &TierView, settings: &TierSettings, now_ms: i64) -> bool {
        let has_expired = self.garbage.front().is_some_and(|(due_ms, _)| *due_ms <= now_ms);
        let mut deadlines = self.garbage.iter().map(|it| it.0).chain(self.litter.map(|it| it.due_ms));
        let is_clock_set_back = deadlines.any(|ms| ms > now_ms.saturating_add(settings.file_delete_delay_ms));
        has_expired
            || is_clock_set_back
            || self.needs_listing(view, now_ms)
            || self.swept_revision(view).is_some()
    }

    /// Restarts the delays that began while the clock was ahead, since they could last for years.
    fn limit_delays(&mut self, settings: &TierSettings, now_ms: i64) {
        let litter = self.litter.as_mut().map(|it| &mut it.due_ms);
        for due_ms in self.garbage.iter_mut().map(|it| &mut it.0).chain(litter) {
            *due_ms = now_ms.saturating_add(settings.file_delete_delay_ms).min(*due_ms);
        }
    }

    pub(super) fn needs_listing(&self, view: &TierView, now_ms: i64) -> bool {
        let Some(uploaded) = view.tier.uploaded else { return false };
        // The first commit of a leadership turns what earlier ones have begun into garbage.
        let may_inherit = |led| uploaded.has_garbage || self.committed_in == Some(led);
        let is_inherited = view.led.is_some_and(may_inherit) && self.phase(view) != self.listed_in;
        is_inherited || self.is_litter_due(uploaded.revision, now_ms)
    }

    /// The leadership, and whether it has committed a manifest.
    fn phase(&self, view: &TierView) -> Option<(LeaderEpoch, bool)> {
        view.led.map(|led| (led, self.committed_in == Some(led)))
    }

    fn is_litter_due(&self, revision: i64, now_ms: i64) -> bool {
        self.litter.is_some_and(|litter| litter.revision <= revision && litter.due_ms <= now_ms)
    }

    /// The revision of which a leader can tell the controller that all dropped objects are gone.
    fn swept_revision(&self, view: &TierView) -> Option<i64> {
        let uploaded = view.tier.uploaded.filter(|uploaded| uploaded.has_garbage)?;
        let knows_all = view.led.is_some() && self.phase(view) == self.listed_in && self.litter.is_none();
        (knows_all && self.garbage.is_empty()).then_some(uploaded.revision)
    }

    /// Whether the next commit may turn the files of an unfinished upload into garbage. A leadership knows its own failures, but not
    /// those of earlier ones.
    pub(super) fn may_have_litter(&self, epoch: LeaderEpoch) -> bool {
        self.litter.is_some() || self.committed_in != Some(epoch)
    }

    /// Files of this revision count as litter until [`Sweeps::end_writing`], which gets the result.
    pub(super) fn begin_writing(&mut self, revision: i64, settings: &TierSettings, now_ms: i64) -> Earlier {
        let due_ms = now_ms.saturating_add(settings.file_delete_delay_ms);
        let revision = self.litter.map_or(revision, |litter| litter.revision.max(revision));
        Earlier(self.litter.replace(Litter { revision, due_ms }))
    }

    /// All that was written since is committed.
    pub(super) fn end_writing(&mut self, earlier: Earlier) {
        self.litter = earlier.0;
    }

    pub(super) fn note_commit(&mut self, epoch: LeaderEpoch, has_unnamed_garbage: bool) {
        self.committed_in = Some(epoch);
        if has_unnamed_garbage {
            self.listed_in = None;
        }
    }

    pub(super) fn add_garbage(&mut self, garbage: Vec<String>, settings: &TierSettings, now_ms: i64) {
        if !garbage.is_empty() {
            self.garbage.push_back((now_ms.saturating_add(settings.file_delete_delay_ms), garbage));
        }
    }
}

/// The litter that was known before a write.
pub(super) struct Earlier(Option<Litter>);

impl<H: Host> Running<'_, H> {
    pub(super) async fn sweep(&mut self) -> Result<(), UpkeepError> {
        if !due::may_sweep(&self.view, self.permit) {
            return Ok(());
        }
        let (store, now_ms) = (self.host.store(), self.host.now_ms());
        self.upkeep.sweeps.limit_delays(&self.job.settings, now_ms);
        // Known garbage goes also if a page is lost, without which no more can be found.
        let needs_listing = self.upkeep.sweeps.needs_listing(&self.view, now_ms);
        let listed = if needs_listing { self.find_garbage(now_ms).await } else { Ok(()) };
        let is_expired = |(due_ms, _): &&(i64, Vec<String>)| *due_ms <= now_ms;
        while let Some((_, names)) = self.upkeep.sweeps.garbage.front().filter(is_expired) {
            delete(store, names).await?;
            self.done.deleted_files += names.len() as u64;
            self.upkeep.sweeps.garbage.pop_front();
        }
        listed?;
        match (self.view.led, self.upkeep.sweeps.swept_revision(&self.view)) {
            (Some(epoch), Some(revision)) => self.alter(epoch, TierChange::Swept { revision }).await,
            _ => Ok(()),
        }
    }

    async fn find_garbage(&mut self, now_ms: i64) -> Result<(), TierError> {
        let (store, path) = (self.host.store(), &self.job.path);
        let manifest = self.manifest().await?;
        let (needed, revision) = (manifest.file_names(store, path).await?, manifest.stamp.revision);
        let names = files(store, &path.directory()).await?;
        let lineage = Lineage::of(revision, &names);
        // An operator may have brought back an object that a placeholder stands for.
        let placeholders = needed.iter().filter(|name| Stamp::of_file(name) == Some(Stamp::default()));
        let lost: Vec<_> = placeholders.filter_map(|name| object_offsets(name)).collect();
        let is_garbage = |name: &&String| {
            if object_offsets(name)
                .is_some_and(|own| lost.iter().any(|lost| own.start < lost.end && lost.start < own.end))
            {
                return false;
            }
            let has_expired = object_offsets(name).is_some_and(|offsets| offsets.end <= manifest.log_start);
            let is_own = |stamp: Stamp| {
                claim_of(stamp.revision) == claim_of(revision)
                    || (has_expired && lineage.contains(stamp))
                    || planted(Bug::SweepIgnoresClaim)
            };
            let is_past = |stamp: Stamp| stamp.revision <= revision || planted(Bug::SweepTakesPending);
            Stamp::of_file(name).is_some_and(|stamp| is_past(stamp) && is_own(stamp))
                && !needed.contains(*name)
        };
        let sweeps = &mut self.upkeep.sweeps;
        let known: BTreeSet<&String> = sweeps.garbage.iter().flat_map(|it| &it.1).collect();
        let found = names.iter().filter(is_garbage).map(|name| path.file(name));
        let found = found.filter(|name| !known.contains(name)).collect();
        sweeps.add_garbage(found, &self.job.settings, now_ms);
        sweeps.listed_in = sweeps.phase(&self.view);
        if sweeps.is_litter_due(revision, now_ms) {
            sweeps.litter = None;
        }
        // An upload that was dropped with its upkeep becomes garbage only with a later commit.
        let highest = names.iter().filter_map(|name| Stamp::of_file(name)).map(|stamp| stamp.revision).max();
        if let Some(pending) = highest.filter(|highest| *highest > revision) {
            sweeps.begin_writing(pending, &self.job.settings, now_ms);
        }
        Ok(())
    }
}

/// Removes the files of a topic that was deleted, or is no longer tiered. Returns how many there were.
///
/// # Errors
/// The bucket has failed; some files may be gone.
pub async fn empty_topic(store: &impl Store, topic: &TopicPath) -> Result<usize, TierError> {
    let root = topic.directory();
    let partitions = store.directories(&root).await.map_err(|error| TierError::of_store(&root, error))?;
    let mut count = 0;
    // The description goes first, so that no restore takes the rest for a topic.
    for directory in std::iter::once(root.clone()).chain(partitions.iter().map(|it| format!("{root}/{it}"))) {
        let names = files(store, &directory).await?;
        let names: Vec<String> = names.iter().map(|name| format!("{directory}/{name}")).collect();
        delete(store, &names).await?;
        count += names.len();
    }
    Ok(count)
}

async fn files(store: &impl Store, directory: &str) -> Result<Vec<String>, TierError> {
    store.files(directory).await.map_err(|error| TierError::of_store(directory, error))
}

async fn delete(store: &impl Store, names: &[String]) -> Result<(), TierError> {
    let Some(first) = names.first() else { return Ok(()) };
    store.delete(names).await.map_err(|error| TierError::of_store(first, error))
}
