//! How the benchmark compares two brokers on a machine whose speed changes.

#[path = "../../benches/figures/pairs.rs"]
mod pairs;

use pairs::{ROUNDS, are_equal, order, ratios};

/// Whether two brokers with these rates come out equal, if the machine has this speed in each turn.
fn come_out_equal(rates: [f64; 2], mut speeds: impl Iterator<Item = f64>) -> bool {
    let mut measured = [Vec::new(), Vec::new()];
    for side in (0..ROUNDS).flat_map(|round| order(round, vec![0, 1])) {
        measured[side].push(rates[side] * speeds.next().expect("a speed for each turn"));
    }
    are_equal(&ratios(&measured[0], &measured[1]))
}

#[test]
fn a_machine_that_slows_down_with_each_turn_favours_neither_broker() {
    assert!(come_out_equal([500.0, 500.0], (0..).map(|turn| 0.8_f64.powi(turn))));
}

#[test]
fn a_change_of_speed_between_the_turns_of_one_pair_is_ignored() {
    assert!(come_out_equal([500.0, 500.0], (0..).map(|turn| if turn < 3 { 1.0 } else { 0.3 })));
}

#[test]
fn a_difference_is_found_although_the_speed_changes_by_more() {
    for rates in [[600.0, 500.0], [500.0, 600.0]] {
        assert!(!come_out_equal(rates, (0..).map(|turn| if turn < 4 { 1.0 } else { 0.3 })));
    }
}
