//! Clocks are given by their errors: how far they are ahead of the true time.

use super::*;

const BOOTED_MS: i64 = 1_700_000_000_000;
const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;
const HEARTBEAT_MS: i64 = 2000;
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

#[derive(Clone)]
struct Node {
    guard: ClockGuard,
    /// The true time since `BOOTED_MS`.
    elapsed_ms: i64,
    rebooted_at_ms: i64,
    error_ms: i64,
    peer_count: usize,
}

impl Node {
    fn started(error_ms: i64, peer_count: usize) -> Self {
        let clocks = SystemClocks { wall_ms: BOOTED_MS + error_ms, boot_ms: 0 };
        let guard = ClockGuard::new(clocks, peer_count, SKEW_MS_MAX);
        Self { guard, elapsed_ms: 0, rebooted_at_ms: 0, error_ms, peer_count }
    }

    /// A node whose clock was confirmed, and has then jumped.
    fn jumped(error_ms: i64, peer_count: usize) -> Self {
        let mut node = Self::started(0, peer_count);
        node.compare(&vec![RIGHT; peer_count]);
        assert_eq!(node.state(), (0, ALL));
        node.set_clock(error_ms);
        node
    }

    fn set_clock(&mut self, error_ms: i64) {
        self.error_ms = error_ms;
        self.read();
    }

    fn reboot(&mut self, downtime_ms: i64, error_ms: i64) {
        let text = self.saved().map(SavedGuard::encode);
        self.elapsed_ms += downtime_ms;
        (self.rebooted_at_ms, self.error_ms) = (self.elapsed_ms, error_ms);
        self.guard = ClockGuard::new(self.clocks(), self.peer_count, SKEW_MS_MAX);
        if let Some(text) = text {
            self.guard.restore(self.clocks(), SavedGuard::decode(&text).unwrap());
        }
    }

    fn saved(&mut self) -> Option<SavedGuard> {
        self.guard.save(self.clocks())
    }

    fn clocks(&self) -> SystemClocks {
        let wall_ms = BOOTED_MS + self.elapsed_ms + self.error_ms;
        SystemClocks { wall_ms, boot_ms: self.elapsed_ms - self.rebooted_at_ms }
    }

    fn compare(&mut self, peers: &[Peer]) {
        self.elapsed_ms += HEARTBEAT_MS;
        let times = peers.iter().map(|peer| match peer {
            Peer::Ahead(error_ms) => BOOTED_MS + self.elapsed_ms + error_ms,
            Peer::Confirmed => BOOTED_MS + self.elapsed_ms,
            Peer::Unknown => PEER_UNKNOWN,
            Peer::Offline => PEER_OFFLINE,
        });
        let times: Vec<_> = times.collect();
        let confirmed = peers.iter().position(|peer| matches!(peer, Peer::Confirmed));
        let confirmed_ms = confirmed.map_or(0, |index| times[index]);
        self.guard.compare(self.clocks(), PeerTimes { system_ms: &times, confirmed_ms });
    }

    fn compare_for(&mut self, duration_ms: i64, peers: &[Peer]) {
        (0..duration_ms / HEARTBEAT_MS).for_each(|_| self.compare(peers));
    }

    fn read(&mut self) -> GuardedTime {
        self.guard.read(self.clocks())
    }

    /// The error of the broker's time, and what may expire.
    fn state(&mut self) -> (i64, (bool, bool)) {
        let time = self.read();
        assert_eq!(time.now_ms, self.clocks().now_ms(time.held_offset_ms, SKEW_MS_MAX));
        (time.now_ms - BOOTED_MS - self.elapsed_ms, (time.may_expire_state(), time.may_expire_records()))
    }

    /// Whether a record with this timestamp and a retention time of a week is deleted.
    fn deletes(&mut self, timestamp_ms: i64) -> bool {
        let time = self.read();
        time.record_expiry_ms().is_some_and(|ms| ms - time.delay_ms(7 * DAY) - timestamp_ms > 7 * DAY)
    }

    /// Asserts that a record that was just written is kept for its retention time, and that no delay remains then.
    fn assert_keeps_for_a_week(&mut self, timestamp_ms: i64) {
        assert!(!self.deletes(timestamp_ms));
        self.elapsed_ms += 7 * DAY - HOUR;
        assert!(!self.deletes(timestamp_ms));
        self.elapsed_ms += 2 * HOUR;
        assert!(self.deletes(timestamp_ms));
        assert_eq!(self.read().delay_ms(7 * DAY), 0);
    }
}

#[test]
fn a_jump_on_a_minority_of_brokers_changes_no_timestamp_and_expires_nothing() {
    for (error_ms, text) in [(YEAR, "365 days ahead of"), (-DAY, "24 hours behind")] {
        for peers in [&[RIGHT; 2][..], &[Peer::Ahead(error_ms), RIGHT, RIGHT, RIGHT]] {
            let mut node = Node::jumped(error_ms, peers.len());
            assert_eq!(node.state(), (0, NOTHING));
            node.compare(peers);
            node.compare_for(2 * IMPASSE_MS_MAX, &[RIGHT, Peer::Offline]);
            assert_eq!(node.state(), (0, NOTHING));
            let problem = node.read().problem.unwrap();
            assert!(problem.is_certain() && problem.to_string().contains(text), "{problem}");
            node.set_clock(0);
            assert_eq!((node.state(), node.read().problem, node.saved()), ((0, ALL), None, None));
        }
    }
}

#[test]
fn the_wrong_clock_of_a_peer_has_no_effect() {
    let mut node = Node::jumped(0, 2);
    for (error_ms, other) in [(YEAR, RIGHT), (YEAR, Peer::Unknown), (-YEAR, Peer::Offline)] {
        node.compare(&[Peer::Ahead(error_ms), other]);
        assert_eq!((node.state(), node.read().problem, node.saved()), ((0, ALL), None, None));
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
fn a_broker_that_starts_behind_a_majority_only_delays_the_expiry_of_producers() {
    let mut node = Node::started(-YEAR, 2);
    assert!(!node.read().is_known && !node.read().knows_ages(DAY));
    node.compare(&[RIGHT, RIGHT]);
    assert_eq!((node.state(), node.read().knows_ages(DAY)), ((0, NOTHING), true));
    node.set_clock(0);
    assert_eq!((node.state(), node.saved()), ((0, ALL), None));
    assert!(!node.read().may_expire_producers(DAY));
    node.elapsed_ms += DAY;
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
fn a_corrected_clock_is_used_at_once_by_a_single_broker_and_delays_nothing() {
    let mut node = Node::started(2 * HOUR, 0);
    node.set_clock(0);
    assert_eq!((node.state(), node.read().delay_ms(DAY)), ((0, ALL), 0));
    assert_eq!(node.read().problem, Some(ClockProblem::Behind { ahead_ms: -2 * HOUR, left_ms: GRACE_MS }));
    node.elapsed_ms += GRACE_MS;
    assert_eq!((node.state(), node.read().problem, node.read().delay_ms(DAY)), ((0, ALL), None, 0));
    node.elapsed_ms += DAY + 1;
    node.guard.forget_backdating(node.clocks(), DAY);
    assert_eq!(node.saved(), None);
}

#[test]
fn without_a_majority_a_corrected_clock_is_used_after_the_hold() {
    let was = Peer::Ahead(2 * HOUR);
    for (before, after) in
        [(&[was][..], &[was][..]), (&[was], &[Peer::Offline]), (&[was; 2], &[Peer::Unknown; 2])]
    {
        let mut node = Node::started(2 * HOUR, before.len());
        node.compare(before);
        node.set_clock(0);
        assert_eq!(node.state(), (2 * HOUR, NOTHING));
        node.compare_for(HOLD_MS, after);
        assert_eq!(node.state().0, 0);
        node.compare(&vec![RIGHT; before.len()]);
        assert_eq!((node.state(), node.read().problem, node.saved()), ((0, ALL), None, None));
    }
}

#[test]
fn a_backward_jump_changes_no_timestamp_while_the_controller_is_unreachable() {
    for (error_ms, used_ms) in [(-DAY, 0), (DAY, DAY)] {
        let mut node = Node::jumped(error_ms, 2);
        node.elapsed_ms += HOUR;
        assert_eq!(node.state(), (used_ms, NOTHING));
    }
}

#[test]
fn what_a_single_broker_writes_after_a_backward_jump_ages_from_the_later_time() {
    let corrections: [fn(&mut Node); 5] = [
        |node| node.set_clock(0),
        |node| node.reboot(60_000, 0),
        |node| {
            node.reboot(60_000, node.error_ms);
            node.set_clock(0);
        },
        |node| {
            node.set_clock(0);
            node.reboot(60_000, 0);
        },
        // The clock stays behind.
        |_| {},
    ];
    for (error_ms, correct) in [-YEAR, -2 * HOUR].into_iter().flat_map(|ms| corrections.map(|it| (ms, it))) {
        let mut node = Node::jumped(error_ms, 0);
        node.elapsed_ms += HOUR;
        assert_eq!(node.state(), (error_ms, ALL));
        let timestamp_ms = node.read().now_ms;
        correct(&mut node);
        assert_eq!(node.read().problem.is_some(), node.error_ms != 0);
        assert_eq!(node.read().knows_ages(DAY), node.error_ms != 0);
        node.assert_keeps_for_a_week(timestamp_ms);
    }
}

#[test]
fn both_of_two_brokers_keep_what_the_one_that_is_behind_writes() {
    let started = [(Node::started(-YEAR, 1), RIGHT), (Node::started(0, 1), Peer::Ahead(-YEAR))];
    let jumped = [(Node::jumped(-YEAR, 1), Peer::Confirmed), (Node::jumped(0, 1), Peer::Ahead(-YEAR))];
    for (mut node, peer) in started.into_iter().chain(jumped) {
        node.compare_for(2 * GRACE_MS, &[peer]);
        assert_eq!(node.state().0, node.error_ms);
        let timestamp_ms = BOOTED_MS + node.elapsed_ms - YEAR;
        assert!(!node.deletes(timestamp_ms));
        node.set_clock(0);
        node.compare(&[RIGHT]);
        assert_eq!((node.state(), node.read().problem), ((0, ALL), None));
        node.assert_keeps_for_a_week(timestamp_ms);
    }
}

#[test]
fn a_single_broker_keeps_its_records_for_a_bounded_time() {
    let mut node = Node::jumped(YEAR, 0);
    assert_eq!(node.state(), (YEAR, ONLY_STATE));
    node.set_clock(0);
    assert_eq!((node.state(), node.saved()), ((0, ALL), None));
    node.set_clock(DAY);
    assert_eq!(node.read().problem, Some(ClockProblem::InGrace { ahead_ms: DAY, left_ms: GRACE_MS }));
    (node.elapsed_ms, node.error_ms) = (node.elapsed_ms + GRACE_MS - 1, YEAR);
    assert_eq!(node.state(), (YEAR, ONLY_STATE));
    node.elapsed_ms += 1;
    assert_eq!((node.state(), node.read().problem, node.saved()), ((YEAR, ALL), None, None));
}

#[test]
fn a_forward_jump_after_a_correction_gets_a_whole_grace_period() {
    let mut node = Node::started(YEAR, 0);
    node.set_clock(0);
    node.elapsed_ms += HOUR;
    node.set_clock(30 * DAY);
    assert_eq!(node.read().problem, Some(ClockProblem::InGrace { ahead_ms: 30 * DAY, left_ms: GRACE_MS }));
}

#[test]
fn restarts_neither_end_nor_extend_the_grace_period() {
    let mut node = Node::jumped(YEAR, 0);
    for hours in 1..6 {
        node.reboot(HOUR, YEAR);
        let problem = ClockProblem::InGrace { ahead_ms: YEAR, left_ms: GRACE_MS - hours * HOUR };
        assert_eq!((node.state(), node.read().problem), ((YEAR, ONLY_STATE), Some(problem)));
    }
    for (downtime_ms, error_ms) in [(HOUR, YEAR), (60_000, 0)] {
        let mut node = node.clone();
        node.reboot(downtime_ms, error_ms);
        assert_eq!((node.state(), node.read().problem, node.saved()), ((error_ms, ALL), None, None));
    }
}

#[test]
fn a_broker_whose_peers_are_down_remembers_a_jump_across_a_restart() {
    let mut node = Node::jumped(YEAR, 2);
    node.reboot(60_000, YEAR);
    node.compare_for(2 * IMPASSE_MS_MAX, &[Peer::Offline; 2]);
    assert_eq!(node.state(), (YEAR, ONLY_STATE));
}

#[test]
fn a_saved_grace_period_does_not_override_a_majority() {
    let saved = Node::jumped(YEAR, 0).saved().unwrap();
    for (peer_ms, expected) in [(YEAR, ALL), (DAY, NOTHING)] {
        let mut node = Node::started(YEAR, 2);
        node.compare(&[Peer::Ahead(peer_ms); 2]);
        node.guard.restore(node.clocks(), saved);
        assert_eq!(node.state(), (peer_ms, expected));
    }
}

#[test]
fn a_saved_guard_is_renewed_after_a_minute_or_a_jump_and_rejected_if_malformed() {
    let mut node = Node::jumped(YEAR, 0);
    let stored = node.saved().unwrap();
    for (passed_ms, jump_ms, expected) in [(59_000, 0, false), (60_000, 0, true), (0, -DAY, true)] {
        let mut node =
            Node { elapsed_ms: node.elapsed_ms + passed_ms, error_ms: YEAR + jump_ms, ..node.clone() };
        assert_eq!(node.saved().unwrap().supersedes(stored), expected);
    }
    assert!(SavedGuard::decode("0\n1\n2\n3\n4\n5\n6\n").is_some());
    let huge = format!("0\n{}\n2\n3\n4\n5\n6\n", i64::MIN);
    for text in ["", "0\n1\n2\n3\n4\n5\n6", "1\n1\n2\n3\n4\n5\n6\n", "0\n1\n2\n99999999\n4\n5\n6\n", &huge] {
        assert_eq!(SavedGuard::decode(text), None, "{text:?}");
    }
}

#[test]
fn of_two_brokers_the_one_that_is_ahead_keeps_its_records_for_a_bounded_time() {
    for mut node in [Node::started(YEAR, 1), Node::jumped(YEAR, 1)] {
        node.compare_for(HOLD_MS, &[Peer::Unknown]);
        assert_eq!(node.state().1, NOTHING);
        node.compare(&[RIGHT]);
        assert_eq!((node.state(), node.read().confirmed_ms), ((YEAR, ONLY_STATE), 0));
        node.compare_for(GRACE_MS, &[RIGHT]);
        assert_eq!(node.state(), (YEAR, ALL));
        assert_eq!(node.read().problem, Some(ClockProblem::Disputed { ahead_ms: YEAR }));
    }
}

#[test]
fn isolation_does_not_use_up_the_wait_for_a_majority() {
    let mut node = Node::jumped(YEAR, 2);
    assert_eq!(node.read().problem, None);
    node.compare(&[Peer::Unknown; 2]);
    node.elapsed_ms += DAY;
    node.compare(&[Peer::Unknown; 2]);
    assert_eq!((node.state(), node.read().knows_ages(DAY)), ((YEAR, NOTHING), false));
    assert_eq!(node.read().problem, Some(ClockProblem::Unconfirmed { ahead_ms: YEAR }));
    node.compare_for(IMPASSE_MS_MAX, &[Peer::Unknown; 2]);
    assert_eq!(node.state(), (YEAR, ONLY_STATE));
}

#[test]
fn retention_continues_beside_releases_that_send_no_times() {
    for (wait_ms, peers) in [(0, &[][..]), (IMPASSE_MS_MAX, &[Peer::Unknown; 2])] {
        let mut node = Node::started(0, 2);
        node.compare_for(wait_ms + HEARTBEAT_MS, peers);
        assert_eq!((node.state(), node.read().problem), ((0, ALL), None));
    }
}

#[test]
fn the_time_of_an_earlier_majority_outvotes_a_clock_unless_there_are_only_two_brokers() {
    let (two, three) = (&[Peer::Confirmed][..], &[Peer::Confirmed, Peer::Offline][..]);
    for (peers, outvotes) in [(three, true), (two, false)] {
        for error_ms in [YEAR, -YEAR] {
            for mut node in [Node::started(error_ms, peers.len()), Node::jumped(error_ms, peers.len())] {
                node.compare_for(2 * GRACE_MS, peers);
                assert_eq!(node.state(), (if outvotes { 0 } else { error_ms }, NOTHING));
                let time = node.read();
                assert_eq!((time.skew_ms, time.confirmed_ms), (error_ms, BOOTED_MS + node.elapsed_ms));
                assert_eq!(matches!(time.problem, Some(ClockProblem::Outvoted { .. })), outvotes);
                assert_eq!(time.problem.map(ClockProblem::is_certain), Some(true));
            }
        }
    }
}

#[test]
fn one_of_two_brokers_reports_a_jump_after_the_first_comparison() {
    for ahead_ms in [30 * DAY, -DAY] {
        let mut node = Node::jumped(ahead_ms, 1);
        for peer in [Peer::Confirmed, Peer::Offline] {
            node.compare(&[peer]);
            assert_eq!(node.read().problem, Some(ClockProblem::Contradicted { ahead_ms }));
        }
        node.reboot(1000, ahead_ms);
        node.compare(&[Peer::Offline]);
        assert_eq!(node.read().problem, Some(ClockProblem::Unconfirmed { ahead_ms }));
        node.set_clock(0);
        node.compare(&[RIGHT]);
        assert_eq!((node.state(), node.read().problem), ((0, ALL), None));
    }
}

#[test]
fn a_broker_that_starts_without_its_peer_reports_the_pause_after_the_usual_wait() {
    let mut node = Node::started(30 * DAY, 1);
    node.compare_for(USUAL_WAIT_MS, &[Peer::Offline]);
    assert_eq!((node.state().1, node.read().problem), (NOTHING, None));
    node.compare(&[Peer::Offline]);
    assert_eq!(node.read().problem, Some(ClockProblem::Unconfirmed { ahead_ms: 0 }));
}

/// Also runs the guard's own assertions in all of these states.
#[test]
fn after_any_four_events_a_majority_for_the_clock_ends_all_doubt() {
    fn explore(node: &Node, depth: usize) {
        let events: [fn(&mut Node); 12] = [
            |node| node.set_clock(0),
            |node| node.set_clock(YEAR),
            |node| node.set_clock(-DAY),
            |node| node.set_clock(node.error_ms + SKEW_MS_MAX),
            |node| node.elapsed_ms += GRACE_MS,
            |node| node.reboot(HOUR, node.error_ms),
            |node| node.reboot(0, 0),
            |node| node.compare(&[]),
            |node| node.compare(&[Peer::Confirmed]),
            |node| node.compare(&[Peer::Ahead(-YEAR)]),
            |node| node.compare(&[RIGHT, RIGHT]),
            |node| node.compare(&[Peer::Confirmed, Peer::Offline]),
        ];
        for event in events {
            let mut node = node.clone();
            event(&mut node);
            let is_systems = node.state().0 == node.error_ms;
            assert!(is_systems || node.read().confirmed_ms > 0, "only a majority replaces the system clock");
            if depth > 1 {
                explore(&node, depth - 1);
            }
            node.set_clock(0);
            node.compare(&[RIGHT, RIGHT]);
            assert_eq!((node.state(), node.read().problem), ((0, ALL), None));
        }
    }
    for peer_count in [0, 2] {
        explore(&Node::started(0, peer_count), 4);
    }
}
