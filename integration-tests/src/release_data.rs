//! What a release leaves in `fixtures/releases`, and every later version must find there: a data directory with all kinds of state, a
//! backup, a bucket and Iceberg tables. The release's own programs write them.

use std::io::Write as _;
use std::path::Path;
use std::process::Output;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{
    AlterCopiesRequest, AlterCopiesResponse, WantedCopy, WantedProblem,
};
use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse};
use serde_json::{Value, json};

use crate::cli::{ClusterAddress, TIMEOUT, command, finish, interrupt, rows, said, said_with, text};
use crate::memory_bucket::MemoryBucket;
use crate::wire::Connection;
use crate::{Broker, BrokerOptions, reference_data, wait_until};

/// The `ottla.version` that has brought tiered storage, deletion protection and the schema registry.
const BUCKET_LEVEL: i64 = 9;
/// The `ottla.version` that has brought the bucket's owner mark, standby clusters, backoff, resume points and GUIDs that cover rule sets.
const STANDBY_LEVEL: i64 = 10;
/// The `ottla.version` that has brought checksums of small files, cordoned brokers and a standby's problems.
const DISK_CHECKS_LEVEL: i64 = 11;
/// The `ottla.version` that has brought groups that wait for a restore, and more kinds of a standby's problems. Its release also has
/// Iceberg tables, and the security settings in backups.
const PENDING_GROUPS_LEVEL: i64 = 12;
/// The `ottla.version` of the release that has brought upsert tables and inferred columns.
const UPSERT_LEVEL: i64 = 13;
/// The level to which this version raises the data of earlier releases.
pub const LOWEST_LEVEL: i64 = 13;
/// Records of 1,000 bytes that make a segment large enough for a resume point.
const LONG_RECORDS: usize = 300;
const ORDER_SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
const GROUPS: [&str; 2] = ["--group shipping --group-protocol consumer", "--share workers"];
const PROBLEM_DETAIL: &str = "reported before the upgrade";
const WAITING_GROUP: &str = "waiting";
/// The action of AlterCopies that closes a topic for a copy.
const CLAIM: i8 = 1;
const CHANGE_STOCK: &str = "produce stock --key-separator = --tombstones";
const TIERED_RECORDS: &str = "cold 0\ncold 1\n";

/// A broker with its data and bucket in `place`. Nothing expires, since the fixtures are opened for years.
pub fn options(place: &Path, level: i64) -> BrokerOptions {
    let options = BrokerOptions::default()
        .directory(&place.join("data"))
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
        .set("offsets.retention.minutes", i32::MAX)
        .set("offsets.topic.num.partitions", 1)
        .set("transaction.state.log.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("group.share.heartbeat.interval.ms", 500)
        .set("group.share.min.heartbeat.interval.ms", 500);
    if level < BUCKET_LEVEL {
        return options;
    }
    options
        .set("ottla.registry.listener", "127.0.0.1:0")
        .set("remote.log.storage.system.enable", true)
        .set("ottla.remote.storage", format!("file://{}", place.join("bucket").display()))
        .set("remote.log.manager.task.interval.ms", 100)
        .set("log.retention.check.interval.ms", 100)
}

/// Sends a request to the schema registry until it succeeds.
fn ask_registry(broker: &Broker, method: &str, path: &str, body: &str) -> Value {
    let (method, path, body) = (method.into(), path.into(), body.to_owned().into());
    let request = CallRegistryRequest { method, path, body, ..Default::default() };
    wait_until(TIMEOUT, "the registry", || {
        let reply: CallRegistryResponse = Connection::open(broker.address()).ask(&request, 0);
        serde_json::from_slice(&reply.body).ok().filter(|_| reply.status == 200)
    })
}

fn long_records() -> String {
    format!("{}\n", "x".repeat(1000)).repeat(LONG_RECORDS)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs `ottla` in the directory `place`. It has to succeed.
fn run_in(place: &Path, broker: &Broker, line: &str, input: &str) {
    let mut command = command(broker, &words(line));
    let Output { status, stderr, .. } = finish(command.current_dir(place), input.as_bytes());
    assert!(status.success(), "ottla {line}: {}", text(&stderr));
}

/// Fills the empty directory `place` with the programs under test, whose highest `ottla.version` is `level`. The caller stops or
/// kills the broker.
pub fn write(level: i64, place: &Path) -> Broker {
    let broker = options(place, level).start();
    let run = |line: &str, input: &str| run_in(place, &broker, line, input);
    reference_data::write(broker.address());
    run("user create alice --new-password-file /dev/stdin", "secret\n");
    run("acl add alice --allow read --topic orders", "");
    run("quota set alice --produce 3MiB", "");
    run("config set group workers share.auto.offset.reset=earliest share.isolation.level=read_committed", "");

    let mut connection = Connection::open(broker.address());
    let orders = connection.create_topic("orders", 1, &[("retention.ms", "-1")]);
    let transaction = "produce orders --transaction --transactional-id billing";
    let mut aborting = command(&broker, &words(transaction)).spawn().expect("it starts");
    let mut input = aborting.stdin.take().expect("a pipe");
    writeln!(input, "aborted").expect("it reads");
    wait_until(TIMEOUT, "the record", || (connection.fetch(&orders, 0, 12).high_watermark > 0).then_some(()));
    interrupt(aborting.id());
    assert!(!aborting.wait().expect("own child").success());
    run(transaction, "read\n");
    GROUPS.iter().for_each(|group| run(&format!("consume orders --count 1 {group}"), ""));
    run(transaction, "unread\n");
    run("backup backup --topic orders", "");

    if level >= BUCKET_LEVEL {
        run("topic create typed tiered --config retention.ms=-1", "");
        run("schema register typed-value -", ORDER_SCHEMA);
        run("produce typed --schema typed-value", r#"{"id":7}"#);
        run("config set topic typed ottla.deletion.protection=true", "");
        run("produce tiered", TIERED_RECORDS);
        run("config set topic tiered remote.storage.enable=true local.retention.ms=1", "");
        let segment = place.join(format!("data/tiered-0/{:020}.log", 0));
        wait_until(TIMEOUT, "the segment to leave the disk", || (!segment.exists()).then_some(()));
    }
    if level >= STANDBY_LEVEL {
        run("config set group workers ottla.share.retry.backoff.ms=1500", "");
        run("topic create long --config retention.ms=-1", "");
        run("produce long", &long_records());
        write_standby(level, &mut connection);
        let rules = json!({"domainRules": [{"name": "mask", "type": "CEL_FIELD"}]});
        let version = json!({"schema": ORDER_SCHEMA, "ruleSet": rules}).to_string();
        let id = ask_registry(&broker, "POST", "/subjects/masked-value/versions", &version)["id"].take();
        let guid = ask_registry(&broker, "GET", &format!("/schemas/ids/{id}"), "")["guid"].take();
        std::fs::write(place.join("guid"), guid.as_str().expect("a GUID")).expect("a file");
    }
    if level >= PENDING_GROUPS_LEVEL {
        write_unfinished_restore(&mut connection);
        let lake = MemoryBucket::start(|_| None);
        table(&lake, &broker, "sync orders typed --once --no-maintenance");
        if level >= UPSERT_LEVEL {
            run("topic create stock --config retention.ms=-1", "");
            let changes = "apple={\"count\":3}\npear={\"count\":1}\nplum={\"count\":2}\n";
            for changes in [changes, "apple={\"count\":5}\npear=\n"] {
                run(CHANGE_STOCK, changes);
                table(&lake, &broker, "sync stock --upsert --infer-schema --once --no-maintenance");
            }
        }
        lake.save(&place.join("lake"));
    }
    // Small writes to many partitions go through the journal, which a kill leaves behind.
    run("topic create wide --partitions 8 --config retention.ms=-1", "");
    for _ in 0..2 {
        run(
            "produce wide --key-separator :",
            &(0..50).map(|key| format!("{key}:small\n")).collect::<String>(),
        );
    }
    if level >= DISK_CHECKS_LEVEL {
        run("config set broker 1 cordoned.log.dirs=*", "");
        wait_until(TIMEOUT, "the broker to be cordoned", || is_cordoned(&broker).then_some(()));
    }
    broker
}

/// Creates the topic `mirrored` as a mirror does, completes a round of it long ago, and reports a problem.
fn write_standby(level: i64, connection: &mut Connection) {
    const ROUND: i8 = 5;
    const REPORT: i8 = 9;
    let topic_id = connection.create_topic("mirrored", 1, &[]).id;
    let origin = format!("primary/{topic_id}").into();
    let claimed = WantedCopy { topic_id, origin, copy_epoch: 1, ..Default::default() };
    let copied = WantedCopy { round_time_ms: 1000, may_lack_tombstones: true, ..claimed.clone() };
    let problem = WantedProblem {
        kind: "deleted".into(),
        topic: "mirrored".into(),
        partition_index: -1,
        detail: PROBLEM_DETAIL.into(),
        since_ms: 1000,
        ..Default::default()
    };
    let access =
        (level >= PENDING_GROUPS_LEVEL).then(|| WantedProblem { kind: "access".into(), ..problem.clone() });
    let problems = [problem].into_iter().chain(access).collect();
    let reported = WantedCopy { round_time_ms: 1000, holder: 7, problems, ..claimed.clone() };
    let report = (level >= DISK_CHECKS_LEVEL).then_some((REPORT, reported));
    for (action, topic) in [(CLAIM, claimed), (ROUND, copied)].into_iter().chain(report) {
        alter_copy(connection, action, topic);
    }
}

/// Creates the topic `restoring` as a restore does, with a group that waits for its offsets.
fn write_unfinished_restore(connection: &mut Connection) {
    let topic_id = connection.create_topic("restoring", 1, &[]).id;
    let origin = format!("backup/{topic_id}").into();
    let pending_groups = vec![crc_fast::crc32_iscsi(WAITING_GROUP.as_bytes()).cast_signed()];
    alter_copy(
        connection,
        CLAIM,
        WantedCopy { topic_id, origin, holder: -7, pending_groups, ..Default::default() },
    );
}

fn alter_copy(connection: &mut Connection, action: i8, topic: WantedCopy) {
    let request = AlterCopiesRequest { action, topics: vec![topic], ..Default::default() };
    let reply: AlterCopiesResponse = connection.ask(&request, 0);
    assert_eq!((reply.error_code, reply.error_message), (0, None));
}

/// Runs `ottla table`, which has to succeed, and returns the lines of its output. A table stores its absolute location, so the tables are
/// in a bucket: a directory would have another path in each test.
fn table(lake: &MemoryBucket, broker: &Broker, words: &str) -> Vec<Value> {
    let output = finish(&mut lake.table_command(broker, words), b"");
    assert!(output.status.success(), "ottla table {words}: {output:?}");
    text(&output.stdout).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Checks that this version finds in `place` all that `write` has put there: at [`LOWEST_LEVEL`], and again after the newest level
/// is finalized and the broker killed.
pub fn check(level: i64, place: &Path) {
    check_restores(level, place);
    let mut broker = options(place, level).start();
    assert_eq!(finalized_level(&broker), LOWEST_LEVEL);
    check_state(&broker, level, 0);
    said(&broker, &words("cluster upgrade --yes"));
    broker.kill();
    broker.start();
    check_state(&broker, level, 1);
    if level >= STANDBY_LEVEL {
        let guid = std::fs::read_to_string(place.join("guid")).expect("the GUID that the release gave out");
        let schema = ask_registry(&broker, "GET", &format!("/schemas/guids/{guid}"), "");
        assert_eq!(schema["ruleSet"]["domainRules"][0]["name"], "mask");
    }
    if level >= BUCKET_LEVEL {
        // The release's bucket gets an owner mark if it has none, and takes further uploads.
        said_with(&broker, &words("produce tiered"), b"cold 2\n");
        wait_until(TIMEOUT, "the upload", || {
            (rows(&broker, &words("topic describe tiered"))[0]["local_start"] == 3).then_some(())
        });
        assert_eq!(said(&broker, &words("consume tiered")), format!("{TIERED_RECORDS}cold 2\n"));
        if level >= STANDBY_LEVEL {
            // The release's owner mark has other addresses, as after a move to new machines.
            said(&broker, &words("tier claim --yes"));
        }
        said(&broker, &words("tier verify"));
    }
    for group in GROUPS {
        assert_eq!(
            said(&broker, &words(&format!("consume orders --count 1 {group}"))),
            "unread\n",
            "{group}"
        );
    }
    said_with(&broker, &words("produce orders --transaction --transactional-id billing"), b"new\n");
    if level >= PENDING_GROUPS_LEVEL {
        said_with(&broker, &words("produce typed --schema typed-value"), br#"{"id":8}"#);
        check_tables(&broker, level, place);
    }

    // This version continues the release's backup.
    run_in(place, &broker, "backup backup --topic orders", "");
    let target = options(&place.join("restored-again"), level).start();
    run_in(place, &target, "restore backup", "");
    assert_eq!(said(&target, &words("consume orders")), "read\nunread\nnew\n");
}

/// Continues the release's tables. Each of their topics has got one record since.
fn check_tables(broker: &Broker, level: i64, place: &Path) {
    let lake = MemoryBucket::start(|_| None);
    lake.load(&place.join("lake"));
    for (topic, rows) in [("orders", 2), ("typed", 1)] {
        let matched = || table(&lake, broker, &format!("verify {topic}"))[0]["matched"].take();
        assert_eq!(matched(), rows, "the release's rows of {topic}");
        let events = table(&lake, broker, &format!("sync {topic} --once --no-maintenance"));
        let commits = events.iter().filter(|event| event["kind"] == "commit");
        assert_eq!(commits.filter_map(|commit| commit["rows"].as_u64()).sum::<u64>(), 1, "{events:?}");
        assert_eq!(matched(), rows + 1, "{topic}");
    }
    if level >= UPSERT_LEVEL {
        let matched = || table(&lake, broker, "verify stock")[0]["matched"].take();
        assert_eq!(matched(), 2, "the release's rows of stock");
        said_with(broker, &words(CHANGE_STOCK), b"apple={\"count\":8}\nplum=\n");
        table(&lake, broker, "sync stock --once --no-maintenance");
        assert_eq!(matched(), 1, "one row is replaced, and the other is deleted");
    }
}

fn check_restores(level: i64, place: &Path) {
    let target = options(&place.join("restored"), level).start();
    run_in(place, &target, "restore backup", "");
    assert_eq!(said(&target, &words("consume orders")), "read\nunread\n");
    if level >= BUCKET_LEVEL {
        run_in(place, &target, "restore bucket", "");
        assert_eq!(said(&target, &words("consume tiered")), TIERED_RECORDS);
    }
}

/// `before` is how often this directory has been checked already.
fn check_state(broker: &Broker, level: i64, before: i32) {
    let run = |line: &str| said(broker, &words(line));
    reference_data::check(broker.address(), true, before);
    assert_eq!(run("consume orders"), "read\nunread\n");
    assert_eq!(run("consume wide"), "small\n".repeat(100));
    assert!(run("user list").contains("alice"));
    assert!(run("acl list --topic orders").contains("alice"));
    assert!(run("quota list alice").contains("3MiB/s"));
    if level >= BUCKET_LEVEL {
        assert_eq!(run("consume typed --decode"), "{\"id\":7}\n");
        assert_eq!(run("consume tiered"), TIERED_RECORDS);
        let refusal = text(&crate::cli::run(broker, &words("topic delete typed --yes")).stderr);
        assert!(refusal.contains("ottla.deletion.protection"), "{refusal}");
    }
    if level >= STANDBY_LEVEL {
        assert!(run("config describe group workers ottla.share.retry.backoff.ms").contains("1500"));
        assert!(run("consume long") == long_records(), "the records behind a resume point");
        // The exit code is not 0: the broker has another port than the release had, and so may be a clone.
        let health = crate::cli::run(broker, &words("health --output json")).stdout;
        let standby = serde_json::from_slice::<Value>(&health).expect("a report")["standby"].take();
        let has_restore = level >= PENDING_GROUPS_LEVEL;
        assert_eq!(standby["incomplete"], u8::from(has_restore), "{standby}");
        assert_eq!(standby["pending_offsets"], json!(has_restore.then_some(["restoring"])), "{standby}");
        assert_eq!(standby["may_lack_tombstones"], json!(["mirrored"]), "{standby}");
        let has_problem = standby["problems"].to_string().contains(PROBLEM_DETAIL);
        assert_eq!(has_problem, level >= DISK_CHECKS_LEVEL, "{standby}");
        let has_new_kind = standby["problems"].to_string().contains(r#""kind":"access""#);
        assert_eq!(has_new_kind, level >= PENDING_GROUPS_LEVEL, "{standby}");
    }
    if level >= PENDING_GROUPS_LEVEL {
        let mut connection = Connection::open(broker.address());
        assert_eq!(connection.committed("shipping", "restoring", 1), Ok(vec![-1]));
        let waits = Err(ErrorCode::UnstableOffsetCommit.code());
        assert_eq!(connection.committed(WAITING_GROUP, "restoring", 1), waits);
    }
    assert_eq!(is_cordoned(broker), level >= DISK_CHECKS_LEVEL);
}

fn is_cordoned(broker: &Broker) -> bool {
    rows(broker, &["cluster"]).iter().any(|row| row["is_cordoned"] == true)
}

/// The cluster's `ottla.version`.
pub fn finalized_level(cluster: &impl ClusterAddress) -> i64 {
    let features = rows(cluster, &["cluster", "features"]);
    let row = features.iter().find(|row| row["feature"] == "ottla.version").expect("Ottla's feature");
    row["finalized"].as_i64().expect("a level")
}

/// The highest `ottla.version` that `programs` support, which a new cluster of theirs has.
pub fn highest_level(programs: &Path) -> i64 {
    finalized_level(&BrokerOptions::default().programs(programs).start())
}
