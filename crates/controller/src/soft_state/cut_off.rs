//! Detects that the controller itself is cut off from the brokers.
//!
//! Silence alone does not show whose fault it is. But a broker that cannot reach the controller turns to other
//! coordinators, which report that. Brokers that are down are never reported, and are fenced without a delay.

use std::collections::BTreeMap;

use ottla_cluster::image::MetadataImage;
use ottla_protocol::ids::BrokerId;

use super::SoftState;

/// At least half of the live brokers cannot reach the controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutOff {
    /// The brokers that reach only other coordinators, including fenced ones.
    pub brokers: Vec<BrokerId>,
    /// How many of them have reached each coordinator, by its `node.id`.
    pub reached: BTreeMap<i32, usize>,
    /// How many other brokers have a session.
    pub others: usize,
}

impl SoftState {
    /// A heartbeat has reached another coordinator at `at_ms`. If the controller has had none since, the
    /// broker keeps its whole session although its control connection may have ended.
    pub fn handle_searching(
        &mut self,
        image: &MetadataImage,
        id: BrokerId,
        epoch: i64,
        coordinator: i32,
        at_ms: i64,
    ) {
        if at_ms <= self.silent_since_ms(id) || image.broker(id).is_none_or(|it| it.epoch != epoch) {
            return;
        }
        self.searching.entry(id).or_default().insert(coordinator, at_ms);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.reset_ms = None;
        }
        self.expect_tick();
    }

    /// Whether another coordinator should lead. Brokers count after half a session, since their sessions do
    /// not expire at the same instant.
    #[must_use]
    pub fn cut_off(&self, now_ms: i64) -> Option<CutOff> {
        let since_ms = now_ms - self.session_ms / 2;
        let mut cut_off = CutOff::default();
        for (id, contacts) in &self.searching {
            if self.silent_since_ms(*id) <= since_ms && contacts.values().any(|at_ms| *at_ms > since_ms) {
                cut_off.brokers.push(*id);
                for (coordinator, _) in
                    contacts.iter().filter(|(_, at_ms)| now_ms - **at_ms < self.session_ms)
                {
                    *cut_off.reached.entry(*coordinator).or_default() += 1;
                }
            }
        }
        cut_off.others = self.sessions.keys().filter(|id| cut_off.brokers.binary_search(id).is_err()).count();
        (cut_off.brokers.len() >= cut_off.others.max(1)).then_some(cut_off)
    }

    /// No other coordinator can take over. The brokers get another session, since fencing so many running
    /// brokers would stop writes that work without the controller.
    pub fn extend_sessions(&mut self, cut_off: &CutOff, now_ms: i64) {
        for id in &cut_off.brokers {
            if let Some(session) = self.sessions.get_mut(id) {
                session.extended_ms = Some(now_ms);
            }
        }
        self.expect_tick();
    }

    fn silent_since_ms(&self, id: BrokerId) -> i64 {
        self.sessions.get(&id).map_or(self.began_ms, |it| it.heard_ms.max(self.began_ms))
    }
}
