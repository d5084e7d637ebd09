//! Concurrent consumers that are killed, closed and joined by others, against any broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_client_sdk::{
    Client, ConcurrentConsumer, ConsumerRecord, ErrorCode, GroupOptions, HandlerError, NewTopic,
    RebalanceListener, Record, TopicPartition,
};

use super::{Rebalancing, delivered, until};
use crate::random::Rng;

const PARTITIONS: i32 = 4;
const KEYS: usize = 40;
const RECORDS_PER_STEP: usize = 300;

/// What the handlers have seen. They only note breaches, since a handler's panic would be retried.
#[derive(Default)]
struct History {
    /// By member, partition and key: the last record that has begun in the current assignment, and whether it has finished.
    lanes: BTreeMap<(usize, i32, Vec<u8>), (i64, bool)>,
    overtakings: Vec<String>,
    finished: BTreeSet<(i32, i64)>,
    /// Records that have finished after a later one of their partition.
    late: usize,
    attempts: u64,
}

#[derive(Clone, Default)]
struct Witness {
    history: Arc<Mutex<History>>,
    member: usize,
}

impl RebalanceListener for Witness {
    fn assigned(&self, partitions: &[TopicPartition]) {
        let is_new = |index| partitions.iter().any(|place| place.partition == index);
        self.history().lanes.retain(|(member, index, _), _| *member != self.member || !is_new(*index));
    }
}

impl Witness {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no panic under this lock")
    }

    fn start(&self, member: usize, options: &GroupOptions) -> ConcurrentConsumer {
        let witness = Witness { member, ..self.clone() };
        let options = options.clone().listener(witness.clone()).concurrent(16).attempts_max(u32::MAX);
        let options = options.retry_backoff(Duration::from_millis(5), Duration::from_millis(20));
        options.start(move |record| witness.clone().handle(record)).expect("valid options")
    }

    /// Takes a random time, a few times much longer than a commit, and fails in one attempt of ten.
    async fn handle(self, record: ConsumerRecord) -> Result<(), HandlerError> {
        let (partition, offset) = (record.partition(), record.offset());
        let lane = (self.member, partition, record.key().expect("a key").to_vec());
        let mut rng = {
            let mut history = self.history();
            if let Some((last, has_finished)) = history.lanes.insert(lane.clone(), (offset, false))
                && !(if has_finished { offset > last } else { offset == last })
            {
                history
                    .overtakings
                    .push(format!("{lane:?}: {offset} after {last}, finished: {has_finished}"));
            }
            history.attempts += 1;
            Rng(history.attempts)
        };
        let millis = if rng.below(40) == 0 { 300 } else { rng.below(20) };
        tokio::time::sleep(Duration::from_millis(millis as u64)).await;
        if rng.below(10) == 0 {
            return Err("bad luck".into());
        }
        let mut history = self.history();
        history.lanes.insert(lane, (offset, true));
        history.late += history.finished.range((partition, offset + 1)..(partition + 1, 0)).take(1).count();
        history.finished.insert((partition, offset));
        Ok(())
    }

    /// Checks that all records below the committed offsets have finished, and returns their number.
    async fn committed(&self, client: &Client, group: &str) -> usize {
        let committed = client.admin().committed_offsets(group).await.expect("offsets");
        let finished = self.history().finished.clone();
        let below = |(place, offset): (TopicPartition, i64)| {
            let count = finished.range((place.partition, 0)..(place.partition, offset)).count();
            assert_eq!(count as i64, offset, "the commit of {place} has passed unfinished work");
            count
        };
        committed.into_iter().map(below).sum()
    }
}

/// Every record is handled, no key overtakes itself within an assignment, and no commit passes unfinished work.
pub async fn kills_and_rebalances_lose_nothing(client: &Client, rebalancing: Rebalancing) {
    let name = format!("churn-{rebalancing:?}");
    client.admin().create_topic(&NewTopic::new(&name).partitions(PARTITIONS)).await.expect("created");
    let producer = client.producer().start().await.expect("a producer");
    let options = rebalancing.member(client, &name).subscribe([&name]).session_max(Duration::from_secs(2));
    let options = options.commit_every(Some(Duration::from_millis(20)));
    let (witness, mut rng, mut written) = (Witness::default(), Rng(1), 0);
    let mut members = vec![witness.start(0, &options)];
    for (number, step) in (1..).zip(["kill", "join", "join", "kill", "close", "close"]) {
        let mut deliveries = Vec::new();
        for _ in 0..RECORDS_PER_STEP {
            let key = rng.below(KEYS).to_string();
            deliveries.push(producer.send(Record::to(&name).key(&key)).await.expect("queued"));
        }
        delivered(deliveries).await;
        written += RECORDS_PER_STEP;
        // Each step hits members in the middle of their work.
        until(async || {
            witness.committed(client, &name).await;
            witness.history().finished.len() >= written - RECORDS_PER_STEP / 2
        })
        .await;
        match step {
            "kill" => drop(members.remove(0)),
            "close" => {
                // On a busy machine its short session may have ended.
                if let Err(error) = members.remove(0).close().await {
                    assert_eq!(error.code(), Some(ErrorCode::UnknownMemberId), "{error}");
                }
            }
            _ => {}
        }
        members.push(witness.start(number, &options));
    }
    until(async || witness.committed(client, &name).await == written).await;
    let history = witness.history();
    assert_eq!(history.overtakings, [""; 0]);
    assert!(history.late > 0, "records have not run in parallel");
}
