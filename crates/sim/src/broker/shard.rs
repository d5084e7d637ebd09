//! Hosts the shards of `ottla_drivers` for the partitions of an internal topic that a broker leads, and compares their machines with
//! their logs.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ottla_cluster::image::MetadataImage;
use ottla_cluster::machine::{Client, Machine, Now};
use ottla_drivers::load::{self, LoadError, NextStep, Settling};
use ottla_drivers::shard::{self, Asked, Commits, Driver, Stage};
use ottla_partition::Partition;
use ottla_partition::transactions::VerificationGuard;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::Compression;

use crate::env::Env;
use crate::history::History;
use crate::message::{Address, ClientAnswer, Correlation, Message};

/// After one in this many events, a machine is compared with one that is loaded from the whole log.
const RELOAD_ODDS: u64 = 3000;
const LOAD_AGAIN_MS: i64 = 100;
const LOAD_BUFFER_BYTES: usize = 8 << 10;

/// Checks that two machines have the same stored state.
pub(crate) type Comparison<M> = fn(&mut History, &mut Env, &M, &M);

/// What differs between the machines.
pub(crate) trait Hosted: Machine<Event: Display> + Sized {
    /// The name under which its loads are counted.
    const LOADS: &'static str;
    /// `None` if a running machine may differ from its log.
    const COMPARE: Option<Comparison<Self>>;

    /// The machine before the first record, for a shard that began in this epoch.
    fn initial(epoch: LeaderEpoch) -> Self;
    fn knowing_time(self, _is_known: bool) -> Self {
        self
    }
    fn see(&mut self, _image: &Arc<MetadataImage>) {}
    fn answer(env: &mut Env, reply: Self::Reply) -> ClientAnswer;
}

/// The broker that has the shards.
#[derive(Clone, Copy)]
pub(super) struct Host<'a> {
    pub id: BrokerId,
    pub address: Address,
    pub now: Now,
    pub is_time_known: bool,
    pub image: &'a Arc<MetadataImage>,
}

/// The node that waits for an answer, and the number of its request.
pub(super) type Asker = (Address, Correlation);

/// The only partition of an internal topic, while this broker leads it.
pub(super) struct Coordinator<M: Hosted>(Option<Shard<M>>);

struct Shard<M: Hosted> {
    partition: Arc<Partition>,
    driver: Driver<M, Asker>,
    outbox: Outbox<M>,
    settling: Option<Settling>,
    /// When it may try to load again.
    loads_at_ms: i64,
    /// A second machine, built from the log up to this offset, to compare with the first.
    twin: Option<(M, Offset)>,
}

struct Outbox<M: Hosted> {
    /// The epoch in which the shard began.
    epoch: LeaderEpoch,
    /// Events that the broker has not taken yet.
    told: Vec<M::Event>,
}

/// The simulation as a driver sees it.
struct Shell<'a, M: Hosted>(&'a mut Env, Host<'a>, &'a mut Outbox<M>);

impl<M: Hosted> shard::Host<M, Asker> for Shell<'_, M> {
    fn now(&self) -> Now {
        self.1.now
    }

    fn batch_settings(&self) -> (Compression, usize) {
        (Compression::None, 1 << 20)
    }

    fn empty_machine(&self) -> M {
        M::initial(self.2.epoch)
    }

    fn before_request(&self, machine: &mut M, _: &Client) {
        machine.see(self.1.image);
    }

    fn tell(&mut self, event: M::Event, _: Option<&Client>) {
        self.0.trace.tell(|| format!("broker {}: {event}", self.1.id));
        self.2.told.push(event);
    }

    fn reply(&mut self, to: Asker, reply: Result<M::Reply, ErrorCode>) {
        answer::<M>(self.0, self.1, to, reply);
    }
}

fn answer<M: Hosted>(
    env: &mut Env,
    host: Host<'_>,
    (to, correlation): Asker,
    reply: Result<M::Reply, ErrorCode>,
) {
    let answer = reply.map_or(ClientAnswer::NotCoordinator, |reply| M::answer(env, reply));
    env.send(host.address, to, Message::Answer(correlation, answer));
}

impl<M: Hosted> Default for Coordinator<M> {
    fn default() -> Self {
        Self(None)
    }
}

impl<M: Hosted> Coordinator<M> {
    /// Starts or stops coordinating, depending on the leader in the metadata.
    pub(super) fn coordinate(
        &mut self,
        env: &mut Env,
        host: Host<'_>,
        led: Option<(&Arc<Partition>, LeaderEpoch)>,
    ) {
        if led.is_some()
            && self.0.as_ref().is_some_and(|shard| shard.partition.has_led_since(shard.outbox.epoch))
        {
            return;
        }
        self.resign(env, host);
        self.0 = led.map(|(partition, epoch)| Shard {
            partition: partition.clone(),
            driver: Driver::new(partition.clone(), M::initial(epoch)),
            outbox: Outbox { epoch, told: Vec::new() },
            settling: None,
            loads_at_ms: 0,
            twin: None,
        });
    }

    pub(super) fn resign(&mut self, env: &mut Env, host: Host<'_>) {
        if let Some(mut shard) = self.0.take() {
            let shell = Shell(env, host, &mut shard.outbox);
            shard.driver.resign(&shell).dismiss(shell);
        }
    }

    /// Whether its log cannot be loaded until it is repaired, or an operator helps.
    pub(super) fn has_failed(&self) -> bool {
        self.0.as_ref().is_some_and(|shard| shard.driver.stage() == Stage::Failed)
    }

    /// The machine, if it may answer clients.
    pub(super) fn read(&self) -> Option<&M> {
        self.0.as_ref()?.driver.read().ok()
    }

    /// Has the machine handle a request. `guard` is for what it stores in the asker's transaction.
    pub(super) fn ask(
        &mut self,
        env: &mut Env,
        host: Host<'_>,
        asker: Option<Asker>,
        request: M::Request,
        guard: Option<VerificationGuard>,
    ) {
        let reply = match &mut self.0 {
            None => Err(ErrorCode::NotCoordinator),
            Some(Shard { driver, outbox, .. }) => {
                match driver.ask(Shell(env, host, outbox), &Client::default(), request, guard) {
                    Asked::Answered(reply) => reply,
                    Asked::Pending(id) => {
                        return asker.into_iter().for_each(|asker| driver.await_reply(id, asker));
                    }
                }
            }
        };
        if let Some(asker) = asker {
            answer::<M>(env, host, asker, reply);
        }
    }

    /// Called after every event. Returns the machine's events since the last call.
    pub(super) fn settle(&mut self, env: &mut Env, host: Host<'_>, history: &mut History) -> Vec<M::Event> {
        let Some(shard) = &mut self.0 else { return Vec::new() };
        if let Commits::Unloaded(unloaded) = shard.driver.handle_commits(Shell(env, host, &mut shard.outbox))
        {
            env.trace.count("shards given up");
            unloaded.dismiss(Shell(env, host, &mut shard.outbox));
            shard.twin = None;
        }
        if shard.driver.deadline_ms().is_some_and(|due_ms| due_ms <= host.now.mono_ms) {
            shard.driver.tick(Shell(env, host, &mut shard.outbox));
        }
        match shard.driver.stage() {
            Stage::Loading if shard.loads_at_ms <= host.now.mono_ms => {
                if let Err(error) = shard.load(env, host) {
                    shard.handle_load_error(env, host, &error);
                }
            }
            Stage::Serving => shard.compare_with_log(env, history),
            Stage::Failed => shard.driver.reload_if_repaired(),
            Stage::Loading | Stage::Stopping | Stage::Resigned => {}
        }
        std::mem::take(&mut shard.outbox.told)
    }
}

impl<M: Hosted> Shard<M> {
    fn load(&mut self, env: &mut Env, host: Host<'_>) -> Result<(), LoadError> {
        let mut settling =
            self.settling.take().map_or_else(|| load::open(&self.partition, host.now.wall_ms), Ok)?;
        let Poll::Ready(settled) = Pin::new(&mut settling).poll(&mut Context::from_waker(Waker::noop()))
        else {
            self.settling = Some(settling);
            return Ok(());
        };
        if settled.as_ref().is_err_and(|error| !self.driver.wants_preview(error)) {
            return settled;
        }
        let mut empty = M::initial(self.outbox.epoch).knowing_time(host.is_time_known);
        empty.see(host.image);
        let loaded = load::load(&self.partition, empty, LOAD_BUFFER_BYTES, || host.now, || false)?;
        if settled.is_err() {
            env.trace.count("previews");
            self.driver.preview(&Shell(env, host, &mut self.outbox), loaded.machine);
            return settled;
        }
        env.trace.count(M::LOADS);
        env.trace.tell(|| format!("broker {} has loaded {}", host.id, self.partition.key()));
        self.driver.serve(Shell(env, host, &mut self.outbox), loaded.machine, loaded.actions);
        Ok(())
    }

    fn handle_load_error(&mut self, env: &Env, host: Host<'_>, error: &LoadError) {
        assert!(!matches!(error, LoadError::Record(..)), "a machine cannot read what it wrote: {error}");
        let step = error.next_step(&self.partition);
        env.trace
            .tell(|| format!("broker {} cannot load {}: {error}: {step:?}", host.id, self.partition.key()));
        match step {
            NextStep::Retry => self.loads_at_ms = host.now.mono_ms + LOAD_AGAIN_MS,
            NextStep::AwaitEnd => self.loads_at_ms = i64::MAX,
            NextStep::Fail => self.driver.fail(),
        }
    }

    /// Whenever everything has been stored, the machine must be equal to what the log contains.
    fn compare_with_log(&mut self, env: &mut Env, history: &mut History) {
        let Some(compare) = M::COMPARE.filter(|_| self.driver.oldest_store().is_none()) else { return };
        let Some(end) = self.partition.with_open_log(|log| log.end_offset()) else { return };
        self.twin.take_if(|_| env.random.one_in(RELOAD_ODDS));
        if self.twin.as_ref().is_some_and(|(_, upto)| *upto == end) {
            return;
        }
        let (mut twin, upto) = self.twin.take().unwrap_or_else(|| (M::initial(self.outbox.epoch), Offset(0)));
        // If the log cannot be read now, it is read from the beginning next time.
        match replay(&mut twin, &self.partition, upto, end) {
            Some(Ok(())) => {
                compare(history, env, self.driver.machine(), &twin);
                self.twin = Some((twin, end));
            }
            // As the scrubber would.
            Some(Err(damaged)) if !self.partition.is_damaged() => {
                self.partition.confirm_damage(damaged);
            }
            Some(Err(_)) | None => {}
        }
    }
}

/// Replays the log between two offsets. `None` if it cannot be read now; the inner error is the offset of a damaged batch.
pub(crate) fn replay(
    machine: &mut impl Machine,
    partition: &Partition,
    from: Offset,
    upto: Offset,
) -> Option<Result<(), Offset>> {
    Some(match load::replay(machine, &crate::history::read(partition, from, upto)?, from) {
        Ok(_) => Ok(()),
        Err(LoadError::Batch(damaged, _)) => Err(damaged),
        Err(error) => panic!("a machine cannot read what it wrote: {error}"),
    })
}
