//! Deletions without disk space, or without a file descriptor.

use super::*;

#[test]
fn what_is_noted_of_a_deleted_partition_does_not_come_back_to_the_next_of_its_name() {
    let files = FaultyFiles::new();
    let (directory, _) = open(&files);
    make_partition(&files, &directory, &orders(0));
    directory.write_checkpoints([(orders(0), progress(100, Some(50)))]).expect("written");
    let (operation, error) = (Operation::Write, io::ErrorKind::StorageFull);
    files.fail(Fault { operation, path_suffix: ".tmp".into(), after: 0, error, written_bytes: 3 });
    let renamed = directory.rename_for_deletion(&[orders(0)]).expect("that needs no room");
    assert_eq!(renamed.len(), 1);
    directory.prepare_open(&orders(1)).expect("nothing was noted of that one");
    assert_eq!(directory.prepare_open(&orders(0)).expect_err("it still is").kind(), error);
    files.heal();
    directory.prepare_open(&orders(0)).expect("there is room again");
    let before = files.operation_count();
    directory.prepare_open(&orders(0)).expect("nothing to write");
    assert_eq!(files.operation_count(), before);
    make_partition(&files, &directory, &orders(0));
    let (crashed, found) = open(&files.crash_image(files.operation_count(), Survival::SyncedOnly, 0));
    assert_eq!((found.partitions, found.lost), (vec![orders(0)], Vec::new()));
    assert_eq!(crashed.open_from(&orders(0)), OpenFrom::default());
}

#[test]
fn deleted_partitions_are_given_back_though_their_new_names_cannot_be_synced() {
    let files = FaultyFiles::new();
    let (directory, _) = open(&files);
    make_partition(&files, &directory, &orders(0));
    files.set_open_max(0);
    assert_eq!(directory.rename_for_deletion(&[orders(0)]).expect("they can be removed").len(), 1);
}

#[test]
fn a_disk_that_fails_otherwise_is_no_full_one() {
    let files = FaultyFiles::new();
    let (directory, _) = open(&files);
    make_partition(&files, &directory, &orders(0));
    directory.write_checkpoints([(orders(0), progress(100, None))]).expect("written");
    let (operation, error) = (Operation::Sync, io::ErrorKind::Other);
    files.fail(Fault { operation, path_suffix: ".tmp".into(), after: 0, error, written_bytes: 0 });
    let failed = directory.rename_for_deletion(&[orders(0)]).expect_err("what is on it is unknown");
    assert_eq!(failed.kind(), error);
}

fn no_room_for(operation: Operation, path_suffix: &str) -> Fault {
    let (path_suffix, error) = (path_suffix.into(), io::ErrorKind::StorageFull);
    Fault { operation, path_suffix, after: 0, error, written_bytes: 0 }
}

fn after_power_loss(files: &FaultyFiles) -> FaultyFiles {
    files.crash_image(files.operation_count(), Survival::SyncedOnly, 0)
}

#[test]
fn a_partition_that_is_deleted_without_room_is_not_lost_after_a_crash() {
    for copies_on_write in [false, true] {
        let files = FaultyFiles::new();
        let (directory, _) = open(&files);
        directory.use_checksums().expect("there is room");
        let both = [orders(0), orders(1)];
        both.iter().for_each(|partition| make_partition(&files, &directory, partition));
        directory.write_checkpoints(both.map(|name| (name, progress(1500, Some(50))))).expect("written");
        files.fail(no_room_for(Operation::Create, ""));
        if copies_on_write {
            files.fail(no_room_for(Operation::Write, ""));
        }
        let began = files.operation_count();
        directory.rename_for_deletion(&[orders(0)]).expect("that needs no room");
        for at in began..=files.operation_count() {
            for survival in [Survival::All, Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages] {
                let (_, found) = open(&files.crash_image(at, survival, 1));
                assert_eq!((found.lost, found.warnings), (Vec::new(), Vec::new()), "{survival:?} at {at}");
            }
        }

        let files = after_power_loss(&files);
        let (directory, _) = open(&files);
        assert_eq!(directory.open_from(&orders(0)), OpenFrom::default());
        let other = directory.open_from(&orders(1));
        let point = if copies_on_write { 0 } else { 1500 };
        assert_eq!((other.log_start_offset, other.recovery_point), (Offset(50), Offset(point)));

        // If the old log start is still in its file, it must be gone before the name has a directory again.
        directory.prepare_open(&orders(0)).expect("there is room again");
        make_partition(&files, &directory, &orders(0));
        assert_eq!(open(&after_power_loss(&files)).0.open_from(&orders(0)), OpenFrom::default());
    }
}

#[test]
fn a_directory_that_cannot_be_renamed_is_deleted_where_it_is_but_not_set_aside() {
    for is_mount_point in [false, true] {
        let files = FaultyFiles::new();
        let (directory, _) = open(&files);
        make_partition(&files, &directory, &orders(0));
        let dir = directory.partition_dir(&orders(0));
        let segment = dir.join("00000000000000000000.log");
        checkpoint::write_atomically(&files, &segment, b"records").expect("written");
        if is_mount_point {
            files.mount(&dir);
        } else {
            files.fail(no_room_for(Operation::Rename, "orders-0"));
        }
        directory.set_aside(&[orders(0)]).expect_err("it keeps its name");
        assert!(files.exists(&segment).expect("read"));
        assert_eq!(directory.rename_for_deletion(&[orders(0)]).expect("deleted"), Vec::<PathBuf>::new());
        assert!(!after_power_loss(&files).exists(&segment).expect("read"));
    }
}

#[test]
fn a_mount_point_keeps_neither_its_offsets_nor_others_from_being_set_aside() {
    let files = FaultyFiles::new();
    let (directory, _) = open(&files);
    let all = [orders(0), orders(1), orders(2)];
    all.iter().for_each(|partition| make_partition(&files, &directory, partition));
    let segment = directory.partition_dir(&orders(1)).join("00000000000000000000.log");
    checkpoint::write_atomically(&files, &segment, b"records").expect("written");
    all[..2].iter().for_each(|partition| files.mount(&directory.partition_dir(partition)));
    directory.write_checkpoints([(orders(0), progress(1500, Some(50)))]).expect("written");
    files.fail(no_room_for(Operation::Create, ""));
    let error = directory.set_aside(&all).expect_err("one has records").to_string();
    assert!(error.contains("orders-1 is a mount point"), "{error}");
    let (crashed, found) = open(&after_power_loss(&files));
    assert_eq!(found.partitions, all[..2]);
    assert_eq!(crashed.open_from(&orders(0)), OpenFrom::default());
}
