//! Clocks are given by their errors: how far they are ahead of the true time.

use super::*;

const BOOTED_MS: i64 = 1_700_000_000_000;
const DAY: i64 = 86_400_000;
const YEAR: i64 = 365 * DAY;
const RIGHT: Peer = Peer::Ahead(0);
/// Whether state and records may expire.
const ALL: (bool, bool) = (true, true);
const ONLY_STATE: (bool, bool) = (true, false);
const NOTHING: (bool, bool) = (false, false);

#[derive(Clone, Copy)]
enum Peer {
    Ahead(i64),
    /// Its clock is right, and a majority has confirmed that.
    Confirmed,
    Unknown,
    Offline,
}

struct Node {
    guard: ClockGuard,
    boot_ms: i64,
    error_ms: i64,
}

impl Node {
    fn started(error_ms: i64, peer_count: usize) -> Self {
        let clocks = SystemClocks { wall_ms: BOOTED_MS + error_ms, boot_ms: 0 };
        Self { guard: ClockGuard::new(clocks, peer_count, SKEW_MS_MAX), boot_ms: 0, error_ms }
    }

    /// A node whose clock was confirmed, and has then jumped.
    fn jumped(error_ms: i64, peer_count: usize) -> Self {
        let mut node = Self::started(0, peer_count);
        node.compare(&vec![RIGHT; peer_count]);
        assert_eq!(node.state(), (0, ALL));
        Self { error_ms, ..node }
    }

    fn clocks(&self) -> SystemClocks {
        SystemClocks { wall_ms: BOOTED_MS + self.boot_ms + self.error_ms, boot_ms: self.boot_ms }
    }

    fn compare(&mut self, peers: &[Peer]) {
        self.boot_ms += 2000;
        let times = peers.iter().map(|peer| match peer {
            Peer::Ahead(error_ms) => BOOTED_MS + self.boot_ms + error_ms,
            Peer::Confirmed => BOOTED_MS + self.boot_ms,
            Peer::Unknown => PEER_UNKNOWN,
            Peer::Offline => PEER_OFFLINE,
        });
        let times: Vec<_> = times.collect();
        let confirmed = peers.iter().position(|peer| matches!(peer, Peer::Confirmed));
        self.guard.compare(self.clocks(), &times, confirmed.map_or(0, |index| times[index]));
    }

    fn compare_for(&mut self, duration_ms: i64, peers: &[Peer]) {
        (0..duration_ms / 2000).for_each(|_| self.compare(peers));
    }

    fn read(&mut self) -> GuardedTime {
        self.guard.read(self.clocks())
    }

    /// The error of the guarded time, and what may expire.
    fn state(&mut self) -> (i64, (bool, bool)) {
        let time = self.read();
        (time.now_ms - BOOTED_MS - self.boot_ms, (time.may_expire_state(), time.may_expire_records()))
    }
}

#[test]
fn a_jump_on_one_of_three_brokers_changes_no_timestamp_and_expires_nothing() {
    for (error_ms, text) in [(YEAR, "365 days ahead of"), (-DAY, "24 hours behind")] {
        let mut node = Node::jumped(error_ms, 2);
        assert_eq!(node.state(), (0, NOTHING));
        node.compare(&[RIGHT, RIGHT]);
        node.compare_for(2 * UNDECIDED_MS_MAX, &[RIGHT, Peer::Offline]);
        assert_eq!(node.state(), (0, NOTHING));
        let problem = node.read().problem.unwrap();
        assert!(problem.is_certain() && problem.to_string().contains(text), "{problem}");
        node.error_ms = 0;
        assert_eq!(node.state(), (0, NOTHING));
        node.compare(&[RIGHT, RIGHT]);
        assert_eq!((node.state(), node.read().problem), ((0, ALL), None));
    }
}

#[test]
fn the_wrong_clock_of_a_peer_has_no_effect() {
    let mut node = Node::jumped(0, 2);
    for other in [RIGHT, Peer::Unknown] {
        node.compare(&[Peer::Ahead(YEAR), other]);
        assert_eq!((node.state(), node.read().problem), ((0, ALL), None));
    }
}

#[test]
fn a_clock_that_drifts_away_in_small_steps_is_outvoted() {
    let mut node = Node::jumped(SKEW_MS_MAX, 2);
    node.compare(&[RIGHT, RIGHT]);
    assert_eq!(node.state(), (SKEW_MS_MAX, ALL));
    node.error_ms += 1;
    node.compare(&[RIGHT, RIGHT]);
    assert_eq!(node.state(), (0, NOTHING));
}

#[test]
fn a_broker_that_starts_behind_makes_nothing_expire_early() {
    let mut node = Node::started(-YEAR, 2);
    node.compare(&[RIGHT, Peer::Offline]);
    assert_eq!((node.read().is_known, node.state()), (false, (0, NOTHING)));
    assert_eq!((node.read().confirmed_ms, node.read().skew_ms), (0, -YEAR));
    node.compare(&[RIGHT, RIGHT]);
    assert_eq!(node.state(), (0, NOTHING));
    node.error_ms = 0;
    node.compare(&[RIGHT, RIGHT]);
    assert!(!node.read().may_expire_producers(DAY));
    node.boot_ms += DAY;
    assert!(node.read().may_expire_producers(DAY));
}

#[test]
fn a_cluster_that_was_off_or_paused_for_two_weeks_expires_everything() {
    assert_eq!(Node::started(14 * DAY, 0).state(), (14 * DAY, ALL));
    for mut node in [Node::started(14 * DAY, 2), Node::jumped(14 * DAY, 2)] {
        assert_eq!(node.state().1, NOTHING);
        node.compare(&[Peer::Ahead(14 * DAY), Peer::Unknown]);
        assert_eq!(node.state(), (14 * DAY, ALL));
        assert!(node.read().may_expire_producers(DAY));
    }
}

#[test]
fn only_brokers_that_are_online_count_towards_the_majority() {
    for (absent, expected) in [(Peer::Unknown, NOTHING), (Peer::Offline, ALL)] {
        let mut node = Node::started(0, 3);
        node.compare(&[RIGHT, absent, absent]);
        assert_eq!(node.state().1, expected);
    }
}

#[test]
fn a_single_broker_keeps_its_records_for_a_bounded_time() {
    let mut node = Node::jumped(YEAR, 0);
    assert_eq!(node.state(), (YEAR, ONLY_STATE));
    node.error_ms = 0;
    assert_eq!(node.state(), (0, ALL));
    node.error_ms = DAY;
    assert_eq!(node.read().problem, Some(ClockProblem::InGrace { ahead_ms: DAY, left_ms: GRACE_MS }));
    (node.boot_ms, node.error_ms) = (node.boot_ms + GRACE_MS - 1, YEAR);
    assert_eq!(node.state(), (YEAR, ONLY_STATE));
    node.boot_ms += 1;
    assert_eq!((node.state(), node.read().problem), ((YEAR, ALL), None));
}

#[test]
fn of_two_brokers_the_one_that_is_ahead_keeps_its_records_for_a_bounded_time() {
    for mut node in [Node::started(YEAR, 1), Node::jumped(YEAR, 1)] {
        node.compare(&[Peer::Unknown]);
        assert_eq!(node.state().1, NOTHING);
        node.compare(&[RIGHT]);
        assert_eq!(node.state(), (YEAR, ONLY_STATE));
        node.compare_for(GRACE_MS, &[RIGHT]);
        assert_eq!(node.state(), (YEAR, ALL));
        assert_eq!(node.read().problem, Some(ClockProblem::Disputed { ahead_ms: YEAR }));
    }
}

#[test]
fn isolation_does_not_use_up_the_wait_for_a_majority() {
    let mut node = Node::jumped(YEAR, 2);
    assert_eq!(node.read().problem, None);
    node.boot_ms += DAY;
    node.compare(&[Peer::Unknown; 2]);
    assert_eq!(node.state(), (0, NOTHING));
    assert_eq!(node.read().problem, Some(ClockProblem::Unconfirmed { ahead_ms: YEAR }));
    node.compare_for(UNDECIDED_MS_MAX, &[Peer::Unknown; 2]);
    assert_eq!(node.state(), (YEAR, ONLY_STATE));
}

#[test]
fn retention_continues_beside_releases_that_send_no_times() {
    for (wait_ms, peers) in [(2000, &[][..]), (UNDECIDED_MS_MAX, &[Peer::Unknown; 2])] {
        let mut node = Node::started(0, 2);
        node.compare_for(wait_ms, peers);
        assert_eq!((node.state(), node.read().problem), ((0, ALL), None));
    }
}

#[test]
fn without_a_majority_a_broker_takes_the_confirmed_time_of_a_peer() {
    for error_ms in [YEAR, -YEAR] {
        for mut node in [Node::started(error_ms, 2), Node::jumped(error_ms, 2)] {
            for duration_ms in [2000, 2 * GRACE_MS] {
                node.compare_for(duration_ms, &[Peer::Confirmed, Peer::Offline]);
                assert_eq!((node.state(), node.read().skew_ms), ((0, NOTHING), error_ms));
                assert_eq!(node.read().confirmed_ms, BOOTED_MS + node.boot_ms);
            }
        }
    }
}

#[test]
fn a_time_that_a_broker_has_chosen_alone_is_not_confirmed() {
    let mut node = Node::jumped(YEAR, 1);
    node.compare(&[RIGHT]);
    assert_eq!((node.state().0, node.read().confirmed_ms), (YEAR, 0));
}

#[test]
fn a_backward_jump_of_a_single_broker_is_reported_and_its_correction_is_not() {
    for first_error_ms in [0, YEAR] {
        let mut node = Node::jumped(first_error_ms, 0);
        assert_eq!(node.state().0, first_error_ms);
        node.error_ms = -YEAR;
        assert_eq!(node.state(), (0, NOTHING));
        assert_eq!(node.read().problem, Some(ClockProblem::Behind { ahead_ms: -YEAR, left_ms: GRACE_MS }));
        node.error_ms = 0;
        assert_eq!((node.state(), node.read().problem), ((0, ALL), None));
    }
}

#[test]
fn without_a_majority_a_clock_that_is_behind_is_accepted_after_a_bounded_time() {
    for (mut node, peers) in [(Node::jumped(-YEAR, 0), &[][..]), (Node::started(-YEAR, 1), &[RIGHT])] {
        node.compare_for(GRACE_MS, peers);
        assert_eq!(node.state(), (0, NOTHING));
        node.compare(peers);
        assert_eq!(node.state(), (-YEAR, ALL));
    }
}
