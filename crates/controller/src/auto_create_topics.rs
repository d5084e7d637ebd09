//! Creates topics because a client has requested their metadata (`auto.create.topics.enable`).

use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{ConfigMap, Key};
use ottla_cluster::limits::PARTITIONS_PER_REQUEST_MAX;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::auto_create_topics::AutoCreateTopicsRequest;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::wire::Str;

use super::{Context, Controller, Outcome};

/// The request of a broker that was started with the settings `fixed`. As in Kafka, those that are set there go before the controller's.
#[must_use]
pub fn auto_create_request(names: Vec<Str>, fixed: &ConfigMap) -> AutoCreateTopicsRequest {
    let set = |key: Key<i32>| key.value_in(fixed).unwrap_or(-1);
    let factor = |key: Key<i16>| key.value_in(fixed).map_or(-1, i32::from);
    AutoCreateTopicsRequest {
        names,
        num_partitions: set(broker::NUM_PARTITIONS),
        replication_factor: set(broker::DEFAULT_REPLICATION_FACTOR),
        offsets_partitions: set(broker::OFFSETS_TOPIC_NUM_PARTITIONS),
        offsets_replication_factor: factor(broker::OFFSETS_TOPIC_REPLICATION_FACTOR),
        offsets_segment_bytes: set(broker::OFFSETS_TOPIC_SEGMENT_BYTES),
        transactions_partitions: set(broker::TRANSACTION_STATE_LOG_NUM_PARTITIONS),
        transactions_replication_factor: factor(broker::TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
        transactions_segment_bytes: set(broker::TRANSACTION_STATE_LOG_SEGMENT_BYTES),
        transactions_min_isr: set(broker::TRANSACTION_STATE_LOG_MIN_ISR),
        ..AutoCreateTopicsRequest::default()
    }
}

impl Controller<'_> {
    /// Creates topics with the broker's or else the default number of partitions and replicas, internal ones with their own
    /// settings. An existing topic is no error: two clients may have requested it at the same time.
    pub fn auto_create_topics(
        &mut self,
        request: &AutoCreateTopicsRequest,
        context: &mut Context<'_>,
    ) -> Outcome<CreateTopicsResponse> {
        let mut distinct: Vec<&Str> = request.names.iter().collect();
        distinct.sort_unstable();
        distinct.dedup();
        // The others remain missing, and are requested again.
        let topics = distinct.into_iter().take(PARTITIONS_PER_REQUEST_MAX).map(|name| {
            self.internal_topic(name, request).unwrap_or_else(|| CreatableTopic {
                name: name.clone(),
                num_partitions: request.num_partitions,
                replication_factor: i16::try_from(request.replication_factor).unwrap_or(i16::MAX),
                ..CreatableTopic::default()
            })
        });
        let (topics, owner) = (topics.collect(), request.owner.clone());
        let request = CreateTopicsRequest { topics, owner, ..CreateTopicsRequest::default() };
        let mut outcome = self.create_topics(&request, context);
        for result in &mut outcome.response.topics {
            if result.error_code != ErrorCode::TopicAlreadyExists.code() {
                continue;
            }
            if let Some(topic) = self.image.topic_by_name(&result.name) {
                (result.error_code, result.error_message) = (ErrorCode::None.code(), None);
                result.topic_id = topic.id;
                result.num_partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            }
        }
        outcome
    }
}
