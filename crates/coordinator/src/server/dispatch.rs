//! Dispatches request frames on controller listeners, with one match on the API key.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::acl::Operation::{self, Alter, Describe};
use ottla_cluster::features::needs_migration;
use ottla_controller::NEXT_IN_SYNC;
use ottla_protocol::generated::add_raft_voter::AddRaftVoterRequest;
use ottla_protocol::generated::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use ottla_protocol::generated::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::create_acls::CreateAclsRequest;
use ottla_protocol::generated::delete_acls::DeleteAclsRequest;
use ottla_protocol::generated::describe_quorum::DescribeQuorumRequest;
use ottla_protocol::generated::elect_leaders::ElectLeadersRequest;
use ottla_protocol::generated::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_protocol::generated::sasl_authenticate::SaslAuthenticateRequest;
use ottla_protocol::generated::unregister_broker::UnregisterBrokerRequest;
use ottla_protocol::generated::update_features::UpdateFeaturesRequest;
use ottla_protocol::generated::{ApiKey, ErrorCode, RequestHeader, ResponseHeader};
use ottla_protocol::wire::{Message, Reader, Writer};
use ottla_transport::server::{Answer, ConnectionInfo, Failure, Reply, ReplyFrame, Service};

use super::rights::Rights;
use super::{ServerState, acls, administration, admission, configs, feed, forward, raft};
use crate::error_response::ErrorResponse;
use crate::limits::{CLIENT_ID_BYTES_MAX, FAILED_LOGIN_DELAY};

/// The service for all controller listeners.
pub(super) struct Dispatch {
    state: Arc<ServerState>,
}

/// A request for which a reply is built.
pub(super) struct Call {
    key: ApiKey,
    /// Version of the request and its reply.
    pub(super) version: i16,
    correlation_id: i32,
}

impl Call {
    fn frame<T: Message>(&self, response: &T) -> Answer {
        let mut writer = Writer::with_capacity(256);
        let header = ResponseHeader { correlation_id: self.correlation_id, ..Default::default() };
        header.write(&mut writer, self.key.response_header_version(self.version));
        response.write(&mut writer, self.version);
        match writer.finish() {
            Ok(encoded) => Answer::Frame(ReplyFrame::new(encoded.head)),
            Err(error) => Answer::Close(format!("no reply to {}: {error}", self.key.name()).into()),
        }
    }

    /// A reply that is ready now.
    pub(super) fn reply<T: Message>(&self, response: &T) -> Reply {
        self.frame(response).into()
    }

    /// A reply that is sent once `response` is ready. Later requests of the connection are processed meanwhile.
    pub(super) fn later<T: Message>(self, response: impl Future<Output = T> + Send + 'static) -> Reply {
        Reply::later(async move { self.frame(&response.await) })
    }

    /// The leader's reply, if the client may perform `operation` on the cluster.
    fn ask<Q: ErrorResponse>(
        self,
        state: Arc<ServerState>,
        rights: Rights,
        operation: Operation,
        request: Q,
    ) -> Reply {
        match rights.on_cluster(operation) {
            Ok(()) => self.later(administration::ask(state, rights, request)),
            Err((code, text)) => self.reply(&request.error_response(code, Some(text.into()))),
        }
    }
}

/// The lowest and highest supported version; `None` for an API that controller listeners do not serve.
pub(super) const fn served(key: ApiKey) -> Option<(i16, i16)> {
    match key {
        ApiKey::ApiVersions
        | ApiKey::RaftVote
        | ApiKey::RaftAppend
        | ApiKey::RaftSnapshot
        | ApiKey::QuorumHello
        | ApiKey::FetchMetadata
        | ApiKey::Forward
        | ApiKey::SaslAuthenticate => Some(key.defined_versions()),
        // Version 0 is not supported. DescribeCluster can only describe brokers there; ElectLeaders cannot return that another node
        // leads; and after SaslHandshake the login messages would have no headers.
        ApiKey::DescribeCluster | ApiKey::ElectLeaders | ApiKey::SaslHandshake => {
            Some((1, key.defined_versions().1))
        }
        ApiKey::AlterPartitionReassignments
        | ApiKey::ListPartitionReassignments
        | ApiKey::DescribeAcls
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::DescribeConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::UnregisterBroker
        | ApiKey::UpdateFeatures
        | ApiKey::DescribeQuorum
        | ApiKey::AddRaftVoter
        | ApiKey::RemoveRaftVoter => Some(key.defined_versions()),
        _ => None,
    }
}

impl Dispatch {
    pub(super) fn new(state: ServerState) -> Arc<Self> {
        Arc::new(Self { state: Arc::new(state) })
    }

    fn dispatch(&self, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Result<Reply, String> {
        let (key, version) = key_and_version(&frame)?;
        self.state.admission.check(connection, key)?;
        let mut reader = Reader::new(frame);
        let header = RequestHeader::read(&mut reader, key.request_header_version(version));
        reader.check().map_err(|error| format!("invalid request header: {error}"))?;
        let client_id = header.client_id.as_deref().unwrap_or_default();
        connection.set_client_id(&client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)]);
        let (oldest, newest) = served(key).ok_or_else(|| format!("{} is not supported", key.name()))?;
        let call = Call { key, version, correlation_id: header.correlation_id };
        if (oldest..=newest).contains(&version) {
            return self.handle(call, connection, reader);
        }
        match key {
            // The error has version 0, so that every client can read it (KIP-511).
            ApiKey::ApiVersions => Ok(Call { version: 0, ..call }.reply(&ApiVersionsResponse {
                error_code: ErrorCode::UnsupportedVersion.code(),
                api_keys: ranges(),
                ..ApiVersionsResponse::default()
            })),
            _ => Err(format!("{} version {version} is not supported", key.name())),
        }
    }

    fn handle(&self, call: Call, connection: &Arc<ConnectionInfo>, r: Reader) -> Result<Reply, String> {
        let state = &self.state;
        let version = call.version;
        Ok(match call.key {
            ApiKey::ApiVersions => {
                let _software: ApiVersionsRequest = decode(r, version)?;
                call.reply(&administration::api_versions(state, ranges(), version))
            }
            ApiKey::SaslHandshake => call.reply(&state.admission.handshake(connection, &decode(r, version)?)),
            ApiKey::SaslAuthenticate => {
                Reply::hold(log_in(state.clone(), call, connection.clone(), decode(r, version)?))
            }
            ApiKey::RaftVote => call.later(raft::vote(state.clone(), decode(r, version)?)),
            ApiKey::RaftAppend => call.later(raft::append(state.clone(), decode(r, version)?)),
            ApiKey::RaftSnapshot => call.later(raft::snapshot(state.clone(), decode(r, version)?)),
            ApiKey::FetchMetadata => {
                call.later(feed::fetch(state.clone(), connection.id(), decode(r, version)?))
            }
            ApiKey::Forward => {
                let request = decode(r, version)?;
                if needs_migration(&state.driver.published.image()) {
                    state.local_node.older_nodes.note_client(connection.client_id());
                }
                let identity = admission::client_identity(connection, &request);
                call.later(forward::forward(state.clone(), connection.id(), identity, request))
            }
            ApiKey::QuorumHello => call.reply(&raft::hello(state, &decode(r, version)?)),
            _ => return administer(state.clone(), connection, call, r),
        })
    }
}

/// Handles SaslAuthenticate. The login may have to wait before it is checked, and the response to a failed one is delayed.
async fn log_in(
    state: Arc<ServerState>,
    call: Call,
    connection: Arc<ConnectionInfo>,
    request: SaslAuthenticateRequest,
) -> Answer {
    let Some(wait) = state.admission.login_delay(&connection, &request) else {
        let why = "too many logins of its user or from its address have failed, and too many are waiting";
        state.admission.audit.login_refused(&connection, None, "PLAIN", why);
        tokio::time::sleep(FAILED_LOGIN_DELAY).await;
        // The client may be innocent. It would treat an error as final, but reconnects after a closed connection.
        return Answer::Close(why.into());
    };
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
    match state.admission.authenticate(&connection, &request) {
        Ok(response) => call.frame(&response),
        Err(refusal) => {
            tokio::time::sleep(FAILED_LOGIN_DELAY).await;
            call.frame(&refusal)
        }
    }
}

/// Handles requests of administrators. Each needs the same right as at a broker.
fn administer(
    state: Arc<ServerState>,
    connection: &Arc<ConnectionInfo>,
    call: Call,
    r: Reader,
) -> Result<Reply, String> {
    let (version, rights) = (call.version, Rights::new(&state, connection, call.key));
    Ok(match call.key {
        ApiKey::DescribeCluster => {
            let request = decode(r, version)?;
            call.reply(&administration::describe_cluster(&state, &rights, &request, connection.listener()))
        }
        ApiKey::DescribeConfigs => call.reply(&configs::describe(&state, &rights, &decode(r, version)?)),
        ApiKey::IncrementalAlterConfigs => call.later(configs::alter(state, rights, decode(r, version)?)),
        ApiKey::DescribeAcls => call.reply(&acls::describe(&state, &rights, &decode(r, version)?)),
        ApiKey::CreateAcls => {
            call.later(acls::change::<CreateAclsRequest>(state, rights, decode(r, version)?))
        }
        ApiKey::DeleteAcls => {
            call.later(acls::change::<DeleteAclsRequest>(state, rights, decode(r, version)?))
        }
        ApiKey::ElectLeaders => {
            let request: ElectLeadersRequest = decode(r, version)?;
            // Only a broker asks for this, by Forward, after it has checked the switch for faults and its client's rights.
            if request.election_type == NEXT_IN_SYNC {
                return Ok(call.reply(&request.error_response(ErrorCode::InvalidRequest, None)));
            }
            call.ask(state, rights, Alter, request)
        }
        ApiKey::AlterPartitionReassignments => {
            call.ask::<AlterPartitionReassignmentsRequest>(state, rights, Alter, decode(r, version)?)
        }
        ApiKey::ListPartitionReassignments => {
            call.ask::<ListPartitionReassignmentsRequest>(state, rights, Describe, decode(r, version)?)
        }
        ApiKey::UnregisterBroker => {
            call.ask::<UnregisterBrokerRequest>(state, rights, Alter, decode(r, version)?)
        }
        ApiKey::UpdateFeatures => {
            call.ask::<UpdateFeaturesRequest>(state, rights, Alter, decode(r, version)?)
        }
        ApiKey::DescribeQuorum => {
            call.ask::<DescribeQuorumRequest>(state, rights, Describe, decode(r, version)?)
        }
        ApiKey::AddRaftVoter => call.ask::<AddRaftVoterRequest>(state, rights, Alter, decode(r, version)?),
        ApiKey::RemoveRaftVoter => {
            call.ask::<RemoveRaftVoterRequest>(state, rights, Alter, decode(r, version)?)
        }
        other => return Err(format!("{} is not supported", other.name())),
    })
}

impl Service for Dispatch {
    fn opened(&self, connection: &Arc<ConnectionInfo>) {
        self.state.admission.opened(connection);
    }

    fn identified(&self, connection: &Arc<ConnectionInfo>) -> Result<(), String> {
        self.state.admission.identified(connection, self.state.driver.published.image().acls());
        Ok(())
    }

    fn failed(&self, connection: &ConnectionInfo, failure: Failure, why: &dyn std::fmt::Display) {
        self.state.admission.audit.connection_failed(connection, failure, why);
    }

    fn call(&self, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Reply {
        self.dispatch(connection, frame).unwrap_or_else(|reason| Reply::Close(reason.into()))
    }

    fn closed(&self, connection: &Arc<ConnectionInfo>) {
        forward::closed(&self.state, connection.id());
        self.state.transfers.forget(connection.id());
    }
}

fn ranges() -> Vec<ApiVersion> {
    let ranges = ApiKey::ALL.iter().filter_map(|key| {
        let (min_version, max_version) = served(*key)?;
        Some(ApiVersion { api_key: key.code(), min_version, max_version, ..ApiVersion::default() })
    });
    ranges.collect()
}

fn key_and_version(frame: &[u8]) -> Result<(ApiKey, i16), String> {
    let Some((key, rest)) = frame.split_first_chunk::<2>() else {
        return Err("no request header".to_owned());
    };
    let Some(version) = rest.first_chunk::<2>() else { return Err("no request header".to_owned()) };
    let key = i16::from_be_bytes(*key);
    let known = ApiKey::from_i16(key).ok_or_else(|| format!("unknown API key {key}"))?;
    Ok((known, i16::from_be_bytes(*version)))
}

fn decode<T: Message>(mut reader: Reader, version: i16) -> Result<T, String> {
    let message = T::read(&mut reader, version);
    reader.check().map_err(|error| format!("{}: {error}", T::NAME))?;
    Ok(message)
}
