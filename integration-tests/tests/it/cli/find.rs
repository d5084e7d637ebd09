//! The filters of `ottla consume`, and the input and partitioners of `ottla produce`.

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{run_with, text};
use ottla_integration_tests::{Broker, BrokerOptions};

/// Checks the exit code, and returns standard output and standard error.
pub(super) fn run(broker: &Broker, line: &str, input: &str, code: i32) -> (String, String) {
    let output = run_with(broker, &line.split(' ').collect::<Vec<_>>(), input.as_bytes());
    assert_eq!(output.status.code(), Some(code), "{line}: {}", text(&output.stderr));
    (text(&output.stdout), text(&output.stderr))
}

#[test]
fn filters_select_json_and_encoded_records_and_report_what_cannot_be_searched() {
    let broker =
        BrokerOptions::default().set("ottla.registry.listener", format!("127.0.0.1:{}", free_port())).start();
    let avro = r#"{"type":"record","name":"A","fields":[{"name":"sum_due","type":"long"}]}"#;
    run(&broker, "schema register avro -", avro, 0);
    run(&broker, "schema register proto -", "syntax = \"proto3\"; message P { int64 sum_due = 1; }", 0);
    for options in ["-H by=json", "-H by=avro --schema avro", "--schema proto"] {
        run(&broker, &format!("produce t -k = {options}"), "a={\"sum_due\":9}\nab={\"sum_due\":10}\n", 0);
    }
    for (filters, offsets) in [
        ("--key a", "024"),
        ("--key ab --count 2", "13"),
        ("--where sum_due>9", "135"),
        ("--where sum_due=9 --header by!=json", "2"),
        ("--header by~o --header by~s", "01"),
        ("--where other!=1", ""),
    ] {
        assert_eq!(
            run(&broker, &format!("consume t --kcat-format %o {filters}"), "", 0).0,
            offsets,
            "{filters}"
        );
    }
    for wrong in ["--key a --group g", "--where a=1 --share g", "--header by"] {
        run(&broker, &format!("consume t --idle-exit 1s {wrong}"), "", 2);
    }
    run(&broker, "produce t --exact", "\0\0\0\0\x63?\n", 0);
    let (found, errors) = run(&broker, "consume t --kcat-format %o --where sum_due=9", "", 1);
    assert!(found == "024" && errors.contains("1 of 7 records could not be decoded"), "{found} {errors}");
}

#[test]
fn the_option_the_client_file_or_kcats_options_select_the_partitioner() {
    let (broker, directory) = (Broker::start_default(), tempfile::tempdir().expect("a directory"));
    let file = directory.path().join("client.properties");
    std::fs::write(&file, "partitioner=consistent_random\n").expect("written");
    run(&broker, "topic create t --partitions 8", "", 0);
    // The key's murmur2 hash is 0x1c94221b, and its CRC-32 is 0x352441c2.
    for (line, partition) in [
        ("produce t -k :", "t-3"),
        ("-P -t t -K:", "t-2"),
        ("-P -t t -K: --partitioner murmur2_random", "t-3"),
        (&format!("produce t -k : --command-config {}", file.display()), "t-2"),
    ] {
        let (output, errors) = run(&broker, &format!("{line} --verbose"), "abc:1\n", 0);
        assert!(output.starts_with(partition) && !errors.contains("warning"), "{line}: {output} {errors}");
    }
}

#[test]
fn json_input_may_be_indented_and_ends_at_a_mistake() {
    let broker = Broker::start_default();
    let input = "{\n  \"value\": {\"a\": 1}\n}\n{\"value\":null}\n{\"key\":\"k\"}\n{\"value\":\"later\"}\n";
    run(&broker, "topic create t", "", 0);
    let (_, errors) = run(&broker, "produce t --json", input, 2);
    assert!(errors.contains("line 5: the record has no \"value\""), "{errors}");
    assert_eq!(run(&broker, "consume t", "", 0).0, "{\"a\": 1}\n\n");
    assert!(run(&broker, "produce t --json", "{\n  \"value\": \"cut\"\n", 2).1.contains("closing brace"));
}
