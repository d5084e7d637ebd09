//! A cluster without any replication settings keeps more than one copy of each record.

use ottla_integration_tests::cli::{self, TIMEOUT};
use ottla_integration_tests::{Cluster, Node, wait_until};

#[test]
fn a_topic_gains_replicas_as_brokers_join_and_then_needs_two_in_sync() {
    let mut cluster = Cluster::prepare_with_defaults(&[]);
    cluster.coordinators.iter_mut().for_each(Node::start);
    cluster.brokers[0].start();
    cluster.brokers[0].wait_ready();
    cli::said_with(&cluster, &["produce", "orders"], b"alone\n");

    cluster.brokers[1..].iter_mut().for_each(Node::start);
    wait_until(TIMEOUT, "three replicas in sync", || {
        let partition = cli::rows(&cluster, &["topic", "describe", "orders"]).remove(0);
        (partition["in_sync_replicas"].as_array()?.len() == 3).then_some(())
    });
    cluster.brokers[0].kill();
    cli::said_with(&cluster, &["produce", "orders"], b"two copies\n");
    assert_eq!(cli::said(&cluster, &["consume", "orders"]), "alone\ntwo copies\n");

    cluster.brokers[1].stop();
    for acks in ["all", "1"] {
        let mut produce = cli::command(&cluster, &["produce", "orders", "--timeout", "2s", "--acks", acks]);
        let refused = cli::finish(&mut produce, b"one copy\n");
        assert!(
            !refused.status.success() && cli::text(&refused.stderr).contains("NOT_ENOUGH_REPLICAS"),
            "{refused:?}"
        );
    }
}
