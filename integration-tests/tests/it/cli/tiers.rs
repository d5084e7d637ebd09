//! What an operator sees of tiered storage: `topic describe`, the console's page, `doctor`, `health` and `tier`.

use ottla_client_sdk::{Client, TopicPartition};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{TIMEOUT, rows, run, said, said_with, text};
use ottla_integration_tests::{Broker, BrokerOptions, http, wait_until, work_directory};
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
    let remote = http::get(port, "/console/record?topic=t&partition=0&offset=0").expect("a page").1;
    assert!(remote.contains("xxxxxxxx"), "the console reads from remote storage: {remote}");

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

#[test]
fn restored_disks_keep_their_records_and_claim_the_bucket_beside_the_other_history() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let (place, port) = (format!("file://{}/bucket", work.path().display()), free_port());
    let start = |data: &str| {
        let options = BrokerOptions::default().directory(&work.path().join(data)).port(port);
        let options =
            options.set("remote.log.storage.system.enable", true).set("ottla.remote.storage", &place);
        options
            .set("remote.log.manager.task.interval.ms", 50)
            .set("log.retention.check.interval.ms", 50)
            .start()
    };
    let local_start = |broker: &Broker| rows(broker, &["topic", "describe", "t"])[0]["local_start"].clone();
    let until_uploaded = |broker: &Broker, end: i64| {
        wait_until(TIMEOUT, "the upload", || (local_start(broker) == end).then_some(()))
    };
    let code = |broker: &Broker, words: &[&str]| run(broker, words).status.code().expect("an exit code");
    let mut original = start("data");
    said(
        &original,
        &[
            "topic",
            "create",
            "t",
            "-c",
            "remote.storage.enable=true",
            "-c",
            "local.retention.ms=1",
            "-c",
            "file.delete.delay.ms=0",
        ],
    );
    said_with(&original, &["produce", "t"], b"shared\n");
    until_uploaded(&original, 1);
    original.stop();
    let copied =
        std::process::Command::new("cp").args(["-r", "data", "snapshot"]).current_dir(work.path()).status();
    assert!(copied.expect("cp is there").success());
    original.start();
    said_with(&original, &["produce", "t"], b"other\nother\n");
    until_uploaded(&original, 3);
    // While the snapshot's manifest exists, the files of one further revision look like an interrupted upload, and not like another history.
    wait_until(TIMEOUT, "the removal of the old manifest", || {
        let mut find = std::process::Command::new("find");
        let found = find.args(["bucket", "-name", "*.manifest"]).current_dir(work.path()).output();
        (text(&found.expect("find is there").stdout).lines().count() == 1).then_some(())
    });
    original.stop();

    let restored = start("snapshot");
    said_with(&restored, &["produce", "t"], b"own\n");
    wait_until(TIMEOUT, "health to fail", || (code(&restored, &["health"]) == 1).then_some(()));
    assert!(text(&run(&restored, &["cluster", "health"]).stderr).contains("ottla tier claim"));
    let refused = [
        &["tier", "verify"][..],
        &["tier", "claim"],
        &["tier", "verify", "-t", "u"],
        &["tier", "repair", "--yes"],
    ];
    assert_eq!(refused.map(|words| code(&restored, words)), [1, 2, 3, 5]);
    assert_eq!(local_start(&restored), 1);

    let claimed = said(&restored, &["tier", "claim", "--yes"]);
    assert!(claimed.contains("(claim 1)") && claimed.contains("--before-claim 1"), "{claimed}");
    until_uploaded(&restored, 2);
    assert_eq!(said(&restored, &["consume", "t"]), "shared\nown\n");
    assert_eq!([code(&restored, &["tier", "verify"]), code(&restored, &["health"])], [0, 0]);
    let target = Broker::start_default();
    said(&target, &["restore", &place]);
    let mistyped = run(&target, &["restore", &place, "--before-claim", "2", "--rename", "t=u"]);
    assert_eq!(mistyped.status.code(), Some(3));
    assert!(text(&mistyped.stderr).contains("the number of its last claim is 1"));
    // The owner mark is outside the topic's directory.
    let mut find = std::process::Command::new("find");
    let claim_file = find.arg(work.path().join("bucket")).args(["-name", "claim-1.*"]).output();
    let claim_file = text(&claim_file.expect("find is there").stdout);
    let of_topic = claim_file.rsplitn(3, '/').last().expect("TOPIC/PARTITION/FILE");
    let mistyped = run(&target, &["restore", of_topic, "--before-claim", "2", "--rename", "t=v"]);
    assert_eq!(mistyped.status.code(), Some(3), "{}", text(&mistyped.stderr));
    assert!(text(&mistyped.stderr).contains("no files from claim 2"), "{}", text(&mistyped.stderr));
    said(&target, &["restore", of_topic, "--before-claim", "1", "--rename", "t=v"]);
    assert_eq!(said(&target, &["consume", "v"]), "shared\nother\nother\n");
    let repeated = said(&restored, &["tier", "claim", "--yes"]);
    assert!(repeated.contains("(claim 2)") && repeated.contains("If an earlier claim"), "{repeated}");
    said(&target, &["restore", &place, "--before-claim", "1", "--rename", "t=u"]);
    assert_eq!(
        ["t", "u"].map(|topic| said(&target, &["consume", topic])),
        ["shared\nown\n", "shared\nother\nother\n"]
    );
    let claimed = rows(&restored, &["tier", "claim", "--yes"]);
    assert!(
        matches!(&claimed[..], [claim, row] if claim["claim"] == 3 && row["topic"] == "t"),
        "{claimed:?}"
    );
}
