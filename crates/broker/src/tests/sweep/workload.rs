//! What clients write in the sweep, and the check that all of it can be read. An error is retried until a deadline, as a consumer would
//! retry it; a wrong answer is a failure immediately.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use ottla_broker_clients::clock::now_ms;
use ottla_client_sdk::{
    Client, ConsumerRecord, Delivery, Isolation, Position, Producer, Record, StartAt, TopicPartition,
    TransactionalProducer,
};
use tokio::time::{Instant, timeout_at};

use super::support::{DEADLINE, Late, pause, retry};

pub const PLAIN: &str = "plain";
pub const COMPACTED: &str = "compacted";
pub const TRANSACTIONAL: &str = "transactional";
pub const USER_TOPICS: [&str; 3] = [PLAIN, COMPACTED, TRANSACTIONAL];
pub const ALL_TOPICS: [&str; 5] =
    [PLAIN, COMPACTED, TRANSACTIONAL, "__consumer_offsets", "__transaction_state"];
/// `segment.ms`: the timestamps of the records decide where segments begin.
pub const SEGMENT_MS: i64 = 300_000;
/// The key of [`COMPACTED`] that is deleted.
const DOOMED_KEY: &str = "doomed";
/// The key of [`COMPACTED`] that is overwritten, and the group that commits again and again.
const REPEATED: &str = "repeated";

#[derive(Clone, Debug)]
struct Written {
    key: String,
    value: Option<String>,
    timestamp_ms: i64,
    /// False once compaction or DeleteRecords may have removed it.
    is_required: bool,
}

impl Written {
    fn to<'a>(&'a self, topic: &'a str) -> Record<'a> {
        let record = Record::to(topic).partition(0).key(&self.key).timestamp_ms(self.timestamp_ms);
        self.value.iter().fold(record, |record, value| record.value(value))
    }

    fn matches(&self, record: &ConsumerRecord) -> bool {
        record.key() == Some(self.key.as_bytes())
            && record.value() == self.value.as_deref().map(str::as_bytes)
            && record.timestamp_ms() == self.timestamp_ms
    }
}

/// Everything that the cluster has acknowledged.
#[derive(Clone)]
pub struct Acknowledged {
    /// By topic and offset, without the records of transactions that were not committed.
    records: BTreeMap<&'static str, BTreeMap<i64, Written>>,
    /// The committed offset of each group.
    offsets: BTreeMap<String, i64>,
    /// Numbers the records.
    count: i64,
    /// The last timestamp of each topic.
    timestamps_ms: BTreeMap<&'static str, i64>,
}

impl Acknowledged {
    pub fn new() -> Self {
        // Transaction markers have the current time and must not begin segments, but only records of the past are compacted.
        let ages = [(PLAIN, 100), (COMPACTED, 10_000), (TRANSACTIONAL, 0)];
        let timestamps_ms = ages.map(|(topic, segments)| (topic, now_ms() - segments * SEGMENT_MS)).into();
        Self { records: BTreeMap::new(), offsets: BTreeMap::new(), count: 0, timestamps_ms }
    }

    fn advance(&mut self, topic: &str, ms: i64) -> i64 {
        let timestamp_ms = self.timestamps_ms.get_mut(topic).unwrap();
        *timestamp_ms += ms;
        *timestamp_ms
    }

    fn next_record(&mut self, topic: &str, key: Option<&str>) -> Written {
        self.count += 1;
        let timestamp_ms = self.advance(topic, 1);
        let key = key.map_or_else(|| format!("key-{}", self.count), str::to_owned);
        Written { key, value: Some(format!("{:->80}", self.count)), timestamp_ms, is_required: true }
    }

    fn add(&mut self, topic: &'static str, offset: i64, written: Written) -> anyhow::Result<()> {
        let records = self.records.entry(topic).or_default();
        let last = records.last_key_value().map_or(-1, |(offset, _)| *offset);
        ensure!(
            offset > last,
            "{topic}: a new record has the offset {offset}, but {last} was acknowledged before"
        );
        let replaced = records.values_mut().filter(|older| topic == COMPACTED && older.key == written.key);
        replaced.for_each(|older| older.is_required = false);
        records.insert(offset, written);
        Ok(())
    }

    pub async fn verify_records(&self, client: &Client) -> anyhow::Result<()> {
        for topic in self.records.keys() {
            self.read(client, topic, 1 << 20).await?;
        }
        Ok(())
    }

    pub async fn verify_offsets(&self, client: &Client) -> anyhow::Result<()> {
        let admin = client.admin();
        for (group, offset) in &self.offsets {
            let fetched =
                retry("fetching offsets", async || Ok(admin.committed_offsets(group).await?)).await?;
            let fetched = fetched.get(&TopicPartition::new(PLAIN, 0));
            ensure!(fetched == Some(offset), "group {group} has committed {offset}, but gets {fetched:?}");
        }
        Ok(())
    }

    /// Finds each batch by its offset, and each record of [`PLAIN`] by its timestamp.
    pub async fn verify_lookups(&self, client: &Client) -> anyhow::Result<()> {
        for topic in self.records.keys() {
            self.read(client, topic, 1).await?;
        }
        let (admin, partition) = (client.admin(), TopicPartition::new(PLAIN, 0));
        for (offset, written) in self.records[PLAIN].iter().filter(|(_, written)| written.is_required) {
            let wanted = [(partition.clone(), Position::Timestamp(written.timestamp_ms))];
            let find = async || Ok(admin.find_offsets(&wanted, Isolation::Uncommitted).await?);
            let found = retry("looking up a timestamp", find).await?[&partition].offset;
            ensure!(found == *offset, "{PLAIN}: the timestamp of offset {offset} leads to offset {found}");
        }
        Ok(())
    }

    /// Reads a topic up to its last acknowledged record, with fetches of this size. Returns the keys that it has seen.
    async fn read(&self, client: &Client, topic: &str, fetch_bytes: usize) -> anyhow::Result<Vec<&str>> {
        let (records, partition) = (&self.records[topic], TopicPartition::new(topic, 0));
        let options = client.consumer().start_at(StartAt::Nowhere).isolation(Isolation::Committed);
        let mut consumer = options.check_crcs(true).partition_bytes(fetch_bytes).start()?;
        consumer.assign([(partition.clone(), Position::Beginning)]);
        let (deadline, mut why) = (Instant::now() + DEADLINE, "no error".to_owned());
        let (mut seen, mut next) = (Vec::<&Written>::new(), 0);
        while let Some((&required, _)) = records.range(next..).find(|(_, written)| written.is_required) {
            let record = match timeout_at(deadline, consumer.recv()).await {
                Ok(Ok(record)) => record,
                Ok(Err(error)) if Instant::now() < deadline => {
                    why = error.to_string();
                    pause().await;
                    consumer.seek(
                        &partition,
                        if next == 0 { Position::Beginning } else { Position::Offset(next) },
                    )?;
                    continue;
                }
                _ => bail!(Late(format!("reading {topic} at offset {required}: {why}"))),
            };
            let (offset, key) = (record.offset(), record.key().map(String::from_utf8_lossy));
            ensure!(
                (next..=required).contains(&offset),
                "{topic}: expected offset {required}, got {offset} with {key:?}"
            );
            let written = records.get(&offset).filter(|written| written.matches(&record));
            seen.push(
                written.with_context(|| format!("{topic}: offset {offset} has a wrong record, {key:?}"))?,
            );
            next = offset + 1;
        }
        let doomed = seen.iter().rfind(|written| written.key == DOOMED_KEY);
        ensure!(doomed.is_none_or(|last| last.value.is_none()), "{topic}: the deleted key is back");
        Ok(seen.into_iter().map(|written| &*written.key).collect())
    }
}

/// Writes with acks=all, and notes what is acknowledged.
pub struct Writer<'a> {
    client: Client,
    producer: Producer,
    transactional: TransactionalProducer,
    acknowledged: &'a mut Acknowledged,
}

impl<'a> Writer<'a> {
    /// This aborts the transaction that an earlier writer has left open.
    pub async fn start(client: &Client, acknowledged: &'a mut Acknowledged) -> anyhow::Result<Self> {
        let options = client.producer().delivery_max(DEADLINE).linger(Duration::from_millis(2));
        let producer = retry("starting a producer", async || Ok(options.clone().start().await?)).await?;
        let start = async || {
            Ok(options
                .clone()
                .transactional("sweep")
                .transaction_max(Duration::from_secs(900))
                .start()
                .await?)
        };
        let transactional = retry("starting a transactional producer", start).await?;
        Ok(Self { client: client.clone(), producer, transactional, acknowledged })
    }

    /// Makes the next record of these topics begin a segment.
    pub fn roll(&mut self, topics: &[&str]) {
        for topic in topics {
            self.acknowledged.advance(topic, 2 * SEGMENT_MS);
        }
    }

    /// Writes two batches to each topic, of which one is aborted in [`TRANSACTIONAL`], and commits offsets.
    pub async fn write(&mut self) -> anyhow::Result<()> {
        for key in [Some(REPEATED), None] {
            // Partitions of one request share a sync of the journal.
            let records = [PLAIN, COMPACTED].map(|topic| (topic, self.acknowledged.next_record(topic, key)));
            self.send(&records).await?;
        }
        for is_committed in [false, true] {
            let written = self.acknowledged.next_record(TRANSACTIONAL, None);
            let transaction = self.transactional.begin();
            let offset = offset_of(TRANSACTIONAL, transaction.send(written.to(TRANSACTIONAL)).await?).await?;
            if is_committed {
                transaction.commit().await.map_err(failure).context("committing a transaction")?;
                self.acknowledged.add(TRANSACTIONAL, offset, written)?;
            } else {
                transaction.abort().await.map_err(failure).context("aborting a transaction")?;
            }
        }
        let (admin, offset) = (self.client.admin(), self.acknowledged.count);
        for group in [REPEATED.to_owned(), format!("group-{offset}")] {
            let offsets = [(TopicPartition::new(PLAIN, 0), offset)];
            retry("committing an offset", async || Ok(admin.set_committed_offsets(&group, &offsets).await?))
                .await?;
            self.acknowledged.offsets.insert(group, offset);
        }
        Ok(())
    }

    async fn send(&mut self, records: &[(&'static str, Written)]) -> anyhow::Result<()> {
        let mut deliveries = Vec::new();
        for (topic, written) in records {
            deliveries.push(self.producer.send(written.to(topic)).await.map_err(failure)?);
        }
        for ((topic, written), delivery) in records.iter().zip(deliveries) {
            self.acknowledged.add(topic, offset_of(topic, delivery).await?, written.clone())?;
        }
        Ok(())
    }

    pub async fn write_doomed_key(&mut self) -> anyhow::Result<()> {
        let records =
            [Some(DOOMED_KEY), None].map(|key| (COMPACTED, self.acknowledged.next_record(COMPACTED, key)));
        self.send(&records).await
    }

    pub async fn delete_doomed_key(&mut self) -> anyhow::Result<()> {
        let written = self.acknowledged.next_record(COMPACTED, Some(DOOMED_KEY));
        self.send(&[(COMPACTED, Written { value: None, is_required: false, ..written })]).await
    }

    /// Gives the cleaner new segments until the leader has removed the deleted key and its tombstone.
    pub async fn compact(&mut self) -> anyhow::Result<()> {
        let removed = async || {
            self.roll(&[COMPACTED]);
            let written = self.acknowledged.next_record(COMPACTED, Some(REPEATED));
            self.send(&[(COMPACTED, written)]).await?;
            let keys = self.acknowledged.read(&self.client, COMPACTED, 1 << 20).await?;
            ensure!(!keys.contains(&DOOMED_KEY), "the tombstone is still there");
            Ok(())
        };
        Ok(retry("compacting", removed).await?)
    }

    pub async fn delete_first_record(&mut self) -> anyhow::Result<()> {
        let (admin, partition) = (self.client.admin(), TopicPartition::new(PLAIN, 0));
        retry("deleting a record", async || Ok(admin.delete_records(&partition, 1).await?)).await?;
        self.acknowledged.records.get_mut(PLAIN).unwrap().get_mut(&0).unwrap().is_required = false;
        Ok(())
    }

    pub async fn leave_transaction_open(&mut self) -> anyhow::Result<()> {
        let written = self.acknowledged.next_record(TRANSACTIONAL, None);
        let transaction = self.transactional.begin();
        offset_of(TRANSACTIONAL, transaction.send(written.to(TRANSACTIONAL)).await?).await?;
        // Dropping the transaction would abort it.
        std::mem::forget(transaction);
        Ok(())
    }
}

async fn offset_of(topic: &str, delivery: Delivery) -> anyhow::Result<i64> {
    let receipt = delivery.await.map_err(failure).with_context(|| format!("writing to {topic}"))?;
    receipt.offset.context("an acknowledgement has no offset")
}

/// Producers retry by themselves, so each of their errors is final.
fn failure(error: ottla_client_sdk::Error) -> anyhow::Error {
    match error {
        ottla_client_sdk::Error::TimedOut { .. } => Late(error.to_string()).into(),
        _ => error.into(),
    }
}
