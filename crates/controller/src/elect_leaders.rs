//! ElectLeaders: preferred leaders (KIP-183) or, on request, unclean ones (KIP-460).

use ottla_cluster::image::{LOST_DIRECTORY, MetadataRecord};
use ottla_protocol::field_values::election_type::{PREFERRED, UNCLEAN};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use ottla_protocol::wire::Str;

use super::partition_change::{Election, NO_LEADER};
use super::{Controller, Outcome, Refusal};

/// Ottla's own `ElectionType`, which a broker sends for an event of ManageFaults. The next replica in sync leads; if there is none, the
/// leader begins a new epoch. The message of each partition says which it was.
pub const NEXT_IN_SYNC: i8 = i8::MAX;

impl Controller<'_> {
    /// Elects leaders of the named partitions, or of all that need it. A preferred leader takes over only when the present one has
    /// handed over, which the sender has to wait for.
    pub fn elect_leaders(&mut self, request: &ElectLeadersRequest) -> Outcome<ElectLeadersResponse> {
        let election = match request.election_type {
            PREFERRED => Election::Preferred,
            UNCLEAN => Election::Forced,
            NEXT_IN_SYNC => Election::Next,
            _ => {
                let error_code = ErrorCode::InvalidRequest.code();
                let response = ElectLeadersResponse { error_code, ..ElectLeadersResponse::default() };
                return Outcome { records: Vec::new(), response };
            }
        };
        let named = request.topic_partitions.as_ref();
        let wanted: Vec<(Str, Vec<i32>)> = match named {
            Some(topics) => topics.iter().map(|t| (t.topic.detached(), t.partitions.clone())).collect(),
            None => {
                let all = self.image.topics();
                all.map(|t| (Str::from(&*t.name), t.partitions().map(|(n, _)| n).collect())).collect()
            }
        };
        let mut records = Vec::new();
        let mut results = Vec::new();
        for (topic, partitions) in wanted {
            let mut answers = Vec::new();
            for number in partitions {
                let elected = self.elect(&topic, number, election);
                if named.is_none() && matches!(elected, Err((ErrorCode::ElectionNotNeeded, _))) {
                    continue;
                }
                let said = elected.map(|(record, said)| {
                    records.extend(record);
                    said
                });
                answers.push(answer(number, said));
            }
            if named.is_some() || !answers.is_empty() {
                results.push(ReplicaElectionResult {
                    topic,
                    partition_result: answers,
                    ..ReplicaElectionResult::default()
                });
            }
        }
        let response =
            ElectLeadersResponse { replica_election_results: results, ..ElectLeadersResponse::default() };
        Outcome { records, response }
    }

    fn elect(
        &mut self,
        topic: &str,
        number: i32,
        election: Election,
    ) -> Result<(Option<MetadataRecord>, Option<Str>), Refusal> {
        let unknown = |what: String| (ErrorCode::UnknownTopicOrPartition, what);
        let found = self.image.topic_by_name(topic);
        let image = found.ok_or_else(|| unknown(format!("No such topic as {topic}")))?;
        let partition = image
            .partition(number)
            .ok_or_else(|| unknown(format!("No such partition as {topic}-{number}")))?;
        let is_preferred = partition.replicas.first() == Some(&partition.leader);
        let (needed, unavailable) = match election {
            Election::Preferred => (!is_preferred, ErrorCode::PreferredLeaderNotAvailable),
            Election::Next => (true, ErrorCode::EligibleLeadersNotAvailable),
            Election::Clean | Election::Unclean | Election::Forced | Election::Successor(_) => (
                partition.leader == NO_LEADER || partition.is_leader_offline,
                ErrorCode::EligibleLeadersNotAvailable,
            ),
        };
        if !needed {
            return Err((
                ErrorCode::ElectionNotNeeded,
                "Leader election not needed for topic partition.".into(),
            ));
        }
        if election == Election::Preferred
            && partition.handover.successors.first() == partition.replicas.first()
        {
            return Ok((None, None));
        }
        let mut change = self.change_of(image, number, partition);
        change.set_election(election);
        if election == Election::Next {
            change.begin_epoch();
        }
        let replaces_leader = election == Election::Forced && partition.is_leader_offline;
        if replaces_leader {
            // Only a replica that has a log is better than the present leader.
            change.set_election(Election::Unclean);
            change.set_directory(partition.leader, LOST_DIRECTORY);
            change.mark_lost(partition.leader);
        }
        let text = || format!("No eligible leader is available for {topic}-{number}");
        let record = change.record().filter(|record| !replaces_leader || record.leader != NO_LEADER.0);
        let record = record.ok_or_else(|| (unavailable, text()))?;
        let said =
            (election == Election::Next).then(|| moved(topic, number, partition.leader.0, record.leader));
        let record = MetadataRecord::from(record);
        self.apply_records(std::slice::from_ref(&record));
        Ok((Some(record), said))
    }
}

fn moved(topic: &str, number: i32, from: i32, to: i32) -> Str {
    Str::from(if from == to {
        format!("{topic}-{number} has no other replica in sync: broker {to} stays its leader, in a new epoch")
    } else {
        format!("the leader of {topic}-{number} has moved from broker {from} to broker {to}")
    })
}

fn answer(partition_id: i32, elected: Result<Option<Str>, Refusal>) -> PartitionResult {
    let (error_code, error_message) = elected.map_or_else(super::code_and_message, |said| (0, said));
    PartitionResult { partition_id, error_code, error_message, ..PartitionResult::default() }
}
