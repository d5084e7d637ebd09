//! One partition of an internal topic and its state machine. Performs the machine's actions in their order, so that the log has that
//! order, and informs the machine about finished writes and the time.
//!
//! Its host [loads](crate::load) the log whenever the stage is [`Stage::Loading`], and calls [`Driver::serve`]. Then it calls
//! [`Driver::handle_commits`] when [`Driver::oldest_store`] may be finished, and [`Driver::tick`] at [`Driver::deadline_ms`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_cluster::machine::{Action, Actions, Client, Machine, Now, RequestId, StoreId};
use ottla_partition::append::Appended;
use ottla_partition::transactions::VerificationGuard;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::records::Compression;

use crate::load::LoadError;
use crate::store;

/// Finished writes that are processed in one call: all requests to the shard wait meanwhile.
const STORED_AT_ONCE_MAX: usize = 1000;

/// What a shard of the machine `M` needs of its broker. `A` is the way back to a client that waits for a reply.
pub trait Host<M: Machine, A> {
    fn now(&self) -> Now;
    /// How batches are compressed, and the size of the largest.
    fn batch_settings(&self) -> (Compression, usize);
    fn empty_machine(&self) -> M;
    /// A loaded machine replaces an empty one, or the reverse: passes on work that is not in the log.
    fn hand_over(&self, _from: &M, _to: &mut M) {}
    fn before_request(&self, _machine: &mut M, _client: &Client) {}
    /// The machine has grown, or shrunk, perhaps by a request of a client.
    fn count_held(&self, _grown_bytes: isize, _client: Option<&Client>) {}
    /// `client` may have caused the event.
    fn tell(&mut self, event: M::Event, client: Option<&Client>);
    fn reply(&mut self, to: A, reply: Result<M::Reply, ErrorCode>);
}

pub struct Driver<M: Machine, A> {
    partition: Arc<Partition>,
    stage: Stage,
    /// Empty unless it serves, stops or has a preview.
    machine: M,
    /// Whether the machine answers queries although the shard is still loading; see [`Driver::preview`].
    has_preview: bool,
    /// What the host was last told that the machine holds.
    held_bytes: usize,
    /// Clients that wait for a reply. The machine's reply removes the entry, whether or not the client is still connected.
    waiting: BTreeMap<RequestId, A>,
    next_request_id: u64,
    /// Writes whose outcome the machine has not received yet, in the order of the log.
    stores: VecDeque<Stored>,
    next_store_number: u64,
}

/// A write that is in the log, and may not be committed yet.
#[derive(Debug)]
pub struct Stored {
    /// Rises in the order of the log. Unlike `id`, it does not begin again when the machine is loaded again.
    pub number: u64,
    pub appended: Appended,
    /// The client that caused it.
    pub client: Option<Client>,
    id: StoreId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Loading,
    Serving,
    /// Writes in progress are finished, and new requests are refused.
    Stopping,
    /// The log cannot be loaded before it is repaired.
    Failed,
    Resigned,
}

impl Stage {
    fn check(self) -> Result<(), ErrorCode> {
        match self {
            Self::Serving => Ok(()),
            Self::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            Self::Failed => Err(ErrorCode::CoordinatorNotAvailable),
            Self::Stopping | Self::Resigned => Err(ErrorCode::NotCoordinator),
        }
    }
}

/// What has become of a request.
#[must_use]
pub enum Asked<Reply> {
    /// `Err` says why there is no reply.
    Answered(Result<Reply, ErrorCode>),
    /// To be passed to [`Driver::await_reply`] before any other call, unless nobody wants the reply.
    Pending(RequestId),
}

/// Where [`Driver::handle_commits`] has stopped.
#[must_use]
pub enum Commits<M: Machine, A> {
    /// The machine knows all outcomes that are known.
    Handled,
    /// More may follow, after requests have had a turn.
    More,
    /// Another broker seems to lead. This one may still continue, and its log may keep a write that the machine lacks. So everything has
    /// to be loaded again.
    Unloaded(Unloaded<M, A>),
}

/// A machine that is out of use, and the clients that wait for it.
#[must_use]
pub struct Unloaded<M: Machine, A> {
    machine: M,
    waiting: BTreeMap<RequestId, A>,
}

impl<M: Machine, A> Unloaded<M, A> {
    /// Tells all waiting clients to look for the coordinator again, and drops the machine's state. This may take long, and is a call
    /// of its own so that new requests can be refused meanwhile.
    pub fn dismiss(mut self, mut host: impl Host<M, A>) {
        for action in self.machine.resign() {
            if let Action::Reply { request_id, reply } = action
                && let Some(to) = self.waiting.remove(&request_id)
            {
                host.reply(to, Ok(reply));
            }
        }
        for to in self.waiting.into_values() {
            host.reply(to, Err(ErrorCode::NotCoordinator));
        }
    }
}

impl<M: Machine, A> Driver<M, A> {
    /// A shard that is loading.
    pub fn new(partition: Arc<Partition>, empty_machine: M) -> Self {
        Self {
            partition,
            stage: Stage::Loading,
            machine: empty_machine,
            has_preview: false,
            held_bytes: 0,
            waiting: BTreeMap::new(),
            next_request_id: 0,
            stores: VecDeque::new(),
            next_store_number: 0,
        }
    }

    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// The machine, whether or not clients may see it. For them there is [`Driver::read`].
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Writes whose outcome the machine has not received yet, in the order in which it will.
    pub fn stores(&self) -> impl DoubleEndedIterator<Item = &Stored> {
        self.stores.iter()
    }

    pub fn oldest_store(&self) -> Option<&Stored> {
        self.stores.front()
    }

    /// By the monotonic clock.
    pub fn deadline_ms(&self) -> Option<i64> {
        self.machine.next_deadline_ms().filter(|_| self.stage == Stage::Serving)
    }

    /// The machine, if it may answer clients. It may not when another broker may coordinate, even if this one was not notified: the
    /// partition's leader is stale or isolated. Then the state here is outdated.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR.
    pub fn read(&self) -> Result<&M, ErrorCode> {
        if self.partition.is_isolated() || self.partition.is_stale_leader() {
            return Err(ErrorCode::NotCoordinator);
        }
        if self.has_preview && self.stage == Stage::Loading {
            return Ok(&self.machine);
        }
        self.stage.check().map(|()| &self.machine)
    }

    /// Has the machine handle a request. Under `guard`, it may open a transaction in the shard's partition.
    pub fn ask(
        &mut self,
        mut host: impl Host<M, A>,
        client: &Client,
        request: M::Request,
        guard: Option<VerificationGuard>,
    ) -> Asked<M::Reply> {
        if let Err(code) = self.read() {
            return Asked::Answered(Err(code));
        }
        if self.stage == Stage::Loading {
            // There is only a preview, because too few replicas are in sync.
            return Asked::Answered(Err(ErrorCode::CoordinatorNotAvailable));
        }
        let request_id = RequestId(self.next_request_id);
        self.next_request_id += 1;
        host.before_request(&mut self.machine, client);
        let actions = self.machine.handle(host.now(), request_id, client, request);
        let reply = self.perform(&mut host, actions, Some(client), Some((request_id, guard)));
        reply.map_or(Asked::Pending(request_id), |reply| Asked::Answered(Ok(reply)))
    }

    /// [`Host::reply`] will be called exactly once for `asker`, at the latest by [`Unloaded::dismiss`].
    pub fn await_reply(&mut self, request_id: RequestId, asker: A) {
        self.waiting.insert(request_id, asker);
    }

    /// Gives the machine work for its next ticks. While the log is loaded, only what [`Host::hand_over`] passes on is kept.
    pub fn schedule(&mut self, work: impl FnOnce(&mut M)) {
        if matches!(self.stage, Stage::Loading | Stage::Serving) {
            work(&mut self.machine);
        }
    }

    /// Accepts requests from now on, with a loaded machine that has requested `actions`.
    pub fn serve(&mut self, mut host: impl Host<M, A>, mut machine: M, actions: Actions<M>) {
        if self.stage == Stage::Loading {
            host.hand_over(&self.machine, &mut machine);
            (self.machine, self.stage) = (machine, Stage::Serving);
            self.perform(&mut host, actions, None, None);
        }
    }

    /// Whether the host should load the log for [`Driver::preview`], although [settling](crate::load::Settling) has failed with `error`.
    pub fn wants_preview(&self, error: &LoadError) -> bool {
        let lacks_replicas =
            matches!(error, LoadError::Partition(PartitionError::NotEnoughReplicasAfterAppend { .. }));
        lacks_replicas && !self.has_preview
    }

    /// Answers queries, such as those for committed offsets, from a log whose end cannot be committed because too few replicas are in
    /// sync. An eligible replica may lack that end and lead next, so the machine must not act on it: it gets no requests and no ticks, and
    /// the host continues to load.
    pub fn preview(&mut self, host: &impl Host<M, A>, mut machine: M) {
        if self.stage == Stage::Loading {
            host.hand_over(&self.machine, &mut machine);
            (self.machine, self.has_preview) = (machine, true);
            self.count_held(host, None);
        }
    }

    /// The log cannot be loaded.
    pub fn fail(&mut self) {
        if self.stage == Stage::Loading {
            self.stage = Stage::Failed;
        }
    }

    /// Has a shard that has failed loaded again, unless its log is still known to be damaged. To be called after a repair.
    pub fn reload_if_repaired(&mut self) {
        if self.stage == Stage::Failed && !self.partition.is_damaged() {
            self.stage = Stage::Loading;
        }
    }

    /// Informs the machine about writes with a known outcome, in the order of the log.
    pub fn handle_commits(&mut self, mut host: impl Host<M, A>) -> Commits<M, A> {
        for _ in 0..STORED_AT_ONCE_MAX {
            let Some(Stored { appended, .. }) = self.stores.front() else { return Commits::Handled };
            let outcome = match self.partition.is_committed(appended.next_offset, appended.epoch) {
                Ok(true) => Ok(()),
                Ok(false) => return Commits::Handled,
                Err(PartitionError::NotLeader) if self.stage == Stage::Serving => {
                    return Commits::Unloaded(self.unload(&host, Stage::Loading));
                }
                Err(error) => Err(store::of_partition(&error)),
            };
            let Stored { id, client, .. } = self.stores.pop_front().expect("it was just there");
            let actions = self.machine.handle_stored(host.now(), id, outcome);
            self.perform(&mut host, actions, client.as_ref(), None);
        }
        Commits::More
    }

    pub fn tick(&mut self, mut host: impl Host<M, A>) {
        if self.stage == Stage::Serving {
            let actions = self.machine.tick_or_defer(host.now());
            self.perform(&mut host, actions, None, None);
        }
    }

    /// Clients that are refused while this broker is isolated cannot keep their sessions. So the state is dropped and loaded again
    /// afterwards, which gives them full sessions. To be called before a tick, and after such a refusal.
    pub fn unload_if_isolated(&mut self, host: &impl Host<M, A>) -> Option<Unloaded<M, A>> {
        let unloads = self.stage == Stage::Serving && self.partition.is_isolated();
        unloads.then(|| self.unload(host, Stage::Loading))
    }

    /// Refuses new requests from here on, while writes in progress are finished. [`Driver::resign`] has to follow.
    pub fn stop(&mut self) {
        if self.stage != Stage::Resigned {
            self.stage = Stage::Stopping;
        }
    }

    /// Ends the shard when this broker no longer leads the partition.
    pub fn resign(&mut self, host: &impl Host<M, A>) -> Unloaded<M, A> {
        self.unload(host, Stage::Resigned)
    }

    fn unload(&mut self, host: &impl Host<M, A>, stage: Stage) -> Unloaded<M, A> {
        (self.stage, self.has_preview) = (stage, false);
        let machine = std::mem::replace(&mut self.machine, host.empty_machine());
        host.hand_over(&machine, &mut self.machine);
        self.stores.clear();
        self.count_held(host, None);
        Unloaded { machine, waiting: std::mem::take(&mut self.waiting) }
    }

    /// Performs the machine's actions, which a request of `client` may have caused. `asked` is the request that the machine has just
    /// handled: its reply is returned instead of sent.
    fn perform(
        &mut self,
        host: &mut impl Host<M, A>,
        actions: Actions<M>,
        client: Option<&Client>,
        asked: Option<(RequestId, Option<VerificationGuard>)>,
    ) -> Option<M::Reply> {
        let (asked, guard) = (asked.map(|(id, _)| id), asked.and_then(|(_, guard)| guard));
        let (codec, most) = host.batch_settings();
        let mut own_reply = None;
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            let append = |records, transaction| {
                store::append(&self.partition, records, transaction, codec, most, host.now().wall_ms)
            };
            let (id, appended) = match action {
                Action::Store { id, ref records } => (id, append(records, None)),
                Action::StoreInTransaction { id, producer, ref records } => {
                    (id, append(records, Some((producer, guard))))
                }
                Action::StoreMarker { id, marker } => {
                    (id, store::append_marker(&self.partition, &marker, host.now().wall_ms))
                }
                Action::Reply { request_id, reply } => {
                    if asked == Some(request_id) {
                        own_reply = Some(reply);
                    } else if let Some(to) = self.waiting.remove(&request_id) {
                        host.reply(to, Ok(reply));
                    }
                    continue;
                }
                Action::Tell(event) => {
                    host.tell(event, client);
                    continue;
                }
            };
            match appended {
                Ok(appended) => {
                    let number = self.next_store_number;
                    self.next_store_number += 1;
                    self.stores.push_back(Stored { number, appended, client: client.cloned(), id });
                }
                // It is not in the log, so the machine can be informed before earlier writes are finished.
                Err(error) => actions.extend(self.machine.handle_stored(host.now(), id, Err(error))),
            }
        }
        self.count_held(host, client);
        own_reply
    }

    /// Notes how much the machine holds now; `client` is the one that made it grow, or shrink.
    fn count_held(&mut self, host: &impl Host<M, A>, client: Option<&Client>) {
        let before = std::mem::replace(&mut self.held_bytes, self.machine.held_bytes());
        host.count_held(self.held_bytes.wrapping_sub(before).cast_signed(), client);
    }
}
