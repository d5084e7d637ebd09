//! Restores a shard from its log: the last record of each key counts, and records of a transaction count once it is committed.

use bytes::Bytes;
use ottla_cluster::state_record::read_value;
use ottla_protocol::generated::records::group::{GroupMetadataValue, OffsetCommitValue};
use ottla_protocol::ids::{LeaderEpoch, ProducerId};
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::consumer_group::Consumer;
use super::context::Context;
use super::copied::unmarked;
use super::explain::Cause;
use super::group::{Core, Group};
use super::kind::{Kind, match_kind};
use super::members::{Member, Protocol};
use super::offsets::CommittedOffset;
use super::record::{Key, read_key};
use super::share_group::Share;
use super::streams_group::Streams;
use super::{Client, GroupShard, ReplayError, Replayed};

type ReplayAs = fn(&mut GroupShard, &[u8], Option<&[u8]>) -> Result<Replayed, ReplayError>;

/// Each skips the records of the others.
const MODERN_TYPES: &[ReplayAs] =
    &[GroupShard::replay_as::<Consumer>, GroupShard::replay_as::<Share>, GroupShard::replay_as::<Streams>];

impl GroupShard {
    /// Applies one record, the `order`-th of the shard.
    pub(super) fn replay_record(
        &mut self,
        (key, value): (&[u8], Option<&[u8]>),
        transaction: Option<ProducerId>,
        order: u64,
    ) -> Result<Replayed, ReplayError> {
        match read_key(key)? {
            Key::Offset { group_id, key: (topic, partition) } => {
                let offset = value.map(read_value).transpose()?.map(|value| committed(&value, order));
                let key = (topic.detached(), partition);
                self.change_group(&group_id, |group, transactions| match offset {
                    Some(offset) => group.core.apply_offset(transactions, transaction, key, offset),
                    // No coordinator writes tombstones in transactions.
                    None => group.core.offsets.remove(&key),
                });
            }
            Key::Group(group_id) => {
                let value = value.map(read_value).transpose()?;
                self.change_group(&group_id, |group, _| match value {
                    Some(value) => apply_group(group, &value),
                    None => group.reset_classic(),
                });
            }
            Key::Other => {
                for replay_as in MODERN_TYPES {
                    if replay_as(self, key, value)? == Replayed::Applied {
                        return Ok(Replayed::Applied);
                    }
                }
                return Ok(Replayed::Skipped);
            }
        }
        Ok(Replayed::Applied)
    }
}

fn committed(value: &OffsetCommitValue, order: u64) -> CommittedOffset {
    CommittedOffset {
        offset: value.offset,
        leader_epoch: unmarked(value.leader_epoch),
        is_copied: value.leader_epoch == LeaderEpoch::COPIED.0,
        metadata: value.metadata.detached(),
        commit_timestamp_ms: value.commit_timestamp,
        expire_timestamp_ms: (value.expire_timestamp >= 0).then_some(value.expire_timestamp),
        topic_id: value.topic_id,
        order,
    }
}

fn apply_group(group: &mut Group, value: &GroupMetadataValue) {
    let mut classic = ClassicGroup::new(&group.core.id);
    for record in &value.members {
        let (id, host) = (record.client_id.detached(), record.client_host.detached());
        let client = Client { id, host, ..Client::default() };
        let instance_id = record.group_instance_id.as_ref().map(Str::detached);
        let mut member = Member::new(record.member_id.detached(), instance_id, client);
        member.session_timeout_ms = record.session_timeout;
        member.rebalance_timeout_ms =
            if record.rebalance_timeout < 0 { record.session_timeout } else { record.rebalance_timeout };
        // The record does not contain the member's other protocols.
        let protocol = value.protocol.clone().unwrap_or_default();
        member.protocols = vec![Protocol::new(&value.protocol_type, &protocol, &record.subscription)];
        member.assignment = Bytes::copy_from_slice(&record.assignment);
        classic.members.insert(member);
    }
    classic.state = if classic.members.is_empty() { State::Empty } else { State::Stable };
    group.core.state_since_ms = (value.current_state_timestamp >= 0).then_some(value.current_state_timestamp);
    classic.generation = value.generation;
    classic.protocol_type = Some(value.protocol_type.detached()).filter(|kind| !kind.is_empty());
    classic.protocol = value.protocol.as_ref().map(Str::detached);
    classic.leader = value.leader.as_ref().map(Str::detached);
    classic.subscribed = classic.computed_subscription();
    classic.recorded = true;
    group.kind = Kind::Classic(classic);
}

impl Group {
    /// Starts a whole session for each member after loading.
    pub(super) fn begin(&mut self, cx: &mut Context<'_>) {
        let core = &mut self.core;
        match_kind!(&mut self.kind, classic => classic.begin(cx, core), modern => modern.begin(cx, core));
    }
}

impl ClassicGroup {
    fn begin(&mut self, cx: &mut Context<'_>, core: &mut Core) {
        for id in self.members.ids_in_order() {
            self.touch_session(cx, &id);
            if let Some(member) = self.members.get_mut(&id) {
                member.is_unheard = true;
            }
        }
        if !self.members.is_empty() {
            self.note_loaded(cx, &mut core.history);
        }
        if self.members.len() > cx.config.size_max {
            core.history.note_group(cx, self.generation, &Cause::LoadedTooMany);
            self.prepare_rebalance(cx, core);
        } else if !self.members.is_empty() && self.leader.is_none() {
            core.history.note_group(cx, self.generation, &Cause::Downgraded);
            self.prepare_rebalance(cx, core);
        }
    }
}
