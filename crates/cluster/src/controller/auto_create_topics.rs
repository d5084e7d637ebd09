//! Creates topics because a client has requested their metadata (`auto.create.topics.enable`).

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::auto_create_topics::AutoCreateTopicsRequest;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::wire::Str;

use super::{Context, Controller, Outcome};
use crate::config::ConfigMap;
use crate::limits::PARTITIONS_PER_REQUEST_MAX;

/// The request of a broker that was started with the settings `fixed`. As in Kafka, those that are set there go before the controller's.
#[must_use]
pub fn auto_create_request(names: Vec<Str>, fixed: &ConfigMap) -> AutoCreateTopicsRequest {
    let set = |name: &str| fixed.get(name).and_then(|value| value.trim().parse().ok()).unwrap_or(-1);
    AutoCreateTopicsRequest {
        names,
        num_partitions: set("num.partitions"),
        replication_factor: set("default.replication.factor"),
        offsets_partitions: set("offsets.topic.num.partitions"),
        offsets_replication_factor: set("offsets.topic.replication.factor"),
        offsets_segment_bytes: set("offsets.topic.segment.bytes"),
        transactions_partitions: set("transaction.state.log.num.partitions"),
        transactions_replication_factor: set("transaction.state.log.replication.factor"),
        transactions_segment_bytes: set("transaction.state.log.segment.bytes"),
        transactions_min_isr: set("transaction.state.log.min.isr"),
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
