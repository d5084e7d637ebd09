//! Handles log directories that fail, and replicas whose directory becomes known (KIP-858). A replica in an offline directory leads
//! nothing and leaves the ISR. The last member of an ISR stays in it, and can lead when the same directory is back. A replica with a
//! damaged log reports [`LOST_DIRECTORY`] as its directory, one on a full disk [`FULL_DIRECTORY`]. A replica that has lost its log is not
//! eligible either.

use std::sync::Arc;

use ottla_cluster::image::{
    BrokerImage, FULL_DIRECTORY, LOST_DIRECTORY, MetadataRecord, OFFLINE_LOG_DIRECTORY, PartitionImage,
    TopicImage,
};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::BrokerRegistrationChangeRecord;
use ottla_protocol::ids::{BrokerId, Uuid};

use super::broker_heartbeat::registration_of;
use super::partition_change::{NO_LEADER, PartitionChange, has_directory};
use super::placement::directory;
use super::{Controller, Outcome};

/// The directory of a broker's replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryAssignment {
    /// The partition's topic.
    pub topic: Uuid,
    /// Its number.
    pub partition: i32,
    /// Id of the directory. [`LOST_DIRECTORY`]: the replica is damaged, and others should lead. [`FULL_DIRECTORY`]: the disk is full, and
    /// others should lead if they can. [`OFFLINE_LOG_DIRECTORY`]: the replica is damaged, and serves nothing.
    pub directory: Uuid,
}

impl Controller<'_> {
    /// A broker reports in which of its directories replicas are. If such a directory had failed before this was known, its replicas
    /// count as failed, too.
    ///
    /// Returns a result per assignment, in their order: StaleBrokerEpoch, BrokerIdNotRegistered, UnknownTopicOrPartition,
    /// NotLeaderOrFollower when the broker has no replica of the partition, or ReplicaNotAvailable when the replica is the last of the
    /// ISR and its log is in a lost directory: then an empty replica must not take its place.
    pub fn assign_directories(
        &mut self,
        id: BrokerId,
        epoch: i64,
        assignments: &[DirectoryAssignment],
    ) -> Outcome<Vec<ErrorCode>> {
        let mut records = Vec::new();
        let mut response = Vec::with_capacity(assignments.len());
        let broker = self.broker_of_epoch(id, epoch);
        for assignment in assignments {
            let planned = match &broker {
                Ok(broker) => self.assign(broker, assignment),
                Err(error) => Err(*error),
            };
            response.push(match planned {
                Ok(record) => {
                    let record: Vec<_> = record.into_iter().collect();
                    self.apply_records(&record);
                    records.extend(record);
                    ErrorCode::None
                }
                Err(error) => error,
            });
        }
        Outcome { records, response }
    }

    fn assign(
        &self,
        broker: &BrokerImage,
        assignment: &DirectoryAssignment,
    ) -> Result<Option<MetadataRecord>, ErrorCode> {
        let DirectoryAssignment { topic, partition: number, directory } = *assignment;
        let topic = self.image.topic_by_id(&topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let partition = topic.partition(number).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if !partition.replicas.contains(&broker.id) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let mut change = self.change_of(topic, number, partition);
        change.set_log_offline(broker.id, directory == OFFLINE_LOG_DIRECTORY);
        if [LOST_DIRECTORY, OFFLINE_LOG_DIRECTORY].contains(&directory) {
            let noted =
                || change.record().filter(|record| record.leader_offline != 0).map(MetadataRecord::from);
            return Ok(self.handle_damaged(broker.id, topic, number, partition).or_else(noted));
        }
        if directory == FULL_DIRECTORY {
            return Ok(self.handle_full(broker.id, topic, number, partition));
        }
        // If the partition has no leader, this replica may be able to lead now.
        change.set_election(self.election_for(topic));
        let known = change.directory(broker.id);
        // A replica whose disk was full still has all its records. So does one that is in the same directory as before.
        let is_elsewhere = known != FULL_DIRECTORY && known != directory;
        if is_elsewhere && !has_directory(&self.image, broker.id, known) {
            if partition.isr == [broker.id] {
                return Err(ErrorCode::ReplicaNotAvailable);
            }
            change.mark_lost(broker.id);
        }
        change.set_directory(broker.id, directory);
        if !has_directory(&self.image, broker.id, directory) {
            change.leave_isr(broker.id);
        }
        Ok(change.record().map(MetadataRecord::from))
    }

    /// A replica is damaged: it leaves the ISR and no longer leads. A new leader epoch begins, so that reports from before its log was
    /// truncated do not count any more. That happens only once, however often its broker reports the damage.
    ///
    /// Nothing changes for the last member of an ISR unless an eligible replica can lead: it may have records that no other has. This
    /// also holds where the topic allows unclean elections, since records after the damage may be intact, and are still served.
    fn handle_damaged(
        &self,
        id: BrokerId,
        topic: &Arc<TopicImage>,
        number: i32,
        partition: &PartitionImage,
    ) -> Option<MetadataRecord> {
        let mut change = self.change_of(topic, number, partition);
        change.set_directory(id, LOST_DIRECTORY);
        change.mark_lost(id);
        if !partition.is_lost_on(id) {
            change.begin_epoch();
        }
        let record = change.record()?;
        let is_replaced = record.leader >= 0 && record.leader != id.0;
        (partition.isr != [id] || is_replaced).then(|| record.into())
    }

    /// The disk of a replica is full: it leaves the ISR and no longer leads, until its broker reports a directory for it again. Nothing
    /// changes if no other replica could lead, or if too few would remain in sync to commit anything: its records can still be read. The
    /// mark in the metadata is needed because such a replica lacks nothing on an idle partition: it would join the ISR and lead again, and
    /// the next write would fail.
    fn handle_full(
        &self,
        id: BrokerId,
        topic: &Arc<TopicImage>,
        number: i32,
        partition: &PartitionImage,
    ) -> Option<MetadataRecord> {
        // A replica that has left for being slow returns when it is needed.
        let members = partition.isr.iter().chain(&partition.degraded).chain(&partition.returning);
        let mut change = self.change_of(topic, number, partition);
        // A leader that is handing over is still in the ISR, but is about to leave it.
        let others = members.filter(|member| **member != id && change.can_lead(**member)).count();
        if partition.isr.contains(&id) && others < self.min_insync_replicas(&topic.name, partition) {
            return None;
        }
        change.set_directory(id, FULL_DIRECTORY);
        change.leave_isr(id);
        let record = change.record()?;
        let is_led = partition.leader != NO_LEADER && record.leader != NO_LEADER.0;
        is_led.then(|| record.into())
    }

    /// A running broker has lost some of its directories. One that has lost all of them is fenced by the caller: the registration keeps
    /// their ids, so that its replicas are recognized when they are back.
    pub(super) fn directories_offline(
        &mut self,
        broker: &BrokerImage,
        offline: &[Uuid],
    ) -> Vec<MetadataRecord> {
        let online: Vec<Uuid> =
            broker.log_dirs.iter().copied().filter(|dir| !offline.contains(dir)).collect();
        if online.is_empty() || online.len() == broker.log_dirs.len() {
            return Vec::new();
        }
        let change = BrokerRegistrationChangeRecord { log_dirs: online, ..registration_of(broker) };
        let mut records = vec![change.into()];
        self.apply_records(&records);
        let (image, id) = (self.image.clone(), broker.id);
        // A replica on a full disk may have been in a failed directory. Nobody knows, since [`FULL_DIRECTORY`] has replaced its
        // directory's id. So it counts as lost.
        let is_doubtful = |partition: &PartitionImage| {
            (partition.isr.contains(&id) || partition.eligible.contains(&id)) && partition.is_full_on(id)
        };
        records.extend(self.change_partitions(
            |partition| {
                let is_offline = !has_directory(&image, id, partition.directory_on(id));
                (partition.isr.contains(&id) && is_offline) || is_doubtful(partition)
            },
            |change| {
                if is_doubtful(change.partition()) { change.mark_lost(id) } else { change.leave_isr(id) }
            },
        ));
        records
    }

    /// Updates the directory of the replica in `change` after a registration. `before` are the directories of the previous registration.
    pub(super) fn update_directory(
        change: &mut PartitionChange<'_>,
        broker: &BrokerImage,
        before: &[Uuid],
        only: Uuid,
    ) {
        let known = change.directory(broker.id);
        let had_no_room = known == FULL_DIRECTORY;
        let is_placed = !known.is_zero() && !had_no_room;
        let lost = if is_placed {
            !broker.log_dirs.is_empty() && !broker.log_dirs.contains(&known)
        } else {
            // The replica's directory is unknown. If one of the broker's directories has disappeared and there are other replicas, the
            // replica counts as lost. So does one on a full disk whose broker was unregistered meanwhile.
            let vanished = before.iter().any(|dir| !broker.log_dirs.contains(dir));
            let is_alone = change.partition().replicas.len() == 1;
            (vanished || (had_no_room && before.is_empty())) && !is_alone
        };
        if !lost {
            if had_no_room {
                // It still has all its records. If the disk is still full, the broker will report that again.
                change.set_directory(broker.id, only);
            }
            return;
        }
        let partition = change.partition();
        if partition.isr == [broker.id] && partition.eligible.is_empty() {
            change.set_directory(broker.id, if is_placed { known } else { LOST_DIRECTORY });
            change.leave_isr(broker.id);
        } else {
            change.set_directory(broker.id, only);
            change.mark_lost(broker.id);
        }
    }

    /// The directory of a new replica on a broker.
    pub(super) fn only_directory(&self, id: BrokerId) -> Uuid {
        directory(&self.image, id)
    }
}
