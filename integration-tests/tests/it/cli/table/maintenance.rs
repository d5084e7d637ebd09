//! Maintenance that fails, and files that a killed writer leaves.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use super::*;

#[test]
fn failed_maintenance_is_unhealthy_and_other_days_are_merged() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t -c retention.ms=-1");
    let append = |timestamp_ms: u64| {
        lake.produce(&format!("t --timestamp {timestamp_ms}"), "a\n");
        lake.table("sync t --once --no-maintenance", 0);
    };
    append(1_600_000_000_000);
    let (file, moved) = (data_files(lake.directory.path()).remove(0), lake.directory.path().join("moved"));
    [1_600_000_000_000, 1_700_000_000_000, 1_700_000_000_000].into_iter().for_each(append);
    fs::rename(&file, &moved).expect("a data file");
    let result = lake.table("sync t --once", 1);
    assert!(result["error"].to_string().contains("maintenance failed"), "{result}");
    assert_eq!(fields(&lake.table("status t", 1), "lag files error"), json!([0, 3, result["error"]]));
    fs::rename(&moved, &file).expect("a data file");
    lake.table("sync t --once", 0);
    assert_eq!(lake.table("status t", 0)["files"], 2);
    lake.assert_exact("t", 4, 0);
}

#[test]
fn only_abandoned_temporary_files_are_deleted() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    let directory = lake.directory.path().join("t/metadata");
    fs::create_dir_all(&directory).expect("a directory");
    let ages = [("v1.metadata.json", 2), ("version-hint.text", 2), ("v2.metadata.json", 0), ("notes", 2)];
    let paths = ages.map(|(name, days)| {
        let path = directory.join(format!("{name}.0123456789abcdef.tmp"));
        let modified = SystemTime::now() - Duration::from_secs(days * 86_400);
        File::create(&path).and_then(|file| file.set_modified(modified)).expect("a file");
        path
    });
    lake.table("sync t --once", 0);
    assert_eq!(paths.map(|path| path.exists()), [false, false, true, true]);
}
