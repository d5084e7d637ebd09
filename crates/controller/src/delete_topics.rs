//! DeleteTopics, by name or by id.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_cluster::error_text::{UNKNOWN_TOPIC_ID, protection_text};
use ottla_cluster::image::TopicImage;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_protocol::generated::records::RemoveTopicRecord;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::internal_topics::refuse_internal;
use super::{Controller, Outcome, Refusal, code_and_message, named_twice};

impl Controller<'_> {
    /// Deletes each topic independently. A topic that is named twice, perhaps once by its id, is not deleted. Versions up to 5 name
    /// topics in `topic_names`, later ones in `topics` by name or id.
    pub fn delete_topics(&mut self, request: &DeleteTopicsRequest) -> Outcome<DeleteTopicsResponse> {
        let by_name = request
            .topic_names
            .iter()
            .map(|name| DeleteTopicState { name: Some(name.clone()), ..DeleteTopicState::default() });
        let states: Vec<_> = by_name.chain(request.topics.iter().cloned()).collect();
        let mut records = Vec::new();
        let mut responses = Vec::new();
        let mut answered = BTreeSet::new();
        let twice = named_twice(states.iter().filter_map(|state| self.named(state)));
        for state in &states {
            let named = self.named(state).filter(|named| twice.contains(named));
            let found = match named {
                Some(named) if !answered.insert(named) => continue,
                Some(_) => Err((ErrorCode::InvalidRequest, "Duplicate topic name or id.".to_owned())),
                None => self.deletable(state),
            };
            match found {
                Ok(topic) => {
                    records.push(
                        RemoveTopicRecord { topic_id: topic.id, ..RemoveTopicRecord::default() }.into(),
                    );
                    responses.push(DeletableTopicResult {
                        name: Some(Str::from(&*topic.name)),
                        topic_id: topic.id,
                        ..DeletableTopicResult::default()
                    });
                }
                Err(refusal) => responses.push(refused(state, refusal)),
            }
        }
        self.apply_records(&records);
        Outcome { records, response: DeleteTopicsResponse { responses, ..DeleteTopicsResponse::default() } }
    }

    /// Identifies a topic, whether named by name or by id: its id, or a name that no topic has. `None` when both are given or neither.
    fn named<'a>(&self, state: &'a DeleteTopicState) -> Option<(Uuid, &'a str)> {
        match &state.name {
            Some(name) if state.topic_id.is_zero() => match self.image.topic_by_name(name) {
                Some(topic) => Some((topic.id, "")),
                None => Some((Uuid::ZERO, name.as_str())),
            },
            None if !state.topic_id.is_zero() => Some((state.topic_id, "")),
            Some(_) | None => None,
        }
    }

    pub(super) fn deletable(&self, state: &DeleteTopicState) -> Result<Arc<TopicImage>, Refusal> {
        let topic = self.find(state)?;
        refuse_internal(&topic.name, "it cannot be deleted")?;
        if self.image.is_protected(&topic.name) {
            let text = protection_text(&topic.name, "it cannot be deleted");
            return Err((ErrorCode::TopicDeletionDisabled, text));
        }
        Ok(topic)
    }

    fn find(&self, state: &DeleteTopicState) -> Result<Arc<TopicImage>, Refusal> {
        if !self.settings.delete_topic_enable {
            return Err((ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled.".to_owned()));
        }
        let id = state.topic_id;
        match &state.name {
            Some(_) if !id.is_zero() => {
                let text = "Neither topic name nor id were specified, or both were.".to_owned();
                Err((ErrorCode::InvalidRequest, text))
            }
            Some(name) => self.image.topic_by_name(name).cloned().ok_or_else(|| {
                (
                    ErrorCode::UnknownTopicOrPartition,
                    "This server does not host this topic-partition.".to_owned(),
                )
            }),
            None if id == Uuid::ZERO => {
                Err((ErrorCode::InvalidRequest, "Neither topic name nor id were specified.".to_owned()))
            }
            None => self
                .image
                .topic_by_id(&id)
                .cloned()
                .ok_or_else(|| (ErrorCode::UnknownTopicId, UNKNOWN_TOPIC_ID.to_owned())),
        }
    }
}

fn refused(state: &DeleteTopicState, refusal: Refusal) -> DeletableTopicResult {
    let (error_code, error_message) = code_and_message(refusal);
    DeletableTopicResult {
        name: state.name.as_ref().map(Str::detached),
        topic_id: state.topic_id,
        error_code,
        error_message,
        ..DeletableTopicResult::default()
    }
}
