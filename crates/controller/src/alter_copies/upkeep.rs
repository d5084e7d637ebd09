//! The actions by which the run that has claimed a copy maintains it. Its epoch fences them, so none of them can hit a promoted topic.

use ottla_cluster::copy_action::CopyAction;
use ottla_cluster::image::{CopyStage, CopyStatus, MetadataRecord};
use ottla_cluster::limits::COPY_PROBLEMS_MAX;
use ottla_protocol::copies::{PROBLEMS_PER_TOPIC_MAX, Problem};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::WantedCopy;
use ottla_protocol::generated::create_partitions::CreatePartitionsTopic;
use ottla_protocol::generated::delete_topics::DeleteTopicState;
use ottla_protocol::generated::records::RemoveTopicRecord;
use ottla_protocol::ids::Uuid;

use super::{Changes, fenced, invalid, is_holder, too_large};
use crate::{Context, Controller, Refusal};

impl Controller<'_> {
    pub(super) fn keep_up(
        &mut self,
        action: CopyAction,
        topics: &[WantedCopy],
        changes: &mut Changes,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        for wanted in topics {
            let topic = self.copied_topic(wanted.topic_id)?;
            let (topic_id, copy) = (topic.id, topic.copy.clone().unwrap_or_default());
            if !is_holder(&copy, wanted) {
                return Err(fenced(&topic.name, &copy));
            }
            if action == CopyAction::Configure {
                self.configure_copy(wanted, changes, context)?;
            } else if action == CopyAction::Discard {
                self.deletable(&DeleteTopicState { name: None, topic_id, ..DeleteTopicState::default() })?;
                self.add_changes(vec![RemoveTopicRecord { topic_id, ..Default::default() }.into()], changes)?;
            } else {
                self.change_status(topic_id, action, wanted, changes)?;
            }
        }
        let count = || self.image.topics().map(|topic| topic.copy_status.problems.len()).sum::<usize>();
        if action == CopyAction::Report && count() > COPY_PROBLEMS_MAX {
            let text = format!("The cluster stores at most {COPY_PROBLEMS_MAX} problems of copies.");
            return Err((ErrorCode::PolicyViolation, text));
        }
        Ok(())
    }

    /// Updates the status after an action that was accepted. Problems outlast a claim, so that the next mirror knows them.
    pub(super) fn change_status(
        &mut self,
        topic_id: Uuid,
        action: CopyAction,
        wanted: &WantedCopy,
        changes: &mut Changes,
    ) -> Result<(), Refusal> {
        let topic = self.copied_topic(topic_id)?;
        let seen =
            |problems| CopyStatus { holder: wanted.holder, seen_ms: wanted.round_time_ms.max(0), problems };
        let new = match action {
            _ if topic.copy_stage() != CopyStage::Copying => CopyStatus::default(),
            CopyAction::Claim | CopyAction::Heartbeat => seen(topic.copy_status.problems.clone()),
            CopyAction::Report if wanted.problems.len() > PROBLEMS_PER_TOPIC_MAX => {
                return Err(invalid(format!("A topic may have at most {PROBLEMS_PER_TOPIC_MAX} problems.")));
            }
            CopyAction::Report => seen(wanted.problems.iter().map(Problem::from).collect()),
            _ => return Ok(()),
        };
        let record = new.record_after(&topic.copy_status, topic_id);
        record.map_or(Ok(()), |record| self.add_changes(vec![record], changes))
    }

    fn configure_copy(
        &mut self,
        wanted: &WantedCopy,
        changes: &mut Changes,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let topic = self.copied_topic(wanted.topic_id)?;
        let name = topic.name.clone();
        if usize::try_from(wanted.partitions).is_ok_and(|count| count > topic.partitions.len()) {
            let (name, count) = ((&*name).into(), wanted.partitions);
            let request = CreatePartitionsTopic { name, count, assignments: None, ..Default::default() };
            let records = self.plan_partitions(&request, changes.partitions_left, context)?;
            changes.partitions_left -= records.len();
            self.add_changes(records, changes)?;
        }
        let records = changes.budget.charge(self.alter_copy_settings(&name, &wanted.settings)?)?;
        changes.records.extend(self.apply_unless(false, records));
        Ok(())
    }

    fn add_changes(&mut self, records: Vec<MetadataRecord>, changes: &mut Changes) -> Result<(), Refusal> {
        let records = changes.budget.charge(records).map_err(|_| too_large())?;
        self.apply_records(&records);
        changes.records.extend(records);
        Ok(())
    }
}
