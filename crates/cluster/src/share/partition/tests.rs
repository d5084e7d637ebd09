use std::collections::{BTreeMap, BTreeSet};

use ottla_test_support::script::{Rng, Words, compare};

use super::*;
use crate::config::Layers;

fn settings() -> ShareSettings {
    let defaults = ShareSettings::resolve(&Layers::default());
    ShareSettings { locks_max: 20, lock_duration_ms: 100, backoff_ms: 0, has_dead_letters: false, ..defaults }
}

fn with_backoff() -> ShareSettings {
    ShareSettings { backoff_ms: 10, backoff_ms_max: 30, ..settings() }
}

fn fresh() -> ShareState {
    ShareState { state_epoch: 1, start_offset: 0, delivery_complete_count: 0, batches: Vec::new() }
}

fn range(text: &str) -> Range<i64> {
    let (start, end) = text.split_once("..").unwrap();
    start.parse().unwrap()..end.parse().unwrap()
}

fn fetch(
    partition: &mut SharePartition,
    log: &[LogBatch],
    demand: Demand<'_>,
    settings: &ShareSettings,
    now_ms: i64,
) -> Vec<Delivery> {
    partition.end_delays(settings, now_ms);
    let Some(from) = partition.next_offset(settings, true) else { return Vec::new() };
    let batches = log.iter().filter(|batch| batch.offsets.end > from).cloned();
    partition.acquire(demand, from, batches, settings, now_ms)
}

/// `log` has the offsets of batches; those with `!` in front are not deliverable.
#[track_caller]
fn check(log: &str, settings: &ShareSettings, script: &str) {
    let batch = |text: &str| LogBatch {
        offsets: range(text.trim_start_matches('!')),
        is_deliverable: !text.starts_with('!'),
    };
    let log: Vec<_> = log.split(' ').map(batch).collect();
    let (mut partition, mut now_ms) = (SharePartition::new(&fresh(), settings), 0);
    compare(script, |event| {
        let (verb, words) = Words::parse(event);
        let member = &Str::from(words.subject.to_owned());
        let mut lines = Vec::new();
        match verb {
            "fetch" => {
                let (records_max, is_strict) = (words.number("max", 100), words.number("strict", false));
                let demand = Demand { member, records_max, is_strict, may_grow: true };
                let deliveries = fetch(&mut partition, &log, demand, settings, now_ms);
                lines.extend(deliveries.iter().map(|it| format!("{:?} #{}", it.offsets, it.delivery_count)));
            }
            "ack" => {
                use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
                let kinds = [
                    ("gap", Gap),
                    ("accept", Accept),
                    ("release", Release),
                    ("reject", Reject),
                    ("renew", Renew),
                ];
                let given = |(word, kind)| Some(Acknowledgement { offsets: range(words.text(word)?), kind });
                let mut all: Vec<_> = kinds.into_iter().filter_map(given).collect();
                all.sort_by_key(|it| it.offsets.start);
                lines.extend(
                    partition.acknowledge(member, &all, settings, now_ms).err().map(|why| format!("{why:?}")),
                );
            }
            "leave" => partition.release(member, settings),
            "at" => {
                now_ms = words.subject.parse().unwrap();
                partition.expire(settings, now_ms);
            }
            "due" => lines.extend(partition.next_due_ms(settings).map(|ms| ms.to_string())),
            "log-start" => partition.skip_to(words.subject.parse().unwrap()),
            "reload" => partition = SharePartition::new(&partition.state(), settings),
            "archive" => {
                let letters = partition.dead_letters(words.number("max", 100));
                partition.archive(&letters);
                lines.extend(
                    letters
                        .iter()
                        .map(|it| format!("{:?} #{} {:?}", it.offsets, it.delivery_count, it.cause)),
                );
            }
            "state" => {
                let state = partition.state();
                lines
                    .push(format!("from {}, {} complete", state.start_offset, state.delivery_complete_count));
                let show = |it: &StateBatch| {
                    format!(
                        "{}..{} {:?} #{}",
                        it.first_offset,
                        it.last_offset + 1,
                        it.state,
                        it.delivery_count
                    )
                };
                lines.extend(state.batches.iter().map(show));
            }
            _ => panic!("unknown event {event}"),
        }
        lines
    });
}

#[test]
fn members_get_whole_batches_unless_they_are_strict_and_only_up_to_the_limit_of_locks() {
    let script = "
        > fetch a max=3
        0..5 #1
        > fetch b max=3 strict=true
        5..8 #1
        > fetch c
        8..25 #1
        > fetch a
        > ack b accept=5..8
        > fetch a
        > ack a accept=0..5
        > fetch a strict=true
        25..28 #1";
    check("0..5 5..15 15..25 25..40", &settings(), script);
    check("0..100000", &settings(), "> fetch a\n0..5020 #1");
}

#[test]
fn acknowledgements_apply_all_or_none_and_only_to_own_locks() {
    let script = "
        > fetch a max=5
        0..5 #1
        > fetch b max=5
        5..10 #1
        > ack a accept=0..2 reject=4..6
        NotLocked(5)
        > ack b accept=5..11
        NotLocked(10)
        > ack a accept=0..1 release=1..2 reject=2..3 gap=3..4
        > ack a accept=2..3
        NotLocked(2)
        > state
        from 1, 2 complete
        1..2 Available #1
        2..4 Archived #1
        > reload
        > fetch c
        1..2 #2
        4..10 #1";
    check("0..5 5..10", &settings(), script);
}

#[test]
fn locks_end_with_their_time_unless_renewed_and_when_the_member_leaves() {
    let script = "
        > fetch a
        0..4 #1
        > at 99
        > ack a renew=2..4
        > at 100
        > ack a accept=0..1
        NotLocked(0)
        > fetch b
        0..2 #2
        > leave a
        > fetch b
        2..4 #2";
    check("0..4", &settings(), script);
    let settings = ShareSettings { is_renewal_enabled: false, ..settings() };
    check("0..4", &settings, "> fetch a\n0..4 #1\n> ack a renew=0..4\nRenewalDisabled");
}

#[test]
fn records_that_keep_coming_back_are_delivered_apart_and_then_given_up() {
    let script = "
        > fetch a max=1
        0..8 #1
        > leave a
        > fetch a max=1
        0..8 #2
        > leave a
        > fetch a max=1
        0..8 #3
        > leave a
        > fetch a
        0..4 #4
        > leave a
        > fetch a
        0..1 #5
        > ack a release=0..1
        > fetch a
        1..2 #5
        > state
        from 1, 0 complete
        1..2 Available #4
        2..4 Available #4
        4..8 Available #3";
    check("0..8 8..10", &settings(), script);
}

#[test]
fn gaps_markers_and_deleted_records_are_passed() {
    let script = "
        > fetch a
        100..102 #1
        104..106 #1
        110..112 #1
        > ack a release=100..102
        > log-start 111
        > ack a accept=104..106 release=110..112
        > log-start 111
        > fetch a
        111..112 #2";
    check("!0..50 100..102 !102..104 104..106 110..112", &settings(), script);
}

#[test]
fn the_start_waits_for_dead_letters_also_with_a_new_leader() {
    let script = "
        > fetch a
        0..4 #1
        > ack a reject=0..2 release=2..3 accept=3..4
        > fetch a
        2..3 #2
        > at 100
        > reload
        > fetch a
        > archive max=1
        0..1 #1 Rejected
        > state
        from 1, 1 complete
        1..2 Archiving #1
        2..3 Archiving #2
        3..4 Acknowledged #1
        > archive
        1..2 #1 Rejected
        2..3 #2 DeliveryLimit
        > state
        from 4, 0 complete";
    check("0..4", &ShareSettings { has_dead_letters: true, delivery_count_limit: 2, ..settings() }, script);
}

#[test]
fn a_released_record_waits_longer_each_time_but_not_after_its_last_delivery() {
    let script = "
        > fetch a
        0..1 #1
        > ack a release=0..1
        > ack a accept=0..1
        NotLocked(0)
        > at 9
        > fetch a
        > at 10
        > fetch a
        0..1 #2
        > at 15
        > ack a release=0..1
        > due
        35
        > at 35
        > fetch b
        0..1 #3
        > ack b release=0..1
        > due
        65
        > at 65
        > fetch a
        0..1 #4
        > ack a release=0..1
        > due
        > archive
        0..1 #4 DeliveryLimit";
    check(
        "0..1",
        &ShareSettings { has_dead_letters: true, delivery_count_limit: 4, ..with_backoff() },
        script,
    );
}

#[test]
fn other_records_pass_a_delayed_one_up_to_the_limit_of_locks() {
    let script = "
        > fetch a max=1
        0..5 #1
        > ack a release=0..1 accept=1..5
        > fetch a
        5..20 #1
        > at 5
        > ack a release=5..6 accept=6..20
        > fetch a
        > due
        10
        > at 10
        > fetch a
        0..1 #2
        > ack a accept=0..1
        > fetch a
        20..25 #1
        > log-start 6
        > due
        > fetch a
        25..30 #1";
    check("0..5 5..20 20..25 25..30", &with_backoff(), script);
}

#[test]
fn there_is_no_delay_after_an_expired_lock_a_closed_session_or_a_change_of_leader() {
    let script = "
        > fetch a
        0..1 #1
        > at 100
        > fetch b
        0..1 #2
        > leave b
        > fetch a
        0..1 #3
        > ack a release=0..1
        > leave a
        > fetch b
        > reload
        > fetch b
        0..1 #4";
    check("0..1", &with_backoff(), script);
}

/// Members fetch, acknowledge, stall and leave, while writes are lost and leaders change.
fn run_schedule(seed: u64, settings: ShareSettings) {
    let mut rng = Rng::new(seed);
    let mut below = |end: i64| rng.below(end.unsigned_abs()) as i64;
    let settings = ShareSettings { delivery_count_limit: 4, has_dead_letters: true, ..settings };
    let (mut log, mut end) = (Vec::new(), 0);
    for _ in 0..40 {
        let start = end + if below(6) == 0 { below(30) } else { 0 };
        end = start + 1 + below(8);
        log.push(LogBatch { offsets: start..end, is_deliverable: below(5) > 0 });
    }
    let records: BTreeSet<i64> =
        log.iter().filter(|it| it.is_deliverable).flat_map(|it| it.offsets.clone()).collect();
    let members = ["a", "b", "c"].map(Str::from);
    let (mut stored, mut now_ms) = (fresh(), 0);
    let mut partition = SharePartition::new(&stored, &settings);
    // What members believe: who has which record until when, what they have finished, and of what they were told that it is stored.
    let mut locks = BTreeMap::<i64, (&Str, i64)>::new();
    let (mut unconfirmed, mut confirmed, mut handled) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    // Under this leader: how often each record was delivered, and when those that were released are due.
    let (mut counts, mut due_ms) = (BTreeMap::new(), BTreeMap::new());
    const FAULTY_STEPS: i32 = 600;
    for step in 0..FAULTY_STEPS + 2000 {
        let (member, is_faulty) = (&members[below(3) as usize], step < FAULTY_STEPS);
        locks.retain(|_, (_, until_ms)| *until_ms > now_ms);
        match below(if is_faulty { 12 } else { 9 }) {
            0..3 => {
                let demand =
                    Demand { member, records_max: 1 + below(12), is_strict: below(2) == 0, may_grow: true };
                let deliveries = fetch(&mut partition, &log, demand, &settings, now_ms);
                assert!(
                    deliveries.iter().all(|it| it.delivery_count <= settings.delivery_count_limit),
                    "seed {seed}"
                );
                for it in &deliveries {
                    counts.extend(it.offsets.clone().map(|offset| (offset, it.delivery_count)));
                }
                let is_any_due = due_ms.values().any(|ms| *ms <= now_ms);
                assert!(!is_any_due || !deliveries.is_empty(), "seed {seed}: a record is late");
                let offsets: Vec<i64> = deliveries.into_iter().flat_map(|it| it.offsets).collect();
                assert!(!demand.is_strict || offsets.len() as i64 <= demand.records_max, "seed {seed}");
                for offset in offsets {
                    assert!(records.contains(&offset), "seed {seed}: {offset} is no record");
                    assert!(
                        !confirmed.contains(&offset) && !unconfirmed.contains(&offset),
                        "seed {seed}: {offset} again"
                    );
                    assert!(due_ms.remove(&offset) <= Some(now_ms), "seed {seed}: {offset} is early");
                    let other = locks.insert(offset, (member, now_ms + settings.lock_duration_ms));
                    assert_eq!(other, None, "seed {seed}: {offset} has two owners");
                }
            }
            3..6 => {
                use AcknowledgeType::{Accept, Reject, Release, Renew};
                let own: Vec<i64> =
                    locks.iter().filter(|(_, (owner, _))| *owner == member).map(|(at, _)| *at).collect();
                let mut all = Vec::new();
                for offset in own {
                    let kinds = [Accept, Accept, Reject, Release, Release, Renew];
                    let Some(&kind) = kinds.get(below(8) as usize) else { continue };
                    all.push(Acknowledgement { offsets: offset..offset + 1, kind });
                    if kind == Release && counts[&offset] < settings.delivery_count_limit {
                        due_ms.insert(offset, now_ms + settings.delay_ms(counts[&offset]));
                    }
                    locks.remove(&offset);
                    locks.extend(
                        (kind == Renew).then_some((offset, (member, now_ms + settings.lock_duration_ms))),
                    );
                    unconfirmed.extend([Accept, Reject].contains(&kind).then_some(offset));
                    handled.extend((kind == Accept).then_some(offset));
                }
                assert_eq!(partition.acknowledge(member, &all, &settings, now_ms), Ok(()), "seed {seed}");
            }
            6 | 7 => {
                if partition.take_dirty() {
                    stored = partition.state();
                }
                confirmed.append(&mut unconfirmed);
                let letters = partition.dead_letters(1 + below(10));
                handled.extend(letters.iter().flat_map(|it| it.offsets.clone()));
                partition.archive(&letters);
            }
            8 | 9 => {
                now_ms += below(40);
                partition.expire(&settings, now_ms);
            }
            10 => {
                partition.release(member, &settings);
                locks.retain(|_, (owner, _)| *owner != member);
            }
            _ => {
                // The write that was under way has arrived or not.
                if below(2) == 0 {
                    stored = partition.state();
                }
                partition = SharePartition::new(&stored, &settings);
                locks.clear();
                due_ms.clear();
                unconfirmed.clear();
            }
        }
    }
    assert_eq!(handled, records, "seed {seed}: records are lost");
    assert_eq!((stored.start_offset, stored.batches.len()), (end, 0), "seed {seed}");
}

#[test]
fn no_record_has_two_owners_comes_again_after_its_acknowledgement_or_is_lost() {
    (0..300).for_each(|seed| run_schedule(seed, settings()));
}

#[test]
fn no_delayed_record_is_early_late_or_lost() {
    (0..100).for_each(|seed| run_schedule(seed, with_backoff()));
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "each record is in one span")]
fn a_record_that_is_both_acknowledged_and_available_is_noticed() {
    let span = |offsets, phase| Span { offsets, phase, delivery_count: 1 };
    let spans = vec![span(0..5, Phase::Available), span(4..8, Phase::Acknowledged)];
    SharePartition { state_epoch: 0, start: 0, spans, is_dirty: false, counts: Counts::default() }.skip_to(0);
}
