//! Incremental fetch sessions (KIP-227) on the wire: after the first round only what has changed is asked for and told.

use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_storage::files::faulty::FaultyFiles;

use crate::tests::hardening::support::{NONE, TestBroker, batch};

/// One round: names partitions of `t` with the offset to go on at. Gives the session's id, and which partitions were told, with
/// the size of their records.
async fn round(
    broker: &TestBroker,
    (id, epoch): (i32, i32),
    named: &[(i32, i64)],
) -> (i32, Vec<(i32, usize)>) {
    let partition = |(partition, fetch_offset): &(i32, i64)| FetchPartition {
        partition: *partition,
        fetch_offset: *fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let partitions: Vec<_> = named.iter().map(partition).collect();
    let topic = FetchTopic { topic: "t".into(), partitions, ..Default::default() };
    let request = FetchRequest {
        max_bytes: 1 << 20,
        session_id: id,
        session_epoch: epoch,
        topics: if named.is_empty() { Vec::new() } else { vec![topic] },
        ..Default::default()
    };
    let response: FetchResponse = broker.client.call(&request, 12).await.unwrap();
    assert_eq!(response.error_code, NONE);
    let told = response.responses.iter().flat_map(|topic| &topic.partitions).map(|data| {
        assert_eq!(data.error_code, NONE);
        (data.partition_index, data.records.as_bytes().map_or(0, bytes::Bytes::len))
    });
    (response.session_id, told.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_first_round_only_what_is_new_is_told() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    let produced = batch(3);
    let produce = async |index| {
        let answer = broker.try_produce(("t", index), produced.clone(), -1).await.unwrap();
        assert_eq!(answer.error_code, NONE);
    };
    produce(0).await;
    let (id, told) = round(&broker, (0, 0), &[(0, 0), (1, 0)]).await;
    assert_ne!(id, 0);
    assert_eq!(told, [(0, produced.len()), (1, 0)]);
    // The consumer goes on behind what it got; of the other partition nothing is said any more.
    assert_eq!(round(&broker, (id, 1), &[(0, 3)]).await, (id, vec![]));
    produce(1).await;
    assert_eq!(round(&broker, (id, 2), &[]).await, (id, vec![(1, produced.len())]));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_round_has_all_that_was_acknowledged_before_it_although_it_does_not_wait_for_records() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    let (id, _) = round(&broker, (0, 0), &[(0, 0), (1, 0)]).await;
    for epoch in 1..20 {
        for index in [0, 1] {
            assert_eq!(broker.try_produce(("t", index), batch(1), 1).await.unwrap().error_code, NONE);
        }
        let size = batch(1).len() * usize::try_from(epoch).unwrap();
        assert_eq!(round(&broker, (id, epoch), &[]).await.1, [(0, size), (1, size)]);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_partition_returns_its_new_records_and_bounds_to_the_next_request() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    let (id, _) = round(&broker, (0, 0), &[(0, 0), (1, 0)]).await;
    let mut epochs = 1..;
    let mut next = async |named: &[(i32, i64)]| round(&broker, (id, epochs.next().unwrap()), named).await.1;
    for end in 1..=40 {
        assert_eq!(broker.produce("t", batch(1), if end % 2 == 0 { 1 } else { -1 }).await.0, NONE);
        assert_eq!(next(&[]).await, [(0, batch(1).len())]);
        assert_eq!(next(&[(0, end)]).await, []);
    }
    assert_eq!(broker.delete_records("t", 5).await, (NONE, 5));
    assert_eq!((next(&[]).await, next(&[]).await), (vec![(0, 0)], vec![]));
    broker.stop().await;
}
