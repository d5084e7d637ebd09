//! A broker on a file system in memory, and the requests that the tests send.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker_clients::shell::Shell;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::StaticSettings;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::api_versions::ApiVersionsRequest;
use ottla_protocol::generated::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::generated::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};
use ottla_protocol::generated::delete_topics::{DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::generated::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};
use ottla_protocol::generated::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponsePartition,
};
use ottla_protocol::generated::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::records::{Builder, Compression};
use ottla_protocol::wire::Records;
use ottla_storage::directory::DirectoryError;
use ottla_storage::files::Files;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_test_support::TimedOut;
use ottla_transport::client::{Client, ClientError, ClientOptions};
use tokio::runtime::Runtime;

use crate::startup::broker::Broker;

/// Whoever waits longer has waited for nothing.
pub const DEADLINE: Duration = Duration::from_secs(20);

/// As in a process of its own, where heartbeats go on while a disk holds up all other threads.
static CONTROL: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
});

pub const NONE: i16 = 0;

pub fn code(code: ErrorCode) -> i16 {
    code.code()
}

/// Asks for the versions that are served, as software of that name and version.
pub fn versions_for(name: &str, version: &str) -> ApiVersionsRequest {
    let (client_software_name, client_software_version) = (name.into(), version.into());
    ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() }
}

/// A broker that runs, and a connection to it.
pub struct TestBroker {
    pub broker: Broker,
    pub shell: Shell,
    pub client: Client,
    pub files: FaultyFiles,
}

/// One partition's batch of records `0..count`, dated now.
pub fn batch(count: usize) -> Vec<u8> {
    batch_of(&vec![(ottla_broker_clients::clock::now_ms(), "some value"); count], Compression::None)
}

pub fn batch_of(records: &[(i64, &str)], compression: Compression) -> Vec<u8> {
    let mut builder = Builder::new(compression);
    for (timestamp, value) in records {
        builder.append(*timestamp, Some(b"k"), Some(value.as_bytes()), &[]).unwrap();
    }
    builder.finish().unwrap()
}

/// One record of producer 7.
pub fn numbered(sequence: i32) -> Vec<u8> {
    numbered_of(7, sequence)
}

/// One record of that producer.
pub fn numbered_of(producer: i64, sequence: i32) -> Vec<u8> {
    let mut builder = Builder::new(Compression::None).producer(ProducerId(producer), 0, sequence);
    builder.append(ottla_broker_clients::clock::now_ms(), Some(b"k"), Some(b"v"), &[]).unwrap();
    builder.finish().unwrap()
}

pub fn config(overrides: &[&str]) -> BrokerConfig {
    let mut overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
    overrides.insert(0, "listeners=PLAINTEXT://127.0.0.1:0".to_owned());
    let settings = StaticSettings::gather(None, [], &overrides).unwrap();
    BrokerConfig::from_settings(settings).unwrap()
}

pub fn shell() -> Shell {
    // As the process does. With the usual soft limit of 1,024, the listener for brokers would take only 64 connections.
    ottla_process::runner::raise_descriptor_limit();
    Shell::new(CONTROL.handle().clone())
}

/// The last tasks of a stopped broker can hold the locks of its directories for a moment. A process or an embedded broker ends them with
/// its runtimes, but here the next broker starts on the same ones.
async fn start_when_unlocked(
    overrides: &[&str],
    shell: &Shell,
    files: Arc<dyn Files>,
) -> anyhow::Result<Broker> {
    let end = Instant::now() + DEADLINE;
    loop {
        match Broker::start_on(config(overrides), shell.clone(), files.clone()).await {
            Err(error) if matches!(error.downcast_ref(), Some(DirectoryError::Locked { .. })) => {
                TimedOut::check(end, "the previous broker to release its directories");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            started => return started,
        }
    }
}

impl TestBroker {
    /// With one log directory, `/data`.
    pub async fn start(files: &FaultyFiles) -> TestBroker {
        TestBroker::start_with(files, &["log.dirs=/data"]).await
    }

    pub async fn start_with(files: &FaultyFiles, overrides: &[&str]) -> TestBroker {
        TestBroker::start_on(files, files.shared(), overrides).await
    }

    /// On `storage`, which is made of `files`.
    pub async fn start_on(files: &FaultyFiles, storage: Arc<dyn Files>, overrides: &[&str]) -> TestBroker {
        let shell = shell();
        let broker = start_when_unlocked(overrides, &shell, storage).await.unwrap();
        shell.health.set_started();
        let client = Client::connect(broker.addresses()[0]).await.unwrap();
        TestBroker { broker, shell, client, files: files.clone() }
    }

    /// One that is coordinator, too. It joins the quorum of whoever is at `address`, if anybody is named.
    pub async fn combined(id: i32, address: &str) -> TestBroker {
        let overrides = [
            "log.dirs=/data",
            "controller.listener.names=CONTROLLER",
            "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
            &format!("node.id={id}"),
            &format!("controller.quorum.bootstrap.servers={address}"),
        ];
        TestBroker::start_with(&FaultyFiles::new(), &overrides).await
    }

    /// Where other nodes find the coordinator in its process.
    pub async fn coordinator(&self) -> String {
        let request = DescribeQuorumRequest::default();
        let shown: DescribeQuorumResponse = self.client.call(&request, 2).await.unwrap();
        let listener = &shown.nodes[0].listeners[0];
        format!("{}:{}", listener.host, listener.port)
    }

    /// Why it does not start.
    pub async fn refusal(files: &FaultyFiles, overrides: &[&str]) -> String {
        let started = start_when_unlocked(overrides, &shell(), files.shared()).await;
        format!("{:#}", started.map(|_| ()).unwrap_err())
    }

    /// Connects anew as another broker does, whose requests overlap: one behind a Fetch is carried out when that waits for certain.
    pub async fn overlapping(self) -> TestBroker {
        let options = ClientOptions { client_id: Some("broker-9-test".to_owned()), ..Default::default() };
        let client = Client::connect_with(self.broker.addresses()[0], options).await.unwrap();
        TestBroker { client, ..self }
    }

    pub async fn stop(self) {
        let TestBroker { broker, client, .. } = self;
        drop(client);
        broker.stop().await;
    }

    pub fn health(&self) -> String {
        self.shell.health.state().to_string()
    }

    /// With one partition.
    pub async fn create_replicated(&self, name: &str, replication_factor: i16) -> i16 {
        let topic =
            CreatableTopic { name: name.into(), num_partitions: 1, replication_factor, ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response: CreateTopicsResponse = self.client.call(&request, 7).await.unwrap();
        response.topics[0].error_code
    }

    pub async fn create(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> i16 {
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs
                .iter()
                .map(|(name, value)| CreatableTopicConfig {
                    name: (*name).into(),
                    value: Some((*value).into()),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response: CreateTopicsResponse = self.client.call(&request, 7).await.unwrap();
        response.topics[0].error_code
    }

    pub async fn delete(&self, name: &str) -> i16 {
        let topic = DeleteTopicState { name: Some(name.into()), ..Default::default() };
        let request = DeleteTopicsRequest { topics: vec![topic], ..Default::default() };
        let response: DeleteTopicsResponse = self.client.call(&request, 6).await.unwrap();
        response.responses[0].error_code
    }

    /// Error code and offset of one batch.
    pub async fn produce(&self, topic: &str, batch: Vec<u8>, acks: i16) -> (i16, i64) {
        let answer = self.try_produce((topic, 0), batch, acks).await.unwrap();
        (answer.error_code, answer.base_offset)
    }

    pub async fn try_produce(
        &self,
        (topic, index): (&str, i32),
        batch: Vec<u8>,
        acks: i16,
    ) -> Result<PartitionProduceResponse, ClientError> {
        let records = Records::Bytes(Bytes::from(batch));
        let request = ProduceRequest {
            acks,
            timeout_ms: 10_000,
            topic_data: vec![TopicProduceData {
                name: topic.into(),
                partition_data: vec![PartitionProduceData { index, records, ..Default::default() }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut response: ProduceResponse = self.client.call(&request, 12).await?;
        Ok(response.responses.remove(0).partition_responses.remove(0))
    }

    pub async fn fetch(&self, topic: &str, offset: i64) -> PartitionData {
        self.fetch_waiting(topic, offset, 0).await
    }

    pub async fn fetch_waiting(&self, topic: &str, offset: i64, max_wait_ms: i32) -> PartitionData {
        self.fetch_as(12, topic, offset, max_wait_ms).await
    }

    /// In that version, below 13.
    pub async fn fetch_as(&self, version: i16, topic: &str, offset: i64, max_wait_ms: i32) -> PartitionData {
        let partition = FetchPartition {
            partition: 0,
            fetch_offset: offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: topic.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut response: FetchResponse = self.client.call(&request, version).await.unwrap();
        assert_eq!(response.error_code, NONE);
        response.responses.remove(0).partitions.remove(0)
    }

    pub async fn list_offsets(&self, topic: &str, timestamp: i64) -> ListOffsetsPartitionResponse {
        list_offsets(&self.client, topic, timestamp).await
    }

    /// First offset, and the offset after the last visible one.
    pub async fn bounds(&self, topic: &str) -> (i64, i64) {
        (self.list_offsets(topic, -2).await.offset, self.list_offsets(topic, -1).await.offset)
    }

    /// Error code and the new first offset.
    pub async fn delete_records(&self, topic: &str, offset: i64) -> (i16, i64) {
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: topic.into(),
                partitions: vec![DeleteRecordsPartition { offset, ..Default::default() }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response: DeleteRecordsResponse = self.client.call(&request, 2).await.unwrap();
        let answer = &response.topics[0].partitions[0];
        (answer.error_code, answer.low_watermark)
    }

    /// Sets a key of a topic (resource type 2) or, with an empty name, of all brokers (4).
    pub async fn configure(&self, topic: &str, name: &str, value: &str) {
        self.configure_resource(if topic.is_empty() { 4 } else { 2 }, topic, name, value).await;
    }

    pub async fn configure_resource(&self, resource_type: i8, resource: &str, name: &str, value: &str) {
        let resource = AlterConfigsResource {
            resource_type,
            resource_name: resource.into(),
            configs: vec![AlterableConfig {
                name: name.into(),
                config_operation: 0,
                value: Some(value.into()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let response: IncrementalAlterConfigsResponse = self.client.call(&request, 1).await.unwrap();
        assert_eq!(response.responses[0].error_code, NONE, "{:?}", response.responses[0].error_message);
    }

    pub async fn partition_metadata(&self, topic: &str, index: usize) -> MetadataResponsePartition {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let mut response: MetadataResponse = self.client.call(&request, 12).await.unwrap();
        response.topics.remove(0).partitions.remove(index)
    }
}

/// Of partition 0.
pub async fn list_offsets(client: &Client, topic: &str, timestamp: i64) -> ListOffsetsPartitionResponse {
    let partition = ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() };
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut response: ListOffsetsResponse = client.call(&request, 9).await.unwrap();
    response.topics.remove(0).partitions.remove(0)
}

/// Asks until the answer is yes.
pub async fn until<F: Future<Output = bool>>(what: &str, mut ask: impl FnMut() -> F) {
    let end = Instant::now() + DEADLINE;
    while !ask().await {
        TimedOut::check(end, what);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
