//! Keeps track of moves between log directories: those that are requested, and the old logs that stay after them.
//!
//! An old log is deleted only when the controller no longer expects the replica there. Otherwise a start without the new directory would
//! find nothing in the expected one, and lead with an empty log.

#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla_cluster::image::{FULL_DIRECTORY, MetadataImage};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::log::{CopyProgress, LogCopy, MoveError};
use ottla_storage::meta::PartitionMetadata;
use ottla_storage::names::TopicPartition;

use super::placing::known_directory;
use super::{Logs, name_of};
use crate::disks::lock;

/// What a move leaves free in its target, for the logs that are there.
const SPARE_BYTES_MIN: u64 = 16 << 20;
/// How long the failure of a directory is kept from the controller while it has not learnt that a replica has left.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(5);
/// How much longer than a single write the end of a move may take: it is many syncs, in two directories.
const END_GRACE: Duration = Duration::from_secs(50);

/// A move that is requested or under way.
#[derive(Clone, Debug)]
pub struct Move {
    /// Index of the log directory.
    pub target: usize,
    /// The directory of the copy. No other move has this one.
    pub future: PathBuf,
    pub progress: CopyProgress,
}

/// The old log of a replica that is in another directory now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Departure {
    pub place: usize,
    pub since: Instant,
}

/// The last step of a move, for which the partition's writes and flushes wait.
#[derive(Clone, Debug)]
pub(super) struct MoveEnd {
    pub key: PartitionKey,
    pub target: usize,
    /// When it was over. While it runs, when its [`END_GRACE`] is.
    pub until: Instant,
}

impl Logs {
    /// Has a replica moved to `target`, instead of any other move. Nothing is left to do if it is there.
    ///
    /// # Errors
    /// The target is full, or cannot be written. An earlier move continues then.
    pub fn request_move(&self, key: &PartitionKey, target: usize) -> io::Result<()> {
        let _upkeep = lock(&self.upkeep);
        if self.move_of(key).is_some_and(|earlier| earlier.target == target) {
            return Ok(());
        }
        // It may have been deleted meanwhile.
        if self.directory_of(key).is_none_or(|present| present == target) {
            self.cancel_move(key);
            return Ok(());
        }
        self.check_room(target, 0)?;
        let future = self.directories[target].directory.make_future(&name_of(key), key.topic_id)?;
        self.add_move(key, target, future);
        Ok(())
    }

    /// Begins the moves again whose directories a start has found, each with the index of its partition.
    pub fn resume_moves(&self, found: Vec<Vec<(PathBuf, i32)>>, image: &MetadataImage, me: BrokerId) {
        for (target, futures) in found.into_iter().enumerate() {
            for (future, index) in futures {
                // By the id: the directory's name may have only a part of the topic's.
                let named = PartitionMetadata::read(&**self.descriptors.files(), &future).ok().flatten();
                let key = named
                    .and_then(|named| image.topic_by_id(&named.topic_id))
                    .filter(|topic| topic.partition(index).is_some_and(|it| it.replicas.contains(&me)))
                    .map(|topic| PartitionKey { topic: topic.name.clone(), topic_id: topic.id, index });
                match key.map(|key| (self.directory_of(&key), key)) {
                    Some((None, _)) if !self.absent.is_empty() => keep_future(&future),
                    Some((None, key)) if self.may_have_records(&future) => {
                        self.set_aside_future(&key, target, &future)
                    }
                    Some((Some(present), key)) if present != target => self.add_move(&key, target, future),
                    _ => self.discard_future(target, &future),
                }
            }
        }
    }

    fn may_have_records(&self, future: &Path) -> bool {
        let Ok(entries) = self.descriptors.files().list(future) else { return true };
        entries.iter().any(|entry| entry.name.ends_with(".log") && entry.size_bytes > 0)
    }

    /// For a copy whose log is in none of the directories: it may be all that remains.
    fn set_aside_future(&self, key: &PartitionKey, target: usize, future: &Path) {
        match self.directories[target].directory.set_aside_future(&name_of(key), future) {
            Ok(stray) => {
                tracing::warn!(moved_to = %stray.display(), "set aside the partial copy of a log that is gone; remove it if its data are not needed");
            }
            Err(error) => {
                tracing::error!(path = %future.display(), %error, "cannot set aside the partial copy of a log")
            }
        }
    }

    fn add_move(&self, key: &PartitionKey, target: usize, future: PathBuf) {
        let wanted = Move { target, future, progress: CopyProgress::default() };
        let earlier = lock(&self.places).moves.insert(key.clone(), wanted);
        earlier.inspect(|earlier| self.discard_future(earlier.target, &earlier.future));
        self.move_requested.notify_one();
    }

    /// The caller holds `upkeep`.
    pub(super) fn cancel_move(&self, key: &PartitionKey) {
        let cancelled = lock(&self.places).moves.remove(key);
        cancelled.inspect(|cancelled| self.discard_future(cancelled.target, &cancelled.future));
    }

    fn discard_future(&self, target: usize, future: &Path) {
        let (place, path) = (&self.directories[target], future.display());
        if place.directory.fenced().is_some() {
            return;
        }
        match place.directory.discard_future(future) {
            Ok(deleted) => place.removals.add(&place.directory, vec![deleted]),
            Err(error) => {
                tracing::error!(%path, %error, "cannot remove the copy of a log: remove it, or the next start resumes its move")
            }
        }
    }

    /// Ends the move with this directory after an error. False if it was over already.
    pub(crate) fn give_up_move(&self, key: &PartitionKey, future: &Path) -> bool {
        let _upkeep = lock(&self.upkeep);
        let is_wanted = self.is_wanted(key, future);
        if is_wanted && self.failed_directory_of(key).is_some() {
            lock(&self.places).moves.remove(key);
            keep_future(future);
        } else if is_wanted {
            self.cancel_move(key);
        }
        is_wanted
    }

    #[must_use]
    pub fn move_of(&self, key: &PartitionKey) -> Option<Move> {
        lock(&self.places).moves.get(key).cloned()
    }

    /// Whether the move with this directory is neither cancelled nor done.
    #[must_use]
    pub fn is_wanted(&self, key: &PartitionKey, future: &Path) -> bool {
        lock(&self.places).moves.get(key).is_some_and(|wanted| wanted.future == future)
    }

    #[must_use]
    pub fn has_moves(&self) -> bool {
        !lock(&self.places).moves.is_empty()
    }

    /// Waits until a move is requested. Cancel-safe.
    pub(crate) async fn move_requested(&self) {
        self.move_requested.notified().await;
    }

    /// A move that can begin: the controller has learnt of the replica's last one, so that it does not take the new copy for the log.
    #[must_use]
    pub(crate) fn next_move(&self, image: &MetadataImage, me: BrokerId) -> Option<(PartitionKey, Move)> {
        let places = lock(&self.places);
        let can_begin = |key: &PartitionKey| {
            let name = name_of(key);
            let present = places.of.get(&name).map(|place| self.id_of(*place));
            let is_known = |known| known == FULL_DIRECTORY || Some(known) == present;
            known_directory(image, &name, me).is_some_and(is_known) && !places.departures.contains_key(&name)
        };
        places.moves.iter().find(|(key, _)| can_begin(key)).map(|(key, wanted)| (key.clone(), wanted.clone()))
    }

    /// Publishes how far a copy is.
    ///
    /// # Errors
    /// Its log directory is offline, or has no room for the rest.
    pub(crate) fn note_progress(&self, key: &PartitionKey, copy: &LogCopy) -> io::Result<()> {
        let (progress, mut places) = (copy.progress(), lock(&self.places));
        let Some(wanted) = places.moves.get_mut(key).filter(|it| it.future == copy.dir()) else {
            return Ok(());
        };
        wanted.progress = progress;
        let target = wanted.target;
        drop(places);
        self.check_room(target, progress.rest_bytes)
    }

    fn check_room(&self, target: usize, needed_bytes: u64) -> io::Result<()> {
        let directory = &self.directories[target].directory;
        if let Some(why) = directory.fenced() {
            return Err(io::Error::other(format!("the log directory is offline: {why}")));
        }
        let (free_bytes, needed_bytes) = (directory.available_bytes()?, needed_bytes + SPARE_BYTES_MIN);
        if directory.is_full() || free_bytes < needed_bytes {
            let why = format!("no space left: {needed_bytes} bytes are needed, {free_bytes} are free");
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        Ok(())
    }

    /// Lets a partition continue with its copy. False if the move is cancelled, or if too much is left to copy. After an error the move is
    /// over.
    pub(crate) fn end_move(&self, partition: &Arc<Partition>, copy: &mut LogCopy) -> Result<bool, MoveError> {
        let (key, name, _upkeep) = (partition.key(), name_of(partition.key()), lock(&self.upkeep));
        let Some(wanted) = self.move_of(key).filter(|it| it.future == copy.dir()) else { return Ok(false) };
        let place = &self.directories[wanted.target];
        let moved = || {
            let mut places = lock(&self.places);
            places.moves.remove(key);
            let source = places.of.insert(name.clone(), wanted.target).expect("an open log has a directory");
            places.departures.insert(name.clone(), Departure { place: source, since: Instant::now() });
            place.partitions.fetch_add(1, Ordering::Relaxed);
        };
        let outcome = if partition.is_damaged() {
            // The controller is not told where a damaged log is.
            Err(MoveError::Unavailable)
        } else {
            let excuse_until = |until: Instant| {
                lock(&self.places).move_end =
                    Some(MoveEnd { key: key.clone(), target: wanted.target, until });
            };
            excuse_until(Instant::now() + END_GRACE);
            let outcome = partition.move_log(copy, &place.directory, moved);
            excuse_until(Instant::now());
            outcome
        };
        let Err(error) = &outcome else { return outcome };
        lock(&self.places).moves.remove(key);
        match error {
            MoveError::Undecided(_) => place.is_unclean.store(true, Ordering::Relaxed),
            MoveError::Unavailable | MoveError::Source(_) | MoveError::Copy(_) | MoveError::Target(_) => {
                if copy.dir() != wanted.future {
                    self.delete_in(wanted.target, &[name]);
                } else if self.failed_directory_of(key).is_some() {
                    keep_future(&wanted.future);
                } else {
                    self.discard_future(wanted.target, &wanted.future);
                }
            }
        }
        if let MoveError::Target(error) = error {
            self.on_error(&place.directory, &format!("cannot add {key}: {error}"), error);
        }
        outcome
    }

    /// The partition whose move has come to its last step most recently, and the time before which its waits are no sign of a hang.
    pub(in crate::disks) fn excused(&self) -> Option<(PartitionKey, Instant)> {
        lock(&self.places).move_end.as_ref().map(|end| (end.key.clone(), end.until))
    }

    /// The target of the partition's move, from the first attempt at its last step until it is over.
    pub(super) fn ending_in(&self, key: &PartitionKey) -> Option<&Path> {
        let places = lock(&self.places);
        let target = places.moves.get(key)?.target;
        let is_ending = places.move_end.as_ref().is_some_and(|end| end.key == *key && end.target == target);
        is_ending.then(|| self.directories[target].directory.path())
    }

    /// Deletes the old logs of replicas that the controller no longer expects there.
    pub(crate) fn delete_departed(&self, image: &MetadataImage, me: BrokerId) {
        let is_due = |name: &TopicPartition, departure: &Departure| {
            // After a full directory, the controller trusts whichever is reported next.
            let is_elsewhere =
                |known: Uuid| ![Uuid::ZERO, FULL_DIRECTORY, self.id_of(departure.place)].contains(&known);
            known_directory(image, name, me).is_some_and(is_elsewhere)
        };
        if !lock(&self.places).departures.iter().any(|(name, departure)| is_due(name, departure)) {
            return;
        }
        let _upkeep = lock(&self.upkeep);
        let due: Vec<_> = lock(&self.places).departures.extract_if(|name, it| is_due(name, it)).collect();
        for (name, Departure { place, .. }) in due {
            self.directories[place].partitions.fetch_sub(1, Ordering::Relaxed);
            self.delete_in(place, &[name]);
        }
    }

    /// Whether the controller should not learn yet that this directory has failed. It would take a replica for lost that has just left
    /// it, and the last one in sync would not lead any more.
    pub(super) fn awaits_report(&self, place: usize) -> bool {
        let is_recent = |it: &Departure| it.place == place && it.since.elapsed() < REPORT_WAIT_MAX;
        lock(&self.places).departures.values().any(is_recent)
    }
}

/// Leaves a copy to the next start: it may be all that remains of its log.
fn keep_future(future: &Path) {
    tracing::warn!(path = %future.display(), "kept the partial copy of a log whose directory is offline");
}
