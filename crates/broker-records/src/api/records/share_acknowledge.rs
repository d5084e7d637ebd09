//! Handles ShareAcknowledge, and has what ShareFetch shares with it: sessions, rights and acknowledgements. These are applied at once, and
//! answered when they are stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_clients::security::authorization::refusal;
use ottla_broker_coordination::share::deliveries::Stored;
use ottla_broker_coordination::share::sessions::{
    CLOSING_EPOCH, Member, OPENING_EPOCH, PartitionId, SessionRequest,
};
use ottla_cluster::acl::ResourceType;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::share::partition::{AcknowledgeError, AcknowledgeType, Acknowledgement};
use ottla_cluster::share::settings::ShareSettings;
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::share_acknowledge::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
};
use ottla_protocol::wire::{Message as _, Str};
use ottla_transport::server::{ConnectionInfo, Reply};

use crate::api::leaders::CurrentLeaders;
use crate::api::records::fetch::find_topic;
use crate::api::records::fetch_sessions::TopicRef;
use crate::api::relay::share::{RemoteAnswer, RemoteShares, acknowledged};
use crate::api::request::{RawRequest, decode};
use crate::api::state::State;

/// An error of a request or of one of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: ErrorCode,
    pub text: Option<Str>,
}

impl Refusal {
    pub fn invalid(text: &'static str) -> Self {
        Self { code: ErrorCode::InvalidRequest, text: Some(Str::from_static(text)) }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, text: None }
    }
}

impl From<AcknowledgeError> for Refusal {
    fn from(error: AcknowledgeError) -> Self {
        Self { code: ErrorCode::InvalidRecordState, text: Some(error.to_string().into()) }
    }
}

/// A batch of acknowledgements in either request: first offset, last offset, and one type for all or for each.
pub type WireBatch<'a> = (i64, i64, &'a [i8]);

/// Who asks, with the metadata that the request is judged by.
pub struct Requester {
    pub state: Arc<State>,
    pub connection: Arc<ConnectionInfo>,
    pub image: Arc<MetadataImage>,
    /// `None` if the client may do everything.
    pub access: Option<Arc<Access>>,
}

impl Requester {
    pub fn new(raw: &RawRequest<'_>) -> Self {
        let (state, connection, image) = (raw.state.clone(), raw.connection.clone(), raw.state.image());
        let access = state.authorization.access(&connection, raw.call.key, raw.call.rights, || image.clone());
        Self { state, connection, image, access }
    }

    /// Checks that the client may consume in this group, and returns the ids of group and member.
    pub fn admit<'a>(
        &self,
        group_id: Option<&'a Str>,
        member_id: Option<&'a Str>,
    ) -> Result<(&'a Str, &'a Str), Refusal> {
        let group_id =
            group_id.filter(|id| !id.is_empty()).ok_or(Refusal::invalid("the group id is empty"))?;
        if !self.may_read_group(group_id) {
            let (code, text) = refusal(ResourceType::Group);
            return Err(Refusal { code, text: Some(Str::from_static(text)) });
        }
        let member_id =
            member_id.filter(|id| !id.is_empty()).ok_or(Refusal::invalid("the member id is empty"))?;
        Ok((group_id, member_id))
    }

    pub(super) fn may_read_group(&self, group_id: &str) -> bool {
        self.access.as_ref().is_none_or(|access| access.may(ResourceType::Group, group_id))
    }

    /// A replica that the client may read.
    pub fn partition(&self, (topic_id, index): PartitionId) -> Result<Arc<Partition>, ErrorCode> {
        let topic = find_topic(&self.state, &self.image, self.access.as_deref(), &TopicRef::Id(topic_id))?;
        topic.partition(index).cloned()
    }

    /// Applies a request's acknowledgements, and then releases the member's other locks if its session has ended.
    pub(super) fn acknowledge<'a>(
        &self,
        member: &Member,
        settings: &Arc<ShareSettings>,
        request: Acknowledging<impl Iterator<Item = (PartitionId, WireBatch<'a>)>>,
        remote: Option<&RemoteShares>,
    ) -> Acknowledged {
        let mut by_partition = BTreeMap::<PartitionId, Vec<WireBatch<'_>>>::new();
        for (id, batch) in request.batches {
            by_partition.entry(id).or_default().push(batch);
        }
        let forwarded =
            remote.map(|it| it.acknowledge(&mut by_partition, request.may_renew)).unwrap_or_default();
        let apply = |id, batches: &[WireBatch<'_>]| -> Result<Option<Stored>, Refusal> {
            let partition = self.partition(id)?;
            let acknowledgements = parse(batches, request.may_renew)?;
            let deliveries = self.state.share_partitions.find(&member.group_id, id, &partition)?;
            let deliveries = deliveries.ok_or(AcknowledgeError::NotLocked(batches[0].0))?;
            Ok(deliveries.acknowledge(&member.id, &acknowledgements, settings)?)
        };
        let applied = by_partition.into_iter().map(|(id, batches)| (id, apply(id, &batches))).collect();
        if request.epoch == CLOSING_EPOCH {
            self.state.share_partitions.release(member);
        }
        Acknowledged { applied, forwarded }
    }
}

/// The acknowledgements of a request.
pub struct Acknowledging<I> {
    pub epoch: i32,
    pub may_renew: bool,
    pub batches: I,
}

/// Acknowledgements that were applied, refused, or forwarded to their leaders.
pub struct Acknowledged {
    applied: Vec<(PartitionId, Result<Option<Stored>, Refusal>)>,
    forwarded: Vec<(Vec<PartitionId>, RemoteAnswer)>,
}

impl Acknowledged {
    /// Waits until they are stored. Returns an outcome for each partition, with the code NONE for success.
    pub async fn stored(self) -> BTreeMap<PartitionId, Refusal> {
        let mut outcomes = BTreeMap::new();
        for (ids, answer) in self.forwarded {
            let mut parts = answer.await;
            outcomes.extend(ids.into_iter().map(|id| (id, acknowledged(parts.remove(&id)))));
        }
        for (id, applied) in self.applied {
            let outcome = match applied {
                Ok(Some(stored)) => {
                    let stored = stored.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower));
                    stored.err().unwrap_or(ErrorCode::None).into()
                }
                Ok(None) => ErrorCode::None.into(),
                Err(refusal) => refusal,
            };
            outcomes.insert(id, outcome);
        }
        outcomes
    }
}

fn parse(batches: &[WireBatch<'_>], may_renew: bool) -> Result<Vec<Acknowledgement>, Refusal> {
    let mut all = Vec::<Acknowledgement>::new();
    for &(first, last, types) in batches {
        if first < all.last().map_or(0, |before| before.offsets.end) || last < first || last == i64::MAX {
            return Err(Refusal::invalid(
                "the offsets of acknowledgements must ascend, and must not overlap",
            ));
        }
        if types.len() != 1 && types.len() as u64 != last.abs_diff(first) + 1 {
            return Err(Refusal::invalid(
                "a batch of acknowledgements needs one type, or one for each offset",
            ));
        }
        let mut start = first;
        for run in types.chunk_by(|a, b| a == b) {
            let kind = match run[0] {
                0 => AcknowledgeType::Gap,
                1 => AcknowledgeType::Accept,
                2 => AcknowledgeType::Release,
                3 => AcknowledgeType::Reject,
                4 if may_renew => AcknowledgeType::Renew,
                4 => return Err(Refusal::invalid("a request that renews locks must set IsRenewAck")),
                _ => return Err(Refusal::invalid("unknown type of acknowledgement")),
            };
            let end = if types.len() == 1 { last + 1 } else { start + run.len() as i64 };
            all.push(Acknowledgement { offsets: start..end, kind });
            start = end;
        }
    }
    Ok(all)
}

pub(super) fn lock_timeout_ms(settings: &ShareSettings) -> i32 {
    i32::try_from(settings.lock_duration_ms).unwrap_or(i32::MAX)
}

pub fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let requester = Requester::new(&raw);
    let RawRequest { mut call, reader, .. } = raw;
    let request: ShareAcknowledgeRequest = decode(reader, call.version)?;
    call.set_subject(request.subject());
    Ok(match handle(&requester, &request) {
        Ok((acknowledged, acquisition_lock_timeout_ms)) => Reply::later(async move {
            let response = respond(&requester, acknowledged.stored().await);
            call.frame(&ShareAcknowledgeResponse { acquisition_lock_timeout_ms, ..response })
        }),
        Err(Refusal { code, text }) => call.reply(&ShareAcknowledgeResponse {
            error_code: code.code(),
            error_message: text,
            ..Default::default()
        }),
    })
}

fn handle(requester: &Requester, request: &ShareAcknowledgeRequest) -> Result<(Acknowledged, i32), Refusal> {
    let (group_id, member_id) = requester.admit(request.group_id.as_ref(), request.member_id.as_ref())?;
    let (share, epoch) = (&requester.state.share_partitions, request.share_session_epoch);
    if epoch == OPENING_EPOCH {
        return Err(ErrorCode::InvalidShareSessionEpoch.into());
    }
    let (connection, named, forgotten) = (&*requester.connection, Vec::new(), Vec::new());
    let mut round = share.sessions.advance(SessionRequest {
        connection,
        group_id,
        member_id,
        epoch,
        named,
        forgotten,
    })?;
    let batches = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().flat_map(|partition| {
            let id = (topic.topic_id, partition.partition_index);
            let batches = partition.acknowledgement_batches.iter();
            batches.map(move |it| (id, (it.first_offset, it.last_offset, &it.acknowledge_types[..])))
        })
    });
    let settings = share.settings(&requester.image, group_id);
    let acknowledging = Acknowledging { epoch, may_renew: request.is_renew_ack, batches };
    let remote = RemoteShares::split(&requester.state, &requester.connection, &mut round, epoch);
    Ok((
        requester.acknowledge(&round.member, &settings, acknowledging, remote.as_ref()),
        lock_timeout_ms(&settings),
    ))
}

fn respond(requester: &Requester, outcomes: BTreeMap<PartitionId, Refusal>) -> ShareAcknowledgeResponse {
    let image = requester.state.image();
    let mut leaders = CurrentLeaders::new(&requester.state, &image, &requester.connection);
    let mut responses = Vec::<ShareAcknowledgeTopicResponse>::new();
    for ((topic_id, partition_index), Refusal { code, text }) in outcomes {
        let (leader_id, leader_epoch) = leaders.find_by_id(&topic_id, partition_index, code.code());
        if responses.last().is_none_or(|topic| topic.topic_id != topic_id) {
            responses.push(ShareAcknowledgeTopicResponse { topic_id, ..Default::default() });
        }
        responses.last_mut().expect("the first partition makes one").partitions.push(PartitionData {
            partition_index,
            error_code: code.code(),
            error_message: text,
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() },
            ..Default::default()
        });
    }
    let nodes = leaders.into_nodes().map(|node| NodeEndpoint {
        node_id: node.id.0,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
        ..Default::default()
    });
    ShareAcknowledgeResponse { responses, node_endpoints: nodes.collect(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_of_single_offsets_become_runs() {
        let parsed = parse(&[(0, 3, &[1, 1, 2, 1]), (7, 9, &[4])], true).unwrap();
        let shown: Vec<_> = parsed.iter().map(|it| format!("{:?} {:?}", it.offsets, it.kind)).collect();
        assert_eq!(shown, ["0..2 Accept", "2..3 Release", "3..4 Accept", "7..10 Renew"]);
    }

    #[test]
    fn malformed_acknowledgements_are_refused() {
        let all: [&[WireBatch<'_>]; 8] = [
            &[(-1, 0, &[1])],
            &[(2, 1, &[1])],
            &[(0, i64::MAX, &[1])],
            &[(0, 1, &[1]), (1, 2, &[1])],
            &[(0, 0, &[])],
            &[(0, 2, &[1, 1])],
            &[(0, 0, &[5])],
            &[(0, 0, &[4])],
        ];
        for batches in all {
            assert_eq!(
                parse(batches, false).map_err(|it| it.code),
                Err(ErrorCode::InvalidRequest),
                "{batches:?}"
            );
        }
    }
}
