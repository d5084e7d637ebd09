//! AlterCopies: closes topics while other logs are copied into them, and opens them afterwards.

use bytes::Bytes;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{
    AlterCopiesRequest, AlterCopiesResponse, DescribedCopy, WantedCopy,
};

use super::quota::RequestBudget;
use super::{Controller, INTERNAL_TOPICS, Outcome, Refusal, code_and_message, named_twice};
use crate::features::check_copies_level;
use crate::image::{MetadataRecord, TopicCopy, TopicImage, copy_bytes};
use crate::limits::{
    COPIES_PER_REQUEST_MAX, COPY_END_MAX, COPY_NOTE_BYTES_MAX, COPY_ORIGIN_BYTES_MAX,
    REQUEST_RECORDS_BYTES_MAX,
};

/// `Action` of AlterCopies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyAction {
    /// Changes nothing.
    Describe = 0,
    /// Closes a topic, or takes a closed one over from an earlier run.
    Claim = 1,
    /// Stores a note.
    Note = 2,
    /// Ends the copy.
    Open = 3,
    /// Undoes the closing.
    Release = 4,
}

impl CopyAction {
    /// `None` for an unknown code.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [Self::Describe, Self::Claim, Self::Note, Self::Open, Self::Release];
        all.into_iter().find(|action| *action as i8 == code)
    }
}

impl Controller<'_> {
    /// Changes the copies of all topics of the request, or of none. Only a claim changes anything when it is repeated.
    pub fn alter_copies(&mut self, request: &AlterCopiesRequest) -> Outcome<AlterCopiesResponse> {
        let before = self.image.clone();
        self.decide_copies(request).unwrap_or_else(|refusal| {
            self.image = before;
            let (error_code, error_message) = code_and_message(refusal);
            let response = AlterCopiesResponse { error_code, error_message, ..Default::default() };
            Outcome { records: Vec::new(), response }
        })
    }

    fn decide_copies(
        &mut self,
        request: &AlterCopiesRequest,
    ) -> Result<Outcome<AlterCopiesResponse>, Refusal> {
        check_copies_level(&self.image)?;
        let action = CopyAction::from_code(request.action)
            .ok_or_else(|| invalid(format!("Unknown action {}.", request.action)))?;
        if request.topics.len() > COPIES_PER_REQUEST_MAX {
            return Err(too_large());
        }
        if let Some(id) = named_twice(request.topics.iter().map(|wanted| wanted.topic_id)).first() {
            return Err(invalid(format!("The request names the topic {id} more than once.")));
        }
        let (mut records, mut topics, mut budget) = (Vec::new(), Vec::new(), RequestBudget::default());
        for wanted in &request.topics {
            let topic_id = wanted.topic_id;
            let topic = self.image.topic_by_id(&topic_id).ok_or_else(|| {
                (ErrorCode::UnknownTopicId, format!("There is no topic with the id {topic_id}."))
            })?;
            let old = topic.copy.as_deref().cloned().unwrap_or_default();
            let new = changed(topic, &old, action, wanted)?;
            let mut changes = vec![new.record(topic_id)];
            let (closes, opens) = (new.closed && !old.closed, new.is_opened() && old.closed);
            if closes || opens {
                changes.extend(self.new_leader_epochs(topic));
            }
            if new != old && !opens {
                // Not for opening: a topic must not stay closed for lack of room, and the number of ends is that of partitions.
                let more = copy_bytes(Some(&new)).saturating_sub(copy_bytes(topic.copy.as_deref()));
                self.check_settings_quota(&topic.name, topic.owner.as_deref(), more)?;
            }
            // A copy that stays as it is counts, too, which bounds the response.
            let changes = budget.charge(changes).map_err(|_| too_large())?;
            if new != old {
                self.apply_records(&changes);
                records.extend(changes);
            }
            topics.push(DescribedCopy {
                topic_id,
                origin: new.origin.into(),
                copy_epoch: new.epoch,
                closed: new.closed,
                note: new.note,
                end_offsets: new.end_offsets,
                ..DescribedCopy::default()
            });
        }
        Ok(Outcome { records, response: AlterCopiesResponse { topics, ..Default::default() } })
    }

    /// A follower can fetch in the new epoch only when it has applied the closing or the opening. So it does not clean copied batches for
    /// lack of metadata, and gets no batch beyond the copy's end before it knows that end. A partition without a leader begins an epoch
    /// with its next one.
    fn new_leader_epochs(&self, topic: &TopicImage) -> Vec<MetadataRecord> {
        let records = topic.partitions().filter_map(|(number, partition)| {
            let mut change = self.change_of(topic, number, partition);
            change.begin_epoch();
            change.record()
        });
        records.map(MetadataRecord::from).collect()
    }
}

/// The copy after the action.
fn changed(
    topic: &TopicImage,
    old: &TopicCopy,
    action: CopyAction,
    wanted: &WantedCopy,
) -> Result<TopicCopy, Refusal> {
    let name = &*topic.name;
    if INTERNAL_TOPICS.contains(&name) {
        return Err(invalid(format!("{name} is internal: nothing can be copied into it.")));
    }
    let is_same_run = topic.copy.is_some() && wanted.copy_epoch == old.epoch;
    let is_holder = is_same_run && old.closed;
    match action {
        CopyAction::Describe => Ok(old.clone()),
        CopyAction::Claim => claimed(name, old, &wanted.origin),
        CopyAction::Note if is_holder => noted(name, old, &wanted.note),
        CopyAction::Open if is_holder => opened(topic, old, &wanted.end_offsets),
        CopyAction::Open if is_same_run && old.is_opened() => match old.end_offsets == wanted.end_offsets {
            true => Ok(old.clone()),
            false => Err(invalid(format!("The topic {name} has been opened with other end offsets."))),
        },
        // The epoch stays, so that the next claim fences this run.
        CopyAction::Release if is_same_run && !old.is_opened() => {
            Ok(TopicCopy { epoch: old.epoch, ..TopicCopy::default() })
        }
        CopyAction::Note | CopyAction::Open | CopyAction::Release => Err(fenced(name, old)),
    }
}

fn claimed(name: &str, old: &TopicCopy, origin: &str) -> Result<TopicCopy, Refusal> {
    if !(1..=COPY_ORIGIN_BYTES_MAX).contains(&origin.len()) {
        return Err(invalid(format!("The origin of {name} must have 1 to {COPY_ORIGIN_BYTES_MAX} bytes.")));
    }
    if old.is_opened() {
        return Err(fenced(name, old));
    }
    if old.closed && old.origin != origin {
        let text = format!("The topic {name} is a copy of {:?}, not of {origin:?}.", old.origin);
        return Err((ErrorCode::PolicyViolation, text));
    }
    let epoch = old.epoch.checked_add(1).ok_or_else(|| {
        (ErrorCode::PolicyViolation, format!("The topic {name} has been claimed too often: delete it."))
    })?;
    Ok(TopicCopy { origin: origin.to_owned(), epoch, closed: true, ..old.clone() })
}

fn noted(name: &str, old: &TopicCopy, note: &Bytes) -> Result<TopicCopy, Refusal> {
    if note.len() > COPY_NOTE_BYTES_MAX {
        return Err(invalid(format!("The note of {name} may have at most {COPY_NOTE_BYTES_MAX} bytes.")));
    }
    Ok(TopicCopy { note: note.clone(), ..old.clone() })
}

fn opened(topic: &TopicImage, old: &TopicCopy, end_offsets: &[i64]) -> Result<TopicCopy, Refusal> {
    let (name, count, given) = (&topic.name, topic.partitions.len(), end_offsets.len());
    if given != count {
        return Err(invalid(format!(
            "The topic {name} has {count} partition(s), but {given} end offset(s)."
        )));
    }
    if end_offsets.iter().any(|end| !(0..=COPY_END_MAX).contains(end)) {
        return Err(invalid(format!("The end offsets of {name} must be from 0 to {COPY_END_MAX}.")));
    }
    Ok(TopicCopy { closed: false, note: Bytes::new(), end_offsets: end_offsets.to_vec(), ..old.clone() })
}

fn fenced(name: &str, copy: &TopicCopy) -> Refusal {
    let text = if copy.closed {
        format!("Another run has taken over the copy into {name}: its epoch is {}.", copy.epoch)
    } else if copy.is_opened() {
        format!("The copy into {name} is finished, and the topic is open.")
    } else {
        format!("The topic {name} is not closed for a copy.")
    };
    (ErrorCode::ProducerFenced, text)
}

fn too_large() -> Refusal {
    let text = format!(
        "One request may name {COPIES_PER_REQUEST_MAX} topics, whose copies may take {REQUEST_RECORDS_BYTES_MAX} bytes: send fewer topics."
    );
    (ErrorCode::MessageTooLarge, text)
}

fn invalid(text: String) -> Refusal {
    (ErrorCode::InvalidRequest, text)
}
