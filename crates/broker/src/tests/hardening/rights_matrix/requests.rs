//! What is asked about a target: each API at least once, in every version.

use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_clients::security::authorization::Access;
use ottla_broker_records::api::records::produce_guard;
use ottla_protocol::generated::*;
use ottla_protocol::wire::{Records, Str};

use super::{Matrix, Target};
use crate::api::guard::{Guarded, Verdict};

const fn never(_version: i16) -> bool {
    false
}

const fn always(_version: i16) -> bool {
    true
}

/// Comes before all other requests, since its answer would list their refusals.
pub(super) async fn ask_about_clients(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |_, target| explain_clients::ExplainClientsRequest {
            group_id: target.name.clone(),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| explain_broker::ExplainBrokerRequest {
            written_topics: vec![target.name.clone()],
            include_budgets: true,
            ..Default::default()
        })
        .await;
}

/// Asks all of it. What deletes the target comes last.
pub(super) async fn ask(matrix: &mut Matrix<'_>) {
    matrix
        .each_answered::<_, call_registry::CallRegistryResponse>(never, |_, _| {
            call_registry::CallRegistryRequest {
                fetch: Some(call_registry::RegistryFetch::default()),
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, _| manage_faults::ManageFaultsRequest {
            operation: ottla_protocol::field_values::fault_operation::REMOVE,
            ..Default::default()
        })
        .await;
    matrix.each(never, |_, _| manage_tiers::ManageTiersRequest { operation: 1, ..Default::default() }).await;
    records(matrix).await;
    share_records(matrix).await;
    transactions(matrix).await;
    markers(matrix).await;
    transaction_coordinator(matrix).await;
    topics(matrix).await;
    groups(matrix).await;
    streams_groups(matrix).await;
    offsets(matrix).await;
    configs(matrix).await;
    cluster(matrix).await;
    quorum(matrix).await;
    acls(matrix).await;
    deletions(matrix).await;
}

fn one_record(version: i16, target: &Target) -> produce::ProduceRequest {
    produce::ProduceRequest {
        acks: 1,
        topic_data: vec![produce::TopicProduceData {
            name: target.name_before(13, version),
            topic_id: target.id_since(13, version),
            partition_data: vec![produce::PartitionProduceData {
                records: Records::Bytes(Bytes::from(crate::tests::hardening::support::batch(1))),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

async fn transactions(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |version, target| produce::ProduceRequest {
            transactional_id: Some(target.name.clone()),
            ..one_record(version, target)
        })
        .await;
    matrix
        .each(never, |_, target| init_producer_id::InitProducerIdRequest {
            transactional_id: Some(target.name.clone()),
            ..Default::default()
        })
        .await;
}

async fn share_records(matrix: &mut Matrix<'_>) {
    matrix
        .each_answered::<_, share_fetch::ShareFetchResponse>(never, |_, target| {
            share_fetch::ShareFetchRequest {
                group_id: Some(target.name.clone()),
                member_id: Some("member".into()),
                max_records: 1,
                topics: vec![share_fetch::FetchTopic {
                    topic_id: target.id,
                    partitions: vec![share_fetch::FetchPartition::default()],
                    ..Default::default()
                }],
                ..Default::default()
            }
        })
        .await;
    matrix
        .each_answered::<_, share_acknowledge::ShareAcknowledgeResponse>(never, |_, target| {
            share_acknowledge::ShareAcknowledgeRequest {
                group_id: Some(target.name.clone()),
                ..Default::default()
            }
        })
        .await;
}

async fn markers(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |_, target| write_txn_markers::WriteTxnMarkersRequest {
            markers: vec![write_txn_markers::WritableTxnMarker {
                topics: vec![write_txn_markers::WritableTxnMarkerTopic {
                    name: target.name.clone(),
                    partition_indexes: vec![0],
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
}

async fn transaction_coordinator(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |version, target| {
            use add_partitions_to_txn::*;
            let topic = AddPartitionsToTxnTopic {
                name: target.name.clone(),
                partitions: vec![0],
                ..Default::default()
            };
            let (transactional_id, topics) = (target.name.clone(), vec![topic]);
            if version < 4 {
                return AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: transactional_id,
                    v3_and_below_topics: topics,
                    ..Default::default()
                };
            }
            let transaction =
                AddPartitionsToTxnTransaction { transactional_id, topics, ..Default::default() };
            AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() }
        })
        .await;
    matrix
        .each(never, |_, target| add_offsets_to_txn::AddOffsetsToTxnRequest {
            transactional_id: target.name.clone(),
            group_id: target.name.clone(),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| end_txn::EndTxnRequest {
            transactional_id: target.name.clone(),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| describe_transactions::DescribeTransactionsRequest {
            transactional_ids: vec![target.name.clone()],
            ..Default::default()
        })
        .await;
    matrix.each(always, |_, _| list_transactions::ListTransactionsRequest::default()).await;
}

async fn records(matrix: &mut Matrix<'_>) {
    matrix.each(never, one_record).await;
    matrix
        .each_answered::<_, fetch::FetchResponse>(never, |version, target| fetch::FetchRequest {
            session_epoch: -1,
            max_bytes: 1000,
            topics: vec![fetch::FetchTopic {
                topic: target.name_before(13, version),
                topic_id: target.id_since(13, version),
                partitions: vec![fetch::FetchPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| list_offsets::ListOffsetsRequest {
            replica_id: -1,
            topics: vec![list_offsets::ListOffsetsTopic {
                name: target.name.clone(),
                partitions: vec![list_offsets::ListOffsetsPartition { timestamp: -1, ..Default::default() }],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| offset_for_leader_epoch::OffsetForLeaderEpochRequest {
            topics: vec![offset_for_leader_epoch::OffsetForLeaderTopic {
                topic: target.name.clone(),
                partitions: vec![offset_for_leader_epoch::OffsetForLeaderPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| describe_producers::DescribeProducersRequest {
            topics: vec![describe_producers::TopicRequest {
                name: target.name.clone(),
                partition_indexes: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix.each(never, |_, _| init_producer_id::InitProducerIdRequest::default()).await;
}

async fn topics(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |_, target| metadata::MetadataRequest {
            topics: Some(vec![metadata::MetadataRequestTopic {
                name: Some(target.name.clone()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: true,
            ..Default::default()
        })
        .await;
    matrix
        .each(always, |version, _| metadata::MetadataRequest {
            // An empty list means all in the first version.
            topics: (version == 0).then(Vec::new),
            include_topic_authorized_operations: version >= 8,
            include_cluster_authorized_operations: (8..=10).contains(&version),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| {
            let name = target.name.clone();
            describe_topic_partitions::DescribeTopicPartitionsRequest {
                topics: vec![describe_topic_partitions::TopicRequest { name, ..Default::default() }],
                ..Default::default()
            }
        })
        .await;
    matrix.each(always, |_, _| describe_topic_partitions::DescribeTopicPartitionsRequest::default()).await;
    matrix
        .each(never, |_, target| create_topics::CreateTopicsRequest {
            topics: vec![create_topics::CreatableTopic {
                name: target.name.clone(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| create_partitions::CreatePartitionsRequest {
            topics: vec![create_partitions::CreatePartitionsTopic {
                name: target.name.clone(),
                count: 1,
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
}

async fn groups(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |version, target| find_coordinator::FindCoordinatorRequest {
            key: target.name_before(4, version),
            coordinator_keys: if version < 4 { Vec::new() } else { vec![target.name.clone()] },
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| join_group::JoinGroupRequest {
            group_id: target.name.clone(),
            member_id: "nobody".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| sync_group::SyncGroupRequest {
            group_id: target.name.clone(),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| heartbeat::HeartbeatRequest {
            group_id: target.name.clone(),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            group_id: target.name.clone(),
            subscribed_topic_names: Some(vec![target.name.clone()]),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| consumer_group_describe::ConsumerGroupDescribeRequest {
            group_ids: vec![target.name.clone()],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |version, target| leave_group::LeaveGroupRequest {
            members: if version < 3 {
                Vec::new()
            } else {
                vec![leave_group::MemberIdentity {
                    group_instance_id: Some("one".into()),
                    ..Default::default()
                }]
            },
            group_id: target.name.clone(),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| describe_groups::DescribeGroupsRequest {
            groups: vec![target.name.clone()],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| explain_groups::ExplainGroupsRequest {
            group_ids: vec![target.name.clone()],
            ..Default::default()
        })
        .await;
    matrix.each(always, |_, _| list_groups::ListGroupsRequest::default()).await;
}

async fn streams_groups(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |_, target| {
            use streams_group_heartbeat::*;
            let part = Subtopology { source_topics: vec![target.name.clone()], ..Default::default() };
            StreamsGroupHeartbeatRequest {
                group_id: target.name.clone(),
                topology: Some(Topology { subtopologies: vec![part], ..Default::default() }),
                ..Default::default()
            }
        })
        .await;
    matrix
        .each(never, |_, target| streams_group_describe::StreamsGroupDescribeRequest {
            group_ids: vec![target.name.clone()],
            ..Default::default()
        })
        .await;
}

async fn offsets(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |version, target| txn_offset_commit::TxnOffsetCommitRequest {
            transactional_id: target.name.clone(),
            group_id: target.name.clone(),
            topics: vec![txn_offset_commit::TxnOffsetCommitRequestTopic {
                name: target.name_before(6, version),
                topic_id: target.id_since(6, version),
                partitions: vec![txn_offset_commit::TxnOffsetCommitRequestPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| commit_copied_offsets::CommitCopiedOffsetsRequest {
            group_id: target.name.clone(),
            topics: vec![commit_copied_offsets::CopiedOffsetsTopic {
                name: target.name.clone(),
                partitions: vec![commit_copied_offsets::CopiedOffset::default()],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |version, target| offset_commit::OffsetCommitRequest {
            group_id: target.name.clone(),
            generation_id_or_member_epoch: -1,
            topics: vec![offset_commit::OffsetCommitRequestTopic {
                name: target.name_before(10, version),
                topic_id: target.id_since(10, version),
                partitions: vec![offset_commit::OffsetCommitRequestPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |version, target| {
            let group = offset_fetch::OffsetFetchRequestGroup {
                group_id: target.name.clone(),
                topics: Some(vec![offset_fetch::OffsetFetchRequestTopics {
                    name: target.name_before(10, version),
                    topic_id: target.id_since(10, version),
                    partition_indexes: vec![0],
                    ..Default::default()
                }]),
                ..Default::default()
            };
            let topic = offset_fetch::OffsetFetchRequestTopic {
                name: target.name.clone(),
                partition_indexes: vec![0],
                ..Default::default()
            };
            offset_fetch::OffsetFetchRequest {
                group_id: target.name_before(8, version),
                topics: (version < 8).then(|| vec![topic]),
                groups: if version < 8 { Vec::new() } else { vec![group] },
                ..Default::default()
            }
        })
        .await;
}

async fn configs(matrix: &mut Matrix<'_>) {
    for kind in [2, 4, 32] {
        let name = move |target: &Target| if kind == 4 { Str::default() } else { target.name.clone() };
        matrix
            .each(never, |_, target| describe_configs::DescribeConfigsRequest {
                resources: vec![describe_configs::DescribeConfigsResource {
                    resource_type: kind,
                    resource_name: name(target),
                    ..Default::default()
                }],
                ..Default::default()
            })
            .await;
        matrix
            .each(never, |_, target| alter_configs::AlterConfigsRequest {
                resources: vec![alter_configs::AlterConfigsResource {
                    resource_type: kind,
                    resource_name: name(target),
                    ..Default::default()
                }],
                ..Default::default()
            })
            .await;
        matrix
            .each(never, |_, target| incremental_alter_configs::IncrementalAlterConfigsRequest {
                resources: vec![incremental_alter_configs::AlterConfigsResource {
                    resource_type: kind,
                    resource_name: name(target),
                    ..Default::default()
                }],
                ..Default::default()
            })
            .await;
    }
    matrix.each(never, |_, _| list_config_resources::ListConfigResourcesRequest::default()).await;
    matrix.each(never, |_, _| describe_client_quotas::DescribeClientQuotasRequest::default()).await;
    matrix
        .each(never, |_, target| alter_client_quotas::AlterClientQuotasRequest {
            entries: vec![alter_client_quotas::RequestEntryData {
                ops: vec![alter_client_quotas::OpData {
                    key: "producer_byte_rate".into(),
                    remove: true,
                    ..Default::default()
                }],
                entity: vec![alter_client_quotas::RequestEntityData {
                    entity_type: "user".into(),
                    entity_name: Some(target.name.clone()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
}

async fn cluster(matrix: &mut Matrix<'_>) {
    matrix
        .each(always, |_, _| describe_cluster::DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            endpoint_type: 1,
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| {
            use alter_replica_log_dirs::{
                AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
            };
            let (name, partitions) = (target.name.clone(), vec![0]);
            let topics = vec![AlterReplicaLogDirTopic { name, partitions, ..Default::default() }];
            let dirs = vec![AlterReplicaLogDir { path: "/data".into(), topics, ..Default::default() }];
            AlterReplicaLogDirsRequest { dirs, ..Default::default() }
        })
        .await;
    matrix.each(|version| version < 3, |_, _| describe_log_dirs::DescribeLogDirsRequest::default()).await;
    matrix.each(never, |_, _| describe_quorum::DescribeQuorumRequest::default()).await;
    matrix
        .each(never, |_, target| elect_leaders::ElectLeadersRequest {
            topic_partitions: Some(vec![elect_leaders::TopicPartitions {
                topic: target.name.clone(),
                partitions: vec![0],
                ..Default::default()
            }]),
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| {
            use alter_partition_reassignments::*;
            let topic = ReassignableTopic {
                name: target.name.clone(),
                partitions: vec![ReassignablePartition::default()],
                ..Default::default()
            };
            AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() }
        })
        .await;
    matrix
        .each(never, |_, _| list_partition_reassignments::ListPartitionReassignmentsRequest::default())
        .await;
    matrix
        .each(never, |_, _| update_features::UpdateFeaturesRequest {
            feature_updates: vec![update_features::FeatureUpdateKey {
                feature: "unknown".into(),
                max_version_level: 1,
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| alter_copies::AlterCopiesRequest {
            action: ottla_cluster::copy_action::CopyAction::Replace as i8,
            topics: vec![alter_copies::WantedCopy { topic_id: target.id, ..Default::default() }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| append_batches::AppendBatchesRequest {
            topic_id: target.id,
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, _| unregister_broker::UnregisterBrokerRequest {
            broker_id: 77,
            ..Default::default()
        })
        .await;
    matrix
        .each_answered::<_, reach_broker::ReachBrokerResponse>(never, |_, _| {
            reach_broker::ReachBrokerRequest { broker_id: 1, ..Default::default() }
        })
        .await;
    matrix
        .each_answered::<_, load_relay_object::LoadRelayObjectResponse>(never, |_, _| {
            load_relay_object::LoadRelayObjectRequest::default()
        })
        .await;
    matrix
        .each_answered::<_, act_for_client::ActForClientResponse>(never, |_, _| {
            act_for_client::ActForClientRequest::default()
        })
        .await;
}

async fn quorum(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |_, _| add_raft_voter::AddRaftVoterRequest {
            voter_id: 2,
            timeout_ms: 100,
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, _| remove_raft_voter::RemoveRaftVoterRequest { voter_id: 1, ..Default::default() })
        .await;
}

async fn acls(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |_, _| describe_acls::DescribeAclsRequest {
            resource_type_filter: 1,
            pattern_type_filter: 1,
            operation: 1,
            permission_type: 1,
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| create_acls::CreateAclsRequest {
            creations: vec![create_acls::AclCreation {
                resource_type: 2,
                resource_name: target.name.clone(),
                principal: "User:nobody".into(),
                host: "*".into(),
                operation: 3,
                permission_type: 3,
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| delete_acls::DeleteAclsRequest {
            filters: vec![delete_acls::DeleteAclsFilter {
                resource_type_filter: 2,
                resource_name_filter: Some(target.name.clone()),
                principal_filter: Some("User:nobody".into()),
                operation: 1,
                permission_type: 1,
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, _| describe_user_scram_credentials::DescribeUserScramCredentialsRequest::default())
        .await;
    matrix
        .each(never, |_, target| alter_user_scram_credentials::AlterUserScramCredentialsRequest {
            deletions: vec![alter_user_scram_credentials::ScramCredentialDeletion {
                name: target.name.clone(),
                mechanism: 1,
                ..Default::default()
            }],
            ..Default::default()
        })
        .await;
}

async fn deletions(matrix: &mut Matrix<'_>) {
    matrix
        .each(never, |_, target| offset_delete::OffsetDeleteRequest {
            group_id: target.name.clone(),
            topics: vec![offset_delete::OffsetDeleteRequestTopic {
                name: target.name.clone(),
                partitions: vec![offset_delete::OffsetDeleteRequestPartition { partition_index: 0 }],
            }],
        })
        .await;
    matrix
        .each(never, |_, target| delete_groups::DeleteGroupsRequest {
            groups_names: vec![target.name.clone()],
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |_, target| delete_records::DeleteRecordsRequest {
            topics: vec![delete_records::DeleteRecordsTopic {
                name: target.name.clone(),
                partitions: vec![delete_records::DeleteRecordsPartition::default()],
                ..Default::default()
            }],
            timeout_ms: 1000,
            ..Default::default()
        })
        .await;
    matrix
        .each(never, |version, target| {
            let named =
                delete_topics::DeleteTopicState { name: Some(target.name.clone()), ..Default::default() };
            delete_topics::DeleteTopicsRequest {
                topics: if version < 6 { Vec::new() } else { vec![named] },
                topic_names: if version < 6 { vec![target.name.clone()] } else { Vec::new() },
                ..Default::default()
            }
        })
        .await;
}

/// Lets tests treat Produce like other requests. Its handler calls the guard directly.
impl Guarded for produce::ProduceRequest {
    type Response = produce::ProduceResponse;

    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<Self::Response> {
        produce_guard::guard(self, access, version)
    }
}
