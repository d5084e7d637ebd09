//! The replicas and the `min.insync.replicas` of restored topics.

use ottla_integration_tests::Cluster;
use ottla_integration_tests::cli::Mirror;

use super::*;

#[test]
fn a_restore_adds_replicas_and_names_topics_with_too_few() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let place = work.path().to_str().expect("a path");
    let cluster = Cluster::combined(&[("default.replication.factor", "3"), ("min.insync.replicas", "2")]);
    let ottla = |line: &str| rows(&cluster, &Vec::from_iter(line.split(' ')));
    let restore = |more: &[&str]| {
        let output = run(&cluster, &[&["restore", place][..], more].concat());
        assert!(output.status.success(), "{output:?}");
        text(&output.stderr)
    };
    let await_min_insync = |topic: &str, value: &str| {
        wait_until(TIMEOUT, "the setting", || {
            let settings = ottla(&format!("config describe topic {topic} --all"));
            settings.into_iter().find(|row| row["key"] == "min.insync.replicas" && row["value"] == value)
        });
    };
    let await_topics = |count: usize| {
        for node in &cluster.brokers {
            wait_until(TIMEOUT, "the topics", || {
                (rows(&node.address(), &["topic", "list"]).len() == count).then_some(())
            });
        }
    };
    ottla("topic create wide --partitions 2 --config min.insync.replicas=1");
    ottla("topic create thin --replicas 1 --config min.insync.replicas=1");
    await_topics(2);
    said_with(&cluster, &["produce", "wide"], b"a\n");
    said(&cluster, &["backup", place]);

    ottla("topic create recreated --partitions 1 --replicas 1");
    await_topics(3);
    for mode in ["--dry-run", "--quick"] {
        let notes = restore(&["--rename", "wide=recreated", "--rename", "thin=new", mode]);
        assert!(
            notes.contains("default.replication.factor=3: new\n") && !notes.contains("reduced"),
            "{notes}"
        );
        assert!(!notes.contains("settings are not copied"), "{notes}");
    }
    wait_until(TIMEOUT, "three replicas", || {
        let partitions = ottla("topic describe recreated");
        let counts = partitions.iter().filter_map(|row| Some(row["replicas"].as_array()?.len()));
        counts.eq([3, 3]).then_some(())
    });
    restore(&["-t", "wide", "--rename", "wide=chosen", "--config", "min.insync.replicas=1"]);
    for (topic, value) in [("chosen", "1"), ("recreated", "2"), ("new", "2")] {
        await_min_insync(topic, value);
    }
    let single = Broker::start_default();
    for attempt in ["first", "repeated"] {
        let notes = told(&single, &["restore", place], 0);
        assert_eq!(notes.matches("reduced to 1 on the target: wide\n").count(), 1, "{attempt}: {notes}");
        assert!(!notes.contains("settings are not copied"), "{notes}");
    }

    let of_single = work.path().join("single");
    let of_single = of_single.to_str().expect("a path");
    said(&single, &["backup", of_single]);
    ottla(&format!("restore {of_single} --topic thin --rename thin=grown"));
    await_topics(6);
    assert_eq!(ottla("topic describe grown")[0]["replicas"].as_array().map(Vec::len), Some(3));

    let _mirror = Mirror::start(&cluster, &single, &["--topic", "chosen"]);
    wait_until(TIMEOUT, "a note in the plan of the promotion", || {
        let notes = text(&run(&single, &["migrate", "--promote", "--dry-run"]).stderr);
        notes.contains("reduced to 1 on the target: chosen\n").then_some(())
    });
}
