//! Backups of logs in memory to a directory.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_client_sdk::{Acl, Operation, Quota, QuotaEntity, QuotaKey, QuotaName, ResourceType};
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Batches, Builder, Compression};
use tempfile::TempDir;

use super::chunk::{self, CHUNK_BYTES};
use super::manifest::{Manifest, Unreadable, seal};
use super::server::Server;
use super::{BackupSink, BackupSource, Condition, Place, list, verify};
use crate::ends::Source;
use crate::engine;
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Catalog, Cut, Partition, Position, Run, Setting, Topic};
use crate::options::{Mode, Options, Restore, Selection};
use crate::report::{Note, Observer, Progress, Summary};

const DEADLINE: Duration = Duration::from_secs(120);

/// Its batches have one record each, so that their index is their offset. One that the cleaner has removed is empty.
#[derive(Clone, Default)]
struct Log {
    start: usize,
    batches: Vec<Bytes>,
}

#[derive(Default)]
struct Cluster {
    catalog: Catalog,
    logs: ByPartition<Log>,
    positions: Vec<Position>,
    /// Reading fails from this offset on.
    breaks_at: Cell<Option<i64>>,
    /// Offsets that are skipped as damaged.
    unreadable: Vec<i64>,
}

impl Cluster {
    /// Each topic has one partition with the values `a`, `b` and `c`, at the times 1, 2 and 3.
    fn with(names: &[&str]) -> Self {
        let mut cluster = Cluster::default();
        cluster.catalog.cluster_id = "here".into();
        for name in names {
            let (name, origin) = ((*name).to_owned(), "here/1".to_owned());
            cluster.logs.insert(name.clone(), vec![Log::default()]);
            cluster.append(&name, 0, &["a", "b", "c"]);
            let topic = Topic { name, origin, partitions: 1, replication_factor: 1, ..Topic::default() };
            cluster.catalog.topics.push(topic);
        }
        cluster
    }

    fn log(&mut self, topic: &str, index: usize) -> &mut Log {
        &mut self.logs.get_mut(topic).unwrap()[index]
    }

    fn append(&mut self, topic: &str, index: usize, values: &[&str]) {
        let log = self.log(topic, index);
        for value in values {
            let offset = log.batches.len() as i64;
            let mut builder = Builder::new(Compression::None).base_offset(Offset(offset));
            builder.append(offset + 1, None, Some(value.as_bytes()), &[]).unwrap();
            log.batches.push(builder.finish().unwrap().into());
        }
    }

    fn set(&mut self, name: &str, value: &str) {
        self.catalog.topics[0].settings.insert(name.into(), Setting { value: value.into(), is_own: true });
    }

    fn contents(&self) -> ByPartition<Vec<u8>> {
        let bytes = |logs: &Vec<Log>| logs.iter().map(|log| log.batches[log.start..].concat()).collect();
        self.logs.iter().map(|(name, logs)| (name.clone(), bytes(logs))).collect()
    }
}

#[async_trait(?Send)]
impl Source for Cluster {
    fn has_skipped(&self, _: Partition<'_>, offsets: std::ops::Range<i64>) -> bool {
        self.unreadable.iter().any(|offset| offsets.contains(offset))
    }

    async fn catalog(&self) -> Result<Catalog, Error> {
        Ok(self.catalog.clone())
    }

    async fn positions(&self, _: &[Topic]) -> Result<(Vec<Position>, Vec<Note>), Error> {
        Ok((self.positions.clone(), Vec::new()))
    }

    async fn bounds(&self, topics: &[Topic]) -> Result<ByPartition<Bounds>, Error> {
        let bounds = |log: &Log| {
            let end = log.batches.len() as i64;
            Bounds { start: log.start as i64, stable: end, end }
        };
        Ok(topics
            .iter()
            .map(|topic| (topic.name.clone(), self.logs[&topic.name].iter().map(bounds).collect()))
            .collect())
    }

    fn cuts(&self) -> Option<ByPartition<Cut>> {
        None
    }

    async fn sizes(&self, topics: &[Topic]) -> ByPartition<u64> {
        topics.iter().map(|topic| (topic.name.clone(), vec![0; topic.partitions as usize])).collect()
    }

    async fn read(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        if self.breaks_at.get().is_some_and(|offset| from >= offset) {
            return Err(Error::Refused("broken".into()));
        }
        let log = partition.of(&self.logs);
        let log_start = until.min(log.start as i64);
        let from = from.max(log_start);
        let batches = if from < until && !self.unreadable.contains(&from) {
            log.batches[from as usize].clone()
        } else {
            Bytes::new()
        };
        Ok(Run { batches, next: until.min(from + 1), log_start })
    }
}

#[derive(Default)]
struct Heard(RefCell<Vec<Note>>);

impl Observer for Heard {
    fn progress(&self, _: &Progress) {}

    fn note(&self, note: &Note) {
        self.0.borrow_mut().push(note.clone());
    }
}

struct Shelf {
    root: PathBuf,
    place: Place,
    _directory: TempDir,
}

impl Shelf {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("my backups");
        Self { place: Place::parse(&format!("{}/", root.display())).unwrap(), root, _directory: directory }
    }

    async fn run(&self, cluster: &Cluster, is_dry_run: bool) -> Result<Summary, Error> {
        let selection = Selection::default();
        let options =
            Options { selection, is_dry_run, bytes_per_second: None, wait_max: DEADLINE, is_quick: false };
        let (sink, heard) = (BackupSink::open(&self.place, cluster).await?, Heard::default());
        tokio::time::timeout(DEADLINE, engine::run(cluster, &sink, Mode::Once, &options, &heard))
            .await
            .unwrap()
    }

    /// Makes a backup, checks that it has what the cluster has, and returns how many offsets were copied, and the problems.
    async fn back_up(&self, cluster: &Cluster) -> (u64, String) {
        let summary = self.run(cluster, false).await.unwrap();
        assert!(contents(&self.open(Restore::default(), None).await.unwrap()).await == cluster.contents());
        (summary.topics.iter().map(|topic| topic.offsets).sum(), problems(&summary.notes))
    }

    async fn open(&self, restore: Restore, topic: Option<&'static str>) -> Result<BackupSource, Error> {
        let mut selection = Selection::default();
        if let Some(topic) = topic {
            selection.topics = Some(Box::new(move |name| name == topic));
        }
        BackupSource::open(&self.place, &restore, &selection, &Heard::default()).await
    }

    async fn conditions(&self) -> Vec<&'static str> {
        list(&self.place).await.unwrap().iter().map(|listed| listed.condition.as_str()).collect()
    }

    /// Of the first partition, by their offsets.
    fn chunks(&self, cluster: &Cluster, topic: usize) -> Vec<PathBuf> {
        let directory = chunk::directory(Partition { topic: &cluster.catalog.topics[topic], index: 0 });
        let mut files: Vec<PathBuf> =
            fs::read_dir(self.root.join(directory)).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files
    }
}

async fn contents(source: &BackupSource) -> ByPartition<Vec<u8>> {
    let (cuts, mut all) = (source.cuts().unwrap(), BTreeMap::<String, Vec<Vec<u8>>>::new());
    for partition in source.catalog().await.unwrap().topics.iter().flat_map(Topic::each_partition) {
        let (mut bytes, mut from, until) = (Vec::new(), 0, partition.of(&cuts).tail_end());
        while from < until {
            let run = source.read(partition, from, until).await.unwrap();
            assert!(run.next > from);
            bytes.extend_from_slice(&run.batches);
            from = run.next;
        }
        all.entry(partition.topic.name.clone()).or_default().push(bytes);
    }
    all
}

fn problems(notes: &[Note]) -> String {
    notes.iter().map(|note| format!("{}: {}\n", note.subject, note.problem)).collect()
}

fn change(path: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    edit(&mut bytes);
    fs::write(path, bytes).unwrap();
}

#[track_caller]
fn assert_has(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in {text:?}");
}

fn failure<T>(result: Result<T, Error>) -> String {
    result.err().expect("it fails").to_string()
}

fn number(backup: u64) -> Restore {
    Restore { backup: Some(backup), ..Restore::default() }
}

#[tokio::test]
async fn a_backup_copies_what_is_new_and_follows_every_change_of_the_source() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["T", "t"]));
    let first = cluster.contents();
    assert_eq!(shelf.back_up(&cluster).await, (6, String::new()));
    assert_eq!(shelf.back_up(&cluster).await, (0, String::new()));
    cluster.append("t", 0, &["d"]);
    cluster.catalog.topics[1].partitions = 3;
    cluster.logs.get_mut("t").unwrap().resize(3, Log::default());
    cluster.append("t", 2, &["x"]);
    cluster.log("T", 0).start = 1;
    assert_eq!(shelf.back_up(&cluster).await, (2, String::new()));

    cluster.append("t", 0, &["e", "f", "g"]);
    cluster.log("t", 0).start = 6;
    assert_has(
        &shelf.back_up(&cluster).await.1,
        "t-0: offsets 4 to 5 were deleted before they were backed up",
    );
    cluster.log("t", 0).start = 7;
    assert_eq!(shelf.back_up(&cluster).await.1, "");

    // Truncated, and then shorter, as long, and longer than before.
    for values in [&[][..], &["other"], &["third", "more"]] {
        cluster.log("T", 0).batches.truncate(if values.is_empty() { 2 } else { 1 });
        cluster.append("T", 0, values);
        assert_has(&shelf.back_up(&cluster).await.1, "T-0: it no longer has the records");
        assert_eq!(shelf.back_up(&cluster).await.1, "");
    }

    cluster.catalog.topics[0].origin = "here/2".into();
    *cluster.log("T", 0) = Log::default();
    cluster.append("T", 0, &["anew"]);
    assert_eq!(shelf.back_up(&cluster).await.0, 1);

    let (topic, logs) = (cluster.catalog.topics.remove(0), cluster.logs.remove("T").unwrap());
    assert_has(&shelf.back_up(&cluster).await.1, "not in the new backup: T\n");
    cluster.catalog.topics.insert(0, topic);
    cluster.logs.insert("T".into(), logs);
    assert_eq!(shelf.back_up(&cluster).await, (0, String::new()));
    assert_eq!(contents(&shelf.open(number(1), None).await.unwrap()).await, first);

    let before = shelf.conditions().await;
    cluster.catalog.cluster_id = "there".into();
    assert_has(
        &failure(shelf.run(&cluster, false).await),
        "backups of cluster here, and this is cluster there",
    );
    assert_eq!(shelf.conditions().await, before);
}

#[tokio::test]
async fn a_compacted_partition_starts_afresh_when_tombstones_may_be_gone() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["t"]));
    cluster.set("cleanup.policy", "compact");
    shelf.back_up(&cluster).await;
    cluster.append("t", 0, &["d"]);
    assert_eq!(shelf.back_up(&cluster).await.0, 1);
    cluster.set("delete.retention.ms", "0");
    assert_eq!(shelf.back_up(&cluster).await.0, 0);
    cluster.append("t", 0, &["e"]);
    assert_eq!(shelf.back_up(&cluster).await, (5, String::new()));
}

#[tokio::test]
async fn a_deleted_key_stays_deleted_whatever_the_settings_were_between_two_backups() {
    for (before, after) in
        [("compact", "compact"), ("compact", "delete"), ("delete", "compact"), ("delete", "delete")]
    {
        let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["t"]));
        cluster.set("cleanup.policy", before);
        shelf.back_up(&cluster).await;
        cluster.append("t", 0, &["d", "the tombstone of a", "f"]);
        for cleaned in [0, 4] {
            cluster.log("t", 0).batches[cleaned] = Bytes::new();
        }
        cluster.set("cleanup.policy", after);
        let (offsets, problems) = shelf.back_up(&cluster).await;
        assert_eq!((offsets, problems.contains("is copied again")), (6, after == "delete"));
        cluster.append("t", 0, &["g"]);
        assert_eq!(shelf.back_up(&cluster).await, (1, String::new()));
    }
}

#[tokio::test]
async fn chunks_from_before_a_gap_are_not_taken_for_those_of_the_new_copy() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["t"]));
    shelf.back_up(&cluster).await;
    // With or without the small batches, a chunk would end behind the large one.
    cluster.append("t", 0, &[&"x".repeat(CHUNK_BYTES), "the tombstone of a", "f"]);
    for cleaned in [0, 4] {
        cluster.log("t", 0).batches[cleaned] = Bytes::new();
    }
    shelf.back_up(&cluster).await;
    let names = shelf.chunks(&cluster, 0);
    let ends_at_4 = names
        .iter()
        .filter(|path| path.file_name().unwrap().to_str().unwrap().split('-').nth(1) == Some("4"));
    assert_eq!(ends_at_4.count(), 1, "{names:?}");
    assert_eq!(shelf.back_up(&cluster).await.0, 0);
}

#[tokio::test]
async fn another_cluster_is_refused_although_the_last_manifest_is_archived() {
    let (server, mut cluster) = (Server::start(None).await, Cluster::with(&["t"]));
    let place = Place::with_variables("s3://b/p", server.variables("").into_iter()).unwrap();
    let shelf = Shelf { place, ..Shelf::new() };
    shelf.back_up(&cluster).await;
    shelf.back_up(&cluster).await;
    {
        let mut contents = server.contents.lock().unwrap();
        let last = contents.objects.keys().rfind(|key| key.contains(".json")).unwrap().clone();
        contents.archived.insert(last);
    }
    cluster.catalog.cluster_id = "there".into();
    assert_has(&failure(shelf.run(&cluster, false).await), "backups of cluster here");
    cluster.catalog.cluster_id = "here".into();
    let (_, problems) = shelf.back_up(&cluster).await;
    assert!(problems.contains("archived files") && !problems.contains("it is unknown whether"), "{problems}");
}

#[tokio::test]
async fn backups_to_google_and_azure_build_on_each_other_and_are_whole() {
    for text in ["gs://b/p", "az://b/p"] {
        let (server, mut cluster) = (Server::start(None).await, Cluster::with(&["t"]));
        let place = Place::with_variables(text, server.variables("").into_iter()).unwrap();
        let shelf = Shelf { place, ..Shelf::new() };
        shelf.back_up(&cluster).await;
        cluster.append("t", 0, &["d"]);
        assert_eq!(shelf.back_up(&cluster).await, (1, String::new()), "{text}");
        verify(&shelf.place, None, &Heard::default()).await.unwrap();
        assert_eq!(shelf.conditions().await, ["complete", "complete"], "{text}");
    }
}

#[tokio::test]
async fn a_backup_warns_of_a_server_that_ignores_if_none_match() {
    let server = Server::start(None).await;
    server.contents.lock().unwrap().ignores_conditions = true;
    let place = Place::with_variables("s3://b/p", server.variables("").into_iter()).unwrap();
    let (_, problems) = Shelf { place, ..Shelf::new() }.back_up(&Cluster::with(&["t"])).await;
    assert_has(&problems, "two runs at once are unsafe");
}

#[tokio::test]
async fn archived_files_end_no_later_backup_and_are_not_called_damaged() {
    for archived in [".log", ""] {
        let (server, mut cluster) = (Server::start(None).await, Cluster::with(&["t"]));
        let place = Place::with_variables("s3://b/p", server.variables("").into_iter()).unwrap();
        let shelf = Shelf { place, ..Shelf::new() };
        shelf.back_up(&cluster).await;
        {
            let mut contents = server.contents.lock().unwrap();
            contents.archived =
                contents.objects.keys().filter(|key| key.ends_with(archived)).cloned().collect();
        }
        assert!(matches!(verify(&shelf.place, None, &Heard::default()).await, Err(Error::Archived(_))));
        cluster.append("t", 0, &["d"]);
        let (offsets, problems) = shelf.back_up(&cluster).await;
        assert_eq!((offsets, problems.lines().count()), (4, 1 + usize::from(archived.is_empty())));
        assert_eq!(problems.contains("it is unknown whether"), archived.is_empty());
        assert_has(&problems, "archived files");
        assert_eq!(shelf.back_up(&cluster).await, (0, String::new()));
        assert_eq!(shelf.conditions().await[0], if archived.is_empty() { "unreadable" } else { "complete" });
    }
}

#[tokio::test]
async fn a_restore_says_which_partitions_its_time_leaves_empty() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["early", "empty", "late"]));
    *cluster.log("empty", 0) = Log::default();
    cluster.log("late", 0).batches[0] = Bytes::new();
    shelf.back_up(&cluster).await;
    let notes = async |until_ms| {
        let restore = Restore { until_ms: Some(until_ms), ..Restore::default() };
        problems(&shelf.open(restore, None).await.unwrap().catalog().await.unwrap().notes)
    };
    assert_eq!(
        notes(1).await,
        "topic late: --until leaves 1 of its 1 partition empty (0): their records in the backup begin at 1970-01-01T00:00:00.002Z\n"
    );
    assert_eq!((notes(0).await.lines().count(), notes(2).await.lines().count()), (2, 0));
}

#[tokio::test]
async fn an_interrupted_backup_is_known_as_such_and_the_next_goes_on_from_its_chunks() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["t"]));
    cluster.breaks_at.set(Some(1));
    shelf.run(&cluster, false).await.unwrap_err();
    assert_has(&failure(verify(&shelf.place, None, &Heard::default()).await), "is incomplete");
    assert_has(&failure(shelf.open(Restore::default(), None).await), "is incomplete");
    cluster.breaks_at.set(None);
    shelf.back_up(&cluster).await;

    cluster.append("t", 0, &["x".repeat(CHUNK_BYTES / 4).as_str(); 18]);
    cluster.breaks_at.set(Some(20));
    shelf.run(&cluster, false).await.unwrap_err();
    assert_eq!(shelf.conditions().await, ["unfinished", "complete", "unfinished"]);
    let heard = Heard::default();
    assert_eq!(verify(&shelf.place, None, &heard).await.unwrap().number, 2);
    let restored = shelf.open(Restore::default(), None).await.unwrap().catalog().await.unwrap();
    for notes in [heard.0.take(), restored.notes] {
        assert_has(&problems(&notes), "backup 3: it is incomplete, so backup 2 is used");
    }
    assert_has(&failure(shelf.open(number(3), None).await), "is incomplete");

    cluster.breaks_at.set(None);
    assert!(shelf.back_up(&cluster).await.0 <= 14, "at least one chunk was stored");
}

#[tokio::test]
async fn two_backups_at_once_are_both_whole() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["t"]));
    let shorter = Cluster::with(&["t"]);
    cluster.append("t", 0, &["d"]);
    let (one, other) = tokio::join!(shelf.run(&shorter, false), shelf.run(&cluster, false));
    one.and(other).unwrap();
    let mut both = Vec::new();
    for backup in [1, 2] {
        both.push(contents(&shelf.open(number(backup), None).await.unwrap()).await);
    }
    assert!(both.contains(&shorter.contents()) && both.contains(&cluster.contents()));
    cluster.append("t", 0, &["e"]);
    assert!(shelf.back_up(&cluster).await.0 <= 2);
}

#[tokio::test]
async fn all_damage_is_named_and_the_next_backup_does_not_build_on_it() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["flipped", "missing", "short", "whole"]));
    shelf.back_up(&cluster).await;
    for name in ["flipped", "missing", "short"] {
        cluster.append(name, 0, &["d"]);
    }
    shelf.back_up(&cluster).await;
    let damaged = [(0, 1), (1, 0), (2, 0)].map(|(topic, at)| shelf.chunks(&cluster, topic).remove(at));
    // In the base offset, which the checksum of a batch does not cover.
    change(&damaged[0], |bytes| bytes[7] ^= 1);
    fs::remove_file(&damaged[1]).unwrap();
    change(&damaged[2], |bytes| bytes.truncate(10));
    let verified = failure(verify(&shelf.place, None, &Heard::default()).await);
    assert_eq!(failure(shelf.open(Restore::default(), None).await), verified);
    for (path, flaw) in damaged.iter().zip(["does not match its checksum", "is missing", "has 10 bytes"]) {
        assert_has(&verified, &format!("{} {flaw}", path.strip_prefix(&shelf.root).unwrap().display()));
    }
    shelf.open(Restore::default(), Some("whole")).await.unwrap();

    let (offsets, problems) = shelf.back_up(&cluster).await;
    assert_eq!((offsets, problems.matches("missing or damaged").count()), (1 + 4 + 4, 3));
    assert_eq!(shelf.back_up(&cluster).await, (0, String::new()));
}

#[tokio::test]
async fn a_manifest_that_cannot_be_read_is_never_passed_over() {
    let (shelf, cluster) = (Shelf::new(), Cluster::with(&["t"]));
    shelf.back_up(&cluster).await;
    shelf.back_up(&cluster).await;
    let path = shelf.root.join("backups/00000002.json");
    let whole = fs::read(&path).unwrap();
    for bit in 0..whole.len() * 8 {
        let mut flipped = whole.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        for bytes in [&flipped, &whole[..bit / 8]] {
            assert!(matches!(Manifest::decode(bytes, 2), Err(Unreadable::Damaged(_))), "bit {bit}");
        }
    }

    let body = String::from_utf8(whole).unwrap().split_once('\n').unwrap().1.to_owned();
    let sealed = |version, body: String| Some(seal(version, body.as_bytes()) + &body);
    for (file, words) in [
        (sealed(1, body.replace("\"0-3-", "\"../../0-3-")), "00000002.json cannot be parsed"),
        (sealed(1, body.replace("\"end\":3", "\"end\":4")), "00000002.json contradicts itself"),
        (sealed(1, body.replace("\"partitions\":1", "\"partitions\":2")), "00000002.json contradicts itself"),
        (sealed(1, body.replace("\"number\":2", "\"number\":1")), "is the manifest of backup 1"),
        (sealed(2, "anything".into()), "has format version 2"),
        (None, "00000002.json is missing"),
    ] {
        file.map_or_else(|| fs::remove_file(&path), |file| fs::write(&path, file)).unwrap();
        assert_has(&failure(verify(&shelf.place, None, &Heard::default()).await), words);
        for until_ms in [None, Some(i64::MAX)] {
            assert_has(&failure(shelf.open(Restore { until_ms, ..Restore::default() }, None).await), words);
        }
        let listed = list(&shelf.place).await.unwrap();
        assert!(matches!(&listed[1].condition, Condition::Unreadable(why) if why.contains(words)));
        assert_eq!(shelf.run(&cluster, true).await.is_err(), words.contains("version"));
    }
    shelf.open(number(1), None).await.unwrap();
    assert_has(&shelf.back_up(&cluster).await.1, "backup 2: it cannot be restored");
    let later = shelf.open(Restore { until_ms: Some(i64::MAX), ..Restore::default() }, None).await.unwrap();
    assert_has(&problems(&later.catalog().await.unwrap().notes), "backup 3: it started at");
}

#[tokio::test]
async fn a_restore_selects_renames_and_cuts_records_and_positions() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["t", "u"]));
    let position = |topic: &str, offset| Position {
        group: "g".into(),
        is_share: false,
        topic: topic.into(),
        partition: 0,
        offset,
        metadata: "m".into(),
    };
    cluster.positions = vec![position("t", 99), position("u", 1)];
    cluster.set("retention.ms", "1000");
    let acl =
        Acl::deny("User:a", Operation::Write, ResourceType::Topic, "t").prefixed().from_host("127.0.0.1");
    let entity = QuotaEntity::default().user("a").client_id(QuotaName::Default);
    cluster.catalog.acls = vec![acl];
    cluster.catalog.quotas = vec![Quota::new(entity, QuotaKey::RequestPercentage, 0.1 + 0.2)];
    shelf.back_up(&cluster).await;

    let all = shelf.open(Restore::default(), None).await.unwrap();
    let whole = all.catalog().await.unwrap();
    assert_eq!((&whole.acls, &whole.quotas), (&cluster.catalog.acls, &cluster.catalog.quotas));
    assert_eq!(all.positions(&whole.topics).await.unwrap().0, [position("t", 3), position("u", 1)]);
    assert_eq!(whole.oldest_ms["t"], 1);

    let for_ever = Restore { settings: vec![("retention.ms".into(), "-1".into())], ..Restore::default() };
    let kept = shelf.open(for_ever, None).await.unwrap().catalog().await.unwrap();
    assert!(kept.notes.is_empty() && kept.topics[0].settings["retention.ms"].value == "-1");

    let renaming = |pairs: &[(&str, &str)]| Restore {
        renames: pairs.iter().map(|(old, new)| ((*old).to_owned(), (*new).to_owned())).collect(),
        ..Restore::default()
    };
    let part = shelf.open(Restore { until_ms: Some(2), ..renaming(&[("t", "u")]) }, Some("t")).await.unwrap();
    let catalog = part.catalog().await.unwrap();
    let records = &contents(&part).await["u"][0];
    let headers: Vec<BatchHeader> =
        Batches::new(records).map(|batch| batch.unwrap().header().clone()).collect();
    assert_eq!(headers.iter().map(|header| header.max_timestamp).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(part.positions(&catalog.topics).await.unwrap().0, [position("u", 2)]);
    assert!(catalog.acls.is_empty() && catalog.quotas.is_empty());
    assert_eq!((&catalog.standing.omitted_acls, catalog.standing.old_name("u")), (&whole.acls, "t"));
    assert_has(&problems(&catalog.notes), "ACLs and quotas: ");
    assert_ne!(catalog.topics[0].origin, whole.topics[0].origin);

    assert_has(
        &failure(shelf.open(renaming(&[("t", "u")]), None).await),
        "two topics would be restored as u",
    );
    assert_has(&failure(shelf.open(renaming(&[("t", "a"), ("t", "b")]), None).await), "renamed twice");
    assert_has(
        &failure(shelf.open(renaming(&[("t", "__consumer_offsets")]), None).await),
        "reserved for an internal topic",
    );
    assert_has(&failure(shelf.open(renaming(&[("v", "w")]), None).await), "topic v is to be renamed");
    assert_has(&failure(shelf.open(Restore::default(), Some("v")).await), "has no such topic");
}

#[tokio::test]
async fn only_a_real_backup_creates_a_place() {
    let (shelf, cluster) = (Shelf::new(), Cluster::with(&["t"]));
    assert_has(&failure(verify(&shelf.place, None, &Heard::default()).await), "there is no backup at");
    assert_has(&failure(list(&shelf.place).await), "there is no backup at");
    assert_has(&failure(shelf.open(Restore::default(), None).await), "there is no backup at");
    shelf.run(&cluster, true).await.unwrap();
    assert!(!shelf.root.exists());
    for text in ["", " ", "s3:/bucket", "gs:/bucket", "ftp://me:hunter2@127.0.0.1/"] {
        assert!(failure(Place::parse(text)).starts_with("a place of backups is"), "{text}");
    }
    Place::parse("C:/backups").unwrap();
}

#[cfg(unix)]
#[tokio::test]
async fn files_are_private_stay_in_the_place_and_may_have_strangers_beside_them() {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    let (mut shelf, mut cluster) = (Shelf::new(), Cluster::with(&["../../up", "T", "t"]));
    shelf.back_up(&cluster).await;
    let (mut paths, mut lowercase) = (vec![shelf.root.clone()], std::collections::BTreeSet::new());
    while let Some(path) = paths.pop() {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        assert!(lowercase.insert(path.to_str().unwrap().to_lowercase()));
        if path.is_dir() {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            for stray in
                [".DS_Store", "._00000001.json", "00000009.json.tmp", "3-4-1-1-0-0000000000000000.log.tmp"]
            {
                fs::write(path.join(stray), "").unwrap();
            }
            fs::create_dir(path.join("lost+found")).unwrap();
            symlink("nowhere", path.join("link")).unwrap();
        }
    }
    assert_eq!(lowercase.iter().filter(|path| path.ends_with(".log")).count(), 3);

    let link = shelf.root.with_file_name("link");
    symlink(&shelf.root, &link).unwrap();
    shelf.place = Place::parse(link.to_str().unwrap()).unwrap();
    cluster.append("t", 0, &["d"]);
    assert_eq!(shelf.back_up(&cluster).await, (1, String::new()));
    assert_eq!(shelf.conditions().await, ["complete", "complete"]);
}

#[tokio::test]
async fn skipped_offsets_abort_what_is_open_and_are_tried_again() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["t"]));
    shelf.back_up(&cluster).await;
    let at = |offset| {
        Builder::new(Compression::None)
            .base_offset(Offset(offset))
            .producer(ProducerId(7), 0, 0)
            .transactional()
    };
    for mut builder in [at(3), at(4), at(5).control()] {
        builder.append(9, Some(&[0, 0, 0, 1]), Some(&[0; 6]), &[]).unwrap();
        cluster.log("t", 0).batches.push(builder.finish().unwrap().into());
    }
    cluster.append("t", 0, &["d", "e"]);
    // The first backup has offset 2, and this one keeps it.
    cluster.unreadable = vec![2, 5];
    shelf.run(&cluster, false).await.unwrap();
    assert!(matches!(shelf.open(Restore::default(), None).await, Err(Error::Damaged(_))));
    let selection = Selection { skips_damage: true, ..Selection::default() };
    let source =
        BackupSource::open(&shelf.place, &Restore::default(), &selection, &Heard::default()).await.unwrap();
    let missing = source.catalog().await.unwrap().missing.into_iter().map(|it| (it.offsets, it.producer_id));
    assert_eq!(Vec::from_iter(missing), [(5..6, None), (3..5, Some(7))]);
    let restored = contents(&source).await;
    let marker = Batches::new(&restored["t"][0]).flatten().nth(5).unwrap();
    let mut records = marker.records(ottla_protocol::records::DecompressLimit::STORED).unwrap();
    assert_eq!(records.next_record().unwrap().unwrap().key.unwrap(), [0; 4]);
    cluster.unreadable.clear();
    assert_eq!(shelf.back_up(&cluster).await.0, 3);
}

#[tokio::test]
async fn an_offline_partition_is_damage_of_its_topic() {
    let (shelf, mut cluster) = (Shelf::new(), Cluster::with(&["t", "u"]));
    let batches = std::mem::take(&mut cluster.log("t", 0).batches);
    cluster.catalog.offline.push(("t".into(), 0));
    shelf.run(&cluster, false).await.unwrap();
    let error = verify(&shelf.place, None, &Heard::default()).await.unwrap_err();
    assert!(error.to_string().contains("t-0 is missing"), "{error}");
    assert!(matches!(shelf.open(Restore::default(), None).await, Err(Error::Damaged(_))));
    let other = shelf.open(Restore::default(), Some("u")).await.unwrap();
    assert!(!other.catalog().await.unwrap().has_damage);
    let selection = Selection { skips_damage: true, ..Selection::default() };
    let source =
        BackupSource::open(&shelf.place, &Restore::default(), &selection, &Heard::default()).await.unwrap();
    assert!(source.catalog().await.unwrap().has_damage);
    cluster.catalog.offline.clear();
    cluster.log("t", 0).batches = batches;
    shelf.back_up(&cluster).await;
}
