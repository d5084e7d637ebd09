//! Who may do what: the settings, entries that come and go while clients are connected, and what is told of rights.

use std::time::Duration;

use ottla_cluster::acl::{Operation, Permission, ResourceType};
use ottla_protocol::generated::create_acls::{AclCreation, CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::generated::delete_acls::{DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse};
use ottla_protocol::generated::delete_topics::{DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::generated::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::generated::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::generated::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicRequest,
};
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ReplicaState,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::sasl::{SaslLogin, SaslMechanism, ScramMechanism};
use ottla_protocol::wire::Records;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::{Client, ClientOptions};

use crate::tests::hardening::bounds::measured;
use crate::tests::hardening::support::{DEADLINE, NONE, TestBroker, batch, code, until};

/// The open listener is for the tests themselves, whose client may do everything.
const RULES: [&str; 6] = [
    "log.dirs=/data",
    "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
    "sasl.enabled.mechanisms=PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required user_admin=\"x\" \
        user_alice=\"x\" user_eve=\"x\";",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS;User:admin",
];

/// `admin` can log in by SCRAM, too.
const STORED_ADMIN: [&str; 2] = [
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "ottla.first.users=SCRAM-SHA-256=[name=admin,password=x]",
];

pub async fn started(overrides: &[&str]) -> TestBroker {
    let mut all = RULES.to_vec();
    all.extend(["group.initial.rebalance.delay.ms=0"]);
    all.extend(overrides);
    TestBroker::start_with(&FaultyFiles::new(), &all).await
}

/// A connection of that user's.
pub async fn log_in(broker: &TestBroker, user: &str) -> Client {
    log_in_by(broker, SaslMechanism::Plain, user).await
}

async fn log_in_by(broker: &TestBroker, mechanism: SaslMechanism, user: &str) -> Client {
    let login = SaslLogin { mechanism, user: user.to_owned(), password: "x".to_owned() };
    let options = ClientOptions { login: Some(login), ..ClientOptions::default() };
    Client::connect_with(broker.broker.addresses()[1], options).await.unwrap()
}

/// Gives a user a right, from everywhere.
pub async fn allow(broker: &TestBroker, user: &str, operation: Operation, kind: ResourceType, name: &str) {
    add_acl(broker, &format!("User:{user}"), Permission::Allow, (kind, operation), name).await;
}

pub async fn add_acl(
    broker: &TestBroker,
    principal: &str,
    permission: Permission,
    (kind, operation): (ResourceType, Operation),
    name: &str,
) {
    let entry = AclCreation {
        resource_type: kind.code(),
        resource_name: name.into(),
        principal: principal.into(),
        host: "*".into(),
        operation: operation.code(),
        permission_type: permission.code(),
        ..Default::default()
    };
    let request = CreateAclsRequest { creations: vec![entry], ..Default::default() };
    let reply: CreateAclsResponse = broker.client.call(&request, 3).await.unwrap();
    assert_eq!(reply.results[0].error_code, NONE, "{:?}", reply.results[0].error_message);
}

/// Takes all rights of a user, and gives their number.
pub async fn disallow(broker: &TestBroker, user: &str) -> usize {
    delete_acls(broker, &format!("User:{user}")).await
}

pub async fn delete_acls(broker: &TestBroker, principal: &str) -> usize {
    let filter = DeleteAclsFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        principal_filter: Some(principal.into()),
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let request = DeleteAclsRequest { filters: vec![filter], ..Default::default() };
    let reply: DeleteAclsResponse = broker.client.call(&request, 3).await.unwrap();
    reply.filter_results[0].matching_acls.len()
}

impl TestBroker {
    pub async fn topic_id(&self, name: &str) -> Uuid {
        seen(&self.client, Some(name)).await.remove(0).topic_id
    }
}

/// Topics as the client sees them: one, or all.
async fn seen(client: &Client, name: Option<&str>) -> Vec<MetadataResponseTopic> {
    let asked = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let request = MetadataRequest {
        topics: name.map(|name| vec![asked(name)]),
        allow_auto_topic_creation: true,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let reply: MetadataResponse = client.call(&request, 12).await.unwrap();
    reply.topics
}

async fn names_seen(client: &Client) -> Vec<String> {
    seen(client, None).await.into_iter().map(|topic| topic.name.unwrap().to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_authorizer_everybody_may_do_everything() {
    let broker = started(&["authorizer.class.name="]).await;
    let eve = log_in(&broker, "eve").await;
    assert_eq!(seen(&eve, Some("made")).await[0].error_code, NONE);
    let reply: DescribeAclsResponse = eve.call(&DescribeAclsRequest::default(), 3).await.unwrap();
    assert_eq!(reply.error_code, code(ErrorCode::SecurityDisabled));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn super_users_and_a_setting_open_what_no_entry_is_about() {
    let denied = code(ErrorCode::TopicAuthorizationFailed);
    let broker = started(&[]).await;
    assert_eq!(seen(&log_in(&broker, "admin").await, Some("made")).await[0].error_code, NONE);
    assert_eq!(seen(&log_in(&broker, "eve").await, Some("made")).await[0].error_code, denied);
    broker.stop().await;
    let broker = started(&["allow.everyone.if.no.acl.found=true"]).await;
    let eve = log_in(&broker, "eve").await;
    assert_eq!(seen(&eve, Some("made")).await[0].error_code, NONE);
    allow(&broker, "alice", Operation::Read, ResourceType::Topic, "made").await;
    assert_eq!(seen(&eve, Some("made")).await[0].error_code, denied, "something is said of it now");
    broker.stop().await;
    let broker = started(&["super.users=User:ANONYMOUS;User:eve"]).await;
    assert_eq!(seen(&log_in(&broker, "eve").await, Some("made")).await[0].error_code, NONE);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_that_compare_replicas_or_change_log_levels_need_their_rights() {
    let broker = started(&[]).await;
    broker.create("compared", 1, &[]).await;
    let eve = log_in(&broker, "eve").await;
    let partitions = vec![FetchPartition::default()];
    let topics = vec![FetchTopic { topic: "compared".into(), partitions, ..Default::default() }];
    let fetch = FetchRequest { replica_id: -2, topics, ..Default::default() };
    let resources =
        vec![AlterConfigsResource { resource_type: 8, resource_name: "1".into(), ..Default::default() }];
    let alter = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    let told = async || {
        let fetched: FetchResponse = eve.call(&fetch, 12).await.unwrap();
        let altered: IncrementalAlterConfigsResponse = eve.call(&alter, 1).await.unwrap();
        [fetched.responses[0].partitions[0].error_code, altered.responses[0].error_code]
    };
    assert_eq!(
        told().await,
        [ErrorCode::TopicAuthorizationFailed, ErrorCode::ClusterAuthorizationFailed].map(code)
    );
    allow(&broker, "eve", Operation::Read, ResourceType::Topic, "compared").await;
    allow(&broker, "eve", Operation::AlterConfigs, ResourceType::Cluster, "kafka-cluster").await;
    assert_eq!(told().await, [NONE, NONE]);
    broker.stop().await;
}

/// What a follower is told that says it is this very broker, in a life of that epoch.
async fn follow(client: &Client, broker: &TestBroker, replica_epoch: i64) -> i16 {
    let metadata: MetadataResponse = broker.client.call(&MetadataRequest::default(), 12).await.unwrap();
    let replica_id = metadata.brokers[0].node_id;
    let replica_state = ReplicaState { replica_id, replica_epoch, ..Default::default() };
    let request = FetchRequest { replica_state, session_epoch: 0, ..Default::default() };
    let reply: FetchResponse = client.call(&request, 17).await.unwrap();
    reply.error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn only_brokers_replicate() {
    let denied = code(ErrorCode::ClusterAuthorizationFailed);
    let scram = SaslMechanism::Scram(ScramMechanism::Sha256);
    let broker = started(&STORED_ADMIN).await;
    assert_eq!(
        follow(&log_in(&broker, "eve").await, &broker, i64::MAX).await,
        denied,
        "she has no right to it"
    );
    let stored = log_in_by(&broker, scram, "admin").await;
    assert_eq!(follow(&stored, &broker, i64::MAX).await, denied, "no broker logs in by SCRAM");
    broker.stop().await;
    let broker = started(&[&["authorizer.class.name="][..], &STORED_ADMIN].concat()).await;
    let stored = log_in_by(&broker, scram, "admin").await;
    assert_eq!(follow(&stored, &broker, i64::MAX).await, denied, "no broker logs in by SCRAM");
    let eve = log_in(&broker, "eve").await;
    assert_eq!(follow(&eve, &broker, i64::MAX).await, denied, "brokers use the other listener");
    let admin = log_in(&broker, "admin").await;
    assert_eq!(follow(&admin, &broker, i64::MAX).await, NONE, "a super user");
    assert_eq!(follow(&broker.client, &broker, i64::MAX).await, NONE);
    assert_eq!(follow(&broker.client, &broker, -1).await, code(ErrorCode::StaleBrokerEpoch));
    broker.stop().await;
    let broker = started(&[
        "authorizer.class.name=",
        "super.users=",
        "inter.broker.listener.name=SASL_PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required username=broker password=x user_broker=x user_eve=x;",
    ])
    .await;
    for (user, told) in [("eve", denied), ("broker", NONE)] {
        assert_eq!(follow(&log_in(&broker, user).await, &broker, i64::MAX).await, told, "{user}");
    }
    broker.stop().await;
}

/// Changes the users of PLAIN on the second listener.
pub async fn change_users(broker: &TestBroker, users: &str) -> (i16, String) {
    let config = AlterableConfig {
        name: "listener.name.sasl_plaintext.plain.sasl.jaas.config".into(),
        value: Some(users.into()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: 4,
        resource_name: "1".into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut reply: IncrementalAlterConfigsResponse = broker.client.call(&request, 1).await.unwrap();
    let result = reply.responses.remove(0);
    (result.error_code, result.error_message.map(String::from).unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_principals_replicate_and_keep_the_passwords_of_the_file() {
    let broker = started(&[
        "authorizer.class.name=",
        "super.users=",
        "ottla.node.principals=User:next",
        "inter.broker.listener.name=SASL_PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required username=broker password=x user_broker=x user_next=x;",
    ])
    .await;
    assert_eq!(change_users(&broker, "M required user_next=y;").await.0, code(ErrorCode::InvalidConfig));
    assert_eq!(change_users(&broker, "M required user_eve=x;").await, (NONE, String::new()));
    for (user, told) in
        [("broker", NONE), ("next", NONE), ("eve", code(ErrorCode::ClusterAuthorizationFailed))]
    {
        assert_eq!(follow(&log_in(&broker, user).await, &broker, i64::MAX).await, told, "{user}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scram_user_cannot_have_the_name_of_a_node_principal() {
    let (files, mechanism) = (FaultyFiles::new(), SaslMechanism::Scram(ScramMechanism::Sha256));
    for (principals, is_admitted) in [("User:other", true), ("User:admin", false)] {
        let principals = format!("ottla.node.principals={principals}");
        // The user is created at the first start.
        let stored = if is_admitted { &STORED_ADMIN[..] } else { &STORED_ADMIN[..1] };
        let broker = TestBroker::start_with(&files, &[&RULES[..], stored, &[&principals]].concat()).await;
        let login = SaslLogin { mechanism, user: "admin".to_owned(), password: "x".to_owned() };
        let options = ClientOptions { login: Some(login), ..ClientOptions::default() };
        assert_eq!(Client::connect_with(broker.broker.addresses()[1], options).await.is_ok(), is_admitted);
        broker.stop().await;
    }
}

/// More people may change settings than know how brokers log in.
#[tokio::test(flavor = "multi_thread")]
async fn whoever_changes_users_makes_no_broker() {
    let denied = code(ErrorCode::ClusterAuthorizationFailed);
    let broker =
        started(&["authorizer.class.name=", "super.users=User:ANONYMOUS;User:admin;User:boss"]).await;
    assert_eq!(follow(&log_in(&broker, "admin").await, &broker, i64::MAX).await, NONE, "from the start");
    assert_eq!(change_users(&broker, "M required user_admin=x user_boss=x;").await.0, NONE);
    for (user, told) in [("admin", NONE), ("boss", denied)] {
        assert_eq!(follow(&log_in(&broker, user).await, &broker, i64::MAX).await, told, "{user}");
    }
    broker.stop().await;
    let broker = started(&[
        "authorizer.class.name=",
        "super.users=",
        "inter.broker.listener.name=SASL_PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required username=broker password=x user_broker=x;",
    ])
    .await;
    for users in [
        "M required username=broker password=x user_broker=y;",
        "M required username=eve password=x user_eve=x;",
    ] {
        let (told, text) = change_users(&broker, users).await;
        assert_eq!(told, code(ErrorCode::InvalidConfig), "{text}");
        assert!(text.contains("brokers authenticate each other on SASL_PLAINTEXT by"), "{text}");
    }
    // Brokers get in whether they are named or not.
    for users in ["M required username=broker password=x user_broker=x user_eve=x;", "M required user_eve=x;"]
    {
        assert_eq!(change_users(&broker, users).await, (NONE, String::new()));
        for (user, told) in [("eve", denied), ("broker", NONE)] {
            assert_eq!(follow(&log_in(&broker, user).await, &broker, i64::MAX).await, told, "{user}");
        }
    }
    broker.stop().await;
}

/// What was set before leaves out the password that it has in the file.
#[tokio::test(flavor = "multi_thread")]
async fn who_is_made_a_broker_later_gets_in_as_the_file_says() {
    let broker = started(&[
        // Others may join it.
        "controller.quorum.voters=1@127.0.0.1:9093",
        "inter.broker.listener.name=SASL_PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required username=broker password=x user_broker=x user_other=x;",
    ])
    .await;
    assert_eq!(change_users(&broker, "M required user_eve=x;").await, (NONE, String::new()));
    let gets_in = || async {
        let login = Some(SaslLogin::plain("other", "x"));
        let options = ClientOptions { login, ..ClientOptions::default() };
        Client::connect_with(broker.broker.addresses()[1], options).await.is_ok()
    };
    assert!(!gets_in().await, "the file has been overruled");
    allow(&broker, "other", Operation::ClusterAction, ResourceType::Cluster, "kafka-cluster").await;
    until("the other broker gets in", gets_in).await;
    assert_eq!(follow(&log_in(&broker, "other").await, &broker, i64::MAX).await, NONE);
    broker.stop().await;
}

/// Each log directory has the key to their passwords.
#[tokio::test(flavor = "multi_thread")]
async fn changed_users_outlive_the_loss_of_a_directory() {
    let files = FaultyFiles::new();
    let settings = [&RULES[..], &["log.dirs=/data,/more"]].concat();
    let broker = TestBroker::start_with(&files, &settings).await;
    assert_eq!(change_users(&broker, "M required user_bob=x;").await.0, NONE);
    broker.stop().await;
    for lost in ["/data/.ottla-secrets-key", "/more/.ottla-secrets-key"] {
        files.remove_file(lost.as_ref()).unwrap();
        let broker = TestBroker::start_with(&files, &settings).await;
        drop(log_in(&broker, "bob").await);
        broker.stop().await;
    }
}

/// A consumer that goes on with its session: nothing names the topic any more.
async fn go_on(client: &Client, session: (i32, i32)) -> i16 {
    let request = FetchRequest {
        session_id: session.0,
        session_epoch: session.1,
        max_bytes: 1000,
        ..Default::default()
    };
    let reply: FetchResponse = client.call(&request, 12).await.unwrap();
    assert_eq!(reply.error_code, NONE);
    reply.responses.first().map_or(NONE, |topic| topic.partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_come_and_go_while_clients_are_connected() {
    let broker = started(&[]).await;
    broker.create("orders", 1, &[]).await;
    broker.create("other", 1, &[]).await;
    broker.produce("orders", batch(1), -1).await;
    let alice = log_in(&broker, "alice").await;
    assert_eq!(names_seen(&alice).await, Vec::<String>::new());
    allow(&broker, "alice", Operation::Read, ResourceType::Topic, "orders").await;
    assert_eq!(names_seen(&alice).await, ["orders"]);
    let partition = FetchPartition { partition_max_bytes: 1000, ..Default::default() };
    let topic = FetchTopic { topic: "orders".into(), partitions: vec![partition], ..Default::default() };
    let topics = vec![topic];
    let request = FetchRequest { max_bytes: 1000, session_epoch: 0, topics, ..Default::default() };
    let reply: FetchResponse = alice.call(&request, 12).await.unwrap();
    assert_eq!((reply.responses[0].partitions[0].error_code, reply.session_id > 0), (NONE, true));
    let stolen = FetchRequest { session_id: reply.session_id, session_epoch: 1, ..Default::default() };
    let refused: FetchResponse = log_in(&broker, "eve").await.call(&stolen, 12).await.unwrap();
    assert_eq!(refused.error_code, code(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(go_on(&alice, (reply.session_id, 1)).await, NONE);
    let mut at_end = request.clone();
    at_end.topics[0].partitions[0].fetch_offset = 1;
    let idle: FetchResponse = alice.call(&at_end, 12).await.unwrap();
    assert_eq!(disallow(&broker, "alice").await, 1);
    let denied = code(ErrorCode::TopicAuthorizationFailed);
    assert_eq!(go_on(&alice, (idle.session_id, 1)).await, denied, "an idle partition is checked, too");
    assert_eq!(go_on(&alice, (reply.session_id, 2)).await, denied, "what a session remembers is no right");
    assert_eq!(names_seen(&alice).await, Vec::<String>::new());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_made_by_its_use_for_those_alone_who_may() {
    let broker = started(&[]).await;
    let alice = log_in(&broker, "alice").await;
    allow(&broker, "alice", Operation::Write, ResourceType::Topic, "mine").await;
    let denied = code(ErrorCode::TopicAuthorizationFailed);
    assert_eq!(seen(&alice, Some("mine")).await[0].error_code, denied);
    assert_eq!(names_seen(&broker.client).await, Vec::<String>::new(), "nothing was made");
    allow(&broker, "alice", Operation::Create, ResourceType::Topic, "mine").await;
    assert_eq!(seen(&alice, Some("mine")).await[0].error_code, NONE);
    allow(&broker, "alice", Operation::Create, ResourceType::Cluster, "kafka-cluster").await;
    allow(&broker, "alice", Operation::Write, ResourceType::Topic, "another").await;
    assert_eq!(seen(&alice, Some("another")).await[0].error_code, NONE);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_makes_a_topic_is_told_its_settings_only_with_a_right_to_them() {
    let broker = started(&[]).await;
    let alice = log_in(&broker, "alice").await;
    allow(&broker, "alice", Operation::Create, ResourceType::Cluster, "kafka-cluster").await;
    allow(&broker, "alice", Operation::DescribeConfigs, ResourceType::Topic, "known").await;
    let create = async |name: &str| {
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let mut reply: CreateTopicsResponse = alice.call(&request, 7).await.unwrap();
        let made = reply.topics.remove(0);
        (made.error_code, made.topic_config_error_code, made.num_partitions)
    };
    assert_eq!(create("known").await, (NONE, NONE, 1));
    assert_eq!(create("hidden").await, (NONE, code(ErrorCode::TopicAuthorizationFailed), -1));
    broker.stop().await;
}

/// Bits of KIP-430.
fn bits(operations: &[Operation]) -> i32 {
    operations.iter().map(|operation| 1 << operation.code()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_told_what_they_may_do() {
    let broker = started(&[]).await;
    broker.create("orders", 1, &[]).await;
    let alice = log_in(&broker, "alice").await;
    allow(&broker, "alice", Operation::Read, ResourceType::Topic, "orders").await;
    let told = seen(&alice, Some("orders")).await[0].topic_authorized_operations;
    assert_eq!(told, bits(&[Operation::Read, Operation::Describe]));
    let topics = vec![TopicRequest { name: "orders".into(), ..Default::default() }];
    let request = DescribeTopicPartitionsRequest { topics, ..Default::default() };
    let paged: DescribeTopicPartitionsResponse = alice.call(&request, 0).await.unwrap();
    assert_eq!(paged.topics[0].topic_authorized_operations, told);
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        endpoint_type: 1,
        ..Default::default()
    };
    let of_cluster = async || {
        let reply: DescribeClusterResponse = alice.call(&request, 1).await.unwrap();
        reply.cluster_authorized_operations
    };
    assert_eq!(of_cluster().await, 0);
    allow(&broker, "alice", Operation::Alter, ResourceType::Cluster, "kafka-cluster").await;
    assert_eq!(of_cluster().await, bits(&[Operation::Alter, Operation::Describe]));
    let include_cluster_authorized_operations = true;
    let older = MetadataRequest { include_cluster_authorized_operations, ..Default::default() };
    let reply: MetadataResponse = alice.call(&older, 10).await.unwrap();
    assert_eq!(reply.cluster_authorized_operations, bits(&[Operation::Alter, Operation::Describe]));
    let all = seen(&broker.client, Some("orders")).await[0].topic_authorized_operations;
    assert_eq!(all, ottla_broker_clients::security::authorized_operations::TOPIC, "a super user");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_told_what_they_may_do_with_a_group() {
    let broker = started(&[]).await;
    broker.create("orders", 1, &[]).await;
    until("a group", || async { broker.commit("readers", "orders", 1).await == NONE }).await;
    let (alice, admin) = (log_in(&broker, "alice").await, log_in(&broker, "admin").await);
    allow(&broker, "alice", Operation::Read, ResourceType::Group, "readers").await;
    let told = async |client: &Client, include_authorized_operations: bool| {
        let groups = vec!["readers".into()];
        let request = DescribeGroupsRequest { groups, include_authorized_operations, ..Default::default() };
        let reply: DescribeGroupsResponse = client.call(&request, 5).await.unwrap();
        assert_eq!(reply.groups[0].error_code, NONE);
        reply.groups[0].authorized_operations
    };
    assert_eq!(told(&alice, true).await, bits(&[Operation::Read, Operation::Describe]));
    let all = [
        Operation::Read,
        Operation::Delete,
        Operation::Describe,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
    ];
    assert_eq!(told(&admin, true).await, bits(&all), "a super user");
    for client in [&alice, &admin] {
        assert_eq!(told(client, false).await, -2_147_483_648, "as Kafka says that nobody asked");
    }
    broker.stop().await;
}

/// Who knows an id may ask by it, but learns the name only with a right to see the topic.
#[tokio::test(flavor = "multi_thread")]
async fn an_id_does_not_give_its_name_away() {
    let broker = started(&[]).await;
    broker.create("orders", 1, &[]).await;
    let id = broker.topic_id("orders").await;
    let alice = log_in(&broker, "alice").await;
    let delete = async |topic_id: Uuid| {
        let topics = vec![DeleteTopicState { topic_id, ..Default::default() }];
        let request = DeleteTopicsRequest { topics, ..Default::default() };
        let mut reply: DeleteTopicsResponse = alice.call(&request, 6).await.unwrap();
        let result = reply.responses.remove(0);
        (result.error_code, result.name.map(|name| name.to_string()))
    };
    let denied = code(ErrorCode::TopicAuthorizationFailed);
    assert_eq!(delete(id).await, (denied, None));
    assert_eq!(delete(Uuid([7; 16])).await.0, code(ErrorCode::UnknownTopicId));
    allow(&broker, "alice", Operation::Describe, ResourceType::Topic, "orders").await;
    assert_eq!(delete(id).await, (denied, Some("orders".to_owned())));
    allow(&broker, "alice", Operation::Delete, ResourceType::Topic, "orders").await;
    assert_eq!(delete(id).await.0, NONE);
    broker.stop().await;
}

/// One record, without an acknowledgement.
fn unanswered(topic: &str) -> ProduceRequest {
    let partition = PartitionProduceData { records: Records::Bytes(batch(1).into()), ..Default::default() };
    let topic =
        TopicProduceData { name: topic.into(), partition_data: vec![partition], ..Default::default() };
    ProduceRequest { acks: 0, topic_data: vec![topic], ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_producer_without_acknowledgements_is_disconnected() {
    let broker = started(&[]).await;
    broker.create("orders", 1, &[]).await;
    let alice = log_in(&broker, "alice").await;
    let request = unanswered("orders");
    let asked = alice.call::<_, ProduceResponse>(&request, 12);
    let ended = tokio::time::timeout(Duration::from_secs(10), asked).await;
    assert!(ended.expect("the connection ends").is_err());
    let counted = broker.shell.metrics.api(ApiKey::Produce.code());
    let errors: Vec<_> = counted.errors().collect();
    assert_eq!(errors, [(code(ErrorCode::TopicAuthorizationFailed), 1)]);
    assert_eq!(counted.latency.count(), 1);
    until("the log stays empty", || async { broker.bounds("orders").await == (0, 0) }).await;
    broker.stop().await;
}

/// Waits for ever, if it may, and gives the topic's error code.
async fn wait_for_records(client: &Client, topic: &str) -> i16 {
    let partition = FetchPartition { partition_max_bytes: 1000, ..Default::default() };
    let topic = FetchTopic { topic: topic.into(), partitions: vec![partition], ..Default::default() };
    let request = FetchRequest {
        max_wait_ms: i32::MAX,
        min_bytes: 1,
        max_bytes: 1000,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let reply: FetchResponse = client.call(&request, 12).await.unwrap();
    reply.responses[0].partitions[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn who_waits_for_records_gets_none_once_the_right_is_gone() {
    let broker = started(&[]).await;
    broker.create("orders", 1, &[]).await;
    let alice = log_in(&broker, "alice").await;
    allow(&broker, "alice", Operation::Read, ResourceType::Topic, "orders").await;
    // A request's bytes are counted when it has been handled.
    let received = || measured(&broker, "ottla_network_received_bytes_total");
    let before = received();
    let revoke = async {
        until("the fetch waits", || async { received() > before }).await;
        disallow(&broker, "alice").await;
        broker.produce("orders", batch(1), -1).await;
    };
    let (told, ()) = tokio::join!(wait_for_records(&alice, "orders"), revoke);
    assert_eq!(told, code(ErrorCode::TopicAuthorizationFailed));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_waits_for_records_beyond_the_end_of_a_login() {
    let broker = started(&["connections.max.reauth.ms=500"]).await;
    broker.create("orders", 1, &[]).await;
    let admin = log_in(&broker, "admin").await;
    let told = tokio::time::timeout(DEADLINE, wait_for_records(&admin, "orders")).await;
    assert_eq!(told, Ok(NONE));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_for_a_network_shuts_out_a_client_that_is_connected() {
    let broker = started(&[]).await;
    broker.create("orders", 1, &[]).await;
    allow(&broker, "alice", Operation::Describe, ResourceType::Topic, "orders").await;
    let alice = log_in(&broker, "alice").await;
    let denied = code(ErrorCode::TopicAuthorizationFailed);
    for (host, expected) in [("127.0.1.0/24", NONE), ("::/0", NONE), ("127.0.0.0/30", denied)] {
        let entry = AclCreation {
            resource_type: ResourceType::Topic.code(),
            resource_name: "orders".into(),
            principal: "User:*".into(),
            host: host.into(),
            operation: Operation::All.code(),
            permission_type: 2,
            ..Default::default()
        };
        let request = CreateAclsRequest { creations: vec![entry], ..Default::default() };
        let reply: CreateAclsResponse = broker.client.call(&request, 3).await.unwrap();
        assert_eq!(reply.results[0].error_code, NONE, "{:?}", reply.results[0].error_message);
        assert_eq!(seen(&alice, Some("orders")).await[0].error_code, expected, "{host}");
    }
    broker.stop().await;
}
