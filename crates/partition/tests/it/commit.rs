//! The decisions of a directory's group commit, with the test in place of the threads.

use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::replica::Durability;
use ottla_partition::append::Acks;
use ottla_partition::commit::{GroupCommit, Work};
use ottla_partition::partition::{OpenLog, OpenedLog};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::journal::{Journal, JournalFormat, JournalLimits};
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage, OpenFrom};
use ottla_storage::meta::PartitionMetadata;

use crate::leader::{TestObserver, lead_alone, led, settings};

struct Opener(Arc<TestObserver>);

impl OpenLog for Opener {
    fn write_topic_id(&self, _: &PartitionKey) -> Result<(), LogError> {
        Ok(())
    }

    fn open_log(
        &self,
        key: &PartitionKey,
        config: &LogConfig,
        _: OnDamage,
        _: i64,
    ) -> Result<OpenedLog, LogError> {
        let (directory, from) = (self.0.directory.clone(), OpenFrom::default());
        let (mut log, report) =
            Log::open(&self.0.descriptors, directory.path().join(key.to_string()), config.clone(), from, 0)?;
        log.set_metadata(PartitionMetadata { topic_id: key.topic_id });
        Ok(OpenedLog { log, report, directory, high_watermark: Offset(0) })
    }

    fn has_room(&self, _: &PartitionKey) -> bool {
        true
    }
}

struct Directory {
    journal: Arc<Journal>,
    commit: GroupCommit,
    partitions: Vec<Arc<Partition>>,
    due: Vec<Work>,
}

impl Directory {
    fn new(file_bytes: u64) -> Self {
        let (_, owner, _) = led();
        let journal = owner.directory.journal().clone();
        journal.enable(
            JournalLimits { entry_bytes: 1000, file_bytes, ..JournalLimits::default() },
            JournalFormat::Recycled,
        );
        let partition = |index| {
            let key = PartitionKey { topic: "many".into(), topic_id: Uuid([1; 16]), index };
            let settings = settings(LogConfig::default(), Durability::Durable);
            let partition =
                Partition::new(key, BrokerId(1), settings, Arc::new(Opener(owner.clone())), owner.clone());
            lead_alone(&partition, LeaderEpoch(0));
            partition
        };
        let partitions = (0..50).map(partition).collect();
        Self { commit: GroupCommit::new(journal.clone()), journal, partitions, due: Vec::new() }
    }

    fn request(&mut self, partitions: std::ops::Range<usize>, value_bytes: usize) {
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(&vec![1; value_bytes]), &[]).unwrap();
        let (batch, partitions) = (builder.finish().unwrap(), &self.partitions[partitions]);
        for partition in partitions {
            partition
                .append_as_leader(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], Acks::All, 0)
                .unwrap();
        }
        self.due.clear();
        self.commit.request(partitions, &mut |work| self.due.push(work));
    }

    /// Runs a group. Returns how many of its partitions the journal has taken.
    fn run(&mut self, lane: usize) -> Option<usize> {
        self.due.clear();
        let mut flush = self.commit.begin_group(lane, &mut |work| self.due.push(work))?;
        let journaled = flush.sync();
        self.commit.end_group(lane, flush, &mut |work| self.due.push(work));
        Some(journaled)
    }
}

#[test]
fn long_tails_share_a_sync_only_where_syncs_are_slow_and_large_batches_never() {
    let mut it = Directory::new(1 << 20);
    it.request(0..2, 3000);
    assert!(matches!(it.due[..], [Work::Alone(_), Work::Alone(_)]));
    it.journal.note_sync(100, Duration::from_millis(200));
    (0..4).for_each(|_| it.request(2..5, 3000));
    assert_eq!(
        (it.run(0), it.journal.sync_count(), it.partitions[4].high_watermark()),
        (Some(3), 1, Offset(4))
    );
    it.request(2..4, 5000);
    assert!(matches!(it.due[..], [Work::Alone(_), Work::Alone(_)]));
}

#[test]
fn a_group_waits_for_room_in_the_journal_but_not_for_ever() {
    let mut it = Directory::new(1);
    for expected in [Some(2), Some(2), None] {
        it.request(0..2, 10);
        assert_eq!(it.run(0), expected);
        assert!(matches!(it.due[..], [Work::WriteBack]));
    }
    assert!(it.commit.write_back(&mut |work| it.due.push(work)).unwrap());
    assert!(matches!(it.due.last(), Some(Work::Group(0))));
    assert_eq!(it.run(0), Some(2));
    it.request(0..2, 10);
    (0..2).for_each(|_| it.commit.tick(&mut drop));
    assert_eq!(it.run(0), None);
    assert!(matches!(it.due[..], [Work::Alone(_), Work::Alone(_), ..]));
}

#[test]
fn only_a_large_backlog_begins_beside_a_running_group_and_leaves_its_partitions_for_later() {
    let mut it = Directory::new(1 << 20);
    it.request(0..2, 10);
    let mut first = it.commit.begin_group(0, &mut drop).unwrap();
    it.request(0..4, 10);
    assert!(it.due.is_empty());
    it.request(4..50, 800);
    assert!(matches!(it.due[..], [Work::Group(1)]));
    assert_eq!((it.run(1), first.sync()), (Some(48), 2));
    it.commit.end_group(0, first, &mut |work| it.due.push(work));
    assert!(matches!(it.due[..], [Work::Group(0)]));
    assert_eq!((it.run(0), it.partitions[0].high_watermark()), (Some(2), Offset(2)));
}
