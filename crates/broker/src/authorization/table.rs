//! The access rights that each API needs. An API without a row is refused to everybody but super users. The rows are those of Kafka's
//! documentation ("Operations and Resources on Protocols"); `docs/security.md` shows the same table.

use ottla_cluster::acl::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
    Read, Write,
};
use ottla_cluster::acl::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use ottla_protocol::generated::ApiKey;

/// The right to perform an operation on resources of a type.
pub type Right = (ResourceType, Operation);

/// The rights that an API's guard checks. The guard decides which of them a request needs, and what each of them allows. If a type is
/// listed twice, the first right is the one that the request itself needs.
const TABLE: &[(ApiKey, &[Right])] = &[
    (ApiKey::Produce, &[(Topic, Write), (TransactionalId, Write)]),
    (ApiKey::Fetch, &[(Topic, Read), (Cluster, ClusterAction)]),
    (ApiKey::ListOffsets, &[(Topic, Describe)]),
    (ApiKey::Metadata, &[(Topic, Describe), (Topic, Create), (Cluster, Create), (Cluster, Describe)]),
    (ApiKey::OffsetCommit, &[(Group, Read), (Topic, Read)]),
    (ApiKey::OffsetFetch, &[(Group, Describe), (Topic, Describe)]),
    (ApiKey::FindCoordinator, &[(Group, Describe), (TransactionalId, Describe), (Cluster, ClusterAction)]),
    (ApiKey::JoinGroup, &[(Group, Read)]),
    (ApiKey::Heartbeat, &[(Group, Read)]),
    (ApiKey::LeaveGroup, &[(Group, Read)]),
    (ApiKey::SyncGroup, &[(Group, Read)]),
    (ApiKey::DescribeGroups, &[(Group, Describe)]),
    (ApiKey::ListGroups, &[(Cluster, Describe), (Group, Describe)]),
    (ApiKey::SaslHandshake, &[]),
    (ApiKey::ApiVersions, &[]),
    (ApiKey::CreateTopics, &[(Cluster, Create), (Topic, Create), (Topic, DescribeConfigs)]),
    (ApiKey::DeleteTopics, &[(Cluster, Delete), (Topic, Delete), (Topic, Describe)]),
    (ApiKey::DeleteRecords, &[(Topic, Delete)]),
    (ApiKey::InitProducerId, &[(Cluster, IdempotentWrite), (Topic, Write), (TransactionalId, Write)]),
    (ApiKey::OffsetForLeaderEpoch, &[(Topic, Describe), (Cluster, ClusterAction)]),
    (ApiKey::DescribeAcls, &[(Cluster, Describe)]),
    (ApiKey::CreateAcls, &[(Cluster, Alter)]),
    (ApiKey::DeleteAcls, &[(Cluster, Alter)]),
    (
        ApiKey::DescribeConfigs,
        &[(Topic, DescribeConfigs), (Group, DescribeConfigs), (Cluster, DescribeConfigs)],
    ),
    (ApiKey::AlterConfigs, &[(Topic, AlterConfigs), (Group, AlterConfigs), (Cluster, AlterConfigs)]),
    (ApiKey::AlterReplicaLogDirs, &[(Cluster, Alter)]),
    (ApiKey::DescribeLogDirs, &[(Cluster, Describe)]),
    (ApiKey::SaslAuthenticate, &[]),
    (ApiKey::CreatePartitions, &[(Topic, Alter)]),
    (ApiKey::DeleteGroups, &[(Group, Delete)]),
    (ApiKey::ElectLeaders, &[(Cluster, Alter)]),
    (
        ApiKey::IncrementalAlterConfigs,
        &[(Topic, AlterConfigs), (Group, AlterConfigs), (Cluster, AlterConfigs)],
    ),
    (ApiKey::AlterPartitionReassignments, &[(Cluster, Alter)]),
    (ApiKey::ListPartitionReassignments, &[(Cluster, Describe)]),
    (ApiKey::OffsetDelete, &[(Group, Delete), (Topic, Read)]),
    (ApiKey::DescribeClientQuotas, &[(Cluster, DescribeConfigs)]),
    (ApiKey::DescribeUserScramCredentials, &[(Cluster, Describe)]),
    (ApiKey::AlterUserScramCredentials, &[(Cluster, Alter)]),
    (ApiKey::DescribeQuorum, &[(Cluster, Describe)]),
    (ApiKey::UpdateFeatures, &[(Cluster, Alter)]),
    (ApiKey::DescribeCluster, &[(Cluster, Describe)]),
    (ApiKey::UnregisterBroker, &[(Cluster, Alter)]),
    (ApiKey::ListConfigResources, &[(Cluster, DescribeConfigs)]),
    (ApiKey::DescribeTopicPartitions, &[(Topic, Describe)]),
    (ApiKey::AddRaftVoter, &[(Cluster, Alter)]),
    (ApiKey::RemoveRaftVoter, &[(Cluster, Alter)]),
    (ApiKey::ExplainGroups, &[(Group, Describe), (Topic, Describe)]),
    (ApiKey::ReportDurable, &[(Cluster, ClusterAction)]),
    (ApiKey::ReachBroker, &[(Cluster, ClusterAction)]),
];

/// The rights in the API's row; `None` if it has no row, and is refused.
#[must_use]
pub fn rights(api: ApiKey) -> Option<&'static [Right]> {
    TABLE.iter().find(|(row, _)| *row == api).map(|(_, rights)| *rights)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_that_is_served_has_a_row() {
        for api in ApiKey::ALL.iter().filter(|api| api.served_versions().is_some()) {
            assert!(rights(*api).is_some(), "{}", api.name());
        }
    }

    #[test]
    fn the_documentation_shows_the_same_table() {
        let page = include_str!("../../../../docs/security.md");
        for api in ApiKey::ALL.iter().filter(|api| api.served_versions().is_some()) {
            let rights = rights(*api).expect("tested above").iter();
            let shown: Vec<String> =
                rights.map(|(kind, operation)| format!("{operation:?} on {kind:?}")).collect();
            let shown = if shown.is_empty() { "everybody".to_owned() } else { shown.join(", ") };
            let row = format!("| {} | {shown} |\n", api.name());
            assert!(page.contains(&row), "docs/security.md lacks\n{row}");
        }
    }
}
