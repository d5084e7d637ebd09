//! Runs a few seeds as unit tests; `make sim` runs two thousand, and checks that all kinds of events occur in them.

use ottla_sim::{Report, missing_events, run};

fn passed(seed: u64) -> Report {
    let report = run(seed, false);
    assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
    assert!(report.simulated_us >= 60_000_000);
    assert_eq!(report.simulated_us > 60_000_000, report.seen.contains_key("lasting faults"));
    report
}

#[test]
fn equal_seeds_make_equal_traces() {
    let (one, other) = (passed(7), passed(7));
    assert_eq!((one.trace, one.events, &one.seen), (other.trace, other.events, &other.seen));
}

#[test]
fn nothing_is_lost_whatever_goes_wrong() {
    // Together with seed 7, these seeds have every workload. Seed 6 is relayed.
    let traces = std::collections::BTreeSet::from([0, 4, 6, 9, 18].map(|seed| passed(seed).trace));
    assert_eq!(traces.len(), 5, "other seeds make other traces");
}

#[test]
fn a_restored_leader_yields_although_the_tiered_log_start_has_moved() {
    passed(73_618_366);
}

#[test]
fn an_unclean_leader_in_a_copy_of_the_disks_continues_at_the_end_of_the_upload() {
    passed(66_995_784);
}

#[test]
fn only_many_seeds_must_have_all_kinds_of_events() {
    let seen = [("kills", 1)].into();
    assert!(missing_events(1, &seen).is_empty());
    let missing = missing_events(500, &seen);
    assert!(missing.contains(&"elections") && !missing.contains(&"kills"));
    assert!(!missing.contains(&"elections after damage"));
    assert!(missing_events(2000, &seen).contains(&"elections after damage"));
}
