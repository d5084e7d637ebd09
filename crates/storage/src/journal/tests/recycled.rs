//! Recycled files, and the write buffers behind them.

use super::*;
use crate::directory::RESERVE_BYTES;
use crate::files::faulty::DeviceFault;

/// A directory whose journal is in use, with partition 0, which has one record.
fn in_use(limits: JournalLimits) -> (FaultyFiles, LogDirectory, Log) {
    let files = FaultyFiles::new();
    let directory = open(&files).unwrap();
    directory.journal().set_limits(limits);
    let mut log = open_log(&directory);
    assert!(write(directory.journal(), &mut log));
    (files, directory, log)
}

fn after_kill(files: &FaultyFiles) -> FaultyFiles {
    files.crash_image(files.operation_count(), Survival::All, 0)
}

fn file_bytes(directory: &LogDirectory, index: i32) -> u64 {
    directory.log_size_bytes(&TopicPartition::new("t", index))
}

/// The offsets of the batches that one read returns.
fn read(log: &Log, from: i64) -> Vec<i64> {
    let slice = log.read(Offset(from), log.end_offset(), 1 << 20, true).unwrap();
    let mut bytes = vec![0; slice.len_bytes()];
    assert_eq!(slice.read_at(&mut bytes, 0).unwrap(), bytes.len());
    ottla_protocol::records::Batches::new(&bytes).map(|batch| batch.unwrap().header().base_offset.0).collect()
}

fn set_full(files: &FaultyFiles, is_full: bool) {
    files.set_device_fault(Path::new("/data"), is_full.then_some(DeviceFault::Full));
}

#[test]
fn a_new_log_costs_only_the_journal_until_it_is_idle() {
    let (files, directory, _) = in_use(JournalLimits::default());
    let (journal, mut log) = (directory.journal(), open_partition(&directory, 1));
    let (operations, reads) = (files.operation_count(), files.read_count());
    assert!(write(journal, &mut log) && write(journal, &mut log));
    assert_eq!(read(&log, 0), [0, 1]);
    assert_eq!(
        files.history()[operations..],
        [Operation::Write, Operation::Sync, Operation::Write].repeat(2)
    );
    assert_eq!(files.read_count(), reads);
    assert_eq!(read(&open_partition(&open(&after_power_loss(&files)).unwrap(), 1), 0), [0, 1]);
    let sweep = |()| journal.write_idle_buffers().map(|()| file_bytes(&directory, 1)).unwrap();
    assert_eq!(([(); 2].map(sweep), journal.buffered_bytes()), ([0, log.size_bytes()], 0));
}

#[test]
fn what_is_acknowledged_before_a_sync_survives_a_kill_with_all_before_it() {
    let (files, _directory, mut log) = in_use(JournalLimits::default());
    append(&mut log);
    append_as(&mut log, Acknowledged::BeforeSync).unwrap();
    append(&mut log);
    assert_eq!(read(&open_log(&open(&after_kill(&files)).unwrap()), 0), [0, 1, 2]);
    assert_eq!(read(&log, 1), [1, 2, 3], "a read goes on from the file into the buffer");
}

#[test]
fn buffers_keep_their_budget_and_the_room_that_they_need() {
    let (files, directory, mut log) =
        in_use(JournalLimits { buffer_bytes: 1100, ..JournalLimits::default() });
    let journal = directory.journal();
    // The last chunk, which is at most as large as all before it, may exceed the budget.
    for _ in 0..100 {
        assert!(write(journal, &mut log) && (1..2200).contains(&journal.buffered_bytes()));
    }
    files.set_available_bytes(1000);
    assert!(journal.write_idle_buffers().is_err(), "the rest of the disk is for deletions");
    assert!(log.close().unwrap_err().is_no_space());
    assert!(
        append_as(&mut open_partition(&directory, 1), Acknowledged::BeforeSync).unwrap_err().is_no_space()
    );
    files.set_available_bytes(10 << 20);
    journal.write_idle_buffers().unwrap();
    assert!(write(journal, &mut log) && journal.buffered_bytes() == 0, "nothing is buffered on a low disk");
}

#[test]
fn a_file_is_used_again_and_its_stale_frames_are_not_replayed() {
    let (files, directory, mut log) = in_use(JournalLimits::default());
    let journal = directory.journal();
    (0..3).for_each(|_| assert!(write(journal, &mut log)));
    journal.retire().unwrap();
    log.truncate_to(Offset(1), 0).unwrap();
    assert!(write(journal, &mut log));
    let operations = files.operation_count();
    journal.retire().unwrap();
    assert!(write(journal, &mut log));
    assert!(!files.history()[operations..].contains(&Operation::Create));
    assert_eq!(end_after_power_loss(&files), 3);
    (0..2).for_each(|_| journal.retire().unwrap());
    assert!(exists(&files.list(Path::new("/data")).unwrap()), "the next write does not wait for a new file");
    files.set_available_bytes(0);
    journal.retire().unwrap();
    assert!(
        !exists(&files.list(Path::new("/data")).unwrap()),
        "an idle journal takes no room on a full disk"
    );
}

#[test]
fn a_bad_frame_before_a_whole_one_is_damage() {
    let (files, directory, mut log) = in_use(JournalLimits::default());
    (0..2).for_each(|_| assert!(write(directory.journal(), &mut log)));
    for position in (8..100).chain(4096..4196) {
        let image = after_power_loss(&files);
        image.flip(Path::new(FIRST), position, 1).unwrap();
        assert!(open(&image).unwrap_err().to_string().contains("damaged"), "{position}");
    }
}

#[test]
fn a_directory_that_has_lost_its_journal_is_refused_until_that_is_back_or_the_loss_is_accepted() {
    let (files, directory, mut log) = in_use(JournalLimits::default());
    // An idle journal is removed, and the next one is guarded as well.
    directory.journal().drain().unwrap();
    // The first record reaches its segment too, the second only the journal.
    (0..2).for_each(|_| assert!(write(directory.journal(), &mut log)));
    let (journal, elsewhere) = (Path::new("/data/.ottla-journal-2"), Path::new("/data/elsewhere"));
    let refused = || {
        let image = after_kill(&files);
        image.rename(journal, elsewhere).unwrap();
        let error = open(&image).unwrap_err().to_string();
        assert!(error.contains("are missing") && error.contains("/data/journal-in-use"), "{error}");
        image
    };

    let restored = refused();
    restored.rename(elsewhere, journal).unwrap();
    assert_eq!(read(&open_log(&open(&restored).unwrap()), 0), [0, 1, 2]);
    assert!(!exists(&restored.list(Path::new("/data")).unwrap()), "a replay removes the marker");

    let accepted = refused();
    accepted.remove_file(Path::new("/data/journal-in-use")).unwrap();
    assert_eq!(read(&open_log(&open(&accepted).unwrap()), 0), [0, 1]);
}

#[test]
fn a_disk_that_fills_behind_the_journal_loses_nothing_and_can_be_freed() {
    let (mut files, mut directory, mut first) = in_use(JournalLimits::default());
    first.roll().unwrap();
    assert!(!write(directory.journal(), &mut first) && write(directory.journal(), &mut first));
    (1..3).for_each(|index| assert!(write(directory.journal(), &mut open_partition(&directory, index))));
    set_full(&files, true);
    assert!(directory.journal().retire().is_err() && directory.fenced().is_none());
    assert_eq!(first.retention().advance_start_offset(Offset(1), 0).unwrap().len(), 1);
    directory.rename_for_deletion(&[TopicPartition::new("t", 2)]).unwrap();
    for crash in [after_kill, after_power_loss] {
        files = crash(&files);
        directory = open(&files).unwrap();
        let (mut first, new) = (open_log(&directory), open_partition(&directory, 1));
        assert_eq!((read(&first, 1), read(&new, 0)), (vec![1, 2], vec![0]));
        assert!(append_as(&mut first, Acknowledged::AfterSync).unwrap_err().is_no_space());
    }
    set_full(&files, false);
    directory.journal().drain().unwrap();
    let directory = open(&after_power_loss(&files)).unwrap();
    assert_eq!([0, 1, 2].map(|index| open_partition(&directory, index).end_offset().0), [3, 1, 0]);
}

#[test]
fn deleted_records_free_a_full_disk_at_once_although_the_last_ones_are_buffered() {
    for restarts in [false, true] {
        let (mut files, mut directory, mut log) = in_use(JournalLimits::default());
        (0..1000).for_each(|_| append_as(&mut log, Acknowledged::BeforeSync).unwrap());
        log.sync().unwrap();
        assert!(write(directory.journal(), &mut log));
        if restarts {
            files = after_kill(&files);
        }
        // The reserve is all that is free.
        files.set_available_bytes(RESERVE_BYTES);
        directory.mark_full();
        if restarts {
            directory = open(&files).unwrap();
            log = open_log(&directory);
        }
        assert!(
            directory.journal().write_idle_buffers().is_err() && directory.journal().buffered_bytes() > 0
        );
        let end = log.end_offset();
        log.retention().advance_start_offset(end, 0).unwrap();
        assert_eq!(log.retention().apply_retention(0, end).unwrap().len(), 1);
        log.retention().remove_deleted(0).unwrap();
        assert_eq!((file_bytes(&directory, 0), log.retention().next_removal_ms()), (0, None));
        log.sync().unwrap();
        let log = open_log(&open(&after_power_loss(&files)).unwrap());
        assert_eq!((log.start_offset(), log.end_offset()), (end, Offset(1002)));
    }
}

#[test]
fn a_buffer_that_a_sync_cannot_write_is_left_to_the_next() {
    let (files, directory, mut log) = in_use(JournalLimits::default());
    append(&mut log);
    set_full(&files, true);
    assert!(log.sync().unwrap_err().is_no_space() && log.durable_offset() == Offset(1));
    set_full(&files, false);
    write(directory.journal(), &mut log);
    assert_eq!(end_after_power_loss(&files), 3);
}

#[test]
fn deleting_what_a_move_has_left_on_a_full_disk_keeps_the_new_buffer() {
    let (files, source, mut log) = in_use(JournalLimits::default());
    let identity = Identity { cluster_id: "c".into(), node_id: BrokerId(1), new_directory_id: Uuid([4; 16]) };
    let (target, name) = (
        LogDirectory::open(files.shared(), "/new".into(), &identity).unwrap().0,
        TopicPartition::new("t", 0),
    );
    assert!(write(source.journal(), &mut log) && write(target.journal(), &mut open_partition(&target, 1)));
    let mut copy = log.begin_copy(target.make_future(&name, Uuid([7; 16])).unwrap());
    log.move_to(&mut copy, &target, &name, Offset(0)).unwrap();
    append(&mut log);
    set_full(&files, true);
    source.mark_full();
    source.rename_for_deletion(&[name]).unwrap();
    assert_eq!(read(&log, 0), [0, 1, 2]);
}

#[test]
fn a_start_does_not_wait_for_very_many_new_directories() {
    let (files, directory, _) = in_use(JournalLimits::default());
    let mut logs: Vec<_> =
        (1..).take(replay::DEFERRED_LOGS_MIN).map(|index| open_partition(&directory, index)).collect();
    logs.iter_mut().for_each(append);
    write_all(directory.journal(), &mut logs);
    let files = after_kill(&files);
    let directory = open(&files).unwrap();
    let mut log = open_partition(&directory, 7);
    assert!(write(directory.journal(), &mut log) && !files.exists(log.dir()).unwrap());
    for _ in 0..2 {
        let restarted = open(&after_power_loss(&files)).unwrap();
        assert_eq!([0, 7, 8].map(|index| read(&open_partition(&restarted, index), 0).len()), [1, 2, 1]);
        directory.journal().retire().unwrap();
    }
    assert_eq!(file_bytes(&directory, 7), log.size_bytes());
}
