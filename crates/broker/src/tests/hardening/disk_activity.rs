//! What a broker reports about the use of its disks.

use ottla_broker_clients::metrics::exposition;
use ottla_protocol::generated::explain_broker::{ExplainBrokerRequest, ExplainBrokerResponse, ExplainedDisk};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::pacing::Pacer;

use crate::tests::hardening::support::{NONE, TestBroker, batch};

async fn disks(broker: &TestBroker, topics: &[&str]) -> Vec<ExplainedDisk> {
    let written_topics = topics.iter().map(|name| (*name).into()).collect();
    let request = ExplainBrokerRequest { include_problems: true, written_topics, ..Default::default() };
    let response: ExplainBrokerResponse = broker.client.call(&request, 0).await.unwrap();
    response.disks
}

#[tokio::test(flavor = "multi_thread")]
async fn the_disks_of_a_topic_are_reported_with_their_writes() {
    let broker = TestBroker::start_with(&FaultyFiles::new(), &["log.dirs=/data,/more"]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));

    let all = disks(&broker, &[]).await;
    let paths: Vec<_> = all.iter().flat_map(|disk| &disk.paths).map(|path| path.as_str()).collect();
    assert_eq!(paths, ["/data", "/more"]);
    assert!(disks(&broker, &["other"]).await.is_empty());
    let [disk] = &disks(&broker, &["t"]).await[..] else { panic!("one partition is on one disk") };
    assert!(!disk.saturated);
    assert!(disk.classes.iter().any(|it| it.name.as_str() == "small_writes" && it.bytes_per_second > 0));
    assert!(exposition::text(&broker.shell.metrics).contains("ottla_log_dir_saturated{path=\"/more\"} 0"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_directories_on_one_device_are_one_disk() {
    let files = FaultyFiles::new();
    files.set_pacer(Pacer::unpaced());
    let broker = TestBroker::start_with(&files, &["log.dirs=/data,/more"]).await;
    let counts: Vec<_> = disks(&broker, &[]).await.iter().map(|disk| disk.paths.len()).collect();
    assert_eq!(counts, [2]);
    broker.stop().await;
}
