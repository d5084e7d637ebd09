//! The share partitions that this broker leads and that members have asked for. They have no task or timer of their own: one sweep looks
//! after all.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use ottla_broker_clients::admission::budget::Budget;
use ottla_broker_clients::metrics::budgets::Limit;
use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_broker_node::limits::{SHARE_PARTITIONS_BYTES_MAX, SHARE_SESSIONS_BYTES_MAX};
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::image::{MetadataImage, Resource};
use ottla_cluster::share::SharePartitionKey;
use ottla_cluster::share::settings::ShareSettings;
use ottla_groups::limits::SHOWN_BYTES_MAX;
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::explain_clients::BlockedDeadLetters;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::wire::Str;
use ottla_transport::server::{ClientKey, ConnectionInfo};

use super::dead_letters::DeadLetterWriter;
use super::deliveries::Deliveries;
use super::persister::Persister;
use super::sessions::{Member, PartitionId, ShareSessions};
use crate::limits::{BLOCKED_DEAD_LETTERS_LISTED_MAX, SHARE_RESET_CHECK_MS, SHARE_RESET_CHECKS_MAX};
use crate::peers::Peers;

/// What all share partitions use.
pub(super) struct Services {
    pub partitions: Arc<Partitions>,
    pub persister: Arc<Persister>,
    /// It owns the tasks that wait for the coordinator and for dead-letter topics.
    pub peers: Arc<Peers>,
    pub dead_letters: DeadLetterWriter,
    started: Instant,
}

impl Services {
    pub(super) fn note_no_room(&self, group_id: &str, client: &ClientKey) {
        let what = format_args!(
            "records for share group {:?} have to wait, for lack of memory for deliveries: raise queued.max.request.bytes",
            &group_id[..group_id.floor_char_boundary(SHOWN_BYTES_MAX)]
        );
        self.partitions.metrics.refusals.note(BudgetKind::ShareDeliveries, Some(client), what);
    }

    /// The monotonic clock of locks.
    pub(super) fn now_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

type Groups = HashMap<Str, BTreeMap<PartitionId, Arc<Deliveries>>>;

/// See the module.
pub struct SharePartitions {
    pub sessions: ShareSessions,
    services: Arc<Services>,
    /// Never held while a share partition is locked.
    groups: Mutex<Groups>,
    bytes: Arc<Budget>,
}

impl SharePartitions {
    pub fn new(
        partitions: Arc<Partitions>,
        persister: Arc<Persister>,
        peers: Arc<Peers>,
        controller: ControllerClient,
    ) -> Arc<Self> {
        let config = partitions.config.clone();
        let bytes_max = config.budget(SHARE_PARTITIONS_BYTES_MAX);
        let bytes = Budget::new(&partitions.metrics.budgets, Limit::SHARE_DELIVERIES, bytes_max);
        let dead_letters = DeadLetterWriter::new(partitions.clone(), controller, peers.clone());
        Arc::new(Self {
            sessions: ShareSessions::new(
                config.share_sessions_max,
                config.budget(SHARE_SESSIONS_BYTES_MAX),
                partitions.metrics.clone(),
            ),
            services: Arc::new(Services {
                partitions,
                persister,
                peers,
                dead_letters,
                started: Instant::now(),
            }),
            groups: Mutex::default(),
            bytes,
        })
    }

    /// The effective settings of a group.
    pub fn settings(&self, image: &MetadataImage, group_id: &str) -> Arc<ShareSettings> {
        let config = &self.services.partitions.config;
        let layers = image.layers(&Resource::Group(group_id.into()), BrokerId(config.node_id), &config.fixed);
        Arc::new(ShareSettings::resolve(&layers))
    }

    /// What is known of a group's deliveries in the present leadership.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER.
    pub fn find(
        &self,
        group_id: &Str,
        id: PartitionId,
        partition: &Arc<Partition>,
    ) -> Result<Option<Arc<Deliveries>>, ErrorCode> {
        let epoch = self.leader_epoch(partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let Some(found) = self.cached(group_id, id) else { return Ok(None) };
        if found.leader_epoch > epoch {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if Arc::ptr_eq(&found.partition, partition) && found.is_led_in(epoch) && !found.is_retired() {
            return Ok(Some(found));
        }
        self.remove(&found);
        Ok(None)
    }

    /// [`SharePartitions::find`], or new deliveries, whose state is read when they are first used. Their memory counts for `client`.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER; UNKNOWN_SERVER_ERROR without memory, which is the only fitting code that Java's consumer survives.
    pub fn find_or_add(
        &self,
        group_id: &Str,
        id: PartitionId,
        partition: &Arc<Partition>,
        settings: &Arc<ShareSettings>,
        client: &ClientKey,
    ) -> Result<Arc<Deliveries>, ErrorCode> {
        if let Some(found) = self.find(group_id, id, partition)? {
            return Ok(found);
        }
        let epoch = self.leader_epoch(partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let Some(memory) = self.bytes.reserve(client, Deliveries::EMPTY_BYTES) else {
            self.services.note_no_room(group_id, client);
            return Err(ErrorCode::UnknownServerError);
        };
        let key = SharePartitionKey { group_id: group_id.clone(), topic_id: id.0, partition: id.1 };
        let new = || {
            Deliveries::new(key, partition.clone(), epoch, settings.clone(), memory, self.services.clone())
        };
        Ok(self.lock().entry(group_id.clone()).or_default().entry(id).or_insert_with(new).clone())
    }

    /// Has the stored state read again before more is delivered, since a member begins to fetch these partitions. Offsets are reset and
    /// deleted only while a group is empty, and their leaders are not told.
    pub fn revalidate(&self, group_id: &Str, ids: &[PartitionId]) {
        ids.iter().filter_map(|id| self.cached(group_id, *id)).for_each(|found| found.revalidate());
    }

    /// Ends the locks of a member whose session has ended, except in the partitions of its other sessions.
    pub fn release(&self, member: &Member) {
        let kept = self.sessions.partitions_of(&(member.group_id.clone(), member.id.clone()));
        let all = self.of_group(&member.group_id);
        let ended = all.iter().filter(|it| !kept.contains(&(it.key.topic_id, it.key.partition)));
        ended.for_each(|deliveries| deliveries.release(&member.id));
    }

    /// The first of a group's partitions whose dead letters cannot be written.
    pub fn blocked_dead_letters(&self, group_id: &Str) -> Vec<BlockedDeadLetters> {
        let all = self.of_group(group_id);
        all.iter().filter_map(|it| it.blocked_dead_letters()).take(BLOCKED_DEAD_LETTERS_LISTED_MAX).collect()
    }

    /// Ends the sessions of a connection that has closed.
    pub fn closed(&self, connection: &ConnectionInfo) {
        self.sessions.close(connection).iter().for_each(|member| self.release(member));
    }

    /// Ends locks whose time is over, repeats what has failed, and forgets what is idle or led by another broker.
    pub fn sweep(&self) {
        let all: Vec<_> = self.lock().values().flat_map(BTreeMap::values).cloned().collect();
        let (mut kept, mut locks) = (0, 0);
        for deliveries in &all {
            let is_led =
                self.leader_epoch(&deliveries.partition).is_some_and(|epoch| deliveries.is_led_in(epoch));
            match is_led.then(|| deliveries.sweep()).flatten() {
                Some(locked) => (kept, locks) = (kept + 1, locks + locked),
                None => self.remove(deliveries),
            }
        }
        self.check_for_resets(&all);
        let metrics = &self.services.partitions.metrics.share;
        metrics.partitions.store(kept, Ordering::Relaxed);
        metrics.locks.store(locks, Ordering::Relaxed);
        metrics.sessions.store(self.sessions.count() as u64, Ordering::Relaxed);
    }

    /// A session can stay open while its member leaves and rejoins, and then causes no [`Self::revalidate`].
    /// The share partitions that have waited longest are checked first.
    fn check_for_resets(&self, all: &[Arc<Deliveries>]) {
        let due_ms = self.services.now_ms() - SHARE_RESET_CHECK_MS;
        let times = all.iter().filter_map(|deliveries| Some((deliveries.quiet_since_ms()?, deliveries)));
        let mut due: Vec<_> = times.filter(|(since_ms, _)| *since_ms <= due_ms).collect();
        due.sort_unstable_by_key(|(since_ms, _)| *since_ms);
        for (_, deliveries) in due.into_iter().take(SHARE_RESET_CHECKS_MAX) {
            deliveries.check_for_reset();
        }
    }

    fn leader_epoch(&self, partition: &Partition) -> Option<LeaderEpoch> {
        let me = BrokerId(self.services.partitions.config.node_id);
        partition.leader().filter(|led| led.leader == me).map(|led| led.epoch)
    }

    fn of_group(&self, group_id: &Str) -> Vec<Arc<Deliveries>> {
        self.lock().get(group_id).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    fn cached(&self, group_id: &Str, id: PartitionId) -> Option<Arc<Deliveries>> {
        self.lock().get(group_id)?.get(&id).cloned()
    }

    fn remove(&self, deliveries: &Arc<Deliveries>) {
        deliveries.retire();
        let SharePartitionKey { group_id, topic_id, partition } = &deliveries.key;
        let (mut groups, id) = (self.lock(), (*topic_id, *partition));
        let Some(group) = groups.get_mut(group_id) else { return };
        if group.get(&id).is_some_and(|cached| Arc::ptr_eq(cached, deliveries)) {
            group.remove(&id);
        }
        if group.is_empty() {
            groups.remove(group_id);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Groups> {
        self.groups.lock().expect("no code panics while it holds the share partitions")
    }
}
