//! CreatePartitions: adds partitions to topics. They exist on this broker when the response is sent.

use ottla_broker_records::api::request::Context;
use ottla_cluster::error_text::protection_text;
use ottla_cluster::topic_name::AUDIT_TOPIC;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
};

use super::mutations::{EXCEEDED, EXCEEDED_TEXT, Mutations};
use crate::api::guard::take_out;

/// First version whose clients know THROTTLING_QUOTA_EXCEEDED.
const STRICT_SINCE: i16 = 3;

pub(crate) async fn handle(
    context: Context,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut mutations = Mutations::new(&context, context.version >= STRICT_SINCE, request.validate_only);
    let image = context.state.image();
    let added = |asked: &CreatePartitionsTopic| {
        let count = usize::try_from(asked.count).unwrap_or(0);
        image.topic_by_name(&asked.name).map_or(0, |topic| count.saturating_sub(topic.partitions.len()))
    };
    let refuse = |topic: CreatePartitionsTopic| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: EXCEEDED,
        error_message: EXCEEDED_TEXT,
        ..Default::default()
    };
    // The schema registry and the audit trail cannot use several, and partitions cannot be removed.
    let is_harmless = |topic: &CreatePartitionsTopic| {
        ![ottla_registry::TOPIC, AUDIT_TOPIC].contains(&topic.name.as_str())
            || !image.is_protected(&topic.name)
            || added(topic) == 0
    };
    let protected = take_out(&mut request.topics, is_harmless, |topic| CreatePartitionsTopicResult {
        error_code: ErrorCode::PolicyViolation.code(),
        error_message: Some(protection_text(&topic.name, "the brokers need it to have one partition").into()),
        name: topic.name,
        ..Default::default()
    });
    let refused = take_out(&mut request.topics, |topic| mutations.admit(&topic.name, added(topic)), refuse);
    let mut response = context.controller().decide(&request).await;
    for failed in response.results.iter().filter(|result| result.error_code != 0) {
        mutations.correct(&failed.name, 0);
    }
    mutations.throttle();
    response.results.extend(refused.into_iter().chain(protected));
    response
}
