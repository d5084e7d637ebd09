//! The nodes of a cluster: quorum voters, fenced and unregistered brokers, and features.

use ottla_protocol::generated::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse, Listener};
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::generated::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::generated::update_features::{
    FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::Admin;
use crate::ErrorCode;
use crate::error::{Error, check};
use crate::metadata::Broker;

/// From version 2 on, answers can contain fenced brokers.
const DESCRIBE_CLUSTER_VERSIONS: (i16, i16) = (2, 2);
const ADD_RAFT_VOTER_VERSIONS: (i16, i16) = (0, 1);
const REMOVE_RAFT_VOTER_VERSIONS: (i16, i16) = (0, 0);
const UNREGISTER_BROKER_VERSIONS: (i16, i16) = (0, 0);
const UPDATE_FEATURES_VERSIONS: (i16, i16) = (1, 2);
/// From version 3 on, answers contain features.
const API_VERSIONS_VERSIONS: (i16, i16) = (3, 4);
/// An update that can only raise a feature's level.
const UPGRADE: i8 = 1;

/// A capability that is only used once all nodes support it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Feature {
    /// Its name.
    pub name: String,
    /// The level that the cluster has finalized, if any.
    pub finalized: Option<i16>,
    /// The lowest and the highest level that the answering broker supports.
    pub supported: (i16, i16),
}

/// Why an Ottla cluster keeps work away from a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerCondition {
    /// The id of the broker.
    pub broker: i32,
    /// Whether all of its log directories are cordoned (KIP-1066).
    pub is_cordoned: bool,
    /// `None` unless the controller has degraded it for being much slower than the other brokers, or for a
    /// broken link to one of them.
    pub degradation: Option<Degradation>,
}

/// When and why a broker was degraded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Degradation {
    /// Milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// What was observed at that time, such as `syncs take 204 ms, 1.1 ms on the others`.
    pub reason: String,
    /// Whether the cause is a broken link to another broker; otherwise the broker is slow.
    pub is_broken_link: bool,
}

pub(super) fn refused(what: &str, code: i16, message: Option<&Str>) -> Result<(), Error> {
    let refused = |code: ErrorCode| Error::Refused {
        what: what.to_owned(),
        code,
        message: message.map(ToString::to_string),
    };
    check(code, refused)
}

impl Admin {
    /// Adds a voter to the metadata quorum: its node id, the id of its metadata directory, and the name and address of
    /// its controller listener.
    ///
    /// # Errors
    /// [`Error::Refused`], for example with `DuplicateVoter`.
    pub async fn add_voter(
        &self,
        id: i32,
        directory_id: Uuid,
        listener: &str,
        host: &str,
        port: u16,
    ) -> Result<(), Error> {
        let listener = Listener { name: listener.into(), host: host.into(), port, ..Listener::default() };
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: self.timeout_ms(),
            voter_id: id,
            voter_directory_id: directory_id,
            listeners: vec![listener],
            ack_when_committed: true,
            ..AddRaftVoterRequest::default()
        };
        let judge = |response: &AddRaftVoterResponse| {
            refused("AddRaftVoter", response.error_code, response.error_message.as_ref())
        };
        self.tell_controller(&request, ADD_RAFT_VOTER_VERSIONS, judge, ErrorCode::DuplicateVoter).await
    }

    /// Removes a voter from the metadata quorum.
    ///
    /// # Errors
    /// [`Error::Refused`], for example with `VoterNotFound`.
    pub async fn remove_voter(&self, id: i32, directory_id: Uuid) -> Result<(), Error> {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: directory_id,
            ..RemoveRaftVoterRequest::default()
        };
        let judge = |response: &RemoveRaftVoterResponse| {
            refused("RemoveRaftVoter", response.error_code, response.error_message.as_ref())
        };
        self.tell_controller(&request, REMOVE_RAFT_VOTER_VERSIONS, judge, ErrorCode::VoterNotFound).await
    }

    /// The fenced brokers, by id. They are registered but not online: they have died, are disconnected, or are not
    /// ready yet.
    ///
    /// # Errors
    /// [`Error::Unsupported`] for Kafka before 4.0.
    pub async fn list_fenced_brokers(&self) -> Result<Vec<Broker>, Error> {
        let response = self.describe_registered_brokers().await?;
        let fenced = response.brokers.into_iter().filter(|broker| broker.is_fenced).map(|broker| Broker {
            id: broker.broker_id,
            host: broker.host.to_string(),
            port: broker.port,
            rack: broker.rack.map(|rack| rack.to_string()),
        });
        let mut fenced: Vec<Broker> = fenced.collect();
        fenced.sort_by_key(|broker| broker.id);
        Ok(fenced)
    }

    /// The brokers that are cordoned or degraded, by id. Only Ottla reports them.
    ///
    /// # Errors
    /// [`Error::Unsupported`] for Kafka before 4.0.
    pub async fn list_broker_conditions(&self) -> Result<Vec<BrokerCondition>, Error> {
        let brokers = self.describe_registered_brokers().await?.brokers.into_iter();
        let conditions = brokers.map(|it| BrokerCondition {
            broker: it.broker_id,
            is_cordoned: it.is_cordoned,
            degradation: it.degraded_reason.map(|reason| Degradation {
                since_ms: it.degraded_since_ms,
                reason: reason.to_string(),
                is_broken_link: it.degraded_by_link,
            }),
        });
        Ok(conditions.filter(|it| it.is_cordoned || it.degradation.is_some()).collect())
    }

    async fn describe_registered_brokers(&self) -> Result<DescribeClusterResponse, Error> {
        let request =
            DescribeClusterRequest { include_fenced_brokers: true, ..DescribeClusterRequest::default() };
        let judge = |response: &DescribeClusterResponse| {
            refused("DescribeCluster", response.error_code, response.error_message.as_ref())
        };
        self.ask_controller(&request, DESCRIBE_CLUSTER_VERSIONS, judge).await
    }

    /// Unregisters a broker that will not return. Its replicas stay assigned to it until they are moved.
    ///
    /// # Errors
    /// [`Error::Refused`] with `BrokerIdNotRegistered`, or with `InvalidRequest` while the broker is running and leads replicated
    /// partitions.
    pub async fn unregister_broker(&self, id: i32) -> Result<(), Error> {
        let request = UnregisterBrokerRequest { broker_id: id, ..UnregisterBrokerRequest::default() };
        let judge = |response: &UnregisterBrokerResponse| {
            refused(&format!("broker {id}"), response.error_code, response.error_message.as_ref())
        };
        let done = ErrorCode::BrokerIdNotRegistered;
        self.tell_controller(&request, UNREGISTER_BROKER_VERSIONS, judge, done).await
    }

    /// The cluster's features by name, as reported by one broker.
    ///
    /// # Errors
    /// Errors that keep brokers from answering.
    pub async fn describe_features(&self) -> Result<Vec<Feature>, Error> {
        let request = ApiVersionsRequest {
            client_software_name: Str::from_static("ottla-client-sdk"),
            client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
            ..ApiVersionsRequest::default()
        };
        let judge = |response: &ApiVersionsResponse| refused("ApiVersions", response.error_code, None);
        let response = self.ask_controller(&request, API_VERSIONS_VERSIONS, judge).await?;
        let finalized = |name: &Str| {
            let known = response.finalized_features.iter().find(|feature| feature.name == *name);
            known.map(|feature| feature.max_version_level)
        };
        let mut features: Vec<Feature> = response
            .supported_features
            .iter()
            .map(|feature| Feature {
                name: feature.name.to_string(),
                finalized: finalized(&feature.name),
                supported: (feature.min_version, feature.max_version),
            })
            .collect();
        features.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(features)
    }

    /// Finalizes a higher level of a feature. Upgrade all nodes to a version that supports it first.
    ///
    /// # Errors
    /// [`Error::Refused`] with `FeatureUpdateFailed` when a node does not support the level; nothing is changed then.
    pub async fn upgrade_feature(&self, name: &str, level: i16) -> Result<(), Error> {
        self.update_feature(name, level, false).await
    }

    /// Checks whether [`Admin::upgrade_feature`] would succeed, and changes nothing.
    ///
    /// # Errors
    /// The same as for [`Admin::upgrade_feature`].
    pub async fn validate_feature(&self, name: &str, level: i16) -> Result<(), Error> {
        self.update_feature(name, level, true).await
    }

    async fn update_feature(&self, name: &str, level: i16, validate_only: bool) -> Result<(), Error> {
        let request = UpdateFeaturesRequest {
            timeout_ms: self.timeout_ms(),
            feature_updates: vec![FeatureUpdateKey {
                feature: Str::from(name),
                max_version_level: level,
                upgrade_type: UPGRADE,
                ..FeatureUpdateKey::default()
            }],
            validate_only,
            ..UpdateFeaturesRequest::default()
        };
        let what = format!("feature {name}");
        let judge = |response: &UpdateFeaturesResponse| {
            refused(&what, response.error_code, response.error_message.as_ref())?;
            response
                .results
                .iter()
                .try_for_each(|result| refused(&what, result.error_code, result.error_message.as_ref()))
        };
        self.ask_controller(&request, UPDATE_FEATURES_VERSIONS, judge)
            .await
            .map_err(super::as_validation_if(validate_only))?;
        Ok(())
    }
}
