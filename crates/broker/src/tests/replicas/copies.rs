//! A copied log on several replicas: whichever leads next has its offsets, and none of its producers.

use ottla_broker_clients::clock::now_ms;
use ottla_cluster::copy_action::CopyAction;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::append_batches::AppendBatchesRequest;
use ottla_protocol::ids::ProducerId;

use crate::tests::copies::{
    TestCopy, aborts_of, dated, idempotent, marker, offsets_of, plain, read_committed, send, transactional,
};
use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch_of, produce_until_acknowledged};
use crate::tests::replicas::transactions::catch_up;

/// Topic `t` on all of three brokers, of which the first leads.
async fn started() -> (Cluster, TestCopy) {
    let cluster = Cluster::start(3).await;
    cluster.metadata.create_on("t", &[1, 2, 3]);
    catch_up(&cluster).await;
    let topic_id = cluster.nodes[&1].state.image().topic_by_name("t").unwrap().id;
    (cluster, TestCopy { topic_id, epoch: 1 })
}

async fn alter(cluster: &Cluster, copy: TestCopy, action: CopyAction, end_offsets: &[i64]) {
    assert_eq!(cluster.metadata.alter_copies(&copy.alter_request(action, end_offsets)).error_message, None);
    catch_up(cluster).await;
}

/// Has the brokers that do not run fenced.
async fn fence_dead(cluster: &Cluster) {
    cluster.metadata.pass(20_000, &cluster.nodes.values().collect::<Vec<_>>());
    catch_up(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_goes_on_with_the_next_leader() {
    let (mut cluster, copy) = started().await;
    cluster.metadata.configure(2, "t", "segment.bytes", "1048576");
    alter(&cluster, copy, CopyAction::Claim, &[]).await;
    // The second is larger than a follower's fetch, a segment and `max.message.bytes`.
    let far = 1 << 40;
    let batches = [plain(1000), dated(1005, now_ms(), &vec![7; 3 << 20]), transactional(far, 8)];
    let request = AppendBatchesRequest { log_start_offset: 1002, ..copy.request(0, &batches) };
    assert_eq!(send(&cluster.nodes[&2].client().await, &request).await, Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(send(&cluster.nodes[&1].client().await, &request).await, Ok((1002, far + 1, far)));
    assert_eq!(cluster.metadata.isr("t").len(), 3);
    cluster.kill(1).await;
    fence_dead(&cluster).await;
    let client = cluster.leader("t").client().await;
    assert_eq!(copy.append(&client, 0, &[]).await, (1002, far + 1, far));
    assert_eq!(copy.append(&client, far + 1, &[marker(far + 9, 8, true)]).await, (1002, far + 10, -1));
    assert_eq!(offsets_of(&read_committed(&client, "t", 1002).await)[0], 1005);
    assert_eq!(aborts_of(&read_committed(&client, "t", far).await), [(8, far)]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_forget_the_sources_producers_also_if_they_were_away() {
    let (mut cluster, copy) = started().await;
    alter(&cluster, copy, CopyAction::Claim, &[]).await;
    let client = cluster.nodes[&1].client().await;
    copy.append(&client, 0, &[idempotent(10, 21, 0), idempotent(11, 22, 0), idempotent(12, 23, 0)]).await;
    let away = cluster.stop_node(3).await;
    fence_dead(&cluster).await;
    copy.append(&client, 13, &[transactional(20, 24), marker(21, 24, true)]).await;
    alter(&cluster, copy, CopyAction::Open, &[22]).await;
    // The source's producers of these ids have a higher epoch.
    let first_of = |producer| batch_of(&["new".to_owned()], ProducerId(producer), 0, 0);
    let retried = first_of(21);
    produce_until_acknowledged(&cluster, "t", retried.clone(), 22).await;
    cluster.start_node(3, away).await;
    cluster.until_in_sync("t", 3).await;
    for (dead, producer) in [(1, 22), (2, 23)] {
        cluster.kill(dead).await;
        fence_dead(&cluster).await;
        assert_eq!(cluster.leader("t").id, dead + 1);
        produce_until_acknowledged(&cluster, "t", retried.clone(), 22).await;
        produce_until_acknowledged(&cluster, "t", first_of(producer), producer + 1).await;
        let data = read_committed(&cluster.leader("t").client().await, "t", 20).await;
        assert_eq!((aborts_of(&data), data.last_stable_offset), (vec![(24, 20)], producer + 2));
    }
    cluster.stop().await;
}
