use ottla_cluster::acl::{Operation, Principal, ResourceType};
use ottla_cluster::limits::{RESOURCE_SETTINGS_BYTES_MAX, TOPIC_NAME_BYTES_MAX};
use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, OpData, RequestEntityData, RequestEntryData,
};
use ottla_protocol::generated::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::generated::manage_faults::{FaultEvent, FaultRule, ManageFaultsRequest};
use ottla_protocol::generated::manage_tiers::ManageTiersRequest;
use serde_json::{Value, json};

use super::event::AUDIT_TEXT_BYTES_MAX;
use super::pending::{CHANGES_BEFORE_AGGREGATION, lines};
use super::refusals::*;
use super::requests::DESCRIPTIONS_BYTES_MAX;
use super::*;

fn subject(who: &str, operation: Operation) -> Subject {
    Subject { who: who.to_owned(), api: Some(ApiKey::Metadata), operation: Some(operation) }
}

fn identity(name: &str) -> ClientIdentity {
    ClientIdentity::new(Principal::user(name), "10.0.0.1".to_owned())
}

#[test]
fn users_are_one_wherever_they_come_from_and_strangers_by_their_address() {
    let owner = |principal: Principal, host: &str| ClientIdentity::new(principal, host.to_owned()).owner();
    assert_eq!(owner(Principal::user("alice"), "10.0.0.1"), "User:alice");
    assert_eq!(owner(Principal::anonymous(), "10.0.0.1"), "10.0.0.1");
    assert_eq!(owner(Principal::anonymous(), "2001:db8::7"), "2001:db8::");
    assert_eq!(owner(Principal::anonymous(), "unknown"), Principal::anonymous().as_str());
    assert_eq!(owner(Principal::user(&"ž".repeat(200)), "10.0.0.1").len(), TOPIC_NAME_BYTES_MAX);
}

#[test]
fn each_denied_request_has_its_line_and_those_of_a_flood_are_counted() {
    let text = logged(|| {
        let audit = Audit::default();
        let mut denied = Denied::new(Operation::Write, ResourceType::Topic, "orders");
        for name in ["payments", "orders"] {
            denied.add(name);
        }
        for _ in 0..AUDIT_LINES_MAX + 5 {
            audit.denied(&identity("eve"), ApiKey::Produce, &denied);
        }
        audit.end_period();
        audit.end_period();
        audit.denied(&identity("eve"), ApiKey::Produce, &denied);
    });
    let count = |told: &str| text.lines().filter(|line| line.contains(told)).count();
    let line = r#"principal="User:eve" host="10.0.0.1" api="Produce" operation=Write resource_type=Topic resource="orders, payments""#;
    assert_eq!(count(line), AUDIT_LINES_MAX + 1);
    assert_eq!(count(r#"who="User:eve" api="Produce" operation=Write held_back=5"#), 1);
    assert_eq!(text.lines().count(), AUDIT_LINES_MAX + 2);
}

#[test]
fn a_flood_hides_nobody_else_and_nothing_else() {
    let audit = Audit::default();
    let flood = |who: &str, operation: Operation| {
        (0..AUDIT_LINES_MAX * 2).filter(|_| audit.may_tell(subject(who, operation), 0)).count()
    };
    assert_eq!(flood("User:eve", Operation::Describe), AUDIT_LINES_MAX);
    assert_eq!(flood("User:eve", Operation::Create), AUDIT_LINES_SURE);
    assert_eq!(flood("User:alice", Operation::Describe), AUDIT_LINES_MAX);
    for number in 0..AUDIT_LINES_SUM_MAX / AUDIT_LINES_MAX {
        flood(&format!("User:{number}"), Operation::Describe);
    }
    assert_eq!(flood("User:bob", Operation::Describe), AUDIT_LINES_SURE, "the common limit is reached");
    audit.end_period();
    assert_eq!(flood("User:bob", Operation::Describe), AUDIT_LINES_MAX);
}

#[test]
fn a_line_has_as_many_names_as_it_has_room_for() {
    let mut denied = Denied::new(Operation::Read, ResourceType::Topic, "0");
    for number in 0..AUDIT_TEXT_BYTES_MAX {
        denied.add(&number.to_string());
    }
    let names = denied.name_list();
    assert!(names.starts_with("0, 1, 2, 3, ") && names.ends_with(", …"), "{names}");
    assert!(names.len() <= AUDIT_TEXT_BYTES_MAX + ", …".len(), "{}", names.len());
    let audit = Audit::default();
    let told = (0..AUDIT_LINES_MAX)
        .filter(|_| audit.may_tell(subject("User:eve", Operation::Read), names.len()))
        .count();
    assert!(told * names.len() <= (AUDIT_LINES_MAX + AUDIT_LINES_SURE) * AUDIT_LINE_BYTES, "{told}");
}

#[test]
fn every_change_is_told_however_many_there_are() {
    let harmless = "Allow \"User:bob\" Describe on Topic \"t\" (Literal) from \"*\"".to_owned();
    assert_eq!(lines(&[harmless.clone(), "another".to_owned()]), [format!("{harmless}; another")]);
    let mut changes = vec![harmless; 100];
    changes.push("Allow \"User:eve\" All on Cluster \"kafka-cluster\" (Literal) from \"*\"".to_owned());
    let told = lines(&changes);
    assert_eq!(told.iter().flat_map(|line| line.split("; ")).collect::<Vec<_>>(), changes);
    assert!(told.iter().all(|line| line.len() <= AUDIT_TEXT_BYTES_MAX));
    let long = "ž".repeat(AUDIT_TEXT_BYTES_MAX);
    assert_eq!(lines(std::slice::from_ref(&long)).concat(), long);
}

#[test]
fn a_refused_login_repeats_little_of_what_the_client_made_up() {
    let address = std::net::SocketAddr::from(([10, 0, 0, 1], 1));
    let connection = ConnectionInfo::new(1, address, address, "TEST".into());
    let mechanism = "X".repeat(30_000);
    let text = logged(|| Audit::default().login_refused(&connection, None, &mechanism, "unknown"));
    assert!(text.contains(r#"listener="TEST" mechanism="XXX"#), "{text}");
    assert!(text.len() < AUDIT_TEXT_BYTES_MAX + 1000, "{}", text.len());
}

#[test]
fn made_up_principals_take_no_more_room_than_others() {
    let audit = Audit::default();
    for number in 0..AUDITED_SUBJECTS_MAX * 2 {
        audit.may_tell(subject(&format!("User:{number}"), Operation::Describe), 0);
    }
    let counts = audit.counts();
    assert_eq!(counts.by_subject.len(), AUDITED_SUBJECTS_MAX + 1);
    assert_eq!(counts.by_owner.len(), AUDITED_SUBJECTS_MAX + 1);
}

/// The lines that `run` writes.
fn logged(run: impl FnOnce()) -> String {
    let log = tempfile::NamedTempFile::new().unwrap();
    let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap());
    // With only one subscriber, tracing disables for good a line that a thread without it reaches first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    tracing::subscriber::with_default(lines.finish(), run);
    std::fs::read_to_string(log.path()).unwrap()
}

#[test]
fn a_name_with_line_feeds_forges_no_line() {
    let text = logged(|| {
        let identity = identity("eve\naudit: a change was made principal=User:admin");
        let denied = Denied::new(Operation::Read, ResourceType::Topic, "t");
        Audit::default().denied(&identity, ApiKey::Fetch, &denied);
        deletion(&Arc::default(), identity.principal.as_str(), &["t\n"]).ended(ErrorCode::None);
    });
    assert_eq!(text.lines().count(), 2, "{text}");
    assert!(text.contains(r#"principal="User:eve\naudit: "#), "{text}");
}

fn with_queue(bytes_max: usize) -> Arc<Audit> {
    Arc::new(Audit::new(Some(Arc::new(EventQueue::new(7, bytes_max)))))
}

fn drain(audit: &Audit) -> Vec<Value> {
    let (queue, mut events) = (audit.queue().unwrap(), Vec::new());
    while queue.queued() > 0 {
        let records = queue.oldest();
        events.extend(records.iter().map(|record| serde_json::from_slice::<Value>(&record.json).unwrap()));
        queue.acknowledge(&records.last().unwrap().id);
    }
    events
}

fn field(events: &[Value], name: &str) -> Value {
    events.iter().map(|event| event[name].clone()).collect()
}

fn deletion(audit: &Arc<Audit>, user: &str, names: &[&str]) -> PendingChange {
    let request = DeleteTopicsRequest {
        topic_names: names.iter().map(|name| (*name).into()).collect(),
        ..Default::default()
    };
    PendingChange::new(
        audit,
        identity(user),
        ApiKey::DeleteTopics,
        Changes::of(&request, &Arc::default).unwrap(),
    )
}

fn deleted(results: &[(&str, ErrorCode)]) -> DeleteTopicsResponse {
    let result = |(name, code): &(&str, ErrorCode)| DeletableTopicResult {
        name: Some((*name).into()),
        error_code: code.code(),
        ..Default::default()
    };
    DeleteTopicsResponse { responses: results.iter().map(result).collect(), ..Default::default() }
}

#[test]
fn each_resource_has_its_own_result_which_is_unknown_without_a_response() {
    let audit = with_queue(1 << 20);
    let text = logged(|| {
        let change = |names| deletion(&audit, "eve", names);
        change(&["", "t"]).answered(&deleted(&[("t", ErrorCode::None), ("", ErrorCode::InvalidRequest)]));
        change(&["t"]).answered(&deleted(&[("t", ErrorCode::None), ("t", ErrorCode::InvalidRequest)]));
        change(&["t"]).cancel();
        change(&["t"]).answered(&deleted(&[("t", ErrorCode::RequestTimedOut)]));
        drop(change(&["t"]));
        change(&["t"]).log_only().ended(ErrorCode::None);
    });
    assert_eq!(
        field(&drain(&audit), "result"),
        json!(["INVALID_REQUEST", "OK", "INVALID_REQUEST, OK", "UNKNOWN", "UNKNOWN"])
    );
    let are_made: Vec<bool> = text.lines().map(|line| line.contains("a change was made")).collect();
    assert_eq!(are_made, [false, true, true, false, false, true], "{text}");
}

#[test]
fn missing_topics_neither_hide_a_deletion_nor_fill_the_log() {
    let (audit, missing) = (with_queue(64 << 20), "x".repeat(AUDIT_TEXT_BYTES_MAX));
    let mut names = vec![missing.as_str(); DESCRIPTIONS_BYTES_MAX / missing.len()];
    names.push("orders");
    deletion(&audit, "eve", &names)
        .answered(&deleted(&[(&missing, ErrorCode::UnknownTopicOrPartition), ("orders", ErrorCode::None)]));
    audit.end_period();
    let events = drain(&audit);
    let [failed @ .., made, rest, suppressed] = &events[..] else { panic!("{events:?}") };
    assert_eq!(
        (&made["resources"], &made["result"]),
        (&json!([{"type": "Topic", "name": "orders"}]), &json!("OK"))
    );
    let omitted: usize =
        rest["details"].as_str().unwrap().strip_suffix(" more resources").unwrap().parse().unwrap();
    assert!(failed.len() < 100, "{}", failed.len());
    assert_eq!(suppressed["count"], names.len() - 1 - failed.len() - omitted);
}

#[test]
fn repeated_authentications_and_changes_are_aggregated() {
    let audit = with_queue(1 << 20);
    for (user, client_id) in [("alice", "a"), ("alice", "b"), ("bob", "a"), ("alice", "c")] {
        audit.authenticated(
            &ClientIdentity { client_id: client_id.to_owned(), ..identity(user) },
            "CLIENTS",
            "PLAIN",
        );
    }
    assert_eq!(field(&drain(&audit), "principal"), json!(["User:alice", "User:bob"]));
    (0..AGGREGATED_PERIODS).for_each(|_| audit.end_period());
    assert_eq!(field(&drain(&audit), "count"), json!([2]));

    for connection_id in [1; 25].into_iter().chain([2]) {
        deletion(&audit, "eve", &["t"]).aggregated(connection_id).ended(ErrorCode::None);
    }
    assert_eq!(drain(&audit).len(), CHANGES_BEFORE_AGGREGATION as usize + 1);
    audit.flush();
    assert_eq!(field(&drain(&audit), "count"), json!([25 - CHANGES_BEFORE_AGGREGATION]));
}

#[test]
fn a_full_queue_keeps_room_for_changes_and_records_its_loss() {
    let audit = with_queue(10_000);
    let (queue, denied) = (audit.queue().unwrap(), Denied::new(Operation::Read, ResourceType::Topic, "t"));
    (0..100).for_each(|_| audit.denied(&identity("eve"), ApiKey::Fetch, &denied));
    (0..100).for_each(|id| deletion(&audit, "eve", &["t"]).aggregated(id).ended(ErrorCode::None));
    (0..100).for_each(|_| deletion(&audit, "admin", &["t"]).ended(ErrorCode::None));
    queue.acknowledge("the id of an earlier process");
    let (queued, lost) = (queue.queued(), queue.lost());
    assert!(queued < 60 && queued + lost == 300, "{queued} and {lost}");
    let events = drain(&audit);
    let last = &events[events.len() - 2..];
    assert_eq!(
        (field(last, "event"), field(last, "count")),
        (json!(["change", "lost"]), json!([null, lost]))
    );
    assert_eq!(last[0]["principal"], "User:admin");
    assert!(last[1]["since_ms"].as_i64().unwrap() <= last[0]["time_ms"].as_i64().unwrap());
}

#[test]
fn a_denial_lists_the_principals_that_fit() {
    let explain = |count| {
        let groups = (0..count).map(|number| format!("Group:{number}")).collect();
        ClientIdentity { groups, ..identity("eve") }.explain_denial("denied".to_owned())
    };
    assert_eq!(explain(2), "denied; tried the principals User:eve, Group:0, Group:1");
    assert!(explain(1000).ends_with("Group:35, and 964 more"), "{}", explain(1000));
}

fn texts(request: &dyn std::any::Any) -> Vec<String> {
    Changes::of(request, &Arc::default)
        .unwrap_or_default()
        .into_results()
        .map(|(change, _)| change.text)
        .collect()
}

#[test]
fn settings_are_described_by_their_known_keys_without_free_text() {
    let resource = |resource_type, name: &str, keys: &[&str]| {
        let config = |key: &&str| AlterableConfig {
            name: (*key).into(),
            value: Some("secret".into()),
            ..Default::default()
        };
        AlterConfigsResource {
            resource_type,
            resource_name: name.into(),
            configs: keys.iter().map(config).collect(),
            ..Default::default()
        }
    };
    let describe = |resources| texts(&IncrementalAlterConfigsRequest { resources, ..Default::default() });
    let mut topic = resource(2, "t", &["made.up", "retention.ms", "another", "segment.ms"]);
    topic.configs[3].config_operation = 1;
    let broker = resource(4, "1", &["listener.name.x.ssl.keystore.location"]);
    let expected = [
        r#"broker "1": listener.name.x.ssl.keystore.location"#,
        r#"topic "t": retention.ms, no segment.ms, 2 more"#,
    ];
    assert_eq!(describe(vec![topic, broker]), expected);
    let long = describe(vec![resource(4, "1", &vec!["log.retention.ms"; RESOURCE_SETTINGS_BYTES_MAX])]);
    assert!(long[0].len() < 2 * RESOURCE_SETTINGS_BYTES_MAX, "{}", long[0].len());
}

#[test]
fn quotas_are_described_unless_they_are_only_validated() {
    let part = |kind: &str, name: Option<&str>| RequestEntityData {
        entity_type: kind.into(),
        entity_name: name.map(Into::into),
        ..Default::default()
    };
    let ops = [("request_percentage", true), ("producer_byte_rate", false), ("made_up", true)]
        .map(|(key, remove)| OpData { key: key.into(), value: 5.0, remove, ..Default::default() });
    let entities = [vec![part("user", Some("a\u{1b}")), part("client-id", None)], vec![part("x", None)]];
    let entries =
        entities.map(|entity| RequestEntryData { entity, ops: ops.to_vec(), ..Default::default() }).to_vec();
    let request = AlterClientQuotasRequest { entries, ..Default::default() };
    assert_eq!(
        texts(&request),
        [r#"user "a\u{1b}" client-id default: producer_byte_rate=5, no request_percentage"#]
    );
    assert!(texts(&AlterClientQuotasRequest { validate_only: true, ..request }).is_empty());
}

/// The numbers are those that released clients send.
#[test]
fn only_changing_operations_are_audited() {
    let check = |texts: Vec<String>, action: &str| {
        assert!(
            texts.is_empty() == action.is_empty() && texts.concat().contains(action),
            "{action}: {texts:?}"
        );
    };
    for (operation, action) in (0..).zip(["", "claim the bucket", "", "repair partition"]) {
        check(texts(&ManageTiersRequest { operation, ..Default::default() }), action);
    }
    for (operation, action) in
        (0..).zip(["", "add the", "remove the", "remove all", "start the", "", "replace all"])
    {
        let (rule, event) = (Some(FaultRule::default()), Some(FaultEvent::default()));
        check(texts(&ManageFaultsRequest { operation, rule, event, ..Default::default() }), action);
    }
}

#[test]
fn numbers_booleans_and_enumerations_are_recorded() {
    let padded = format!(" {}1", "0".repeat(500));
    for (resource_type, key, config_operation, value, expected) in [
        (2, "retention.ms", 0, padded.as_str(), "=1"),
        (2, "min.cleanable.dirty.ratio", 0, "0.50", "=0.5"),
        (2, "unclean.leader.election.enable", 0, "TRUE", "=true"),
        (2, "compression.type", 0, "zstd", "=zstd"),
        (2, "compression.type", 0, "secret", ""),
        (2, "cleanup.policy", 2, "compact, delete", "+=compact,delete"),
        (2, "cleanup.policy", 3, "compact", "-=compact"),
        (4, "listener.name.x.ssl.client.auth", 0, "none", "=none"),
        (4, "listener.name.x.sasl.enabled.mechanisms", 0, "PLAIN", "=PLAIN"),
        (4, "listener.name.x.sasl.enabled.mechanisms", 0, "PLAIN,secret", ""),
        (4, "listener.name.x.ssl.key.password", 0, "1234", ""),
        (8, "root", 0, "DEBUG", "=DEBUG"),
        (8, "root", 0, "secret", ""),
        (32, "share.auto.offset.reset", 0, "earliest", "=earliest"),
    ] {
        let (name, value) = (key.into(), Some(value.into()));
        let configs = vec![AlterableConfig { name, config_operation, value, ..Default::default() }];
        let resources = vec![AlterConfigsResource { resource_type, configs, ..Default::default() }];
        let text = texts(&IncrementalAlterConfigsRequest { resources, ..Default::default() }).concat();
        assert!(text.ends_with(&format!(": {key}{expected}")), "{text}");
    }
}

#[test]
fn losses_in_a_crash_and_on_a_coordinator_are_counted() {
    let (broker, coordinator) = (EventQueue::new(1, 1 << 20), with_queue(4));
    broker.restore("1800000000000");
    assert_eq!(broker.lost(), 1);
    for user in ["kept", "lost", "also lost"] {
        coordinator.authenticated(&identity(user), "CONTROLLER", "PLAIN");
    }
    let queue = coordinator.queue().unwrap();
    for expected in [1, 3] {
        let records = queue.oldest();
        broker.count_losses_in(&records);
        assert_eq!(broker.lost(), expected);
        queue.acknowledge(&records[0].id);
    }
}

#[test]
fn a_closed_connection_is_recorded_only_during_authentication() {
    let (audit, address) = (with_queue(1 << 20), std::net::SocketAddr::from(([10, 0, 0, 1], 1)));
    let connection = ConnectionInfo::new(1, address, address, "TEST".into());
    audit.connection_failed(&connection, Failure::FrameTooLarge, &"on an open listener");
    connection.limit_login(Some(AUDIT_PERIOD));
    for failure in [Failure::Handshake, Failure::LoginOverdue, Failure::FrameTooLarge] {
        audit.connection_failed(&connection, failure, &"before the login");
    }
    assert_eq!(field(&drain(&audit), "result"), json!(["LOGIN_TIMED_OUT", "REQUEST_TOO_LARGE"]));
}
