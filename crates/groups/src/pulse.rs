//! When the coordinator last heard from each member. This is only reported; no decision depends on it.

use ottla_protocol::wire::Str;

use super::GroupShard;
use super::classic::ClassicGroup;
use super::kind::match_kind;
use super::members::Member;

/// For how long a member has sent nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Silence {
    /// The member's id.
    pub member_id: Str,
    /// The time since its session was renewed, or since it was loaded.
    pub ms: i64,
    /// The usual time between its heartbeats, if that is known.
    pub heartbeat_interval_ms: Option<i32>,
}

/// The timing of a classic member, which does not tell the coordinator its heartbeat interval. Times are by the monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pulse {
    /// Commits renew a session, too.
    pub renewed_ms: i64,
    heartbeat_ms: Option<i64>,
    interval_ms: Option<i32>,
}

impl Pulse {
    /// One early heartbeat shortens the interval by at most a quarter.
    pub fn note_heartbeat(&mut self, now_ms: i64) {
        if let Some(previous_ms) = self.heartbeat_ms.replace(now_ms) {
            let gap_ms = i32::try_from(now_ms - previous_ms).unwrap_or(i32::MAX);
            self.interval_ms = Some(gap_ms.max(self.interval_ms.unwrap_or(0) / 4 * 3));
        }
    }
}

impl ClassicGroup {
    fn silences(&self, now_ms: i64) -> Vec<Silence> {
        let is_expected =
            |it: &&Member| it.deadline_ms.is_some() && it.joining.is_none() && it.syncing.is_none();
        let silence = |member: &Member| Silence {
            member_id: member.id.clone(),
            ms: now_ms - member.pulse.renewed_ms,
            heartbeat_interval_ms: member.pulse.interval_ms,
        };
        self.members.in_order().filter(is_expected).map(silence).collect()
    }
}

impl GroupShard {
    /// The silence of each member of a group that is not waiting for a response. `now_ms` is by the monotonic clock.
    #[must_use]
    pub fn silences(&self, group_id: &str, now_ms: i64) -> Vec<Silence> {
        let Some(group) = self.groups.get(group_id) else { return Vec::new() };
        match_kind!(&group.kind, classic => classic.silences(now_ms), modern => modern.silences(now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_heartbeat_does_not_become_the_usual_interval() {
        let mut pulse = Pulse::default();
        let intervals = [0, 20_000, 20_100, 40_100].map(|ms| {
            pulse.note_heartbeat(ms);
            pulse.interval_ms
        });
        assert_eq!(intervals, [None, Some(20_000), Some(15_000), Some(20_000)]);
    }
}
