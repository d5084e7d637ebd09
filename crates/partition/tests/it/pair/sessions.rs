//! A follower's session, at either end.

use std::io::ErrorKind;

use ottla_cluster::image::{MetadataDelta, MetadataImage};
use ottla_partition::replicate::Now;
use ottla_partition::sessions::follower::{FetchLimits, FollowerSession};
use ottla_partition::sessions::leader::{Answer, FollowerSessions};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse, PartitionData,
    ReplicaState,
};
use ottla_protocol::generated::records::RegisterBrokerRecord;
use ottla_protocol::ids::{BrokerId, Offset, Uuid};
use ottla_protocol::wire::Records;
use ottla_storage::files::faulty::{Fault, Operation};

use super::node::{NOW, Node, TIME, pair};

pub const TOPIC: Uuid = Uuid([1; 16]);
pub const LIMITS: FetchLimits = FetchLimits {
    wait_ms_max: 500,
    response_bytes_max: 1 << 20,
    partition_bytes_max: 1 << 20,
    pause_ms_max: 1000,
};

pub fn image() -> MetadataImage {
    let mut image = MetadataImage::default();
    let follower = RegisterBrokerRecord { broker_id: 2, broker_epoch: 2, ..Default::default() };
    image.apply(&follower.into(), &mut MetadataDelta::default()).unwrap();
    image
}

pub fn question(partition: i32, offset: i64) -> FetchPartition {
    FetchPartition {
        partition,
        current_leader_epoch: 1,
        fetch_offset: offset,
        last_fetched_epoch: if offset > 0 { 1 } else { -1 },
        log_start_offset: 0,
        partition_max_bytes: 1,
        ..Default::default()
    }
}

/// What partitions got records in the answer.
pub fn with_records(answer: &Answer) -> Vec<i32> {
    let partitions = answer.response.responses.iter().flat_map(|topic| &topic.partitions);
    let with = partitions.filter(|data| data.records != Records::Spliced(0));
    with.map(|data| data.partition_index).collect()
}

#[test]
fn a_quiet_partition_gets_its_turn_while_another_always_has_more() {
    let (busy, quiet) = (Node::new(1), Node::new(1));
    for leader in [&busy, &quiet] {
        leader.lead(1, 0, &[1, 2], 1);
    }
    (0..20).for_each(|_| _ = busy.append(1));
    let (image, sessions) = (image(), FollowerSessions::default());
    let find = |topic, index| match (topic, index) {
        (TOPIC, 0) => Ok(busy.partition.clone()),
        (TOPIC, 1) => Ok(quiet.partition.clone()),
        _ => Err(ErrorCode::UnknownTopicId),
    };
    let mut session_id = 0;
    let mut ask = |epoch: i32, partitions: Vec<FetchPartition>| {
        let request = FetchRequest {
            replica_state: ReplicaState { replica_id: 2, replica_epoch: 2, ..Default::default() },
            session_id,
            session_epoch: epoch,
            // So little that an answer has one batch.
            max_bytes: 1,
            topics: vec![FetchTopic { topic_id: TOPIC, partitions, ..Default::default() }],
            ..Default::default()
        };
        let answer = sessions
            .handle(&request, &image, find)
            .unwrap()
            .answer(&|id| image.serving_epoch(id), TIME, true)
            .unwrap();
        session_id = answer.response.session_id;
        with_records(&answer)
    };
    assert_eq!(ask(0, vec![question(1, 0), question(0, 0)]), [0], "the quiet one has nothing yet");
    assert_eq!(quiet.append(1).base_offset, Offset(0));
    let answers: Vec<Vec<i32>> = (1..4).map(|round| ask(round, vec![question(0, round.into())])).collect();
    assert!(answers.contains(&vec![1]), "{answers:?}");
}

/// It may have passed over the first answer, when it was to ask again after a refusal, and reports nothing before it has one.
#[test]
fn who_asks_the_same_again_is_answered_also_when_there_is_no_news() {
    let leader = Node::new(1);
    leader.lead(1, 0, &[1, 2], 1);
    let (image, sessions) = (image(), FollowerSessions::default());
    let mut session_id = 0;
    for session_epoch in 0..3 {
        let request = FetchRequest {
            replica_state: ReplicaState { replica_id: 2, replica_epoch: 2, ..Default::default() },
            session_id,
            session_epoch,
            max_bytes: 1,
            topics: vec![FetchTopic {
                topic_id: TOPIC,
                partitions: vec![question(0, 0)],
                ..Default::default()
            }],
            ..Default::default()
        };
        let parked = sessions.handle(&request, &image, |_, _| Ok(leader.partition.clone())).unwrap();
        let answer = parked.answer(&|id| image.serving_epoch(id), TIME, true).unwrap();
        assert_eq!(answer.response.responses.len(), 1, "{session_epoch}");
        session_id = answer.response.session_id;
    }
}

#[test]
fn of_a_followers_sessions_only_the_last_ones_are_kept() {
    let (image, sessions) = (image(), FollowerSessions::default());
    let ask = |session_id, session_epoch| {
        let replica_state = ReplicaState { replica_id: 2, replica_epoch: 2, ..Default::default() };
        let request = FetchRequest { replica_state, session_id, session_epoch, ..Default::default() };
        let parked = sessions.handle(&request, &image, |_, _| Err(ErrorCode::UnknownTopicId))?;
        Ok::<_, ErrorCode>(
            parked.answer(&|id| image.serving_epoch(id), TIME, true).unwrap().response.session_id,
        )
    };
    let begun: Vec<i32> = (0..3).map(|_| ask(0, 0).unwrap()).collect();
    let again: Vec<_> = begun.iter().map(|id| ask(*id, 1)).collect();
    assert_eq!(again, [Err(ErrorCode::FetchSessionIdNotFound), Ok(begun[1]), Ok(begun[2])]);
}

/// A follower with five records on disk, and a session that has asked for what comes next, by the request of that number.
fn followed() -> (Node, FollowerSession, u64) {
    let (leader, follower) = pair();
    leader.append(5);
    leader.partition.flush_now();
    leader.catch_up(&follower);
    follower.partition.flush_now();
    leader.hear(&follower);
    leader.catch_up(&follower);
    let mut session = FollowerSession::new(BrokerId(1), LIMITS);
    session.follow(follower.partition.clone());
    let (number, _) = session.next_request(BrokerId(2), 2, 0, TIME).unwrap();
    (follower, session, number)
}

/// The leader answers without records, and says where its log begins.
fn answer(follower: &Node, session: &mut FollowerSession, number: u64, start: i64) {
    let data = PartitionData { high_watermark: 5, log_start_offset: start, ..Default::default() };
    let topic = FetchableTopicResponse { topic_id: TOPIC, partitions: vec![data], ..Default::default() };
    let response = FetchResponse { session_id: 7, responses: vec![topic], ..Default::default() };
    session.handle(&*follower.owner, number, &response, TIME, &mut |_| {}).unwrap();
}

/// Where the leader is told that the log begins, if it is told anything while a request is parked there.
fn told_start(session: &mut FollowerSession, steady_ms: i64) -> Option<i64> {
    let (_, request) = session.next_request(BrokerId(2), 2, 1, Now { steady_ms, ..TIME })?;
    Some(request.topics[0].partitions[0].log_start_offset)
}

#[test]
fn a_leader_hears_behind_a_sync_that_what_it_deleted_is_deleted_here() {
    let (follower, mut session, number) = followed();
    answer(&follower, &mut session, number, 3);
    assert_eq!(told_start(&mut session, 0), None, "it is in memory only");
    follower.partition.flush_now();
    session.synced((TOPIC, 0));
    assert_eq!([0, 0].map(|at| told_start(&mut session, at)), [Some(3), None], "once");
}

/// Retention has taken the same from both, each by itself, and then records are to be deleted up to there.
#[test]
fn a_leader_hears_also_of_what_was_deleted_here_before_it_answered() {
    for is_synced_before in [true, false] {
        let (follower, mut session, number) = followed();
        follower.partition.retention().maintain(NOW + 365 * 86_400_000).unwrap();
        assert_eq!(follower.bounds(), (5, 5));
        let sync = |session: &mut FollowerSession| {
            follower.partition.flush_now();
            session.synced((TOPIC, 0));
        };
        if is_synced_before {
            sync(&mut session);
        }
        assert_eq!(told_start(&mut session, 0), None, "it may have what is deleted here");
        answer(&follower, &mut session, number, 5);
        if !is_synced_before {
            assert_eq!(told_start(&mut session, 0), None);
            sync(&mut session);
        }
        assert_eq!([0, 0].map(|at| told_start(&mut session, at)), [Some(5), None]);
    }
}

#[test]
fn a_start_that_could_not_be_written_down_is_told_later() {
    let (follower, mut session, number) = followed();
    let (operation, error) = (Operation::Write, ErrorKind::StorageFull);
    follower.files.fail(Fault { operation, path_suffix: String::new(), after: 0, error, written_bytes: 0 });
    answer(&follower, &mut session, number, 3);
    follower.partition.flush_now();
    session.synced((TOPIC, 0));
    assert_eq!([0, 999, 1000].map(|at| told_start(&mut session, at)), [None, None, Some(0)]);
    follower.files.heal();
    answer(&follower, &mut session, number + 1, 3);
    follower.partition.flush_now();
    session.synced((TOPIC, 0));
    assert_eq!(told_start(&mut session, 1000), Some(3));
}

/// Told at once, a leader that goes on without this replica would refuse clients until the metadata has come to it, too.
#[test]
fn a_leader_is_told_at_once_that_another_leads_and_later_that_a_replica_is_gone() {
    let follower = Node::new(2);
    follower.follow(1, 0);
    let mut session = FollowerSession::new(BrokerId(1), LIMITS);
    session.follow(follower.partition.clone());
    let (number, _) = session.next_request(BrokerId(2), 2, 0, TIME).unwrap();
    let response = FetchResponse { session_id: 7, ..Default::default() };
    session.handle(&*follower.owner, number, &response, TIME, &mut |_| {}).unwrap();
    // One request is parked at the leader all the time.
    let told = |session: &mut FollowerSession, steady_ms: i64| -> Option<Vec<Uuid>> {
        let (_, request) = session.next_request(BrokerId(2), 2, 1, Now { steady_ms, ..TIME })?;
        Some(request.forgotten_topics_data.iter().map(|topic| topic.topic_id).collect())
    };
    session.leave((TOPIC, 0));
    assert_eq!(told(&mut session, 0), Some(vec![TOPIC]));
    session.follow(follower.partition.clone());
    assert_eq!(told(&mut session, 0), Some(vec![]));
    session.give_up((TOPIC, 0), TIME);
    assert_eq!(told(&mut session, 999), None);
    assert_eq!(session.due_ms(), Some(1000));
    assert_eq!(told(&mut session, 1000), Some(vec![TOPIC]));
}
