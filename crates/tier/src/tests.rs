use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId, Uuid};
use ottla_protocol::records::{Batches, Builder, Compression};

use super::*;

const ABORTED: Aborted =
    Aborted { producer_id: ProducerId(7), first_offset: Offset(12), last_offset: Offset(30) };

fn path() -> PartitionPath {
    TopicPath { cluster_id: "c".into(), topic_id: Uuid([1; 16]), generation: 2 }.partition(3)
}

fn stamp(revision: i64) -> Stamp {
    Stamp { revision, epoch: LeaderEpoch(4), nonce: -2 }
}

/// Two records, with the times `ms` and `ms + 1`.
fn batch(base: i64, epoch: i32, ms: i64, value_bytes: usize) -> Vec<u8> {
    let mut builder =
        Builder::new(Compression::None).base_offset(Offset(base)).leader_epoch(LeaderEpoch(epoch));
    builder.append(ms, None, Some(&vec![7; value_bytes]), &[]).unwrap();
    builder.append(ms + 1, None, None, &[]).unwrap();
    builder.finish().unwrap()
}

fn bases(batches: &[u8]) -> Vec<i64> {
    Batches::new(batches).verifying().map(|batch| batch.unwrap().header().base_offset.0).collect()
}

fn ending() -> Ending {
    let crossing = Crossing {
        producer_id: ABORTED.producer_id,
        producer_epoch: 1,
        coordinator_epoch: 2,
        first_offset: ABORTED.first_offset,
        is_aborted: true,
    };
    Ending { producers: Bytes::from_static(b"producers"), crossing: vec![crossing] }
}

fn description() -> TopicDescription {
    let settings = [("retention.ms".to_owned(), "-1".to_owned())].into();
    TopicDescription { name: "orders".into(), partitions: 4, replication_factor: 3, settings }
}

/// One partition in a store.
#[derive(Default)]
struct Tier {
    store: MemoryStore,
    manifest: Manifest,
    added: Vec<Added>,
}

impl Tier {
    fn add(&mut self, start: i64, end: i64, batches: &[Vec<u8>]) -> ObjectEntry {
        let mut builder = ObjectBuilder::new(Offset(start));
        batches.iter().for_each(|batch| builder.push(batch, &[ABORTED]).unwrap());
        let BuiltObject { entry, contents, epochs } =
            builder.finish(stamp(self.manifest.stamp.revision + 1), Offset(end), Some(&ending()), 99);
        self.store.put(&path().object(&entry), contents);
        self.added.push(Added { entry, epochs });
        entry
    }

    /// Objects of two offsets each.
    fn add_small(&mut self, count: i64) {
        let end = self.manifest.end().0;
        for start in (0..count).map(|number| end + 2 * number) {
            self.add(start, start + 2, &[batch(start, 0, start, 1)]);
        }
    }

    /// Also removes the garbage. True if objects were dropped.
    fn commit(&mut self, log_start: i64) -> bool {
        let (path, stamp, added) =
            (path(), stamp(self.manifest.stamp.revision + 1), std::mem::take(&mut self.added));
        let next =
            at_once(self.manifest.successor(&self.store, &path, stamp, Offset(log_start), &added)).unwrap();
        at_once(self.store.delete(&next.garbage)).unwrap();
        assert_eq!(at_once(Manifest::newest(&self.store, &path)).unwrap().as_ref(), Some(&next.manifest));
        self.manifest = next.manifest;
        next.has_dropped
    }

    #[track_caller]
    fn check_files(&self) {
        let present = BTreeSet::from_iter(at_once(self.store.files(&path().directory())).unwrap());
        assert_eq!(at_once(self.manifest.file_names(&self.store, &path())).unwrap(), present);
    }

    fn read(&self, from: i64, bytes_max: usize) -> Result<Option<Run>, TierError> {
        at_once(read_batches(&self.store, &path(), &self.manifest, Offset(from), bytes_max))
    }

    fn bases(&self, from: i64, bytes_max: usize) -> Vec<i64> {
        self.read(from, bytes_max).unwrap().map_or_else(Vec::new, |run| bases(&run.batches))
    }

    fn by_time(&self, ms: i64, from: i64) -> Option<(i64, i64, i32)> {
        let found = at_once(find_by_time(&self.store, &path(), &self.manifest, ms, Offset(from))).unwrap();
        found.map(|(offset, ms, epoch)| (offset.0, ms, epoch.0))
    }

    fn part_sizes(&self) -> Vec<usize> {
        self.manifest.parts().iter().map(|part| part.objects).collect()
    }
}

/// Every file that differs from `file` in one bit of a byte, or is shorter.
fn damaged(file: &Bytes) -> impl Iterator<Item = Bytes> {
    let flipped = (0..file.len()).map(|at| {
        let mut copy = file.to_vec();
        copy[at] ^= 1 << (at % 8);
        Bytes::from(copy)
    });
    flipped.chain((0..file.len()).map(|len| file.slice(..len)))
}

#[test]
fn names_tell_their_stamps_and_topics() {
    let entry = Tier::default().add(0, 2, &[]);
    for name in [path().object(&entry), path().manifest(stamp(1)), format!("{}.1f.tmp", entry.name())] {
        assert_eq!(Stamp::of_file(&name), Some(stamp(1)), "{name}");
    }
    for name in ["topic.json", "1_4_fffffffffffffffe.manifest", "0000000001_4.page", ""] {
        assert_eq!(Stamp::of_file(name), None, "{name}");
    }
    assert_eq!(Stamp::of_manifest(&format!("{}.manifest.1f.tmp", stamp(1))), None);
    for (id, expected) in [("a.b", "a.b"), ("/a/../b", ",a,..,b"), ("..", "!.")] {
        let topic = TopicPath { cluster_id: id.into(), ..path().topic };
        let directory = topic.directory();
        let (cluster, rest) = directory.split_once('/').unwrap();
        assert_eq!((cluster, TopicPath::parse(cluster, rest)), (expected, Some(topic)));
    }
    assert_eq!(TopicPath::parse("c", &format!("{}.02", Uuid([1; 16]))), None);
}

#[test]
fn an_object_is_read_in_blocks_and_understood_from_its_own_bytes() {
    let mut tier = Tier::default();
    let batches: Vec<_> = (0..5).map(|number| batch(10 + 2 * number, 1, number, BLOCK_BYTES / 2)).collect();
    let entry = tier.add(11, 25, &batches);
    tier.commit(11);
    let parsed = ParsedObject::parse(&tier.store.get(&path().object(&entry)).unwrap()).unwrap();
    assert_eq!((parsed.entry, &parsed.ending, parsed.verify()), (entry, &Some(ending()), Ok(())));
    assert_eq!(parsed.batches, batches.concat());
    assert_eq!(at_once(Ending::read(&tier.store, &path(), &entry)), Ok(ending()));

    let span = |from, bytes_max| parsed.footer.span(Offset(from), bytes_max).map(|it| (it.start.0, it.end.0));
    assert_eq!([span(0, 0), span(14, 2 * BLOCK_BYTES), span(20, 1)], [Some((11, 14)), Some((14, 20)), None]);
    assert_eq!(tier.bases(13, 0), [12]);
    assert_eq!(tier.bases(13, usize::MAX), [12, 14, 16, 18]);
    let aborted = |from, until| parsed.footer.aborted(Offset(from), Offset(until));
    assert_eq!(
        [aborted(0, 12), aborted(0, 13), aborted(30, 40), aborted(31, 40)].map(|it| it.len()),
        [0, 1, 1, 0]
    );
    assert_eq!(tier.read(14, 0).unwrap().unwrap().aborted, [ABORTED]);
}

#[test]
fn a_builder_takes_only_whole_batches_in_order() {
    let mut builder = ObjectBuilder::new(Offset(5));
    assert!(builder.push(&batch(3, 0, 0, 1), &[]).is_err());
    builder.push(&batch(4, 0, -2, 1), &[]).unwrap();
    let (good, bytes) = (batch(6, 0, 0, 1), builder.bytes());
    let mut flipped = batch(8, 0, 0, 1);
    *flipped.last_mut().unwrap() ^= 1;
    for (bad, word) in
        [(&flipped[..], "damaged"), (&flipped[..20], "cut off"), (&batch(7, 0, 0, 1), "8 is next")]
    {
        assert!(builder.push(&[&good, bad].concat(), &[]).unwrap_err().contains(word));
    }
    assert_eq!((builder.bytes(), builder.next_offset()), (bytes, Offset(6)));
    let built = builder.finish(stamp(1), Offset(6), None, 99);
    assert_eq!((built.entry.max_timestamp, built.entry.newest_ms, built.entry.has_ending()), (-1, 99, false));
    assert_eq!(built.epochs, [(LeaderEpoch(0), Offset(5))]);
}

#[test]
fn every_damaged_byte_of_an_object_is_found() {
    let mut tier = Tier::default();
    let entry = tier.add(0, 4, &[batch(0, 0, 0, 1), batch(2, 1, 0, 1)]);
    tier.commit(0);
    let name = path().object(&entry);
    let whole = tier.store.get(&name).unwrap();
    let before_trailer = ..whole.len() - TRAILER_BYTES;
    for file in damaged(&whole) {
        assert!(ParsedObject::parse(&file).and_then(|parsed| parsed.verify()).is_err());
        tier.store.put(&name, file.clone());
        let read = tier.read(0, 1).and(at_once(Ending::read(&tier.store, &path(), &entry)));
        let is_needed = file.get(before_trailer) != whole.get(before_trailer);
        assert_eq!(matches!(read, Err(TierError::Damaged { .. })), is_needed);
    }
    tier.store.remove(&name);
    assert_eq!(tier.read(0, 1), Err(TierError::Missing(name)));
}

#[test]
fn every_damaged_byte_of_a_sealed_file_is_found_and_no_other_passes_for_it() {
    let mut tier = Tier::default();
    tier.add_small(2);
    tier.commit(0);
    let (manifest, page) = (tier.manifest.encode(), page::encode_page(tier.manifest.inline()));
    assert!(damaged(&manifest).all(|file| Manifest::parse(&file).is_err()));
    assert!(damaged(&page).all(|file| parse_page(&file).is_err()));
    assert!(
        damaged(&sealed::encode("topic", &description())).all(|file| TopicDescription::parse(&file).is_err())
    );
    assert!(parse_page(&manifest).is_err());
    tier.store.put(&path().manifest(stamp(2)), manifest);
    assert!(matches!(at_once(Manifest::newest(&tier.store, &path())), Err(TierError::Damaged { .. })));

    let newer = sealed::seal(2, "manifest", b"{}") + "{}";
    assert!(Manifest::parse(newer.as_bytes()).unwrap_err().contains("format 2"));
    let backwards = tier.manifest.inline().iter().rev().copied().collect();
    let backwards = Manifest { inline: backwards, ..tier.manifest };
    assert_eq!(Manifest::parse(&backwards.encode()).unwrap_err(), "it contradicts itself");
}

#[test]
fn reads_pass_over_gaps_and_empty_objects() {
    let mut tier = Tier::default();
    tier.add(0, 10, &[batch(0, 1, 500, 1), batch(4, 1, 100, 1)]);
    tier.add(10, 20, &[]);
    tier.add(30, 50, &[batch(40, 3, 300, 1), batch(42, 6, 900, 1)]);
    tier.commit(0);
    assert_eq!([2, 6, 25, 43, 44].map(|from| tier.bases(from, 0)), [&[4][..], &[40], &[40], &[42], &[]]);
    assert_eq!(tier.by_time(0, 0), Some((0, 500, 1)));
    assert_eq!(tier.by_time(0, 1), Some((1, 501, 1)));
    assert_eq!(tier.by_time(301, 2), Some((41, 301, 3)));
    assert_eq!([tier.by_time(901, 0), tier.by_time(902, 0)], [Some((43, 901, 6)), None]);

    let manifest = &tier.manifest;
    let at = [39, 40, 49, 50].map(|offset| manifest.epoch_at(Offset(offset)).map(|epoch| epoch.0));
    assert_eq!(at, [Some(1), Some(3), Some(6), None]);
    let ends =
        [-1, 0, 2, 3, 6, 7].map(|epoch| manifest.end_of_epoch(LeaderEpoch(epoch)).map(|it| (it.0.0, it.1.0)));
    assert_eq!(ends, [None, Some((0, 0)), Some((1, 40)), Some((3, 42)), Some((6, 50)), None]);
}

#[test]
fn a_manifest_without_objects_keeps_its_end_and_that_epoch() {
    let mut tier = Tier::default();
    let old = tier.add(0, 4, &[batch(0, 1, 0, 1), batch(2, 3, 0, 1)]);
    assert!(!tier.commit(3));
    assert_eq!(tier.manifest.epochs(), [(LeaderEpoch(3), Offset(3))]);
    assert!(tier.commit(9) && !tier.commit(0));
    tier.check_files();
    let manifest = &tier.manifest;
    assert!(manifest.is_empty() && manifest.bytes() == 0);
    assert_eq!(
        (manifest.log_start, manifest.end(), manifest.end_epoch()),
        (Offset(9), Offset(4), LeaderEpoch(3))
    );
    let again = [Added { entry: old, epochs: Vec::new() }];
    assert!(at_once(manifest.successor(&tier.store, &path(), stamp(9), Offset(9), &again)).is_err());
    assert!(at_once(manifest.successor(&tier.store, &path(), manifest.stamp, Offset(9), &[])).is_err());
}

#[test]
fn thousands_of_objects_go_to_pages_and_leave_no_file_behind() {
    let mut tier = Tier::default();
    for (added, log_start, sizes) in [
        (64, 0, &[64][..]),
        (1, 0, &[64, 1]),
        (2100, 0, &[1024, 1024, 116, 1]),
        (70, 21, &[1014, 1024, 186, 1]),
        (0, 4200, &[134, 1]),
        (70, 4202, &[203, 1]),
    ] {
        tier.add_small(added);
        let drops = log_start > tier.manifest.log_start.0;
        assert_eq!((tier.commit(log_start), &tier.part_sizes()[..]), (drops, sizes));
        tier.check_files();
        let (first, end) = (log_start / 2 * 2, tier.manifest.end().0);
        assert_eq!(tier.manifest.oldest().unwrap().start.0, first);
        for offset in [first, (first + end) / 4 * 2, end - 4, end - 2] {
            let before = tier.store.requests();
            assert_eq!(tier.bases(offset + 1, 0), [offset]);
            assert_eq!(tier.by_time(offset + 1, 0), Some((offset + 1, offset + 1, 0)));
            assert!(tier.store.requests() - before <= 6, "a page, a footer and a span for each");
        }
    }
}

#[test]
fn a_lost_page_stops_neither_uploads_nor_retention() {
    let mut tier = Tier::default();
    tier.add_small(70);
    tier.commit(0);
    tier.store.remove(&path().file(&tier.manifest.parts()[0].page_name().unwrap()));
    tier.add_small(70);
    tier.commit(0);
    assert!(matches!(tier.read(10, 0), Err(TierError::Missing(_))));
    assert!(!tier.commit(10), "its objects go together");
    assert!(tier.commit(138));
    assert_eq!(tier.part_sizes(), [70, 1]);
}

/// Buckets keep these files for years.
#[test]
fn format_1_stays_as_it_is() {
    let mut tier = Tier::default();
    let entry = tier.add(12, 15, &[batch(12, 1, 1000, 1)]);
    tier.commit(12);
    let paged = Part::of(Some(stamp(1)), &[entry]).unwrap();
    at_once(description().write(&tier.store, &path().topic)).unwrap();
    assert_eq!(at_once(TopicDescription::read(&tier.store, &path().topic)), Ok(description()));
    tier.store.put(&path().file(&paged.page_name().unwrap()), page::encode_page(&[entry]));
    let mut shown = format!("{}\n", serde_json::to_string(&paged).unwrap());
    for name in tier.store.names() {
        let file = tier.store.get(&name).unwrap();
        let hex = |line: &[u8]| line.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
        let text = String::from_utf8(file.to_vec()).unwrap_or_else(|_| file.chunks(48).map(hex).collect());
        shown += &format!("\n{name}\n{text}");
    }
    assert_eq!(shown, include_str!("format_1.txt"));
}
