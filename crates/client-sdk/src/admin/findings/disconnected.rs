//! The rule about members whose process has ended without leaving the group: it was killed, or it is a static member.

use ottla_protocol::generated::explain_clients::{ExplainedConnection, ExplainedPosition};

use super::evidence::{Evidence, is_foreign, is_of, is_open, is_own_tool};
use super::wording::{self, span};
use super::{Cause, Finding};
use crate::admin::GroupMember;

/// The epoch of a static member that has closed and is expected to return (KIP-848).
const AWAY_EPOCH: i32 = -2;
/// A running client reconnects within this time.
const RECONNECT_MS_MAX: i64 = 5_000;
/// The connections of a process that ends are closed within this time.
const CLOSING_MS_MAX: u64 = 2_000;

/// A hint while no records wait for the member, since it may be restarting.
pub(super) fn find(evidence: &Evidence) -> Vec<Finding> {
    let finding = |member: &GroupMember| {
        let line = match disconnected_ms(evidence, member) {
            Some(ms) => format!("its connections have been closed for {}", span(ms)),
            None if member.epoch == Some(AWAY_EPOCH) => "it has closed, and is a static member".to_owned(),
            None => return None,
        };
        let mut lines = evidence.unread_lines(member);
        let is_hint = lines.is_empty();
        lines.insert(0, line);
        let text = format!(
            "Member {}, {}, has disconnected. It keeps its partitions until its session expires.",
            member.id,
            wording::member(member)
        );
        let cause = match &member.instance_id {
            Some(id) => format!(
                "A static member stays in its group when it closes. Start a consumer with `group.instance.id={}`.",
                wording::quoted(id)
            ),
            None => "The consumer has crashed, was killed, or has lost its network. Check its log, and start it again.".to_owned(),
        };
        let remedy = format!(
            "{cause} A lower `session.timeout.ms` (the group's `consumer.session.timeout.ms` with the consumer protocol) gets the partitions reassigned sooner."
        );
        Some(
            Finding::new(Cause::MemberDisconnected, text, lines, remedy)
                .of_member(&member.id)
                .hint_if(is_hint),
        )
    };
    evidence.members().iter().filter_map(finding).collect()
}

/// For how long a member is known to have had no connection.
fn disconnected_ms(evidence: &Evidence, member: &GroupMember) -> Option<i64> {
    let all: Vec<_> = evidence.connections.iter().filter(|it| is_of(member, it)).collect();
    let closed_ms = match all.iter().any(|it| is_open(it)) {
        true => closed_among_others_ms(member, &all)?,
        false => all.iter().map(|it| it.closed_age_ms).min()?,
    };
    let mut commits = member.partitions.iter().filter_map(|place| evidence.logs.get(place)?.commit_ms);
    let has_committed_since = commits.any(|ms| evidence.age_ms(ms) + RECONNECT_MS_MAX / 2 < closed_ms);
    (closed_ms.min(evidence.complete_ms) >= RECONNECT_MS_MAX && !has_committed_since).then_some(closed_ms)
}

/// Other programs may have the member's client id and host. Its own connections are then those that have fetched its partitions, and one
/// to the coordinator that was closed at the same time.
fn closed_among_others_ms(member: &GroupMember, all: &[&ExplainedConnection]) -> Option<i64> {
    let is_fetched = |it: &ExplainedPosition| {
        it.age_ms >= 0
            && member
                .partitions
                .iter()
                .any(|own| own.topic == it.topic && own.partition == it.partition_index)
    };
    let fetching = all.iter().filter(|it| !is_foreign(it) && it.positions.iter().any(is_fetched));
    // The age of an open connection is -1.
    let closed_ms = fetching.map(|it| it.closed_age_ms).min().filter(|ms| *ms >= 0)?;
    let of_group = || all.iter().filter(|it| it.group_age_ms >= 0);
    let has_closed_too = of_group().any(|it| {
        !is_open(it) && it.fetch_age_ms < 0 && it.closed_age_ms.abs_diff(closed_ms) <= CLOSING_MS_MAX
    });
    let has_returned =
        !is_own_tool(&member.client_id) && of_group().any(|it| is_open(it) && it.opened_age_ms < closed_ms);
    (has_closed_too && !has_returned).then_some(closed_ms)
}
