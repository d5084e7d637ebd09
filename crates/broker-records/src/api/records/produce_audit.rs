//! Produce to the audit topic, which only other brokers may send. They need no permission on the topic.

use bytes::Bytes;
use ottla_broker_coordination::topic_writer::AppendError;
use ottla_cluster::topic_name::AUDIT_TOPIC;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use ottla_protocol::wire::Records;
use ottla_transport::server::Reply;

use crate::api::call::Call;
use crate::api::metering::is_from_broker;

/// The batch, if the request is one that a broker's audit writer sends.
pub(super) fn events_of_broker(call: &Call, request: &ProduceRequest) -> Option<Bytes> {
    let [topic] = &request.topic_data[..] else { return None };
    let [partition] = &topic.partition_data[..] else { return None };
    let Records::Bytes(batch) = &partition.records else { return None };
    let is_broker = || is_from_broker(&call.state, &call.connection, call.key, Some(call.sender().client_id));
    (topic.name == AUDIT_TOPIC && request.acks == -1 && is_broker()).then(|| batch.clone())
}

pub(super) fn serve(call: Call, batch: Bytes) -> Reply {
    Reply::hold(async move {
        let appended = match call.state.image().topic_by_name(AUDIT_TOPIC) {
            Some(topic) => call.state.audit_topic.writer.append_here(topic, 0, &batch).await,
            None => Err(ErrorCode::UnknownTopicOrPartition.into()),
        };
        let (code, error_message) = match appended {
            Ok(()) => (ErrorCode::None, None),
            Err(AppendError::Code(code)) => (code, None),
            Err(AppendError::Invalid(why)) => (ErrorCode::InvalidRecord, Some(why.into())),
        };
        let partition = PartitionProduceResponse {
            error_code: code.code(),
            error_message,
            base_offset: -1,
            ..Default::default()
        };
        let topic = TopicProduceResponse {
            name: AUDIT_TOPIC.into(),
            partition_responses: vec![partition],
            ..Default::default()
        };
        call.frame(&ProduceResponse { responses: vec![topic], ..Default::default() })
    })
}
