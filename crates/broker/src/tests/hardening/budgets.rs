//! Clients that leave much behind: old transactional ids expire early, and share groups obey their client's share.

use bytes::Bytes;
use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::metrics::budgets::{Level, Limit};
use ottla_broker_clients::metrics::exposition;
use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_cluster::machine::{self, Action, Machine, Now, RequestId};
use ottla_cluster::transactions::{Request, TransactionConfig, TransactionShard};
use ottla_partition::append::Acks;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;

use crate::tests::hardening::registry::{call, schema};
use crate::tests::hardening::rights::{self, log_in};
use crate::tests::hardening::support::{NONE, TestBroker, code, until};

const HOUR_MS: i64 = 3_600_000;

/// Puts the record of an id into the log, as if its owner had initialized it so long ago.
fn store_id(broker: &TestBroker, id: &str, owner: &str, age_ms: i64) {
    let (transactional_id, owner, spare_id) = (id.into(), owner.into(), Some(ProducerId(age_ms)));
    let init = Request::Init { transactional_id, owner, timeout_ms: 1000, current: None, spare_id };
    let now = Now { mono_ms: 0, wall_ms: now_ms() - age_ms };
    let mut machine = TransactionShard::new(TransactionConfig::default(), 0);
    let actions = machine.handle(now, RequestId(0), &machine::Client::default(), init);
    let [Action::Store { records, .. }] = &actions[..] else { panic!("{actions:?}") };
    let mut builder = Builder::new(Compression::None);
    builder.append(now_ms(), Some(&records[0].key), records[0].value.as_deref(), &[]).unwrap();
    let batch = Bytes::from(builder.finish().unwrap());
    let (header, (transactions, image)) = (BatchHeader::parse(&batch).unwrap(), broker.broker.transactions());
    let shard = transactions.shard_of(&image, id).unwrap();
    shard.partition().append_as_leader(&header, &batch.slice(HEADER_BYTES..), Acks::All, now_ms()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_idle_ids_of_who_has_most_expire_early_in_all_shards() {
    let files = FaultyFiles::new();
    let settings =
        ["log.dirs=/data", "transaction.state.log.num.partitions=3", "ottla.transactions.bytes.max=100000"];
    let broker = TestBroker::start_with(&files, &settings).await;
    until("a coordinator", || async { broker.find_coordinator("x", 1).await.error_code == NONE }).await;
    store_id(&broker, "billing", "User:billing", 100 * HOUR_MS);
    for number in 0..400 {
        store_id(&broker, &format!("sink-{number}"), "User:flink", 50 * HOUR_MS - number * 60_000);
    }
    broker.stop().await;

    let broker = TestBroker::start_with(&files, &settings).await;
    let (transactions, image) = broker.broker.transactions();
    let expired = &broker.shell.metrics.transactions.expired_early;
    until("memory is within its limit", || async {
        let view = transactions.view();
        expired.get() > 0 && view.ids + expired.get() == 401 && view.held_bytes <= 56_250
    })
    .await;
    let is_kept = |id: &str| {
        let shard = transactions.shard_of(&image, id).unwrap();
        shard.read(|machine| machine.describe(id).is_some()).unwrap()
    };
    let kept: Vec<_> = (0..400).map(|number| is_kept(&format!("sink-{number}"))).collect();
    assert!(kept.is_sorted() && !kept[100] && kept[200], "{kept:?}");
    assert!(is_kept("billing"));
    drop(transactions);
    broker.stop().await;
}

async fn join(client: &Client, group_id: &str) -> ShareGroupHeartbeatResponse {
    let request = ShareGroupHeartbeatRequest {
        group_id: group_id.into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    client.call(&request, 1).await.unwrap()
}

fn is_assigned(response: &ShareGroupHeartbeatResponse) -> bool {
    response.assignment.as_ref().is_some_and(|assignment| !assignment.topic_partitions.is_empty())
}

#[tokio::test(flavor = "multi_thread")]
async fn who_makes_many_share_groups_gets_an_error_and_others_get_their_partitions() {
    let settings = [
        "authorizer.class.name=",
        "ottla.groups.bytes.max=400000",
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let broker = rights::started(&settings).await;
    assert_eq!(broker.create("t", 50, &[]).await, NONE);
    let (eve, alice) = (log_in(&broker, "eve").await, log_in(&broker, "alice").await);
    until("the first group", || async { is_assigned(&join(&alice, "first").await) }).await;
    let mut refused = None;
    for number in 0..20 {
        refused =
            Some(join(&eve, &format!("g{number}")).await).filter(|response| response.error_code != NONE);
        if refused.is_some() {
            break;
        }
    }
    let refused = refused.expect("a refusal");
    assert_eq!(refused.error_code, code(ErrorCode::CoordinatorNotAvailable));
    assert!(refused.error_message.unwrap().contains("ottla.groups.bytes.max"));
    assert!(broker.shell.metrics.refusals.count(BudgetKind::Groups) > 0);
    let groups = level(&broker, Limit::GROUPS);
    assert!(groups.fullness > 0.8 && groups.used < groups.limit * 3 / 4, "{groups:?}");
    until("another client's group", || async { is_assigned(&join(&broker.client, "other").await) }).await;
    broker.stop().await;
}

fn level(broker: &TestBroker, kind: Limit) -> Level {
    let all = broker.shell.metrics.budgets.list();
    all.iter().find(|one| one.kind == kind).expect("it is listed").level
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_with_rules_of_their_own_are_full_when_they_refuse() {
    let settings = ["log.dirs=/data", "ottla.partitions.max=90", "max.connections.per.ip=10"];
    let broker = TestBroker::start_with(&FaultyFiles::new(), &settings).await;
    assert_eq!(broker.create("a", 40, &[]).await, NONE);
    assert_eq!(level(&broker, Limit::PARTITIONS), Level { used: 40, limit: 90, fullness: 0.5 });
    assert_eq!(broker.create("b", 40, &[]).await, NONE);
    assert_eq!(level(&broker, Limit::PARTITIONS), Level { used: 80, limit: 90, fullness: 1.0 });
    assert_eq!(broker.create("c", 1, &[]).await, code(ErrorCode::PolicyViolation));

    let address = level(&broker, Limit::ADDRESS_CONNECTIONS);
    assert!(address.used > 0 && address.limit == 10, "{address:?}");
    let text = exposition::text(&broker.shell.metrics);
    for line in [
        r#"ottla_budget_fullness_ratio{budget="partitions",setting="ottla.partitions.max",when_full="refuses"} 1.0"#,
        r#"ottla_budget_used{budget="partitions"} 80"#,
        r#"ottla_budget_limit{budget="partitions"} 90"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
    }
    let refusing = text.lines().filter_map(|line| line.strip_prefix("ottla_budget_refusals_total"));
    for (label, _) in refusing.map(|rest| rest.split_once(' ').unwrap()) {
        assert!(text.contains(&format!("ottla_budget_used{label}")), "{label} refuses without a warning");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_state_loads_above_its_budget() {
    let files = FaultyFiles::new();
    let mut settings = vec![
        "log.dirs=/data",
        "ottla.registry.listener=127.0.0.1:0",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let broker = TestBroker::start_with(&files, &settings).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    until("a commit", || async { broker.commit("g", "t", 7).await == NONE }).await;
    until("a share group", || async { is_assigned(&join(&broker.client, "s").await) }).await;
    until("a coordinator", || async { broker.find_coordinator("x", 1).await.error_code == NONE }).await;
    store_id(&broker, "billing", "User:billing", 1);
    assert_eq!(call(&broker.client, "POST /subjects/a/versions", &schema("int")).await.0, 200);
    broker.stop().await;

    settings.extend([
        "ottla.groups.bytes.max=1",
        "ottla.transactions.bytes.max=1",
        "ottla.registry.bytes.max=1",
    ]);
    let broker = TestBroker::start_with(&files, &settings).await;
    for kind in [Limit::GROUPS, Limit::TRANSACTIONAL_IDS, Limit::SHARE_STATE] {
        until(kind.name, || async { level(&broker, kind).used > 1 }).await;
    }
    assert_eq!(broker.committed("g", "t").await, 7);
    assert_eq!(broker.commit("g", "t", 8).await, NONE);
    assert_eq!(call(&broker.client, "GET /schemas/ids/1", "").await.0, 200);
    broker.stop().await;
}
