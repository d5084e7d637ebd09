//! A share coordinator whose log cannot be loaded.

use std::path::Path;

use ottla_broker_clients::metrics::exposition;
use ottla_protocol::generated::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ottla_storage::files::faulty::FaultyFiles;

use crate::tests::hardening::support::{NONE, TestBroker, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_log_shows_in_the_metrics() {
    let has_failed = |broker: &TestBroker, count: u32| {
        exposition::text(&broker.shell.metrics).contains(&format!("\nottla_share_shards_failed {count}\n"))
    };
    let files = FaultyFiles::new();
    let settings = ["log.dirs=/data", "share.coordinator.state.topic.num.partitions=1"];
    let broker = TestBroker::start_with(&files, &settings).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    until("a coordinator", || async { broker.find_coordinator("g", 0).await.error_code == NONE }).await;
    for group in ["g", "h"] {
        let join = ShareGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "m".into(),
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        until("the state to be stored", || async {
            let joined: ShareGroupHeartbeatResponse = broker.client.call(&join, 1).await.unwrap();
            joined.assignment.is_some_and(|assigned| !assigned.topic_partitions.is_empty())
        })
        .await;
    }
    assert!(has_failed(&broker, 0));
    broker.stop().await;

    files.flip(Path::new("/data/__share_group_state-0/00000000000000000000.log"), 70, 0xff).unwrap();
    let broker = TestBroker::start(&files).await;
    until("the damage", || async { has_failed(&broker, 1) }).await;
    broker.stop().await;
}
