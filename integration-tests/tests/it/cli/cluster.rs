//! The command `ottla` while brokers fail and programs hang.

use std::io::Write;
use std::time::Duration;

use ottla_client_sdk::{Client, StartAt, TopicPartition};
use ottla_integration_tests::cli::{
    TIMEOUT, end_of, interrupt, lines_of, quick_groups, rows, run, said, said_with, spawn, text,
};
use ottla_integration_tests::{Broker, Cluster, wait_until};
use ottla_test_support::InTime as _;
use serde_json::{Value, json};

fn numbers(range: std::ops::Range<u32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

#[test]
fn a_leader_that_dies_is_told_and_costs_no_record() {
    let mut cluster = Cluster::start(&[]);
    said(&cluster, &["topic", "create", "t", "--partitions", "1"]);
    let mut reader = spawn(&cluster, &["consume", "t", "--follow"]);
    let read = lines_of(reader.stdout.take());
    let mut writer = spawn(&cluster, &["produce", "t"]);
    let mut stdin = writer.stdin.take().expect("piped");
    let expect = |range: std::ops::Range<u32>| {
        for number in range {
            let found = read.recv_timeout(TIMEOUT).in_time("the next record");
            assert_eq!(found, number.to_string());
        }
    };
    stdin.write_all(numbers(0..500).as_bytes()).expect("it reads");
    expect(0..500);

    let leader = rows(&cluster, &["topic", "describe", "t"])[0]["leader"].as_u64().expect("a leader");
    let dead = usize::try_from(leader).expect("small") - 1;
    cluster.brokers[dead].kill();
    stdin.write_all(numbers(500..1000).as_bytes()).expect("it reads");
    drop(stdin);
    expect(500..1000);
    let written = writer.wait_with_output().expect("it ran");
    // It may have printed before that it waits for a broker.
    assert!(text(&written.stderr).ends_with("1000 records to t\n"), "{}", text(&written.stderr));
    interrupt(reader.id());
    assert_eq!(end_of(&mut reader), Some(0));

    wait_until(TIMEOUT, "the dead replica to be missed", || {
        // Until the broker is fenced, it is only reported as unreachable.
        let health = run(&cluster, &["cluster", "health"]);
        (health.status.code() == Some(1) && text(&health.stdout).contains("under-replicated")).then_some(())
    });
    let trouble = run(&cluster, &["cluster", "health", "--output", "json"]);
    let trouble: Value = serde_json::from_slice(&trouble.stdout).expect("one partition");
    assert_eq!((&trouble["topic"], &trouble["trouble"]), (&json!("t"), &json!("under-replicated")));
    let health = run(&cluster, &["health"]);
    assert_eq!(health.status.code(), Some(1));
    assert!(text(&health.stdout).starts_with("unhealthy: brokers 2, "), "{}", text(&health.stdout));
    let quorum = rows(&cluster, &["cluster", "quorum"]);
    let count = |role: &str| quorum.iter().filter(|node| node["role"] == role).count();
    assert_eq!((count("leader"), count("voter")), (1, 2), "{quorum:?}");

    cluster.brokers[dead].start();
    cluster.brokers[dead].wait_ready();
    wait_until(TIMEOUT, "all to be well again", || run(&cluster, &["health"]).status.success().then_some(()));
}

#[test]
fn replicas_move_to_other_brokers_and_a_broker_is_given_up() {
    let mut cluster = Cluster::start(&[]);
    said(&cluster, &["topic", "create", "t", "--partitions", "4", "--replicas", "1"]);
    said_with(&cluster, &["produce", "t"], numbers(0..400).as_bytes());
    let planned = rows(&cluster, &["topic", "move", "t", "--to", "2-3", "--replicas", "2", "--dry-run"]);
    assert!(
        planned.iter().all(|row| row["to"] == json!([2, 3]) || row["to"] == json!([3, 2])),
        "{planned:?}"
    );
    assert!(rows(&cluster, &["topic", "move"]).is_empty(), "nothing was to move yet");
    assert_eq!(rows(&cluster, &["topic", "move", "t", "--to", "2-3", "--replicas", "2"]), planned);
    let partitions = || rows(&cluster, &["topic", "describe", "t"]);
    wait_until(TIMEOUT, "all to have moved", || rows(&cluster, &["topic", "move"]).is_empty().then_some(()));
    said(&cluster, &["topic", "elect"]);
    wait_until(TIMEOUT, "each to lead its share", || {
        let leaders = partitions().iter().map(|row| row["leader"].as_i64()).collect::<Vec<_>>();
        let led = |id| leaders.iter().filter(|leader| **leader == Some(id)).count();
        ([2, 3].map(led) == [2, 2]).then_some(())
    });
    assert_eq!(said(&cluster, &["consume", "t"]).lines().count(), 400);

    let unregister = ["cluster", "unregister", "1"];
    assert_eq!(run(&cluster, &unregister).status.code(), Some(2), "it lives");
    let strict = ["topic", "create", "strict", "--replicas", "3", "--config", "min.insync.replicas=3"];
    said(&cluster, &strict);
    cluster.brokers[0].stop();
    wait_until(TIMEOUT, "it to be shown as fenced", || {
        let fenced =
            rows(&cluster, &["cluster"]).iter().map(|row| row["is_fenced"] == true).collect::<Vec<_>>();
        (fenced == [true, false, false]).then_some(())
    });
    let top = run(&cluster, &["top", "topics", "--window", "1s", "--output", "json"]);
    assert!(top.status.code() == Some(1) && text(&top.stdout).contains(r#""is_complete":false"#), "{top:?}");
    wait_until(TIMEOUT, "it to be shown as eligible", || {
        let described = rows(&cluster, &["topic", "describe", "strict"]);
        (described[0]["eligible_leader_replicas"] == json!([1])).then_some(())
    });
    assert!(said(&cluster, &["topic", "describe", "strict"]).contains("LAST ELIGIBLE"));
    assert!(!said(&cluster, &["topic", "describe", "t"]).contains("ELIGIBLE"));
    wait_until(TIMEOUT, "all to know that it is gone", || {
        run(&cluster, &unregister).status.success().then_some(())
    });
    assert_eq!(run(&cluster, &unregister).status.code(), Some(3), "it is gone");
}

#[test]
fn a_cordoned_broker_gets_nothing_new_and_a_move_to_a_dead_one_says_why_it_waits() {
    let mut cluster = Cluster::combined(&[]);
    let await_first = |cluster: &Cluster, is_cordoned: bool, leads: i64, holds: i64| {
        wait_until(TIMEOUT, "the state of broker 1", || {
            let row = rows(cluster, &["cluster"]).remove(0);
            (row["is_cordoned"] == is_cordoned && row["leads"] == leads && row["holds"] == holds)
                .then_some(())
        });
    };
    said(&cluster, &["topic", "create", "t", "--partitions", "3", "--replicas", "2"]);
    assert_eq!(run(&cluster, &["cluster", "cordon", "9"]).status.code(), Some(3));
    assert_eq!(said(&cluster, &["cluster", "cordon", "1"]), "broker 1: cordoned\n");
    let refused = run(&cluster, &["topic", "create", "u", "--replicas", "3"]);
    assert!(text(&refused.stderr).contains("cordoned"), "{}", text(&refused.stderr));
    said(&cluster, &["cluster", "uncordon", "1"]);
    let drained = run(&cluster, &["cluster", "balance", "--drain", "1", "--cordon", "--execute"]);
    assert!(drained.status.success(), "{}", text(&drained.stderr));
    said(&cluster, &["topic", "create", "u", "--partitions", "3", "--replicas", "2"]);
    await_first(&cluster, true, 0, 0);
    let refused = run(&cluster, &["cluster", "balance", "--drain", "2"]);
    assert!(text(&refused.stderr).contains("run `ottla cluster uncordon 1`, or add"), "{refused:?}");
    assert!(!text(&run(&cluster, &["health"]).stderr).contains("are cordoned"));
    let refused = run(&cluster, &["topic", "move", "u", "--to", "1,2", "--dry-run"]);
    assert!(
        !refused.status.success() && text(&refused.stderr).contains("broker 1 is cordoned"),
        "{refused:?}"
    );
    let setting = format!("cordoned.log.dirs={}", cluster.brokers[0].directory().display());
    said(&cluster, &["config", "set", "broker", "1", &setting]);
    let replaced = run(&cluster, &["cluster", "uncordon", "1"]);
    assert!(text(&replaced.stderr).contains(&setting), "{replaced:?}");
    said(&cluster, &["cluster", "cordon", "1"]);

    cluster.brokers[0].stop();
    wait_until(TIMEOUT, "it to be fenced", || {
        (rows(&cluster, &["cluster"])[0]["is_fenced"] == true).then_some(())
    });
    said(&cluster, &["cluster", "uncordon", "1"]);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let admin = Client::connect(&cluster.brokers[1].address()).await.expect("it runs").admin();
        admin
            .reassign_partitions(&[(TopicPartition::new("t", 0), vec![1, 2])])
            .await
            .expect("it is uncordoned");
    });
    await_first(&cluster, false, 0, 1);
    let mut mover = spawn(&cluster, &["topic", "move", "--wait"]);
    let remarks = lines_of(mover.stderr.take());
    wait_until(TIMEOUT, "the reason", || {
        remarks.try_iter().find(|line| line.contains("broker 1, is offline"))
    });
    interrupt(mover.id());
    end_of(&mut mover);

    let mut drainer = spawn(&cluster, &["cluster", "balance", "--drain", "3", "--cordon", "--execute"]);
    wait_until(TIMEOUT, "the cordon despite the stuck move", || {
        (rows(&cluster, &["cluster"])[2]["is_cordoned"] == true).then_some(())
    });
    interrupt(drainer.id());
    end_of(&mut drainer);
}

#[test]
fn voters_leave_two_at_a_time_and_levels_are_shown() {
    let cluster = Cluster::combined(&[]);
    let remove = |nodes: &[&str]| run(&cluster, &[&["cluster", "remove-voter"][..], nodes].concat());
    assert_eq!(remove(&["9"]).status.code(), Some(3), "there is none");
    let alone = remove(&["3"]);
    assert_eq!(alone.status.code(), Some(2));
    assert!(text(&alone.stderr).contains("2 voters would be left"), "{}", text(&alone.stderr));
    let both = remove(&["2", "3"]);
    assert!(both.status.success(), "{}", text(&both.stderr));
    assert_eq!(text(&both.stdout), "node 2: removed from the voters\nnode 3: removed from the voters\n");
    let quorum = rows(&cluster, &["cluster", "quorum"]);
    let votes = quorum.iter().filter(|node| node["role"] != "observer").map(|node| node["node"].as_i64());
    assert_eq!(votes.collect::<Vec<_>>(), [Some(1)], "{quorum:?}");

    let features = rows(&cluster, &["cluster", "features"]);
    let own = features.iter().find(|row| row["feature"] == "ottla.version").expect("the cluster's own");
    assert_eq!(own["finalized"], own["highest"], "a new cluster begins with the highest");
    assert!(said(&cluster, &["cluster", "upgrade"]).ends_with("is finalized already\n"));
    assert_eq!(run(&cluster, &["cluster", "upgrade", "nope"]).status.code(), Some(3));
}

#[test]
fn a_change_that_nobody_can_decide_is_told_with_its_cause() {
    let mut cluster = Cluster::combined(&[]);
    for node in &mut cluster.brokers[1..] {
        node.kill();
    }
    let created = run(&cluster, &["topic", "create", "t"]);
    assert_eq!(created.status.code(), Some(4));
    let why = text(&created.stderr);
    assert!(why.contains("the metadata quorum has no leader"), "{why}");
}

#[test]
fn a_second_signal_ends_what_waits_for_the_cluster() {
    let mut broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    let mut writer = spawn(&broker, &["produce", "t", "--verbose"]);
    let (acknowledged, remarks) = (lines_of(writer.stdout.take()), lines_of(writer.stderr.take()));
    let mut stdin = writer.stdin.take().expect("piped");
    // More than pipes and buffers can hold, so that some records have been sent once everything is written.
    let line = [&[b'x'; 1023][..], b"\n"].concat();
    let mut write = || (0..4096).for_each(|_| stdin.write_all(&line).expect("it reads"));
    write();
    broker.kill();
    write();
    interrupt(writer.id());
    while !remarks.recv_timeout(TIMEOUT).in_time("it says that it waits").contains("Ctrl-C again") {}
    interrupt(writer.id());
    assert_eq!(end_of(&mut writer), Some(130));
    drop(acknowledged);
}

/// The command has read all input, so it only waits for the cluster.
#[test]
fn a_signal_ends_the_wait_for_acknowledgements() {
    let mut broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    let mut writer = spawn(&broker, &["produce", "t", "--verbose"]);
    let (acknowledged, remarks) = (lines_of(writer.stdout.take()), lines_of(writer.stderr.take()));
    let mut stdin = writer.stdin.take().expect("piped");
    stdin.write_all(b"first\n").expect("it reads");
    assert_eq!(acknowledged.recv_timeout(TIMEOUT).as_deref(), Ok("t-0 offset 0"));
    broker.kill();
    stdin.write_all(b"second\nthird\n").expect("it reads");
    drop(stdin);
    while !remarks.recv_timeout(TIMEOUT).in_time("it says that it waits").contains("Ctrl-C to stop waiting") {
    }
    interrupt(writer.id());
    assert_eq!(end_of(&mut writer), Some(130));
    let told: Vec<String> = remarks.iter().collect();
    assert!(told.iter().any(|line| line.contains("interrupted: 2 records are not acknowledged")), "{told:?}");
}

#[test]
fn a_program_that_hangs_is_found() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n2\n3\n");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut member = runtime.block_on(async {
        let client = Client::connect(&broker.bootstrap()).await.expect("a broker");
        let group = client.consumer().start_at(StartAt::Beginning).group("g").subscribe(["t"]);
        let mut member = group.commit_every(None).start().expect("a member");
        member.recv().await.expect("a record");
        member.handle().commit().await.expect("committed");
        member
    });
    // It has just committed, so it takes some seconds until the partition counts as stuck.
    let stuck = wait_until(TIMEOUT, "the verdict", || {
        let partition = rows(&broker, &["group", "why", "g"]).pop().expect("the partition comes last");
        (partition["progress"] != "moving").then_some(partition)
    });
    let why = stuck["reason"].as_str().expect("a text");
    assert_eq!((&stuck["progress"], &stuck["lag"]), (&json!("stuck"), &json!(2)), "{why}");
    assert!(why.contains("ottla last committed offset 1") && why.contains(" s ago (lag 2)"), "{why}");
    runtime.block_on(async {
        member.recv().await.expect("a record");
        member.close().await.expect("closed");
    });
    runtime.shutdown_timeout(Duration::from_secs(1));
}

#[test]
fn checks_name_the_nodes_that_they_could_not_check() {
    let mut cluster = Cluster::start(&[("ottla.audit.topic.enable", "true")]);
    wait_until(TIMEOUT, "the audit topic", || run(&cluster, &["audit"]).status.success().then_some(()));
    // The first broker creates the topic, and the brokers that register later get their replicas by a reassignment.
    wait_until(TIMEOUT, "three replicas in sync", || {
        let output = run(&cluster, &["topic", "describe", "__ottla_audit", "--output", "json"]);
        let partition: Value = serde_json::from_slice(&output.stdout).ok()?;
        (partition["in_sync_replicas"].as_array()?.len() == 3).then_some(())
    });
    cluster.brokers[2].stop();
    let address = cluster.brokers[0].address();
    let offline = "broker 3 could not be checked: it is offline";
    for (line, code, expected) in [
        ("cluster health", 1, "broker 3 is offline"),
        ("doctor", 1, offline),
        ("audit", 1, offline),
        (
            "errors --output json",
            1,
            r#"{"kind":"incomplete","text":"the errors of broker 3 are unavailable"}"#,
        ),
        ("top topics", 1, "no history from broker 3"),
        ("security check", 1, "incomplete: broker 3 could not be checked"),
        ("topic why __ottla_audit --output json", 1, "the errors of broker 3 are unavailable"),
    ] {
        wait_until(TIMEOUT, line, || {
            let output = run(&address, &line.split(' ').collect::<Vec<_>>());
            let is_named = [&output.stdout, &output.stderr].iter().any(|it| text(it).contains(expected));
            (is_named && output.status.code() == Some(code)).then_some(())
        });
    }
}

#[test]
fn commands_advise_uncordoning_if_all_brokers_are_cordoned() {
    let broker = Broker::start_default();
    for (arguments, code) in
        [(&["cluster", "cordon", "1"][..], 0), (&["health"][..], 0), (&["topic", "create", "t"][..], 5)]
    {
        let output = run(&broker, arguments);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(text(&output.stderr).contains("`ottla cluster uncordon BROKER`"), "{output:?}");
    }
}
