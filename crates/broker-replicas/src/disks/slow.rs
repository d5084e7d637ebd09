//! Keeps a slow disk from holding up the clients of other disks. A thread that has to wait for one first hands its other connections
//! to a new thread ([`blocking`]). Requests of which there may be thousands take turns at that, so that they need few threads.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, LockResult, Mutex, MutexGuard, TryLockError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ottla_partition::Partition;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::disks::logs::Logs;
use crate::limits::SLOW_DISK_TURNS;

/// How often an append checks whether its partition still outruns the disk.
const BACKLOG_CHECK: Duration = Duration::from_millis(5);
/// After so many checks it continues anyway: the disk may hang, and the client needs a response.
const BACKLOG_CHECKS_MAX: usize = 200;

/// Does work that waits for a disk. If this thread serves connections, another thread takes these over meanwhile.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let is_shared = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if Handle::try_current().is_ok_and(is_shared) { tokio::task::block_in_place(work) } else { work() }
}

/// Takes a lock that is held while a log is read: waiting for it may be waiting for a disk.
pub fn lock_held_in_reads<T>(mutex: &Mutex<T>) -> LockResult<MutexGuard<'_, T>> {
    match mutex.try_lock() {
        Ok(guard) => Ok(guard),
        Err(TryLockError::Poisoned(poisoned)) => Err(poisoned),
        Err(TryLockError::WouldBlock) => blocking(|| mutex.lock()),
    }
}

/// The turns of one log directory while it is slow.
pub(super) struct Turns {
    writes: Arc<Semaphore>,
    /// Apart from the writes: a reader waits for one partition's lock, and need not wait for all that is yet to be written.
    reads: Arc<Semaphore>,
}

impl Default for Turns {
    fn default() -> Self {
        let turns = || Arc::new(Semaphore::new(SLOW_DISK_TURNS));
        Self { writes: turns(), reads: turns() }
    }
}

/// Lasts until it is dropped, and must not be held across an await. `None` if none is needed.
pub type Turn = Option<OwnedSemaphorePermit>;

async fn take(turns: Option<Arc<Semaphore>>) -> Turn {
    Some(turns?.acquire_owned().await.expect("never closed"))
}

/// Waits for a turn to append to a partition on a slow disk, and while [`Partition::outruns_disk`].
pub async fn write_turn(logs: &Logs, partition: &Partition) -> Turn {
    for _ in 0..BACKLOG_CHECKS_MAX {
        if !partition.outruns_disk() {
            break;
        }
        tokio::time::sleep(BACKLOG_CHECK).await;
    }
    take(logs.turns(partition.key()).map(|turns| turns.writes.clone())).await
}

/// Waits until a request may lock its `partitions`: not at all, unless a slow write holds one of them.
pub(crate) fn read_turn(
    logs: &Logs,
    partitions: &mut dyn Iterator<Item = &Arc<Partition>>,
) -> impl Future<Output = Turn> + use<> {
    take(read_turns(logs, partitions))
}

fn read_turns<'a>(
    logs: &Logs,
    mut partitions: impl Iterator<Item = &'a Arc<Partition>>,
) -> Option<Arc<Semaphore>> {
    let held = partitions.find(|it| it.is_on_slow_disk() && it.write_under_way().is_some())?;
    Some(logs.turns(held.key())?.reads.clone())
}

/// A request's place in the line of those that need the lock of a partition during a slow write.
#[derive(Default)]
pub struct ReadTurn(Option<Pin<Box<dyn Future<Output = Turn> + Send>>>);

impl ReadTurn {
    /// [`read_turn`], for a future that needs a turn for each of its polls.
    pub fn poll<'a>(
        &mut self,
        context: &mut Context<'_>,
        logs: &Logs,
        partitions: impl Iterator<Item = &'a Arc<Partition>>,
    ) -> Poll<Turn> {
        if self.0.is_none()
            && let Some(turns) = read_turns(logs, partitions)
        {
            self.0 = Some(Box::pin(take(Some(turns))));
        }
        let Some(awaited) = &mut self.0 else { return Poll::Ready(None) };
        let turn = ready!(awaited.as_mut().poll(context));
        self.0 = None;
        Poll::Ready(turn)
    }
}

#[cfg(test)]
mod tests {
    use ottla_partition::append::Acks;
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_storage::pacing::Pacer;

    use super::*;
    use crate::disks::logs::fixtures::{self, DIRECTORY};

    #[test]
    fn waiting_for_a_lock_leaves_the_worker_to_other_tasks() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (mutex, (sender, ran)) = (Arc::new(Mutex::new(())), std::sync::mpsc::channel());
        let (_held, wanted) = (mutex.lock().unwrap(), mutex.clone());
        runtime.spawn(async move {
            tokio::spawn(async move { sender.send(()) });
            drop(lock_held_in_reads(&wanted));
        });
        assert_eq!(ran.recv_timeout(std::time::Duration::from_secs(20)), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn appends_pause_on_a_contended_disk_until_the_next_sync_or_the_time_limit() {
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(&vec![1; 1 << 20]), &[]).unwrap();
        let batch = builder.finish().unwrap();
        let (header, payload) = (BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..]);
        for (pacer, checks_max) in [(Pacer::fixed(1 << 20), BACKLOG_CHECKS_MAX), (Pacer::unpaced(), 0)] {
            let files = FaultyFiles::new();
            files.set_pacer(pacer);
            let logs = fixtures::logs(&files, &[DIRECTORY], &[]);
            let observer = fixtures::observer(logs.clone());
            // Only the test syncs.
            observer.syncs.stop();
            let partition = fixtures::led_alone(&logs, &observer, 0);
            let checks = async || {
                let began = tokio::time::Instant::now();
                drop(write_turn(&logs, &partition).await);
                (began.elapsed().as_millis() / BACKLOG_CHECK.as_millis()) as usize
            };
            for _ in 0..16 {
                assert_eq!(checks().await, 0);
                partition.append_as_leader(&header, payload, Acks::Leader, 0).unwrap();
            }
            assert_eq!(checks().await, checks_max);
            assert_eq!(tokio::join!(checks(), async { partition.flush_now() }).0, checks_max.min(1));
        }
    }
}
