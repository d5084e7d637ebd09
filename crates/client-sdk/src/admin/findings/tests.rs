//! The rules, each with a healthy group that is changed in one way.

use std::time::Duration;

use ottla_protocol::generated::explain_clients::{ExplainedConnection, ExplainedPosition, ExplainedRefusal};
use ottla_protocol::wire::Str;

use super::evidence::{Evidence, Log};
use super::gather::home_of;
use super::judge;
use super::state_topics::{SHARE_TOPIC, Shortage, TRANSACTIONS_TOPIC};
use super::wording::{allow_read, command, quoted};
use crate::ErrorCode;
use crate::admin::explain::Silence;
use crate::admin::{
    ActiveProducer, DescribedGroup, DescribedTransaction, GroupEvent, GroupMember, GroupType,
    OpenTransaction, RememberedError,
};
use crate::metadata::{Partition, Topic};
use crate::offsets::TopicPartition;

const NOW_MS: i64 = 10_000_000;

fn place() -> TopicPartition {
    TopicPartition::new("orders", 0)
}

fn event(kind: &str, generation: i32, age_ms: i64) -> GroupEvent {
    let (kind, client_id) = (kind.to_owned(), Some("app".to_owned()));
    GroupEvent { timestamp_ms: NOW_MS - age_ms, generation, kind, client_id, ..GroupEvent::default() }
}

fn connection(group_age_ms: i64) -> ExplainedConnection {
    let (client_id, client_host) = ("app".into(), "/h".into());
    ExplainedConnection { client_id, client_host, opened_age_ms: 101_000, group_age_ms, ..Default::default() }
}

fn refusal(code: ErrorCode, topic: Option<&str>, api_key: i16) -> ExplainedRefusal {
    let (topic, error_code) = (topic.map(Str::from), code.code());
    ExplainedRefusal { topic, api_key, error_code, first_age_ms: 900, age_ms: 900, ..Default::default() }
}

/// One member joined 100 s ago, and has read and committed all ten records. Its second connection fetches.
fn healthy() -> Evidence {
    let member = GroupMember {
        client_id: "app".to_owned(),
        host: "/h".to_owned(),
        partitions: vec![place()],
        topics: vec!["orders".into()],
        ..GroupMember::default()
    };
    let partitions = vec![Partition { leader: Some(1), ..Partition::default() }];
    let log = Log {
        end: 10,
        stable: 10,
        aged: Some(10),
        committed: Some(10),
        commit_ms: Some(NOW_MS - 90_000),
        ..Log::default()
    };
    let position = ExplainedPosition {
        topic: "orders".into(),
        isolation_level: 1,
        first_offset: 0,
        first_age_ms: 99_000,
        offset: 10,
        age_ms: 100,
        ..Default::default()
    };
    Evidence {
        id: "g".to_owned(),
        now_ms: NOW_MS,
        group: Some(DescribedGroup {
            state: "Stable".to_owned(),
            members: vec![member],
            ..Default::default()
        }),
        events: vec![event("joined", 0, 100_000), event("stable", 1, 100_000)],
        topics: [("orders".into(), Topic { name: "orders".into(), partitions, ..Topic::default() })].into(),
        topic_names: vec!["borders".into(), "orders".into()],
        logs: [(place(), log)].into(),
        has_offsets: true,
        connections: vec![
            connection(100_000),
            ExplainedConnection { positions: vec![position], ..connection(-1) },
        ],
        complete_ms: 600_000,
        ..Evidence::default()
    }
}

fn log(evidence: &mut Evidence) -> &mut Log {
    evidence.logs.get_mut(&place()).expect("it is there")
}

fn position(evidence: &mut Evidence) -> &mut ExplainedPosition {
    &mut evidence.connections[1].positions[0]
}

fn group(evidence: &mut Evidence) -> &mut DescribedGroup {
    evidence.group.as_mut().expect("it exists")
}

/// Compares the causes, with a question mark for a hint. Returns all their words.
#[track_caller]
fn check(evidence: &Evidence, expected: &str) -> String {
    let findings = judge(evidence);
    let causes: Vec<String> =
        findings.iter().map(|it| format!("{}{}", it.cause, if it.is_hint { "?" } else { "" })).collect();
    assert_eq!(causes.join(" "), expected, "{findings:#?}");
    findings.iter().map(|it| format!("{} {} {}", it.text, it.evidence.join(" "), it.remedy)).collect()
}

#[test]
fn a_healthy_group_has_no_findings_whatever_is_unknown() {
    let mut evidence = healthy();
    check(&evidence, "");
    (evidence.connections, evidence.events, evidence.complete_ms) = (Vec::new(), Vec::new(), 0);
    log(&mut evidence).committed = None;
    check(&evidence, "");
    check(&Evidence::default(), "");
}

#[test]
fn what_other_programs_with_the_same_client_id_are_refused_is_no_finding() {
    let mut evidence = healthy();
    let refusals = vec![
        refusal(ErrorCode::UnknownTopicOrPartition, Some("ordres"), 3),
        refusal(ErrorCode::TopicAuthorizationFailed, Some("secrets"), 1),
        refusal(ErrorCode::TopicAuthorizationFailed, Some("orders"), 0),
    ];
    let quota = "consumer_byte_rate".into();
    evidence.connections.push(ExplainedConnection { refusals, quota, throttle_age_ms: 5, ..connection(-1) });
    check(&evidence, "");
    group(&mut evidence).members.clear();
    check(&evidence, "");
}

#[test]
fn a_missing_topic_is_found_by_subscription_or_by_client_id() {
    let mut evidence = healthy();
    evidence.missing_topics.insert("ordres".into());
    group(&mut evidence).members[0].topics.push("ordres".into());
    assert!(check(&evidence, "topic-missing").contains("Did you mean orders?"));

    let refusals = vec![refusal(ErrorCode::UnknownTopicOrPartition, Some("invoices"), 3)];
    let connections = vec![connection(500), ExplainedConnection { refusals, ..connection(-1) }];
    let mut evidence = Evidence { connections, topic_names: evidence.topic_names, ..Evidence::default() };
    let said = check(&evidence, "topic-missing?");
    assert!(said.contains("only by its client id") && !said.contains("Did you mean"), "{said}");
    evidence.connections[0].software_name = "ottla-client-sdk".into();
    check(&evidence, "");
}

#[test]
fn a_refusal_counts_until_the_client_has_got_through() {
    let mut evidence = healthy();
    evidence.connections[1].principal = Some("User:al ice".into());
    evidence.connections[1].refusals.push(refusal(ErrorCode::TopicAuthorizationFailed, Some("orders"), 1));
    check(&evidence, "");
    position(&mut evidence).age_ms = 50_000;
    log(&mut evidence).stable = 20;
    log(&mut evidence).end = 20;
    assert!(
        check(&evidence, "topic-denied").contains("`ottla acl add 'al ice' --allow read --topic orders`")
    );

    let mut evidence = healthy();
    evidence.connections[0].refusals.push(refusal(ErrorCode::GroupAuthorizationFailed, None, 11));
    check(&evidence, "group-denied");
    evidence.events.push(event("joined", 1, 100));
    check(&evidence, "");
}

#[test]
fn a_start_at_the_end_counts_until_a_record_arrives() {
    let mut evidence = healthy();
    position(&mut evidence).listed_end_offset = 10;
    check(&evidence, "");
    position(&mut evidence).first_offset = 10;
    check(&evidence, "started-at-end");
    evidence.events.insert(0, event("loaded", 7, 200_000));
    check(&evidence, "");
    log(&mut evidence).committed = None;
    assert!(
        check(&evidence, "started-at-end").contains("`ottla group reset g --topic orders --to beginning`")
    );
    (log(&mut evidence).end, log(&mut evidence).stable, position(&mut evidence).offset) = (11, 11, 11);
    check(&evidence, "");
}

#[test]
fn a_share_group_is_judged_by_its_settings() {
    let mut evidence = healthy();
    group(&mut evidence).group_type = GroupType::Share;
    group(&mut evidence).members.push(GroupMember::default());
    evidence.share_settings.insert("share.auto.offset.reset".to_owned(), "latest".to_owned());
    log(&mut evidence).newest_ms = Some(NOW_MS - 50_000);
    check(&evidence, "");
    log(&mut evidence).newest_ms = Some(NOW_MS - 500_000);
    check(&evidence, "started-at-end?");
    evidence.share_settings.insert("share.auto.offset.reset".to_owned(), "earliest".to_owned());
    check(&evidence, "");
}

#[test]
fn an_offset_outside_of_the_log_is_found() {
    let mut evidence = healthy();
    log(&mut evidence).committed = Some(11);
    assert!(check(&evidence, "offset-out-of-range").contains("beyond the end"));
    (log(&mut evidence).committed, log(&mut evidence).start) = (Some(3), 5);
    assert!(check(&evidence, "offset-out-of-range").contains("were deleted"));
    (log(&mut evidence).committed, log(&mut evidence).start) = (Some(9), 10);
    check(&evidence, "");
}

#[test]
fn a_transaction_counts_if_it_is_old_and_a_reader_waits_for_it() {
    let mut evidence = healthy();
    log(&mut evidence).end = 15;
    evidence.transactions.push(DescribedTransaction {
        id: "billing".to_owned(),
        state: "Ongoing".to_owned(),
        start_timestamp_ms: Some(NOW_MS - 100),
        partitions: vec![place()],
        ..Default::default()
    });
    check(&evidence, "");
    evidence.transactions[0].start_timestamp_ms = Some(NOW_MS - 40_000);
    assert!(check(&evidence, "open-transaction").contains("billing has been open for 40 s"));
    position(&mut evidence).isolation_level = 0;
    check(&evidence, "");
    evidence.connections.clear();
    check(&evidence, "open-transaction?");
}

#[test]
fn a_transaction_is_judged_by_its_producer() {
    for (usual_s, age_s, idle_s, has_marker, expected) in [
        (Some(5), 14, 14, true, ""),
        (Some(5), 15, 0, true, "open-transaction"),
        (Some(300), 400, 400, false, ""),
        (None, 3, 3, false, "open-transaction"),
        (None, 100, 1, false, "open-transaction?"),
        (None, 59, 9000, true, "open-transaction?"),
        (None, 60, 60, true, "open-transaction"),
    ] {
        let mut evidence = healthy();
        log(&mut evidence).end = 15;
        evidence.transactions.push(DescribedTransaction {
            start_timestamp_ms: Some(NOW_MS - age_s * 1000),
            usual_duration: usual_s.map(Duration::from_secs),
            partitions: vec![place()],
            ..Default::default()
        });
        let producer = ActiveProducer {
            last_timestamp_ms: Some(NOW_MS - idle_s * 1000),
            coordinator_epoch: has_marker.then_some(0),
            ..Default::default()
        };
        let transactional_id = Some(String::new());
        evidence.open_transactions =
            Some(vec![OpenTransaction { place: place(), start_offset: 10, producer, transactional_id }]);
        check(&evidence, expected);
    }
}

#[test]
fn a_group_need_not_commit_in_its_own_changelog() {
    for (topic, expected) in [
        ("changelog__g--orders--default", ""),
        ("g-counts-changelog", ""),
        ("changelog__g2--orders--default", "not-committing?"),
        ("g-changelog", "not-committing?"),
    ] {
        let (mut evidence, place) = (healthy(), TopicPartition::new(topic, 0));
        let uncommitted = Log { committed: None, commit_ms: None, ..*log(&mut evidence) };
        evidence.logs.insert(place.clone(), uncommitted);
        group(&mut evidence).members[0].partitions = vec![place];
        position(&mut evidence).topic = topic.into();
        check(&evidence, expected);
    }
}

#[test]
fn a_share_group_gets_no_advice_about_commits() {
    let mut evidence = healthy();
    group(&mut evidence).members.clear();
    (log(&mut evidence).end, log(&mut evidence).stable) = (15, 15);
    assert!(check(&evidence, "nobody-reads?").contains("Flink"));
    group(&mut evidence).group_type = GroupType::Share;
    assert!(check(&evidence, "nobody-reads?").ends_with("`ottla group delete g`."));
}

#[test]
fn silence_counts_if_records_wait_and_all_brokers_confirm_it() {
    let mut evidence = healthy();
    position(&mut evidence).age_ms = 20_000;
    check(&evidence, "");
    (log(&mut evidence).end, log(&mut evidence).stable) = (15, 15);
    check(&evidence, "not-fetching?");
    log(&mut evidence).commit_ms = Some(NOW_MS - 1_000);
    check(&evidence, "");
    log(&mut evidence).commit_ms = Some(NOW_MS - 90_000);
    evidence.complete_ms = 0;
    check(&evidence, "");
}

#[test]
fn a_commit_is_missed_only_when_it_is_due() {
    let mut evidence = healthy();
    (log(&mut evidence).committed, log(&mut evidence).commit_ms) = (None, None);
    check(&evidence, "not-committing?");
    log(&mut evidence).aged = Some(0);
    check(&evidence, "");
    log(&mut evidence).aged = Some(10);
    evidence.events.push(event("stable", 2, 3_000));
    check(&evidence, "");
}

#[test]
fn a_backlog_without_members_counts_after_a_minute_without_a_commit() {
    let mut evidence = healthy();
    group(&mut evidence).members.clear();
    check(&evidence, "");
    (log(&mut evidence).end, log(&mut evidence).stable) = (15, 15);
    let said = check(&evidence, "nobody-reads?");
    assert!(
        said.contains("last commit was 90 s ago") && said.contains("5 unread records in orders-0"),
        "{said}"
    );
    log(&mut evidence).commit_ms = Some(NOW_MS - 59_000);
    check(&evidence, "");

    // Kafka does not tell the time of a commit.
    log(&mut evidence).commit_ms = None;
    check(&evidence, "");
    log(&mut evidence).aged = Some(15);
    assert!(check(&evidence, "nobody-reads?").contains("does not report when"));

    log(&mut evidence).committed = None;
    assert!(check(&evidence, "nobody-reads?").contains("no members for 100 s"));
    evidence.events.push(event("left", 1, 5_000));
    check(&evidence, "");
}

#[test]
fn a_client_without_a_topic_is_found_whether_it_joins_or_not() {
    let mut evidence = Evidence { connections: vec![connection(9_000)], ..Evidence::default() };
    check(&evidence, "");
    evidence.connections[0].group_age_ms = 10_000;
    assert!(check(&evidence, "no-subscription?").contains("client app at h looked for its coordinator"));
    let positions = vec![ExplainedPosition { age_ms: 100, ..Default::default() }];
    evidence.connections.push(ExplainedConnection { positions, ..connection(-1) });
    check(&evidence, "");
    evidence.connections.pop();
    evidence.is_hidden = true;
    check(&evidence, "");
    (evidence.is_hidden, evidence.connections[0].closed_age_ms) = (false, 5);
    check(&evidence, "");

    let mut evidence = Evidence { group: healthy().group, ..Evidence::default() };
    group(&mut evidence).protocol_type = "consumer".to_owned();
    check(&evidence, "");
    group(&mut evidence).members = vec![GroupMember::default()];
    check(&evidence, "no-subscription?");
    group(&mut evidence).protocol_type = "connect".to_owned();
    check(&evidence, "");
}

#[test]
fn spare_members_leaders_and_quotas() {
    let mut evidence = healthy();
    group(&mut evidence).members.push(GroupMember::default());
    check(&evidence, "more-members-than-partitions");
    group(&mut evidence).members[1].standby_tasks.push("0_0".to_owned());
    check(&evidence, "");
    evidence.topics.get_mut("orders").expect("it is there").partitions[0].leader = None;
    (evidence.connections[1].quota, evidence.connections[1].throttle_age_ms) =
        ("consumer_byte_rate".into(), 50);
    check(&evidence, "no-leader throttled");
}

#[test]
fn rebalances_are_endless_if_one_client_causes_them_again_and_again() {
    let cycles = |kind: &str, count: i32, last_age_ms: i64| {
        let mut evidence = healthy();
        for cycle in 0..count {
            let age_ms = last_age_ms + i64::from(count - 1 - cycle) * 5_000;
            evidence
                .events
                .extend([event(kind, 2 * cycle + 1, age_ms), event("joined", 2 * cycle + 2, age_ms)]);
        }
        evidence
    };
    assert!(check(&cycles("timed-out", 3, 0), "endless-rebalances").contains("Client app"));
    check(&cycles("timed-out", 2, 0), "");
    check(&cycles("timed-out", 3, 80_000), "");
    let mut restarts = cycles("left", 5, 0);
    check(&restarts, "endless-rebalances?");
    let member = group(&mut restarts).members[0].clone();
    group(&mut restarts).members.resize(5, member);
    check(&restarts, "");
}

#[test]
fn names_stay_one_argument() {
    assert_eq!(quoted("it's $(x)"), r"'it'\''s $(x)'");
    assert_eq!(quoted("a\n`b"), r"$'a\012\140b'");
    assert_eq!(command("group reset", "-g", "--to end"), "`ottla group reset --to end -- -g`");
    assert!(allow_read(Some("*"), "group", Some("*")).contains("add USER --allow read --group NAME`"));
}

#[test]
fn a_group_is_stored_where_java_puts_it() {
    assert_eq!(
        (home_of("test", 50), home_of("polygenelubricants", 50), home_of("g", 0)),
        (Some(48), Some(0), None)
    );
}

#[test]
fn a_diagnosis_can_run_on_any_thread() {
    fn is_send(_future: impl Send) {}
    is_send(crate::Client::options("127.0.0.1:1").unconnected().admin().diagnose_group("g"));
}

#[test]
fn an_expiry_is_reported_until_a_day_after_the_group_returns() {
    const DAY_MS: i64 = 86_400_000;
    for (kind, joined_ms, expected) in [
        ("expired", DAY_MS, "offsets-expired?"),
        ("expired", DAY_MS + 1, ""),
        ("offsets-expired", DAY_MS, ""),
    ] {
        let mut evidence = healthy();
        evidence.set_events(vec![event(kind, -1, 3 * DAY_MS), event("joined", 0, joined_ms)]);
        check(&evidence, expected);
        assert_eq!(evidence.first_joined_ms(), Some(NOW_MS - joined_ms));
    }
    let mut missing = Evidence { now_ms: NOW_MS, ..Evidence::default() };
    missing.set_events(vec![event("expired", -1, 3 * DAY_MS)]);
    assert!(check(&missing, "offsets-expired?").contains("expired 3 days ago"));
}

#[test]
fn omitted_findings_are_counted() {
    let mut evidence = healthy();
    for name in (0..23).map(|number| Str::from(&format!("t{number}"))) {
        evidence.topics.insert(name, Topic { partitions: vec![Partition::default()], ..Topic::default() });
    }
    assert!(check(&evidence, &["no-leader"; 20].join(" ")).contains("not shown: 3"));
}

/// The healthy group, whose member has five unread records and whose connections were closed 20 s ago.
fn killed() -> Evidence {
    let mut evidence = healthy();
    (log(&mut evidence).end, log(&mut evidence).stable, position(&mut evidence).age_ms) = (15, 15, 20_000);
    evidence.connections.iter_mut().for_each(|it| it.closed_age_ms = 20_000);
    evidence
}

#[test]
fn a_member_without_connections_is_disconnected_and_not_busy() {
    let mut evidence = killed();
    assert!(check(&evidence, "member-disconnected").contains("closed for 20 s"));
    evidence.connections[0].closed_age_ms = -1;
    check(&evidence, "not-fetching?");
    (evidence.connections[0].closed_age_ms, evidence.complete_ms) = (20_000, 0);
    check(&evidence, "");
}

#[test]
fn a_member_without_heartbeats_is_silent_although_its_client_id_is_in_use() {
    for (ms, interval_ms, expected) in [
        (20_000, Some(3_000), "member-disconnected"),
        (20_000, None, "member-disconnected"),
        (20_000, Some(15_000), "not-fetching?"),
        (2_000, Some(100), "not-fetching?"),
    ] {
        let mut evidence = killed();
        evidence.connections.push(connection(100_000));
        evidence.silences.insert(String::new(), Silence { ms, interval_ms });
        check(&evidence, expected);
    }
}

#[test]
fn a_loaded_member_is_not_credited_with_the_fetches_of_another_client() {
    let mut evidence = Evidence { events: vec![event("loaded", 1, 100_000)], ..healthy() };
    (log(&mut evidence).committed, log(&mut evidence).commit_ms) = (None, None);
    evidence.silences.insert(String::new(), Silence { ms: 100_000, interval_ms: None });
    assert!(check(&evidence, "member-disconnected").contains("no heartbeat"));
}

#[test]
fn a_denied_metadata_request_may_be_that_of_a_producer() {
    for (api_key, may_write) in [(3, true), (1, false)] {
        let mut evidence = healthy();
        evidence.connections[0].refusals.push(refusal(
            ErrorCode::TopicAuthorizationFailed,
            Some("out"),
            api_key,
        ));
        assert_eq!(check(&evidence, "topic-denied").contains("--allow write"), may_write);
    }
}

#[test]
fn a_static_member_that_has_closed_is_disconnected() {
    let mut evidence = healthy();
    let member = &mut group(&mut evidence).members[0];
    (member.instance_id, member.epoch) = (Some("one".to_owned()), Some(-2));
    assert!(check(&evidence, "member-disconnected?").contains("`group.instance.id=one`"));
}

#[test]
fn a_refused_join_counts_until_the_client_has_joined() {
    let error = |code: ErrorCode| RememberedError {
        client_id: "app".to_owned(),
        api: Some("JoinGroup".to_owned()),
        code: Some(code),
        last_timestamp_ms: NOW_MS - 1_000,
        ..Default::default()
    };
    let mut evidence = healthy();
    evidence.errors = vec![error(ErrorCode::UnknownMemberId), error(ErrorCode::NotCoordinator)];
    check(&evidence, "");
    evidence.errors.push(error(ErrorCode::InvalidSessionTimeout));
    check(&evidence, "member-refused");
    evidence.events.push(event("joined", 1, 100));
    check(&evidence, "");
}

#[test]
fn an_internal_topic_without_enough_replicas_is_blamed_instead_of_the_consumer() {
    let shortage = |topic| vec![Shortage { topic, partitions: vec![Partition::default()], needed: Some(2) }];
    check(&Evidence { shortages: shortage(SHARE_TOPIC), ..healthy() }, "too-few-replicas");
    let mut evidence = Evidence { shortages: shortage(TRANSACTIONS_TOPIC), ..healthy() };
    check(&evidence, "");
    position(&mut evidence).age_ms = 20_000;
    (log(&mut evidence).end, log(&mut evidence).stable, log(&mut evidence).aged) = (15, 15, Some(15));
    check(&evidence, "too-few-replicas");

    (evidence.shortages, evidence.is_home_hidden) = (Vec::new(), true);
    let partition = &mut evidence.topics.get_mut("orders").expect("it is there").partitions[0];
    (partition.replicas, partition.in_sync_replicas) = (vec![1, 2], vec![1]);
    check(&evidence, "too-few-replicas? not-fetching?");
}
