//! The rule by which the benchmark states a ratio, takes more turns, or says "about equal".

#[path = "../../benches/figures/ranges.rs"]
mod ranges;

use ranges::{TURNS_MAX, are_undecided, overlap, range};

#[track_caller]
fn check(one: &[f64], other: &[f64], expected: &str) {
    for (one, other) in [(one, other), (other, one)] {
        let verdict = match (are_undecided(one, other), overlap(one, other)) {
            (true, _) => "more turns",
            (false, true) => "about equal",
            (false, false) => "ratio",
        };
        assert_eq!(verdict, expected);
    }
}

#[test]
fn separate_ranges_give_a_ratio() {
    check(&[3.0, 1.0, 2.0], &[4.0, 6.0, 5.0], "ratio");
}

#[test]
fn overlapping_ranges_take_more_turns_even_if_the_medians_are_far_apart() {
    check(&[2.48, 2.48, 5.69], &[8.48, 2.59, 12.3], "more turns");
    check(&[1.0, 2.0, 3.0], &[3.0, 4.0, 5.0], "more turns");
    check(&[1.0, 2.0, 9.0], &[4.0, 5.0, 6.0], "more turns");
}

#[test]
fn an_outlier_is_left_out_only_after_all_turns() {
    let (one, other) = ([9.0, 1.0, 2.0, 3.0, 2.0, 2.5, 2.0], [5.0; TURNS_MAX]);
    check(&one[..6], &other[..6], "more turns");
    check(&one[..3], &other, "more turns");
    check(&one, &other, "ratio");
    assert_eq!([range(&one[..6]), range(&one)], [[1.0, 9.0], [2.0, 3.0]]);
}

#[test]
fn ranges_that_overlap_after_all_turns_are_about_equal() {
    check(&[9.0, 1.0, 2.0, 3.0, 2.0, 2.5, 8.0], &[5.0; TURNS_MAX], "about equal");
}

#[test]
fn turns_end_early_if_the_ranges_can_no_longer_separate() {
    check(&[1.0, 3.0, 5.0, 7.0], &[2.0, 4.0, 6.0, 8.0], "about equal");
}

#[test]
fn a_quick_run_takes_no_further_turns() {
    check(&[1.0], &[1.0], "about equal");
}
