//! Queues for work that occupies a thread for long. They limit how much of it runs simultaneously, and how much of that is for one client.
//! Unlike a budget they refuse nobody: a turn ends soon, so it is enough to decide who is next.

use std::num::NonZero;
use std::sync::Arc;
use std::time::Instant;

use ottla_transport::server::{ClientKey, Share, Shares};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{
    DECOMPRESSIONS_MAX, DESCRIPTIONS_MAX, FILTERED_LISTINGS_MAX, HINDERED_MAX, HINDERED_PAUSE,
    LONG_REQUESTS_MAX, LOOKUPS_MAX,
};

/// The broker's work queues.
#[derive(Debug)]
pub struct WorkQueues {
    /// Decompression of produced batches that are too large for the connection's thread, and decoding of their records.
    pub decompressions: WorkQueue,
    /// Offset lookups by timestamp.
    pub lookups: WorkQueue,
    /// DescribeLogDirs requests, which may have to open thousands of logs.
    pub descriptions: WorkQueue,
    /// Requests that take long, according to the table of APIs or their handler. They use at most half of the processors.
    pub requests: WorkQueue,
    /// Compiling and matching clients' regular expressions, on at most a quarter of the processors. No other request waits for that.
    pub patterns: WorkQueue,
    /// ListTransactions requests with a regular expression, which hold a list of all ids between their turns at [`WorkQueues::patterns`].
    pub filtered_listings: WorkQueue,
    /// Checkpoints written for requests, one at a time.
    pub checkpoints: Arc<Semaphore>,
}

impl Default for WorkQueues {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            decompressions: WorkQueue::new(processors.min(DECOMPRESSIONS_MAX)),
            lookups: WorkQueue::new(LOOKUPS_MAX),
            descriptions: WorkQueue::new(DESCRIPTIONS_MAX),
            requests: WorkQueue::new(processors.div_ceil(2).min(LONG_REQUESTS_MAX)),
            patterns: WorkQueue::new(processors.div_ceil(4).min(LONG_REQUESTS_MAX)),
            filtered_listings: WorkQueue::new(FILTERED_LISTINGS_MAX),
            checkpoints: Arc::new(Semaphore::new(1)),
        }
    }
}

/// Queue for one kind of work. Each client has as many places in it as there are simultaneous turns; its other requests wait for such a
/// place. So a new client does not wait for everything that another one has requested, while a single client can use all turns.
#[derive(Debug)]
pub struct WorkQueue {
    at_once: usize,
    permits: Arc<Semaphore>,
    /// Free places of each client that is in the queue.
    clients: Shares<Semaphore>,
}

/// Permission to do the work, until this is dropped.
#[derive(Debug)]
pub struct WorkPermit {
    permit: OwnedSemaphorePermit,
    _place: Place,
}

/// One of a client's places, until this is dropped.
#[derive(Debug)]
struct Place(Arc<Share<Semaphore>>);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.add_permits(1);
    }
}

impl WorkPermit {
    /// Does the work on a blocking thread. The turn lasts until the work is done, even if the client has disconnected.
    pub async fn run_blocking<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let working = move || {
            let _permit = self;
            work()
        };
        tokio::task::spawn_blocking(working).await.expect("work in turns does not panic")
    }
}

impl WorkQueue {
    /// A queue with this many simultaneous turns.
    #[must_use]
    pub fn new(at_once: usize) -> Self {
        Self { at_once, permits: Arc::new(Semaphore::new(at_once)), clients: Shares::default() }
    }

    /// Waits for the client's turn.
    pub async fn acquire(&self, client: ClientKey) -> WorkPermit {
        let places = self.clients.of(client, || Semaphore::new(self.at_once));
        places.acquire().await.expect("never closed").forget();
        let place = Place(places);
        let permit = self.permits.clone().acquire_owned().await.expect("never closed");
        WorkPermit { permit, _place: place }
    }

    /// Waits for a turn of the client at which `is_hindered` is false. After [`HINDERED_MAX`] it takes any turn.
    pub async fn acquire_unless(&self, client: &ClientKey, is_hindered: impl Fn() -> bool) -> WorkPermit {
        let began = Instant::now();
        loop {
            let permit = self.acquire(client.clone()).await;
            if !is_hindered() || began.elapsed() >= HINDERED_MAX {
                return permit;
            }
            drop(permit);
            tokio::time::sleep(HINDERED_PAUSE).await;
        }
    }

    /// Does the work on a blocking thread when it is the client's turn.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        client: ClientKey,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        self.acquire(client).await.run_blocking(work).await
    }

    /// Calls `work` on a blocking thread, once in each of the client's turns, until it has a result. The client keeps its place meanwhile,
    /// so that its other requests do not begin, and hold no memory.
    pub async fn run_in_turns<T: Send + 'static>(
        &self,
        client: ClientKey,
        mut work: impl FnMut() -> Option<T> + Send + 'static,
    ) -> T {
        let mut turn = self.acquire(client).await;
        loop {
            let result;
            let working = move || (work(), work, turn);
            (result, work, turn) =
                tokio::task::spawn_blocking(working).await.expect("work in turns does not panic");
            if let Some(result) = result {
                return result;
            }
            drop(turn.permit);
            turn.permit = self.permits.clone().acquire_owned().await.expect("never closed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn nobody_waits_for_all_that_another_asks_for() {
        let queue = WorkQueue::new(1);
        let done = Mutex::new(Vec::new());
        let work = async |client: u8, number: u8| {
            let _permit = queue.acquire(ClientKey::Network([10, 0, 0, client].into())).await;
            done.lock().unwrap().push(number);
        };
        let held = queue.acquire(ClientKey::User("alice".into())).await;
        tokio::join!(biased; work(1, 1), work(1, 2), work(1, 3), work(2, 4), async { drop(held) });
        assert_eq!(*done.lock().unwrap(), [1, 4, 2, 3]);
        let _held = queue.acquire(ClientKey::User("bob".into())).await;
        assert_eq!(queue.clients.count(), 1, "the other clients are forgotten");
    }

    #[tokio::test]
    async fn work_in_turns_lets_other_clients_go_between_but_not_its_own() {
        let (queue, done) = (WorkQueue::new(1), Arc::new(Mutex::new(String::new())));
        let work = |client: u8, name: char, mut turns: u8| {
            let done = done.clone();
            queue.run_in_turns(ClientKey::Network([10, 0, 0, client].into()), move || {
                done.lock().unwrap().push(name);
                turns -= 1;
                (turns == 0).then_some(())
            })
        };
        // Held until all are in line: the first could be done before the others have asked.
        let held = queue.acquire(ClientKey::Network([10, 0, 0, 3].into())).await;
        tokio::join!(biased; work(1, 'a', 3), work(1, 'b', 1), work(2, 'c', 1), async { drop(held) });
        assert_eq!(*done.lock().unwrap(), "acaab");
    }

    #[tokio::test]
    async fn a_hindered_client_leaves_its_turn_to_others() {
        let queue = WorkQueue::new(1);
        let client = |host| ClientKey::Network([10, 0, 0, host].into());
        let is_hindered = std::cell::Cell::new(true);
        let (first, second) = (client(1), client(2));
        let served = Mutex::new(Vec::new());
        let hindered = async {
            let _permit = queue.acquire_unless(&first, || is_hindered.get()).await;
            served.lock().unwrap().push(1);
        };
        let free = async {
            let _permit = queue.acquire(second).await;
            is_hindered.set(false);
            served.lock().unwrap().push(2);
        };
        tokio::join!(biased; hindered, free);
        assert_eq!(*served.lock().unwrap(), [2, 1]);
    }
}
