//! AlterCopies: closes topics while other logs are copied into them, and opens them afterwards.

mod rounds;
mod upkeep;

use bytes::Bytes;
use ottla_cluster::copy_action::CopyAction;
use ottla_cluster::image::{
    CopyRound, CopyStage, MetadataRecord, Resource, TopicCopy, TopicImage, copy_bytes,
};
use ottla_cluster::limits::{
    COPIES_PER_REQUEST_MAX, COPY_END_MAX, COPY_NOTE_BYTES_MAX, COPY_ORIGIN_BYTES_MAX,
    PARTITIONS_PER_REQUEST_MAX, REQUEST_RECORDS_BYTES_MAX,
};
use ottla_cluster::topic_name::is_internal;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{
    AlterCopiesRequest, AlterCopiesResponse, DescribedCopy, WantedCopy,
};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::generated::records::RemoveTopicRecord;
use ottla_protocol::ids::Uuid;

use super::quota::RequestBudget;
use super::{Context, Controller, Outcome, Refusal, code_and_message, named_twice};

/// The changes of one request so far.
struct Changes {
    records: Vec<MetadataRecord>,
    budget: RequestBudget,
    partitions_left: usize,
}

impl Controller<'_> {
    /// Changes the copies of all topics of the request, or of none. Only a claim and a sealing change anything when they are repeated.
    pub fn alter_copies(
        &mut self,
        request: &AlterCopiesRequest,
        context: &mut Context<'_>,
    ) -> Outcome<AlterCopiesResponse> {
        let before = self.image.clone();
        self.decide_copies(request, context).unwrap_or_else(|refusal| {
            self.image = before;
            let (error_code, error_message) = code_and_message(refusal);
            let response = AlterCopiesResponse { error_code, error_message, ..Default::default() };
            Outcome { records: Vec::new(), response }
        })
    }

    fn decide_copies(
        &mut self,
        request: &AlterCopiesRequest,
        context: &mut Context<'_>,
    ) -> Result<Outcome<AlterCopiesResponse>, Refusal> {
        let action = CopyAction::from_code(request.action)
            .ok_or_else(|| invalid(format!("Unknown action {}.", request.action)))?;
        if request.topics.len() > COPIES_PER_REQUEST_MAX {
            return Err(too_large());
        }
        if let Some(id) = named_twice(request.topics.iter().map(|wanted| wanted.topic_id)).first() {
            return Err(invalid(format!("The request names the topic {id} more than once.")));
        }
        rounds::check_note_names(action, &request.shared_notes)?;
        let mut response = AlterCopiesResponse::default();
        if action == CopyAction::Round {
            return Ok(Outcome { records: self.store_round(request)?, response });
        }
        let (records, budget) = (Vec::new(), RequestBudget::default());
        let mut changes = Changes { records, budget, partitions_left: PARTITIONS_PER_REQUEST_MAX };
        if request.action >= CopyAction::Report as i8 {
            self.keep_up(action, &request.topics, &mut changes, context)?;
            return Ok(Outcome { records: changes.records, response });
        }
        for wanted in &request.topics {
            let topic = self.copied_topic(wanted.topic_id)?;
            let old = topic.copy.as_deref().cloned().unwrap_or_default();
            let mut new = changed(topic, &old, action, wanted)?;
            if action == CopyAction::Claim {
                new.pending_groups.clone_from(&wanted.pending_groups);
                new.pending_groups.sort_unstable();
            }
            let topic_id = match action {
                CopyAction::Replace => self.replace_topic(wanted, &mut changes, context)?,
                _ => wanted.topic_id,
            };
            self.change_copy(topic_id, &new, &mut changes)?;
            self.change_status(topic_id, action, wanted, &mut changes)?;
            response.topics.push(described(self.copied_topic(topic_id)?, new));
        }
        response.shared_notes = self.describe_notes(&request.shared_notes);
        Ok(Outcome { records: changes.records, response })
    }

    fn copied_topic(&self, id: Uuid) -> Result<&TopicImage, Refusal> {
        let topic = self.image.topic_by_id(&id);
        let topic = topic
            .ok_or_else(|| (ErrorCode::UnknownTopicId, format!("There is no topic with the id {id}.")))?;
        if is_internal(&topic.name) {
            return Err(invalid(format!("{} is internal: nothing can be copied into it.", topic.name)));
        }
        Ok(topic)
    }

    fn change_copy(&mut self, topic_id: Uuid, new: &TopicCopy, changes: &mut Changes) -> Result<(), Refusal> {
        let topic = self.copied_topic(topic_id)?;
        let old = topic.copy.as_deref().cloned().unwrap_or_default();
        let mut records = vec![new.record(topic_id)];
        let (closes, opens) = (
            new.stage.is_closed() && !old.stage.is_closed(),
            new.stage == CopyStage::Opened && old.stage.is_closed(),
        );
        let reclaims = (old.stage, new.stage) == (CopyStage::Sealed, CopyStage::Copying);
        if closes || opens || reclaims {
            records.extend(self.new_leader_epochs(topic));
        }
        if reclaims || new.origin.is_empty() {
            records.extend(CopyRound::default().record_after(&topic.round, topic_id));
        }
        // A topic must not stay closed for lack of room, and the number of ends is that of partitions.
        let ends_bytes = if opens { size_of_val(new.end_offsets.as_slice()) } else { 0 };
        if *new != old {
            let more = copy_bytes(Some(new)).saturating_sub(copy_bytes(topic.copy.as_deref()) + ends_bytes);
            self.check_settings_quota(&topic.name, topic.owner.as_deref(), more)?;
        }
        // A copy that stays as it is counts, too, which bounds the response.
        let records = changes.budget.charge(records).map_err(|_| too_large())?;
        if *new != old {
            self.apply_records(&records);
            changes.records.extend(records);
        }
        Ok(())
    }

    /// Deletes a topic, whatever protects it, and creates an empty one like it. Returns the new id.
    fn replace_topic(
        &mut self,
        wanted: &WantedCopy,
        changes: &mut Changes,
        context: &mut Context<'_>,
    ) -> Result<Uuid, Refusal> {
        let old = self.copied_topic(wanted.topic_id)?;
        if wanted.partitions < 1 {
            let text = format!("The topic that replaces {} needs at least one partition.", old.name);
            return Err((ErrorCode::InvalidPartitions, text));
        }
        let settings = self.image.config(&Resource::Topic(old.name.to_string()));
        let configs = settings.iter().map(|(name, value)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..CreatableTopicConfig::default()
        });
        let replicas = old.partitions.first().map_or(1, |first| first.replication_factor());
        let new = CreatableTopic {
            name: (&*old.name).into(),
            num_partitions: wanted.partitions,
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
            configs: configs.collect(),
            ..CreatableTopic::default()
        };
        let owner = old.owner.clone();
        let removal = RemoveTopicRecord { topic_id: old.id, ..RemoveTopicRecord::default() };
        let removal = changes.budget.charge(vec![removal.into()])?;
        self.apply_records(&removal);
        let plan =
            self.plan_topic(&new, owner.as_deref(), changes.partitions_left, &mut changes.budget, context)?;
        self.apply_records(&plan.records);
        changes.partitions_left -= plan.partitions;
        changes.records.extend(removal.into_iter().chain(plan.records));
        Ok(plan.result.topic_id)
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

/// The table of transitions: the copy after the action. Whatever it does not list is refused.
fn changed(
    topic: &TopicImage,
    old: &TopicCopy,
    action: CopyAction,
    wanted: &WantedCopy,
) -> Result<TopicCopy, Refusal> {
    use CopyAction::{Claim, Describe, Note, Open, Reclaim, Release, Replace, Seal};
    use CopyStage::{Copying, Opened, Released, Sealed};

    let name = &*topic.name;
    let is_same_run = topic.copy.is_some() && wanted.copy_epoch == old.epoch;
    match (old.stage, action, is_same_run) {
        (_, Describe, _) => Ok(old.clone()),
        // A mirror only takes over from the run that it has seen, and not from a promotion that has just begun.
        (Copying, Claim, false) if wanted.holder > 0 => Err(fenced(name, old)),
        (Released | Copying, Claim, _) => claimed(name, old, &wanted.origin),
        (Copying, Note, true) => noted(name, old, &wanted.note),
        (Copying, Open, true) => opened(topic, &noted(name, old, &wanted.note)?, &wanted.end_offsets),
        (Opened, Open, true) if old.end_offsets == wanted.end_offsets => Ok(old.clone()),
        (Opened, Open, true) => {
            Err(invalid(format!("The topic {name} has been opened with other end offsets.")))
        }
        (Sealed, Release, true) => Ok(TopicCopy { stage: CopyStage::writable(&old.origin), ..old.clone() }),
        // It would be open without a mark, with the producers of another cluster.
        (Copying, Release, true) if old.is_failback => {
            let text =
                format!("A failback has made {name} a copy of {:?}: it can only be opened.", old.origin);
            Err((ErrorCode::ProducerFenced, text))
        }
        // The epoch stays, so that the next claim fences this run.
        (Released | Copying, Release, true) => Ok(TopicCopy { epoch: old.epoch, ..TopicCopy::default() }),
        (Copying, Seal, _) => {
            let text =
                format!("The topic {name} is a copy of {:?}: only an open topic can be sealed.", old.origin);
            Err((ErrorCode::PolicyViolation, text))
        }
        (Released | Opened | Sealed, Seal, _) => {
            Ok(TopicCopy { epoch: next_epoch(name, old)?, stage: Sealed, ..old.clone() })
        }
        (Sealed, Reclaim | Replace, true) | (Copying, Replace, true) => restarted(topic, old, wanted),
        (Copying, Reclaim, true) if old.is_failback && old.origin == *wanted.origin => Ok(old.clone()),
        // A second standby continues its copy from the standby that was promoted.
        (Copying, Reclaim, true) if wanted.holder != 0 && wanted.holder == topic.copy_status.holder => {
            restarted(topic, old, wanted)
        }
        (Released | Copying | Opened, Reclaim | Replace, _) => {
            Err((ErrorCode::ProducerFenced, format!("The topic {name} is not sealed.")))
        }
        _ => Err(fenced(name, old)),
    }
}

/// A copy of the wanted origin, which remembers nothing of the earlier one.
fn restarted(topic: &TopicImage, old: &TopicCopy, wanted: &WantedCopy) -> Result<TopicCopy, Refusal> {
    let (name, is_sealed) = (&*topic.name, old.stage == CopyStage::Sealed);
    let origin = checked_origin(name, &wanted.origin)?;
    // The caller may have asked a broker that lags, and would give up the partitions that it has not seen.
    let (count, seen) = (topic.partitions.len(), wanted.end_offsets.len());
    if seen > 0 && seen != count {
        let run = if is_sealed { "failback" } else { "command" };
        return Err(invalid(format!(
            "The topic {name} has {count} partition(s), not {seen}: repeat the {run}."
        )));
    }
    let is_failback = is_sealed || old.is_failback;
    Ok(TopicCopy { origin, epoch: old.epoch, stage: CopyStage::Copying, is_failback, ..TopicCopy::default() })
}

/// Whether the request is from the run that copies into the topic.
fn is_holder(copy: &TopicCopy, wanted: &WantedCopy) -> bool {
    copy.stage == CopyStage::Copying && wanted.copy_epoch == copy.epoch
}

fn described(topic: &TopicImage, copy: TopicCopy) -> DescribedCopy {
    let (round, status) = (&topic.round, &topic.copy_status);
    DescribedCopy {
        topic_id: topic.id,
        holder: status.holder,
        seen_ms: status.seen_ms,
        problems: status.problems.iter().map(Into::into).collect(),
        origin: copy.origin.into(),
        copy_epoch: copy.epoch,
        closed: copy.stage.is_closed(),
        note: copy.note,
        end_offsets: copy.end_offsets,
        sealed: copy.stage == CopyStage::Sealed,
        is_failback: copy.is_failback,
        has_pending_groups: !copy.pending_groups.is_empty(),
        round_time_ms: round.time_ms.unwrap_or(-1),
        round_offsets: round.end_offsets.to_vec(),
        may_lack_tombstones: round.may_lack_tombstones,
        ..DescribedCopy::default()
    }
}

fn claimed(name: &str, old: &TopicCopy, origin: &str) -> Result<TopicCopy, Refusal> {
    let origin = checked_origin(name, origin)?;
    if old.stage == CopyStage::Copying && old.origin != origin {
        let text = format!("The topic {name} is a copy of {:?}, not of {origin:?}.", old.origin);
        return Err((ErrorCode::PolicyViolation, text));
    }
    Ok(TopicCopy { origin, epoch: next_epoch(name, old)?, stage: CopyStage::Copying, ..old.clone() })
}

fn checked_origin(name: &str, origin: &str) -> Result<String, Refusal> {
    if !(1..=COPY_ORIGIN_BYTES_MAX).contains(&origin.len()) {
        return Err(invalid(format!("The origin of {name} must have 1 to {COPY_ORIGIN_BYTES_MAX} bytes.")));
    }
    Ok(origin.to_owned())
}

fn next_epoch(name: &str, old: &TopicCopy) -> Result<i32, Refusal> {
    old.epoch.checked_add(1).ok_or_else(|| {
        (ErrorCode::PolicyViolation, format!("The topic {name} has been claimed too often: delete it."))
    })
}

fn noted(name: &str, old: &TopicCopy, note: &Bytes) -> Result<TopicCopy, Refusal> {
    if note.len() > COPY_NOTE_BYTES_MAX {
        return Err(invalid(format!("The note of {name} may have at most {COPY_NOTE_BYTES_MAX} bytes.")));
    }
    Ok(TopicCopy { note: note.clone(), ..old.clone() })
}

fn opened(topic: &TopicImage, old: &TopicCopy, end_offsets: &[i64]) -> Result<TopicCopy, Refusal> {
    check_ends(topic, end_offsets, topic.partitions.len())?;
    Ok(TopicCopy {
        stage: CopyStage::Opened,
        end_offsets: end_offsets.to_vec(),
        pending_groups: Vec::new(),
        ..old.clone()
    })
}

fn check_ends(topic: &TopicImage, end_offsets: &[i64], count_min: usize) -> Result<(), Refusal> {
    let (name, count, given) = (&topic.name, topic.partitions.len(), end_offsets.len());
    if !(count_min..=count).contains(&given) {
        return Err(invalid(format!(
            "The topic {name} has {count} partition(s), but {given} end offset(s)."
        )));
    }
    if end_offsets.iter().any(|end| !(0..=COPY_END_MAX).contains(end)) {
        return Err(invalid(format!("The end offsets of {name} must be from 0 to {COPY_END_MAX}.")));
    }
    Ok(())
}

fn fenced(name: &str, copy: &TopicCopy) -> Refusal {
    let text = match copy.stage {
        CopyStage::Sealed => format!("A failback has sealed the topic {name}: its epoch is {}.", copy.epoch),
        CopyStage::Copying => {
            format!("Another run has taken over the copy into {name}: its epoch is {}.", copy.epoch)
        }
        CopyStage::Opened => format!("The copy into {name} is finished, and the topic is open."),
        CopyStage::Released => format!("The topic {name} is not closed for a copy."),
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
