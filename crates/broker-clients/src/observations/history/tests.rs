use std::collections::BTreeMap;

use ottla_protocol::generated::explain_broker::{ExplainedSeries, WantedHistory};

use super::curves::{AGE_MS_MAX, COARSE_MS, Curves, Values};
use super::*;

/// On a full hour.
const START_MS: i64 = 500_000 * AGE_MS_MAX;

fn group(id: &str) -> Key {
    Key::Group(id.into(), None)
}

fn counted(measure: Measure, count: i64, owner: u64) -> Change {
    let mut change = Change { owner, ..Change::default() };
    change.count(measure, count);
    change
}

fn pass(store: &mut Store, until_ms: i64) {
    store.advance(START_MS + until_ms, |_| true);
}

/// Of all kinds, with room for `count_max` series.
fn ask(
    store: &Store,
    now_ms: i64,
    (age_ms_max, step_ms): (i64, i32),
    mut count_max: i32,
) -> ExplainedHistory {
    let wanted = WantedHistory { kinds: 31, age_ms_max, step_ms, ..Default::default() };
    let name = |key: &Key| {
        let group_id = if let Key::Group(id, _) = key { id.clone() } else { Default::default() };
        Some(ExplainedSeries { group_id, ..Default::default() })
    };
    let mut fits = |_: &ExplainedSeries| {
        count_max -= 1;
        count_max >= 0
    };
    store.answer(
        Question { wanted: &wanted, present: BTreeMap::new(), name: &name, fits: &mut fits },
        START_MS + now_ms,
    )
}

fn values(history: &ExplainedHistory, measure: Measure) -> &[i64] {
    &history.series[0].curves.iter().find(|curve| curve.measure == measure as i8).unwrap().values
}

fn names(history: &ExplainedHistory) -> Vec<&str> {
    history.series.iter().map(|series| series.group_id.as_str()).collect()
}

#[test]
fn any_values_come_back_and_those_of_one_interval_add_up() {
    let (mut curves, mut first) = (Curves::default(), Values::default());
    (first[0], first[3], first[16]) = (i64::MAX, -1, i64::MIN);
    curves.add(START_MS, first);
    curves.add(START_MS + 15_000, [64; 17]);
    curves.add(START_MS + 15_000, [1; 17]);
    assert_eq!(Vec::from_iter(curves.iter()), [(START_MS, first), (START_MS + 15_000, [65; 17])]);
}

#[test]
fn the_last_minutes_are_fine_the_hour_is_coarse_and_no_count_is_lost() {
    let mut store = Store::new(1 << 20, START_MS);
    let now_ms = 2 * AGE_MS_MAX + 12_000;
    for ms in (FINE_MS..now_ms).step_by(FINE_MS as usize) {
        store.add(group("g"), counted(Measure::Commits, 1, 0));
        pass(&mut store, ms);
    }
    let finest = ask(&store, now_ms, (AGE_MS_MAX, 0), 1);
    assert_eq!(values(&finest, Measure::Commits), [&[12; 55][..], &[1; 62], &[0]].concat());
    assert_eq!((finest.since_ms, finest.times_ms[118]), (START_MS + AGE_MS_MAX, START_MS + now_ms));
    assert_eq!(values(&ask(&store, now_ms, (40_000, 12_000), 1), Measure::Commits), [3, 3, 2]);
    assert_eq!(values(&ask(&store, now_ms, (600_000, 300_000), 1), Measure::Commits), [60, 60, 2]);
    for extreme in [(i64::MAX, i32::MAX), (i64::MIN, i32::MIN)] {
        assert_eq!(values(&ask(&store, now_ms, extreme, 1), Measure::Commits).iter().sum::<i64>(), 722);
    }
}

#[test]
fn a_level_holds_before_its_first_change_and_through_idle_intervals_until_an_idle_hour_ends_it() {
    let (mut store, key) =
        (Store::new(1 << 20, START_MS + 1000), Key::Group("g".into(), Some((Uuid::ZERO, 0))));
    for (ms, from, to) in [(10_000, 5, 9), (20_000, 9, 2)] {
        pass(&mut store, ms);
        let mut change = Change::default();
        change.move_level(from, to);
        store.add(key.clone(), change);
    }
    let history = ask(&store, 31_000, (AGE_MS_MAX, 0), 1);
    assert_eq!(
        (history.since_ms, values(&history, Measure::Committed)),
        (START_MS + 1000, &[5, 5, 9, 9, 2, 2, 2][..])
    );
    assert_eq!(ask(&store, 31_000, (5000, 0), 1).series, [], "it was idle in that time");
    pass(&mut store, AGE_MS_MAX + COARSE_MS);
    assert_eq!((store.series.len(), store.used_bytes), (0, 0));
}

#[test]
fn beyond_the_budget_the_least_active_of_whoever_has_most_go_and_the_answer_says_so() {
    let mut store = Store::new(32 << 10, START_MS);
    store.add(group("quiet"), counted(Measure::Commits, 1, 1));
    store.add(group("own"), counted(Measure::Commits, 100, 2));
    pass(&mut store, FINE_MS);
    assert!(!ask(&store, 6000, (AGE_MS_MAX, 0), 2).incomplete);
    let cut = ask(&store, 6000, (AGE_MS_MAX, 0), 1);
    assert_eq!((names(&cut), cut.incomplete), (vec!["own"], true));
    (0..1000).for_each(|number| store.add(group(&number.to_string()), counted(Measure::Commits, 2, 2)));
    pass(&mut store, 2 * FINE_MS);
    assert!(store.used_bytes <= 32 << 10);
    store.add(group("late"), counted(Measure::Commits, 1000, 3));
    let history = ask(&store, 11_000, (AGE_MS_MAX, 0), 1000);
    assert!(history.incomplete && names(&history).contains(&"own") && names(&history).contains(&"quiet"));
    assert_eq!(history.series[0].since_ms, START_MS + 10_000, "it may be one that was forgotten");
}

#[test]
fn an_hour_of_ten_thousand_busy_partitions_fits_into_32_mib() {
    let (mut store, mut most_bytes) = (Store::new(1 << 20, START_MS), 0);
    // 500 records and 500 KB a second, in and out: 5 GB/s for all of them.
    let traffic = Traffic::read(2500, 2_500_000);
    let written = [(Measure::RecordsIn, 2500), (Measure::BytesIn, 2_500_000), (Measure::BatchesIn, 250)];
    let traffic =
        written.into_iter().fold(traffic, |all, (measure, count)| all.plus(Traffic::of(measure, count)));
    for step in 1..=2 * AGE_MS_MAX / FINE_MS {
        let levels = Some([[0, 0], [step / 60 * 150_000, step * 2500]]);
        store.add(Key::Partition(Uuid::ZERO, 0), Change { levels, ..traffic.change() });
        pass(&mut store, step * FINE_MS);
        most_bytes = most_bytes.max(store.used_bytes);
    }
    assert!(10_000 * most_bytes <= 32 << 20, "{most_bytes} bytes for each");
}

#[test]
fn time_goes_on_whichever_way_the_wall_clock_jumps() {
    let (mut clock, mut before_ms) = (Clock::new(START_MS), START_MS);
    for wall_ms in [START_MS - 7 * AGE_MS_MAX - 1234, START_MS + 1000 * AGE_MS_MAX + 4321, 0] {
        let now_ms = clock.read(wall_ms);
        assert!((before_ms..before_ms + 2 * COARSE_MS).contains(&now_ms));
        assert_eq!((now_ms + clock.skew_ms, clock.skew_ms % COARSE_MS), (wall_ms, 0));
        before_ms = now_ms;
    }
}

#[test]
fn abandoned_groups_are_listed_last_and_evicted_first() {
    let mut store = Store::new(32 << 10, START_MS);
    for (id, members, commits, owner) in [("abandoned", 0, 1000, 1), ("live", 1, 1, 2)] {
        let mut change = counted(Measure::Commits, commits, owner);
        change.move_level(1, members);
        store.add(group(id), change);
    }
    pass(&mut store, 10 * COARSE_MS);
    assert_eq!(names(&ask(&store, 10 * COARSE_MS, (AGE_MS_MAX, 0), 2)), ["live", "abandoned"]);
    (0..1000).for_each(|number| store.add(group(&number.to_string()), counted(Measure::Commits, 2, 3)));
    pass(&mut store, 11 * COARSE_MS);
    assert_eq!(["live", "abandoned"].map(|id| store.series.contains_key(&group(id))), [true, false]);
    assert_eq!(store.evicted_count + store.series.len() as u64, 1002);
}

#[test]
fn idle_topics_make_room_in_full_totals() {
    let history = History::new(1 << 20, watch::channel(Arc::default()).1, &Budgets::default());
    let id = |number: usize| Uuid((number as u128).to_be_bytes());
    let mut store = Store::new(1 << 20, START_MS);
    store.add(Key::Topic(id(1)), counted(Measure::RecordsIn, 1, 0));
    for (count, kept) in [(2, 2), (METRICS_SERIES_MAX, 1)] {
        let mut totals = (1..=count).map(|number| (id(number), Traffic::default())).collect();
        history.sweep_partitions(&mut store, &mut totals);
        assert_eq!((totals.len(), totals.contains_key(&id(1))), (kept, true));
    }
}
