use ottla_protocol::ids::BrokerId;
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};

use super::limits::LOGS_PER_FILE_SIZE;
use super::*;
use crate::descriptors::Descriptors;
use crate::directory::{DirectoryError, Identity, LogDirectory};
use crate::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use crate::log::{Acknowledged, JournalTicket, JournalWrite, Log, LogConfig, LogError, SyncTicket};
use crate::meta::PartitionMetadata;
use crate::names::TopicPartition;
use crate::pacing::WriterClass;

mod growing;
mod overlapping;
mod recycled;
mod synced_frames;
mod write_back;

const FIRST: &str = "/data/.ottla-journal-0";

fn open(files: &FaultyFiles) -> Result<LogDirectory, DirectoryError> {
    let identity = Identity { cluster_id: "c".into(), node_id: BrokerId(1), new_directory_id: Uuid([3; 16]) };
    LogDirectory::open(files.shared(), "/data".into(), &identity).map(|(directory, _)| directory)
}

fn open_log(directory: &LogDirectory) -> Log {
    open_partition(directory, 0)
}

fn open_partition(directory: &LogDirectory, index: i32) -> Log {
    let name = TopicPartition::new("t", index);
    let descriptors = Descriptors::new(directory.files().clone(), 8);
    let buffered = directory.open_if_buffered(&descriptors, (&name, Uuid([7; 16])), &LogConfig::default(), 0);
    let (mut log, _) = buffered.unwrap().unwrap_or_else(|| {
        directory.prepare_open(&name).unwrap();
        let (dir, from) = (directory.partition_dir(&name), directory.open_from(&name));
        Log::open(&descriptors, dir, LogConfig::default(), from, 0).unwrap()
    });
    log.set_metadata(PartitionMetadata { topic_id: Uuid([7; 16]) });
    log.set_journal(directory.journal().clone());
    log
}

fn with_limits(limits: JournalLimits) -> (FaultyFiles, Arc<Journal>, Log) {
    let files = FaultyFiles::new();
    let directory = open(&files).unwrap();
    directory.journal().set_limits(limits);
    (files, directory.journal().clone(), open_log(&directory))
}

fn append(log: &mut Log) {
    append_as(log, Acknowledged::AfterSync).unwrap();
}

fn batch_at(offset: Offset) -> Vec<u8> {
    let mut builder = Builder::new(Compression::None).base_offset(offset);
    builder.append(0, None, Some(b"value"), &[]).unwrap();
    builder.finish().unwrap()[..].into()
}

fn append_as(log: &mut Log, acknowledged: Acknowledged) -> Result<(), LogError> {
    let batch = batch_at(log.end_offset());
    log.append_as(acknowledged, &BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0)
}

/// Whether the journal has taken the ticket. Otherwise the log is synced.
fn complete(journal: &Arc<Journal>, log: &mut Log, ticket: Option<JournalTicket>) -> bool {
    let ticket = ticket.map(|ticket| JournalWrite::begin(journal, vec![ticket]).finish().remove(0));
    let is_durable = ticket.as_ref().is_some_and(JournalTicket::is_durable);
    ticket.into_iter().for_each(|ticket| log.journal_end(ticket).unwrap());
    if !is_durable {
        log.sync().unwrap();
    }
    is_durable
}

fn write(journal: &Arc<Journal>, log: &mut Log) -> bool {
    append(log);
    let ticket = log.journal_begin(journal);
    complete(journal, log, ticket)
}

/// Writes the tails of all logs in one frame.
fn write_all(journal: &Arc<Journal>, logs: &mut [Log]) {
    let tickets = logs.iter_mut().map(|log| log.journal_begin(journal).unwrap()).collect();
    for (log, ticket) in logs.iter_mut().zip(JournalWrite::begin(journal, tickets).finish()) {
        assert!(ticket.is_durable());
        log.journal_end(ticket).unwrap();
    }
}

fn after_power_loss(files: &FaultyFiles) -> FaultyFiles {
    files.crash_image(files.operation_count(), Survival::SyncedOnly, 0)
}

fn end_after_power_loss(files: &FaultyFiles) -> i64 {
    open_log(&open(&after_power_loss(files)).unwrap()).end_offset().0
}

#[test]
fn the_journal_has_no_file_before_its_first_entry() {
    let (files, journal, mut log) = with_limits(JournalLimits::default());
    let has_files = || exists(&files.list(Path::new("/data")).unwrap());
    assert!(!has_files());
    assert!(write(&journal, &mut log) && has_files());
}

#[test]
fn a_direct_sync_behind_entries_covers_the_names_of_a_new_log() {
    let (files, journal, mut log) = with_limits(JournalLimits::default());
    assert!(write(&journal, &mut log) && write(&journal, &mut log));
    assert_eq!(end_after_power_loss(&files), 2);
    append(&mut log);
    log.sync().unwrap();
    assert_eq!(end_after_power_loss(&files), 3);
}

#[test]
fn neither_entries_nor_an_outstanding_ticket_undo_a_truncation() {
    let (files, journal, mut log) = with_limits(JournalLimits::default());
    assert!(write(&journal, &mut log) && write(&journal, &mut log));
    append(&mut log);
    let ticket = log.journal_begin(&journal);
    log.truncate_to(Offset(1), 0).unwrap();
    assert!(!complete(&journal, &mut log, ticket));
    assert_eq!(end_after_power_loss(&files), 1);
    assert!(write(&journal, &mut log));
    assert_eq!(end_after_power_loss(&files), 2);
}

#[test]
fn two_full_files_take_nothing_until_one_is_retired() {
    let (files, journal, mut log) = with_limits(JournalLimits { file_bytes: 1, ..JournalLimits::default() });
    assert!(write(&journal, &mut log) && journal.wants_retiring() && !journal.is_full(WriterClass::Heavy));
    assert!(write(&journal, &mut log) && journal.is_full(WriterClass::Heavy));
    journal.retire().unwrap();
    assert!(!journal.is_full(WriterClass::Heavy) && write(&journal, &mut log) && write(&journal, &mut log));
    journal.drain().unwrap();
    assert!(journal.size_bytes() == 0 && !exists(&files.list(Path::new("/data")).unwrap()));
    assert_eq!(end_after_power_loss(&files), 4);
}

#[test]
fn entries_stay_after_a_failed_sync_of_their_segment() {
    for is_direct in [false, true] {
        let (files, journal, mut log) = with_limits(JournalLimits::default());
        assert!(write(&journal, &mut log));
        let (operation, error) = (Operation::Sync, io::ErrorKind::Other);
        files.fail(Fault { operation, path_suffix: ".log".into(), after: 0, error, written_bytes: 0 });
        append(&mut log);
        assert!(if is_direct { log.sync().is_err() } else { journal.retire().is_err() });
        files.heal();
        journal.retire().unwrap_err();
        assert!(files.exists(Path::new(FIRST)).unwrap());
        assert_eq!(end_after_power_loss(&files), 1);
    }
}

#[test]
fn only_the_last_frame_may_be_torn() {
    for file_bytes in [1, 1 << 20] {
        let (files, journal, mut log) = with_limits(JournalLimits { file_bytes, ..JournalLimits::default() });
        assert!(write(&journal, &mut log));
        assert!(write(&journal, &mut log));
        for position in 8..100 {
            let image = after_power_loss(&files);
            image.flip(Path::new(FIRST), position, 1).unwrap();
            let refusal = open(&image).unwrap_err().to_string();
            assert!(refusal.contains(FIRST) && refusal.contains("damaged"), "{refusal}");
            assert!(image.exists(Path::new(FIRST)).unwrap());
        }
    }
    let (files, journal, mut log) = with_limits(JournalLimits::default());
    assert!(write(&journal, &mut log) && write(&journal, &mut log));
    let image = after_power_loss(&files);
    image.flip(Path::new(FIRST), 4096 + 100, 1).unwrap();
    assert_eq!(open_log(&open(&image).unwrap()).end_offset(), Offset(1));
}

#[test]
fn a_log_on_another_file_system_gets_no_entries() {
    let (files, journal, mut log) = with_limits(JournalLimits::default());
    files.mount(log.dir());
    log.set_journal(journal.clone());
    assert!(!write(&journal, &mut log) && !write(&journal, &mut log));
    assert_eq!(end_after_power_loss(&files), 2);
}

#[test]
fn replay_syncs_the_logs_that_a_sync_of_the_file_system_leaves_out() {
    let files = FaultyFiles::new();
    let directory = open(&files).unwrap();
    for index in 0..=JournalLimits::default().few_segments as i32 {
        assert!(write(directory.journal(), &mut open_partition(&directory, index)));
    }
    let files = files.crash_image(files.operation_count(), Survival::All, 0);
    files.mount(Path::new("/data/t-0"));
    drop(open(&files).unwrap());
    assert!(!exists(&files.list(Path::new("/data")).unwrap()));
    assert_eq!(end_after_power_loss(&files), 1);
}

#[test]
fn a_file_holds_more_if_very_many_logs_share_it() {
    let files = FaultyFiles::new();
    let directory = open(&files).unwrap();
    let (journal, file_bytes) = (directory.journal(), 100_000);
    journal.set_limits(JournalLimits { file_bytes, ..JournalLimits::default() });
    let mut logs: Vec<_> =
        (0..).take(2 * LOGS_PER_FILE_SIZE).map(|i| open_partition(&directory, i)).collect();
    let mut round = || {
        logs.iter_mut().for_each(append);
        write_all(journal, &mut logs);
        (journal.size_bytes() / file_bytes, journal.wants_retiring())
    };
    assert_eq!([(); 4].map(|()| round()), [(0, false), (1, false), (1, false), (2, true)]);
    assert_eq!(end_after_power_loss(&files), 4);
}
