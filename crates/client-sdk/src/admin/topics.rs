//! Topics, partitions, brokers and log directories.

use ottla_protocol::generated::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
};
use ottla_protocol::generated::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    CreateTopicsResponse,
};
use ottla_protocol::generated::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};
use ottla_protocol::generated::delete_topics::{DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::generated::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::wire::Str;

use super::{Admin, FutureReplica, unless_done_before};
use crate::ErrorCode;
use crate::client::Route;
use crate::consumer::Isolation;
use crate::error::{Error, check, code_of};
use crate::metadata::{Broker, Topic};
use crate::offsets::{Position, TopicPartition};
use crate::retry::Retries;

const CREATE_TOPICS_VERSIONS: (i16, i16) = (2, 7);
const DELETE_TOPICS_VERSIONS: (i16, i16) = (1, 6);
const CREATE_PARTITIONS_VERSIONS: (i16, i16) = (0, 3);
const DELETE_RECORDS_VERSIONS: (i16, i16) = (0, 2);
const DESCRIBE_LOG_DIRS_VERSIONS: (i16, i16) = (1, 5);
/// The first version of DeleteTopics that identifies topics by name or id.
const DELETE_BY_STATE_SINCE: i16 = 6;

/// A topic to create. The brokers' defaults apply if the numbers of partitions and replicas are not set.
#[derive(Clone, Debug)]
#[must_use]
pub struct NewTopic {
    name: String,
    partitions: i32,
    replication_factor: i16,
    assignments: Vec<Vec<i32>>,
    configs: Vec<(String, String)>,
    validate_only: bool,
}

impl NewTopic {
    /// A topic with this name.
    pub fn new(name: impl Into<String>) -> NewTopic {
        NewTopic {
            name: name.into(),
            partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: Vec::new(),
            validate_only: false,
        }
    }

    /// Sets the number of partitions.
    pub fn partitions(mut self, count: i32) -> Self {
        self.partitions = count;
        self
    }

    /// Sets the number of replicas of each partition.
    pub fn replication_factor(mut self, count: i16) -> Self {
        self.replication_factor = count;
        self
    }

    /// Sets the brokers of each partition, the preferred leader first. This also determines the numbers of partitions
    /// and replicas.
    pub fn assignments(mut self, brokers: impl IntoIterator<Item = Vec<i32>>) -> Self {
        self.assignments = brokers.into_iter().collect();
        self
    }

    /// Sets a configuration key.
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.push((key.into(), value.into()));
        self
    }

    /// Only checks whether the topic could be created.
    pub fn validate_only(mut self, on: bool) -> Self {
        self.validate_only = on;
        self
    }
}

/// Partitions to add to a topic. Without assignments, the cluster chooses the brokers.
#[derive(Clone, Debug)]
#[must_use]
pub struct NewPartitions {
    topic: String,
    count: i32,
    assignments: Vec<Vec<i32>>,
    validate_only: bool,
}

impl NewPartitions {
    /// Adds partitions until the topic has `count` in total.
    pub fn up_to(topic: impl Into<String>, count: i32) -> NewPartitions {
        NewPartitions { topic: topic.into(), count, assignments: Vec::new(), validate_only: false }
    }

    /// Sets the brokers of each new partition, the preferred leader first.
    pub fn assignments(mut self, brokers: impl IntoIterator<Item = Vec<i32>>) -> Self {
        self.assignments = brokers.into_iter().collect();
        self
    }

    /// Only checks whether the partitions could be added.
    pub fn validate_only(mut self, on: bool) -> Self {
        self.validate_only = on;
        self
    }
}

/// A cluster and its online brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterInfo {
    /// Its id, if the broker reports it.
    pub id: Option<String>,
    /// The broker that accepts requests for the controller.
    pub controller: Option<i32>,
    /// The online brokers, by id.
    pub brokers: Vec<Broker>,
}

/// A log directory of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogDirectory {
    /// The id of the broker.
    pub broker: i32,
    /// Its path.
    pub path: String,
    /// Size of its volume in bytes, if the broker reports it.
    pub total_bytes: Option<i64>,
    /// Free bytes on that volume, if the broker reports them.
    pub usable_bytes: Option<i64>,
    /// The replicas in it, with their sizes in bytes.
    pub replicas: Vec<(TopicPartition, i64)>,
    /// The replicas that are being moved into it. Until that is done, they are among the `replicas` of another directory.
    pub future_replicas: Vec<FutureReplica>,
    /// For those of the `replicas` that are tiered, the bytes that the partition has in remote storage. Only Ottla
    /// reports them.
    pub remote_sizes: Vec<(TopicPartition, i64)>,
    /// Whether it takes no new replicas (KIP-1066).
    pub is_cordoned: bool,
    /// Why the broker cannot describe it: `KafkaStorageError` if it is offline. It then has no replicas and no sizes.
    pub error: Option<ErrorCode>,
}

impl Admin {
    /// The cluster with its online brokers; [`Admin::list_fenced_brokers`] returns the others.
    ///
    /// # Errors
    /// Errors that keep brokers from answering.
    pub async fn describe_cluster(&self) -> Result<ClusterInfo, Error> {
        self.client.refresh(&[], false, self.client.call_max()).await?;
        let cluster = self.client.cluster();
        let mut brokers: Vec<Broker> = cluster.brokers.values().cloned().collect();
        brokers.sort_by_key(|broker| broker.id);
        Ok(ClusterInfo { id: cluster.cluster_id.clone(), controller: cluster.controller_id, brokers })
    }

    /// All topics, by name.
    ///
    /// # Errors
    /// Errors that keep brokers from answering.
    pub async fn list_topics(&self) -> Result<Vec<Topic>, Error> {
        let request =
            MetadataRequest { topics: None, allow_auto_topic_creation: false, ..MetadataRequest::default() };
        let response = self.client.request_metadata(request, self.retries::<MetadataRequest>()).await?;
        let mut topics: Vec<Topic> =
            response.topics.iter().filter(|topic| topic.error_code == 0).map(Topic::from_wire).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// The current metadata of a topic.
    ///
    /// # Errors
    /// [`Error::Topic`] when the topic does not exist, without retries.
    pub async fn describe_topic(&self, name: &str) -> Result<Topic, Error> {
        let topic = MetadataRequestTopic { name: Some(Str::from(name)), ..MetadataRequestTopic::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let response = self.client.request_metadata(request, self.retries::<MetadataRequest>()).await?;
        let topic =
            response.topics.first().ok_or_else(|| Error::topic(name, ErrorCode::UnknownTopicOrPartition))?;
        check(topic.error_code, |code| Error::topic(name, code))?;
        Ok(Topic::from_wire(topic))
    }

    /// Creates a topic.
    ///
    /// # Errors
    /// [`Error::Topic`] with `TopicAlreadyExists`, `InvalidTopicException`, `InvalidReplicationFactor`,
    /// `InvalidPartitions`, `InvalidConfig`.
    pub async fn create_topic(&self, topic: &NewTopic) -> Result<(), Error> {
        let configs = topic.configs.iter().map(|(key, value)| CreatableTopicConfig {
            name: Str::from(key.as_str()),
            value: Some(Str::from(value.as_str())),
            ..CreatableTopicConfig::default()
        });
        let assignments = (0..).zip(&topic.assignments).map(|(partition_index, brokers)| {
            let broker_ids = brokers.clone();
            CreatableReplicaAssignment {
                partition_index,
                broker_ids,
                ..CreatableReplicaAssignment::default()
            }
        });
        // A request contains either numbers or assignments.
        let is_assigned = !topic.assignments.is_empty();
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: Str::from(topic.name.as_str()),
                num_partitions: if is_assigned { -1 } else { topic.partitions },
                replication_factor: if is_assigned { -1 } else { topic.replication_factor },
                assignments: assignments.collect(),
                configs: configs.collect(),
                ..CreatableTopic::default()
            }],
            timeout_ms: self.timeout_ms(),
            validate_only: topic.validate_only,
            ..CreateTopicsRequest::default()
        };
        let judge = |response: &CreateTopicsResponse| {
            let result = response.topics.first();
            judge_topic(&topic.name, result.map(|result| (result.error_code, &result.error_message)))
        };
        if topic.validate_only {
            // No earlier attempt can have created it.
            let validated = self.ask_controller(&request, CREATE_TOPICS_VERSIONS, judge).await;
            return validated.map(|_response| ()).map_err(super::as_validation_if(true));
        }
        self.tell_controller(&request, CREATE_TOPICS_VERSIONS, judge, ErrorCode::TopicAlreadyExists).await
    }

    /// Deletes a topic with all its records.
    ///
    /// # Errors
    /// [`Error::Topic`] when the topic does not exist.
    pub async fn delete_topic(&self, name: &str) -> Result<(), Error> {
        let mut request =
            DeleteTopicsRequest { timeout_ms: self.timeout_ms(), ..DeleteTopicsRequest::default() };
        let judge = |response: &DeleteTopicsResponse| {
            let result = response.responses.first();
            judge_topic(name, result.map(|result| (result.error_code, &result.error_message)))
        };
        // Some versions identify the topic in another field, so the version has to be known first.
        let mut retries = self.retries::<DeleteTopicsRequest>();
        let connection = retries.attempt(self.client.any_connection()).await?;
        let version = connection.version::<DeleteTopicsRequest>(DELETE_TOPICS_VERSIONS)?;
        if version >= DELETE_BY_STATE_SINCE {
            request.topics =
                vec![DeleteTopicState { name: Some(Str::from(name)), ..DeleteTopicState::default() }];
        } else {
            request.topic_names = vec![Str::from(name)];
        }
        let deleted = self.ask_controller_within(&mut retries, &request, (version, version), judge).await;
        unless_done_before(deleted, &retries, ErrorCode::UnknownTopicOrPartition)
    }

    /// Adds partitions to a topic until it has `count` in total. Keys may go to other partitions afterwards.
    ///
    /// # Errors
    /// [`Error::Topic`] with `InvalidPartitions` when it has as many or more.
    pub async fn create_partitions(&self, topic: &str, count: i32) -> Result<(), Error> {
        self.add_partitions(&NewPartitions::up_to(topic, count)).await
    }

    /// Like [`Admin::create_partitions`], but can also choose the brokers, or only check the request.
    ///
    /// # Errors
    /// The same as for [`Admin::create_partitions`]; [`Error::Topic`] with `InvalidReplicaAssignment` when the number
    /// of assignments is not that of new partitions, or when they name brokers that do not exist.
    pub async fn add_partitions(&self, new: &NewPartitions) -> Result<(), Error> {
        let NewPartitions { topic, count, assignments, validate_only } = new;
        let assigned = assignments.iter().map(|brokers| CreatePartitionsAssignment {
            broker_ids: brokers.clone(),
            ..CreatePartitionsAssignment::default()
        });
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: Str::from(topic.as_str()),
                count: *count,
                assignments: (!assignments.is_empty()).then(|| assigned.collect()),
                ..CreatePartitionsTopic::default()
            }],
            timeout_ms: self.timeout_ms(),
            validate_only: *validate_only,
            ..CreatePartitionsRequest::default()
        };
        let judge = |response: &CreatePartitionsResponse| {
            let result = response.results.first();
            judge_topic(topic, result.map(|result| (result.error_code, &result.error_message)))
        };
        let mut retries = self.retries::<CreatePartitionsRequest>();
        let grown =
            self.ask_controller_within(&mut retries, &request, CREATE_PARTITIONS_VERSIONS, judge).await;
        if *validate_only {
            return grown.map(|_response| ()).map_err(super::as_validation_if(true));
        }
        let grown = unless_done_before(grown, &retries, ErrorCode::InvalidPartitions);
        // The same error code means that it has more partitions than that.
        if grown.is_ok()
            && retries.has_lost_answer()
            && self.describe_topic(topic).await?.partitions_count() != *count
        {
            return Err(Error::topic(topic, ErrorCode::InvalidPartitions));
        }
        grown
    }

    /// Deletes the records of a partition before `offset` (-1 for all that can be read now). Returns the new start
    /// offset of its log.
    ///
    /// # Errors
    /// [`Error::Partition`] with `OffsetOutOfRange` for an offset beyond the end.
    pub async fn delete_records(&self, place: &TopicPartition, offset: i64) -> Result<i64, Error> {
        let request = |offset| DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: place.topic.clone(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: place.partition,
                    offset,
                    ..DeleteRecordsPartition::default()
                }],
                ..DeleteRecordsTopic::default()
            }],
            timeout_ms: self.timeout_ms(),
            ..DeleteRecordsRequest::default()
        };
        let before = if offset == -1 { Position::End } else { Position::Offset(offset) };
        let found = self.find_offsets(&[(place.clone(), before)], Isolation::Uncommitted).await?;
        let end_at_first = found.get(place).map_or(offset, |found| found.offset);
        let mut retries = Retries::new(format!("deleting records of {place}"), self.client.call_max());
        loop {
            // If -1 were sent again, it would delete records that were written since the first attempt.
            let request = request(if retries.has_lost_answer() { end_at_first } else { offset });
            let answer = retries.attempt(async {
                let topic = self.describe_topic(&place.topic).await?;
                let known = topic.partition(place.partition).ok_or_else(|| Error::NoSuchPartition {
                    topic: place.topic.to_string(),
                    partition: place.partition,
                    count: topic.partitions_count(),
                })?;
                let nobody =
                    || Error::partition(&place.topic, place.partition, ErrorCode::LeaderNotAvailable);
                self.delete_records_at(known.leader.ok_or_else(nobody)?, place, &request).await
            });
            match answer.await {
                Ok(offset) => return Ok(offset),
                Err(error) => retries.pause(error).await?,
            }
        }
    }

    async fn delete_records_at(
        &self,
        leader: i32,
        place: &TopicPartition,
        request: &DeleteRecordsRequest,
    ) -> Result<i64, Error> {
        let response: DeleteRecordsResponse =
            self.client.call(Route::Broker(leader), request, DELETE_RECORDS_VERSIONS).await?;
        let refused = |code| Error::partition(&place.topic, place.partition, code);
        let said = response.topics.first().and_then(|topic| topic.partitions.first());
        let said = said.ok_or_else(|| refused(ErrorCode::UnknownServerError))?;
        check(said.error_code, refused)?;
        Ok(said.low_watermark)
    }

    /// The log directories of all online brokers, with the replicas in them. One that is offline has
    /// [`LogDirectory::error`].
    ///
    /// # Errors
    /// Errors that keep a broker from answering.
    pub async fn describe_log_directories(&self) -> Result<Vec<LogDirectory>, Error> {
        self.client.check_cluster_describe("DescribeLogDirs")?;
        let request = DescribeLogDirsRequest { topics: None, ..DescribeLogDirsRequest::default() };
        let judge = |broker: i32, response: &DescribeLogDirsResponse| {
            let what = format!("broker {broker}: DescribeLogDirs");
            check(response.error_code, |code| Error::Refused { what, code, message: None })
        };
        let mut retries = self.retries::<DescribeLogDirsRequest>();
        let answers = self.ask_brokers(&mut retries, &request, DESCRIBE_LOG_DIRS_VERSIONS, judge).await?;
        let mut directories = Vec::new();
        for (broker, response) in answers {
            for result in response.results {
                let (mut replicas, mut future_replicas, mut remote_sizes) =
                    (Vec::new(), Vec::new(), Vec::new());
                for topic in &result.topics {
                    for partition in &topic.partitions {
                        let place = TopicPartition {
                            topic: topic.name.clone(),
                            partition: partition.partition_index,
                        };
                        let (size_bytes, offset_lag) = (partition.partition_size, partition.offset_lag);
                        if partition.is_future_key {
                            future_replicas.push(FutureReplica { place, size_bytes, offset_lag });
                        } else {
                            remote_sizes
                                .extend(known(partition.remote_bytes).map(|bytes| (place.clone(), bytes)));
                            replicas.push((place, size_bytes));
                        }
                    }
                }
                directories.push(LogDirectory {
                    broker,
                    path: result.log_dir.to_string(),
                    total_bytes: known(result.total_bytes),
                    usable_bytes: known(result.usable_bytes),
                    replicas,
                    future_replicas,
                    remote_sizes,
                    is_cordoned: result.is_cordoned,
                    error: Some(code_of(result.error_code)).filter(|code| *code != ErrorCode::None),
                });
            }
        }
        Ok(directories)
    }
}

/// Converts a size, which is negative if the broker does not know it.
fn known(bytes: i64) -> Option<i64> {
    (bytes >= 0).then_some(bytes)
}

fn judge_topic(name: &str, said: Option<(i16, &Option<Str>)>) -> Result<(), Error> {
    let (code, message) = said.ok_or_else(|| Error::topic(name, ErrorCode::UnknownServerError))?;
    check(code, |code| Error::Topic {
        topic: name.to_owned(),
        code,
        message: message.as_ref().map(ToString::to_string),
    })
}
