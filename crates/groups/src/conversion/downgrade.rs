//! From consumer to classic, once all members are classic ones. A rebalance always follows: only in that does a member learn that it is the
//! leader, which has to watch the topics for new partitions.

use ottla_cluster::image::MetadataImage;
use ottla_protocol::wire::Str;

use super::embedded::{assignment, offered};
use super::{MigrationPolicy, fits_one_batch};
use crate::classic::{ClassicGroup, State};
use crate::consumer::CONSUMER;
use crate::consumer_group::{Consumer, ConsumerGroup};
use crate::context::Context;
use crate::explain::Cause;
use crate::group::{Core, Group};
use crate::kind::{Kind, Variant};
use crate::members::{Member, Members};
use crate::modern;
use crate::record::group_metadata;
use crate::{Client, Protocol};

impl Group {
    /// Makes a consumer group a classic one if it can be. Otherwise it goes on serving its classic members.
    pub(crate) fn maybe_downgrade(&mut self, cx: &mut Context<'_>) {
        let Some(modern) = Consumer::of(&self.kind).filter(|modern| can_downgrade(modern, cx)) else {
            return;
        };
        let mut members = Members::default();
        modern.members().values().for_each(|member| members.insert(classic_member(cx.image, member)));
        let Some(protocol) = members.vote() else { return };
        // Members with an earlier epoch get ILLEGAL_GENERATION, and lose their partitions without a commit. Most have the highest one.
        let generation = modern.members().values().map(|member| member.current.epoch).max().unwrap_or(0);

        self.core.history.note_group(cx, modern.epoch, &Cause::Downgraded);
        self.end_modern(cx);
        let core = &mut self.core;
        let mut classic = ClassicGroup::new(&core.id);
        classic.members = members;
        classic.generation = generation;
        classic.protocol_type = Some(Str::from_static(CONSUMER));
        classic.protocol = Some(protocol);
        classic.subscribed = classic.computed_subscription();
        classic.set_state(cx, core, State::Stable);
        // The record has no leader, which tells the next coordinator that the rebalance is still to be done.
        let record = group_metadata(&classic, core, None);
        core.queue.add([record]);
        classic.recorded = true;
        for id in classic.members.ids_in_order() {
            classic.touch_session(cx, &id);
        }
        classic.prepare_rebalance(cx, core);
        self.kind = Kind::Classic(classic);
    }
}

impl ClassicGroup {
    /// Whether the record of a downgrade is not committed yet. No rebalance may end before: its record is not queued, and would overtake.
    pub(crate) fn is_downgrading(&self, core: &Core) -> bool {
        self.recorded && !core.queue.is_empty()
    }
}

fn can_downgrade(group: &ConsumerGroup, cx: &Context<'_>) -> bool {
    cx.config.migration_policy.allows(MigrationPolicy::Downgrade)
        && (1..=cx.config.size_max).contains(&group.members().len())
        && group.members().values().all(modern::Member::is_classic)
        && fits_one_batch(group)
}

fn classic_member(image: &MetadataImage, member: &modern::Member<Consumer>) -> Member {
    let profile = &member.profile;
    let client =
        Client { id: profile.client_id.clone(), host: profile.client_host.clone(), ..Client::default() };
    let mut classic = Member::new(member.id.clone(), profile.instance_id.clone(), client);
    classic.rebalance_timeout_ms = profile.rebalance_timeout_ms;
    classic.session_timeout_ms =
        profile.subscription.classic.as_ref().map_or(0, |said| said.session_timeout_ms);
    let protocols = offered(member).iter();
    classic.protocols =
        protocols.map(|offer| Protocol::new(CONSUMER, &offer.name, &offer.metadata)).collect();
    classic.assignment = assignment(image, member);
    classic
}
