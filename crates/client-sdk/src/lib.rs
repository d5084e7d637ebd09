//! A client for Ottla, Apache Kafka and other brokers that speak the Kafka protocol.
//!
//! Start with a [`Client`]. It creates [`Producer`]s, [`TransactionalProducer`]s, [`Consumer`]s, members of consumer
//! groups ([`GroupConsumer`], or [`ConcurrentConsumer`] for many records at once) and of share groups
//! ([`ShareConsumer`]), and an [`Admin`].
//!
//! ```no_run
//! # async fn example() -> Result<(), ottla_client_sdk::Error> {
//! use ottla_client_sdk::{Client, Position, Record, TopicPartition};
//!
//! let client = Client::connect("127.0.0.1:9092").await?;
//!
//! let producer = client.producer().start().await?;
//! let delivery = producer.send(Record::to("greetings").key("en").value("hello")).await?;
//! println!("written at {:?}", delivery.await?.offset);
//! producer.close().await?;
//!
//! let mut consumer = client.consumer().start()?;
//! consumer.assign([(TopicPartition::new("greetings", 0), Position::Beginning)]).await?;
//! let record = consumer.recv().await?;
//! println!("{:?}", record.value());
//! # Ok(())
//! # }
//! ```
//!
//! [`Client::options`] connects with TLS ([`Tls`]), a login ([`SaslLogin`], [`OAuthLogin`]), other timeouts, or a
//! properties file of Kafka's tools.
//!
//! Calls retry transient failures until a deadline. After that they return an [`Error`] that names the topic or
//! partition and says what to do. No background task outlives the object that started it. All calls need a tokio
//! runtime.
//!
//! Structs that describe answers of brokers are `#[non_exhaustive]`, since later versions may add fields. Your tests can
//! create most of them with `default()`.
#![warn(missing_docs)]

mod admin;
mod client;
mod committed;
mod concurrent;
mod connection;
mod consumer;
mod contact;
mod coordinator;
mod current;
mod error;
mod group;
mod health;
mod heartbeats;
#[doc(hidden)]
pub mod internals;
mod message;
mod metadata;
mod meter;
mod oauth;
mod offsets;
mod partitioner;
mod probe;
mod processor;
mod producer;
mod properties;
mod reading;
mod record;
#[cfg(feature = "registry")]
#[doc(hidden)]
pub mod registry;
mod retry;
mod share;
mod statistics;
mod throttle;
mod tls;
#[cfg(feature = "opentelemetry")]
mod trace_context;
#[cfg(any(feature = "json", feature = "registry"))]
pub mod typed;

pub use admin::{
    Acl, AclFilter, ActiveProducer, Admin, BrokerCondition, BudgetUsage, Cause, ClosedTopic, ClusterInfo,
    ConfigChange, ConfigEntry, ConfigSource, ConfigSynonym, Degradation, DescribedGroup,
    DescribedTransaction, Election, EligibleReplicas, ErrorFilter, Fault, FaultAction, FaultEvent, FaultRule,
    Feature, Finding, FutureReplica, GroupEvent, GroupExplanation, GroupListing, GroupMember, GroupType,
    ListedTransaction, LogDirectory, NewPartitions, NewTopic, OpenTransaction, PartitionExplanation, Quorum,
    QuorumNode, Quota, QuotaEntity, QuotaKey, QuotaName, Reassignment, RegistryResponse, RememberedError,
    RemoteStorage, Report, Resource, ShareOffset, StorageProblem, TierBucket, TierCheck, TierFlaw,
    TierReport, TopicWriter, UnreachableNode, User,
};
pub use client::{Client, ClientOptions};
pub use committed::CommittedOffset;
pub use concurrent::{ConcurrentConsumer, ConcurrentOptions, HandlerError, Order};
pub use consumer::{Consumer, ConsumerOptions, ConsumerRecord, Isolation, PendingSeek, StartAt};
pub use error::Error;
pub use group::{Assignor, GroupConsumer, GroupHandle, GroupOptions, GroupProtocol, RebalanceListener};
pub use health::Health;
pub use metadata::{Broker, Partition, Topic};
pub use oauth::OAuthLogin;
pub use offsets::{FoundOffset, Position, TopicPartition};
pub use ottla_protocol::acl::{Operation, PatternType, Permission, ResourceType};
pub use ottla_protocol::generated::ErrorCode;
pub use ottla_protocol::ids::Uuid;
pub use ottla_protocol::records::{Compression, TimestampType};
pub use ottla_protocol::sasl::{SaslLogin, SaslMechanism, ScramMechanism};
pub use ottla_protocol::wire::Str;
pub use ottla_transport::client::ClientError;
pub use partitioner::{Partitioner, partition_of_key};
pub use probe::Probe;
pub use processor::{Output, Processor, ProcessorHandle, ProcessorOptions, State};
pub use producer::{
    Acks, Delivery, Producer, ProducerHandle, ProducerOptions, Receipt, Spread, Transaction,
    TransactionalOptions, TransactionalProducer,
};
pub use record::Record;
pub use share::{ShareConsumer, ShareOptions, ShareRecord};
pub use statistics::{
    ConsumerStatistics, HandlerStatistics, Latency, PartitionStatistics, ProcessorStatistics,
    ProducerStatistics, Rate, ShareStatistics, TransactionStatistics,
};
pub use tls::Tls;

// Makes doc tests compile the README's code.
#[cfg(all(doctest, feature = "avro"))]
#[doc = include_str!("../README.md")]
mod readme {}
