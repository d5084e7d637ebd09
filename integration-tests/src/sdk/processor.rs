//! A processor that counts by key, for tests with Ottla and with Kafka.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client_sdk::{
    Client, ConsumerRecord, Error, HandlerError, NewTopic, Output, Position, ProcessorHandle,
    ProcessorOptions, Record, State,
};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::{Rebalancing, until};

/// Counts the records of each key, and sends the count to the topic `INPUT-counts`.
pub fn count(record: &ConsumerRecord, state: &mut State, output: &mut Output) -> Result<(), HandlerError> {
    let key = record.key().unwrap_or_default();
    let count = state.get(key).map_or(Ok([0; 8]), <[u8; 8]>::try_from)?;
    let count = (u64::from_be_bytes(count) + 1).to_be_bytes();
    state.put(key, count);
    output.send(Record::to(&format!("{}-counts", record.topic())).key(key).value(&count));
    Ok(())
}

/// A processor in a task of its own. Dropping it is like a crash.
pub struct Running {
    pub handle: ProcessorHandle,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<(), Error>>,
}

impl Running {
    /// The processor first counts each record, and then calls `afterwards`.
    pub fn start(
        options: ProcessorOptions,
        afterwards: impl Fn(&ConsumerRecord, &mut Output) -> Result<(), HandlerError> + Send + Sync + 'static,
    ) -> Running {
        let processor = options.start(async move |record, state, output| {
            count(record, state, output)?;
            afterwards(record, output)
        });
        let (processor, (stop, stopped)) = (processor.expect("valid options"), oneshot::channel());
        Running {
            handle: processor.handle().clone(),
            stop: Some(stop),
            task: tokio::spawn(processor.run_until(stopped)),
        }
    }

    pub fn counting(options: ProcessorOptions) -> Running {
        Running::start(options, |_, _| Ok(()))
    }

    pub async fn until_commit(&self) {
        let before = self.handle.statistics().commits;
        until(async || self.handle.statistics().commits > before).await;
    }

    pub async fn close(mut self) {
        self.stop = None;
        (&mut self.task).await.expect("no panic").expect("a clean stop");
    }

    pub async fn failure(mut self) -> Error {
        (&mut self.task).await.expect("no panic").expect_err("a failure")
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Creates an input topic, and that of its counts.
pub async fn create_topics(client: &Client, input: &str, partitions: i32) {
    for name in [input.to_owned(), format!("{input}-counts")] {
        client.admin().create_topic(&NewTopic::new(name).partitions(partitions)).await.expect("a topic");
    }
}

/// The committed counts by key. Each of them must have risen by one at a time.
pub async fn counts(client: &Client, input: &str) -> BTreeMap<String, u64> {
    let (mut consumer, mut counts) = (client.consumer().start().expect("a consumer"), BTreeMap::new());
    consumer.assign_topic(&format!("{input}-counts"), Position::Beginning).await.expect("the topic");
    let check = |record: ConsumerRecord| {
        let count =
            counts.entry(String::from_utf8_lossy(record.key().expect("a key")).into_owned()).or_insert(0_u64);
        *count += 1;
        assert_eq!(record.value(), Some(&count.to_be_bytes()[..]), "{input}: offset {}", record.offset());
        Ok::<_, Error>(())
    };
    consumer.read_to_end(check).await.expect("the counts");
    counts
}

/// Instances crash, start and stop while records arrive.
pub async fn kills_and_rebalances_count_each_record_once(client: &Client, rebalancing: Rebalancing) {
    let topic = &format!("counted-{rebalancing:?}");
    create_topics(client, topic, 4).await;
    let start = || {
        let member = rebalancing.member(client, topic).session_max(Duration::from_secs(2)).subscribe([topic]);
        Running::counting(
            member
                .processor()
                .commit_every(Duration::from_millis(10))
                .transaction_max(Duration::from_secs(2)),
        )
    };
    let (producer, mut sent) = (client.producer().start().await.expect("a producer"), BTreeMap::new());
    let feed = async {
        for index in 0..u64::MAX {
            let key = (index % 23).to_string();
            drop(producer.send(Record::to(topic).key(&key)).await.expect("queued"));
            *sent.entry(key).or_insert(0) += 1;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let disturb = async {
        let mut older = start();
        for crashes in [true, false, true, false] {
            older.until_commit().await;
            let newer = start();
            newer.until_commit().await;
            let ending = std::mem::replace(&mut older, newer);
            if !crashes {
                ending.close().await;
            }
        }
        older
    };
    let last = tokio::select! {
        last = disturb => last,
        () = feed => unreachable!("it has no end"),
    };
    producer.close().await.expect("closed");
    until(async || counts(client, topic).await == sent).await;
    last.close().await;
    assert_eq!(counts(client, topic).await, sent);
}
