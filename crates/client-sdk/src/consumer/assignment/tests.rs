use bytes::Bytes;
use futures_util::FutureExt as _;
use ottla_protocol::generated::metadata::{
    MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::wire::{Records, Str};

use super::*;
use crate::client::Client;
use crate::metadata::Partition;

fn led_by(leader: i32, leader_epoch: i32) -> Topic {
    let partition = Partition { leader: Some(leader), leader_epoch, ..Partition::default() };
    Topic { name: Str::from_static("t"), partitions: vec![partition], ..Topic::default() }
}

/// One partition that broker 1 leads, and the fetch target for it.
fn asking(report_after: Duration, options: &ConsumerOptions) -> (Assignment, FetchTarget) {
    let mut assignment = Assignment::new(report_after);
    let place = TopicPartition { topic: Str::from_static("t"), partition: 0 };
    assignment.add(&[(place, Position::Offset(5).into())]);
    assignment.update_topic(&led_by(1, 7), Duration::MAX);
    let asked = assignment.plan(1, options).targets.remove(0);
    (assignment, asked)
}

#[test]
fn what_a_broker_did_not_foresee_passes() {
    let options = ConsumerOptions::new(Client::options("nowhere:1").unconnected());
    for error_code in [ErrorCode::UnknownServerError.code(), i16::MAX] {
        let refused = || PartitionData { error_code, ..PartitionData::default() };
        let (mut assignment, asked) = asking(Duration::MAX, &options);
        assignment.accept(&asked, refused(), &options);
        assert!(matches!(assignment.next(Waker::noop()), NextItem::Nothing));
        assert!(assignment.plan(1, &options).retry_at.is_some(), "it is asked again");

        let (mut assignment, asked) = asking(Duration::ZERO, &options);
        for _ in 0..2 {
            assignment.accept(&asked, refused(), &options);
        }
        let NextItem::Error(told) = assignment.next(Waker::noop()) else { panic!("the program hears of it") };
        assert!(told.is_retriable() && told.code() == Some(ErrorCode::UnknownServerError), "{told}");
        assert!(matches!(assignment.next(Waker::noop()), NextItem::Nothing), "it is told once");
    }
}

#[test]
fn a_member_asks_again_for_what_it_may_not_read() {
    let options = ConsumerOptions::new(Client::options("nowhere:1").unconnected());
    for retries_denied in [false, true] {
        let (mut assignment, asked) = asking(Duration::MAX, &options);
        assignment.retries_denied = retries_denied;
        let denied = PartitionData {
            error_code: ErrorCode::TopicAuthorizationFailed.code(),
            ..PartitionData::default()
        };
        assignment.accept(&asked, denied, &options);
        assert!(matches!(assignment.next(Waker::noop()), NextItem::Error(_)), "it is told at once");
        assert_eq!(assignment.plan(1, &options).retry_at.is_some(), retries_denied);
    }
}

#[test]
fn a_refused_request_for_a_token_is_tried_again() {
    let options = ConsumerOptions::new(Client::options("nowhere:1").unconnected());
    let (mut assignment, asked) = asking(Duration::MAX, &options);
    let refused = Error::Token { from: "idp".to_owned(), reason: "403".to_owned(), is_retriable: false };
    assignment.fetch_failed(&asked, refused);
    assert!(matches!(assignment.next(Waker::noop()), NextItem::Nothing));
    assert!(assignment.plan(1, &options).retry_at.is_some(), "it is asked again");
}

#[test]
fn what_is_dropped_makes_room_for_other_partitions() {
    let options = ConsumerOptions::new(Client::options("nowhere:1").unconnected()).prefetch_bytes(1);
    let ways: [fn(&mut Assignment, &TopicPartition); 2] = [
        |assignment, _| assignment.remove(|_| true),
        |assignment, place| assignment.fail(place, &Error::Closed("consumer")),
    ];
    for drop_all in ways {
        let (mut assignment, asked) = asking(Duration::MAX, &options);
        let (_, fetcher) = assignment.add_fetchers().remove(0);
        let records = Records::Bytes(Bytes::from_static(b"records"));
        assignment.accept(&asked, PartitionData { records, ..PartitionData::default() }, &options);
        assert!(assignment.plan(1, &options).targets.is_empty(), "there is no room");
        assert!(fetcher.notified().now_or_never().is_none());
        drop_all(&mut assignment, &asked.place);
        assert!(fetcher.notified().now_or_never().is_some());
    }
}

#[test]
fn a_deposed_leader_says_nothing_of_the_next() {
    let options = ConsumerOptions::new(Client::options("nowhere:1").unconnected());
    let place = TopicPartition { topic: Str::from_static("t"), partition: 0 };
    let mut assignment = Assignment::new(Duration::MAX);
    assignment.add(&[(place, Position::Offset(5).into())]);
    assignment.update_topic(&led_by(1, 7), Duration::MAX);
    let asked = assignment.plan(1, &options).targets.remove(0);
    assignment.update_topic(&led_by(2, 8), Duration::MAX);
    for code in [ErrorCode::NotLeaderOrFollower, ErrorCode::OffsetOutOfRange] {
        let refused = PartitionData { error_code: code.code(), ..PartitionData::default() };
        assignment.accept(&asked, refused, &options);
    }
    let targets = assignment.plan(2, &options).targets;
    assert_eq!(targets.iter().map(|one| one.fetch_offset).collect::<Vec<_>>(), [5]);

    let refused =
        PartitionData { error_code: ErrorCode::NotLeaderOrFollower.code(), ..PartitionData::default() };
    assignment.accept(&targets[0], refused, &options);
    assert!(assignment.plan(2, &options).targets.is_empty(), "its own leader's word counts");
}

#[test]
fn the_leader_that_is_named_is_asked_at_once() {
    let options = ConsumerOptions::new(Client::options("nowhere:1").unconnected());
    let partitions = vec![MetadataResponsePartition { leader_epoch: 7, ..Default::default() }];
    let topic = MetadataResponseTopic { name: Some("t".into()), partitions, ..Default::default() };
    options.client.update_metadata(&MetadataResponse { topics: vec![topic], ..Default::default() }, 1);
    options.client.update_address(2, "other", 1);
    let mut assignment = Assignment::new(Duration::MAX);
    let place = TopicPartition { topic: Str::from_static("t"), partition: 0 };
    assignment.add(&[(place, Position::Offset(5).into())]);
    assignment.update_topic(&led_by(1, 7), Duration::MAX);
    let asked = assignment.plan(1, &options).targets.remove(0);
    let elsewhere = || PartitionData {
        error_code: ErrorCode::NotLeaderOrFollower.code(),
        current_leader: LeaderIdAndEpoch { leader_id: 2, leader_epoch: 8, ..Default::default() },
        ..Default::default()
    };
    assignment.accept(&asked, elsewhere(), &options);
    assert_eq!(assignment.add_fetchers().iter().map(|(broker, _)| *broker).collect::<Vec<_>>(), [2]);
    let asked = assignment.plan(2, &options).targets.remove(0);
    assignment.accept(&asked, elsewhere(), &options);
    assert!(assignment.plan(2, &options).targets.is_empty(), "it does not lead, though it says so");
}

#[test]
fn a_partition_that_a_broker_does_not_know_yet_is_waited_for() {
    let options = ConsumerOptions::new(Client::options("nowhere:1").unconnected());
    let mut assignment = Assignment::new(Duration::MAX);
    let place = TopicPartition { topic: Str::from_static("t"), partition: 1 };
    assignment.add(&[(place, Position::Offset(5).into())]);
    assignment.update_topic(&led_by(1, 7), Duration::MAX);
    assert!(matches!(assignment.next(Waker::noop()), NextItem::Nothing));
    for _ in 0..2 {
        assignment.update_topic(&led_by(1, 7), Duration::ZERO);
    }
    assert!(matches!(
        assignment.next(Waker::noop()),
        NextItem::Error(Error::NoSuchPartition { count: 1, .. })
    ));
    assert!(matches!(assignment.next(Waker::noop()), NextItem::Nothing), "it is told once");
    assert_eq!(assignment.pending_lookups().leaders, ["t"]);

    let mut grown = led_by(1, 7);
    grown.partitions.push(grown.partitions[0].clone());
    assignment.update_topic(&grown, Duration::ZERO);
    // Metadata from a broker that lags behind removes no partition.
    assignment.update_topic(&led_by(1, 7), Duration::ZERO);
    assert_eq!(assignment.plan(1, &options).targets.len(), 1);
}

/// The leader has sent the partition to broker 2, with this fetch target.
fn at_follower(options: &ConsumerOptions) -> (Assignment, FetchTarget) {
    let (mut assignment, asked) = asking(Duration::ZERO, options);
    assignment.accept(&asked, PartitionData { preferred_read_replica: 2, ..Default::default() }, options);
    assert!(assignment.plan(1, options).targets.is_empty());
    assert!(assignment.add_fetchers().iter().any(|(broker, _)| *broker == 2));
    let asked = assignment.plan(2, options).targets.remove(0);
    (assignment, asked)
}

#[tokio::test(start_paused = true)]
async fn whatever_a_follower_refuses_is_read_from_the_leader_for_a_while() {
    let options = ConsumerOptions::new(Client::options("nowhere:1").unconnected());
    for code in
        [ErrorCode::OffsetOutOfRange, ErrorCode::OffsetNotAvailable, ErrorCode::TopicAuthorizationFailed]
    {
        let (mut assignment, asked) = at_follower(&options);
        assignment.accept(&asked, PartitionData { error_code: code.code(), ..Default::default() }, &options);
        assert!(matches!(assignment.next(Waker::noop()), NextItem::Nothing));
        assert!(assignment.plan(2, &options).targets.is_empty());
        assignment.update_topic(&led_by(1, 7), Duration::MAX);
        let plan = assignment.plan(1, &options);
        assert!(plan.targets[0].fetch_offset == 5 && plan.hides_rack, "{code:?}");
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!assignment.plan(1, &options).hides_rack);
    }
}

#[tokio::test(start_paused = true)]
async fn a_followers_lease_ends_in_time_or_by_metadata() {
    let lease = Duration::from_secs(7);
    let options = ConsumerOptions::new(Client::options("nowhere:1").metadata_age_max(lease).unconnected());
    let asked =
        |assignment: &Assignment| [1, 2].map(|broker| assignment.plan(broker, &options).targets.len());
    let (assignment, _) = at_follower(&options);
    assert_eq!(assignment.plan(1, &options).retry_at, Some(Instant::now() + lease));
    tokio::time::advance(lease).await;
    assert_eq!(asked(&assignment), [1, 0]);
    for (epoch, in_sync, expected) in [(7, vec![1, 2], [0, 1]), (7, vec![1], [1, 0]), (8, vec![1, 2], [1, 0])]
    {
        let (mut assignment, _) = at_follower(&options);
        let mut topic = led_by(1, epoch);
        topic.partitions[0].in_sync_replicas = in_sync;
        assignment.update_topic(&topic, Duration::MAX);
        assert_eq!(asked(&assignment), expected);
    }
}
