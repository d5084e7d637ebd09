//! The warnings of `ottla produce`.

use ottla_integration_tests::Broker;

use super::find::run;

fn check(broker: &Broker, options: &str, input: &str, expected: Option<&str>) {
    let (_, errors) = run(broker, &format!("produce {options}"), &format!("{input}\n{input}\n"), 0);
    assert_eq!(errors.matches("warning").count(), usize::from(expected.is_some()), "{options}: {errors}");
    assert!(errors.contains(expected.unwrap_or_default()), "{options}: {errors}");
}

#[test]
fn only_surprising_input_causes_a_warning() {
    let broker = Broker::start_default();
    check(&broker, "t", "v", Some("t did not exist and was created"));
    check(&broker, "other --transaction", "v", Some("was created"));
    check(&broker, "t", "v", None);

    let old = r#"{"value":"v","timestamp_ms":1000000000000}"#;
    check(&broker, "t --json", old, Some("retention"));
    check(&broker, "t --timestamp 2001-01-01T00:00:00Z", "v", Some("retention"));
    for (topic, setting) in [
        ("a", "retention.ms=-1"),
        ("b", "cleanup.policy=compact"),
        ("c", "message.timestamp.type=LogAppendTime"),
    ] {
        run(&broker, &format!("topic create {topic} --config {setting}"), "", 0);
        check(&broker, &format!("{topic} --key k --timestamp 2001-01-01T00:00:00Z"), "v", None);
    }

    check(&broker, "a --json", r#"{"value":"\ufffd","offset":0,"timestamp":5}"#, Some("U+FFFD"));
    check(&broker, "a --json", r#"{"value":"\ufffd","offset":0,"timestamp_ms":5}"#, None);
    check(&broker, "a -k :", "k:null", Some("tombstone"));
    check(&broker, "a --exact", "\u{fffd}", None);
}

#[test]
fn an_explicit_partitioner_overrides_the_input() {
    let broker = Broker::start_default();
    run(&broker, "topic create t crc --partitions 8", "", 0);
    // Murmur2 maps this key to partition 3, and CRC-32 to partition 2.
    let line = |partition: i32| format!(r#"{{"key":"abc","value":"v","partition":{partition}}}"#);
    check(&broker, "t --json --partitioner murmur2_random", &line(99), None);
    assert_eq!(run(&broker, "consume t --kcat-format %p", "", 0).0, "33");
    check(&broker, "t --json", &line(3), None);
    check(&broker, "t --json -p 1", &line(0), None);
    check(&broker, "t --json", &line(0), Some("not those of the keys"));
    check(&broker, "t --json", &line(2), Some("not those of the keys"));
    let (_, errors) = run(&broker, "produce t --json", &format!("{}\n{}\n", line(3), line(8)), 3);
    assert!(errors.contains("use --partitioner"), "{errors}");

    let keyed: String = (0..20).map(|n| format!("{n}:v\n")).collect();
    run(&broker, "produce crc -k : --partitioner consistent_random", &keyed, 0);
    check(&broker, "t --json", &run(&broker, "consume crc --output json", "", 0).0, None);
}
