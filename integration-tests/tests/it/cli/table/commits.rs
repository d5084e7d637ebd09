//! Commits that conflict, are interrupted or fail.

use std::fs;

use super::*;

#[test]
fn two_writers_and_kills_leave_exact_rows() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t -p 2");
    let mut writers = [lake.follow("t", "10ms"), lake.follow("t", "10ms")];
    let mut producer = spawn(&broker, &words("produce t --rate 100 --partitioner random"));
    let mut input = producer.stdin.take().expect("piped");
    for round in 0..6 {
        input.write_all(&b"a\n".repeat(30)).expect("it reads");
        wait_until(TIMEOUT, "the first rows of the round", || {
            let status: Value =
                serde_json::from_slice(&run(&broker, &lake.arguments("status t")).stdout).ok()?;
            (status["rows"].as_u64()? > round as u64 * 30).then_some(())
        });
        writers[round % 2] = lake.follow("t", "10ms");
    }
    drop(input);
    assert_eq!(end_of(&mut producer), Some(0));
    drop(writers);
    lake.table("sync t --once", 0);
    lake.assert_exact("t", 180, 0);
}

#[test]
fn paused_commit_does_not_write_its_rows_again() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", "a\n");
    lake.table("sync t --once --no-maintenance", 0);
    let manifests = fs::read_dir(lake.directory.path().join("t/metadata/manifests")).expect("a directory");
    let mut paths = manifests.flatten().map(|entry| entry.path());
    let list = paths.find(|path| path.to_string_lossy().ends_with("-list.avro")).expect("a manifest list");
    let intact = fs::read(&list).expect("a file");
    fs::write(&list, "damaged").expect("a file");
    lake.produce("t", "b\n");
    let writer = lake.follow("t --no-maintenance", "100ms");
    writer.await_problem("restore the file");
    fs::write(&list, intact).expect("a file");
    writer.await_rows(1);
    assert_eq!(data_files(lake.directory.path()).len(), 2);
    lake.assert_exact("t", 2, 0);
}

#[test]
fn failed_writes_lose_no_rows_and_delay_no_other_table() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t other");
    lake.table("sync t --once", 0);
    let obstacle = lake.directory.path().join("t/data");
    fs::write(&obstacle, "").expect("a file in place of the directory");
    lake.produce("t", "a\nb\n");
    let writer = lake.follow("t other", "100ms");
    writer.await_problem("t/data");
    lake.produce("other", "c\n");
    assert_eq!(writer.next("commit")["topic"], "other");
    fs::remove_file(obstacle).expect("a file");
    writer.await_rows(2);
    lake.assert_exact("t", 2, 0);
}

#[test]
fn restored_table_does_not_refer_to_files_that_were_written_meanwhile() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", "a\n");
    let writer = lake.follow("t --no-maintenance", "100ms");
    writer.await_rows(1);
    let [table, moved] = ["t", "moved"].map(|name| lake.directory.path().join(name));
    fs::rename(&table, &moved).expect("a directory");
    lake.produce("t", "b\n");
    writer.await_problem("dropped or renamed");
    fs::remove_dir_all(&table).expect("the directory of the uncommitted file");
    fs::rename(&moved, &table).expect("a directory");
    writer.await_rows(1);
    lake.assert_exact("t", 2, 0);
}
