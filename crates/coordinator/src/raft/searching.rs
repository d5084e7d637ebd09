//! Brokers that search for the leader. A broker whose heartbeat fails turns to another coordinator, which
//! reports that in its responses to the leader. So the leader can distinguish brokers that cannot reach it
//! from brokers that are down.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, UnreachedBroker};
use ottla_protocol::generated::raft_append::{SearchingBroker, SearchingBrokerOutage};
use ottla_protocol::ids::BrokerId;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::limits::{SEARCH_REPORTED_FOR, SEARCHING_BROKERS_MAX};

/// The last heartbeat of a broker at a coordinator that does not lead.
#[derive(Clone, Debug)]
pub(crate) struct Contact {
    /// In a report, only its id, epoch and unreached brokers are set.
    pub(crate) heartbeat: BrokerHeartbeatRequest,
    pub(crate) at: Instant,
}

#[derive(Default)]
pub(crate) struct SearchingBrokers {
    state: Mutex<State>,
    /// Notified when another coordinator has reported a broker.
    pub(crate) reported: Notify,
}

/// The lock of this state is only held briefly.
#[derive(Default)]
struct State {
    own: BTreeMap<BrokerId, Contact>,
    /// By broker and reporting coordinator.
    reports: BTreeMap<(BrokerId, i32), Contact>,
}

impl SearchingBrokers {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a heartbeat that has not reached the leader. Brokers that start or stop do not count.
    pub(crate) fn note(&self, heartbeat: &BrokerHeartbeatRequest) {
        let mut state = self.state();
        if !heartbeat.want_fence && !heartbeat.want_shut_down && state.own.len() < SEARCHING_BROKERS_MAX {
            let contact = Contact { heartbeat: heartbeat.clone(), at: Instant::now() };
            state.own.insert(BrokerId(heartbeat.broker_id), contact);
        }
    }

    /// The report for the leader.
    pub(crate) fn report(&self) -> Vec<SearchingBroker> {
        let mut state = self.state();
        state.own.retain(|_, it| it.at.elapsed() < SEARCH_REPORTED_FOR);
        let outage = |it: &UnreachedBroker| SearchingBrokerOutage {
            broker_id: it.broker_id,
            duration_ms: it.duration_ms,
            ..Default::default()
        };
        let brokers = state.own.iter().map(|(id, it)| SearchingBroker {
            broker_id: id.0,
            broker_epoch: it.heartbeat.broker_epoch,
            outages: it.heartbeat.unreached_brokers.iter().map(outage).collect(),
            age_ms: i32::try_from(it.at.elapsed().as_millis() + 1).unwrap_or(i32::MAX),
            ..SearchingBroker::default()
        });
        brokers.collect()
    }

    /// Takes a coordinator's report. Ages count from `asked_at`, so that a delayed response cannot make a
    /// contact look more recent than it is.
    pub(crate) fn handle_report(&self, coordinator: i32, brokers: &[SearchingBroker], asked_at: Instant) {
        for broker in brokers.iter().take(SEARCHING_BROKERS_MAX) {
            if let Some(at) = asked_at.checked_sub(Duration::from_millis(broker.age_ms.unsigned_abs().into()))
            {
                let unreached = |it: &SearchingBrokerOutage| UnreachedBroker {
                    broker_id: it.broker_id,
                    duration_ms: it.duration_ms,
                    ..Default::default()
                };
                let heartbeat = BrokerHeartbeatRequest {
                    broker_id: broker.broker_id,
                    broker_epoch: broker.broker_epoch,
                    unreached_brokers: broker.outages.iter().map(unreached).collect(),
                    ..BrokerHeartbeatRequest::default()
                };
                let contact = Contact { heartbeat, at };
                self.state().reports.insert((BrokerId(broker.broker_id), coordinator), contact);
                self.reported.notify_one();
            }
        }
    }

    /// What other coordinators have reported since the last call, by broker and coordinator.
    pub(crate) fn take_reports(&self) -> BTreeMap<(BrokerId, i32), Contact> {
        std::mem::take(&mut self.state().reports)
    }
}
