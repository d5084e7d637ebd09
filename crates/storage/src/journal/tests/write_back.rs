use super::*;
use crate::files::is_passing;
use crate::pacing::{IoClass, Pacer};

/// A log with ten batches in the journal and in its segment.
fn paced() -> (FaultyFiles, Arc<Journal>, Log) {
    let files = FaultyFiles::new();
    files.set_pacer(Pacer::fixed(128));
    let directory = open(&files).unwrap();
    let (journal, mut log) = (directory.journal().clone(), open_log(&directory));
    journal.set_limits(JournalLimits { entry_bytes: 200, buffer_bytes: 0, ..JournalLimits::default() });
    assert!((0..10).all(|_| write(&journal, &mut log)));
    (files, journal, log)
}

fn write_back(journal: &Journal, ticket: &mut SyncTicket) -> u64 {
    SyncTicket::write_back(std::slice::from_mut(ticket), journal, IoClass::Writes, &|| Box::new(()))
        .size_bytes
}

#[test]
fn segments_are_written_back_once_and_only_a_sync_retires_a_file() {
    let (files, journal, mut log) = paced();
    let written_bytes = || journal.pacer().usage().classes[IoClass::WriteBack as usize].bytes;
    journal.write_back_current().unwrap();
    assert_eq!(written_bytes(), log.size_bytes());
    assert!(files.exists(Path::new(FIRST)).unwrap() && write(&journal, &mut log));
    journal.retire().unwrap();
    assert_eq!((written_bytes(), journal.size_bytes()), (log.size_bytes(), 0));
    assert_eq!(end_after_power_loss(&files), 11);
}

#[test]
fn a_write_back_includes_what_is_appended_meanwhile() {
    let (_, journal, mut log) = paced();
    append(&mut log);
    let (mut tickets, log) = ([log.sync_begin()], std::cell::RefCell::new(log));
    let written = SyncTicket::write_back(&mut tickets, &journal, IoClass::Writes, &|| {
        if log.borrow().end_offset() < Offset(31) {
            (0..10).for_each(|_| append(&mut log.borrow_mut()));
        }
        Box::new(())
    });
    assert_eq!((written.size_bytes, tickets[0].dirty_bytes()), (log.borrow().size_bytes(), 0));
}

#[test]
fn a_failed_write_back_is_a_failed_sync() {
    for by in ["tick", "retirement", "ticket"] {
        let (files, journal, mut log) = paced();
        append(&mut log);
        let mut ticket = log.sync_begin();
        // As in Linux, a later sync does not report this error again.
        let (operation, error) = (Operation::WriteBack, io::ErrorKind::StorageFull);
        files.fail(Fault { operation, path_suffix: ".log".into(), after: 0, error, written_bytes: 0 });
        match by {
            "tick" => assert!(!is_passing(&journal.write_back_current().unwrap_err())),
            "retirement" => assert!(!is_passing(&journal.retire().unwrap_err())),
            _ => assert_eq!(write_back(&journal, &mut ticket), 0),
        }
        files.heal();
        assert!(journal.fenced().is_some() && ticket.sync().is_err(), "{by}");
        assert!(matches!(log.sync_end(ticket), Err(LogError::Failed(_))), "{by}");
        assert!(journal.retire().is_err() && files.exists(Path::new(FIRST)).unwrap(), "{by}");
        assert_eq!(log.durable_offset(), Offset(10), "{by}");
    }
}

/// A retirement syncs through a new descriptor, which would not report that error again.
#[test]
fn a_failure_of_the_sync_that_recovery_has_deferred_fences_the_journal() {
    let files = FaultyFiles::new();
    let directory = open(&files).unwrap();
    files.create_dir_all(Path::new("/data/t-0")).unwrap();
    files.open(Path::new("/data/t-0/00000000000000000000.log"), Open::Create).unwrap();
    let mut log = open_log(&directory);
    append(&mut log);
    let (operation, error) = (Operation::Sync, io::ErrorKind::Other);
    files.fail(Fault { operation, path_suffix: ".log".into(), after: 0, error, written_bytes: 0 });
    assert!(matches!(log.roll(), Err(LogError::Failed(_))));
    assert!(directory.journal().fenced().is_some());
}
