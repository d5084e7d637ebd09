//! What a mirror reports of one topic, and that the others go on.

use super::*;
use crate::report::Note;

fn problems(stored: &RefCell<Stored>) -> Vec<String> {
    let stored = stored.borrow();
    let all = stored.problems.values().flatten();
    all.map(|it| format!("{} {}{}", it.topic, it.kind.name(), if it.holds_offsets { " holds" } else { "" }))
        .collect()
}

/// Writes to topic b, and commits its end. Returns whether the offset has arrived with the records.
async fn continue_other_topic(source: &MemorySource<'_>, stored: &RefCell<Stored>) -> bool {
    let end = source.logs.borrow_mut().get_mut("b").unwrap()[0].push(Keyed(1), 0) + 1;
    *source.positions.borrow_mut() = vec![position("b", 0, end)];
    simulate(SECOND).await;
    assert_eq!(stored.borrow().logs["b"], source.logs.borrow()["b"]);
    stored.borrow().positions.values().eq(&[end])
}

#[tokio::test(start_paused = true)]
async fn a_diverged_topic_is_reported_until_the_source_has_its_records_again() {
    for (rewritten, is_compacted) in [(0, false), (1, false), (3, false), (3, true)] {
        let original = log(&[Keyed(1), Keyed(2)]);
        let source = source(&[("a", std::slice::from_ref(&original)), ("b", &[log(&[])])]);
        let (source, stored) = (MemorySource { is_compacted, ..source }, RefCell::default());
        follow(&source, &sink(&stored), &Heard::default(), async {
            simulate(SECOND).await;
            source.leader_epoch.set(1);
            edit(&source, 0, |all| *all = log(&vec![Keyed(1); 1 + rewritten]));
            simulate(9 * SECOND).await;
            assert_eq!(problems(&stored), ["a diverged holds"]);
            assert!(!continue_other_topic(&source, &stored).await);
        })
        .await;
        // Neither a restart nor retention on the source makes it forget.
        edit(&source, 0, |log| {
            let end = log.push(Plain(1), 0);
            log.trim(end + 2);
        });
        follow(&source, &sink(&stored), &Heard::default(), async {
            simulate(5 * SECOND).await;
            assert_eq!(problems(&stored), ["a diverged holds"]);
            assert_eq!(stored.borrow().logs["a"][0], original);
            edit(&source, 0, |log| log.clone_from(&original));
            simulate(5 * SECOND).await;
            assert!(continue_other_topic(&source, &stored).await && problems(&stored).is_empty());
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_read_during_a_change_of_leader_is_not_written() {
    let source = MemorySource { read_time: SECOND, ..source(&[("a", &[log(&[Keyed(1)])])]) };
    let stored = RefCell::default();
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(3 * SECOND).await;
        edit(&source, 0, |log| log.push(Keyed(1), 0));
        simulate(SECOND / 2).await;
        source.leader_epoch.set(1);
        edit(&source, 0, |all| *all = log(&[Keyed(2); 2]));
        simulate(5 * SECOND).await;
    })
    .await;
    assert_eq!(problems(&stored), ["a diverged holds"]);
    assert_eq!(stored.borrow().logs["a"], [log(&[Keyed(1)])]);
}

#[tokio::test(start_paused = true)]
async fn earlier_batches_are_compared_if_the_cleaner_has_removed_the_last_one() {
    for (second, is_diverged) in [(2, false), (9, true)] {
        let source = MemorySource {
            is_compacted: true,
            more_batches: 9,
            ..source(&[("a", &[log(&[1, 2, 3].map(Keyed))])])
        };
        let stored = followed(&source).await;
        edit(&source, 0, |all| {
            *all = log(&[1, second, 3, 3].map(Keyed));
            all.batches.remove(&2);
        });
        follow(&source, &sink(&stored), &Heard::default(), simulate(2 * SECOND)).await;
        assert_eq!(
            (problems(&stored).len(), stored.borrow().logs["a"][0].end),
            if is_diverged { (1, 3) } else { (0, 4) }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_hangs_holds_back_only_offsets_and_a_deleted_one_nothing() {
    let source = source(&[("a", &vec![log(&[Plain(1)]); 20]), ("b", &[log(&[])])]);
    source.hanging.set("a");
    let stored = RefCell::default();
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(12 * SECOND).await;
        assert_eq!(problems(&stored), ["a lagging holds"]);
        assert!(!continue_other_topic(&source, &stored).await);
        source.logs.borrow_mut().remove("a");
        simulate(4 * SECOND).await;
        assert_eq!(problems(&stored), ["a deleted"]);
        assert!(continue_other_topic(&source, &stored).await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn missed_records_are_reported_and_what_the_standby_loses_is_copied_again() {
    let source = source(&[("a", &[log(&[Keyed(1); 3])])]);
    edit(&source, 0, |log| log.trim(1));
    *source.positions.borrow_mut() = vec![position("a", 0, 2)];
    let stored = followed(&source).await;
    assert_eq!(problems(&stored), [""; 0], "a first copy misses nothing");
    let early = stored.borrow().logs.clone();
    edit(&source, 0, |all| {
        *all = log(&[Keyed(1); 6]);
        all.trim(5);
    });
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(2 * SECOND).await;
        assert_eq!(problems(&stored), ["a missed"]);
        stored.borrow_mut().logs = early;
        stored.borrow_mut().positions = [(("stray".to_owned(), "a".to_owned(), 0), 1)].into();
        simulate(6 * SECOND).await;
    })
    .await;
    assert_eq!(problems(&stored), ["a missed", "a group"]);
    assert_eq!(stored.borrow().logs, *source.logs.borrow());
    assert!(stored.borrow().positions.values().eq(&[2, 1]));
}

#[tokio::test(start_paused = true)]
async fn a_long_pause_before_the_first_round_is_remembered_as_missed_tombstones() {
    for (pause_hours, is_missed) in [(48, true), (1, false)] {
        let source = MemorySource { is_compacted: true, ..source(&[("a", &[log(&[Keyed(1)])])]) };
        let stored = followed(&source).await;
        let round = stored.borrow_mut().round.take().unwrap();
        stored.borrow_mut().seen_ms = round.time_ms - pause_hours * 3_600_000;
        edit(&source, 0, |log| {
            let [removed, _] = [Keyed(1), Keyed(2)].map(|entry| log.push(entry, 0));
            log.batches.remove(&removed);
        });
        follow(&source, &sink(&stored), &Heard::default(), simulate(SECOND)).await;
        assert_eq!(stored.borrow().logs, *source.logs.borrow());
        assert_eq!(stored.borrow().missed_tombstones.contains("a"), is_missed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_not_copied_after_a_partial_promotion_holds_back_offsets() {
    let source = source(&[("a", &[log(&[])]), ("b", &[log(&[])])]);
    let stored = followed(&source).await;
    stored.borrow_mut().opened.insert("a".to_owned(), Vec::new());
    stored.borrow_mut().is_promoted = true;
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(5 * SECOND).await;
        assert!(continue_other_topic(&source, &stored).await);
        source.logs.borrow_mut().insert("output".to_owned(), vec![log(&[Plain(1)])]);
        assert!(!continue_other_topic(&source, &stored).await);
        assert_eq!(problems(&stored), ["output other holds"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_ends_inside_a_batch_of_the_source_has_diverged() {
    let source = source(&[("a", &[log(&[Keyed(1)])])]);
    let stored = followed(&source).await;
    edit(&source, 0, |all| {
        *all = log(&[Plain(1)]);
        all.trim(1);
    });
    follow(&source, &sink(&stored), &Heard::default(), simulate(2 * SECOND)).await;
    assert_eq!(problems(&stored), ["a diverged holds"]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_begins_after_its_source_is_reported_and_not_finished() {
    let source = source(&[("a", &[log(&[Keyed(1); 3])])]);
    edit(&source, 0, |log| log.trim(2));
    let stored = followed(&source).await;
    edit(&source, 0, |all| *all = log(&[Keyed(1); 3]));
    follow(&source, &sink(&stored), &Heard::default(), simulate(2 * SECOND)).await;
    assert_eq!(problems(&stored), ["a missed"]);
    let error = copy(&source, &stored, Mode::Finish).await.unwrap_err().to_string();
    assert!(error.contains("begins at offset 2") && error.contains("--resync a"), "{error}");
    assert!(stored.borrow().opened.is_empty() && stored.borrow().cuts.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_reports_a_diverged_topic_and_plans_the_others() {
    let logs = [log(&[Keyed(1)])];
    let source = source(&[("0", &logs), ("a", &logs), ("b", &logs)]);
    let (stored, heard) = (followed(&source).await, Heard::default());
    edit(&source, 0, |all| *all = log(&[Keyed(2)]));
    let dry = Options { is_dry_run: true, ..options() };
    let planned = crate::engine::run(&source, &sink(&stored), Mode::Follow, &dry, &heard).await.unwrap();
    assert!(planned.topics.iter().map(|topic| &topic.name).eq(["0", "b"]));
    assert!(planned.notes.iter().any(|note| note.subject == "topic a"), "{planned:?}");
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_reported_until_it_is_confirmed() {
    let source = source(&[("a", &[log(&[])])]);
    let stored = followed(&source).await;
    follow(&source, &sink(&stored), &Heard::default(), async {
        let logs = source.logs.take();
        simulate(SECOND).await;
        source.logs.replace(logs);
        simulate(5 * SECOND).await;
        assert_eq!(problems(&stored), [""; 0], "a broker's metadata may lag briefly");
        source.logs.replace([("b".to_owned(), vec![log(&[])])].into());
        simulate(5 * SECOND).await;
    })
    .await;
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(5 * SECOND).await;
        assert!(continue_other_topic(&source, &stored).await);
        assert_eq!(problems(&stored), ["a deleted", " lost"]);
        let lost = stored.borrow().decisions.lost.clone();
        stored.borrow_mut().decisions.confirmed = lost;
        simulate(5 * SECOND).await;
        assert_eq!(problems(&stored), ["a deleted"]);
        for _ in 0..2 {
            let logs = source.logs.take();
            simulate(5 * SECOND).await;
            assert_eq!(problems(&stored), ["a deleted", " lost", "b deleted"]);
            source.logs.replace(logs);
            let lost = stored.borrow().decisions.lost.clone();
            stored.borrow_mut().decisions.confirmed = lost;
            simulate(5 * SECOND).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_difference_outlasts_restarts_and_failed_checks() {
    let source = source(&[("a", &[log(&[])])]);
    let differences = vec![Note::new("user bob", "differs", "").of_access()];
    let stored = RefCell::new(Stored { differences, ..Stored::default() });
    let open = [" access"];
    follow(&source, &sink(&stored), &Heard::default(), simulate(2 * SECOND)).await;
    let id = stored.borrow().problems["a"][0].id().unwrap();
    stored.borrow_mut().is_access_down = true;
    follow(&source, &sink(&stored), &Heard::default(), async {
        simulate(20 * SECOND).await;
        assert_eq!(problems(&stored), open);
        simulate(30 * SECOND).await;
        assert_eq!(problems(&stored).len(), 2, "the failing check is a problem too");
        stored.borrow_mut().is_access_down = false;
        stored.borrow_mut().decisions.accepted.insert(id);
        simulate(15 * SECOND).await;
        assert_eq!(problems(&stored), [" accepted"]);
        stored.borrow_mut().differences[0].problem = "differs in another way".to_owned();
        simulate(15 * SECOND).await;
        assert_eq!(problems(&stored), open);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn offsets_are_renewed_during_a_loss() {
    let source = source(&[("a", &[log(&[Keyed(1)])])]);
    *source.positions.borrow_mut() = vec![position("a", 0, 1)];
    let stored = followed(&source).await;
    source.logs.take();
    follow(&source, &sink(&stored), &Heard::default(), simulate(70 * SECOND)).await;
    assert_eq!(stored.borrow().committed_count, 2);
}
