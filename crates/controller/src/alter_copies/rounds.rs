//! What a mirror stores as it goes: its complete rounds, and notes that belong to no topic. A round comes every second, so that it
//! changes no partition, and its record has only the ends that have moved.

use std::collections::BTreeMap;

use ottla_cluster::copy_action::CopyAction;
use ottla_cluster::image::{CopyRound, MetadataRecord, TopicImage, shared_note_record};
use ottla_cluster::limits::{
    COPY_NOTE_BYTES_MAX, SHARED_NOTE_NAME_BYTES_MAX, SHARED_NOTES_BYTES_MAX, SHARED_NOTES_MAX,
};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, DescribedNote, WantedCopy, WantedNote};

use super::{check_ends, fenced, invalid, is_holder, too_large};
use crate::quota::RequestBudget;
use crate::{Controller, Refusal, named_twice};

impl Controller<'_> {
    pub(super) fn store_round(
        &mut self,
        request: &AlterCopiesRequest,
    ) -> Result<Vec<MetadataRecord>, Refusal> {
        let mut by_time = BTreeMap::<_, Vec<_>>::new();
        for wanted in &request.topics {
            let topic = self.copied_topic(wanted.topic_id)?;
            let round = next_round(topic, wanted)?;
            if let Some(change) = round.change_after(&topic.round, topic.id) {
                by_time.entry(round.time_ms).or_default().push(change);
            }
        }
        let mut records: Vec<_> =
            by_time.into_iter().map(|(time_ms, topics)| CopyRound::record(time_ms, topics)).collect();
        for WantedNote { name, value, .. } in &request.shared_notes {
            if value.len() > COPY_NOTE_BYTES_MAX {
                let name = name.as_str();
                return Err(invalid(format!(
                    "The shared note {name:?} may have at most {COPY_NOTE_BYTES_MAX} bytes."
                )));
            }
            if self.image.shared_notes().get(name.as_str()).map_or(!value.is_empty(), |old| old != value) {
                records.push(shared_note_record(name, value));
            }
        }
        let records = RequestBudget::default().charge(records).map_err(|_| too_large())?;
        self.apply_records(&records);
        let notes = self.image.shared_notes();
        let bytes: usize = notes.iter().map(|(name, value)| name.len() + value.len()).sum();
        if notes.len() > SHARED_NOTES_MAX || bytes > SHARED_NOTES_BYTES_MAX {
            let text = format!(
                "The cluster may have at most {SHARED_NOTES_MAX} shared notes of copies, of {SHARED_NOTES_BYTES_MAX} bytes together."
            );
            return Err((ErrorCode::PolicyViolation, text));
        }
        Ok(records)
    }

    pub(super) fn describe_notes(&self, wanted: &[WantedNote]) -> Vec<DescribedNote> {
        let notes = wanted.iter().map(|WantedNote { name, .. }| DescribedNote {
            name: name.detached(),
            value: self.image.shared_notes().get(name.as_str()).cloned().unwrap_or_default(),
            ..DescribedNote::default()
        });
        notes.collect()
    }
}

pub(super) fn check_note_names(action: CopyAction, notes: &[WantedNote]) -> Result<(), Refusal> {
    if !notes.is_empty() && !matches!(action, CopyAction::Describe | CopyAction::Round) {
        return Err(invalid("Only describing and storing a round take shared notes.".to_owned()));
    }
    if notes.len() > SHARED_NOTES_MAX {
        return Err(invalid(format!("One request may name {SHARED_NOTES_MAX} shared notes.")));
    }
    if notes.iter().any(|note| !(1..=SHARED_NOTE_NAME_BYTES_MAX).contains(&note.name.len())) {
        return Err(invalid(format!(
            "The name of a shared note must have 1 to {SHARED_NOTE_NAME_BYTES_MAX} bytes."
        )));
    }
    match named_twice(notes.iter().map(|note| note.name.as_str())).first() {
        Some(name) => Err(invalid(format!("The request names the shared note {name:?} more than once."))),
        None => Ok(()),
    }
}

fn next_round(topic: &TopicImage, wanted: &WantedCopy) -> Result<CopyRound, Refusal> {
    if !topic.copy.as_ref().is_some_and(|copy| is_holder(copy, wanted)) {
        return Err(fenced(&topic.name, &topic.copy.as_deref().cloned().unwrap_or_default()));
    }
    let may_lack_tombstones = topic.round.may_lack_tombstones || wanted.may_lack_tombstones;
    match wanted.round_time_ms {
        -1 => Ok(CopyRound { may_lack_tombstones, ..topic.round.clone() }),
        time_ms @ 0.. => {
            check_ends(topic, &wanted.end_offsets, 0)?;
            let end_offsets = wanted.end_offsets.as_slice().into();
            Ok(CopyRound { time_ms: Some(time_ms), end_offsets, may_lack_tombstones })
        }
        _ => Err(invalid(format!("The time of the round of {} must be at least -1.", topic.name))),
    }
}
