//! Guards for requests about the offsets of groups. They need a right to the group, and one to each topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use ottla_protocol::generated::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use ottla_protocol::generated::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_protocol::wire::Str;

use crate::api::groups::txn_offset_commit;
use crate::api::guard::{Guarded, Verdict, code, take_out};

const GROUP: ResourceType = ResourceType::Group;
const TOPIC: ResourceType = ResourceType::Topic;

/// OffsetCommit and OffsetFetch: first version that names topics by id (KIP-848).
const TOPIC_IDS_SINCE: i16 = 10;
/// OffsetFetch: first version with several groups.
const GROUPS_SINCE: i16 = 8;
/// OffsetFetch: first version with a group-level error.
const GROUP_ERROR_SINCE: i16 = 2;

impl Guarded for OffsetCommitRequest {
    type Response = OffsetCommitResponse;

    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<OffsetCommitResponse> {
        let refuse = |topic: OffsetCommitRequestTopic, error_code: i16| OffsetCommitResponseTopic {
            partitions: topic
                .partitions
                .iter()
                .map(|partition| OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code,
                    ..Default::default()
                })
                .collect(),
            name: topic.name,
            topic_id: topic.topic_id,
            ..Default::default()
        };
        if !access.may(GROUP, &self.group_id) {
            let topics = std::mem::take(&mut self.topics).into_iter();
            let topics = topics.map(|topic| refuse(topic, code(GROUP))).collect();
            return Verdict::Refused(OffsetCommitResponse { topics, ..Default::default() });
        }
        let may_pass = |topic: &OffsetCommitRequestTopic| match version >= TOPIC_IDS_SINCE {
            true => access.may_by_id(&topic.topic_id),
            false => access.may(TOPIC, &topic.name),
        };
        let refused = take_out(&mut self.topics, may_pass, |topic| {
            let (error_code, _) = access.topic_refusal(&topic.topic_id);
            refuse(topic, error_code.code())
        });
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
    }
}

impl Guarded for TxnOffsetCommitRequest {
    type Response = TxnOffsetCommitResponse;

    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<TxnOffsetCommitResponse> {
        let needed = [(ResourceType::TransactionalId, &self.transactional_id), (GROUP, &self.group_id)];
        let lacking = needed.into_iter().find(|(kind, name)| !access.may(*kind, name)).map(|(kind, _)| kind);
        let may_pass =
            |topic: &TxnOffsetCommitRequestTopic| match version >= txn_offset_commit::TOPIC_IDS_SINCE {
                _ if lacking.is_some() => false,
                true => access.may_by_id(&topic.topic_id),
                false => access.may(TOPIC, &topic.name),
            };
        let refused = take_out(&mut self.topics, may_pass, |topic| {
            let error_code = lacking.map_or_else(|| access.topic_refusal(&topic.topic_id).0.code(), code);
            let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code,
                ..Default::default()
            });
            TxnOffsetCommitResponseTopic {
                partitions: partitions.collect(),
                name: topic.name,
                topic_id: topic.topic_id,
                ..Default::default()
            }
        });
        if lacking.is_some() {
            return Verdict::Refused(TxnOffsetCommitResponse { topics: refused, ..Default::default() });
        }
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
    }
}

impl Guarded for OffsetDeleteRequest {
    type Response = OffsetDeleteResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<OffsetDeleteResponse> {
        if !access.may(GROUP, &self.group_id) {
            return Verdict::Refused(OffsetDeleteResponse { error_code: code(GROUP), ..Default::default() });
        }
        let refused = take_out(
            &mut self.topics,
            |topic| access.may(TOPIC, &topic.name),
            |topic| {
                let partitions = topic.partitions.iter().map(|partition| OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: code(TOPIC),
                });
                OffsetDeleteResponseTopic { partitions: partitions.collect(), name: topic.name }
            },
        );
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
    }
}

impl Guarded for OffsetFetchRequest {
    type Response = OffsetFetchResponse;

    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<OffsetFetchResponse> {
        if version >= GROUPS_SINCE { of_groups(self, access, version) } else { of_one(self, access, version) }
    }
}

/// Guards versions up to 7, which are about one group.
fn of_one(
    request: &mut OffsetFetchRequest,
    access: &Arc<Access>,
    version: i16,
) -> Verdict<OffsetFetchResponse> {
    if !access.may(GROUP, &request.group_id) {
        let topics = request.topics.take().into_iter().flatten().filter(|_| version < GROUP_ERROR_SINCE);
        let topics = topics.map(|topic| refused_topic(topic, GROUP)).collect();
        return Verdict::Refused(OffsetFetchResponse {
            error_code: code(GROUP),
            topics,
            ..Default::default()
        });
    }
    let refused = request.topics.as_mut().map(|topics| {
        take_out(topics, |topic| access.may(TOPIC, &topic.name), |topic| refused_topic(topic, TOPIC))
    });
    let access = access.clone();
    Verdict::PartlyAllowed(Box::new(move |response| {
        response.topics.retain(|topic| access.sees(Operation::Describe, TOPIC, Some(&topic.name)));
        // A group-level error is returned alone.
        if response.error_code == 0 {
            response.topics.extend(refused.into_iter().flatten());
        }
    }))
}

fn refused_topic(topic: OffsetFetchRequestTopic, kind: ResourceType) -> OffsetFetchResponseTopic {
    let partitions = topic.partition_indexes.iter().map(|&partition_index| OffsetFetchResponsePartition {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::default()),
        error_code: code(kind),
        ..Default::default()
    });
    OffsetFetchResponseTopic { partitions: partitions.collect(), name: topic.name, ..Default::default() }
}

/// Guards version 8 and later, which are about several groups.
fn of_groups(
    request: &mut OffsetFetchRequest,
    access: &Arc<Access>,
    version: i16,
) -> Verdict<OffsetFetchResponse> {
    let refused = take_out(
        &mut request.groups,
        |group| access.may(GROUP, &group.group_id),
        |group| OffsetFetchResponseGroup {
            group_id: group.group_id,
            error_code: code(GROUP),
            ..Default::default()
        },
    );
    let may_pass = |topic: &OffsetFetchRequestTopics| match version >= TOPIC_IDS_SINCE {
        true => access.may_by_id(&topic.topic_id),
        false => access.may(TOPIC, &topic.name),
    };
    let mut refused_topics: BTreeMap<Str, Vec<OffsetFetchResponseTopics>> = BTreeMap::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        let taken = take_out(topics, may_pass, |topic| {
            let (error_code, _) = access.topic_refusal(&topic.topic_id);
            refused_topic_of_group(topic, error_code.code())
        });
        refused_topics.entry(group.group_id.clone()).or_default().extend(taken);
    }
    let access = access.clone();
    Verdict::without(refused, !request.groups.is_empty(), |response: &mut OffsetFetchResponse| {
        &mut response.groups
    })
    .and(move |response| {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            // Topics with an unknown id have no name.
            let may_stay = |topic: &OffsetFetchResponseTopics| {
                topic.name.is_empty() || access.sees(Operation::Describe, TOPIC, Some(&topic.name))
            };
            group.topics.retain(may_stay);
            group.topics.extend(refused_topics.remove(&group.group_id).unwrap_or_default());
        }
    })
}

fn refused_topic_of_group(topic: OffsetFetchRequestTopics, error_code: i16) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|&partition_index| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::default()),
        error_code,
        ..Default::default()
    });
    OffsetFetchResponseTopics {
        partitions: partitions.collect(),
        name: topic.name,
        topic_id: topic.topic_id,
        ..Default::default()
    }
}
