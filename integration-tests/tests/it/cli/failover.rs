//! `migrate --promote` and `--failback` between two brokers.

mod safety;

mod access;
mod differences;
mod mirror;

use std::path::Path;
use std::process::{Command, Stdio};

use ottla_client_sdk::Record;
use ottla_client_sdk::Uuid;
use ottla_integration_tests::broker::{free_port, programs};
use ottla_integration_tests::cli::{
    Mirror, TIMEOUT, end_of, finish, rows, run, run_with, said, said_with, text,
};
use ottla_integration_tests::clients::root;
use ottla_integration_tests::requests::{Topic, records};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, sdk, wait_until, work_directory};
use ottla_protocol::generated::alter_copies::WantedCopy;
use ottla_protocol::generated::append_batches::{AppendBatchesRequest, AppendBatchesResponse};
use ottla_protocol::records::Batches;
use ottla_protocol::wire::Records;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::standby::{CLAIM, NOTE, OPEN, SEAL, alter};

fn broker() -> Broker {
    BrokerOptions::default()
        .set("group.initial.rebalance.delay.ms", 0)
        .set("offsets.topic.num.partitions", 1)
        .set("transaction.state.log.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
        .set("ottla.registry.listener", format!("127.0.0.1:{}", free_port()))
        .start()
}

fn directory() -> TempDir {
    tempfile::tempdir_in(work_directory()).expect("a directory")
}

fn ottla(broker: &Broker, line: &str) -> Vec<Value> {
    rows(broker, &Vec::from_iter(line.split(' ')))
}

fn column(rows: &[Value], key: &str) -> Value {
    rows.iter().map(|row| row[key].clone()).collect()
}

fn of_kind(rows: &[Value], kind: &str) -> Vec<Value> {
    rows.iter().filter(|row| row["kind"] == kind).cloned().collect()
}

fn produce(broker: &Broker, topic: &str, lines: &str) {
    said_with(broker, &["produce", topic], lines.as_bytes());
}

fn values(broker: &Broker, topic: &str) -> Value {
    column(&ottla(broker, &format!("consume {topic}")), "value")
}

/// Waits until a command succeeds, and has these values in a column.
#[track_caller]
fn await_column(broker: &Broker, line: &str, key: &str, expected: &Value) {
    wait_until(TIMEOUT, &format!("{expected} from {line}"), || {
        let output = run(broker, &Vec::from_iter(line.split(' ').chain(["--output", "json"])));
        let rows = Vec::from_iter(
            serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().flatten(),
        );
        let found: Value = rows.iter().filter_map(|row| row.get(key).cloned()).collect();
        (output.status.success() && found == *expected).then_some(())
    });
}

#[track_caller]
fn assert_fails(broker: &Broker, line: &str, code: i32, words: &str) {
    let output = run_with(broker, &Vec::from_iter(line.split(' ')), b"refused\n");
    assert!(output.status.code() == Some(code) && text(&output.stderr).contains(words), "{line}: {output:?}");
}

fn fail_back(new: &Broker, old: &Broker, saved: &Path, more: &str) -> Vec<Value> {
    let line =
        format!("migrate --from {} --failback {} --finish --yes{more}", new.bootstrap(), saved.display());
    of_kind(&ottla(old, &line), "failback")
}

#[test]
fn the_drill_of_the_manual_works_as_written() {
    let page = std::fs::read_to_string(root().join("docs/data/failover.md")).expect("the page");
    let (_, drill) = page.split_once("## A drill").expect("the section");
    let script: String =
        drill.lines().filter_map(|line| line.strip_prefix("    ")).flat_map(|line| [line, "\n"]).collect();
    let (primary, standby, work) = (broker(), broker(), directory());
    let path = format!("{}:{}", programs().display(), std::env::var("PATH").expect("a path"));
    let mut shell = Command::new("bash");
    shell
        .args(["-e", "-o", "pipefail", "-c", &script])
        .current_dir(&work)
        .env("PATH", path)
        .env("OTTLA_CONFIG", "/dev/null");
    shell.env("PRIMARY", primary.bootstrap()).env("STANDBY", standby.bootstrap());
    let output = finish(shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()), b"");
    let printed = text(&output.stdout);
    assert!(output.status.success(), "{printed}{}", text(&output.stderr));
    let read = Vec::from_iter(printed.lines().filter_map(|line| line.parse::<u32>().ok()));
    assert_eq!((read, printed.lines().last()), (Vec::from_iter(61..=110), Some("stranded")), "{printed}");
}

#[test]
fn a_promotion_brings_offsets_and_quotas_and_shuts_out_the_mirror() {
    let (primary, standby, work) = (broker(), broker(), directory());
    let register = |broker: &Broker, kind: &str| {
        let file = work.path().join("schema.avsc");
        std::fs::write(&file, format!("\"{kind}\"")).expect("a file");
        ottla(broker, &format!("schema register {kind} {}", file.display()))[0]["id"].clone()
    };
    produce(&primary, "t", "0\n1\n2\n");
    produce(&primary, "other", "0\n");
    register(&primary, "long");
    ottla(&primary, "quota set alice --produce 10MiB");
    ottla(&primary, "acl add alice --allow read --topic t");
    ottla(&standby, "acl add own --allow read --topic t");
    let mut mirror = Mirror::start(&primary, &standby, &["--allow-wider-access"]);
    for offset in [2, 1] {
        ottla(&primary, &format!("group reset workers --share --topic t --to {offset}"));
        await_column(&standby, "group describe workers", "committed", &json!([offset]));
    }
    ottla(&primary, "acl remove alice --topic t --yes");
    ottla(&primary, "acl add bob --allow read --topic t");
    await_column(&standby, "acl list", "principal", &json!(["User:bob", "User:own"]));
    assert_eq!(ottla(&standby, "quota list").len(), 0, "they would throttle the mirror");

    assert_fails(&standby, "migrate --promote", 2, "--yes");
    assert_fails(&primary, "migrate --promote --yes", 3, "nothing to promote");
    ottla(&standby, "migrate --promote --dry-run");
    assert_fails(&standby, "produce t", 1, "POLICY_VIOLATION");
    let promoted = ottla(&standby, "migrate --promote --yes --exclude-topic other");
    assert_eq!(column(&of_kind(&promoted, "topic"), "forks")[1], json!([3]));
    assert!(promoted.last().expect("a summary")["age_ms"].is_u64());
    assert_eq!(ottla(&standby, "quota list").len(), 1);
    assert_eq!(register(&standby, "double"), 100_002);

    produce(&standby, "t", "new\n");
    produce(&primary, "t", "old\n");
    produce(&primary, "late", "old\n");
    ottla(&primary, "topic alter t --config retention.ms=1234567");
    ottla(&primary, "acl remove bob --topic t --yes");
    ottla(&primary, "acl add carol --allow read --topic t");
    produce(&primary, "other", "1\n");
    await_column(&standby, "consume other", "value", &json!(["0", "1"]));
    ottla(&standby, "migrate --promote --yes");
    assert_eq!(end_of(&mut mirror.0), Some(0));
    assert_eq!(end_of(&mut Mirror::start(&primary, &standby, &["--sync-acls"]).0), Some(0));
    assert_eq!(values(&standby, "t"), json!(["0", "1", "2", "new"]));
    assert_fails(&standby, "topic describe late", 3, "late");
    assert_eq!(column(&ottla(&standby, "acl list"), "principal"), json!(["User:bob", "User:own"]));
    assert_ne!(ottla(&standby, "config describe topic t retention.ms")[0]["value"], "1234567");
    let again = of_kind(&ottla(&standby, "migrate --promote --yes"), "topic");
    assert_eq!(column(&again, "result"), json!(["promoted earlier"; 3].to_vec()));

    // The old registry gives an id that the new one never hears of.
    register(&primary, "int");
    fail_back(&standby, &primary, work.path(), " --allow-wider-access");
    assert_eq!((register(&primary, "double"), register(&primary, "int")), (json!(100_002), json!(100_003)));
}

#[test]
fn a_planned_switch_keeps_the_records_in_both_directions() {
    let (first, second, saved) = (broker(), broker(), directory());
    ottla(&first, "topic create t --partitions 1 --config ottla.deletion.protection=true");
    produce(&first, "t", "0\n");
    ottla(&first, "group reset readers --topic t --to 1");
    ottla(&second, &format!("migrate --from {} --finish", first.bootstrap()));
    let ids = || [&first, &second].map(|broker| ottla(broker, "topic describe t")[0]["topic_id"].clone());
    let before = ids();
    assert!(before[0].is_string());
    let forwards =
        format!("migrate --from {} --failback {} --finish", second.bootstrap(), saved.path().display());
    assert_fails(&first, &forwards, 2, "--yes");
    assert_eq!(fail_back(&first, &second, saved.path(), "").len(), 0, "the wrong direction");

    for (turn, (new, old)) in
        [(&second, &first), (&first, &second), (&second, &first)].into_iter().enumerate()
    {
        produce(new, "t", &format!("{}\n", turn + 1));
        ottla(new, &format!("group reset readers --topic t --to {turn}"));
        assert_fails(old, &format!("migrate --from {} --finish", new.bootstrap()), 5, "--failback DIR");
        assert_eq!(column(&fail_back(new, old, saved.path(), ""), "result"), json!(["continued"]));
        assert_eq!(fail_back(new, old, saved.path(), "").len(), 0, "a repetition");
        assert_eq!(ottla(old, "group describe readers")[0]["committed"], turn);
    }
    assert_eq!((values(&first, "t"), ids()), (json!(["0", "1", "2", "3"]), before));
    // Only the replaced offsets are saved. The third failback has replaced the same ones as the first.
    assert_eq!(std::fs::read_dir(&saved).expect("a directory").count(), 2);
    for (name, offset) in [("committed-offsets.json", 1), ("committed-offsets.2.json", 0)] {
        let file = std::fs::read(saved.path().join(name)).expect("a file");
        let offsets: Value = serde_json::from_slice(&file).expect("JSON");
        assert_eq!((&offsets[0]["group"], &offsets[0]["offset"]), (&json!("readers"), &json!(offset)));
    }

    produce(&first, "t", "4\n");
    let _mirror =
        Mirror::start(&first, &second, &["--failback", saved.path().to_str().expect("text"), "--yes"]);
    await_column(&second, "consume t", "value", &json!(["0", "1", "2", "3", "4"]));
    assert_fails(
        &first,
        &format!("migrate --from {} --follow", second.bootstrap()),
        5,
        "is a standby of the target",
    );
}

#[test]
fn a_failback_saves_what_was_committed_and_is_missing_or_aborted_on_the_new_primary() {
    let (old, new, saved) = (broker(), broker(), directory());
    ottla(&old, "topic create t --partitions 1 --config ottla.deletion.protection=true");
    produce(&old, "t", "both\n");
    let mirror = Mirror::start(&old, &new, &[]);
    await_column(&new, "migrate --promote --dry-run", "notes", &json!([0]));
    sdk::run(async {
        let client = sdk::client(&old.bootstrap()).await;
        let start = async |id| client.producer().transactional(id).start().await.expect("a producer");
        let mut producers =
            [start("late").await, start("whole").await, start("aborted").await, start("open").await];
        let [late, whole, aborted, open] = producers.each_mut().map(|producer| producer.begin());
        for (transaction, value) in
            [(&late, "late"), (&whole, "whole"), (&aborted, "aborted"), (&open, "open")]
        {
            transaction.send(Record::to("t").value(value)).await.expect("queued").await.expect("written");
        }
        whole.commit().await.expect("committed");
        await_column(&new, "topic describe t", "end", &json!([6]));
        drop(mirror);
        late.commit().await.expect("committed");
        aborted.abort().await.expect("aborted");
        produce(&old, "t", "never copied\n");

        let promoted = of_kind(&ottla(&new, "migrate --promote --yes"), "transaction");
        assert_eq!(column(&promoted, "offset"), json!([1, 3, 4, 5]));
        assert_eq!(column(&promoted, "result"), json!(["aborted", "aborted", "aborted", "possibly partial"]));
        produce(&new, "t", "new\n");
        produce(&old, "twice", "old\n");
        produce(&new, "twice", "new\n");

        let file = saved.path().join("file");
        std::fs::write(&file, "").expect("a file");
        let line = format!("migrate --from {} --failback {} --finish --yes", new.bootstrap(), file.display());
        assert_fails(&old, &line, 2, "cannot save records");
        assert_eq!(
            column(&fail_back(&new, &old, saved.path(), " --dry-run"), "result"),
            json!(["would be replaced"; 2].to_vec())
        );
        produce(&old, "t", "stray\n");

        let done = fail_back(&new, &old, saved.path(), " --wait 0s");
        assert_eq!(column(&done, "saved_records"), json!([3, 1]));
        assert!(open.commit().await.is_err(), "its record is nowhere");
        assert_eq!(
            (values(&old, "t"), values(&old, "twice")),
            (json!(["both", "whole", "new"]), json!(["new"]))
        );
        said(&old, &["produce", "t", "--json", done[0]["file"].as_str().expect("a path")]);
    });
    assert_eq!(values(&old, "t"), json!(["both", "whole", "new", "late", "never copied", "stray"]));
    assert_fails(&old, "topic delete t --yes", 5, "protect");
}

#[test]
fn nothing_gives_way_to_a_cluster_that_was_never_promoted() {
    let (primary, other, saved) = (broker(), broker(), directory());
    for broker in [&primary, &other] {
        produce(broker, "t", "own\n");
    }
    let line =
        format!("migrate --from {} --failback {} --follow --yes", other.bootstrap(), saved.path().display());
    assert_fails(&primary, &line, 5, "must be the promoted standby");
    produce(&primary, "t", "still open\n");
}

fn topic_id(broker: &Broker) -> Uuid {
    Uuid::parse(ottla(broker, "topic describe t")[0]["topic_id"].as_str().expect("text")).expect("an id")
}

/// The origin of a copy of topic `t`.
fn origin(source: &Broker) -> String {
    let cluster_id = Connection::open(source.address()).metadata("t").cluster_id.expect("an id");
    format!("{cluster_id}/{}", topic_id(source))
}

/// Makes `t` a closed copy that has the source's batches with these base offsets.
fn copy_batches(source: &Broker, target: &Broker, offsets: &[i64]) -> WantedCopy {
    let topic = Topic { name: "t".to_owned(), id: topic_id(source) };
    let all = records(&Connection::open(source.address()).fetch(&topic, 0, 12));
    let kept = Batches::new(&all).flatten().filter(|batch| offsets.contains(&batch.header().base_offset.0));
    let bytes: Vec<u8> =
        kept.flat_map(|batch| [&batch.header().encode()[..], batch.payload()].concat()).collect();
    let mut connection = Connection::open(target.address());
    let topic_id = connection.create_topic("t", 1, &[]).id;
    let copy = WantedCopy { topic_id, origin: origin(source).into(), copy_epoch: 1, ..Default::default() };
    alter(target, CLAIM, std::slice::from_ref(&copy), &[]);
    let records = Records::Bytes(bytes.into());
    let request =
        AppendBatchesRequest { topic_id, copy_epoch: 1, timeout_ms: 20_000, records, ..Default::default() };
    assert_eq!(connection.ask::<_, AppendBatchesResponse>(&request, 0).error_code, 0);
    copy
}

fn saved_values(done: &[Value]) -> Value {
    let lines = std::fs::read_to_string(done[0]["file"].as_str().expect("a path")).expect("text");
    lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")["value"].take()).collect()
}

#[test]
fn a_promotion_and_a_failback_are_repeated_after_a_crash() {
    let (old, new, saved) = (broker(), broker(), directory());
    produce(&old, "t", "both\n");
    said_with(&old, &["produce", "t", "--transaction"], b"aborted there\n");
    await_column(&old, "consume t", "value", &json!(["both", "aborted there"]));
    // The promotion has stored its note, and has not appended the marker.
    let copy = copy_batches(&old, &new, &[0, 1]);
    let open = &of_kind(&ottla(&new, "migrate --promote --dry-run"), "transaction")[0];
    let aborted = json!([{"producer_id": open["producer_id"], "producer_epoch": open["producer_epoch"], "first_offset": 1}]);
    let fork = json!({"cut": {"start": 0, "end": 2, "tail": {}}, "end": 2, "aborted": aborted});
    let note = json!({"time_ms": 1, "is_promotion": true, "forks": {"0": fork}}).to_string().into();
    alter(&new, NOTE, &[WantedCopy { note, ..copy }], &[]);
    assert_eq!(end_of(&mut Mirror::start(&old, &new, &[]).0), Some(0));
    ottla(&new, "migrate --promote --yes");
    produce(&new, "t", "new\n");
    assert_eq!(column(&ottla(&new, "consume t"), "offset"), json!([0, 3]));

    // The failback has sealed the topic. It can be undone, and it can go on.
    let seal = || alter(&old, SEAL, &[WantedCopy { topic_id: topic_id(&old), ..Default::default() }], &[]);
    seal();
    assert_fails(&old, &format!("migrate --from {} --finish", new.bootstrap()), 5, "a failback was started");
    ottla(&old, "migrate --promote --yes");
    produce(&old, "t", "stray\n");
    seal();
    assert_eq!(saved_values(&fail_back(&new, &old, saved.path(), "")), json!(["aborted there", "stray"]));
    assert_eq!(values(&old, "t"), json!(["both", "new"]));
}

#[test]
fn a_failback_saves_the_gaps_in_the_tail_of_a_copy_that_has_no_note() {
    let (old, new, saved) = (broker(), broker(), directory());
    produce(&old, "t", "both\n");
    produce(&old, "t", "skipped\n");
    said_with(&old, &["produce", "t", "--transaction"], b"tail\n");
    await_column(&old, "consume t", "value", &json!(["both", "skipped", "tail"]));
    let copy = copy_batches(&old, &new, &[0, 2, 3]);
    alter(&new, OPEN, &[WantedCopy { end_offsets: vec![4], ..copy }], &[]);
    assert_eq!(saved_values(&fail_back(&new, &old, saved.path(), "")), json!(["skipped", "tail"]));
}

#[test]
fn a_failback_aborts_no_transaction_whose_id_is_hidden_from_it() {
    let old = BrokerOptions::default()
        .set("transaction.state.log.num.partitions", 1)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found", true)
        .start();
    let (new, saved) = (broker(), directory());
    produce(&old, "t", "both\n");
    ottla(&new, &format!("migrate --from {}", old.bootstrap()));
    sdk::run(async {
        let client = sdk::client(&old.bootstrap()).await;
        let mut producer = client.producer().transactional("hidden").start().await.expect("a producer");
        let transaction = producer.begin();
        transaction.send(Record::to("t").value("late")).await.expect("queued").await.expect("written");
        ottla(&old, "acl add other --allow describe --transactional-id hidden");
        let line = format!(
            "migrate --from {} --failback {} --finish --yes --wait 0s --allow-wider-access",
            new.bootstrap(),
            saved.path().display()
        );
        assert_fails(&old, &line, 5, "reports the transaction");
        ottla(&old, "acl remove other --transactional-id hidden --yes");
        transaction.commit().await.expect("committed");
    });
    assert_eq!(saved_values(&fail_back(&new, &old, saved.path(), " --allow-wider-access")), json!(["late"]));
}

#[test]
fn a_compacted_topic_is_replaced_if_the_new_primary_may_have_dropped_tombstones() {
    let (old, new, saved) = (broker(), broker(), directory());
    let keyed = br#"{"key": "k", "value": "v"}"#;
    for (topic, retention) in [("brief", "1"), ("long", "86400000")] {
        ottla(
            &old,
            &format!(
                "topic create {topic} --config cleanup.policy=compact --config delete.retention.ms={retention}"
            ),
        );
        said_with(&old, &["produce", topic, "--json"], keyed);
    }
    ottla(&new, &format!("migrate --from {}", old.bootstrap()));
    for topic in ["brief", "long"] {
        said_with(&new, &["produce", topic, "--json"], keyed);
    }
    assert_eq!(column(&fail_back(&new, &old, saved.path(), ""), "result"), json!(["replaced", "continued"]));
}
