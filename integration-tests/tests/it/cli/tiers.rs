//! What an operator sees of tiered storage: `topic describe`, the console's page, and `doctor`.

use ottla_client_sdk::{Client, TopicPartition};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{TIMEOUT, rows, run, said, said_with, text};
use ottla_integration_tests::{BrokerOptions, http, wait_until, work_directory};
use serde_json::{Value, json};

#[test]
fn both_tiers_are_shown_and_a_bucket_that_is_gone_is_named() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let (bucket, port) = (work.path().join("bucket"), free_port());
    let place = format!("file://{}", bucket.display());
    let broker = BrokerOptions::default()
        .set("remote.log.storage.system.enable", true)
        .set("ottla.remote.storage", &place)
        .set("remote.log.manager.task.interval.ms", 50)
        .set("log.retention.check.interval.ms", 50)
        .set("ottla.http.listener", format!("127.0.0.1:{port}"))
        .set("ottla.console.hosts", "node")
        .start();
    let tiers = || {
        let row = rows(&broker, &["topic", "describe", "t"]).remove(0);
        (json!([row["beginning"], row["local_start"], row["uploaded_end"]]), row["remote_bytes"].as_i64())
    };
    let page = || http::get(port, "/console/topic?name=t").expect("a page").1;
    said(&broker, &["topic", "create", "t", "--config", "segment.bytes=1MiB"]);
    assert_eq!(tiers(), (json!([0, null, null]), None));
    assert!(page().contains("Start offset") && !page().contains("Local start"), "{}", page());
    said(&broker, &["config", "set", "topic", "t", "remote.storage.enable=true"]);
    assert_eq!(tiers(), (json!([0, 0, 0]), Some(0)));

    // Each record has a segment of its own, and the last segment is not closed.
    said_with(&broker, &["produce", "t"], format!("{}\n", "x".repeat(600_000)).repeat(3).as_bytes());
    let until =
        |what, offsets: Value| wait_until(TIMEOUT, what, || Some(tiers()).filter(|it| it.0 == offsets));
    until("the uploads", json!([0, 0, 2]));
    said(&broker, &["config", "set", "topic", "t", "local.retention.bytes=1000000"]);
    let (_, bytes) = until("the local retention", json!([0, 1, 2]));
    assert!(bytes.is_some_and(|bytes| (1_200_000..1_201_000).contains(&bytes)), "{bytes:?}");
    assert!(said(&broker, &["topic", "describe", "t"]).contains("LOCAL START"));
    let row = r#"<td>0</td><td class="num">1</td><td class="num">2</td><td class="num">1.1"#;
    assert!(page().contains(row), "{}", page());

    // What is uploaded then ends below the beginning.
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let purged = runtime.block_on(async {
        Client::connect(&broker.bootstrap())
            .await?
            .admin()
            .delete_records(&TopicPartition::new("t", 0), 3)
            .await
    });
    assert_eq!(purged.expect("a purge"), 3);
    assert_eq!(tiers().0[2], 3);

    assert!(said(&broker, &["doctor", "--timeout", "20s"]).contains(&format!("broker 1 can use {place}")));
    std::fs::rename(&bucket, work.path().join("elsewhere")).expect("the bucket");
    let output = wait_until(TIMEOUT, "the doctor to fail", || {
        Some(run(&broker, &["doctor", "--timeout", "20s"])).filter(|output| output.status.code() == Some(1))
    });
    assert!(text(&output.stdout).contains(&format!("broker 1 cannot use {place}")), "{output:?}");
}
