//! Determines in which log directory a partition is, and chooses one for new partitions.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use ottla_cluster::image::{LOST_DIRECTORY, MetadataImage};
use ottla_partition::PartitionKey;
use ottla_protocol::ids::{BrokerId, Offset, Uuid};
use ottla_storage::directory::{LogDirectory, MoveMarks};
use ottla_storage::names::TopicPartition;

use super::moving::{Departure, Move, MoveEnd};
use super::{Logs, name_of};
use crate::disks::directories::AbsentDirectory;
use crate::disks::lock;
use crate::disks::slow::Turns;
use crate::limits::PREFERRED_DIRECTORIES_MAX;

/// Where the partitions are, by the index of their directory.
#[derive(Default)]
pub(super) struct Places {
    /// Directory of each partition that has one or got one assigned.
    pub of: HashMap<TopicPartition, usize>,
    /// The directories for replicas that are not here, in case they come: by topic and index.
    preferred: BTreeMap<(String, i32), usize>,
    /// Sizes that were requested of logs while they were not open, kept until they are.
    pub closed_sizes: HashMap<PartitionKey, u64>,
    /// Directories with a second log of a partition, until it is known which one is valid.
    duplicates: Vec<(TopicPartition, usize)>,
    /// These two are only for partitions in `of`. Entries come and go under [`Logs::upkeep`].
    pub moves: BTreeMap<PartitionKey, Move>,
    pub departures: HashMap<TopicPartition, Departure>,
    /// The latest one: moves end one at a time.
    pub move_end: Option<MoveEnd>,
}

impl Places {
    pub(super) fn found(found: &[Vec<TopicPartition>]) -> Self {
        let mut places = Self::default();
        for (place, found) in found.iter().enumerate() {
            for name in found {
                let other = places.of.insert(name.clone(), place);
                places.duplicates.extend(other.map(|other| (name.clone(), other)));
            }
        }
        places
    }

    /// Forgets a partition. Returns the directories of its log, and of the old one that a move has left.
    pub(super) fn remove(&mut self, name: &TopicPartition) -> impl Iterator<Item = usize> + use<> {
        self.of.remove(name).into_iter().chain(self.departures.remove(name).map(|departure| departure.place))
    }
}

/// The directory in which the controller expects a broker's replica; `None` if there is no such replica.
pub(super) fn known_directory(image: &MetadataImage, name: &TopicPartition, me: BrokerId) -> Option<Uuid> {
    let partition = image.topic_by_name(&name.topic)?.partition(name.partition)?;
    partition.replicas.contains(&me).then(|| partition.directory_on(me))
}

impl Logs {
    /// Directories that could not be opened at the start.
    #[must_use]
    pub fn absent(&self) -> &[AbsentDirectory] {
        &self.absent
    }

    /// Resolves partitions that are in two directories. A move that was interrupted at its end is finished or undone. Otherwise one
    /// directory was absent for a while, and the partition was filled again in another: the log that the controller knows is valid, and the
    /// other is set aside.
    pub fn settle_duplicates(&self, image: &MetadataImage, me: BrokerId) {
        let duplicates = std::mem::take(&mut lock(&self.places).duplicates);
        for (name, other) in duplicates {
            let Some(first) = lock(&self.places).of.get(&name).copied() else { continue };
            let known = known_directory(image, &name, me);
            let marks = |place: usize| self.directories[place].directory.move_marks(&name);
            let rank = |place, rival| marks(place).rank(self.id_of(rival), known == Some(self.id_of(place)));
            let (valid, spare) =
                if rank(other, first) > rank(first, other) { (other, first) } else { (first, other) };
            let MoveMarks { moved_to, is_copy } = marks(spare);
            let mut places = lock(&self.places);
            places.of.insert(name.clone(), valid);
            if moved_to == Some(self.id_of(valid)) && !places.departures.contains_key(&name) {
                places.departures.insert(name, Departure { place: spare, since: Instant::now() });
                continue;
            }
            drop(places);
            if is_copy && marks(valid).moved_to.is_none() {
                self.directories[spare].partitions.fetch_sub(1, Ordering::Relaxed);
                self.delete_in(spare, &[name]);
            } else {
                self.set_aside_in(spare, &[name]);
            }
        }
    }

    /// Warns of partitions without a leader whose logs are here. The controller knows them in a directory that no longer exists, and cannot
    /// distinguish them from empty ones.
    pub fn tell_moved(&self, image: &MetadataImage, me: BrokerId) {
        let moved = self.moved(image, me);
        if !moved.is_empty() {
            tracing::warn!(
                partitions = moved.join(", "),
                "partitions have no leader, because their logs were moved here from a directory that is no longer in log.dirs: start the broker once with both directories in log.dirs"
            );
        }
    }

    fn moved(&self, image: &MetadataImage, me: BrokerId) -> Vec<String> {
        // The logs may be in an absent directory.
        if !self.absent.is_empty() {
            return Vec::new();
        }
        let is_here = |id: Uuid| self.directories.iter().any(|at| at.directory.meta().directory_id == id);
        let is_moved = |name: &TopicPartition| {
            let topic = image.topic_by_name(&name.topic);
            topic.and_then(|topic| topic.partition(name.partition)).is_some_and(|partition| {
                let known = partition.directory_on(me);
                partition.isr == [me] && !known.is_zero() && known != LOST_DIRECTORY && !is_here(known)
            })
        };
        self.known().iter().filter(|name| is_moved(name)).map(ToString::to_string).collect()
    }

    /// Index of the partition's directory; `None` while it has none.
    #[must_use]
    pub fn directory_of(&self, key: &PartitionKey) -> Option<usize> {
        lock(&self.places).of.get(&name_of(key)).copied()
    }

    pub fn directory(&self, key: &PartitionKey) -> Option<&Arc<LogDirectory>> {
        Some(&self.directories[self.directory_of(key)?].directory)
    }

    pub(in crate::disks) fn turns(&self, key: &PartitionKey) -> Option<&Turns> {
        Some(&self.directories[self.directory_of(key)?].turns)
    }

    /// Free bytes in the partition's directory; `None` if unknown.
    #[must_use]
    pub fn available_bytes(&self, key: &PartitionKey) -> Option<u64> {
        self.directory(key)?.available_bytes().ok()
    }

    /// Size of a partition's log that is not open, determined by its files. 0 in a failed directory.
    #[must_use]
    pub fn closed_size_bytes(&self, key: &PartitionKey) -> u64 {
        let Some(directory) = self.directory(key).filter(|it| it.fenced().is_none()) else { return 0 };
        if let Some(size_bytes) = lock(&self.places).closed_sizes.get(key) {
            return *size_bytes;
        }
        let size_bytes = directory.log_size_bytes(&name_of(key));
        lock(&self.places).closed_sizes.insert(key.clone(), size_bytes);
        size_bytes
    }

    /// The last checkpointed high watermark of a log that is not open; 0 if there is none, and in a failed directory.
    #[must_use]
    pub fn noted_high_watermark(&self, key: &PartitionKey) -> Offset {
        let usable = self.directory(key).filter(|directory| directory.fenced().is_none());
        usable.map(|directory| directory.high_watermark(&name_of(key))).unwrap_or_default()
    }

    /// Id of the partition's directory, if that has failed.
    #[must_use]
    pub fn failed_directory_of(&self, key: &PartitionKey) -> Option<Uuid> {
        let directory = self.directory(key)?;
        directory.fenced().map(|_| directory.meta().directory_id)
    }

    /// Whether the partition has a directory that has not failed.
    #[must_use]
    pub(crate) fn is_in_good_directory(&self, key: &PartitionKey) -> bool {
        self.directory(key).is_some_and(|directory| directory.fenced().is_none())
    }

    /// Chooses the directory for a replica that is not here, in case it comes before the process ends.
    pub fn prefer(&self, key: &PartitionKey, place: usize) {
        if self.directories.len() > 1 {
            lock(&self.places).preferred.insert((key.topic.to_string(), key.index), place);
        }
    }

    /// [`Logs::prefer`] for a partition that does not exist yet. Returns false if too many choices are remembered.
    #[must_use]
    pub fn prefer_before_creation(&self, topic: &str, index: i32, place: usize) -> bool {
        let (mut places, name) = (lock(&self.places), (topic.to_owned(), index));
        let has_room =
            places.preferred.len() < PREFERRED_DIRECTORIES_MAX || places.preferred.contains_key(&name);
        if has_room && self.directories.len() > 1 {
            places.preferred.insert(name, place);
        }
        has_room
    }

    /// Forgets the directories that were chosen for the replicas of a deleted topic.
    pub(crate) fn forget_preferences(&self, topic: &str) {
        let all = (topic.to_owned(), 0)..=(topic.to_owned(), i32::MAX);
        lock(&self.places).preferred.extract_if(all, |_, _| true).for_each(drop);
    }

    /// The directory for a partition: the one it has, otherwise a healthy one, if possible not cordoned and with space: the preferred
    /// one, or else that with the fewest partitions.
    pub(super) fn place(&self, name: &TopicPartition) -> usize {
        self.place_in(name, None)
    }

    /// The directory that the partition has, otherwise `wanted`, otherwise the choice of [`Logs::place`].
    fn place_in(&self, name: &TopicPartition, wanted: Option<usize>) -> usize {
        let mut places = lock(&self.places);
        if let Some(&place) = places.of.get(name) {
            return place;
        }
        let preferred = places.preferred.remove(&(String::from(&*name.topic), name.partition));
        let healthy =
            (0..self.directories.len()).filter(|&i| self.directories[i].directory.fenced().is_none());
        let rank = |&i: &usize| {
            let place = &self.directories[i];
            let is_cordoned = place.is_cordoned.load(Ordering::Relaxed);
            (
                is_cordoned,
                place.directory.is_full(),
                preferred != Some(i),
                place.partitions.load(Ordering::Relaxed),
            )
        };
        let place = wanted.or_else(|| healthy.min_by_key(rank)).unwrap_or(0);
        self.directories[place].partitions.fetch_add(1, Ordering::Relaxed);
        places.of.insert(name.clone(), place);
        place
    }

    /// Id of a replica's directory. The controller assumes the replica in `known`, or zero if it does not know. A replica without a
    /// directory gets one: `known` if it is here, otherwise any. `None` if the replica must not be placed because its data are in a missing
    /// directory, or if its directory has failed.
    pub(crate) fn place_as_known(&self, key: &PartitionKey, known: Uuid) -> Option<Uuid> {
        let name = name_of(key);
        let at =
            |id: Uuid| self.directories.iter().position(|place| place.directory.meta().directory_id == id);
        let wanted = at(known);
        if wanted.is_none() && !known.is_zero() && self.directory_of(key).is_none() {
            return None;
        }
        let place = self.place_in(&name, wanted);
        let directory = &self.directories[place].directory;
        directory.fenced().is_none().then(|| directory.meta().directory_id)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_cluster::image::{MetadataDelta, MetadataRecord};
    use ottla_protocol::generated::records::{PartitionRecord, TopicRecord};
    use ottla_storage::files::Files as _;
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;
    use crate::disks::logs::fixtures;
    use crate::disks::logs::fixtures::DIRECTORY;

    const TOPIC: Uuid = Uuid([7; 16]);

    /// Metadata with a partition on brokers 2 and 1, one of them in sync. The controller assumes the replica of broker 1 in `known`.
    fn image(known: Uuid, in_sync: i32) -> MetadataImage {
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..TopicRecord::default() };
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id: TOPIC,
            replicas: vec![2, 1],
            isr: vec![in_sync],
            leader: in_sync,
            directories: vec![Uuid([1; 16]), known],
            ..PartitionRecord::default()
        };
        let mut image = MetadataImage::default();
        for record in [MetadataRecord::from(topic), MetadataRecord::from(partition)] {
            image.apply(&record, &mut MetadataDelta::default()).unwrap();
        }
        image
    }

    #[test]
    fn of_two_logs_the_one_counts_that_the_controller_knows() {
        for known in [0, 1] {
            let files = FaultyFiles::new();
            let directories = [("/a", Uuid([5; 16])), ("/b", Uuid([6; 16]))];
            let logs = fixtures::logs(&files, &directories, &[TopicPartition::new("t", 0)]);
            let partitions = ["/a/t-0", "/b/t-0"].map(Path::new);
            partitions.iter().for_each(|path| files.create_dir_all(path).unwrap());
            logs.settle_duplicates(&image(directories[known].1, 2), BrokerId(1));
            let key = PartitionKey { topic: "t".into(), topic_id: TOPIC, index: 0 };
            assert_eq!(logs.directory_of(&key), Some(known));
            let there = partitions.map(|path| files.exists(path).unwrap());
            assert_eq!(there, [known == 0, known == 1], "the other is set aside");
        }
    }

    #[test]
    fn choices_for_partitions_that_do_not_exist_are_limited() {
        let logs = fixtures::logs(&FaultyFiles::new(), &[("/a", Uuid([5; 16])), ("/b", Uuid([6; 16]))], &[]);
        assert!(
            (0..).take(PREFERRED_DIRECTORIES_MAX).all(|index| logs.prefer_before_creation("t", index, 0))
        );
        assert_eq!(["t", "u"].map(|topic| logs.prefer_before_creation(topic, 0, 1)), [true, false]);
        logs.forget_preferences("t");
        assert!(logs.prefer_before_creation("u", 0, 1));
    }

    #[test]
    fn a_log_was_moved_if_the_controller_knows_it_where_no_directory_is() {
        let logs = fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[TopicPartition::new("t", 0)]);
        let moved = |known, in_sync| logs.moved(&image(known, in_sync), BrokerId(1));
        let gone = Uuid([9; 16]);
        assert_eq!(moved(gone, 1), ["t-0"]);
        assert!(moved(gone, 2).is_empty(), "another broker leads, and refills the log");
        assert!([DIRECTORY.1, Uuid::ZERO, LOST_DIRECTORY].iter().all(|known| moved(*known, 1).is_empty()));
    }
}
