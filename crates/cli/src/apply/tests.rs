use std::collections::BTreeSet;
use std::path::Path;

use ottla_admin::apply::{Password, Purpose, Wanted, WantedAcl};
use ottla_client_sdk::{Acl, Operation, ResourceType};

use super::files::Contents;
use super::{JSON_SCHEMA, export, format};

fn read(text: &str) -> Contents {
    let mut contents = Contents::new(Purpose::Compare);
    contents.add_file("f.yaml", Path::new(""), text);
    contents
}

#[track_caller]
fn wanted(text: &str) -> Wanted {
    let contents = read(text);
    assert_eq!(contents.mistakes, []);
    contents.wanted
}

fn rendered(text: &str) -> String {
    export::render(&wanted(text)).text
}

const ALL: &str = r#"topics:
  - name: shop.orders
    partitions: 6
    replicas: 3
    settings:
      cleanup.policy: "compact,delete"
      min.cleanable.dirty.ratio: "0.50"
      ottla.deletion.protection: true
      retention.bytes: 1GiB
      retention.ms: 30d
users:
  - {name: anna@example.com}
acls:
  - {principalGroup: ops, allow: [describe-configs], cluster: true}
  - {user: "*", deny: [delete], topic: "no", host: "10.0.0.0/8"}
  - {user: billing, allow: [read, describe], topic: "shop.*"}
quotas:
  - {user: billing, clientId: "<default>", produce: 10MiB, requestPercentage: 12.5}
  - {ip: "::1", connections: 20}
schemas:
  - subject: shop.orders-value
    type: protobuf
    compatibility: FULL
    references:
      - {name: money.proto, subject: money, version: 2}
    schema: |
      syntax = "proto3";

      message Order {}
"#;

#[test]
fn an_export_reads_back_as_itself() {
    assert_eq!(rendered(ALL), ALL);
    assert_eq!(rendered("topics:"), "topics: []\n");
}

#[test]
fn an_export_names_the_acls_that_it_cannot_write() {
    let mut wanted = Wanted::default();
    for (principal, name) in [("User:a", "literal*"), ("Team:a", "g"), ("User:a\nb: c", "g")] {
        let acl = Acl::allow(principal, Operation::Read, ResourceType::Group, name);
        wanted.acls.insert(acl, WantedAcl { is_absent: false, origin: Default::default() });
    }
    let exported = export::render(&wanted);
    assert_eq!(exported.text, "topics: []\nacls:\n  - {user: \"a\\nb: c\", allow: [read], group: g}\n");
    assert_eq!(exported.omitted, ["ACL Team:a may READ group g", "ACL User:a may READ group literal*"]);
}

#[test]
fn other_spellings_mean_the_same() {
    let expected = rendered(
        "topics: [{name: t, partitions: 2, settings: {retention.ms: 1d, preallocate: true, cleanup.policy: 'compact,delete'}}]",
    );
    for text in [
        "topics: [{name: t, partitions: '2', cleanupPolicy: 'compact,delete', settings: {retention.ms: 8.64e+07, preallocate: TRUE}}]",
        "x-a: &a {retention.ms: 1h, preallocate: true}\ntopics:\n- name: t\n  partitions: 2\n  settings: {<<: *a, retention.ms: 24h, cleanup.policy: [compact, delete]}",
        "---\n---\napiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\nmetadata: {name: other}\nspec:\n  topicName: t\n  partitions: 2\n  config: {retention.ms: 86400000, preallocate: 'true', cleanup.policy: 'compact,delete'}",
    ] {
        assert_eq!(rendered(text), expected, "{text}");
    }
}

#[test]
fn a_kafka_user_becomes_acls_and_quotas_and_what_is_left_is_named() {
    let user = |authentication| {
        format!(
            "apiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaUser\nmetadata: {{name: app}}\nspec:\n  authentication: {{type: {authentication}}}
  quotas: {{producerByteRate: 1048576}}
  authorization:\n    type: simple\n    acls:
      - {{resource: {{type: topic, name: shop, patternType: prefix}}, operations: [Read, DescribeConfigs]}}
      - {{resource: {{type: cluster}}, operation: Alter, type: deny}}
---\napiVersion: kafka.strimzi.io/v1\nkind: KafkaConnect\n"
        )
    };
    let ours = "acls:\n- {user: 'CN=app', allow: [read, describe-configs], topic: shop*}\n- {user: 'CN=app', deny: alter, cluster: true}
quotas: [{user: 'CN=app', produce: 1MiB}]";
    assert_eq!(rendered(&user("tls")), rendered(ours));
    let notes = read(&user("tls")).notes;
    assert_eq!(notes[0], "f.yaml:1: user CN=app: no certificate is issued");
    assert!(notes[1].starts_with("f.yaml:13: the KafkaConnect is ignored"), "{notes:?}");
    let scram = user("scram-sha-512");
    assert!(matches!(wanted(&scram).users["app"].password, Some(Password::Generated)));
    let with_source = format!("{scram}---\nusers: [{{name: app, passwordEnv: UNSET_IN_TESTS}}]");
    assert!(matches!(wanted(&with_source).users["app"].password, Some(Password::Unavailable)));
}

#[test]
fn mistakes_have_their_lines_and_never_show_a_password() {
    let bomb: String =
        (1..9).map(|n| format!("x-{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(9))).collect();
    for (text, expected) in [
        (
            "topics:\n- name: a\n  partitons: 3",
            "3: unknown key partitons in a topic: did you mean partitions?",
        ),
        ("topic: []", "1: unknown key topic in the document: did you mean topics?"),
        ("topics:\n- name: a\n  name: b", "3: the key name occurs twice"),
        ("topics: [{name: a}]\n---\ntopics: [{name: a}]", "3: topic a is already described at f.yaml:1"),
        ("topics:\n- {name: a, partitions: 0}", "2: partitions: expected a whole number"),
        ("topics:\n- {name: a, replicas: }", "2: replicas has no value"),
        (
            "topics:\n- {name: a, settings: {cleanup.policy: compact,delete}}",
            "2: the setting delete has no value",
        ),
        ("topics:\n  name: a", "2: topics must be a list"),
        ("users:\n- name: a\n  password: hush", "3: a file must not contain a password"),
        ("users:\n- {name: a, password:hush}", "2: unknown key password in a user"),
        ("users:\n- {name: a, passwordEnv: hush-1}", "2: passwordEnv: expected the name"),
        ("users:\n- {name: a, passwordEnv: 'hush}", "invalid YAML"),
        ("acls:\n- {user: a, allow: read, topic: *}", "2: invalid YAML"),
        ("acls:\n- {user: a, allow: [raed], topic: t}", "2: allow: unknown operation \"raed\""),
        ("apiVersion: v1\nkind: List\nitem: []", "3: unknown key item"),
        ("acls:\n- {user: a, allow: read}", "2: an ACL needs operations"),
        (
            "acls:\n- {user: a, allow: read, topic: t}\n- {user: a, allow: read, topic: t, absent: true}",
            "3: the ACL \"User:a may READ topic t\" is both",
        ),
        ("quotas:\n- {user: '*', produce: 1MiB}", "2: user: * is not a wildcard"),
        ("quotas:\n- {ip: '::1', produce: 1MiB}", "2: connections is the quota of an address"),
        (
            "apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopics",
            "1: unknown kind KafkaTopics: did you mean KafkaTopic?",
        ),
        (&format!("x-0: &a0 a\n{bomb}"), "the files have more than 1000000 values"),
    ] {
        let said = Vec::from_iter(read(text).mistakes.iter().map(ToString::to_string));
        assert!(
            said.len() == 1 && said[0].contains(expected) && !said[0].contains("hush"),
            "{text}: {said:?}"
        );
    }
}

#[test]
fn a_directory_is_read_however_its_files_are_saved() {
    let directory = tempfile::tempdir().unwrap();
    let (paths, write) = ([directory.path().to_owned()], |name: &str, bytes: &[u8]| {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    });
    write(".github/ci.yaml", b"on: push");
    assert!(Contents::read(&paths, Purpose::Apply).mistakes[0].text.contains("no files named *.yaml"));
    write("empty.yaml", b"# Nothing yet.\n");
    assert!(Contents::read(&paths, Purpose::Apply).mistakes[0].text.contains("describe nothing"));
    let saved = format!("\u{feff}{}", ALL.replace('\n', "\r\n"));
    write("a/b.YML", &Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes)));
    let contents = Contents::read(&[paths[0].clone(), paths[0].join("a")], Purpose::Apply);
    assert_eq!((contents.mistakes, export::render(&contents.wanted).text.as_str()), (Vec::new(), ALL));
}

#[test]
fn the_json_schema_has_the_keys_that_are_read() {
    let schema: serde_json::Value = serde_json::from_str(JSON_SCHEMA).unwrap();
    for (name, _, keys, _) in format::SECTIONS {
        let described = schema["properties"][name]["items"]["properties"].as_object().unwrap();
        assert_eq!(
            BTreeSet::from_iter(described.keys().map(String::as_str)),
            BTreeSet::from_iter(keys.iter().copied()),
            "{name}"
        );
    }
}
