//! Leaders of partitions, and the placement of replicas.

use std::collections::BTreeMap;

use ottla_protocol::field_values::election_type;
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use ottla_protocol::generated::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicRequest,
};
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse, TopicPartitions};
use ottla_protocol::generated::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::wire::Str;

use super::Admin;
use crate::ErrorCode;
use crate::error::{Error, check, code_of};
use crate::offsets::TopicPartition;

/// From version 1 on, the kind of election can be chosen.
const ELECT_LEADERS_VERSIONS: (i16, i16) = (1, 2);
const ALTER_PARTITION_REASSIGNMENTS_VERSIONS: (i16, i16) = (0, 1);
const LIST_PARTITION_REASSIGNMENTS_VERSIONS: (i16, i16) = (0, 0);
const DESCRIBE_TOPIC_PARTITIONS_VERSIONS: (i16, i16) = (0, 0);

/// Which replicas can be elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// The preferred leader, which is the first replica of the partition, if it is in sync.
    Preferred,
    /// If no replica in sync is online, one that is not in sync: **records that it lacks are lost**.
    Unclean,
}

/// A partition that is being moved.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reassignment {
    /// The partition.
    pub place: TopicPartition,
    /// The brokers that have a replica now, including new ones.
    pub replicas: Vec<i32>,
    /// Those that were added by the move, and are removed if it is cancelled. After a change of its target some may be
    /// in `removing`, too.
    pub adding: Vec<i32>,
    /// Those that will be removed.
    pub removing: Vec<i32>,
}

/// Replicas that are not in sync but take precedence in an election, because too few are in sync to commit more records
/// (KIP-966).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EligibleReplicas {
    /// Those that have all committed records, so that none is lost if they are elected.
    pub eligible: Vec<i32>,
    /// Those that were eligible last, and may have lost records since.
    pub last_eligible: Vec<i32>,
}

impl Admin {
    /// Elects leaders for these partitions, or for all. Returns for each partition whether it has a new leader (`false`
    /// if the right one was leading already), or why the election failed.
    ///
    /// # Errors
    /// [`Error::Refused`] when the request is refused as a whole.
    pub async fn elect_leaders(
        &self,
        election: Election,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, Result<bool, Error>>, Error> {
        let topic_partitions = partitions.map(|partitions| {
            let add =
                |topic: &mut TopicPartitions, place: &TopicPartition| topic.partitions.push(place.partition);
            by_topic(
                partitions.iter().map(|place| (place, place)),
                |topic| TopicPartitions { topic, ..TopicPartitions::default() },
                add,
            )
        });
        let request = ElectLeadersRequest {
            election_type: match election {
                Election::Preferred => election_type::PREFERRED,
                Election::Unclean => election_type::UNCLEAN,
            },
            topic_partitions,
            timeout_ms: self.timeout_ms(),
            ..ElectLeadersRequest::default()
        };
        let judge = |response: &ElectLeadersResponse| {
            check(response.error_code, |code| refused("ElectLeaders", code, None))
        };
        let response = self.ask_controller(&request, ELECT_LEADERS_VERSIONS, judge).await?;
        let mut elected = BTreeMap::new();
        for topic in response.replica_election_results {
            let name = topic.topic.detached();
            for result in topic.partition_result {
                let place = TopicPartition { topic: name.clone(), partition: result.partition_id };
                let outcome = match code_of(result.error_code) {
                    ErrorCode::None => Ok(true),
                    ErrorCode::ElectionNotNeeded => Ok(false),
                    code @ ErrorCode::PreferredLeaderNotAvailable => {
                        Err(of_partition(&place, code, self.preferred_leader(&place).await.as_ref()))
                    }
                    code => Err(of_partition(&place, code, result.error_message.as_ref())),
                };
                elected.insert(place, outcome);
            }
        }
        Ok(elected)
    }

    /// The broker that should lead, as text: the controller's error does not name it.
    async fn preferred_leader(&self, place: &TopicPartition) -> Option<Str> {
        let topic = self.client.topic(&place.topic).await.ok()?;
        let id = topic.partition(place.partition)?.replicas.first()?;
        Some(format!("broker {id}").as_str().into())
    }

    /// Moves partitions to these brokers, the first of which is the preferred leader. This takes place in the
    /// background; [`Admin::list_reassignments`] returns the partitions that are still being moved.
    ///
    /// # Errors
    /// [`Error::Partition`] for the first partition that is refused, for example with `InvalidReplicaAssignment`; the
    /// others are moved.
    pub async fn reassign_partitions(&self, moves: &[(TopicPartition, Vec<i32>)]) -> Result<(), Error> {
        self.alter_reassignments(moves.iter().map(|(place, replicas)| (place, Some(replicas.clone())))).await
    }

    /// Cancels moves. The replicas from before the move are kept.
    ///
    /// # Errors
    /// [`Error::Partition`] with `NoReassignmentInProgress` for the first partition that is not being moved, unless
    /// another one is refused for a different reason.
    pub async fn cancel_reassignments(&self, partitions: &[TopicPartition]) -> Result<(), Error> {
        self.alter_reassignments(partitions.iter().map(|place| (place, None))).await
    }

    async fn alter_reassignments(
        &self,
        moves: impl Iterator<Item = (&TopicPartition, Option<Vec<i32>>)>,
    ) -> Result<(), Error> {
        let topics = by_topic(
            moves.map(|(place, replicas)| (place, (place.partition, replicas))),
            |name| ReassignableTopic { name, ..ReassignableTopic::default() },
            |topic, (partition_index, replicas)| {
                topic.partitions.push(ReassignablePartition {
                    partition_index,
                    replicas,
                    ..ReassignablePartition::default()
                });
            },
        );
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change: true,
            topics,
            ..AlterPartitionReassignmentsRequest::default()
        };
        // Only the cancellation of a move can fail with this code.
        let done = ErrorCode::NoReassignmentInProgress;
        let judge = |response: &AlterPartitionReassignmentsResponse| {
            let message = response.error_message.as_ref();
            check(response.error_code, |code| refused("AlterPartitionReassignments", code, message))?;
            let refusals = response.responses.iter().flat_map(|topic| {
                topic.partitions.iter().filter_map(|partition| {
                    let place =
                        TopicPartition { topic: topic.name.clone(), partition: partition.partition_index };
                    let message = partition.error_message.as_ref();
                    check(partition.error_code, |code| of_partition(&place, code, message)).err()
                })
            });
            // Other errors take precedence: an earlier attempt may be the reason why a partition is no longer being
            // moved.
            refusals.min_by_key(|error| error.code() == Some(done)).map_or(Ok(()), Err)
        };
        self.tell_controller(&request, ALTER_PARTITION_REASSIGNMENTS_VERSIONS, judge, done).await
    }

    /// All partitions that are being moved, by topic and index.
    ///
    /// # Errors
    /// [`Error::Refused`].
    pub async fn list_reassignments(&self) -> Result<Vec<Reassignment>, Error> {
        let request = ListPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            topics: None,
            ..ListPartitionReassignmentsRequest::default()
        };
        let judge = |response: &ListPartitionReassignmentsResponse| {
            let message = response.error_message.as_ref();
            check(response.error_code, |code| refused("ListPartitionReassignments", code, message))
        };
        let response = self.ask_controller(&request, LIST_PARTITION_REASSIGNMENTS_VERSIONS, judge).await?;
        let mut moving = Vec::new();
        for topic in response.topics {
            let name = topic.name.detached();
            moving.extend(topic.partitions.into_iter().map(|partition| Reassignment {
                place: TopicPartition { topic: name.clone(), partition: partition.partition_index },
                replicas: partition.replicas,
                adding: partition.adding_replicas,
                removing: partition.removing_replicas,
            }));
        }
        moving.sort_by(|a, b| a.place.cmp(&b.place));
        Ok(moving)
    }

    /// Replicas of a topic's partitions that can be elected without being in sync, by partition index.
    ///
    /// # Errors
    /// [`Error::Topic`] when the topic does not exist; [`Error::Unsupported`] for Kafka before 3.8.
    pub async fn list_eligible_replicas(
        &self,
        topic: &str,
    ) -> Result<BTreeMap<i32, EligibleReplicas>, Error> {
        let mut request = DescribeTopicPartitionsRequest {
            topics: vec![TopicRequest { name: Str::from(topic), ..TopicRequest::default() }],
            ..DescribeTopicPartitionsRequest::default()
        };
        let judge = |response: &DescribeTopicPartitionsResponse| {
            let said = response.topics.first();
            let said = said.ok_or_else(|| Error::topic(topic, ErrorCode::UnknownTopicOrPartition))?;
            check(said.error_code, |code| Error::topic(topic, code))
        };
        let mut found = BTreeMap::new();
        // An answer contains a limited number of partitions, and says where to continue.
        loop {
            let response = self.ask_controller(&request, DESCRIBE_TOPIC_PARTITIONS_VERSIONS, judge).await?;
            for partition in response.topics.into_iter().flat_map(|topic| topic.partitions) {
                let replicas = EligibleReplicas {
                    eligible: partition.eligible_leader_replicas.unwrap_or_default(),
                    last_eligible: partition.last_known_elr.unwrap_or_default(),
                };
                found.insert(partition.partition_index, replicas);
            }
            if response.next_cursor.is_none() {
                return Ok(found);
            }
            request.cursor = response.next_cursor;
        }
    }
}

/// Groups entries by topic, as requests require.
pub(super) fn by_topic<'a, T, P>(
    places: impl Iterator<Item = (&'a TopicPartition, P)>,
    new: impl Fn(Str) -> T,
    add: impl Fn(&mut T, P),
) -> Vec<T> {
    let mut topics: BTreeMap<&Str, T> = BTreeMap::new();
    for (place, part) in places {
        add(topics.entry(&place.topic).or_insert_with(|| new(place.topic.clone())), part);
    }
    topics.into_values().collect()
}

fn refused(what: &str, code: ErrorCode, message: Option<&Str>) -> Error {
    Error::Refused { what: what.to_owned(), code, message: message.map(ToString::to_string) }
}

fn of_partition(place: &TopicPartition, code: ErrorCode, message: Option<&Str>) -> Error {
    Error::Partition {
        topic: place.topic.to_string(),
        partition: place.partition,
        code,
        message: message.map(ToString::to_string),
    }
}
