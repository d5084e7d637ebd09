//! Share groups at an entry. Only a leader locks and acknowledges records, so the entry asks it with ShareFetch requests that never wait.
//!
//! The entry keeps the client's session. Each forwarded request names all partitions that the member fetches from that leader, whose
//! session therefore has no epochs: it is opened on demand, and ends with the link.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use ottla_broker_coordination::share::sessions::{CLOSING_EPOCH, PartitionId, SessionStep};
use ottla_protocol::generated::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData, ShareFetchRequest, ShareFetchResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::ConnectionInfo;

use crate::api::records::share_acknowledge::{Refusal, WireBatch};
use crate::api::state::State;

/// The version in which requests are forwarded. It has all fields of the earlier one.
const VERSION: i16 = 2;
/// The session epoch of a forwarded request that does not close the session.
const CONTINUING_EPOCH: i32 = 1;

/// A leader's results by partition.
pub(crate) type RemoteParts = BTreeMap<PartitionId, PartitionData>;
pub(crate) type RemoteAnswer = Pin<Box<dyn Future<Output = RemoteParts> + Send>>;

/// The partitions of a share session for which this broker is the entry.
pub(crate) struct RemoteShares {
    state: Arc<State>,
    connection: Arc<ConnectionInfo>,
    /// Has the group, the member and the epoch.
    base: ShareFetchRequest,
    by_leader: BTreeMap<BrokerId, Vec<PartitionId>>,
}

impl RemoteShares {
    /// Takes these partitions out of `session`. `None` if nothing is forwarded for this client.
    pub(crate) fn split(
        state: &Arc<State>,
        connection: &Arc<ConnectionInfo>,
        session: &mut SessionStep,
        epoch: i32,
    ) -> Option<Self> {
        if !state.may_forward(connection) {
            return None;
        }
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for id in session.partitions.clone().iter() {
            if let Some(leader) = state.forwards_to(*id) {
                by_leader.entry(leader).or_default().push(*id);
                Arc::make_mut(&mut session.partitions).remove(id);
            }
        }
        let base = ShareFetchRequest {
            group_id: Some(session.member.group_id.clone()),
            member_id: Some(session.member.id.clone()),
            share_session_epoch: if epoch == CLOSING_EPOCH { CLOSING_EPOCH } else { CONTINUING_EPOCH },
            max_bytes: 0,
            ..Default::default()
        };
        Some(Self { state: state.clone(), connection: connection.clone(), base, by_leader })
    }

    /// The leaders from which the member fetches.
    pub(crate) fn leaders(&self) -> Vec<BrokerId> {
        self.by_leader.keys().copied().collect()
    }

    /// Forwards the acknowledgements of these partitions, and removes them from `batches`. If the session ends, all leaders are told.
    pub(crate) fn acknowledge(
        &self,
        batches: &mut BTreeMap<PartitionId, Vec<WireBatch<'_>>>,
        is_renew_ack: bool,
    ) -> Vec<(Vec<PartitionId>, RemoteAnswer)> {
        let mut by_leader = BTreeMap::<BrokerId, BTreeMap<_, _>>::new();
        if self.base.share_session_epoch == CLOSING_EPOCH {
            by_leader.extend(
                self.state.relay.links.leaders_of(&self.connection).into_iter().map(|id| (id, [].into())),
            );
        }
        batches.retain(|id, batches| {
            let Some(leader) = self.state.forwards_to(*id) else { return true };
            let batches = batches.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: types.to_vec(),
                ..Default::default()
            });
            by_leader.entry(leader).or_default().insert(*id, batches.collect());
            false
        });
        let ask = |(leader, batches): (BrokerId, BTreeMap<_, _>)| {
            let request = ShareFetchRequest { is_renew_ack, ..self.base.clone() };
            (batches.keys().copied().collect(), self.ask(leader, request, batches))
        };
        by_leader.into_iter().map(ask).collect()
    }

    /// Locks records at a leader, within the limits of `wanted`.
    pub(crate) fn acquire(&self, leader: BrokerId, wanted: ShareFetchRequest) -> RemoteAnswer {
        let ShareFetchRequest { group_id, member_id, share_session_epoch, .. } = self.base.clone();
        self.ask(
            leader,
            ShareFetchRequest { group_id, member_id, share_session_epoch, ..wanted },
            BTreeMap::new(),
        )
    }

    fn ask(
        &self,
        leader: BrokerId,
        mut request: ShareFetchRequest,
        mut named: BTreeMap<PartitionId, Vec<AcknowledgementBatch>>,
    ) -> RemoteAnswer {
        for id in self.by_leader.get(&leader).into_iter().flatten() {
            named.entry(*id).or_default();
        }
        let ids: Vec<PartitionId> = named.keys().copied().collect();
        for ((topic_id, partition_index), acknowledgement_batches) in named {
            if request.topics.last().is_none_or(|topic| topic.topic_id != topic_id) {
                request.topics.push(FetchTopic { topic_id, ..Default::default() });
            }
            let partition = FetchPartition { partition_index, acknowledgement_batches, ..Default::default() };
            request.topics.last_mut().expect("it was just added").partitions.push(partition);
        }
        let links = &self.state.relay.links;
        let answer = links.ask((&self.connection, leader), (ApiKey::ShareFetch, VERSION), async { request });
        Box::pin(async move {
            let response: Option<ShareFetchResponse> = answer.await.ok();
            let Some(response) = response.filter(|response| response.error_code == 0) else {
                let code = ErrorCode::NotLeaderOrFollower.code();
                let failed =
                    PartitionData { error_code: code, acknowledge_error_code: code, ..Default::default() };
                return ids.into_iter().map(|id| (id, failed.clone())).collect();
            };
            let topics = response.responses.into_iter();
            topics
                .flat_map(|it| {
                    it.partitions.into_iter().map(move |data| ((it.topic_id, data.partition_index), data))
                })
                .collect()
        })
    }
}

/// The result of the acknowledgements of a partition in a leader's response.
pub(crate) fn acknowledged(data: Option<PartitionData>) -> Refusal {
    let Some(data) = data else { return ErrorCode::NotLeaderOrFollower.into() };
    let code = ErrorCode::from_code(data.acknowledge_error_code).unwrap_or(ErrorCode::UnknownServerError);
    Refusal { code, text: data.acknowledge_error_message }
}
