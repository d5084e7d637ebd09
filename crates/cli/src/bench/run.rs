//! Runs the benchmarks.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use futures_util::FutureExt;
use ottla_client_sdk::{
    Consumer, Delivery, ErrorCode, Isolation, NewTopic, Position, Producer, Record, StartAt, TopicPartition,
};
use tokio::time::Instant;

use super::payloads::Payloads;
use super::report::Meter;
use super::{ConsumeBench, ProduceBench};
use crate::output::remark;
use crate::session::{Session, stopped};

const DURATION: Duration = Duration::from_secs(10);
const LATENCY_RATE: u64 = 1_000;
/// Maximum number of outstanding acknowledgements.
const DELIVERIES_MAX: usize = 200_000;
/// Bytes at the beginning of a value: the number of the run and the time of sending.
const STAMP_BYTES: usize = 16;
/// A reader that receives no record for this long has read everything.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long it may take to read what was sent.
const READ_MAX: Duration = Duration::from_secs(30);

/// Creates the topic, unless it exists.
async fn ensure_topic(args: &ProduceBench, session: &Session) -> Result<()> {
    let mut topic = NewTopic::new(&args.topic).partitions(args.partitions);
    if let Some(replicas) = args.replicas {
        topic = topic.replication_factor(replicas);
    }
    match session.admin().create_topic(&topic).await {
        Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(error.into()),
        _ => Ok(()),
    }
}

async fn producer(args: &ProduceBench, session: &Session) -> Result<Producer> {
    let options = session.producer(args.acks.into()).compression(args.compression.into());
    session.start_producer(options.linger(args.linger), &args.topic).await
}

/// When a run ends.
struct Limits {
    records: u64,
    until: Instant,
}

impl Limits {
    fn new(records: Option<u64>, duration: Option<Duration>) -> Limits {
        // A number of records is sufficient as a limit. Without one, there is a time limit.
        let far = Duration::from_secs(86_400);
        let duration = duration.unwrap_or(if records.is_some() { far } else { DURATION });
        Limits { records: records.unwrap_or(u64::MAX), until: Instant::now() + duration }
    }
}

/// `bench produce`.
pub async fn produce(args: ProduceBench, session: &mut Session) -> Result<()> {
    ensure_topic(&args, session).await?;
    let producer = producer(&args, session).await?;
    let mut meter = Meter::new(args.records);
    let mut pending = VecDeque::new();
    // Cancel-safe: a record is either sent or not, and sent records are in `pending`.
    tokio::select! {
        sent = send(&args, &producer, &mut pending, &mut meter) => sent?,
        () = stopped() => {}
    }
    while !pending.is_empty() {
        wait_for_oldest(&mut pending, &mut meter, args.size).await?;
    }
    producer.close().await?;
    meter.finish("produce", &args.topic, &mut session.out)
}

/// Records without an acknowledgement, each with the time at which it was due.
type PendingDeliveries = VecDeque<(Instant, Delivery)>;

async fn send(
    args: &ProduceBench,
    producer: &Producer,
    pending: &mut PendingDeliveries,
    meter: &mut Meter,
) -> Result<()> {
    let payloads = Payloads::new(args.size);
    let limits = Limits::new(args.records, args.duration);
    let mut schedule = args.rate.map(Schedule::new);
    for index in 0..limits.records {
        let sent = match &mut schedule {
            // Latency counts from the time at which the record was due, and so includes delays by the producer.
            Some(schedule) => next_turn(schedule, pending, meter, args.size).await?,
            None => Instant::now(),
        };
        if sent >= limits.until {
            break;
        }
        // A loop that never waits could not be interrupted.
        tokio::task::coop::consume_budget().await;
        pending.push_back((sent, producer.send(Record::to(&args.topic).value(payloads.value(index))).await?));
        while let Some((sent, delivery)) = pending.front_mut() {
            let Some(receipt) = delivery.now_or_never() else { break };
            receipt?;
            meter.count(args.size, Some(sent.elapsed()));
            pending.pop_front();
        }
        if pending.len() >= DELIVERIES_MAX {
            wait_for_oldest(pending, meter, args.size).await?;
        }
    }
    Ok(())
}

/// When each record is due. Unlike a rate limit, it keeps these times after a delay, so that the delay counts as latency.
struct Schedule {
    began: Instant,
    rate: u64,
    count: u64,
}

impl Schedule {
    fn new(rate: u64) -> Schedule {
        Schedule { began: Instant::now(), rate, count: 0 }
    }

    /// Waits until the next record is due, and returns when that was.
    async fn wait(&mut self) -> Instant {
        let turn = self.began + Duration::from_secs_f64(self.count as f64 / self.rate as f64);
        self.count += 1;
        // Timers have a resolution of a millisecond.
        if turn > Instant::now() + Duration::from_millis(1) {
            tokio::time::sleep_until(turn).await;
        }
        turn
    }
}

/// Waits until the next record is due. Acknowledgements are counted as they arrive, so that this wait does not add to
/// their latency.
async fn next_turn(
    schedule: &mut Schedule,
    pending: &mut PendingDeliveries,
    meter: &mut Meter,
    bytes: usize,
) -> Result<Instant> {
    let mut turn = pin!(schedule.wait());
    loop {
        tokio::select! {
            biased;
            turn = &mut turn => return Ok(turn),
            settled = wait_for_oldest(pending, meter, bytes), if !pending.is_empty() => settled?,
        }
    }
}

/// Waits for the oldest acknowledgement. Cancel-safe.
async fn wait_for_oldest(pending: &mut PendingDeliveries, meter: &mut Meter, bytes: usize) -> Result<()> {
    if let Some((sent, delivery)) = pending.front_mut() {
        delivery.await?;
        let sent = *sent;
        pending.pop_front();
        meter.count(bytes, Some(sent.elapsed()));
    }
    Ok(())
}

/// `bench consume`.
pub async fn consume(args: ConsumeBench, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let topic = admin.describe_topic(&args.topic).await?;
    let bounds = crate::topic::bounds(&admin, &topic).await?;
    let there: u64 = bounds.values().map(|(beginning, end)| (end - beginning).max(0) as u64).sum();
    let limits = Limits::new(Some(args.records.unwrap_or(u64::MAX).min(there)), args.duration);
    let consumer = session.client.consumer().isolation(Isolation::Uncommitted).start_at(StartAt::Beginning);
    let mut consumer = consumer.start()?;
    let places = bounds.keys().map(|index| (TopicPartition::new(&args.topic, *index), Position::Beginning));
    consumer.assign(places);
    let mut meter = Meter::new(Some(limits.records));
    let mut stop = pin!(stopped());
    while meter.records() < limits.records {
        // All are cancel-safe.
        tokio::select! {
            biased;
            () = &mut stop => break,
            record = consumer.recv() => {
                let record = record?;
                let bytes = record.key().map_or(0, <[u8]>::len) + record.value().map_or(0, <[u8]>::len);
                meter.count(bytes, None);
            }
            // Compaction and the markers of transactions leave fewer records than offsets.
            () = tokio::time::sleep(SILENCE_MAX) => {
                meter.exclude(SILENCE_MAX);
                remark("no record has arrived for a while: the remaining offsets contain none, or the cluster does not respond");
                break;
            }
        }
        if meter.records().is_multiple_of(1024) && Instant::now() >= limits.until {
            break;
        }
    }
    consumer.close().await;
    meter.finish("consume", &args.topic, &mut session.out)
}

/// `bench latency`.
pub async fn latency(mut args: ProduceBench, session: &mut Session) -> Result<()> {
    ensure_topic(&args, session).await?;
    args.size = args.size.max(STAMP_BYTES);
    let producer = producer(&args, session).await?;
    let consumer = session.client.consumer().start_at(StartAt::End).start()?;
    let mut meter = Meter::new(args.records);
    // The run's own number identifies its records, since others may write to the topic, too.
    let run = since_1970().as_nanos() as u64;
    let ends = ends(&args.topic, session).await?;
    consumer.assign(ends);
    let sending = send_stamped(&args, &producer, run);
    let done = measure_latencies(sending, consumer, &mut meter, run).await;
    producer.close().await?;
    done?;
    meter.finish("latency", &args.topic, &mut session.out)
}

async fn ends(topic: &str, session: &Session) -> Result<Vec<(TopicPartition, Position)>> {
    let topic = session.client.topic(topic).await?;
    let wanted: Vec<_> = (0..topic.partitions_count())
        .map(|index| (TopicPartition { topic: topic.name.clone(), partition: index }, Position::End))
        .collect();
    let found = session.admin().find_offsets(&wanted, Isolation::Committed).await?;
    Ok(found.into_iter().map(|(place, end)| (place, Position::Offset(end.offset))).collect())
}

async fn send_stamped(args: &ProduceBench, producer: &Producer, run: u64) -> Result<u64> {
    let payloads = Payloads::new(args.size - STAMP_BYTES);
    let limits = Limits::new(args.records, args.duration);
    let mut schedule = Schedule::new(args.rate.unwrap_or(LATENCY_RATE));
    let mut value = Vec::new();
    let mut stop = pin!(stopped());
    for index in 0..limits.records {
        let turn = schedule.wait().await;
        if turn >= limits.until {
            return Ok(index);
        }
        let stamp = since_1970().saturating_sub(turn.elapsed()).as_nanos() as u64;
        value.clear();
        value.extend_from_slice(&run.to_be_bytes());
        value.extend_from_slice(&stamp.to_be_bytes());
        value.extend_from_slice(payloads.value(index));
        // Both are cancel-safe: a record is either sent or not.
        tokio::select! {
            biased;
            () = &mut stop => return Ok(index),
            // Whether it was written shows when it is read.
            sent = producer.send(Record::to(&args.topic).value(&value)) => drop(sent?),
        }
    }
    Ok(limits.records)
}

async fn measure_latencies(
    sending: impl Future<Output = Result<u64>>,
    mut consumer: Consumer,
    meter: &mut Meter,
    run: u64,
) -> Result<()> {
    let mut sending = pin!(sending);
    let mut sent = None;
    let mut deadline = Instant::now() + Duration::from_secs(86_400);
    while sent.is_none_or(|sent| meter.records() < sent) {
        // All are cancel-safe: `sending` continues, and `recv` loses no record.
        tokio::select! {
            count = &mut sending, if sent.is_none() => {
                sent = Some(count?);
                deadline = Instant::now() + READ_MAX;
            }
            record = consumer.recv() => {
                let record = record?;
                let value = record.value().unwrap_or_default();
                let Some((stamp, rest)) = value.split_first_chunk::<8>() else { continue };
                if u64::from_be_bytes(*stamp) != run {
                    continue;
                }
                if let Some((sent, _)) = rest.split_first_chunk::<8>() {
                    let latency = since_1970().saturating_sub(Duration::from_nanos(u64::from_be_bytes(*sent)));
                    meter.count(value.len(), Some(latency));
                }
            }
            () = tokio::time::sleep_until(deadline) => {
                anyhow::bail!("{} of {} records were not read within {READ_MAX:?}: `ottla cluster health` shows what is offline", sent.unwrap_or(0) - meter.records(), sent.unwrap_or(0));
            }
        }
    }
    consumer.close().await;
    Ok(())
}

fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
