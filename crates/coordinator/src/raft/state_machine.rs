//! The state machine: applies committed entries to the image and publishes it. Also manages the snapshots that replace old entries.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, alias};
use ottla_cluster::features::Features;
use ottla_cluster::image::{MetadataDelta, MetadataImage, MetadataRecord};
use ottla_storage::files::Files;
use tokio::sync::Notify;

use super::snapshot::Snapshot;
use super::{Entry, EntryId, Membership, StoredMembership, TypeConfig, to_i64};
use crate::coordinator::SnapshotLimits;
use crate::error::OpenError;
use crate::feed::{FeedEntry, PublishedMetadata};

type LibrarySnapshot = alias::SnapshotOf<TypeConfig, MetadataImage>;
type LibraryMeta = alias::SnapshotMetaOf<TypeConfig>;

/// The result of all entries up to some index.
#[derive(Clone, Debug)]
pub(crate) struct AppliedState {
    pub(crate) image: MetadataImage,
    pub(crate) last: Option<EntryId>,
    pub(crate) membership: StoredMembership,
}

impl AppliedState {
    /// The initial state: that of the snapshot, or an empty one.
    pub(crate) fn new(snapshot: Option<&Snapshot>) -> Self {
        match snapshot {
            Some(Snapshot { image, last, membership }) => {
                Self { image: image.clone(), last: Some(*last), membership: membership.clone() }
            }
            None => {
                let membership = StoredMembership::new(None, Membership::default());
                Self { image: MetadataImage::default(), last: None, membership }
            }
        }
    }

    /// Applies a committed entry and returns its records.
    ///
    /// # Errors
    /// When a record does not fit, or was written by a newer node: this node must stop.
    pub(crate) fn apply(&mut self, entry: Entry) -> Result<Vec<MetadataRecord>, OpenError> {
        let index = to_i64(entry.log_id.index);
        let records = super::records(&entry).map_err(|error| OpenError::Record { index, error })?;
        if let EntryPayload::Membership(members) = entry.payload {
            self.membership = StoredMembership::new(Some(entry.log_id), members);
        }
        let mut delta = MetadataDelta::default();
        for record in &records {
            self.image.apply(record, &mut delta).map_err(|error| OpenError::Apply { index, error })?;
        }
        if !delta.features_changed.is_empty() {
            check_features(&self.image)?;
        }
        self.image.set_index(index);
        self.last = Some(entry.log_id);
        Ok(records)
    }
}

/// Checks that this program supports the finalized features of the cluster.
pub(crate) fn check_features(image: &MetadataImage) -> Result<(), OpenError> {
    Ok(Features::known().check(image)?)
}

/// The snapshot on disk and the one to be written, and why the state machine has failed, if so.
#[derive(Debug)]
pub(crate) struct SnapshotStore {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) dir: PathBuf,
    /// Notified when the log has grown enough for a snapshot.
    pub(crate) snapshot_due: Notify,
    /// Held while a snapshot is written, and locked before `state`: the leader may send a snapshot while this node writes its own.
    writing: Mutex<()>,
    state: Mutex<State>,
}

/// The lock of this state is only held briefly.
#[derive(Debug, Default)]
struct State {
    /// The snapshot on disk.
    current: Option<Snapshot>,
    /// The contents of the next snapshot, when one is due.
    wanted: Option<Snapshot>,
    /// Why nothing is applied any more.
    failure: Option<String>,
}

impl SnapshotStore {
    pub(crate) fn new(files: Arc<dyn Files>, dir: PathBuf, current: Option<Snapshot>) -> Self {
        let state = Mutex::new(State { current, ..State::default() });
        Self { files, dir, snapshot_due: Notify::new(), writing: Mutex::default(), state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Why nothing is applied any more.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state().failure.clone()
    }

    /// Records that a committed entry cannot be applied.
    fn fail(&self, error: &OpenError) -> io::Error {
        tracing::error!(%error, "cannot apply a committed entry: this node stops");
        self.state().failure = Some(error.to_string());
        io::Error::other(error.to_string())
    }

    /// Writes the snapshot that is due; false when none was due, or a newer one exists by now. Blocks.
    pub(crate) fn write_wanted(&self) -> io::Result<bool> {
        let Some(wanted) = self.state().wanted.take() else { return Ok(false) };
        self.write(wanted)
    }

    /// Writes a snapshot; false when the existing one is at least as new. The log may begin right after that one, so that an older
    /// snapshot would leave a gap.
    fn write(&self, snapshot: Snapshot) -> io::Result<bool> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let is_old = self.state().current.as_ref().is_some_and(|current| current.last >= snapshot.last);
        if is_old {
            return Ok(false);
        }
        snapshot.write(&self.files, &self.dir).map_err(io::Error::other)?;
        self.state().current = Some(snapshot);
        Ok(true)
    }

    fn current(&self) -> Option<LibrarySnapshot> {
        let state = self.state();
        state
            .current
            .as_ref()
            .map(|current| LibrarySnapshot { meta: current.meta(), snapshot: current.image.clone() })
    }
}

/// The state machine for the library.
pub(crate) struct StateMachine {
    pub(crate) applied: AppliedState,
    pub(crate) published: Arc<PublishedMetadata>,
    pub(crate) snapshot_store: Arc<SnapshotStore>,
    /// Entries and bytes since the last snapshot.
    pub(crate) growth: LogGrowth,
    pub(crate) limits: SnapshotLimits,
}

/// Counts applied entries and their bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogGrowth {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
}

impl LogGrowth {
    /// Counts an entry.
    pub(crate) fn add(&mut self, entry: &Entry) {
        self.entries += 1;
        if let EntryPayload::Normal(change) = &entry.payload {
            self.bytes += change.records.iter().map(|record| record.len() as u64).sum::<u64>();
        }
    }
}

impl StateMachine {
    fn apply_one(&mut self, entry: Entry) -> io::Result<FeedEntry> {
        let index = to_i64(entry.log_id.index);
        self.growth.add(&entry);
        let records = self.applied.apply(entry).map_err(|error| self.snapshot_store.fail(&error))?;
        Ok(FeedEntry::change(index, records))
    }

    /// Requests a snapshot when the log has grown enough.
    pub(crate) fn note_growth(&mut self) {
        let Some(last) = self.applied.last else { return };
        if self.growth.entries < self.limits.entries && self.growth.bytes < self.limits.bytes {
            return;
        }
        self.growth = LogGrowth::default();
        let AppliedState { image, membership, .. } = self.applied.clone();
        self.snapshot_store.state().wanted = Some(Snapshot { image, last, membership });
        self.snapshot_store.snapshot_due.notify_one();
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = MetadataImage;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<EntryId>, StoredMembership)> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (mut applied, mut waiting) = (Vec::new(), Vec::new());
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            applied.push(self.apply_one(entry)?);
            waiting.extend(responder);
        }
        self.published.publish(self.applied.image.clone(), applied);
        // The state is published before anybody gets an answer.
        for responder in waiting {
            responder.send(());
        }
        self.note_growth();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let AppliedState { image, last, membership } = self.applied.clone();
        let now = last.map(|last| Snapshot { image, last, membership });
        SnapshotBuilder { snapshot_store: self.snapshot_store.clone(), now }
    }

    async fn install_snapshot(&mut self, meta: &LibraryMeta, image: MetadataImage) -> io::Result<()> {
        let last = meta.last_log_id.ok_or_else(|| io::Error::other("an empty snapshot"))?;
        let membership = meta.last_membership.clone();
        check_features(&image).map_err(|error| self.snapshot_store.fail(&error))?;
        let snapshot = Snapshot { image, last, membership };
        self.applied = AppliedState::new(Some(&snapshot));
        self.growth = LogGrowth::default();
        let whole = FeedEntry::whole(&snapshot.image).await;
        write_aside(self.snapshot_store.clone(), snapshot).await?;
        self.published.publish(self.applied.image.clone(), vec![whole]);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<LibrarySnapshot>> {
        Ok(self.snapshot_store.current())
    }
}

/// Provides a snapshot when the library asks for one: the one on disk, or else one of the present state.
pub(crate) struct SnapshotBuilder {
    snapshot_store: Arc<SnapshotStore>,
    now: Option<Snapshot>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = MetadataImage;

    async fn build_snapshot(&mut self) -> io::Result<LibrarySnapshot> {
        if self.snapshot_store.current().is_none()
            && let Some(now) = self.now.take()
        {
            write_aside(self.snapshot_store.clone(), now).await?;
        }
        self.snapshot_store.current().ok_or_else(|| io::Error::other("nothing has been applied yet"))
    }
}

/// Writes on a separate thread, since the disk may block.
async fn write_aside(snapshot_store: Arc<SnapshotStore>, snapshot: Snapshot) -> io::Result<()> {
    let written = tokio::task::spawn_blocking(move || snapshot_store.write(snapshot));
    written.await.map_err(io::Error::other)??;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;
    use crate::raft::entry_id;

    #[test]
    fn a_snapshot_never_takes_the_place_of_a_newer_one() {
        let (files, dir) = (FaultyFiles::new().shared(), Path::new("/meta"));
        files.create_dir_all(dir).unwrap();
        let snapshot_store = SnapshotStore::new(files, dir.to_owned(), None);
        let snapshot = |index| {
            let membership = StoredMembership::new(None, Membership::default());
            Snapshot { image: MetadataImage::default(), last: entry_id(1, index), membership }
        };
        let current = || snapshot_store.current().and_then(|current| current.meta.last_log_id);
        snapshot_store.state().wanted = Some(snapshot(5));
        // The leader's snapshot arrives before this node has written its own.
        assert!(snapshot_store.write(snapshot(9)).unwrap());
        assert!(!snapshot_store.write_wanted().unwrap(), "the library has nothing to purge for it");
        assert_eq!(current(), Some(entry_id(1, 9)));
        snapshot_store.state().wanted = Some(snapshot(12));
        assert!(snapshot_store.write_wanted().unwrap());
        assert_eq!(current(), Some(entry_id(1, 12)));
    }
}
