//! Registration, heartbeats, sessions, controlled shutdown, directories.

use ottla_cluster::image::{FULL_DIRECTORY, LOST_DIRECTORY};

use super::*;

#[test]
fn a_broker_serves_when_it_has_read_its_own_registration() {
    let mut c = Cluster::new(0, &[]);
    c.admit(1, 1);
    let behind = BrokerHeartbeatRequest { current_metadata_offset: 0, ..c.heartbeat(1) };
    c.beat_as(&behind);
    let fenced = BrokerHeartbeatRequest { want_fence: true, ..c.heartbeat(1) };
    c.beat_as(&fenced);
    c.beat(1);
    c.beat_as(&fenced);
    c.beat(1);
    c.beat_as(&BrokerHeartbeatRequest { broker_epoch: 0, ..c.heartbeat(1) });
    c.beat(2);
    c.check(
        "admit 1 NONE
        beat 1 fenced behind NONE
        beat 1 fenced NONE
        beat 1 NONE
        beat 1 fenced NONE
        beat 1 NONE
        beat 1 fenced behind STALE_BROKER_EPOCH
        beat 2 fenced behind BROKER_ID_NOT_REGISTERED",
    );
}

#[test]
fn a_second_process_with_the_same_id_is_refused_while_the_first_lives() {
    let mut c = Cluster::with_topic(1, &[1]);
    let epoch = c.epoch(1);
    c.admit(1, 2);
    c.admit(1, 1);
    assert_eq!(c.epoch(1), epoch, "the same process keeps its epoch");
    c.show();
    c.pass(4000, &[]);
    c.admit(1, 2);
    assert!(c.epoch(1) > epoch);
    c.beat(1);
    c.show();
    c.check(
        "admit 1 DUPLICATE_BROKER_REGISTRATION
        admit 1 NONE
        a-0 led by 1 in 0/0 of 1 isr 1
        broker 1 is fenced: its session expired
        admit 1 NONE
        beat 1 NONE
        a-0 led by 1 in 2/2 of 1 isr 1",
    );
}

#[test]
fn a_process_that_listens_elsewhere_stays_the_broker_that_it_was() {
    let mut s = Script::new(&[]);
    let mut request = registration(1, -1);
    let epoch = s.register_as(&request);
    s.create(vec![topic("a", 1, 1)], false);
    let index = s.image().index();
    assert_eq!(s.register_as(&request), epoch);
    assert_eq!(s.image().index(), index, "there is nothing new to write");
    request.listeners[0].port = 9094;
    assert_eq!(s.register_as(&request), epoch);
    let broker = s.image().broker(BrokerId(1)).unwrap();
    assert_eq!((broker.epoch, broker.endpoints[0].port, broker.fenced), (epoch, 9094, false));
    s.show();
    s.check(
        "broker 1 NONE
        a NONE
        broker 1 NONE
        broker 1 NONE
        a [0: 1 of 1 isr 1 epoch 0]",
    );
}

#[test]
fn a_broker_that_did_not_stop_in_order_begins_new_leader_epochs() {
    let mut s = Script::with_brokers(1, &[]);
    s.create(vec![topic("a", 1, 1)], false);
    let first = s.image().broker(BrokerId(1)).unwrap().epoch;
    let second = s.register(1, first);
    s.show();
    assert!(second > first);
    s.register(1, -1);
    s.show();
    s.check(
        "a NONE
        broker 1 NONE
        a [0: 1 of 1 isr 1 epoch 0]
        broker 1 NONE
        a [0: 1 of 1 isr 1 epoch 1]",
    );
}

#[test]
fn a_process_that_was_reset_and_started_again_is_taken_before_its_session_ends() {
    let mut c = Cluster::with_topic(2, &[1, 2]);
    c.kill(1);
    c.admit(1, 2);
    c.show();
    c.check(
        "broker 1 is fenced: its session expired
        admit 1 NONE
        a-0 led by 2 in 1/1 of 1,2 isr 2",
    );
}

#[test]
fn silence_fences_after_the_session_and_not_before() {
    let mut c = Cluster::with_topic(3, &[1, 2, 3]);
    assert_eq!(c.soft_state.next_deadline_ms(), 0, "new brokers trigger a check for missing replicas");
    c.pass(0, &[]);
    assert_eq!(c.soft_state.next_deadline_ms(), 4000);
    c.pass(3999, &[2, 3]);
    c.show();
    assert_eq!(c.soft_state.next_deadline_ms(), 4000);
    c.pass(1, &[]);
    c.show();
    c.check(
        "a-0 led by 1 in 0/0 of 1,2,3 isr 1,2,3
        broker 1 is fenced: its session expired
        a-0 led by 2 in 1/1 of 1,2,3 isr 2,3",
    );
    c.beat(1);
    c.isr("a", &[2, 3, 1]);
    c.show();
    c.check("beat 1 NONE\nisr NONE\na-0 led by 2 in 1/2 of 1,2,3 isr 2,3,1");
}

#[test]
fn replicas_that_cannot_serve_are_known() {
    let mut c = Cluster::with_topic(4, &[1, 2, 3, 4]);
    let offline = |c: &Cluster| {
        let partition = c.script.image().topic_by_name("a").unwrap().partitions[0].clone();
        c.script.image().offline_replicas(&partition).map(|id| id.0).collect::<Vec<_>>()
    };
    assert_eq!(offline(&c), []);
    c.kill(2);
    assert_eq!(offline(&c), [2], "it is fenced");
    c.unregister(3);
    assert_eq!(offline(&c), [2, 3], "it is unregistered");
    let failed = BrokerHeartbeatRequest { offline_log_dirs: vec![Uuid([4; 16])], ..c.heartbeat(4) };
    c.beat_as(&failed);
    assert_eq!(offline(&c), [2, 3, 4], "its directory has failed");
}

#[test]
fn a_session_is_as_long_as_it_is_set() {
    let mut c = Cluster::new(2, &[("broker.session.timeout.ms", "700")]);
    c.pass(699, &[2]);
    c.check("");
    c.pass(1, &[2]);
    c.check("broker 1 is fenced: its session expired");
}

#[test]
fn a_reset_connection_fences_unless_another_is_there_or_comes() {
    let mut c = Cluster::with_topic(2, &[1, 2]);
    let (one, epoch) = (BrokerId(1), c.epoch(1));
    c.pass(1, &[1, 2]);
    // A new connection that was opened before the old one has ended counts.
    c.soft_state.handle_connected(one, epoch, 1);
    c.soft_state.handle_connected(one, epoch, 2);
    c.soft_state.handle_disconnected(one, 1, c.now_ms);
    c.pass(RECONNECT_MS, &[2]);
    // A new connection that is opened in time counts, too.
    c.soft_state.handle_disconnected(one, 2, c.now_ms);
    c.pass(RECONNECT_MS - 1, &[2]);
    c.soft_state.handle_connected(one, epoch, 3);
    c.pass(RECONNECT_MS, &[1, 2]);
    c.check("");
    // Without a new connection the broker is fenced, even if a heartbeat was still on its way. The end of an unknown connection does not
    // count.
    c.soft_state.handle_disconnected(one, 3, c.now_ms);
    c.soft_state.handle_disconnected(BrokerId(2), 9, c.now_ms);
    c.pass(RECONNECT_MS, &[1, 2]);
    c.check("broker 1 is fenced: its session expired");
}

#[test]
fn a_controller_that_stood_still_fences_nobody_for_it() {
    let mut c = Cluster::with_topic(2, &[1, 2]);
    c.pass(1, &[1, 2]);
    c.now_ms += 20_000;
    c.tick(&[]);
    c.check("");
    c.pass(999, &[1]);
    c.check("");
    c.pass(1, &[1]);
    c.check("broker 2 is fenced: its session expired");
}

#[test]
fn a_new_controller_gives_every_broker_a_whole_session() {
    let mut c = Cluster::with_topic(2, &[1, 2]);
    c.now_ms = 1_000_000;
    c.soft_state = SoftState::new(c.script.image(), &c.script.settings, c.now_ms);
    c.admit(1, 2);
    c.pass(3_999, &[2]);
    c.check("admit 1 DUPLICATE_BROKER_REGISTRATION");
    c.pass(1, &[]);
    c.check("broker 1 is fenced: its session expired");
}

#[test]
fn after_a_crash_of_all_brokers_one_that_has_restarted_stays_in_sync() {
    let mut c = Cluster::with_topic(3, &[1, 2, 3]);
    c.soft_state = SoftState::new(c.script.image(), &c.script.settings, c.now_ms);
    c.pass(3_999, &[]);
    c.now_ms += 1;
    c.admit(1, 2);
    c.pass(1, &[]);
    c.admit(1, 2);
    c.beat(1);
    c.show();
    c.check(
        "admit 1 DUPLICATE_BROKER_REGISTRATION
        broker 2 is fenced: its session expired
        broker 3 is fenced: its session expired
        broker 1 is fenced: its session expired
        admit 1 NONE
        beat 1 NONE
        a-0 led by 1 in 2/4 of 1,2,3 isr 1",
    );
}

#[test]
fn who_went_with_the_controller_before_has_no_session_with_the_next() {
    let mut c = Cluster::with_topic(3, &[1, 2, 3]);
    c.now_ms = 1_000_000;
    c.soft_state = SoftState::new(c.script.image(), &c.script.settings, c.now_ms);
    c.soft_state.handle_connected(BrokerId(2), c.epoch(2), 1);
    c.pass(600, &[2]);
    // The node of broker 2 is silent, too, but the broker is not.
    c.soft_state.handle_gone(BrokerId(1), c.now_ms);
    c.soft_state.handle_gone(BrokerId(2), c.now_ms);
    c.pass(0, &[]);
    c.show();
    c.check("broker 1 is fenced: its session expired\na-0 led by 2 in 1/1 of 1,2,3 isr 2,3");
}

#[test]
fn a_broker_that_stops_hands_its_leadership_over_first() {
    let mut c = Cluster::with_topic(3, &[1, 2]);
    let stop = |c: &Cluster| BrokerHeartbeatRequest { want_shut_down: true, ..c.heartbeat(1) };
    c.beat_as(&stop(&c));
    c.show();
    // Brokers 2 and 3 have not read yet that broker 2 leads.
    c.beat_as(&stop(&c));
    c.beat(2);
    c.beat_as(&stop(&c));
    c.isr("a", &[2, 1]);
    c.beat(3);
    c.beat_as(&stop(&c));
    c.beat_as(&stop(&c));
    c.show();
    c.check(
        "beat 1 NONE
        a-0 led by 2 in 1/2 of 1,2 isr 2
        beat 1 NONE
        beat 2 NONE
        beat 1 NONE
        isr INELIGIBLE_REPLICA
        beat 3 NONE
        beat 1 fenced may stop NONE
        beat 1 fenced may stop NONE
        a-0 led by 2 in 1/2 of 1,2 isr 2",
    );
    // The broker leads nothing and is in no ISR: it may stop immediately.
    let mut c = Cluster::with_topic(3, &[1, 2]);
    c.beat_as(&BrokerHeartbeatRequest { want_shut_down: true, ..c.heartbeat(3) });
    c.check("beat 3 fenced may stop NONE");
}

#[test]
fn the_last_of_an_isr_stays_in_it_and_leads_again() {
    let mut c = Cluster::with_topic(2, &[1, 2]);
    c.kill(2);
    c.kill(1);
    c.show();
    c.beat(2);
    c.show();
    c.beat(1);
    c.show();
    c.check(
        "broker 2 is fenced: its session expired
        broker 1 is fenced: its session expired
        a-0 led by -1 in 1/2 of 1,2 isr 1
        beat 2 NONE
        a-0 led by -1 in 1/2 of 1,2 isr 1
        beat 1 NONE
        a-0 led by 1 in 2/3 of 1,2 isr 1",
    );
}

#[test]
fn an_unregistered_broker_is_in_no_isr() {
    let mut c = Cluster::with_topic(2, &[2, 1]);
    c.unregister(1);
    c.unregister(1);
    c.beat(1);
    c.show();
    c.check(
        "unregister 1 NONE
        unregister 1 BROKER_ID_NOT_REGISTERED: Broker ID 1 is not currently registered
        beat 1 fenced behind BROKER_ID_NOT_REGISTERED
        a-0 led by 2 in 0/1 of 2,1 isr 2",
    );
}

/// A registration of broker `id` with these directories.
fn with_directories(id: i32, incarnation: u8, dirs: &[u8]) -> BrokerRegistrationRequest {
    BrokerRegistrationRequest {
        incarnation_id: Uuid([incarnation; 16]),
        log_dirs: dirs.iter().map(|dir| Uuid([*dir; 16])).collect(),
        ..registration(id, -1)
    }
}

/// Topics `a` and `b` on brokers 1 and 2, `c` on broker 1 only, which has the directories 11 and 12.
fn two_directories() -> Cluster {
    let mut c = Cluster::new(2, &[]);
    c.pass(4000, &[2]);
    c.admit_as(&with_directories(1, 2, &[11, 12]));
    c.beat(1);
    for name in ["a", "b", "c"] {
        let replicas: &[i32] = if name == "c" { &[1] } else { &[1, 2] };
        c.script.create(vec![assigned(name, &[(0, replicas)])], false);
    }
    c.script.text.clear();
    c
}

#[test]
fn partitions_of_a_failed_directory_go_elsewhere() {
    let mut c = two_directories();
    let topics: Vec<_> = c.script.image().topics().map(|topic| topic.id).collect();
    let epoch = c.epoch(1);
    let assignment = |topic: usize, dir: u8| DirectoryAssignment {
        topic: topics[topic],
        partition: 0,
        directory: Uuid([dir; 16]),
    };
    let all = [assignment(0, 11), assignment(1, 12), assignment(2, 11)];
    let results = c.script.decide(|controller, _| controller.assign_directories(BrokerId(1), epoch, &all));
    use ErrorCode::{None, NotLeaderOrFollower, ReplicaNotAvailable};
    assert_eq!(results, [None; 3]);
    let failed = BrokerHeartbeatRequest { offline_log_dirs: vec![Uuid([11; 16])], ..c.heartbeat(1) };
    c.beat_as(&failed);
    c.beat_as(&failed);
    c.show();
    c.check(
        "beat 1 NONE
        beat 1 NONE
        a-0 led by 2 in 1/2 of 1,2 isr 2
        b-0 led by 1 in 0/1 of 1,2 isr 1,2
        c-0 led by -1 in 1/2 of 1 isr 1",
    );
    // The replica of `a` may start empty in the other directory; that of `c` is the only one with its records.
    let again = [assignment(0, 12), assignment(2, 12)];
    let results = c.script.decide(|controller, _| controller.assign_directories(BrokerId(1), epoch, &again));
    assert_eq!(results, [None, ReplicaNotAvailable]);
    let other = c.epoch(2);
    let foreign = [assignment(2, 2)];
    let results =
        c.script.decide(|controller, _| controller.assign_directories(BrokerId(2), other, &foreign));
    assert_eq!(results, [NotLeaderOrFollower]);
    // Without any directory the broker cannot serve, but its registration still lists the directories of its replicas.
    let dirs = vec![Uuid([11; 16]), Uuid([12; 16])];
    c.beat_as(&BrokerHeartbeatRequest { offline_log_dirs: dirs, ..c.heartbeat(1) });
    c.show();
    c.check(
        "beat 1 fenced NONE
        a-0 led by 2 in 1/3 of 1,2 isr 2
        b-0 led by 2 in 1/2 of 1,2 isr 2
        c-0 led by -1 in 1/2 of 1 isr 1",
    );
    // At the next start the directory is back.
    c.kill(1);
    c.admit_as(&with_directories(1, 3, &[11, 12]));
    c.beat(1);
    c.script.text.clear();
    c.show();
    c.check(
        "a-0 led by 2 in 1/3 of 1,2 isr 2
        b-0 led by 2 in 1/2 of 1,2 isr 2
        c-0 led by 1 in 2/3 of 1 isr 1",
    );
}

#[test]
fn a_directory_takes_along_what_is_told_to_lie_there_when_it_has_failed_already() {
    let mut c = two_directories();
    c.beat_as(&BrokerHeartbeatRequest { offline_log_dirs: vec![Uuid([11; 16])], ..c.heartbeat(1) });
    let topics: Vec<_> = c.script.image().topics().map(|topic| topic.id).collect();
    let (epoch, directory) = (c.epoch(1), Uuid([11; 16]));
    let late = [0, 2].map(|topic| DirectoryAssignment { topic: topics[topic], partition: 0, directory });
    // The response may be lost, so that the broker reports this again.
    for _ in 0..2 {
        let results =
            c.script.decide(|controller, _| controller.assign_directories(BrokerId(1), epoch, &late));
        assert_eq!(results, [ErrorCode::None; 2]);
        c.show();
    }
    let now = "a-0 led by 2 in 1/1 of 1,2 isr 2
        b-0 led by 1 in 0/0 of 1,2 isr 1,2
        c-0 led by -1 in 1/1 of 1 isr 1";
    c.check(&format!("beat 1 NONE\n{now}\n{now}"));
}

#[test]
fn a_replica_with_a_damaged_log_or_a_full_disk_leads_no_more_unless_it_is_the_last() {
    // A leader whose disk is full hands over, which takes a second change.
    for (directory, partition_epoch) in [(LOST_DIRECTORY, 1), (FULL_DIRECTORY, 2)] {
        let mut c = two_directories();
        let topics: Vec<_> = c.script.image().topics().map(|topic| topic.id).collect();
        let epoch = c.epoch(1);
        let all = [0, 2].map(|topic| DirectoryAssignment { topic: topics[topic], partition: 0, directory });
        let known = |c: &Cluster| c.script.image().partition(topics[0], 0).unwrap().directory_on(BrokerId(1));
        let results =
            c.script.decide(|controller, _| controller.assign_directories(BrokerId(1), epoch, &all));
        assert_eq!(results, [ErrorCode::None; 2]);
        c.show();
        // The same process registers again, first because it got no response, then because its listeners have changed.
        let mut request = with_directories(1, 2, &[11, 12]);
        c.admit_as(&request);
        request.listeners[0].port = 9094;
        c.admit_as(&request);
        assert_eq!(known(&c), directory);
        c.isr("a", &[2, 1]);
        // Once its log is truncated and can be filled again, or the disk has space again, the replica may rejoin.
        let own = DirectoryAssignment { directory: Uuid([11; 16]), ..all[0] };
        c.script.decide(|controller, _| controller.assign_directories(BrokerId(1), epoch, &[own]));
        assert_eq!(known(&c), own.directory);
        c.isr("a", &[2, 1]);
        c.check(&format!(
            "a-0 led by 2 in 1/{partition_epoch} of 1,2 isr 2
            b-0 led by 1 in 0/0 of 1,2 isr 1,2
            c-0 led by 1 in 0/0 of 1 isr 1
            admit 1 NONE
            admit 1 NONE
            isr INELIGIBLE_REPLICA
            isr NONE"
        ));
    }
}

#[test]
fn damage_that_is_known_begins_no_further_epoch() {
    let mut c = Cluster::with_topic(2, &[1, 2]);
    let (topic, epoch) = (c.script.image().topic_by_name("a").unwrap().id, c.epoch(1));
    let damaged = [DirectoryAssignment { topic, partition: 0, directory: LOST_DIRECTORY }];
    for _ in 0..2 {
        let results =
            c.script.decide(|controller, _| controller.assign_directories(BrokerId(1), epoch, &damaged));
        assert_eq!(results, [ErrorCode::None]);
        c.show();
    }
    c.check(
        "a-0 led by 2 in 1/1 of 1,2 isr 2
        a-0 led by 2 in 1/1 of 1,2 isr 2",
    );
}

#[test]
fn the_last_of_an_isr_leads_on_with_its_damage_also_where_unclean_elections_are_allowed() {
    let mut c = Cluster::with_topic(2, &[1, 2]);
    c.script.alter(2, "a", &[("unclean.leader.election.enable", 0, Some("true"))]);
    c.isr("a", &[1]);
    let (topic, epoch) = (c.script.image().topic_by_name("a").unwrap().id, c.epoch(1));
    let damaged = DirectoryAssignment { topic, partition: 0, directory: LOST_DIRECTORY };
    let results =
        c.script.decide(|controller, _| controller.assign_directories(BrokerId(1), epoch, &[damaged]));
    assert_eq!(results, [ErrorCode::None]);
    c.show();
    c.check(
        "2 'a' NONE
        isr NONE
        a-0 led by 1 in 0/1 of 1,2 isr 1",
    );
}

#[test]
fn a_broker_with_an_empty_disk_leads_nothing_that_others_still_have() {
    // The broker was in sync, but others are, too.
    let mut c = Cluster::with_topic(2, &[1, 2]);
    c.kill(1);
    c.admit_as(&with_directories(1, 2, &[91]));
    c.beat(1);
    c.show();
    // The broker was the only one in sync: nobody leads, neither the replica without records nor the one that lacks some.
    c.isr("a", &[2, 1]);
    c.kill(2);
    c.kill(1);
    c.admit_as(&with_directories(1, 3, &[92]));
    c.beat(1);
    c.beat(2);
    c.show();
    c.check(
        "broker 1 is fenced: its session expired
        admit 1 NONE
        beat 1 NONE
        a-0 led by 2 in 1/2 of 1,2 isr 2
        isr NONE
        broker 2 is fenced: its session expired
        broker 1 is fenced: its session expired
        admit 1 NONE
        beat 1 NONE
        beat 2 NONE
        a-0 led by -1 in 3/5 of 1,2 isr 1",
    );
    c.elect(1, Some(&[("a", 0)]));
    c.show();
    // After it was filled from the new leader, it is like any other replica.
    c.isr("a", &[2, 1]);
    c.show();
    c.check(
        "elect a-0 NONE
        a-0 led by 2 in 4/6 of 1,2 isr 2 recovering
        isr NONE
        a-0 led by 2 in 4/7 of 1,2 isr 2,1",
    );
}

#[test]
fn without_a_known_directory_the_worst_is_assumed_where_there_are_others() {
    let mut c = Cluster::new(1, &[]);
    c.admit_as(&with_directories(2, 1, &[21, 22]));
    c.beat(2);
    c.script.create(vec![assigned("a", &[(0, &[2, 1])]), assigned("b", &[(0, &[2])])], false);
    c.isr("a", &[2]);
    c.kill(2);
    c.admit_as(&with_directories(2, 2, &[22, 23]));
    c.beat(2);
    c.script.text.clear();
    c.show();
    c.check(
        "a-0 led by -1 in 1/3 of 2,1 isr 2
        b-0 led by 2 in 2/2 of 2 isr 2",
    );
}
