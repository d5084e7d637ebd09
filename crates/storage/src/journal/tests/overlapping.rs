//! Several frames in flight, which reach the disk in any order.

use super::*;

/// A journal whose first frame is durable.
fn overlapping() -> (FaultyFiles, Arc<Journal>, Log) {
    let (files, journal, mut log) = with_limits(JournalLimits::default());
    journal.allow_overlapping_frames();
    assert!(write(&journal, &mut log));
    (files, journal, log)
}

fn place(journal: &Arc<Journal>, log: &mut Log) -> JournalWrite {
    append(log);
    JournalWrite::begin(journal, vec![log.journal_begin(journal).unwrap()])
}

/// Returns whether the frame is durable.
fn end(log: &mut Log, frame: JournalWrite) -> Result<bool, LogError> {
    let ticket = frame.finish().remove(0);
    let is_durable = ticket.is_durable();
    log.journal_end(ticket).map(|()| is_durable)
}

fn fail(files: &FaultyFiles, operation: Operation, error: io::ErrorKind) {
    files.fail(Fault { operation, path_suffix: "-0".into(), after: 0, error, written_bytes: 0 });
}

#[test]
fn a_frame_is_durable_only_together_with_the_earlier_ones() {
    let (files, journal, mut log) = overlapping();
    let [first, second, third] = [(); 3].map(|()| place(&journal, &mut log));
    assert!(!first.overlaps() && third.overlaps());
    third.write();
    assert_eq!(end_after_power_loss(&files), 1, "the frames behind a gap are a torn end");
    assert!(end(&mut log, third).unwrap());
    assert_eq!((log.durable_offset(), end_after_power_loss(&files)), (Offset(4), 4));
    assert!(end(&mut log, first).unwrap() && end(&mut log, second).unwrap());
    assert_eq!((log.durable_offset(), log.wants_sync()), (Offset(4), false));
}

#[test]
fn frames_of_the_last_release_do_not_overlap() {
    let (files, journal, mut log) = with_limits(JournalLimits::default());
    let [first, second] = [(); 2].map(|()| place(&journal, &mut log));
    assert!(!second.overlaps() && !journal.overlaps_frames());
    assert_eq!(end_after_power_loss(&files), 1);
    assert!(end(&mut log, first).unwrap() && end(&mut log, second).unwrap());
    let bytes = crate::checkpoint::read_whole(&files, Path::new(FIRST)).unwrap().unwrap();
    assert_eq!([bytes[12], bytes[4096 + 12]], [JournalFormat::Recycled as u8; 2]);
}

#[test]
fn a_bad_frame_is_damage_if_a_later_one_states_that_it_was_durable() {
    let (files, journal, mut log) = overlapping();
    let flipped = |frame: u64| {
        let image = after_power_loss(&files);
        image.flip(Path::new(FIRST), frame * 4096 + 100, 1).unwrap();
        open(&image).map(|directory| open_log(&directory).end_offset().0).map_err(|error| error.to_string())
    };
    for frame in [(); 2].map(|()| place(&journal, &mut log)) {
        assert!(end(&mut log, frame).unwrap());
    }
    assert!(flipped(0).unwrap_err().contains("damaged"));
    assert_eq!([flipped(1), flipped(2)], [Ok(1), Ok(2)]);
    assert!(write(&journal, &mut log));
    assert!([flipped(1), flipped(2)].iter().all(|it| it.as_ref().is_err_and(|why| why.contains("damaged"))));
}

#[test]
fn the_frames_behind_one_without_room_are_abandoned_for_good() {
    let (files, journal, mut log) = overlapping();
    let [first, second] = [(); 2].map(|()| place(&journal, &mut log));
    second.write();
    append(&mut log);
    let late = log.journal_begin(&journal).unwrap();
    fail(&files, Operation::Write, io::ErrorKind::StorageFull);
    assert!(!end(&mut log, second).unwrap() && !end(&mut log, first).unwrap());
    files.heal();
    assert!(
        !end(&mut log, JournalWrite::begin(&journal, vec![late])).unwrap(),
        "its entry would leave a gap"
    );
    assert_eq!((log.durable_offset(), log.tail_bytes()), (Offset(1), None));
    // The void entry takes the position of the first frame, and so ends where the second begins.
    log.truncate_to(Offset(1), 0).unwrap();
    let image = after_power_loss(&files);
    assert_eq!(replay(&image, Path::new("/data"), &[]).unwrap(), [""; 0]);
    assert_eq!(end_after_power_loss(&files), 1);
}

#[test]
fn a_resumed_journal_does_not_continue_into_frames_behind_its_torn_end() {
    let (files, journal, mut log) = overlapping();
    // The segment lacks this record, and a full disk has no room to replay it.
    assert!(write(&journal, &mut log));
    let [_lost, second] = [(); 2].map(|()| place(&journal, &mut log));
    second.write();
    let files = files.crash_image(files.operation_count(), Survival::All, 0);
    files.set_available_bytes(0);
    let directory = open(&files).unwrap();
    files.set_available_bytes(u64::MAX);
    assert_eq!(directory.journal().size_bytes(), 2 * 4096, "it is resumed");
    assert!(write(directory.journal(), &mut open_partition(&directory, 1)));
    let contents = JournalContents::read(&after_power_loss(&files), Path::new("/data")).unwrap();
    assert_eq!(contents.size_bytes(), 3 * 4096, "the fourth frame is still whole, but has an old number");
}

#[test]
fn a_failed_sync_fails_the_later_frames_too() {
    let (files, journal, mut log) = overlapping();
    let [first, second] = [(); 2].map(|()| place(&journal, &mut log));
    second.write();
    fail(&files, Operation::Sync, io::ErrorKind::Other);
    first.write();
    files.heal();
    assert!(end(&mut log, second).is_err() && end(&mut log, first).is_err());
    assert!(log.durable_offset() == Offset(1) && journal.fenced().is_some());
}

#[test]
fn a_file_can_be_continued_with_larger_blocks() {
    let (files, journal, mut log) =
        with_limits(JournalLimits { block_bytes: 512, ..JournalLimits::default() });
    journal.allow_overlapping_frames();
    assert!(write(&journal, &mut log));
    journal.set_limits(JournalLimits::default());
    (0..2).for_each(|_| assert!(write(&journal, &mut log)));
    assert_eq!(end_after_power_loss(&files), 3);
}
