//! The data directories, backups and buckets that releases have written open, whole. Those of the first release are in
//! `tests/clients/upgrade.rs`, since it had neither transactions nor backups.

use std::fs;
use std::path::Path;
use std::process::Command;

use ottla_integration_tests::{release_data, work_directory};

pub(crate) fn unpack(release: &str, level: i64) -> tempfile::TempDir {
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/releases/{release}-{level}.tar.gz"));
    let place = tempfile::tempdir_in(work_directory()).expect("a directory");
    let status = Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(place.path()).status();
    assert!(status.expect("tar is there").success());
    place
}

fn opens(release: &str, level: i64) {
    let place = unpack(release, level);
    // As after a power cut, these records are only in the release's journal. From level 13 on, the kill has left them so.
    let data = place.path().join("killed/data");
    if level < 13 {
        fs::remove_dir_all(data.join("wide-0")).expect("a partition");
        fs::write(data.join("wide-1/00000000000000000000.log"), b"").expect("a segment");
    }
    assert!(!data.join("wide-0").exists());
    for end in ["clean", "killed"] {
        release_data::check(level, &place.path().join(end));
    }
}

#[test]
fn the_data_and_backup_of_c5549b1a_open() {
    opens("c5549b1a", 8);
}

#[test]
fn the_data_backup_bucket_and_schemas_of_e3c56d39_open() {
    opens("e3c56d39", 9);
}

#[test]
fn the_data_standby_and_rule_sets_of_15119d36_open() {
    opens("15119d36", 10);
}

#[test]
fn the_data_checksums_and_cordon_of_bfa16178_open() {
    opens("bfa16178", 11);
}

#[test]
fn the_data_waiting_groups_and_tables_of_f07b7eb5_open() {
    opens("f07b7eb5", 12);
}

#[test]
fn the_data_and_upsert_tables_of_6a74a5a7_open() {
    opens("6a74a5a7", 13);
}
