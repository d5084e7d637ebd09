//! The process of a real writer, and the means to run it one request at a time.

use std::cell::Cell;
use std::net::TcpListener;
use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::select;
use ottla_admin::schemas::{Decoder, Registry};
use ottla_client_sdk::registry::Remote;
use tokio::runtime::{Builder, Runtime};

use super::brokers::TOPIC;
use super::user::Response;
use super::world::{VIOLATION, World, step};
use crate::catalog::TableError;
use crate::commit::{Opening, Recovery, Table};
use crate::decoding::Decoding;
use crate::source::Source;
use crate::sync::writer::{Step, TableWriter};
use crate::sync::{Options, Shared};
use crate::tables::{Selection, Tables};
use crate::upsert::IndexMemory;
use crate::verify::{Verification, verify};

/// How far tokio's clock moves in each step. It runs the writer's timeouts, and is independent of `now_ms`.
const STEP: Duration = Duration::from_millis(250);

thread_local! {
    static CLOCK: Runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
}

/// A decoder needs the address of a registry, although no record has a schema id.
static REGISTRY: LazyLock<TcpListener> = LazyLock::new(|| TcpListener::bind("127.0.0.1:0").unwrap());

pub type Process = Pin<Box<dyn Future<Output = ()>>>;

fn poll<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Poll<T> {
    let output = CLOCK.with(|clock| {
        clock.block_on(tokio::time::advance(STEP));
        let _entered = clock.enter();
        future.poll(&mut Context::from_waker(Waker::noop()))
    });
    VIOLATION.take().map_or(output, |panic| std::panic::resume_unwind(panic))
}

/// Returns whether the process has ended.
pub fn advance(process: &mut Process) -> bool {
    poll(process.as_mut()).is_ready()
}

pub fn finish<T>(future: impl Future<Output = T>) -> T {
    let mut future = Box::pin(future);
    for _ in 0..20_000 {
        if let Poll::Ready(output) = poll(future.as_mut()) {
            return output;
        }
    }
    panic!("violation: the writer makes no progress");
}

pub async fn open(world: &Arc<World>, recovery: Option<Recovery>) -> Result<Table, TableError> {
    Table::open(&world.warehouse(), TOPIC, TOPIC, Opening { recovery, ..Opening::default() }).await
}

pub struct Writer {
    world: Arc<World>,
    shared: Arc<Shared>,
    writer: TableWriter,
}

impl Writer {
    pub fn new(world: &Arc<World>, recovery: Option<Recovery>) -> Writer {
        let selection = Selection { includes: Box::new(|_| true), table: None };
        let tables = Tables::of(Source(world.clone()), world.warehouse(), selection);
        let registry = Remote::parse(&format!("http://{}", REGISTRY.local_addr().unwrap())).unwrap();
        let decoding = Decoding::new(Decoder::new(Registry::remote(&registry)), String::new());
        let mut contents = world.get();
        let is_random = contents.is_concurrent;
        let options = Options {
            is_once: is_random && contents.below(4) == 0,
            commit_interval: Duration::from_secs(60),
            retry_max: Duration::MAX,
            has_maintenance: true,
            accepted: contents.user.accepted.clone(),
            recovery,
            is_upsert: contents.is_upsert,
            index_memory: IndexMemory::new(usize::MAX),
            group: String::new(),
        };
        let listing = contents.topic.listing();
        drop(contents);
        let shared = Shared::new(tables, listing, decoding, options, Box::new(drop), Arc::default());
        Writer { world: world.clone(), writer: TableWriter::new(shared.clone()), shared }
    }

    /// A handle such as the one that maintenance gets.
    pub fn table(&self) -> Table {
        self.writer.table.clone().unwrap()
    }

    /// Produces one record, and commits it without maintenance.
    pub fn append_one(&mut self) -> Result<(), TableError> {
        self.world.get().produce_keys(&[(0, false)], false);
        finish(self.catch_up())
    }

    pub async fn catch_up(&mut self) -> Result<(), TableError> {
        loop {
            let step = self.step().await;
            if step.error.is_some() || !step.has_more {
                return step.error.map_or(Ok(()), Err);
            }
        }
    }

    async fn step(&mut self) -> Step {
        let rows = self.writer.rows;
        let step = self.writer.step(TOPIC).await;
        if self.writer.rows > rows
            && let Some(oracle) = &self.world.get().oracle
        {
            let id = self.table().state.snapshot_id().unwrap();
            assert!(
                oracle.snapshots.contains_key(&id),
                "violation: the reported snapshot {id} was never committed"
            );
        }
        step
    }

    /// Returns `None` when the table is complete and maintained, or the option with which the user restarts.
    /// `to_maintain` passes a table to the maintenance in the background.
    async fn run(&mut self, to_maintain: &Cell<Option<Table>>) -> Option<Option<Recovery>> {
        loop {
            let Step { has_advanced, has_more, mut error } = self.step().await;
            let is_concurrent = self.world.get().is_concurrent;
            if is_concurrent && (has_advanced || error.is_none()) {
                to_maintain.set(Some(self.table()));
            }
            // Some writers stay, so that what they remember can become outdated.
            let may_stay = is_concurrent && !self.shared.options.is_once;
            let is_busy = error.is_some() || has_more || has_advanced;
            if !(is_busy || may_stay && self.world.below(8) > 0) {
                error = Some(maintain(self.table()).await.err()?);
            }
            if let Some(Response::Restart(recovery)) = error.as_ref().map(|it| self.world.get().respond(it)) {
                return Some(recovery);
            }
            if error.is_some() || !has_more && !has_advanced {
                self.shared.list().await.unwrap();
            }
        }
    }
}

pub async fn maintain(mut table: Table) -> Result<(), TableError> {
    while table.maintain().await? {}
    Ok(())
}

/// Runs until the table is complete and maintained, or until the user gives it up.
pub fn sync(world: &Arc<World>) -> Process {
    let world = world.clone();
    Box::pin(async move {
        let mut restart = Some(None);
        while let Some(recovery) = restart.filter(|_| !world.get().user.wants_new_table) {
            let (mut writer, to_maintain) = (Writer::new(&world, recovery), Cell::new(None));
            let background = async {
                loop {
                    if let Some(table) = to_maintain.take() {
                        // Its failures do not stop appends.
                        drop(maintain(table).await);
                    }
                    step().await;
                }
            };
            restart = select(Box::pin(writer.run(&to_maintain)), pin!(background)).await.factor_first().0;
        }
    })
}

/// Without further faults, a new writer must complete the table.
pub fn heal(world: &Arc<World>) {
    let mut contents = world.get();
    (contents.next_fault, contents.is_concurrent) = (None, false);
    contents.topic.heal();
    contents.deliver_late_requests();
    drop(contents);
    finish(sync(world));
    if world.get().user.wants_new_table {
        world.get().start_new_table();
        finish(sync(world));
    }
    world.get().check_healed();
}

pub fn verification(world: &Arc<World>) -> Verification {
    let shared = Writer::new(world, None).shared;
    finish(verify(&shared.tables, &shared.decoding, &shared.topic(TOPIC).unwrap()))
}
