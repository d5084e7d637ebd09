//! The history of a partition whose leader changes.

use ottla_broker_clients::clock::now_ms;
use ottla_protocol::history::Kind;
use ottla_protocol::ids::ProducerId;

use crate::tests::hardening::history::{ask, shown};
use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch_of, produce_until_acknowledged};

#[tokio::test(flavor = "multi_thread")]
async fn followers_count_nothing_and_a_new_leader_says_since_when_it_knows() {
    let mut cluster = Cluster::start(3).await;
    cluster.create("t", &[]).await;
    let batch = |sequence| batch_of(&["v".to_owned()], ProducerId(7), 0, sequence);
    produce_until_acknowledged(&cluster, "t", batch(0), 0).await;
    let leader = cluster.leader("t").id;
    for node in cluster.nodes.values() {
        let history = ask(&node.client().await, Kind::Partition, &["t"], &[]).await;
        let expected =
            (node.id == leader).then_some("RecordsIn 1, BatchesIn 1, ProducerIds 1, LogStart 0, LogEnd 1");
        assert_eq!(history.series.first().map(shown).as_deref(), expected);
    }

    let killed_ms = now_ms();
    cluster.kill(leader).await;
    cluster.metadata.pass(20_000, &cluster.nodes.values().collect::<Vec<_>>());
    produce_until_acknowledged(&cluster, "t", batch(1), 1).await;
    let history = ask(&cluster.leader("t").client().await, Kind::Partition, &["t"], &[]).await;
    assert_eq!(shown(&history.series[0]), "RecordsIn 1, BatchesIn 1, LogStart 0, LogEnd 2");
    assert!(history.since_ms < killed_ms && killed_ms <= history.series[0].since_ms);
    cluster.stop().await;
}
