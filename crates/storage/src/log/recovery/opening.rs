//! The ways to open a log.

use std::path::PathBuf;
use std::sync::Arc;

use super::{Found, recover};
use crate::descriptors::Descriptors;
use crate::journal::BufferedSegment;
use crate::log::store::SegmentStore;
use crate::log::{Log, LogConfig, LogError, OnDamage, OpenFrom, RecoveryReport};

impl Log {
    /// Opens the log in `dir`, which may be absent (the first append makes it). After an unclean stop, everything from
    /// `from.recovery_point` on is read and checked, and a torn end is cut off.
    ///
    /// # Errors
    /// `Damaged` if more than a torn end was lost: only indexes were changed then (see [`Log::open_with`]). `Io`.
    pub fn open(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        config: LogConfig,
        from: OpenFrom,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        Self::open_with(descriptors, dir, config, from, OnDamage::Refuse, now_ms)
    }

    /// Like [`Log::open`], but `on_damage` decides about damage that is not a torn end.
    ///
    /// # Errors
    /// `Damaged` unless it is cut; `Io`.
    pub fn open_with(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        config: LogConfig,
        from: OpenFrom,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let store = SegmentStore::empty_at(descriptors, dir, from.log_start_offset);
        recover(store, config, from, None, Found::MaybeUnsynced, on_damage, now_ms)
    }

    /// Like [`Log::open_with`], if [`Files::sync_file_system`] has succeeded since the log was last written to: what a killed process
    /// has left is not synced once more, unless it is on another file system.
    ///
    /// # Errors
    /// As [`Log::open_with`].
    pub fn open_synced(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        config: LogConfig,
        from: OpenFrom,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let store = SegmentStore::empty_at(descriptors, dir, from.log_start_offset);
        let found = if store.files().is_on_other_file_system(&store.dir) {
            Found::MaybeUnsynced
        } else {
            Found::Synced
        };
        recover(store, config, from, None, found, on_damage, now_ms)
    }

    /// Like [`Log::open`], if the end of the last segment is in a buffer. Damage is never cut, since the journal still has entries.
    pub(crate) fn open_buffered(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        config: LogConfig,
        from: OpenFrom,
        last: BufferedSegment,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let store = SegmentStore::empty_at(descriptors, dir, from.log_start_offset);
        // The replay has synced its segments.
        recover(store, config, from, Some(last), Found::Synced, OnDamage::Refuse, now_ms)
    }
}
