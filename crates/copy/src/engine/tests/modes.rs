//! Scripts for each way to run.

mod problems;

use std::cell::RefCell;
use std::num::NonZeroU64;
use std::time::Duration;

use ottla_protocol::records::{DecompressLimit, HEADER_BYTES, Retained};
use tokio::time::Instant;

use super::logs::Entry::{Abort, Commit, Data, Keyed, Plain};
use super::logs::{Entry, MemoryLog, header};
use super::memory::{Heard, MemorySink, MemorySource, Stored, options, position, run};
use super::support::simulate;
use crate::error::Error;
use crate::options::{Mode, Options};
use crate::report::{Stage, Summary};

const SECOND: Duration = Duration::from_secs(1);

fn log(entries: &[Entry]) -> MemoryLog {
    let mut log = MemoryLog::default();
    for entry in entries {
        log.push(*entry, 1000);
    }
    log
}

fn source<'a>(topics: &[(&str, &[MemoryLog])]) -> MemorySource<'a> {
    let logs = topics.iter().map(|(name, logs)| ((*name).to_owned(), logs.to_vec())).collect();
    MemorySource { logs: RefCell::new(logs), ..MemorySource::default() }
}

fn edit<T>(source: &MemorySource<'_>, index: usize, change: impl FnOnce(&mut MemoryLog) -> T) -> T {
    change(&mut source.logs.borrow_mut().get_mut("a").unwrap()[index])
}

fn sink(stored: &RefCell<Stored>) -> MemorySink<'_> {
    MemorySink::new(stored)
}

async fn copy(source: &MemorySource<'_>, stored: &RefCell<Stored>, mode: Mode) -> Result<Summary, Error> {
    run(source, &sink(stored), mode, &options(), &Heard::default()).await
}

/// Follows while the script runs, and is then dropped as if killed.
async fn follow(
    source: &MemorySource<'_>,
    sink: &MemorySink<'_>,
    heard: &Heard,
    script: impl Future<Output = ()>,
) {
    let options = options();
    tokio::select! {
        ended = run(source, sink, Mode::Follow, &options, heard) => panic!("{ended:?}"),
        () = script => {}
    }
}

async fn followed(source: &MemorySource<'_>) -> RefCell<Stored> {
    let stored = RefCell::default();
    follow(source, &sink(&stored), &Heard::default(), simulate(SECOND)).await;
    stored
}

async fn check_refused(source: &MemorySource<'_>, stored: &RefCell<Stored>, mode: Mode, words: &str) {
    let before = stored.borrow().clone();
    let error = copy(source, stored, mode).await.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
    assert_eq!(*stored.borrow(), before);
}

#[tokio::test(start_paused = true)]
async fn starts_gaps_and_positions_are_copied_after_a_dry_run_has_changed_nothing() {
    let mut logs = vec![log(&[Plain(9); 4]); 3];
    logs[0].trim(3);
    logs[1].trim(8);
    logs[2].batches.retain(|offset, _| *offset == 2);
    let source = source(&[("a", &logs), ("b", &[MemoryLog::default()])]);
    *source.positions.borrow_mut() = vec![position("a", 0, 5), position("a", 1, 99)];
    let (stored, heard) = (RefCell::default(), Heard::default());
    let dry = Options { is_dry_run: true, ..options() };
    let planned = run(&source, &sink(&stored), Mode::Once, &dry, &heard).await.unwrap();
    assert_eq!(*stored.borrow(), Stored::default());

    let heard = Heard::default();
    let done = run(&source, &sink(&stored), Mode::Once, &options(), &heard).await.unwrap();
    assert_eq!(planned, done);
    assert_eq!((done.topics[0].offsets, done.groups, heard.notes.borrow().len()), (13, 1, 2));
    assert_eq!(stored.borrow().logs, *source.logs.borrow());
    assert!(stored.borrow().positions.values().eq(&[5, 8]));
    assert_eq!(stored.borrow().opened.len(), 2);
    assert!(copy(&source, &stored, Mode::Once).await.unwrap().topics.iter().all(|topic| topic.was_finished));
}

#[tokio::test(start_paused = true)]
async fn an_empty_cluster_is_copied_and_followed_until_it_has_topics() {
    let (source, stored) = (source(&[]), RefCell::default());
    for mode in [Mode::Once, Mode::Finish] {
        assert_eq!(copy(&source, &stored, mode).await.unwrap().topics, []);
    }
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(SECOND).await;
        source.logs.borrow_mut().insert("a".to_owned(), vec![log(&[Plain(1)])]);
        simulate(11 * SECOND).await;
    })
    .await;
    assert_eq!(stored.borrow().logs, *source.logs.borrow());
}

#[tokio::test(start_paused = true)]
async fn refusals_come_before_any_change() {
    let source = source(&[("a", &[log(&[Plain(1); 3])])]);
    let stored = followed(&source).await;
    source.logs.borrow_mut().insert("new".to_owned(), vec![log(&[Plain(1)])]);
    edit(&source, 0, |all| *all = log(&[Plain(1); 2]));
    check_refused(&source, &stored, Mode::Once, "a-0 goes up to offset 6, but the source only up to 4").await;
    edit(&source, 0, |all| *all = log(&[Plain(1), Plain(1), Plain(2), Plain(1)]));
    check_refused(&source, &stored, Mode::Finish, "a-0 differs from the source at offset 4").await;

    edit(&source, 0, |all| *all = log(&[Plain(1); 3]));
    copy(&source, &stored, Mode::Finish).await.unwrap();
    stored.borrow_mut().written.insert("a".to_owned());
    check_refused(&source, &stored, Mode::Once, "clients have written").await;
    edit(&source, 0, |log| log.push(Plain(1), 0));
    check_refused(&source, &stored, Mode::Once, "up to offset 6, but the source goes up to 8").await;
    for mode in [Mode::Follow, Mode::Finish] {
        let notes = copy(&source, &stored, mode).await.unwrap().notes;
        assert!(notes.iter().any(|note| note.problem.contains("the source goes up to 8")), "{notes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_comparison_finds_what_earlier_runs_got_wrong_unless_it_is_quick() {
    for is_compacted in [false, true] {
        let source = MemorySource {
            is_compacted,
            ..source(&[("a", &[log(&[0, 1, 2, 3, 4, 5, 6, 7, 8].map(Keyed))])])
        };
        let stored = followed(&source).await;
        let whole = stored.borrow().clone();
        stored.borrow_mut().logs.get_mut("a").unwrap()[0].batches.remove(&6);
        let error = copy(&source, &stored, Mode::Finish).await.unwrap_err();
        assert!(matches!(&error, Error::Differs(text) if text.contains("at offset 6")), "{error}");

        *stored.borrow_mut() = whole;
        edit(&source, 0, |all| all.batches.insert(2, log(&[Plain(1), Plain(2)]).batches[&2].clone()));
        let error = copy(&source, &stored, Mode::Finish).await.unwrap_err();
        assert!(matches!(&error, Error::Differs(text) if text.contains("at offset 2")), "{error}");
        assert!(stored.borrow().opened.is_empty());
        let quick = Options { is_quick: true, ..options() };
        run(&source, &sink(&stored), Mode::Finish, &quick, &Heard::default()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_comparison_tolerates_retention_and_only_in_compacted_topics_the_cleaner() {
    for is_compacted in [false, true] {
        let source = MemorySource { is_compacted, ..source(&[("a", &[log(&[Plain(1); 30])])]) };
        let stored = followed(&source).await;
        edit(&source, 0, |log| {
            // This replaces the records that the cleaner removes.
            log.push(Plain(1), 0);
            log.batches.remove(&50);
            log.empty(52);
            let batch = &log.batches[&58];
            let payload = &batch[HEADER_BYTES..];
            let kept =
                Retained::read(&header(batch), payload, DecompressLimit::STORED, |one| one.key.is_none());
            let (header, payload) = kept.unwrap().encode(Some(5)).unwrap();
            log.batches.insert(58, [&header.encode()[..], &payload].concat().into());
        });
        *source.step.borrow_mut() = Some(Box::new(|logs| {
            let log = &mut logs.get_mut("a").unwrap()[0];
            log.trim((log.start + 3).min(45));
        }));
        assert_eq!(copy(&source, &stored, Mode::Finish).await.is_ok(), is_compacted);
    }
}

#[tokio::test(start_paused = true)]
async fn a_compacted_copy_may_lack_only_records_that_are_replaced_or_aborted() {
    for (entries, is_accepted) in [
        ([Keyed(1), Keyed(2), Keyed(1)], true),
        ([Keyed(1), Keyed(2), Keyed(3)], false),
        ([Data(7, 0), Abort(7, 0), Keyed(3)], true),
        ([Data(7, 0), Commit(7, 0), Keyed(3)], false),
    ] {
        // The last entry may also come after the run that has copied the others.
        for count in [2, 3] {
            let source = MemorySource { is_compacted: true, ..source(&[("a", &[log(&entries[..count])])]) };
            let stored = followed(&source).await;
            edit(&source, 0, |all| *all = log(&entries));
            stored.borrow_mut().logs.get_mut("a").unwrap()[0].batches.remove(&0);
            assert_eq!(copy(&source, &stored, Mode::Finish).await.is_ok(), is_accepted, "{entries:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn positions_wait_for_the_markers_in_every_partition() {
    let source = source(&[("a", &[log(&[Plain(1); 3]), log(&[Data(7, 0)])])]);
    *source.positions.borrow_mut() = vec![position("a", 0, 4)];
    let stored = RefCell::<Stored>::default();
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(5 * SECOND).await;
        assert_eq!(stored.borrow().logs, *source.logs.borrow());
        assert_eq!((stored.borrow().positions.len(), &stored.borrow().round), (0, &None));
        // The next transaction holds up only the next round.
        edit(&source, 1, |log| [Commit(7, 0), Data(7, 0)].map(|entry| log.push(entry, 0)));
        source.positions.borrow_mut()[0].offset = 6;
        simulate(5 * SECOND).await;
        assert!(stored.borrow().positions.values().eq(&[4]));
        assert_eq!(stored.borrow().round.as_ref().unwrap().ends["a"], [6, 2]);
        edit(&source, 1, |log| log.push(Commit(7, 0), 0));
        simulate(SECOND).await;
        assert!(stored.borrow().positions.values().eq(&[6]));
        assert_eq!(stored.borrow().round.as_ref().unwrap().ends["a"], [6, 6]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn positions_wait_for_output_in_a_topic_that_is_new() {
    let (source, stored) = (source(&[("a", &[log(&[Plain(1)])])]), RefCell::<Stored>::default());
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(SECOND).await;
        source.logs.borrow_mut().insert("out".to_owned(), vec![log(&[Data(7, 0)])]);
        *source.positions.borrow_mut() = vec![position("a", 0, 2)];
        simulate(SECOND).await;
        assert_eq!((stored.borrow().logs.len(), stored.borrow().positions.len()), (2, 0));
        source.logs.borrow_mut().get_mut("out").unwrap()[0].push(Commit(7, 0), 0);
        simulate(SECOND).await;
        assert_eq!(stored.borrow().positions.len(), 1);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_gap_after_a_pause_beyond_delete_retention_is_remembered() {
    const DAY_MS: i64 = 86_400_000;
    for (pause_ms, has_gap, is_missed) in
        [(2 * DAY_MS, true, true), (2 * DAY_MS, false, false), (DAY_MS / 2, true, false)]
    {
        let source = MemorySource { is_compacted: true, ..source(&[("a", &[log(&[Keyed(1)])])]) };
        let (stored, heard) = (followed(&source).await, Heard::default());
        stored.borrow_mut().round.as_mut().unwrap().time_ms -= pause_ms;
        edit(&source, 0, |log| {
            let [removed, _] = [Keyed(1), Keyed(2)].map(|entry| log.push(entry, 0));
            log.batches.retain(|offset, _| !has_gap || *offset != removed);
        });
        follow(&source, &sink(&stored), &heard, simulate(SECOND)).await;
        assert_eq!(stored.borrow().logs, *source.logs.borrow());
        assert_eq!(stored.borrow().missed_tombstones.contains("a"), is_missed);
        assert_eq!(
            heard.notes.borrow().iter().any(|note| note.problem.contains("delete.retention.ms")),
            is_missed
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_with_a_key_that_the_source_has_deleted_is_not_opened() {
    for (mode, is_replaced) in [Mode::Finish, Mode::Once].into_iter().flat_map(|it| [(it, true), (it, false)])
    {
        let source = MemorySource { is_compacted: true, ..source(&[("a", &[log(&[Keyed(1), Keyed(2)])])]) };
        let stored = followed(&source).await;
        edit(&source, 0, |log| {
            let [later, _] = [Keyed(1), Keyed(3)].map(|entry| log.push(entry, 0));
            log.batches.retain(|offset, _| *offset != 0 && (is_replaced || *offset != later));
        });
        let error = copy(&source, &stored, mode).await.err().map(|error| error.to_string());
        let names_record = error
            .map(|it| it.contains("offset 0 whose key the source no longer has: if the key was deleted"));
        assert_eq!(names_record, (!is_replaced).then_some(true));
        assert_eq!(stored.borrow().opened.contains_key("a"), is_replaced);
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_the_source_replaces_during_a_copy_does_not_count_as_deleted() {
    let mut beyond_cut_count = 0;
    for replaced_at in 1..40 {
        let source = MemorySource { is_compacted: true, ..source(&[("a", &[log(&[Keyed(1), Keyed(2)])])]) };
        let stored = followed(&source).await;
        let mut looks = 0;
        *source.step.borrow_mut() = Some(Box::new(move |all| {
            looks += 1;
            if looks == replaced_at {
                let log = &mut all.get_mut("a").unwrap()[0];
                log.push(Keyed(1), 0);
                log.batches.remove(&0);
            }
        }));
        copy(&source, &stored, Mode::Once).await.unwrap();
        beyond_cut_count += usize::from(stored.borrow().logs["a"][0].end < source.logs.borrow()["a"][0].end);
    }
    assert!(beyond_cut_count > 0);
}

#[tokio::test(start_paused = true)]
async fn retention_may_delete_a_replacing_record_before_it_is_compared() {
    let entries = [Keyed(1), Keyed(2), Keyed(3), Keyed(4), Keyed(1), Keyed(5)];
    // The record at offset 4 replaces the first one. It is in the copy, or is written later.
    for (is_source_cleaned, copied_count) in [(true, 6), (false, 6), (true, 4)] {
        for written_at in 1..30 {
            for trimmed_after in 0..8 {
                let logs = [log(&entries[..copied_count])];
                let source = MemorySource { is_compacted: true, ..source(&[("a", &logs)]) };
                let stored = followed(&source).await;
                if !is_source_cleaned {
                    stored.borrow_mut().logs.get_mut("a").unwrap()[0].batches.remove(&0);
                }
                let mut looks = 0;
                *source.step.borrow_mut() = Some(Box::new(move |all| {
                    looks += 1;
                    let original = &mut all.get_mut("a").unwrap()[0];
                    if looks == written_at {
                        *original = log(&entries);
                        original.batches.retain(|offset, _| !is_source_cleaned || *offset != 0);
                    }
                    if looks == written_at + trimmed_after {
                        original.trim(5);
                    }
                }));
                let result = copy(&source, &stored, Mode::Once).await;
                let case = (is_source_cleaned, copied_count, written_at, trimmed_after);
                assert!(result.is_ok(), "{case:?}: {result:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn all_topics_with_deleted_keys_are_named() {
    let logs = vec![log(&[Keyed(1), Keyed(2)]); 2];
    let source = MemorySource { is_compacted: true, ..source(&[("a", &logs), ("b", &logs), ("c", &logs)]) };
    let stored = followed(&source).await;
    for name in ["a", "c"] {
        for log in source.logs.borrow_mut().get_mut(name).unwrap() {
            log.batches.remove(&0);
        }
    }
    let error = copy(&source, &stored, Mode::Finish).await.unwrap_err().to_string();
    assert!(
        error.contains("a-0 has a record at offset 0") && error.contains("delete topics a, c on"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_aborted_record_does_not_hide_a_deleted_key() {
    // All these batches have the key of the first, which the source has removed.
    let cases: [(&[_], &[i64], _); 6] = [
        (&[Plain(1), Data(7, 0), Abort(7, 0)], &[0], false),
        (&[Plain(1), Data(7, 0), Abort(7, 0)], &[0, 2, 4], false),
        (&[Plain(1), Data(7, 0), Commit(7, 0)], &[0], true),
        (&[Plain(1), Data(7, 0), Plain(1), Abort(7, 0)], &[0, 2], true),
        (&[Plain(1), Data(7, 0), Plain(1), Commit(7, 0)], &[0, 2], true),
        (&[Plain(1), Data(7, 0), Data(8, 0), Commit(8, 0), Abort(7, 0)], &[0], true),
    ];
    for (entries, removed, is_replaced) in cases {
        let source = MemorySource { is_compacted: true, ..source(&[("a", &[log(entries)])]) };
        let stored = followed(&source).await;
        edit(&source, 0, |log| log.batches.retain(|offset, _| !removed.contains(offset)));
        let error = copy(&source, &stored, Mode::Finish).await.err().map(|error| error.to_string());
        let names_record = error.map(|it| it.contains("offset 0 whose key the source no longer has"));
        assert_eq!(names_record, (!is_replaced).then_some(true), "{entries:?} without {removed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_marker_that_is_not_copied_yet_decides_whether_a_deleted_key_is_replaced() {
    for (marker, is_replaced) in [(Abort(7, 0), false), (Commit(7, 0), true)] {
        for ends_during_finish in [false, true] {
            let entries = [Plain(1), Data(7, 0)];
            let source = MemorySource { is_compacted: true, ..source(&[("a", &[log(&entries)])]) };
            let stored = followed(&source).await;
            edit(&source, 0, |log| log.batches.remove(&0));
            let end_transaction = async {
                if ends_during_finish {
                    simulate(10 * SECOND).await;
                }
                edit(&source, 0, |log| log.push(marker, 1000));
            };
            let ((), result) = tokio::join!(biased; end_transaction, copy(&source, &stored, Mode::Finish));
            let names_record =
                result.err().map(|it| it.to_string().contains("offset 0 whose key the source no longer has"));
            assert_eq!(names_record, (!is_replaced).then_some(true), "{marker:?}, {ends_during_finish}");
            assert_eq!(stored.borrow().opened.contains_key("a"), is_replaced);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_whose_marker_the_cleaner_may_have_removed_is_not_continued() {
    let source = MemorySource { is_compacted: true, ..source(&[("a", &[log(&[Data(7, 0), Plain(1)])])]) };
    let stored = followed(&source).await;
    let marker = edit(&source, 0, |log| log.push(Abort(7, 0), 1000));
    let other = RefCell::new(stored.borrow().clone());
    copy(&source, &other, Mode::Once).await.unwrap();
    edit(&source, 0, |log| {
        log.batches.remove(&0);
        log.empty(marker);
    });
    check_refused(&source, &stored, Mode::Once, "has an open transaction at offset 0").await;
    copy(&source, &RefCell::default(), Mode::Once).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_later_transaction_is_not_split_because_its_marker_in_the_same_partition_is_late() {
    let (source, stored) = (source(&[("a", &[log(&[Data(7, 0)]), log(&[])])]), RefCell::default());
    let write = async {
        simulate(SECOND).await;
        for (index, entry, time_ms) in
            [(0, Commit(7, 0), 1000), (0, Data(7, 0), 1010), (1, Data(7, 0), 1010), (1, Commit(7, 0), 1020)]
        {
            edit(&source, index, |log| log.push(entry, time_ms));
        }
        simulate(SECOND).await;
        edit(&source, 0, |log| log.push(Commit(7, 0), 1020));
    };
    tokio::join!(copy(&source, &stored, Mode::Once), write).0.unwrap();
    let ends: Vec<i64> = stored.borrow().logs["a"].iter().map(|log| log.end).collect();
    assert_eq!(ends, [3, 0]);
}

#[tokio::test(start_paused = true)]
async fn an_open_transaction_is_named_and_waited_for() {
    let source = source(&[("a", &[log(&[Plain(1), Data(7, 0)]), log(&[])])]);
    let (stored, heard, began) = (RefCell::default(), Heard::default(), Instant::now());
    let error = run(&source, &sink(&stored), Mode::Once, &options(), &heard).await.unwrap_err().to_string();
    assert!(error.contains("producer 7 in a-0 from offset 2") && error.contains("--wait"), "{error}");
    assert!(error.contains("`ottla transaction abort`"), "{error}");
    assert_eq!(began.elapsed().as_secs(), 60);
    assert_eq!(
        heard.notes.borrow().iter().filter(|note| note.problem.contains("producer 7 in a-0")).count(),
        1
    );
    assert_eq!(heard.progress.borrow().last().unwrap().1.stage, Stage::Waiting);

    let (summary, ()) = tokio::join!(copy(&source, &stored, Mode::Once), async {
        simulate(SECOND).await;
        edit(&source, 1, |log| [Plain(1), Data(7, 0)].map(|entry| log.push(entry, 0)));
        edit(&source, 0, |log| log.push(Commit(7, 0), 5000));
        simulate(SECOND / 2).await;
        edit(&source, 1, |log| [Commit(7, 0), Data(7, 0)].map(|entry| log.push(entry, 5500)));
    });
    assert!(summary.unwrap().notes.iter().any(|note| note.problem.contains("still being written")));
    assert!(stored.borrow().logs["a"][1].batches.keys().eq(&[2, 4]));
}

#[tokio::test(start_paused = true)]
async fn finish_refuses_a_source_that_is_written_and_takes_what_was_added_last() {
    let (source, stored) = (source(&[("a", &[log(&[]), log(&[])])]), RefCell::default());
    let (refused, ()) = tokio::join!(copy(&source, &stored, Mode::Finish), async {
        // The writes begin after it has taken over.
        simulate(SECOND * 5 / 4).await;
        for _ in 0..20 {
            edit(&source, 1, |log| log.push(Plain(1), 0));
            simulate(SECOND / 2).await;
        }
    });
    assert!(refused.unwrap_err().to_string().contains("still being written (a-1), so that the topics stay"));
    assert!(stored.borrow().opened.is_empty());

    let (finished, ()) = tokio::join!(copy(&source, &stored, Mode::Finish), async {
        simulate(SECOND * 3 / 2).await;
        source.logs.borrow_mut().insert("b".to_owned(), vec![log(&[Plain(1)])]);
        source.logs.borrow_mut().get_mut("a").unwrap().push(log(&[Plain(2)]));
        source.positions.borrow_mut().push(position("a", 2, 2));
    });
    finished.unwrap();
    assert_eq!(stored.borrow().logs, *source.logs.borrow());
    assert_eq!((stored.borrow().opened.len(), stored.borrow().positions.len()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_finish_that_comes_too_early_leaves_the_follower_at_work() {
    let (source, stored) = (source(&[("a", &[log(&[])])]), RefCell::default());
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(SECOND).await;
        let (refused, ()) = tokio::join!(copy(&source, &stored, Mode::Finish), async {
            for _ in 0..20 {
                edit(&source, 0, |log| log.push(Plain(1), 0));
                simulate(SECOND / 2).await;
            }
        });
        assert!(refused.unwrap_err().to_string().contains("(a-0), so that nothing was changed"));
    })
    .await;
    assert_eq!(stored.borrow().logs, *source.logs.borrow());
}

#[tokio::test(start_paused = true)]
async fn a_backup_leaves_out_a_topic_that_is_deleted_at_any_step() {
    let logs = vec![log(&[Plain(1); 5]); 2];
    for deleted_at in 1..50 {
        let (source, stored) = (source(&[("a", &logs), ("b", &logs)]), RefCell::<Stored>::default());
        let mut looks = 0;
        *source.step.borrow_mut() = Some(Box::new(move |all| {
            looks += 1;
            if looks == deleted_at {
                all.remove("b");
            }
        }));
        let sink = MemorySink::<true>::new(&stored);
        let summary = run(&source, &sink, Mode::Once, &options(), &Heard::default()).await.unwrap();
        assert_eq!(stored.borrow().logs["a"], logs);
        assert!(stored.borrow().opened.keys().eq(source.logs.borrow().keys()));
        let is_noted = summary.notes.iter().any(|note| note.subject == "topic b");
        assert_eq!(is_noted, summary.topics.len() == 1);
        assert_eq!(summary.topics.len(), source.logs.borrow().len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_compacted_topic_without_a_round_that_goes_on_after_old_records_gets_a_note() {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    for (is_compacted, time_ms, is_noted) in [(true, 1000, true), (true, now_ms, false), (false, 1000, false)]
    {
        let source = MemorySource { is_compacted, ..source(&[("a", &[log(&[])])]) };
        edit(&source, 0, |log| log.push(Plain(1), time_ms));
        let stored = followed(&source).await;
        stored.borrow_mut().round = None;
        edit(&source, 0, |log| log.push(Plain(1), now_ms));
        let notes = copy(&source, &stored, Mode::Once).await.unwrap().notes;
        assert_eq!(notes.iter().any(|note| note.problem.contains("delete.retention.ms")), is_noted);
    }
}

#[tokio::test(start_paused = true)]
async fn the_rate_holds_from_the_first_second_and_the_time_left_is_told() {
    let (large, small) = (log(&[Plain(20_000); 50]), log(&[Plain(2000); 500]));
    let logs = [large.clone(), small.clone(), large, small];
    let source = MemorySource { more_batches: 1000, ..source(&[("a", &logs)]) };
    let limited = Options { bytes_per_second: NonZeroU64::new(200_000), ..options() };
    let (stored, heard, began) = (RefCell::default(), Heard::default(), Instant::now());
    let sink = sink(&stored);
    let (summary, ()) = tokio::join!(run(&source, &sink, Mode::Once, &limited, &heard), async {
        simulate(SECOND).await;
        let stored = stored.borrow();
        let bytes: usize =
            stored.logs["a"].iter().flat_map(|log| log.batches.values()).map(|one| one.len()).sum();
        assert!((150_000..=200_000).contains(&bytes), "{bytes}");
        assert!(source.read_bytes.get() < 1_100_000, "one read at a time");
    });
    let seconds = summary.unwrap().topics[0].bytes as f64 / 200_000.0;
    assert!((seconds..seconds + 0.5).contains(&began.elapsed().as_secs_f64()));
    let progress = heard.progress.borrow();
    for (at, progress) in progress.iter().filter(|(at, _)| (3..19).contains(&(*at - began).as_secs())) {
        let foretold = (*at - began + progress.time_left.unwrap()).as_secs_f64();
        assert!((foretold - seconds).abs() < 1.0, "{foretold} for {seconds}");
    }
    assert_eq!(progress.last().unwrap().1.offsets_left, 0);
}

#[tokio::test(start_paused = true)]
async fn huge_partitions_hold_up_positions_but_neither_others_nor_the_lag() {
    let mut logs = vec![log(&[Plain(1); 200]); 9];
    logs.push(log(&[]));
    let source = MemorySource { read_time: SECOND / 2, ..source(&[("a", &logs)]) };
    *source.positions.borrow_mut() = vec![position("a", 0, 400)];
    let (stored, heard) = (RefCell::default(), Heard::default());
    follow(&source, &sink(&stored), &heard, async {
        simulate(SECOND).await;
        assert_eq!(heard.progress.borrow().last().unwrap().1.offsets_left, 3600);
        edit(&source, 9, |log| log.push(Plain(1), 0));
        edit(&source, 0, |log| [Plain(1); 500].map(|entry| log.push(entry, 0)));
        simulate(4 * SECOND).await;
    })
    .await;
    let stored = stored.borrow();
    assert!(stored.logs["a"].iter().all(|log| log.end > 0));
    assert!(stored.positions.is_empty() && stored.round.is_none());
    assert!(heard.progress.borrow().last().unwrap().1.offsets_left > 4400);
}

#[tokio::test(start_paused = true)]
async fn following_commits_changes_rides_out_outages_and_ends_when_it_is_taken_over() {
    let source = source(&[("a", &[log(&[Plain(1); 3]), log(&[Plain(1)])]), ("b", &[log(&[])])]);
    *source.positions.borrow_mut() = vec![position("a", 0, 2), position("a", 1, 2)];
    let (stored, heard, options) = (RefCell::<Stored>::default(), Heard::default(), options());
    let sink = sink(&stored);
    let (summary, ()) = tokio::join!(run(&source, &sink, Mode::Follow, &options, &heard), async {
        simulate(5 * SECOND).await;
        source.positions.borrow_mut()[0].offset = 4;
        simulate(5 * SECOND).await;
        assert_eq!(stored.borrow().committed_count, 3);
        simulate(55 * SECOND).await;
        assert_eq!(stored.borrow().committed_count, 5);

        source.is_down.set(true);
        edit(&source, 0, |log| [Plain(1); 3].map(|entry| log.push(entry, 0)));
        simulate(20 * SECOND).await;
        source.is_down.set(false);
        source.logs.borrow_mut().remove("b");
        for steps in 0..8 {
            sink.steps_left.set(Some(steps));
            edit(&source, 1, |log| [Plain(1); 4].map(|entry| log.push(entry, 0)));
            simulate(3 * SECOND).await;
        }
        // The target also fails while no records are written.
        sink.steps_left.set(Some(0));
        simulate(3 * SECOND).await;
        edit(&source, 0, |log| log.trim(3));
        simulate(3 * SECOND).await;
        assert_eq!(stored.borrow().logs["a"], source.logs.borrow()["a"]);
        assert_eq!(heard.progress.borrow().last().unwrap().1.offsets_left, 0);
        // It was only unknown for a while.
        source.logs.borrow_mut().insert("b".to_owned(), vec![log(&[Plain(1)])]);
        simulate(11 * SECOND).await;
        assert_eq!(stored.borrow().logs, *source.logs.borrow());
        copy(&source, &stored, Mode::Finish).await.unwrap();
    });
    let mut subjects: Vec<String> = summary.unwrap().notes.into_iter().map(|note| note.subject).collect();
    assert_eq!(heard.notes.borrow().len(), subjects.len());
    subjects.dedup();
    assert_eq!(subjects, ["group hidden", "the source", "the target", "topic a", "topic b", "user alice"]);
}
