//! State machines that are kept in an internal topic, with one shard for each of its partitions that this broker leads. The decisions
//! are made by a [`Machine`], and [`ottla_drivers::shard`] joins it with its log; this module has the locks, the clocks and the tasks.
//!
//! A group's request takes these steps:
//!
//! 1. `Respond::via_group` has `__consumer_offsets` created if necessary. The handler finds the group's
//!    `Shard`: there is one for each partition of that topic that this broker leads, added and removed by the
//!    reconciler.
//! 2. Under the shard's lock, `drivers::shard::Driver::ask` passes the request to
//!    `groups::GroupShard::handle`, and performs the actions: replies, and records, which are appended as one
//!    batch with acks=all. So the log has the state machine's order.
//! 3. `Shard::run`, the shard's only task, first loads the log. Then it tells the state machine of committed
//!    records (`handle_stored`) and of deadlines (`tick_or_defer`). Offset commits and assignments are
//!    answered only after the commit. If other brokers may have coordinated meanwhile, the shard is reloaded.
//!
//! A read has no commit that would reveal a new leader. So it first waits for [`Shards::await_standing`].

mod clock;
mod group_expiry;
pub mod groups;
mod memory;
mod shard;
pub mod share_state;
pub mod transactions;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::disks::logs::Logs;
use ottla_broker_replicas::partitions::reconciler::{InternalPartition, InternalTopic};
use ottla_cluster::machine::{Client, DeletedTopics, Machine};
use ottla_cluster::timeouts::CONFIRM_MAX;
pub use ottla_drivers::placement;
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::records::Compression;
use ottla_protocol::wire::Str;
use ottla_transport::server::{ClientKey, ConnectionInfo};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::handler_response::HandlerResponse;
use crate::limits::{SHARD_LOADS_MAX, STANDING_POLL};
use clock::Clock;
use shard::Shard;

/// The broker's side of one kind of machine, which all its shards share: settings, memory, log lines and metrics. A shard's lock may be
/// held during any call.
pub trait Host: Send + Sync + 'static {
    type Machine: Machine<Reply: Send, Event: Send> + Send;
    const TOPIC: &'static str;

    /// An empty machine, for a shard that began in this epoch of its partition.
    fn machine(&self, epoch: LeaderEpoch) -> Self::Machine;
    fn before_request(&self, _machine: &mut Self::Machine, _client: &Client) {}
    /// A machine has grown, or shrunk, perhaps by a request of a client.
    fn count_held(&self, _grown_bytes: isize, _client: Option<&Client>) {}
    /// Other topics are deleted. The machine may be the empty one of a shard that is loading.
    fn delete_topics(_machine: &mut Self::Machine, _deleted: &DeletedTopics) {}
    /// A loaded machine replaces an empty one, or the reverse: passes on work that is not in the log.
    fn hand_over(_from: &Self::Machine, _to: &mut Self::Machine) {}
    /// `client` may have caused the event in the shard of `partition`.
    fn tell(
        &self,
        partition: &Arc<Partition>,
        event: &<Self::Machine as Machine>::Event,
        client: Option<&Client>,
    );
    fn loaded(&self, partition: &Partition, machine: &Self::Machine, records: u64, took: Duration);
    /// The log cannot be loaded, and the shard gives up.
    fn not_loaded(&self, partition: &Partition, error: &dyn Error);
}

type Request<H> = <<H as Host>::Machine as Machine>::Request;
type Reply<H> = <<H as Host>::Machine as Machine>::Reply;

/// This broker's shards of one topic.
pub struct Shards<H: Host> {
    context: Arc<ShardContext<H>>,
    /// Shards by partition. Guards nothing else; it is released before a shard is used.
    shards: Mutex<BTreeMap<i32, Arc<Shard<H>>>>,
    logs: Arc<Logs>,
    /// Where the shards' tasks run.
    runtime: Handle,
    tasks: TaskTracker,
}

/// State that all shards of a topic share.
struct ShardContext<H> {
    host: H,
    compression: Compression,
    load_buffer_bytes: usize,
    clock: Clock,
    /// Permits for loading shards; none before the logs are recovered.
    loads: Semaphore,
    /// Cancelled when the broker stops: writes in progress are finished, and nothing new begins.
    stop: CancellationToken,
}

impl<H: Host> Shards<H> {
    /// Starts without shards. Must be called inside the runtime in which the shards shall run.
    pub fn of(host: H, compression: Compression, load_buffer_bytes: usize, logs: Arc<Logs>) -> Self {
        let (clock, loads, stop) = (Clock::start(), Semaphore::new(0), CancellationToken::new());
        let context = Arc::new(ShardContext { host, compression, load_buffer_bytes, clock, loads, stop });
        Self {
            context,
            shards: Mutex::default(),
            logs,
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
        }
    }

    /// The shard of a partition, if this broker leads it.
    pub fn get(&self, index: i32) -> Option<Arc<Shard<H>>> {
        self.shards().get(&index).cloned()
    }

    /// Starts loading. To be called when the logs can be read.
    pub fn start(&self) {
        self.context.loads.add_permits(SHARD_LOADS_MAX);
    }

    fn shards(&self) -> MutexGuard<'_, BTreeMap<i32, Arc<Shard<H>>>> {
        self.shards.lock().expect("no code panics while it holds the shards")
    }

    /// All shards, in the order of their partitions.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Shard<H>>> {
        self.shards().values().cloned().collect()
    }

    /// Whether other brokers may coordinate some of these shards while this broker is isolated.
    #[must_use]
    pub fn are_isolated(&self) -> bool {
        self.all().iter().any(|shard| shard.is_isolated())
    }

    /// Whether a shard would answer reads although another broker may have taken it over.
    #[must_use]
    pub fn is_standing_in_doubt(&self, controller: &ControllerClient) -> bool {
        let mut shards =
            controller.partitions_in_doubt(H::TOPIC).into_iter().filter_map(|index| self.get(index));
        shards.any(|shard| !shard.is_isolated() && !shard.partition().is_stale_leader())
    }

    /// Waits until this broker knows whether it still has its shards: afterwards they either have the latest state, or refuse reads.
    /// It does not wait while the followers fetch and the heartbeats are answered. Cancel-safe.
    pub async fn await_standing(&self, controller: &ControllerClient) {
        let is_decided = async {
            while self.is_standing_in_doubt(controller) {
                tokio::time::sleep(STANDING_POLL).await;
            }
        };
        // A broker that was cut off has noticed it by the timeout, and a stopping one refuses reads.
        tokio::time::timeout(CONFIRM_MAX, self.context.stop.run_until_cancelled(is_decided)).await.ok();
    }

    /// Begins the stop: new requests are refused, writes in progress are finished and answered, and clients that wait for others are
    /// sent away.
    pub fn stop(&self) {
        self.context.stop.cancel();
        self.tasks.close();
    }

    /// Waits until the stop that [`Shards::stop`] began is complete.
    pub async fn stopped(&self) {
        self.tasks.wait().await;
    }
}

impl<H: Host> InternalTopic for Shards<H> {
    fn name(&self) -> &'static str {
        H::TOPIC
    }

    fn lead(&self, led: InternalPartition) {
        let key = led.partition.key();
        let index = key.index;
        if let Some(shard) = self.get(index).filter(|shard| shard.is_of(&led)) {
            shard.set_batch_bytes_max(led.batch_bytes_max);
            return;
        }
        let is_new = self.logs.directory_of(key).is_none();
        let epoch = led.epoch;
        let shard = Shard::new(self.context.clone(), led);
        if is_new {
            shard.serve(self.context.host.machine(epoch), Vec::new());
        }
        let before = self.shards().insert(index, shard.clone());
        if let Some(before) = before {
            before.resign();
        }
        self.tasks.spawn_on(shard.run(self.logs.repairs.subscribe()), &self.runtime);
    }

    fn resign(&self, index: i32) {
        let shard = self.shards().remove(&index);
        if let Some(shard) = shard {
            shard.resign();
        }
    }

    fn resign_all(&self) {
        let shards = std::mem::take(&mut *self.shards());
        for shard in shards.values() {
            shard.resign();
        }
    }

    fn delete_topics(&self, deleted: &DeletedTopics) {
        for shard in self.all() {
            shard.schedule(|machine| H::delete_topics(machine, deleted));
        }
    }
}

/// For requests that only wait for the disk: after `timeout` the client gets COORDINATOR_NOT_AVAILABLE, as in Kafka. What was written may
/// still take effect.
fn answered_within<T: 'static>(
    timeout: Duration,
    reply: HandlerResponse<Result<T, ErrorCode>>,
) -> HandlerResponse<Result<T, ErrorCode>> {
    match reply {
        HandlerResponse::Later(reply) => HandlerResponse::Later(Box::pin(async move {
            tokio::time::timeout(timeout, reply).await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
        })),
        reply => reply,
    }
}

/// The client's identity as it is stored with a group member. `host` has Java's format of addresses.
#[must_use]
pub fn client(id: Option<&Str>, connection: &ConnectionInfo) -> Client {
    Client {
        id: id.map(Str::detached).unwrap_or_default(),
        host: format!("/{}", connection.peer().ip()).into(),
        principal: connection.principal().unwrap_or_default().into(),
        connection: connection.id(),
    }
}

/// Whose share of a budget applies to the client.
#[must_use]
pub fn key_of(client: &Client) -> ClientKey {
    let principal = Some(&*client.principal).filter(|principal| !principal.is_empty());
    ClientKey::from_text(principal, client.host.trim_start_matches('/'))
}
