//! AlterCopies, an API of Ottla's own. The controller decides, but does not know which protected topics have records.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::security::authorization::Access;
use ottla_broker_records::api::request::Context;
use ottla_broker_records::api::state::State;
use ottla_cluster::acl::Operation::{Describe, DescribeConfigs};
use ottla_cluster::acl::ResourceType::Cluster;
use ottla_cluster::copy_action::CopyAction;
use ottla_cluster::error_text::protection_text;
use ottla_cluster::image::CopyStage;
use ottla_coordinator::ErrorResponse as _;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse};
use ottla_protocol::wire::Str;

use crate::api::guard::{Guarded, Verdict, refusal, text};

pub(crate) async fn handle(context: Context, mut request: AlterCopiesRequest) -> AlterCopiesResponse {
    if request.action == CopyAction::Claim as i8
        && let Err((code, text)) = check_claims(&context.state, &request).await
    {
        return request.error_response(code, Some(text.into()));
    }
    // A copy would seem to be up to date for as long as the mirror's clock is ahead.
    let now_ms = now_ms();
    request.topics.iter_mut().for_each(|wanted| wanted.round_time_ms = wanted.round_time_ms.min(now_ms));
    context.controller().decide(&request).await
}

/// Why a copy may not change a protected topic.
pub(crate) fn own_records_text(topic: &str) -> String {
    protection_text(topic, "it has records of its own, so nothing can be copied into it")
}

/// A protected topic is closed only while it is empty. If records come in between, their leader refuses AppendBatches.
async fn check_claims(state: &State, request: &AlterCopiesRequest) -> Result<(), (ErrorCode, String)> {
    let image = state.image();
    let mut topics = BTreeMap::new();
    for wanted in &request.topics {
        if let Some(topic) = image.topic_by_id(&wanted.topic_id)
            && image.is_protected(&topic.name)
            && topic.copy_stage() == CopyStage::Released
        {
            topics.insert(Str::from(&*topic.name), topic);
        }
    }
    let mut partitions = Vec::new();
    for (name, topic) in topics {
        partitions.extend(topic.partitions().map(|(index, _)| (name.clone(), index)));
    }
    let ends = state.high_watermarks.answers(partitions.clone()).await;
    if let Some(((name, _), _)) = ends.iter().find(|(_, end)| **end > Some(0)) {
        return Err((ErrorCode::PolicyViolation, own_records_text(name)));
    }
    for partition @ (name, index) in &partitions {
        // A leader that denies this broker Describe on the topic has answered. The check is then left to it.
        if !ends.contains_key(partition) {
            let text = format!(
                "The topic {name} is protected, and no leader confirms that its partition {index} is empty."
            );
            return Err((ErrorCode::LeaderNotAvailable, text));
        }
    }
    Ok(())
}

impl Guarded for AlterCopiesRequest {
    type Response = AlterCopiesResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<AlterCopiesResponse> {
        // Shared notes have the source's quotas.
        let may_read = self.action == CopyAction::Describe as i8
            && access.sees_cluster(Describe)
            && (self.shared_notes.is_empty() || access.sees_cluster(DescribeConfigs));
        if !may_read && !access.may_cluster() {
            return Verdict::Refused(self.error_response(refusal(Cluster).0, text(Cluster)));
        }
        if matches!(CopyAction::from_code(self.action), Some(CopyAction::Replace | CopyAction::Discard))
            && let Some(wanted) = self.topics.iter().find(|wanted| !access.may_by_id(&wanted.topic_id))
        {
            let (code, text) = access.topic_refusal(&wanted.topic_id);
            return Verdict::Refused(self.error_response(code, Some(text.into())));
        }
        Verdict::Allowed
    }
}
