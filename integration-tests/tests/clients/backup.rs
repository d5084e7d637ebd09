//! `ottla backup` and `ottla restore` with real brokers, to a directory, an S3 server and Azurite.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_integration_tests::azurite::{self, Azurite, CONTAINER};
use ottla_integration_tests::broker::built;
use ottla_integration_tests::s3::{BUCKET, S3Server, SECRET};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until, work_directory};
use serde_json::{Value, json};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The load ends by itself after so many, should the test fail.
const TRANSACTIONS_MAX: usize = 2000;

/// Somebody at a shell, with a broker and a working directory.
struct User<'a> {
    broker: Broker,
    directory: &'a Path,
    /// The whole environment, so that no credentials and no proxy of the machine are used.
    variables: Vec<(&'static str, String)>,
}

/// A command that is killed when this is dropped.
struct Running {
    child: Child,
    /// Its standard output and error.
    files: [fs::File; 2],
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may already have ended.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl<'a> User<'a> {
    fn new(directory: &'a TempDir) -> Self {
        Self::with(directory, BrokerOptions::default())
    }

    fn with(directory: &'a TempDir, options: BrokerOptions) -> Self {
        let options = options.set("transaction.state.log.num.partitions", 1);
        let broker = options.set("offsets.topic.num.partitions", 1).start();
        Self { broker, directory: directory.path(), variables: Vec::new() }
    }

    fn spawn(&self, words: &str, input: &str) -> Running {
        let [mut stdin, stdout, stderr] = [(); 3].map(|()| tempfile::tempfile().expect("a file"));
        stdin.write_all(input.as_bytes()).and_then(|()| stdin.rewind()).expect("a file");
        let mut command = Command::new(built("ottla"));
        command
            .args(["--bootstrap", &self.broker.bootstrap()])
            .args(words.split(' '))
            .current_dir(self.directory);
        command.env_clear().env("OTTLA_CONFIG", "/dev/null").envs(self.variables.clone());
        let files = [&stdout, &stderr].map(|file| file.try_clone().expect("a file"));
        let child = command.stdin(stdin).stdout(stdout).stderr(stderr).spawn();
        Running { child: child.expect("cargo build -p ottla makes it"), files }
    }

    /// Expects this exit code, and returns the standard output and error.
    #[track_caller]
    fn run(&self, code: i32, words: &str, input: &str) -> [String; 2] {
        let mut running = self.spawn(words, input);
        let status = wait_until(TIMEOUT, words, || running.child.try_wait().expect("own child"));
        let texts = running.files.each_mut().map(|file| {
            let mut text = String::new();
            file.rewind().and_then(|()| file.read_to_string(&mut text)).expect("text");
            text
        });
        assert_eq!(status.code(), Some(code), "ottla {words}: {texts:?}");
        texts
    }

    /// Expects this exit code, and these words in what it prints, which is returned.
    #[track_caller]
    fn hears(&self, code: i32, words: &str, expected: &str) -> String {
        let text = self.run(code, words, "").concat();
        assert!(text.contains(expected), "ottla {words} does not say {expected:?}: {text}");
        text
    }

    #[track_caller]
    fn rows(&self, words: &str) -> Vec<Value> {
        let [output, _] = self.run(0, &format!("{words} --output json"), "");
        output.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    /// Committed records by partition and offset.
    fn records(&self, topic: &str) -> BTreeMap<(i64, i64), (Value, Value)> {
        let record = |row: Value| {
            let place =
                (row["partition"].as_i64().expect("a number"), row["offset"].as_i64().expect("a number"));
            (place, (row["timestamp_ms"].clone(), row["value"].clone()))
        };
        self.rows(&format!("consume {topic}")).into_iter().map(record).collect()
    }

    /// How many offsets a backup has copied.
    fn back_up(&self, place: &str) -> u64 {
        self.rows(&format!("backup {place}")).pop().expect("a summary")["offsets"].as_u64().expect("a number")
    }
}

fn scratch() -> TempDir {
    tempfile::tempdir_in(work_directory()).expect("a directory")
}

/// Those below `directory` with this extension.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.expect("an entry").path());
    let below = paths.flat_map(|path| if path.is_dir() { files(&path, extension) } else { vec![path] });
    below.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

/// Lines of 64 KiB each.
fn bulk(count: usize) -> String {
    (0..count).map(|n| format!("{n:8}{}\n", "x".repeat(65_527))).collect()
}

fn now_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis()
}

#[test]
fn backups_under_transactions_survive_kills_and_restore_whole_transactions() {
    let directory = scratch();
    let (source, target) = (User::new(&directory), User::new(&directory));
    source.run(0, "topic create pay bulk --partitions 2", "");
    source.run(0, "produce bulk -p 0", &bulk(160));
    let (committed, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let more_commits = || {
        let wanted = committed.load(Ordering::SeqCst) + 2;
        wait_until(TIMEOUT, "commits", || {
            Some(committed.load(Ordering::SeqCst)).filter(|count| *count >= wanted)
        })
    };
    let (before_time, time, before_last) = std::thread::scope(|scope| {
        scope.spawn(|| {
            for n in (0..TRANSACTIONS_MAX).take_while(|_| !is_over.load(Ordering::SeqCst)) {
                let input = [0, 1].map(|partition| {
                    format!("{}\n", json!({"partition": partition, "value": n.to_string()}))
                });
                // A line that cannot be read aborts it.
                let (code, last) = if n % 3 == 1 { (2, "abort\n") } else { (0, "") };
                source.run(code, "produce pay --json --transaction", &(input.concat() + last));
                committed.fetch_add(usize::from(code == 0), Ordering::SeqCst);
            }
        });
        more_commits();
        // Killed once it has its number, and once it has stored a chunk of `bulk`.
        let place = directory.path().join("place");
        let is_large = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() > 1 << 20);
        let moments: [&dyn Fn() -> bool; 2] = [&|| !files(&place, "begun").is_empty(), &|| {
            files(&place, "begun").len() == 2 && files(&place, "log").iter().any(is_large)
        }];
        for has_come in moments {
            let _killed = source.spawn("backup place --rate 2MiB", "");
            wait_until(TIMEOUT, "the moment to kill the backup", || has_come().then_some(()));
        }
        source.hears(3, "backup place --verify", "backup 2 at place is incomplete");
        target.hears(3, "restore place", "is incomplete");
        source.hears(0, "backup place --list", "unfinished");
        let copied =
            source.rows("backup ./place/").into_iter().find(|row| row["topic"] == "bulk").expect("a row");
        assert!((1..160).contains(&copied["offsets"].as_u64().expect("a number")), "{copied}");

        let (before_time, time) = (more_commits(), now_ms());
        let before_last = more_commits();
        source.back_up("place");
        is_over.store(true, Ordering::SeqCst);
        (before_time, time, before_last)
    });
    source.run(0, "backup place --verify", "");

    target.run(0, "restore place", "");
    target.run(0, &format!("restore place -t pay --rename pay=early --until @{time}"), "");
    assert!(target.records("bulk") == source.records("bulk"));
    let all = source.records("pay");
    let counts = ["early", "pay"].map(|topic| {
        let restored = target.records(topic);
        assert!(restored.iter().all(|(place, record)| all.get(place) == Some(record)), "{restored:?}");
        let values = |records: &BTreeMap<(i64, i64), (Value, Value)>, partition| -> Vec<Value> {
            records.range((partition, 0)..(partition + 1, 0)).map(|(_, (_, value))| value.clone()).collect()
        };
        assert_eq!(values(&restored, 0), values(&restored, 1), "each transaction is whole or absent");
        assert!(values(&all, 0).starts_with(&values(&restored, 0)));
        restored.len() / 2
    });
    assert!(before_time <= counts[0] && counts[0] < counts[1] && before_last <= counts[1], "{counts:?}");
}

#[test]
fn damage_is_named_before_anything_is_restored_and_parts_can_be_restored() {
    let directory = scratch();
    let (source, target) = (User::new(&directory), User::new(&directory));
    source.run(0, "topic create good flipped lost", "");
    for topic in ["good", "flipped", "lost"] {
        for time in [1000, 2000, 3000] {
            let record = json!({"value": topic, "timestamp_ms": now_ms() - 60_000 + time});
            source.run(0, &format!("produce {topic} --json"), &format!("{record}\n"));
        }
    }
    source.run(0, "group reset readers --topic good --to end", "");
    for words in ["backup plcae --verify", "backup plcae --list", "restore plcae"] {
        target.hears(3, words, "there is no backup at plcae");
    }
    assert!(!directory.path().join("plcae").exists());
    assert_eq!((source.back_up("place"), source.back_up("place")), (9, 0));
    target.hears(5, "backup place", "use a separate location for each cluster");

    let chunks = files(&directory.path().join("place"), "log");
    let chunk =
        |topic: &str| chunks.iter().find(|path| path.to_string_lossy().contains(topic)).expect("a chunk");
    let mut bytes = fs::read(chunk("/flipped-")).expect("a file");
    bytes[70] ^= 4;
    fs::write(chunk("/flipped-"), bytes).and_then(|()| fs::remove_file(chunk("/lost-"))).expect("files");
    for words in ["backup place --verify", "restore place"] {
        let text = target.hears(1, words, "does not match its checksum");
        assert!(text.contains("topics/flipped-") && text.contains("topics/lost-"), "{text}");
    }
    assert_eq!(target.rows("topic list"), [] as [Value; 0]);

    let good = source.records("good");
    let until =
        |offset: i64| format!("restore place -t good --rename good=early --until @{}", good[&(0, offset)].0);
    target.run(0, &until(1), "");
    target.run(0, &until(1), "");
    for other in [0, 2] {
        target.hears(5, &until(other), "early");
    }
    assert_eq!(target.records("early"), good.clone().into_iter().take(2).collect());
    target.run(0, "produce early", "next\n");
    assert_eq!(target.run(0, "consume early --group readers --count 1", "")[0], "next\n");

    assert_eq!(source.back_up("place"), 6);
    target.run(0, "restore place", "");
    assert_eq!(target.records("lost"), source.records("lost"));
}

#[test]
fn settings_of_a_restore_are_applied_or_refused_before_anything_is_changed() {
    let directory = scratch();
    let user = User::new(&directory);
    user.run(0, "topic create t", "");
    user.run(0, "produce t", "kept\n");
    user.back_up("place");
    user.run(0, "topic create empty", "");
    for name in ["missing", "empty"] {
        for (wrong, why) in [("retention.sm=-1", "retention.sm"), ("retention.ms=never", "never")] {
            user.hears(5, &format!("restore place --rename t={name} --config {wrong}"), why);
        }
    }
    assert_eq!(user.rows("topic list").len(), 2);
    assert!(user.records("empty").is_empty());

    for name in ["missing", "empty"] {
        let restore = format!("restore place --rename t={name}");
        user.run(0, &format!("{restore} -c retention.ms=5 -c retention.ms=987654321"), "");
        assert_eq!(user.records(name), user.records("t"));
        wait_until(TIMEOUT, "the setting", || {
            let rows = user.rows(&format!("config describe topic {name}"));
            rows.iter().any(|row| row.to_string().contains("987654321")).then_some(())
        });
        user.run(0, &format!("{restore} -c retention.ms=987654321"), "");
        user.hears(1, &format!("{restore} -c retention.ms=-1"), "--config is not applied");
    }
}

#[test]
fn a_bucket_takes_backups_and_gives_them_back() {
    let (directory, server) = (scratch(), S3Server::start());
    let (mut source, mut target) = (User::new(&directory), User::new(&directory));
    let place = format!("s3://{BUCKET}/nightly/ä+1");
    source.run(0, "topic create t --partitions 2", "");
    source.run(0, "produce t", &bulk(80));
    let [endpoint, key, secret] = server.variables();

    // Even a command that is wrong about this stays on loopback.
    source.variables = vec![endpoint.clone(), ("AWS_METADATA_ENDPOINT", endpoint.1.clone())];
    source.hears(2, &format!("backup {place}"), "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    source.variables = vec![endpoint.clone(), key.clone(), (secret.0, format!("not-{SECRET}"))];
    assert!(!source.hears(5, &format!("backup {place}"), "SignatureDoesNotMatch").contains(SECRET));
    source.variables = vec![endpoint, key, secret];
    target.variables.clone_from(&source.variables);
    target.hears(3, &format!("restore {place}"), "there is no backup at");

    assert_eq!(source.back_up(&place), 80);
    source.run(0, "produce t --transaction -p 1", "late\n");
    assert_eq!(source.back_up(&format!("{place}/")), 2);
    assert_eq!(source.rows(&format!("backup {place} --list")).len(), 2);
    source.run(0, &format!("backup {place} --verify"), "");
    target.run(0, &format!("restore {place}"), "");
    assert!(target.records("t") == source.records("t"));
}

#[test]
fn a_container_of_azure_takes_backups_and_gives_them_back() {
    let (directory, server) = (scratch(), Azurite::start());
    let (mut source, mut target) = (User::new(&directory), User::new(&directory));
    let place = format!("az://{CONTAINER}/nightly/ä+1");
    source.run(0, "topic create t --partitions 2", "");
    source.run(0, "produce t", &bulk(80));

    source.variables = server.with_key(&format!("Not1{}", azurite::KEY));
    assert!(!source.hears(5, &format!("backup {place}"), "AuthorizationFailure").contains(azurite::KEY));
    source.variables = server.with_signature("rl");
    assert!(!source.hears(5, &format!("backup {place}"), "AuthorizationPermissionMismatch").contains("sig="));
    source.variables = server.with_key(azurite::KEY);
    source.hears(3, "backup az://absent/p", "does not exist");
    target.variables = server.with_signature("rl");
    target.hears(3, &format!("restore {place}"), "there is no backup at");

    let said = source.run(0, &format!("backup {place}"), "").concat();
    assert!(!said.contains("unsafe"), "conditional writes work: {said}");
    source.run(0, "produce t --transaction -p 1", "late\n");
    assert_eq!(source.back_up(&place), 2);
    target.run(0, &format!("backup {place} --verify"), "");
    target.run(0, &format!("restore {place}"), "");
    assert!(target.records("t") == source.records("t"));
}

#[test]
fn a_container_of_azure_serves_a_tiered_topic_and_restores_it_until_it_is_deleted() {
    let (directory, server) = (scratch(), Azurite::start());
    let (place, variables) = (format!("az://{CONTAINER}"), server.with_key(azurite::KEY));
    let options = BrokerOptions::default()
        .set("remote.log.storage.system.enable", true)
        .set("ottla.remote.storage", &place)
        .set("remote.log.manager.task.interval.ms", 200)
        .set("log.retention.check.interval.ms", 200);
    let options = variables.iter().fold(options, |options, (name, value)| options.environment(name, value));
    let (source, mut target) = (User::with(&directory, options), User::new(&directory));
    target.variables = variables;
    let tiered = "-c remote.storage.enable=true -c segment.bytes=1048576 -c local.retention.bytes=1";
    source.run(0, &format!("topic create t --partitions 1 {tiered}"), "");
    source.run(0, "produce t", &bulk(40));
    let first = source.broker.directory().join(format!("t-0/{:020}.log", 0));
    wait_until(TIMEOUT, "the first segment to leave the disk", || (!first.exists()).then_some(()));

    let written = source.records("t");
    assert!(written.values().map(|(_, value)| value.as_str().expect("text")).eq(bulk(40).lines()));
    target.run(0, &format!("restore {place}"), "");
    let restored = target.records("t");
    assert!(!restored.is_empty() && restored.iter().eq(written.iter().take(restored.len())));

    assert!(server.listing().contains("/0/"));
    source.run(0, "topic delete t --yes", "");
    wait_until(TIMEOUT, "the objects to be deleted", || (!server.listing().contains("/0/")).then_some(()));
    assert!(!source.broker.log_text().contains(azurite::KEY));
}
