//! Guards for requests about topics. For a topic that a client may not see, the response is the same whether it exists or not.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_clients::security::authorized_operations;
use ottla_broker_records::api::reasons::CREATION_DENIED;
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ottla_protocol::generated::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::generated::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_protocol::generated::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponseTopic,
    TopicRequest,
};
use ottla_protocol::generated::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use crate::api::guard::{Guarded, Verdict, code, take_out, text};

const TOPIC: ResourceType = ResourceType::Topic;

/// Metadata: version from which an empty list of topics means none instead of all.
const EMPTY_MEANS_NONE_SINCE: i16 = 1;
/// Metadata: version from which a client may forbid the creation of topics.
const MAY_FORBID_CREATION_SINCE: i16 = 4;
/// Metadata: version from which a topic's name may be null.
const NULL_NAMES_SINCE: i16 = 12;
/// DeleteTopics: version from which names and ids are in one list.
const STATES_SINCE: i16 = 6;

impl Guarded for MetadataRequest {
    type Response = MetadataResponse;

    fn normalize(&mut self, version: i16) {
        if version < EMPTY_MEANS_NONE_SINCE {
            self.topics = self.topics.take().filter(|topics| !topics.is_empty());
        }
        self.allow_auto_topic_creation |= version < MAY_FORBID_CREATION_SINCE;
    }

    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<MetadataResponse> {
        let is_about_all = self.topics.is_none();
        if is_about_all {
            // Topics that the client may not see are not even described.
            let topic = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
            self.topics = Some(access.visible_topics().map(topic).collect());
            self.allow_auto_topic_creation = false;
        }
        let may_make = |name: &str| {
            !access.makes_topics(self.allow_auto_topic_creation, name)
                || access.sees_cluster(Operation::Create)
                || access.may_also(Operation::Create, TOPIC, name)
        };
        let may_pass = |asked: &MetadataRequestTopic| match &asked.name {
            Some(name) if asked.topic_id.is_zero() => access.may(TOPIC, name) && may_make(name),
            Some(_) | None => access.may_by_id(&asked.topic_id),
        };
        let refuse = |asked: MetadataRequestTopic| MetadataResponseTopic {
            error_code: access.topic_refusal(&asked.topic_id).0.code(),
            name: match asked.topic_id.is_zero() {
                true => asked.name,
                false => (version < NULL_NAMES_SINCE).then(Str::default),
            },
            topic_id: asked.topic_id,
            ..Default::default()
        };
        let refused = self.topics.as_mut().map(|topics| take_out(topics, may_pass, refuse));
        let access = access.clone();
        let (of_cluster, of_topics) =
            (self.include_cluster_authorized_operations, self.include_topic_authorized_operations);
        Verdict::PartlyAllowed(Box::new(move |response| {
            if is_about_all {
                // Removes topics that were deleted a moment ago.
                response.topics.retain(|topic| topic.error_code != ErrorCode::UnknownTopicOrPartition.code());
            }
            for topic in response.topics.iter_mut().filter(|topic| of_topics && topic.error_code == 0) {
                topic.topic_authorized_operations =
                    access.operations(TOPIC, topic.name.as_deref(), authorized_operations::TOPIC);
            }
            if of_cluster {
                response.cluster_authorized_operations = access.cluster_operations();
            }
            response.topics.extend(refused.into_iter().flatten());
        }))
    }
}

impl Guarded for DescribeTopicPartitionsRequest {
    type Response = DescribeTopicPartitionsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DescribeTopicPartitionsResponse> {
        if self.topics.is_empty() {
            let visible = access.visible_topics();
            self.topics = visible.map(|name| TopicRequest { name, ..Default::default() }).collect();
        }
        let from = self.cursor.as_ref().map(|cursor| cursor.topic_name.clone()).unwrap_or_default();
        self.topics.retain(|topic| topic.name >= from);
        let refuse = |topic: TopicRequest| DescribeTopicPartitionsResponseTopic {
            error_code: code(TOPIC),
            name: Some(topic.name),
            ..Default::default()
        };
        let refused = take_out(&mut self.topics, |topic| access.may(TOPIC, &topic.name), refuse);
        if self.topics.is_empty() {
            // Without names the handler would describe all topics.
            return Verdict::Refused(DescribeTopicPartitionsResponse {
                topics: refused,
                ..Default::default()
            });
        }
        let access = access.clone();
        Verdict::PartlyAllowed(Box::new(move |response| {
            for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
                topic.topic_authorized_operations =
                    access.operations(TOPIC, topic.name.as_deref(), authorized_operations::TOPIC);
            }
            response.topics.extend(refused);
        }))
    }
}

impl Guarded for CreateTopicsRequest {
    type Response = CreateTopicsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<CreateTopicsResponse> {
        let refuse = |topic: CreatableTopic| CreatableTopicResult {
            name: topic.name,
            error_code: code(TOPIC),
            error_message: Some(CREATION_DENIED.into()),
            ..Default::default()
        };
        let may_make_all = access.sees_cluster(Operation::Create);
        let may_pass =
            |topic: &CreatableTopic| may_make_all || access.may_also(Operation::Create, TOPIC, &topic.name);
        let refused = take_out(&mut self.topics, may_pass, refuse);
        let access = access.clone();
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
        .and(move |response| {
            for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
                if !access.sees(Operation::DescribeConfigs, TOPIC, Some(&topic.name)) {
                    topic.topic_config_error_code = code(TOPIC);
                    (topic.num_partitions, topic.replication_factor) = (-1, -1);
                    topic.configs = Some(Vec::new());
                }
            }
        })
    }
}

impl Guarded for DeleteTopicsRequest {
    type Response = DeleteTopicsResponse;

    fn normalize(&mut self, version: i16) {
        if version < STATES_SINCE {
            let named = std::mem::take(&mut self.topic_names).into_iter();
            self.topics =
                named.map(|name| DeleteTopicState { name: Some(name), ..Default::default() }).collect();
        }
    }

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DeleteTopicsResponse> {
        // Only an explicit entry counts: without entries about the cluster, topics with entries of their own stay protected.
        let may_delete_all = access.cluster_decision(Operation::Delete) == Some(true);
        let may_pass = |topic: &DeleteTopicState| match &topic.name {
            _ if may_delete_all => true,
            Some(name) => access.may(TOPIC, name),
            None => access.may_by_id(&topic.topic_id),
        };
        // A client that sent an id learns the name only if it may see the topic.
        let visible_name =
            |id: &Uuid| access.name_of(id).filter(|name| access.sees(Operation::Describe, TOPIC, Some(name)));
        let refuse = |topic: DeleteTopicState| {
            let (error_code, error_message) = access.topic_refusal(&topic.topic_id);
            DeletableTopicResult {
                name: topic.name.or_else(|| visible_name(&topic.topic_id)),
                topic_id: topic.topic_id,
                error_code: error_code.code(),
                error_message: Some(Str::from_static(error_message)),
                ..Default::default()
            }
        };
        let refused = take_out(&mut self.topics, may_pass, refuse);
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.responses
        })
    }
}

impl Guarded for CreatePartitionsRequest {
    type Response = CreatePartitionsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<CreatePartitionsResponse> {
        let refused = take_out(
            &mut self.topics,
            |topic| access.may(TOPIC, &topic.name),
            |topic| CreatePartitionsTopicResult {
                name: topic.name,
                error_code: code(TOPIC),
                error_message: text(TOPIC),
                ..Default::default()
            },
        );
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.results
        })
    }
}
