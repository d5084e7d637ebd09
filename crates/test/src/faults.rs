//! Faults on demand: the guard of a rule, and the way to a node that runs. No call uses the network, so none needs a login.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_client_sdk::FaultEvent;
use ottla_protocol::field_values::fault_operation::{ADD, EVENT, LIST, REMOVE};
use ottla_protocol::generated::manage_faults::ManageFaultsRequest;

use crate::running::FaultControl;
use crate::{Error, ErrorCode, Fault};

/// A rule that holds until this is dropped. It borrows nothing, so that nodes can be stopped meanwhile.
#[derive(Debug)]
#[must_use = "the rule is removed when this is dropped"]
pub struct FaultGuard {
    faults: Faults,
    /// `None` once the rule is removed.
    id: Option<i64>,
    outages: u64,
}

impl FaultGuard {
    /// How many requests the rule has hit so far, on all nodes together.
    ///
    /// # Errors
    /// The rule is gone: somebody has removed it, or all nodes were stopped.
    pub fn hits(&self) -> Result<u64, Error> {
        self.hits_after(&request(LIST))
    }

    /// Removes the rule now, and returns its hits.
    ///
    /// # Errors
    /// As [`FaultGuard::hits`].
    pub fn remove(mut self) -> Result<u64, Error> {
        let id = self.id.expect("only this takes the id");
        let hits = self.hits_after(&removal(id))?;
        self.id = None;
        Ok(hits)
    }

    /// The id of a rule that has ended with all nodes may be that of another by now.
    fn live_id(&self) -> Option<i64> {
        self.id.filter(|_| self.outages == self.faults.outages.load(Ordering::Relaxed))
    }

    fn hits_after(&self, request: &ManageFaultsRequest) -> Result<u64, Error> {
        let hits = match self.live_id() {
            Some(id) => self.faults.call(request)?.hits.get(&id).copied(),
            None => None,
        };
        hits.ok_or_else(|| Error("the rule is gone: it was removed, or all nodes were stopped".to_owned()))
    }
}

impl Drop for FaultGuard {
    fn drop(&mut self) {
        // Not a panic: during that of a failing test, a second one would abort the process.
        if let Some(id) = self.live_id()
            && let Err(error) = self.faults.call(&removal(id))
        {
            eprintln!("Ottla's fault {id} could not be removed: {error}");
        }
    }
}

fn request(operation: i8) -> ManageFaultsRequest {
    ManageFaultsRequest { operation, ..Default::default() }
}

fn removal(id: i64) -> ManageFaultsRequest {
    ManageFaultsRequest { rule_ids: vec![id], ..request(REMOVE) }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    /// The nodes that serve, by id.
    running: Arc<Mutex<BTreeMap<i32, Arc<dyn FaultControl>>>>,
    /// How often the last of them has ended, and all rules with it.
    outages: Arc<AtomicU64>,
}

struct Answer {
    /// By the id of the rule.
    hits: BTreeMap<i64, u64>,
    done: Vec<String>,
}

impl Faults {
    pub(crate) fn add(&self, fault: &Fault) -> Result<FaultGuard, Error> {
        let request = ManageFaultsRequest { rule: Some(fault.into()), ..request(ADD) };
        let id = self.call(&request)?.hits.into_keys().next();
        let id = id.ok_or_else(|| Error("the rule was removed at once by somebody else".to_owned()))?;
        Ok(FaultGuard { faults: self.clone(), id: Some(id), outages: self.outages.load(Ordering::Relaxed) })
    }

    pub(crate) fn rebalance(&self, group: &str) -> Result<Vec<String>, Error> {
        self.start(&FaultEvent::Rebalance { group: group.to_owned() })
    }

    pub(crate) fn expire_member(&self, group: &str, member: Option<&str>) -> Result<Vec<String>, Error> {
        self.start(&FaultEvent::ExpireMember { group: group.to_owned(), member: member.map(str::to_owned) })
    }

    pub(crate) fn fence(&self, transactional_id: &str) -> Result<Vec<String>, Error> {
        self.start(&FaultEvent::Fence { transactional_id: transactional_id.to_owned() })
    }

    pub(crate) fn move_leader(&self, topic: &str, partition: Option<i32>) -> Result<Vec<String>, Error> {
        if let Some(index @ ..0) = partition {
            return Err(Error(format!("there is no partition {index}")));
        }
        self.start(&FaultEvent::MoveLeader { topic: topic.to_owned(), partition })
    }

    pub(crate) fn join(&self, node: i32, control: Arc<dyn FaultControl>) {
        self.running().insert(node, control);
    }

    pub(crate) fn leave(&self, node: i32) {
        let mut running = self.running();
        running.remove(&node);
        if running.is_empty() {
            self.outages.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<i32, Arc<dyn FaultControl>>> {
        self.running.lock().expect("no code panics while it holds the nodes")
    }

    fn start(&self, event: &FaultEvent) -> Result<Vec<String>, Error> {
        Ok(self.call(&ManageFaultsRequest { event: Some(event.into()), ..request(EVENT) })?.done)
    }

    fn call(&self, request: &ManageFaultsRequest) -> Result<Answer, Error> {
        let nodes: Vec<_> = self.running().values().cloned().collect();
        let response = nodes.iter().find_map(|node| node.call(request));
        let response = response.ok_or_else(|| Error("no node of Ottla is running".to_owned()))?;
        if response.error_code != ErrorCode::None.code() {
            return Err(Error(response.error_message.as_deref().unwrap_or("it was refused").to_owned()));
        }
        Ok(Answer {
            hits: response.rules.iter().map(|rule| (rule.id, rule.hits.unsigned_abs())).collect(),
            done: response.done.iter().map(ToString::to_string).collect(),
        })
    }
}
