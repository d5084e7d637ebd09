//! The rule about members whose process has ended without leaving the group: it was killed, or it is a static member.

use super::evidence::{Evidence, is_of};
use super::wording::{self, span};
use super::{Cause, Finding};
use crate::admin::GroupMember;

/// The epoch of a static member that has closed and is expected to return (KIP-848).
const AWAY_EPOCH: i32 = -2;
/// A running client reconnects within this time.
const RECONNECT_MS_MAX: i64 = 5_000;
/// The longer of the two protocols' default heartbeat intervals.
const DEFAULT_INTERVAL_MS: i32 = 5_000;
/// A member with frequent heartbeats gets as much time for a pause as one with the classic protocol's default.
const INTERVAL_MS_MIN: i32 = 3_000;
const MARGIN_MS: i64 = 2_000;

/// A hint while no records wait for the member, since it may be restarting.
pub(super) fn find(evidence: &Evidence) -> Vec<Finding> {
    let finding = |member: &GroupMember| {
        let (state, line) = match disconnected_ms(evidence, member) {
            Some(ms) => ("has disconnected", format!("its connections have been closed for {}", span(ms))),
            None if member.epoch == Some(AWAY_EPOCH) => {
                ("has disconnected", "it has closed, and is a static member".to_owned())
            }
            None => {
                let silence = span(silent_ms(evidence, member)?);
                ("is silent", format!("the coordinator has had no heartbeat from it for {silence}"))
            }
        };
        let mut lines = evidence.unread_lines(member);
        let is_hint = lines.is_empty();
        lines.insert(0, line);
        let text = format!(
            "Member {}, {}, {state}. It keeps its partitions until its session expires.",
            member.id,
            wording::member(member)
        );
        let cause = match &member.instance_id {
            Some(id) => format!(
                "A static member stays in its group when it closes. Start a consumer with `group.instance.id={}`.",
                wording::quoted(id)
            ),
            None => "The consumer has crashed, was killed or suspended, or has lost its network. Check its log, and start it again.".to_owned(),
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

/// For how long the coordinator has not heard from a member, if it has missed two heartbeats.
fn silent_ms(evidence: &Evidence, member: &GroupMember) -> Option<i64> {
    let silence = evidence.silences.get(&member.id)?;
    let interval_ms = silence.interval_ms.unwrap_or(DEFAULT_INTERVAL_MS).max(INTERVAL_MS_MIN);
    (silence.ms >= 2 * i64::from(interval_ms) + MARGIN_MS).then_some(silence.ms)
}

/// For how long no client with a member's id and host has had a connection.
fn disconnected_ms(evidence: &Evidence, member: &GroupMember) -> Option<i64> {
    // The age of an open connection is -1.
    let closed_ms =
        evidence.connections.iter().filter(|it| is_of(member, it)).map(|it| it.closed_age_ms).min()?;
    let mut commits = member.partitions.iter().filter_map(|place| evidence.logs.get(place)?.commit_ms);
    let has_committed_since = commits.any(|ms| evidence.age_ms(ms) + RECONNECT_MS_MAX / 2 < closed_ms);
    (closed_ms.min(evidence.complete_ms) >= RECONNECT_MS_MAX && !has_committed_since).then_some(closed_ms)
}
