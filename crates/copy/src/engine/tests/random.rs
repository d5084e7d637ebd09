//! Random histories of transactions, which go on while they are copied, with interruptions at every step of the sink.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;

use super::logs::{Entry, MemoryLog, header};
use super::memory::{Heard, Logs, MemorySink, MemorySource, Stored, options, position, run};
use crate::cut::Planner;
use crate::error::Error;
use crate::model::ByPartition;
use crate::options::Mode;

const PARTITIONS: [(&str, usize); 4] = [("a", 0), ("a", 1), ("a", 2), ("b", 0)];

#[derive(Clone, Copy, Debug)]
enum Event {
    /// With its time, and the number of its transaction.
    Append(usize, Entry, i64, Option<usize>),
    /// Retention removes so many offsets.
    Trim(usize, i64),
    /// The cleaner removes the first batch without a producer that has no key, or whose key a later one replaces.
    Clean(usize),
}

#[derive(Default)]
struct Producer {
    epoch: i16,
    transaction: usize,
    partitions: BTreeSet<usize>,
    /// The marker that is being written, and its time.
    marker: Option<(Entry, i64)>,
}

/// Producers with even ids have an epoch for each transaction. All transactions end.
fn events_of(choices: &[(u8, usize, usize)]) -> Vec<Event> {
    let mut producers: Vec<Producer> =
        (0..4).map(|transaction| Producer { transaction, ..Producer::default() }).collect();
    let endings = (0..4).flat_map(|id| [(12, id, 0); 5]);
    let (mut events, mut now_ms) = (Vec::new(), 0);
    for (kind, id, partition) in choices.iter().copied().chain(endings) {
        now_ms += if kind == 0 { 700 } else { 10 };
        let producer = &mut producers[id];
        if let Some((marker, time_ms)) = producer.marker {
            let next = *producer.partitions.iter().nth(partition % producer.partitions.len()).unwrap();
            producer.partitions.remove(&next);
            events.push(Event::Append(next, marker, time_ms + partition as i64, Some(producer.transaction)));
            if producer.partitions.is_empty() {
                (producer.marker, producer.transaction) = (None, producer.transaction + 4);
            }
            continue;
        }
        match kind {
            0 | 1 => {
                let entry = if id == 3 { Entry::Keyless } else { Entry::Plain(1) };
                events.push(Event::Append(partition, entry, now_ms, None));
            }
            2 => events.push(Event::Trim(partition, id as i64)),
            3 => events.push(Event::Clean(partition)),
            4..12 => {
                producer.partitions.insert(partition);
                let data = Entry::Data(id as i64, producer.epoch);
                events.push(Event::Append(partition, data, now_ms, Some(producer.transaction)));
            }
            _ if producer.partitions.is_empty() => {}
            _ => {
                // 16 is an abort by the coordinator, which fences the producer.
                producer.epoch += i16::from(id % 2 == 0 || kind == 16);
                let marker = if kind < 15 { Entry::Commit } else { Entry::Abort };
                producer.marker = Some((marker(id as i64, producer.epoch), now_ms));
                producer.epoch += i16::from(kind == 16);
            }
        }
    }
    events
}

/// In every other one, a single producer that keeps its epoch has short transactions in two partitions, between plain batches.
fn histories() -> impl Strategy<Value = Vec<Event>> {
    let mixed = (0..17u8, 0..4usize, 0..4usize);
    let single = prop_oneof![2 => Just((1, 0, 2)), 1 => (9..14u8, Just(3), 0..2usize)];
    prop_oneof![vec(mixed, 0..120), vec(single, 0..120)].prop_map(|choices| events_of(&choices))
}

/// Where the batches of each transaction are: partition, offset, and whether it is a marker.
type Transactions = BTreeMap<usize, Vec<(usize, i64, bool)>>;

fn log_of(logs: &mut Logs, partition: usize) -> &mut MemoryLog {
    let (topic, index) = PARTITIONS[partition];
    &mut logs.get_mut(topic).unwrap()[index]
}

fn apply(event: Event, logs: &mut Logs, transactions: &mut Transactions) {
    match event {
        Event::Append(partition, entry, time_ms, transaction) => {
            let offset = log_of(logs, partition).push(entry, time_ms);
            if let Some(transaction) = transaction {
                let is_marker = !matches!(entry, Entry::Data(..));
                transactions.entry(transaction).or_default().push((partition, offset, is_marker));
            }
        }
        Event::Trim(partition, count) => {
            let log = log_of(logs, partition);
            log.trim(log.start + count);
        }
        Event::Clean(partition) => {
            let batches = &mut log_of(logs, partition).batches;
            let plain = batches.values().map(|batch| header(batch)).filter(|it| it.producer_id.0 < 0);
            let (keyless, mut keyed): (Vec<_>, Vec<_>) = plain.partition(|it| it.records_count == 1);
            // All have the same key. Without the last one, the source would have deleted that key.
            keyed.pop();
            if let Some(offset) = keyless.iter().chain(&keyed).map(|it| it.base_offset.0).min() {
                batches.remove(&offset);
            }
        }
    }
}

/// Logs after these events, in which the cleaner has removed the batches of some ended transactions, and emptied their markers.
fn begin(events: &[Event]) -> (Logs, Transactions) {
    let empty = |count| vec![MemoryLog::default(); count];
    let mut logs = Logs::from([("a".to_owned(), empty(3)), ("b".to_owned(), empty(1))]);
    let mut transactions = Transactions::new();
    events.iter().for_each(|event| apply(*event, &mut logs, &mut transactions));
    for batches in transactions.values_mut().step_by(5) {
        let Some(&(cleaned, marker, _)) = batches.iter().find(|(_, _, is_marker)| *is_marker) else {
            continue;
        };
        let log = log_of(&mut logs, cleaned);
        for (_, offset, _) in batches.extract_if(.., |(partition, ..)| *partition == cleaned) {
            if offset == marker {
                log.empty(offset);
            } else {
                log.batches.remove(&offset);
            }
        }
    }
    (logs, transactions)
}

/// `source` is as it is after the whole history.
fn check(mut source: Logs, transactions: &Transactions, stored: &Stored) {
    let mut copy = stored.logs.clone();
    for (partition, (topic, index)) in PARTITIONS.into_iter().enumerate() {
        let (original, copy) = (log_of(&mut source, partition), log_of(&mut copy, partition));
        let cut = &stored.opened[topic][index];
        assert_eq!(copy.bounds().stable, copy.end);
        assert!((cut.start..=original.start).contains(&copy.start));
        for (offset, batch) in original.batches.range(..cut.end) {
            assert_eq!(copy.batches.get(offset), Some(batch), "{topic}-{index} at {offset}");
        }
        assert_eq!(stored.positions[&("billing".to_owned(), topic.to_owned(), index as i32)], cut.end);
    }
    for (number, batches) in transactions {
        let has = |logs: &mut Logs, partition, offset| log_of(logs, partition).batches.contains_key(&offset);
        if !batches.iter().any(|&(partition, offset, _)| has(&mut copy, partition, offset)) {
            continue;
        }
        // A marker is needed where the transaction still has records.
        for &(partition, ..) in batches.iter().filter(|(_, _, is_marker)| !is_marker) {
            let is_left = |&(at, offset, is_marker): &(usize, i64, bool)| {
                at == partition && !is_marker && has(&mut source.clone(), at, offset)
            };
            if !batches.iter().any(is_left) {
                continue;
            }
            for &(at, offset, _) in batches.iter().filter(|(at, ..)| *at == partition) {
                let is_whole = has(&mut copy, at, offset) || !has(&mut source, at, offset);
                assert!(
                    is_whole,
                    "transaction {number} lacks {offset} in {at}: {batches:?} {:?}",
                    stored.opened
                );
            }
        }
    }
}

fn source_of<'a>(logs: Logs, more_batches: usize) -> MemorySource<'a> {
    let positions = PARTITIONS.map(|(topic, index)| position(topic, index as i32, i64::MAX)).to_vec();
    let (logs, positions) = (RefCell::new(logs), RefCell::new(positions));
    MemorySource { logs, positions, is_compacted: true, more_batches, ..MemorySource::default() }
}

/// Runs until the topics are open. Returns whether the first run was interrupted, after so many steps.
async fn copy(source: &MemorySource<'_>, stored: &RefCell<Stored>, steps: Option<usize>) -> bool {
    let sink: MemorySink<'_> = MemorySink::new(stored);
    sink.steps_left.set(steps);
    match run(source, &sink, Mode::Once, &options(), &Heard::default()).await {
        Ok(_) => return false,
        Err(error) => assert!(matches!(error, Error::Target(_)), "{error}"),
    }
    if stored.borrow().opened.is_empty() {
        let sink: MemorySink<'_> = MemorySink::new(stored);
        run(source, &sink, Mode::Once, &options(), &Heard::default()).await.unwrap();
    }
    true
}

/// Copies while the events from `begun` on happen, `pace` of them whenever a partition is looked at.
async fn copy_live(events: &[Event], begun: usize, pace: usize, steps: Option<usize>) -> bool {
    let (logs, transactions) = begin(&events[..begun]);
    let (transactions, later) = (RefCell::new(transactions), RefCell::new(events[begun..].iter()));
    let go_on = |logs: &mut Logs, count: usize| {
        for event in later.borrow_mut().by_ref().take(count) {
            apply(*event, logs, &mut transactions.borrow_mut());
        }
    };
    let (source, stored) = (source_of(logs, pace), RefCell::default());
    *source.step.borrow_mut() = Some(Box::new(|logs| go_on(logs, pace)));
    let was_interrupted = copy(&source, &stored, steps).await;
    let mut logs = source.logs.take();
    go_on(&mut logs, usize::MAX);
    check(logs, &transactions.borrow(), &stored.borrow());
    was_interrupted
}

fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(test);
}

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config(300))]

    #[test]
    fn a_live_source_is_cut_between_whole_transactions(events in histories(), share in 0..60usize, pace in 1..3usize) {
        block_on(async {
            copy_live(&events, events.len() * share / 100, pace, None).await;
        });
    }

    #[test]
    fn a_backup_is_restored_up_to_a_time_with_whole_transactions(
        events in histories(),
        share in 0..60usize,
        until_ms in 0..4000i64,
        steps in 0..80usize,
    ) {
        block_on(async {
            let (mut logs, mut transactions) = begin(&events[..events.len() * share / 100]);
            let mut later = events[events.len() * share / 100..].iter();
            let backup = RefCell::<Stored>::default();
            {
                let source = source_of(logs, 2);
                *source.step.borrow_mut() = Some(Box::new(|logs| {
                    later.by_ref().take(1).for_each(|event| apply(*event, logs, &mut transactions));
                }));
                let sink = MemorySink::<true>::new(&backup);
                run(&source, &sink, Mode::Once, &options(), &Heard::default()).await.unwrap();
                logs = source.logs.take();
            }
            later.for_each(|event| apply(*event, &mut logs, &mut transactions));

            let backup = backup.into_inner();
            let mut planner = Planner::until(&backup.opened, until_ms);
            for (topic, index) in PARTITIONS {
                backup.logs[topic][index].batches.values().for_each(|batch| planner.feed(topic, index as i32, batch));
            }
            let cuts: ByPartition<_> = planner.finish().unwrap();
            let source = MemorySource { cuts: Some(cuts), ..source_of(backup.logs, 1) };
            let (whole, interrupted) = (RefCell::default(), RefCell::default());
            copy(&source, &whole, None).await;
            copy(&source, &interrupted, Some(steps)).await;
            check(logs, &transactions, &whole.borrow());
            assert_eq!(whole.borrow().logs, interrupted.borrow().logs);
            assert_eq!(whole.borrow().positions, interrupted.borrow().positions);
        });
    }
}

proptest! {
    #![proptest_config(config(12))]

    #[test]
    fn a_run_goes_on_after_an_interruption_at_any_step(events in histories(), share in 0..40usize) {
        block_on(async {
            for steps in 0..1000 {
                if !copy_live(&events, events.len() * share / 100, 1, Some(steps)).await {
                    return;
                }
            }
            panic!("the run has no end");
        });
    }
}
