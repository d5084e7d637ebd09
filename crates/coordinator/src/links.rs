//! Tracks which controller listeners this process fails to reach.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ottla_cluster::links::{BrokenLink, LinkFault, Outage, SILENCE_MS};
use ottla_process::links::fault_of;
use ottla_transport::client::ClientError;
use tokio::time::Instant;

use crate::limits::LINK_UNTRIED_MAX;

/// Why a coordinator has not responded.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct LinkError {
    pub(crate) fault: LinkFault,
    text: String,
}

impl LinkError {
    pub(crate) fn new(fault: LinkFault, text: impl ToString) -> Self {
        Self { fault, text: text.to_string() }
    }
}

impl From<ClientError> for LinkError {
    fn from(error: ClientError) -> Self {
        Self::new(fault_of(&error), error)
    }
}

/// Kinds of requests that are counted separately, since small packets may pass where large ones do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    /// Heartbeats, votes and attempts to connect.
    Control,
    /// Entries and snapshots of the metadata log.
    Metadata,
}

/// The failing links by address. The lock is only held briefly.
#[derive(Debug)]
pub(crate) struct Links {
    /// The origin of the times in the outages.
    started: Instant,
    failing: Mutex<BTreeMap<(String, Traffic), FailingLink>>,
}

#[derive(Debug)]
struct FailingLink {
    node_id: i32,
    outage: Outage,
    last_tried: Instant,
}

impl Default for Links {
    fn default() -> Self {
        Self { started: Instant::now(), failing: Mutex::default() }
    }
}

/// An attempt in progress. Dropping it counts as a timeout: the Raft library cancels late requests.
#[derive(Debug)]
pub(crate) struct LinkAttempt<'a> {
    links: &'a Links,
    node_id: i32,
    address: &'a str,
    pub(crate) traffic: Traffic,
    began: Instant,
    fault: Option<LinkFault>,
}

impl LinkAttempt<'_> {
    /// Ends the attempt; `None` is a success.
    pub(crate) fn end(mut self, fault: Option<LinkFault>) {
        self.fault = fault;
    }
}

impl Drop for LinkAttempt<'_> {
    fn drop(&mut self) {
        self.links.note(self.node_id, self.address, self.traffic, self.began, self.fault);
    }
}

impl Links {
    /// Also forgets the links that are no longer tried.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, Traffic), FailingLink>> {
        let mut links = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|_, it| it.last_tried.elapsed() < LINK_UNTRIED_MAX);
        links
    }

    fn ms(&self, at: Instant) -> i64 {
        i64::try_from((at - self.started).as_millis()).unwrap_or(i64::MAX)
    }

    pub(crate) fn begin<'a>(&'a self, node_id: i32, address: &'a str) -> LinkAttempt<'a> {
        let (began, fault) = (Instant::now(), Some(LinkFault::Timeout));
        LinkAttempt { links: self, node_id, address, traffic: Traffic::Control, began, fault }
    }

    /// Notes the result of an attempt; `None` is a success.
    pub(crate) fn note(
        &self,
        node_id: i32,
        address: &str,
        traffic: Traffic,
        began: Instant,
        fault: Option<LinkFault>,
    ) {
        let mut links = self.lock();
        let Some(fault) = fault else {
            // A transfer of metadata proves that small requests pass, too.
            return links.retain(|(to, kind), _| to != address || *kind > traffic);
        };
        let is_stalled = traffic == Traffic::Metadata && fault == LinkFault::Timeout;
        let fault = if is_stalled { LinkFault::Stalled } else { fault };
        let key = (address.to_owned(), traffic);
        let (before, now) = (links.get(&key).map(|it| it.outage), Instant::now());
        let outage = Outage::after(before, fault, self.ms(began), SILENCE_MS, self.ms(now));
        links.insert(key, FailingLink { node_id, outage, last_tried: now });
    }

    /// The links on which this traffic has a lasting outage.
    pub(crate) fn broken_for(&self, traffic: Traffic) -> Vec<BrokenLink> {
        self.lock()
            .iter()
            .filter(|((_, kind), it)| *kind == traffic && it.outage.is_lasting)
            .map(|((address, _), it)| BrokenLink {
                node_id: it.node_id,
                address: address.clone(),
                fault: it.outage.fault,
                duration_ms: self.ms(Instant::now()) - it.outage.since_ms,
            })
            .collect()
    }
}

/// The longest outage of each address.
pub(crate) fn broken(all: &[&Links]) -> Vec<BrokenLink> {
    let kinds = [Traffic::Control, Traffic::Metadata];
    let mut broken: Vec<_> =
        all.iter().flat_map(|links| kinds.map(|it| links.broken_for(it))).flatten().collect();
    broken.sort_by_key(|link| (link.address.clone(), -link.duration_ms));
    broken.dedup_by(|one, other| one.address == other.address);
    broken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_link_is_broken_from_its_second_failure_until_it_is_no_longer_tried() {
        let links = Links::default();
        let faults = || -> Vec<_> { broken(&[&links, &links]).iter().map(|it| it.fault).collect() };
        for expected in [vec![], vec![LinkFault::Stalled]] {
            let mut attempt = links.begin(2, "b:1");
            attempt.traffic = Traffic::Metadata;
            tokio::time::sleep(LINK_UNTRIED_MAX / 2).await;
            drop(attempt);
            links.begin(2, "b:1").end(None);
            assert_eq!(faults(), expected);
        }
        tokio::time::sleep(LINK_UNTRIED_MAX).await;
        assert_eq!(faults(), []);
    }
}
