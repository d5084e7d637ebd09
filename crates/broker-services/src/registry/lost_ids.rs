//! Keeps the ids that `_schemas` has lost, as in an unclean election, from being given again: records that carry one would be decoded with
//! another schema. Each broker remembers the highest ids that it has seen. A new leader asks all of them, and stores those that its log lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse, RegistryFetch};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};
use ottla_registry::{Record, TOPIC};
use tokio::time::{Instant, timeout, timeout_at};

use super::following::{Followed, Position};
use super::peers::Question;
use super::{SchemaRegistry, Unavailable};
use crate::limits::{
    REGISTRY_FENCED_IDS_WAIT_MAX, REGISTRY_IDS_WAIT_MAX, REGISTRY_RESERVATIONS_MAX, REGISTRY_WRITE_MAX,
};

/// As the offset of a fetch, it asks any broker for a [`Report`] in JSON.
pub(super) const SEEN_IDS: i64 = -1;

/// The leader epoch that a broker knows, and the highest id of each context that it has seen.
type Report = (i32, BTreeMap<String, i32>);

/// What earlier states had, of this broker and of those that it has asked.
#[derive(Default)]
pub(super) struct SeenIds {
    topic_id: Uuid,
    /// By context.
    highest: BTreeMap<String, i32>,
    /// Who need not be asked again in that epoch, with whether it was fenced.
    asked: BTreeSet<(LeaderEpoch, BrokerId, bool)>,
}

impl SeenIds {
    fn raise(&mut self, ids: impl IntoIterator<Item = (impl Into<String>, i32)>) {
        for (context, id) in ids {
            let highest = self.highest.entry(context.into()).or_default();
            *highest = id.max(*highest);
        }
    }
}

impl SchemaRegistry {
    /// To be called before the topic is read anew.
    pub(super) fn remember_ids(&self) {
        if let Some(followed) = self.following.published() {
            self.seen_in(followed.position.topic_id).raise(followed.registry.highest_ids());
        }
    }

    pub(super) fn tell_seen_ids(&self, topic_id: Uuid) -> CallRegistryResponse {
        let leader_epoch = self.leader_epoch();
        self.remember_ids();
        let seen = self.seen();
        let highest = if seen.topic_id == topic_id { seen.highest.clone() } else { BTreeMap::new() };
        let report: Report = (leader_epoch.0, highest);
        let body = serde_json::to_vec(&report).expect("its keys are strings");
        CallRegistryResponse { body: body.into(), ..Default::default() }
    }

    /// The latest state, which gives no id that a broker has seen. The caller leads, and holds `writer`.
    pub(super) async fn reserve_lost_ids(self: &Arc<Self>) -> Result<Arc<Followed>, Unavailable> {
        loop {
            let followed = self.latest().await?;
            self.ask_for_ids(followed.position).await?;
            let records = self.reservations(&followed);
            if records.is_empty() {
                return Ok(followed);
            }
            match self.store(followed.position, &records).await {
                // Nothing of the client's change is stored yet.
                Err(Unavailable::Unconfirmed) => return Err(Unavailable::NoLeader),
                stored => stored?,
            }
            tracing::warn!(
                contexts = records.len(),
                "{TOPIC} has lost schemas: their ids are not given again, and records with those ids cannot be decoded until the schemas are imported"
            );
        }
    }

    /// If this broker leads, it does not wait for a write: those who remember the ids may have restarted by then.
    pub(super) async fn look_for_lost_ids(self: &Arc<Self>, followed: &Followed) {
        if self.ask_for_ids(followed.position).await.is_ok()
            && !self.reservations(followed).is_empty()
            && matches!(self.read_only().await, Ok(None))
        {
            let _writer = self.writer.lock().await;
            let reserved = timeout(REGISTRY_WRITE_MAX, self.reserve_lost_ids()).await;
            if let Err(why) = reserved.unwrap_or(Err(Unavailable::Unconfirmed)) {
                self.warn("the schema registry cannot reserve the ids of lost schemas yet", &why);
            }
        }
    }

    /// Fails unless this broker leads, and has heard from all that are not fenced.
    async fn ask_for_ids(&self, position: Position) -> Result<(), Unavailable> {
        self.led_at(position)?;
        let Position { topic_id, leader_epoch, .. } = position;
        // The first leader has all that was ever written.
        if leader_epoch.0 == 0 {
            return Ok(());
        }
        self.seen_in(topic_id).asked.retain(|(epoch, ..)| *epoch >= leader_epoch);
        let fetch = Some(RegistryFetch { topic_id, offset: SEEN_IDS, ..Default::default() });
        let request = CallRegistryRequest { fetch, ..Default::default() };
        let (image, began) = (self.partitions.image(), Instant::now());
        let questions: Vec<_> = image
            .brokers()
            .filter(|it| it.id.0 != self.partitions.config.node_id)
            .filter(|it| !self.seen().asked.contains(&(leader_epoch, it.id, it.fenced)))
            .map(|it| (it.id, it.fenced, self.queues.ask(it.id, Question(request.clone()))))
            .collect();
        let mut outcome = Ok(());
        for (broker, is_fenced, answer) in questions {
            let wait = if is_fenced { REGISTRY_FENCED_IDS_WAIT_MAX } else { REGISTRY_IDS_WAIT_MAX };
            let response = timeout_at(began + wait, answer).await.ok().flatten();
            self.led_at(position)?;
            let is_heard = match response.and_then(|it| serde_json::from_slice::<Report>(&it.body).ok()) {
                Some((known_epoch, highest)) => {
                    self.seen_in(topic_id).raise(highest);
                    // Otherwise it may yet read more from the previous leader.
                    known_epoch >= leader_epoch.0
                }
                None if is_fenced => false,
                None => {
                    let why =
                        format!("broker {} is not fenced, and does not say which ids it has seen", broker.0);
                    self.warn("changes of schemas have to wait", &why);
                    false
                }
            };
            if is_heard || is_fenced {
                self.seen_in(topic_id).asked.insert((leader_epoch, broker, is_fenced));
            } else {
                outcome = Err(Unavailable::NoLeader);
            }
        }
        outcome
    }

    fn reservations(&self, followed: &Followed) -> Vec<Record> {
        let seen = self.seen_in(followed.position.topic_id);
        let lost =
            seen.highest.iter().filter_map(|(context, id)| followed.registry.reserve_ids(context, *id));
        lost.take(REGISTRY_RESERVATIONS_MAX).collect()
    }

    /// A topic that was made anew counts its ids anew.
    fn seen_in(&self, topic_id: Uuid) -> MutexGuard<'_, SeenIds> {
        let mut seen = self.seen();
        if seen.topic_id != topic_id {
            *seen = SeenIds { topic_id, ..SeenIds::default() };
        }
        seen
    }

    fn seen(&self) -> MutexGuard<'_, SeenIds> {
        self.seen_ids.lock().expect("no code panics while it holds the ids")
    }
}
