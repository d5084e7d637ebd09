//! Makes the clients of an isolated broker get their metadata from another broker.
//!
//! Clients prefer to request metadata on a connection that they have, and reconnect immediately to a broker that
//! they take for a leader. So neither an error nor a closed connection makes them leave. These steps do:
//!
//! 1. A request fails with NOT_LEADER_OR_FOLLOWER: a write, or a fetch that has found no records for a while.
//! 2. The client's next Metadata response has no leader for the affected partitions.
//! 3. The Metadata request after that closes the connection.
//!
//! If the other brokers are down, the client returns on a new connection, and can read here again.
//!
//! librdkafka reports that all brokers are down when it loses its last connection, and programs such as kcat then
//! exit. So while the other brokers may be down, its connection stays open, and step 2 names one of them as the
//! leader instead (a *detour*). If that broker runs, the client gets current metadata from it. Otherwise the client
//! asks here again, and continues to read. Other clients get no detours, since some of them would never ask the
//! broker that they were sent to for metadata.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ottla_broker_replicas::partitions::standing::has_stale_leaders;
use ottla_cluster::replica::BrokerStanding;

use crate::api::call::Call;
use crate::api::state::NodeEndpoint;

/// How long a consumer gets empty responses. They let it detect the end of a partition.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// How long a step is remembered.
const STEP_AGE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of remembered steps. Beyond it, all clients start again with the first step.
const STEPS_MAX: usize = 100_000;

/// How to handle a Metadata request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Redirect {
    /// Respond without a leader for isolated partitions.
    HideLeaders,
    /// Respond with this broker as the leader of isolated partitions.
    Detour(NodeEndpoint),
    /// Close the connection.
    Close,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// Fetches on the connection with this id find no records.
    Idle(u64),
    /// A request on the connection with this id was refused.
    Refused(u64),
    /// The same by a hash of the client and its id. Some clients have a separate connection for metadata, and a
    /// refusal with acks=0 closes the connection.
    ClientRefused(u64),
    /// The connection with this id has had a response without leaders.
    LeadersHidden(u64),
}

/// The progress of each client. Used only while the broker is isolated.
#[derive(Debug, Default)]
pub struct Redirects {
    /// When each step was reached. Guards nothing else.
    steps: Mutex<HashMap<Step, Instant>>,
    /// Counts the detours, so that they lead to each unreachable broker in turn.
    detours: AtomicUsize,
}

impl Redirects {
    /// Notes a fetch from isolated partitions. Returns whether to refuse it.
    pub(crate) fn handle_fetch(&self, call: &Call, has_records: bool) -> bool {
        let (mut steps, idle) = (self.steps(), Step::Idle(call.connection.id()));
        let since = steps.remove(&idle).filter(is_recent).unwrap_or(call.received);
        if !has_records {
            steps.insert(idle, since);
        }
        !has_records && since.elapsed() >= IDLE_MAX
    }

    /// Notes a response with NOT_LEADER_OR_FOLLOWER.
    pub(crate) fn handle_refusal(&self, call: &Call) {
        let mut steps = self.steps();
        let refusals = refusals(&steps, call);
        steps.extend(refusals.map(|step| (step, Instant::now())));
    }

    /// Notes a Metadata request. Returns `None` for a client that was not refused.
    pub fn handle_metadata(&self, call: &Call) -> Option<Redirect> {
        let (mut steps, hidden) = (self.steps(), Step::LeadersHidden(call.connection.id()));
        let refusals = refusals(&steps, call).map(|step| steps.remove(&step));
        if steps.remove(&hidden).as_ref().is_some_and(is_recent) {
            return Some(Redirect::Close);
        }
        drop(steps);
        refusals.iter().flatten().any(is_recent).then(|| match self.detour(call) {
            Some(broker) => Redirect::Detour(broker),
            None => {
                self.steps().insert(hidden, Instant::now());
                Redirect::HideLeaders
            }
        })
    }

    /// The broker to which this client is sent for isolated partitions; `None` if its connection may be closed instead.
    pub fn detour(&self, call: &Call) -> Option<NodeEndpoint> {
        let Call { state, connection, .. } = call;
        let BrokerStanding::Isolated { unreachable } = state.controller.standing() else { return None };
        if !state.observations.is_librdkafka(connection.id()) || has_stale_leaders(&state.partitions.topics) {
            return None;
        }
        let mut brokers = state.all_endpoints(&state.image(), connection.listener());
        brokers.retain(|broker| unreachable.contains(&broker.id));
        if brokers.iter().any(|broker| !broker.fenced) {
            brokers.retain(|broker| !broker.fenced);
        }
        let turn = self.detours.fetch_add(1, Ordering::Relaxed).checked_rem(brokers.len())?;
        Some(brokers.swap_remove(turn))
    }

    fn steps(&self) -> MutexGuard<'_, HashMap<Step, Instant>> {
        let mut steps = self.steps.lock().expect("no code panics while it holds the steps");
        if steps.len() >= STEPS_MAX {
            steps.clear();
        }
        steps
    }
}

fn refusals(steps: &HashMap<Step, Instant>, call: &Call) -> [Step; 2] {
    let client = steps.hasher().hash_one((call.connection.client(), call.sender().client_id));
    [Step::Refused(call.connection.id()), Step::ClientRefused(client)]
}

fn is_recent(at: &Instant) -> bool {
    at.elapsed() < STEP_AGE_MAX
}
