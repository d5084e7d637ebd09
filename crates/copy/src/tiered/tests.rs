use std::cell::RefCell;

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId, Uuid};
use ottla_protocol::records::{Batch, DecompressLimit};
use ottla_tier::{
    Aborted, Added, Crossing, Ending, Manifest, MemoryStore, ObjectBuilder, PartitionPath, Stamp,
    TopicDescription, TopicPath,
};

use super::*;
use crate::engine::tests::logs::Entry::{Abort, Commit, Data, Plain};
use crate::engine::tests::logs::{Entry, MemoryLog};
use crate::engine::tests::memory::{Heard, MemorySink, Stored, options};
use crate::options::{Mode, Options, Restore};
use crate::report::Summary;

/// Describes a topic with two partitions.
async fn topic(store: &impl Store, cluster: &str, id: u8, generation: i32, name: &str) -> TopicPath {
    let path = TopicPath { cluster_id: cluster.into(), topic_id: Uuid([id; 16]), generation };
    let description =
        TopicDescription { name: name.into(), partitions: 2, replication_factor: 3, ..Default::default() };
    description.write(store, &path).await.unwrap();
    path
}

/// Each batch has ten times its offset as its time.
fn log(entries: &[Entry]) -> MemoryLog {
    let mut log = MemoryLog::default();
    for entry in entries {
        log.push(*entry, 10 * log.end);
    }
    log
}

fn aborted(log: &MemoryLog) -> Vec<Aborted> {
    let (mut open, mut all) = (std::collections::BTreeMap::new(), Vec::new());
    for batch in log.batches.values().map(|batch| Batch::parse(batch).unwrap()) {
        let (producer_id, last_offset) = (batch.header().producer_id, batch.header().base_offset);
        let first_offset = *open.entry(producer_id).or_insert(last_offset);
        if batch.header().attributes.is_control() {
            open.remove(&producer_id);
            let mut records = batch.records(DecompressLimit::STORED).unwrap();
            let is_abort = records.next_record().unwrap().unwrap().key.unwrap() == [0; 4];
            all.extend(is_abort.then_some(Aborted { producer_id, first_offset, last_offset }));
        }
    }
    all
}

/// Uploads what the bucket lacks of the log, in objects of up to four offsets. `crossing` has producers, and whether they abort.
async fn upload(store: &impl Store, path: &PartitionPath, log: &MemoryLog, crossing: &[(i64, bool)]) {
    let manifest = Manifest::newest(store, path).await.unwrap().unwrap_or_default();
    let stamp =
        Stamp { revision: manifest.stamp.revision + 1, epoch: LeaderEpoch(0), nonce: path.index.into() };
    let crossing = crossing.iter().map(|&(id, is_aborted)| Crossing {
        producer_id: ProducerId(id),
        producer_epoch: 0,
        coordinator_epoch: 5,
        first_offset: Offset(0),
        is_aborted,
    });
    let ending = Ending { crossing: crossing.collect(), ..Ending::default() };
    let (mut at, mut added) = (manifest.end().0, Vec::new());
    while at < log.end {
        let run = log.read(at, log.end, 2);
        let mut builder = ObjectBuilder::new(Offset(at));
        builder.push(&run.batches, &aborted(log)).unwrap();
        at = run.next;
        let built = builder.finish(stamp, Offset(at), (at == log.end).then_some(&ending), 0);
        store.write(&path.object(&built.entry), built.contents).await.unwrap();
        added.push(Added { entry: built.entry, epochs: built.epochs });
    }
    let next = manifest.successor(store, path, stamp, Offset(log.start), &added).await.unwrap();
    store.delete(&next.garbage).await.unwrap();
}

async fn restore_to(
    sink: &MemorySink<'_>,
    shelf: Shelf<impl Store>,
    restore: &Restore,
    options: &Options,
) -> Result<Summary, Error> {
    let heard = Heard::default();
    let source = TieredSource::open(shelf, restore, &options.selection, &heard).await?;
    crate::engine::run(&source, sink, Mode::Once, options, &heard).await
}

async fn restored(
    store: &MemoryStore,
    restore: &Restore,
    options: &Options,
) -> Result<(Stored, String), Error> {
    let stored = RefCell::default();
    let shelf = Shelf::find(store.clone(), "place").await?;
    let summary = restore_to(&MemorySink::new(&stored), shelf, restore, options).await?;
    Ok((stored.take(), format!("{:?}", summary.notes)))
}

async fn refusal(store: &MemoryStore, restore: &Restore) -> String {
    restored(store, restore, &options()).await.map(drop).unwrap_err().to_string()
}

fn only(name: &'static str) -> Options {
    let mut options = options();
    options.selection.topics = Some(Box::new(move |other| other == name));
    options
}

/// The producer, key and value of each batch from an offset on.
fn markers(log: &MemoryLog, from: i64) -> Vec<(i64, Vec<u8>)> {
    let marker = |batch: Batch<'_>| {
        assert!(batch.header().attributes.is_control() && batch.verify_crc().is_ok());
        let mut records = batch.records(DecompressLimit::STORED).unwrap();
        let record = records.next_record().unwrap().unwrap();
        (batch.header().producer_id.0, [record.key.unwrap(), record.value.unwrap()].concat())
    };
    log.batches.range(from..).map(|(_, batch)| marker(Batch::parse(batch).unwrap())).collect()
}

#[tokio::test]
async fn offsets_gaps_and_starts_are_kept_and_the_notes_say_what_is_not() {
    let store = MemoryStore::new();
    let path = topic(&store, "c", 1, 1, "orders").await;
    let mut gapped = log(&[Plain(1); 8]);
    gapped.batches.retain(|offset, _| ![4, 6, 14].contains(offset));
    let mut emptied = log(&[Plain(1)]);
    for (index, log, start) in [(0, &mut gapped, 1), (2, &mut emptied, 7)] {
        upload(&store, &path.partition(index), log, &[]).await;
        log.start = start;
        upload(&store, &path.partition(index), log, &[]).await;
    }
    let (stored, notes) = restored(&store, &Restore::default(), &options()).await.unwrap();
    let emptied = MemoryLog { start: 7, end: 7, ..MemoryLog::default() };
    assert_eq!(stored.logs["orders"], [gapped, MemoryLog::default(), emptied]);
    for words in ["not uploaded yet", "committed offsets, ACLs", "1 of its 3 partitions, such as 1"] {
        assert!(notes.contains(words), "{words}: {notes}");
    }
    assert!(!notes.contains("transaction"));
}

#[tokio::test]
async fn crossing_transactions_get_their_markers_wherever_a_restore_is_interrupted() {
    let store = MemoryStore::new();
    let path = topic(&store, "c", 1, 1, "orders").await.partition(0);
    let first = [Data(7, 0), Commit(7, 0), Data(8, 0)];
    let whole = log(&[&first[..], &[Abort(8, 0), Data(7, 0), Data(9, 0), Plain(1)]].concat());
    upload(&store, &path, &log(&first), &[(8, true)]).await;
    upload(&store, &path, &whole, &[(7, true), (9, false)]).await;
    for steps in 0.. {
        let stored = RefCell::<Stored>::default();
        let run = async |steps| {
            let sink = MemorySink::new(&stored);
            sink.steps_left.set(steps);
            restore_to(&sink, Shelf::find(store.clone(), "place").await?, &Restore::default(), &options())
                .await
        };
        let was_interrupted = run(Some(steps)).await.is_err();
        let notes = format!("{:?}", run(None).await.unwrap().notes);
        let stored = stored.take();
        let copy = &stored.logs["orders"][0];
        assert!(copy.batches.range(..whole.end).eq(&whole.batches), "after {steps} steps");
        let expected = [(7, vec![0, 0, 0, 0, 0, 0, 0, 0, 0, 5]), (9, vec![0, 0, 0, 1, 0, 0, 0, 0, 0, 5])];
        assert_eq!(markers(copy, whole.end), expected);
        assert!(stored.opened.contains_key("orders") && notes.contains("part of a committed transaction"));
        if !was_interrupted {
            assert!(steps > 4);
            break;
        }
    }
}

#[tokio::test]
async fn topics_are_selected_renamed_and_cut_at_a_time() {
    let store = MemoryStore::new();
    topic(&store, "c", 2, 1, "other").await;
    let path = topic(&store, "c", 1, 1, "orders").await.partition(0);
    upload(
        &store,
        &path,
        &log(&[Plain(1), Data(7, 0), Plain(1), Data(8, 0), Data(7, 0)]),
        &[(8, false), (7, false)],
    )
    .await;
    let renames = vec![("orders".to_owned(), "before".to_owned())];
    let restore = Restore { until_ms: Some(25), renames, ..Restore::default() };
    let (stored, _) = restored(&store, &restore, &only("orders")).await.unwrap();
    assert_eq!(Vec::from_iter(stored.logs.keys()), ["before"]);
    assert_eq!(Vec::from_iter(stored.logs["before"][0].batches.keys().copied()), [0, 2, 8, 11]);
    assert!(
        refusal(&store, &Restore { backup: Some(1), ..Restore::default() }).await.contains("omit --backup")
    );
    assert!(matches!(restored(&store, &Restore::default(), &only("absent")).await, Err(Error::NotFound(_))));
}

#[tokio::test]
async fn damage_is_named_before_anything_is_changed_and_spares_other_topics() {
    let store = MemoryStore::new();
    topic(&store, "c", 2, 1, "other").await;
    let path = topic(&store, "c", 1, 1, "orders").await;
    upload(&store, &path.partition(0), &log(&[Plain(1); 2]), &[]).await;
    upload(&store, &path.partition(0), &log(&[Plain(1); 4]), &[]).await;
    upload(&store, &path.partition(0), &log(&[Plain(1); 6]), &[]).await;
    for name in store.names().iter().filter(|name| name.starts_with(&path.directory())) {
        let whole = store.remove(name).unwrap();
        if *name == path.description() {
            let (_, notes) = restored(&store, &Restore::default(), &options()).await.unwrap();
            assert!(notes.contains("topic.json is missing"), "{notes}");
        } else {
            assert!(refusal(&store, &Restore::default()).await.contains("is missing"), "{name}");
        }
        let mut flipped = whole.to_vec();
        flipped[3] ^= 1;
        store.put(name, flipped.into());
        assert!(refusal(&store, &Restore::default()).await.contains(&format!("place/{name} is damaged")));
        restored(&store, &Restore::default(), &only("other")).await.unwrap();
        store.put(name, whole);
    }
}

#[tokio::test]
async fn only_a_longer_path_chooses_between_clusters_and_between_topics_of_one_name() {
    let root = tempfile::tempdir().unwrap();
    let text = format!("file://{}", root.path().display());
    let restore_from = async |text: &str| {
        let shelf = find(&Place::parse(text)?).await?.unwrap();
        let stored = RefCell::<Stored>::default();
        restore_to(&MemorySink::new(&stored), shelf, &Restore::default(), &options()).await?;
        Ok::<_, Error>(stored.take().logs["orders"][0].end)
    };
    for empty in [text.clone(), format!("{text}/absent")] {
        assert!(
            matches!(restore_from(&empty).await, Err(Error::NotFound(why)) if why.contains("no backup at"))
        );
    }
    let store = Place::parse(&text).unwrap().store;
    let mut addresses = Vec::new();
    for (cluster, id, generation, count) in [("a/1", 1, 1, 1), ("b", 1, 1, 2), ("b", 1, 2, 3), ("b", 2, 1, 4)]
    {
        let path = topic(&store, cluster, id, generation, "orders").await;
        upload(&store, &path.partition(0), &log(&vec![Plain(1); count]), &[]).await;
        addresses.push(format!("{text}/{}", path.directory()));
        assert_eq!(restore_from(&addresses[count - 1]).await.unwrap(), 2 * count as i64);
        assert_eq!(restore_from(&text).await.is_ok(), count == 1);
    }
    let why = restore_from(&text).await.unwrap_err().to_string();
    assert!(why.contains(&format!("{text}/a,1 (")) && why.contains(&format!("{text}/b (")), "{why}");
    assert_eq!(restore_from(&format!("{text}/a,1/")).await.unwrap(), 2);
    let why = restore_from(&format!("{text}/b")).await.unwrap_err().to_string();
    assert!(
        addresses[1..].iter().all(|address| why.contains(&format!("{address} (records up to 1970"))),
        "{why}"
    );

    store.mark("backups/00000001.begun").await.unwrap();
    assert_eq!(tiered_topics(&Place::parse(&text).unwrap()).await.unwrap(), None);
}

fn files(store: &MemoryStore, ending: &str) -> Vec<String> {
    store.names().into_iter().filter(|name| name.ends_with(ending)).collect()
}

/// The first partition, and its missing ranges. The restore is interrupted once after so many steps.
async fn salvaged(store: &MemoryStore, until_ms: Option<i64>, steps: usize) -> (MemoryLog, String) {
    let (stored, mut options) = (RefCell::<Stored>::default(), options());
    options.selection.skips_damage = true;
    let restore = Restore { until_ms, ..Restore::default() };
    let run = async |steps| {
        let sink = MemorySink::new(&stored);
        sink.steps_left.set(steps);
        restore_to(&sink, Shelf::find(store.clone(), "place").await?, &restore, &options).await
    };
    assert!(matches!(run(Some(steps)).await, Ok(_) | Err(Error::Target(_))));
    let summary = run(None).await.unwrap();
    assert!(summary.has_damage);
    let missing: Vec<_> = summary.missing.iter().map(|it| &it.offsets).collect();
    (stored.take().logs["orders"][0].clone(), format!("{missing:?}"))
}

#[tokio::test]
async fn transactions_keep_their_outcomes_whichever_object_is_lost() {
    let store = MemoryStore::new();
    let path = topic(&store, "c", 1, 1, "orders").await.partition(0);
    let whole = log(&[
        Data(7, 0),
        Data(8, 0),
        Data(9, 0),
        Plain(1),
        Abort(7, 0),
        Commit(8, 0),
        Data(7, 0),
        Commit(7, 0),
        Abort(9, 0),
        Plain(1),
    ]);
    upload(&store, &path, &whole, &[]).await;
    let committed = |log: &MemoryLog| {
        let aborted = aborted(log);
        let headers = log.batches.values().map(|batch| crate::engine::tests::logs::header(batch));
        let visible = headers.filter(|it| {
            let hides = |one: &Aborted| {
                one.producer_id == it.producer_id
                    && (one.first_offset..one.last_offset).contains(&it.base_offset)
            };
            !it.attributes.is_control() && !aborted.iter().any(hides)
        });
        visible.map(|it| it.base_offset.0).collect::<Vec<_>>()
    };
    for (name, lost) in files(&store, ".object").iter().zip([0..4, 4..8, 8..10, 10..13, 13..16]) {
        let file = store.remove(name).unwrap();
        let expected = Vec::from_iter([2, 6, 10, 14].into_iter().filter(|at| !lost.contains(at)));
        for steps in 0..20 {
            let (copy, missing) = salvaged(&store, (steps % 3 == 0).then_some(1000), steps).await;
            assert_eq!((committed(&copy), missing), (expected.clone(), format!("[{lost:?}]")));
        }
        assert!(committed(&salvaged(&store, Some(45), 0).await.0).iter().all(|at| expected.contains(at)));
        store.put(name, file);
    }
}

#[tokio::test]
async fn objects_stand_in_for_a_manifest_and_a_damaged_block_spares_the_others() {
    let store = MemoryStore::new();
    let path = topic(&store, "c", 1, 1, "orders").await.partition(0);
    let mut whole = log(&[Plain(ottla_tier::BLOCK_BYTES); 6]);
    upload(&store, &path, &whole, &[]).await;
    store.remove(&files(&store, ".manifest")[0]).unwrap();
    assert!(salvaged(&store, None, 0).await == (whole.clone(), "[]".to_owned()));
    let objects = files(&store, ".object");
    let mut flipped = store.remove(&objects[0]).unwrap().to_vec();
    flipped[ottla_tier::BLOCK_BYTES + 1000] ^= 1;
    store.put(&objects[0], flipped.into());
    store.remove(&objects[1]).unwrap();
    whole.batches.retain(|offset, _| !(2..8).contains(offset));
    assert!(salvaged(&store, None, 0).await == (whole, "[2..4, 4..8]".to_owned()));
}

#[tokio::test]
async fn objects_stand_in_for_a_page() {
    let store = MemoryStore::new();
    let path = topic(&store, "c", 1, 1, "orders").await.partition(0);
    let whole = log(&vec![Plain(1); 600]);
    upload(&store, &path, &whole, &[]).await;
    store.remove(&files(&store, ".page")[0]).unwrap();
    assert!(salvaged(&store, None, 0).await == (whole, "[]".to_owned()));
}

#[tokio::test]
async fn retention_during_a_restore_is_no_damage() {
    struct Meanwhile<F>(F);
    impl<F: Fn()> crate::Observer for Meanwhile<F> {
        fn progress(&self, _: &crate::Progress) {
            self.0();
        }
        fn note(&self, _: &crate::Note) {}
    }
    let store = MemoryStore::new();
    let path = topic(&store, "c", 1, 1, "orders").await.partition(0);
    let start_at = |start| {
        let mut log = log(&[Plain(1); 8]);
        log.trim(start);
        ottla_tier::at_once(upload(&store, &path, &log, &[]));
        log
    };
    start_at(0);
    let (shelf, options) = (Shelf::find(store.clone(), "place").await.unwrap(), options());
    let checking = Meanwhile(|| drop(start_at(4)));
    let source = TieredSource::open(shelf, &Restore::default(), &options.selection, &checking).await.unwrap();
    let (left, stored) = (start_at(12), RefCell::<Stored>::default());
    let sink: MemorySink<'_> = MemorySink::new(&stored);
    let summary = crate::engine::run(&source, &sink, Mode::Once, &options, &Heard::default()).await.unwrap();
    assert_eq!((&stored.take().logs["orders"][0], summary.has_damage), (&left, false));
}

#[tokio::test]
async fn directories_without_files_are_neither_topics_nor_clusters() {
    let root = tempfile::tempdir().unwrap();
    let place = Place::parse(root.path().to_str().unwrap()).unwrap();
    topic(&place.store, "c", 1, 1, "orders").await;
    for cluster in ["c", "former"] {
        let deleted = TopicPath { cluster_id: cluster.into(), topic_id: Uuid([2; 16]), generation: 1 };
        std::fs::create_dir_all(root.path().join(deleted.partition(0).directory())).unwrap();
    }
    let shelf = find(&place).await.unwrap().unwrap();
    assert_eq!((shelf.names(), shelf.unnamed), (vec!["orders".to_owned()], Vec::new()));
}
