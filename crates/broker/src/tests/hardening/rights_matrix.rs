//! Every version of every API that is advertised, asked by somebody without rights, and by somebody with just those that its row names:
//! the one is refused in Kafka's words wherever the answer has room for it, and learns nothing of what exists; the other is not refused.
//! Where the row names several, whoever lacks one of them is told of that one.

mod injected;
mod requests;
mod share_groups;
mod unguarded;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use ottla_broker_clients::security::authorization::Right;
use ottla_broker_records::api::routes::Audited;
use ottla_cluster::acl::Operation::{
    All, Alter, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
};
use ottla_cluster::acl::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use ottla_cluster::acl::{CLUSTER_NAME, Permission};
use ottla_protocol::generated::ErrorCode::{
    ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed,
    TransactionalIdAuthorizationFailed, UnknownTopicId,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::{Message, Str};
use ottla_transport::client::Client;
use serde_json::json;

use crate::api::guard::Guarded;
use crate::api::table;
use crate::tests::hardening::group_principals::Provider;
use crate::tests::hardening::rights::{add_acl, delete_acls, log_in, started};
use crate::tests::hardening::support::{NONE, TestBroker, until};
use crate::tests::hardening::{audit, errors};

/// Names of things that exist and of things that do not, equally long.
const THERE: &str = "secret";
const NOT_THERE: &str = "absent";

/// Where a row names several rights, those for want of which nothing here is refused.
const SPARE: &[(ApiKey, Right)] = &[
    // The history leaves out what may not be seen.
    (ApiKey::ExplainBroker, (Group, Describe)),
    // Another right of the row is enough.
    (ApiKey::CreateTopics, (Cluster, Create)),
    (ApiKey::CreateTopics, (Topic, Create)),
    (ApiKey::DeleteTopics, (Cluster, Delete)),
    (ApiKey::DeleteTopics, (Topic, Delete)),
    (ApiKey::DeleteTopics, (Topic, Describe)),
    (ApiKey::InitProducerId, (Cluster, IdempotentWrite)),
    (ApiKey::InitProducerId, (Topic, Write)),
    (ApiKey::ListGroups, (Cluster, Describe)),
    (ApiKey::ListGroups, (Group, Describe)),
    (ApiKey::OffsetForLeaderEpoch, (Topic, Describe)),
    (ApiKey::OffsetForLeaderEpoch, (Cluster, ClusterAction)),
    (ApiKey::WriteTxnMarkers, (Cluster, ClusterAction)),
    (ApiKey::WriteTxnMarkers, (Cluster, Alter)),
    // It is for what is not asked here, such as followers and topics that are made, or for more in an answer.
    (ApiKey::AlterCopies, (Cluster, Describe)),
    (ApiKey::AlterCopies, (Cluster, DescribeConfigs)),
    (ApiKey::ConsumerGroupDescribe, (Topic, Describe)),
    (ApiKey::CreateTopics, (Topic, DescribeConfigs)),
    (ApiKey::DescribeTransactions, (Topic, Describe)),
    (ApiKey::ExplainClients, (Topic, Describe)),
    (ApiKey::ExplainClients, (Cluster, Describe)),
    (ApiKey::ExplainGroups, (Topic, Describe)),
    (ApiKey::Fetch, (Cluster, ClusterAction)),
    (ApiKey::FindCoordinator, (TransactionalId, Describe)),
    (ApiKey::FindCoordinator, (Cluster, ClusterAction)),
    (ApiKey::ManageFaults, (Cluster, ClusterAction)),
    (ApiKey::Metadata, (Topic, Create)),
    (ApiKey::Metadata, (Cluster, Create)),
    (ApiKey::Metadata, (Cluster, Describe)),
    (ApiKey::StreamsGroupDescribe, (Topic, Describe)),
    (ApiKey::StreamsGroupHeartbeat, (Topic, Create)),
    (ApiKey::StreamsGroupHeartbeat, (Cluster, Create)),
    // It takes a session to get that far: see the tests of share fetches.
    (ApiKey::ShareAcknowledge, (Topic, Read)),
    (ApiKey::ShareGroupDescribe, (Topic, Describe)),
];

/// The APIs that refuse nobody for lack of rights.
const OMITTING: &[ApiKey] = &[ApiKey::ListGroups, ApiKey::ListTransactions, ApiKey::DescribeCluster];

/// What a request is about.
struct Target {
    name: Str,
    id: Uuid,
}

impl Target {
    /// The name, in versions before the first one with ids.
    fn name_before(&self, ids_since: i16, version: i16) -> Str {
        if version < ids_since { self.name.clone() } else { Str::default() }
    }

    /// The id, from that version on.
    fn id_since(&self, ids_since: i16, version: i16) -> Uuid {
        if version < ids_since { Uuid::ZERO } else { self.id }
    }
}

struct Matrix<'a> {
    broker: &'a TestBroker,
    client: Client,
    /// The principal that has the rights of each API's row while it is asked; `None` for a client that never has any.
    allowed: Option<&'a str>,
    /// Whether each request meets an injected error, and no rights are tried.
    injects: bool,
    there: Target,
    tried: BTreeSet<(ApiKey, i16)>,
    /// By which codes a version was refused to whom the row gives all rights but that one.
    missed: BTreeMap<(ApiKey, i16, Right), BTreeSet<i16>>,
}

impl Matrix<'_> {
    /// Asks in each version about something that exists and something that does not. `is_silent` says in which versions the answer has
    /// no place for an error.
    async fn each<Q: Guarded>(&mut self, is_silent: fn(i16) -> bool, request: impl Fn(i16, &Target) -> Q)
    where
        Q::Response: Debug,
    {
        self.each_answered::<Q, Q::Response>(is_silent, request).await;
    }

    /// [`Matrix::each`] of a request that the broker has no guard for.
    async fn each_answered<Q: Message, R: Message + Debug>(
        &mut self,
        is_silent: fn(i16) -> bool,
        request: impl Fn(i16, &Target) -> Q,
    ) {
        let api = Q::KEY.and_then(ApiKey::from_i16).unwrap();
        if self.injects {
            return self.inject::<Q, R>(api, request).await;
        }
        let (first, last) = api.served_versions().unwrap();
        if let Some(principal) = self.allowed {
            self.miss_each::<Q, R>(principal, api, &request).await;
            self.give(principal, table::rights(api)).await;
        }
        for version in first..=last {
            let reply = self.client.call(&request(version, &self.there), version).await;
            let reply: R = reply.unwrap_or_else(|error| panic!("{} {version}: {error}", api.name()));
            self.tried.insert((api, version));
            let what = format!("{} {version}: {reply:?}", api.name());
            let (mut denied, mut others) = (0, 0);
            reply.error_codes(&mut |code| match code {
                0 => {}
                code if is_authorization(code) => denied += 1,
                _ => others += 1,
            });
            if self.allowed.is_some_and(|principal| can_be_allowed(principal, api, version)) {
                assert_eq!(denied, 0, "{what}");
                continue;
            }
            assert_eq!((denied > 0, others), (!is_silent(version), 0), "{what}");
            let absent = Target { name: NOT_THERE.into(), id: Uuid([7; 16]) };
            let (id, other_id) = (self.there.id.to_string(), absent.id.to_string());
            let absent: R = self.client.call(&request(version, &absent), version).await.unwrap();
            let mut is_unknown_id = false;
            absent.error_codes(&mut |code| is_unknown_id |= code == UnknownTopicId.code());
            if is_unknown_id {
                // Whoever knows an id may learn that it is one: nobody can guess it.
                assert!(what.contains(&id), "{what}");
                continue;
            }
            let absent = format!("{} {version}: {absent:?}", api.name());
            let expected = what.replace(THERE, NOT_THERE).replace(&id, &other_id);
            assert_eq!(expected, absent, "what exists shows");
        }
    }

    /// Asks in each version with every right of the row but one, for each of several.
    async fn miss_each<Q: Message, R: Message>(
        &mut self,
        principal: &str,
        api: ApiKey,
        request: &impl Fn(i16, &Target) -> Q,
    ) {
        let (first, last) = api.served_versions().unwrap();
        let row = table::rights(api);
        for missing in row.iter().filter(|_| row.len() > 1) {
            let others: Vec<Right> = row.iter().copied().filter(|right| right != missing).collect();
            self.give(principal, &others).await;
            for version in (first..=last).filter(|version| can_be_allowed(principal, api, *version)) {
                let reply: R = self.client.call(&request(version, &self.there), version).await.unwrap();
                let codes = self.missed.entry((api, version, *missing)).or_default();
                reply.error_codes(&mut |code| codes.extend(is_authorization(code).then_some(code)));
            }
        }
    }

    /// Gives the principal these rights and no others.
    async fn give(&self, principal: &str, rights: &[Right]) {
        delete_acls(self.broker, principal).await;
        for (kind, operation) in rights {
            let name = if *kind == Cluster { CLUSTER_NAME } else { THERE };
            add_acl(self.broker, principal, Permission::Allow, (*kind, *operation), name).await;
        }
    }
}

/// No ACL lets the user of a token send the requests that are only for brokers.
fn can_be_allowed(principal: &str, api: ApiKey, version: i16) -> bool {
    let is_for_brokers = matches!(
        (api, version),
        (ApiKey::CallRegistry | ApiKey::ReachBroker | ApiKey::LoadRelayObject | ApiKey::ActForClient, _)
            | (ApiKey::AddPartitionsToTxn, 4..)
    );
    !(is_for_brokers && principal.starts_with("Group:"))
}

/// What Kafka tells whoever lacks a right to something of that kind.
fn refusal(kind: ResourceType) -> ErrorCode {
    match kind {
        Topic => TopicAuthorizationFailed,
        Group => GroupAuthorizationFailed,
        TransactionalId => TransactionalIdAuthorizationFailed,
        _ => ClusterAuthorizationFailed,
    }
}

fn is_authorization(code: i16) -> bool {
    [
        TopicAuthorizationFailed,
        GroupAuthorizationFailed,
        ClusterAuthorizationFailed,
        TransactionalIdAuthorizationFailed,
    ]
    .iter()
    .any(|known| known.code() == code)
}

/// Each API of the table has left a refusal in the broker's memory, unless it omits what the client may not see.
async fn check_remembered(broker: &TestBroker, client: &Client) {
    unguarded::get_refused(broker, client).await;
    let remembered = errors::all(&broker.client).await;
    for api in ApiKey::ALL.iter().filter(|api| table::ROUTES.find(**api).is_some()) {
        let is_remembered = remembered.iter().any(|it| it.api == api.name() && !it.reason.is_empty());
        assert_eq!(is_remembered, !OMITTING.contains(api), "{}", api.name());
    }
}

async fn walk(broker: &TestBroker, user: &str, client: Client, allowed: Option<&str>) {
    broker.create(THERE, 1, &[]).await;
    // Of a group that is still loaded nothing else is told.
    until("a group", || async { broker.commit(THERE, THERE, 1).await == NONE }).await;
    let there = Target { name: THERE.into(), id: broker.topic_id(THERE).await };
    let (tried, missed) = (BTreeSet::new(), BTreeMap::new());
    let mut matrix = Matrix { broker, client, allowed, injects: false, there, tried, missed };
    requests::ask_about_clients(&mut matrix).await;
    share_groups::ask(&mut matrix).await;
    requests::ask(&mut matrix).await;
    matrix.tried.extend(unguarded::walk(broker, &matrix.client, user).await);
    assert_eq!(matrix.tried, unguarded::advertised(), "every version of every API was tried");
    if allowed.is_none() {
        check_remembered(broker, &matrix.client).await;
    }
    for ((api, version, missing), codes) in matrix.missed {
        let is_needed = match api {
            // Its later versions are for brokers.
            ApiKey::AddPartitionsToTxn => (version >= 4) == (missing.0 == Cluster),
            // What is asked here is for brokers. The registry's own tests have the other rights.
            ApiKey::CallRegistry => missing == (Cluster, ClusterAction),
            _ => !SPARE.contains(&(api, missing)),
        };
        let expected: BTreeSet<i16> = is_needed.then_some(refusal(missing.0).code()).into_iter().collect();
        assert_eq!(codes, expected, "{} {version} without {missing:?}", api.name());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_rights_everything_is_refused_and_remembered_and_nothing_shows() {
    let broker = started(&[]).await;
    walk(&broker, "eve", log_in(&broker, "eve").await, None).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rights_of_its_row_are_enough_for_an_api_and_it_is_audited_as_the_row_says() {
    let broker = started(&[audit::ENABLE]).await;
    walk(&broker, "alice", log_in(&broker, "alice").await, Some("User:alice")).await;
    let events = audit::events(&broker).await;
    for api in table::ROUTES.apis.iter().filter(|api| api.audited != Audited::ByHandler) {
        let mut changes = events
            .iter()
            .filter(|it| {
                it["event"] == "change" && it["principal"] == "User:alice" && it["api"] == api.key.name()
            })
            .peekable();
        assert_eq!(changes.peek().is_some(), api.audited != Audited::Unaudited, "{}", api.key.name());
        for event in changes {
            let has_client = event["host"] == "127.0.0.1" && event["client_id"].is_string();
            assert!(
                has_client && event["resources"][0].is_object() && event["result"] != "UNKNOWN",
                "{event}"
            );
            let is_other_topic = |it: &serde_json::Value| it["type"] == "Topic" && it["name"] != THERE;
            assert!(!event["resources"].as_array().unwrap().iter().any(is_other_topic), "{event}");
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rights_of_a_group_are_enough_for_its_members() {
    let provider = Provider::new();
    let broker = provider.broker(&[]).await;
    let client = provider.client(&broker, json!({"groups": ["dev", "ops"]})).await;
    walk(&broker, "alice", client, Some("Group:ops")).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_for_a_group_overrides_all_other_rights_of_its_members() {
    let provider = Provider::new();
    let broker = provider.broker(&[]).await;
    for (kind, name) in [(Cluster, CLUSTER_NAME), (Topic, "*"), (Group, "*"), (TransactionalId, "*")] {
        for (principal, permission) in [
            ("User:alice", Permission::Allow),
            ("Group:dev", Permission::Allow),
            ("Group:guests", Permission::Deny),
        ] {
            add_acl(&broker, principal, permission, (kind, All), name).await;
        }
    }
    let client = provider.client(&broker, json!({"groups": ["dev", "guests"]})).await;
    walk(&broker, "alice", client, None).await;
    broker.stop().await;
}
