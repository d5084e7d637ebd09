//! Runs a few seeds as unit tests; `make sim` runs two thousand.

use ottla_sim::run;

#[test]
fn equal_seeds_make_equal_traces() {
    let (one, other, another) = (run(7, false), run(7, false), run(8, false));
    assert_eq!((one.trace, one.events, &one.seen), (other.trace, other.events, &other.seen));
    assert_ne!(one.trace, another.trace);
}

#[test]
fn nothing_is_lost_whatever_goes_wrong() {
    let mut seen = std::collections::BTreeMap::new();
    for seed in 0..12 {
        let report = run(seed, false);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
        assert_eq!(report.simulated_us, 60_000_000);
        for (what, count) in report.seen {
            *seen.entry(what).or_insert(0) += count;
        }
    }
    // The runs are only useful if these events occur in them.
    let needed = [
        "aborted batches dropped",
        "acknowledged",
        "assignments",
        "bucket outages",
        "commits",
        "committed batches read",
        "controllers",
        "copied batches",
        "crashes in moves",
        "cut off",
        "duplicates",
        "elections",
        "epochs exhausted",
        "files deleted from the bucket",
        "group loads",
        "isr changes",
        "journal files retired",
        "journal groups",
        "kills",
        "logs moved",
        "new owners",
        "power losses",
        "producer epochs",
        "reads from the bucket",
        "redeliveries",
        "share acknowledgements",
        "stable offsets",
        "stragglers",
        "transactions aborted with V1",
        "transactions aborted with V2",
        "transactions committed with V1",
        "transactions committed with V2",
        "transactions timed out",
        "truncations",
        "twice",
        "unshared buckets",
        "uploads that transactions cross",
        "zombies",
    ];
    for what in needed {
        assert!(seen.get(what).copied().unwrap_or(0) > 0, "{what} never happened: {seen:?}");
    }
}
