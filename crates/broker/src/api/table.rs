//! One row for each API: the rights that it needs, how it is audited, whether it takes long, its handler, and where it differs from most,
//! as in what it may overlap. The rights are those of Kafka's documentation ("Operations and Resources on Protocols");
//! `docs/reference/permissions.md` is generated from them.

use ottla_broker_coordination::handler_response::HandlerResponse::{Later, Now};
use ottla_broker_coordination::limits::REQUEST_BYTES_INLINE_MAX;
use ottla_broker_records::api::call::Call;
use ottla_broker_records::api::records::{
    fetch, list_offsets, produce, produce_old, report_durable, share_acknowledge, share_fetch,
};
use ottla_broker_records::api::relay;
use ottla_broker_records::api::routes::{Api, Audited, Long, Observed, Overlaps, Routes, row};
use ottla_cluster::acl::Operation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
    Write,
};
use ottla_cluster::acl::ResourceType::{Cluster, Group, Topic, TransactionalId};
use ottla_cluster::quotas::QuotaKind;
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::add_raft_voter::AddRaftVoterRequest;
use ottla_protocol::generated::alter_configs::AlterConfigsRequest;
use ottla_protocol::generated::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use ottla_protocol::generated::create_acls::CreateAclsRequest;
use ottla_protocol::generated::delete_acls::DeleteAclsRequest;
use ottla_protocol::generated::describe_quorum::DescribeQuorumRequest;
use ottla_protocol::generated::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_protocol::generated::unregister_broker::UnregisterBrokerRequest;
use ottla_protocol::generated::update_features::UpdateFeaturesRequest;
use ottla_protocol::wire::Reader;
use ottla_transport::server::Reply;

use super::{
    cluster, faults, forwarding, groups, records, security, share_groups, share_state, topics, transactions,
};
use crate::api::respond::Respond as _;
use crate::limits::OFFSET_FETCH_BYTES_INLINE_MAX;
use Audited::{Aggregated, ByHandler, Each, FromClients, Unaudited};
use Long::{Above, Always, IfLargeOrManyPartitions, Never};
use Observed::{AsProducer, Nothing};
use Overlaps::{AnyApi, SameApi};

const LARGE: Long = Above(REQUEST_BYTES_INLINE_MAX);

pub(crate) static ROUTES: Routes = Routes {
    apis: TABLE,
    bare_sasl: security::sasl_authenticate::handle_bare,
    inject_fault: faults::injection::intercept,
};

/// The most frequent ones come first.
#[rustfmt::skip]
const TABLE: &[Api] = &[
    // Batches of records have limits of their own. Requests overlap so that they share a sync; each has appended before the next begins.
    row(ApiKey::Produce, &[(Topic, Write), (TransactionalId, Write)], Unaudited, Never, produce::serve)
        .quota(QuotaKind::Produce).observed(Nothing).overlaps(SameApi).unsupported(produce_too_old),
    row(ApiKey::Fetch, &[(Topic, Read), (Cluster, ClusterAction)], Unaudited,
        Never, fetch::serve).quota(QuotaKind::Fetch).observed(Nothing),
    row(ApiKey::ShareFetch, &[(Group, Read), (Topic, Read)], Unaudited,
        LARGE, share_fetch::serve).quota(QuotaKind::Fetch).observed(Nothing),
    row(ApiKey::ShareAcknowledge, &[(Group, Read), (Topic, Read)], Unaudited, LARGE, share_acknowledge::serve),
    // It must not wait, because it releases acknowledgements. Followers send it behind their waiting Fetch.
    row(ApiKey::ReportDurable, &[(Cluster, ClusterAction)], Unaudited, Never, report_durable::serve).observed(Nothing).overlaps(AnyApi),
    row(ApiKey::ListOffsets, &[(Topic, Describe)], Unaudited, LARGE, |raw| forwarding::respond(raw, list_offsets::handle)),
    row(ApiKey::Metadata, &[(Topic, Describe), (Topic, Create), (Cluster, Create), (Cluster, Describe)], ByHandler,
        IfLargeOrManyPartitions, topics::metadata::serve),
    // Asynchronous commits overlap so that they share a sync; the group stores them in the order of their arrival.
    row(ApiKey::OffsetCommit, &[(Group, Read), (Topic, Read)], Aggregated, LARGE, |raw| raw.via_group(groups::offset_commit::handle))
        .overlaps(SameApi),
    // Every consumer requests the offsets of its partitions. The handler recognizes short requests for all offsets of a group.
    row(ApiKey::OffsetFetch, &[(Group, Describe), (Topic, Describe)], Unaudited,
        Above(OFFSET_FETCH_BYTES_INLINE_MAX), groups::offset_fetch::serve),
    row(ApiKey::FindCoordinator, &[(Group, Describe), (TransactionalId, Describe), (Cluster, ClusterAction)], Unaudited,
        LARGE, groups::find_coordinator::serve),
    row(ApiKey::AddPartitionsToTxn, &[(TransactionalId, Write), (Topic, Write), (Cluster, ClusterAction)], Unaudited,
        LARGE, transactions::add_partitions_to_txn::serve),
    row(ApiKey::AddOffsetsToTxn, &[(TransactionalId, Write), (Group, Read)], Unaudited,
        LARGE, |raw| raw.respond(|context, request| transactions::add_offsets_to_txn::handle(context, &request))),
    row(ApiKey::EndTxn, &[(TransactionalId, Write)], Unaudited,
        LARGE, |raw| raw.respond(|context, request| transactions::end_txn::handle(context, &request))),
    row(ApiKey::WriteTxnMarkers, &[(Cluster, ClusterAction), (Cluster, Alter)], FromClients,
        LARGE, |raw| forwarding::respond(raw, |context, request| transactions::write_txn_markers::handle(context, &request))),
    row(ApiKey::ConsumerGroupHeartbeat, &[(Group, Read), (Topic, Describe)], Unaudited, LARGE, groups::consumer_group_heartbeat::serve),
    row(ApiKey::ConsumerGroupDescribe, &[(Group, Describe), (Topic, Describe)], Unaudited,
        Always, |raw| raw.read_group(groups::consumer_group_describe::handle)),
    row(ApiKey::JoinGroup, &[(Group, Read)], Unaudited, LARGE, |raw| raw.via_group(groups::join_group::handle)),
    row(ApiKey::Heartbeat, &[(Group, Read)], Unaudited, LARGE, |raw| raw.via_group(groups::heartbeat::handle)),
    row(ApiKey::LeaveGroup, &[(Group, Read)], Each, LARGE, |raw| raw.via_group(groups::leave_group::handle)),
    row(ApiKey::SyncGroup, &[(Group, Read)], Unaudited, LARGE, |raw| raw.via_group(groups::sync_group::handle)),
    row(ApiKey::DescribeGroups, &[(Group, Describe)], Unaudited, Always, |raw| raw.read_group(groups::describe_groups::handle)),
    row(ApiKey::ListGroups, &[(Cluster, Describe), (Group, Describe)], Unaudited, Always, |raw| raw.now(groups::list_groups::handle)),
    row(ApiKey::SaslHandshake, &[], Unaudited, LARGE, security::sasl_handshake::serve),
    row(ApiKey::ApiVersions, &[], Unaudited,
        LARGE, cluster::api_versions::serve).unsupported(|call, _| Some(Ok(cluster::api_versions::too_new(call)))),
    row(ApiKey::CreateTopics, &[(Cluster, Create), (Topic, Create), (Topic, DescribeConfigs)], Each,
        LARGE, |raw| raw.later(topics::create_topics::handle)),
    row(ApiKey::DeleteTopics, &[(Cluster, Delete), (Topic, Delete), (Topic, Describe)], Each,
        LARGE, |raw| raw.later(topics::delete_topics::handle)),
    // A log start only rises, so their order does not matter. One for "all records" must not wait, and then delete later ones too.
    row(ApiKey::DeleteRecords, &[(Topic, Delete)], Each,
        LARGE, |raw| forwarding::respond(raw, |context, request| Later(Box::pin(records::delete_records::handle(context.clone(), request)))))
        .overlaps(SameApi),
    row(ApiKey::InitProducerId, &[(Cluster, IdempotentWrite), (Topic, Write), (TransactionalId, Write)], ByHandler,
        LARGE, records::init_producer_id::serve).observed(AsProducer),
    row(ApiKey::OffsetForLeaderEpoch, &[(Topic, Describe), (Cluster, ClusterAction)], Unaudited,
        LARGE, |raw| forwarding::respond(raw, records::offset_for_leader_epoch::handle)),
    row(ApiKey::TxnOffsetCommit, &[(TransactionalId, Write), (Group, Read), (Topic, Read)], Aggregated,
        LARGE, |raw| raw.via_group(groups::txn_offset_commit::handle)),
    row(ApiKey::DescribeAcls, &[(Cluster, Describe)], Unaudited, Always, |raw| raw.now(security::acls::describe)),
    row(ApiKey::CreateAcls, &[(Cluster, Alter)], Each, LARGE, |raw| raw.later(security::acls::change::<CreateAclsRequest>)),
    row(ApiKey::DeleteAcls, &[(Cluster, Alter)], Each, LARGE, |raw| raw.later(security::acls::change::<DeleteAclsRequest>)),
    row(ApiKey::DescribeConfigs, &[(Topic, DescribeConfigs), (Group, DescribeConfigs), (Cluster, DescribeConfigs)], Unaudited,
        Always, |raw| raw.now(topics::describe_configs::handle)),
    row(ApiKey::AlterConfigs, &[(Topic, AlterConfigs), (Group, AlterConfigs), (Cluster, AlterConfigs)], Each,
        LARGE, |raw| raw.forward::<AlterConfigsRequest>()),
    row(ApiKey::AlterReplicaLogDirs, &[(Cluster, Alter)], Each, LARGE, |raw| raw.later(cluster::alter_replica_log_dirs::handle)),
    row(ApiKey::DescribeLogDirs, &[(Cluster, Describe)], Unaudited, LARGE, |raw| raw.later(cluster::describe_log_dirs::handle)),
    row(ApiKey::SaslAuthenticate, &[], ByHandler, LARGE, security::sasl_authenticate::serve),
    row(ApiKey::CreatePartitions, &[(Topic, Alter)], Each, LARGE, |raw| raw.later(topics::create_partitions::handle)),
    row(ApiKey::DeleteGroups, &[(Group, Delete)], Each, LARGE, |raw| raw.via_group(groups::delete_groups::handle)),
    row(ApiKey::ElectLeaders, &[(Cluster, Alter)], Each, LARGE, |raw| raw.later(topics::elect_leaders::handle)),
    row(ApiKey::IncrementalAlterConfigs, &[(Topic, AlterConfigs), (Group, AlterConfigs), (Cluster, AlterConfigs)], Each,
        LARGE, |raw| raw.later(topics::incremental_alter_configs::handle)),
    row(ApiKey::AlterPartitionReassignments, &[(Cluster, Alter)], Each, LARGE, |raw| raw.forward::<AlterPartitionReassignmentsRequest>()),
    // This broker's metadata could be older than a move that another broker has already confirmed.
    row(ApiKey::ListPartitionReassignments, &[(Cluster, Describe)], Unaudited,
        LARGE, |raw| raw.forward::<ListPartitionReassignmentsRequest>()),
    row(ApiKey::OffsetDelete, &[(Group, Delete), (Topic, Read)], Each, LARGE, |raw| raw.via_group(groups::offset_delete::handle)),
    row(ApiKey::DescribeClientQuotas, &[(Cluster, DescribeConfigs)], Unaudited, Always, |raw| raw.now(cluster::client_quotas::describe)),
    row(ApiKey::AlterClientQuotas, &[(Cluster, AlterConfigs)], Each, LARGE, |raw| raw.later(cluster::client_quotas::alter)),
    row(ApiKey::DescribeUserScramCredentials, &[(Cluster, Describe)], Unaudited,
        Always, |raw| raw.now(security::describe_user_scram_credentials::handle)),
    row(ApiKey::AlterUserScramCredentials, &[(Cluster, Alter)], Each,
        LARGE, |raw| raw.later(security::alter_user_scram_credentials::handle)),
    row(ApiKey::DescribeQuorum, &[(Cluster, Describe)], Unaudited, LARGE, |raw| raw.forward::<DescribeQuorumRequest>()),
    row(ApiKey::UpdateFeatures, &[(Cluster, Alter)], Each, LARGE, |raw| raw.forward::<UpdateFeaturesRequest>()),
    row(ApiKey::DescribeCluster, &[(Cluster, Describe)], Unaudited, LARGE, |raw| raw.now(cluster::describe_cluster::handle)),
    row(ApiKey::DescribeProducers, &[(Topic, Read)], Unaudited,
        Always, |raw| forwarding::respond(raw, |context, request| Now(records::describe_producers::handle(context, &request)))),
    row(ApiKey::UnregisterBroker, &[(Cluster, Alter)], Each, LARGE, |raw| raw.forward::<UnregisterBrokerRequest>()),
    row(ApiKey::DescribeTransactions, &[(TransactionalId, Describe), (Topic, Describe)], Unaudited,
        Always, |raw| raw.respond(transactions::describe_transactions::handle)),
    row(ApiKey::ListTransactions, &[(TransactionalId, Describe)], Unaudited,
        Always, |raw| raw.respond(transactions::list_transactions::handle)),
    row(ApiKey::ListConfigResources, &[(Cluster, DescribeConfigs)], Unaudited,
        Always, |raw| raw.now(topics::list_config_resources::handle)),
    row(ApiKey::DescribeTopicPartitions, &[(Topic, Describe)], Unaudited, Always, |raw| raw.now(topics::describe_topic_partitions::handle)),
    // Voters change in pairs: the first request waits for the second, which may come on the same connection.
    row(ApiKey::AddRaftVoter, &[(Cluster, Alter)], Each, LARGE, |raw| raw.forward::<AddRaftVoterRequest>()).overlaps(AnyApi),
    row(ApiKey::RemoveRaftVoter, &[(Cluster, Alter)], Each, LARGE, |raw| raw.forward::<RemoveRaftVoterRequest>()).overlaps(AnyApi),
    row(ApiKey::ShareGroupHeartbeat, &[(Group, Read), (Topic, Describe)], Unaudited,
        LARGE, |raw| raw.via_group(share_groups::share_group_heartbeat::handle)),
    row(ApiKey::ShareGroupDescribe, &[(Group, Describe), (Topic, Describe)], Unaudited,
        Always, |raw| raw.read_group(share_groups::share_group_describe::handle)),
    row(ApiKey::DescribeShareGroupOffsets, &[(Group, Describe), (Topic, Describe)], Unaudited,
        Always, |raw| raw.read_group(share_groups::describe_share_group_offsets::handle)),
    row(ApiKey::AlterShareGroupOffsets, &[(Group, Read), (Topic, Read)], Each,
        LARGE, |raw| raw.via_group(share_groups::alter_share_group_offsets::handle)),
    row(ApiKey::DeleteShareGroupOffsets, &[(Group, Delete), (Topic, Read)], Each,
        LARGE, |raw| raw.via_group(share_groups::delete_share_group_offsets::handle)),
    row(ApiKey::InitializeShareGroupState, &[(Cluster, ClusterAction)], FromClients, LARGE, share_state::INITIALIZE),
    row(ApiKey::ReadShareGroupState, &[(Cluster, ClusterAction)], Unaudited, LARGE, share_state::READ),
    row(ApiKey::WriteShareGroupState, &[(Cluster, ClusterAction)], FromClients, LARGE, share_state::WRITE),
    row(ApiKey::DeleteShareGroupState, &[(Cluster, ClusterAction)], FromClients, LARGE, share_state::DELETE),
    row(ApiKey::ReadShareGroupStateSummary, &[(Cluster, ClusterAction)], Unaudited, LARGE, share_state::SUMMARIZE),
    row(ApiKey::StreamsGroupHeartbeat, &[(Group, Read), (Topic, Describe), (Topic, Create), (Cluster, Create)], ByHandler,
        LARGE, groups::streams_group_heartbeat::serve),
    row(ApiKey::StreamsGroupDescribe, &[(Group, Describe), (Topic, Describe)], Unaudited,
        Always, |raw| raw.read_group(groups::streams_group_describe::handle)),
    row(ApiKey::ExplainGroups, &[(Group, Describe), (Topic, Describe)], Unaudited,
        Always, |raw| raw.read_group(groups::explain_groups::handle)),
    row(ApiKey::ExplainClients, &[(Group, Describe), (Topic, Describe), (Cluster, Describe)], Unaudited,
        Always, |raw| raw.now(groups::explain_clients::handle)),
    row(ApiKey::ExplainBroker, &[(Cluster, Describe), (Topic, Describe), (Group, Describe)], Unaudited,
        Always, cluster::explain_broker::serve),
    // Even a check needs Alter, since it reads the whole bucket at its owner's cost. Its requests poll independent operations.
    row(ApiKey::ManageTiers, &[(Cluster, Alter)], Aggregated, Always, |raw| raw.later(cluster::manage_tiers::handle)).overlaps(SameApi),
    // What takes long in it takes turns in the registry.
    row(ApiKey::CallRegistry, &[(Topic, Describe), (Topic, Write), (Topic, Delete), (Topic, AlterConfigs),
        (Cluster, Describe), (Cluster, Alter), (Cluster, AlterConfigs), (Cluster, ClusterAction)], ByHandler,
        Never, cluster::call_registry::serve),
    row(ApiKey::ManageFaults, &[(Cluster, Alter), (Cluster, ClusterAction)], FromClients, LARGE, faults::serve),
    row(ApiKey::ReachBroker, &[(Cluster, ClusterAction)], Unaudited, LARGE, cluster::reach_broker::serve),
    row(ApiKey::LoadRelayObject, &[(Cluster, ClusterAction)], Unaudited, LARGE, relay::objects::serve).observed(Nothing),
    row(ApiKey::ActForClient, &[(Cluster, ClusterAction)], Unaudited, Never, relay::links::serve).observed(Nothing),
    // As with Produce, its time is that of a checksum and a write, and it overlaps to share syncs. Each request names its own offset.
    // No quota of bytes: a copy brings the quotas of its source along, and would be held to the rate of one producer.
    row(ApiKey::AppendBatches, &[(Cluster, Alter)], Aggregated, Never, records::append_batches::serve).overlaps(AnyApi),
    row(ApiKey::AlterCopies, &[(Cluster, Alter), (Topic, Delete), (Cluster, Describe), (Cluster, DescribeConfigs)], Each,
        LARGE, |raw| raw.later(topics::alter_copies::handle)),
    // A copy commits for many groups at once, which overlap like OffsetCommit.
    row(ApiKey::CommitCopiedOffsets, &[(Group, Read), (Topic, Read)], Aggregated,
        LARGE, |raw| raw.via_group(groups::commit_copied_offsets::handle))
        .overlaps(SameApi),
];

fn produce_too_old(call: &Call, reader: &mut Reader) -> Option<Result<Reply, String>> {
    let (oldest, _newest) = call.key.served_versions()?;
    (0..oldest).contains(&call.version).then(|| produce_old::handle(call, reader))
}

#[cfg(test)]
pub(crate) fn rights(key: ApiKey) -> &'static [ottla_broker_clients::security::authorization::Right] {
    ROUTES.find(key).expect("an API that is served").rights
}

#[cfg(test)]
mod tests {
    use ottla_broker_records::limits::PARTITIONS_INLINE_MAX;

    use super::*;

    #[test]
    fn the_apis_that_are_served_have_one_row_each() {
        for key in ApiKey::ALL {
            let rows = TABLE.iter().filter(|api| api.key == *key).count();
            assert_eq!(rows, usize::from(key.served_versions().is_some()), "{}", key.name());
        }
    }

    /// The matrix of permissions checks that requests are audited as their rows say.
    #[test]
    fn every_api_that_needs_a_permission_to_change_something_is_audited() {
        for api in TABLE {
            let changes =
                api.rights.iter().any(|(_, it)| matches!(it, Alter | AlterConfigs | Create | Delete));
            assert!(!changes || api.audited != Unaudited, "{}", api.key.name());
        }
    }

    #[test]
    fn what_names_much_or_looks_through_all_takes_long() {
        let takes_long = |key: ApiKey, bytes: usize| {
            let mut frame = vec![0; bytes];
            frame[..2].copy_from_slice(&key.code().to_be_bytes());
            ROUTES.takes_long(&frame, PARTITIONS_INLINE_MAX)
        };
        assert!(takes_long(ApiKey::ListGroups, 20));
        assert!(takes_long(ApiKey::DescribeConfigs, 20) && takes_long(ApiKey::ExplainGroups, 20));
        assert!(!takes_long(ApiKey::Metadata, REQUEST_BYTES_INLINE_MAX));
        assert!(takes_long(ApiKey::Metadata, REQUEST_BYTES_INLINE_MAX + 1));
        assert!(!takes_long(ApiKey::Produce, REQUEST_BYTES_INLINE_MAX + 1));
        assert!(!takes_long(ApiKey::OffsetFetch, OFFSET_FETCH_BYTES_INLINE_MAX));
        assert!(takes_long(ApiKey::OffsetFetch, OFFSET_FETCH_BYTES_INLINE_MAX + 1));
        let of_many = |key: ApiKey| ROUTES.takes_long(&key.code().to_be_bytes(), PARTITIONS_INLINE_MAX + 1);
        assert_eq!([ApiKey::Metadata, ApiKey::Heartbeat].map(of_many), [true, false]);
    }
}
