use std::collections::BTreeSet;

use ottla_admin::apply::{Password, Purpose, Wanted, WantedAcl};
use ottla_client_sdk::{Acl, Operation, ResourceType};

use super::files::Contents;
use super::paths::File;
use super::{JSON_SCHEMA, export, format};

fn read(text: &str) -> Contents {
    let mut contents = Contents::new(Purpose::Compare);
    contents.add_file(&File { path: "f.yaml".into(), is_unlisted: false }, text);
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

const TOPIC: &str = "apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\nmetadata: {name: t}\n";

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
    let long = "k".repeat(30_000);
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
        (&format!("x-0: &a0 {long}\n{bomb}"), "the files have more than 64 MiB of text"),
        (&format!("topics: [{{name: {long}}}]"), "kk ... kk"),
        (&format!("acls: [{{user: {long}, allow: read, topic: [{}]}}]", "t,".repeat(3000)), "64 MiB of text"),
        (
            &format!("acls: [{{user: u, allow: [read, write], topic: [{}]}}]", "t,".repeat(100_001)),
            "more than 200000 ACLs",
        ),
        (&format!("topics: {}{}", "[".repeat(40), "]".repeat(40)), "1: values are nested more than 32"),
        (&format!("{TOPIC}spec: {{partitions: 010}}"), "4: partitions: Kubernetes reads"),
        (
            &format!(
                "apiVersion: kafka.strimzi.io/v1\nkind: KafkaUser\nmetadata: {{name: {long}}}\nspec: {{authorization: {{type: simple, acls: [{}]}}}}",
                "{resource: {type: cluster}, operations: [Alter, Describe, Create]},".repeat(1000)
            ),
            "64 MiB of text",
        ),
        ("kind: ＫａｆｋａＴｏｐｉｃ", "1: kind: it has characters that are not ASCII"),
        ("topics: [{name: !secret a}]", "1: YAML tags are not supported"),
        ("kind: Service\napiVersion: v1\nkind: KafkaTopic", "3: the key kind occurs twice"),
        (&format!("{TOPIC}spec: {{partitions: 1, partitions: 2}}"), "4: the key partitions occurs twice"),
        (
            &format!("{TOPIC}spec: {{config: {{cleanup.policy: delete,compact}}}}"),
            "4: the setting compact has no value",
        ),
    ] {
        let said = Vec::from_iter(read(text).mistakes.iter().map(ToString::to_string));
        assert!(
            said.len() == 1 && said[0].contains(expected) && !said[0].contains("hush"),
            "{text}: {said:?}"
        );
    }
}

#[test]
fn only_the_resources_that_are_applied_are_checked_and_empty_fields_are_absent() {
    let deep = format!("{}{}", "[".repeat(100), "]".repeat(100));
    let other = format!("kind: Service\nmetadata: {{a: 1, a: 2, {{{{b}}}}: !c d}}\nspec: {deep}\nspec: 1\n");
    let empty = "spec: {topicName: '', partitions: , replicas: ~, config: {retention.ms: }}\nstatus: {}";
    assert_eq!(rendered(&format!("{other}---\n{TOPIC}{empty}")), "topics:\n  - name: t\n");
    let user = TOPIC.replace("Topic", "User")
        + "spec: {authentication: {}, authorization: , quotas: {producerByteRate: }}";
    assert_eq!(Vec::from_iter(wanted(&user).complete_users.into_keys()), ["CN=t", "t"]);
    let paused = user.replace("name: t", "name: t, annotations: {strimzi.io/pause-reconciliation: 'true'}");
    assert!(wanted(&paused).complete_users.is_empty());
}

#[test]
fn a_heartbeat_topic_is_not_internal() {
    let is_applied = |name| wanted(&format!("{TOPIC}spec: {{topicName: {name}}}")).topics.contains_key(name);
    assert_eq!(["__debezium-heartbeat.shop", "__consumer_offsets"].map(is_applied), [true, false]);
}

#[test]
fn a_kustomization_may_only_list_its_own_files() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    write("listed.json", TOPIC);
    write("unlisted.yaml", &TOPIC.replace("name: t", "name: old"));
    write("ours.yaml", "topics: [{name: ours}]");
    for path in [directory.path().to_owned(), directory.path().join("kustomization.yaml")] {
        let read = |text: &str| {
            write("kustomization.yaml", text);
            Contents::read(std::slice::from_ref(&path), Purpose::Compare)
        };
        let contents = read("kind: Kustomization\nresources: [./listed.json]\npatches: []");
        assert_eq!(contents.mistakes, []);
        assert_eq!(Vec::from_iter(contents.wanted.topics.into_keys()), ["ours", "t"]);
        assert!(contents.notes[0].contains("unlisted.yaml:1: this resource is ignored"));
        for text in [
            "patches: [{path: unlisted.yaml}]",
            "namePrefix: a-",
            "resources: [..]",
            "resources: [example.com/a]",
        ] {
            assert!(read(text).mistakes[0].text.contains("kubectl kustomize"), "{text}");
        }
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
