//! Topics that are protected from deletion.

use ottla_protocol::generated::ErrorCode::{PolicyViolation, TopicDeletionDisabled};
use ottla_storage::files::faulty::FaultyFiles;

use crate::tests::hardening::support::{NONE, TestBroker, batch, code};

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_topic_keeps_its_records_until_that_is_lifted() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &[("ottla.deletion.protection", "true")]).await, NONE);
    assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));
    assert_eq!(broker.delete_records("t", -1).await.0, code(PolicyViolation));
    assert_eq!(broker.delete("t").await, code(TopicDeletionDisabled));
    assert_eq!(broker.bounds("t").await, (0, 3));
    broker.configure("t", "ottla.deletion.protection", "false").await;
    assert_eq!(broker.delete_records("t", -1).await, (NONE, 3));
    assert_eq!(broker.delete("t").await, NONE);
    broker.stop().await;
}
