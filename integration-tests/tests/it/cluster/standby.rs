//! Two clusters of three nodes fail over and back while transactions are written.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_client_sdk::{Client, Error, Record};
use ottla_integration_tests::cli::{Mirror, TIMEOUT, end_of, rows, run, said};
use ottla_integration_tests::{Cluster, sdk, wait_until, work_directory};
use serde_json::Value;

const PARTITIONS: usize = 3;

/// Producers whose transactions have a record in each partition. Every fourth is aborted.
struct Load {
    commits: Arc<AtomicUsize>,
    is_over: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Vec<String>>>,
}

impl Load {
    fn start(cluster: &Cluster, name: &str) -> Self {
        let (commits, is_over) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
        let writers = (0..2).map(|index| {
            let (address, id) = (cluster.bootstrap(), format!("{name}{index}"));
            let (commits, is_over) = (Arc::clone(&commits), Arc::clone(&is_over));
            std::thread::spawn(move || {
                let mut committed = Vec::new();
                let writing = write(&address, &id, |name| {
                    committed.push(name);
                    commits.fetch_add(1, Ordering::Relaxed);
                });
                let over = async {
                    let mut looks = tokio::time::interval(Duration::from_millis(10));
                    while !is_over.load(Ordering::Relaxed) {
                        looks.tick().await;
                    }
                };
                // The producer vanishes in the middle of a transaction, or ends because its topic is read-only.
                tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
                    tokio::select! {
                        _refused = writing => {}
                        () = over => {}
                    }
                });
                committed
            })
        });
        Self { writers: writers.collect(), commits, is_over }
    }

    fn await_more(&self) {
        let wanted = self.commits.load(Ordering::Relaxed) + 10;
        wait_until(TIMEOUT, "more commits", || {
            (self.commits.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    }

    /// The values of the records whose commits were acknowledged.
    fn stop(self) -> Vec<String> {
        self.is_over.store(true, Ordering::Relaxed);
        let names = self.writers.into_iter().flat_map(|writer| writer.join().expect("a writer"));
        names.flat_map(|name| (0..PARTITIONS).map(move |partition| format!("{name} {partition}"))).collect()
    }
}

async fn write(address: &str, id: &str, mut note_commit: impl FnMut(String)) -> Result<(), Error> {
    let mut producer = Client::connect(address).await?.producer().transactional(id).start().await?;
    for number in 1..100_000 {
        let is_aborted = number % 4 == 0;
        let name = format!("{}{id}-{number}", if is_aborted { "aborted-" } else { "" });
        let transaction = producer.begin();
        for partition in 0..PARTITIONS as i32 {
            transaction
                .send(Record::to("t").partition(partition).value(&format!("{name} {partition}")))
                .await?
                .await?;
        }
        if is_aborted {
            transaction.abort().await?;
        } else {
            transaction.commit().await?;
            note_commit(name);
        }
    }
    Ok(())
}

fn cluster() -> Cluster {
    Cluster::combined(&[("offsets.topic.num.partitions", "3"), ("transaction.state.log.num.partitions", "3")])
}

/// What `read_committed` sees, with partitions and offsets.
fn log(cluster: &Cluster) -> Vec<Value> {
    let mut records = rows(cluster, &["consume", "t"]);
    records.sort_by_key(|row| (row["partition"].as_i64(), row["offset"].as_i64()));
    records
}

fn await_round(standby: &Cluster) {
    let since_ms = std::time::UNIX_EPOCH.elapsed().expect("a clock after 1970").as_millis();
    wait_until(TIMEOUT, "a complete round", || {
        let output = run(standby, &["migrate", "--promote", "--dry-run", "--output", "json"]);
        let first = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().next()?.ok()?;
        (u128::from(first["complete_ms"].as_u64()?) > since_ms).then_some(())
    });
}

#[test]
fn every_committed_record_is_in_the_log_or_saved_after_failing_over_and_back() {
    let (mut first, second) = (cluster(), cluster());
    let saved = tempfile::tempdir_in(work_directory()).expect("a directory");
    let failback = ["--failback", saved.path().to_str().expect("text"), "--yes"];
    said(&first, &["topic", "create", "t", "--partitions", "3", "--replicas", "3"]);
    let (load, mirror) = (Load::start(&first, "first"), Mirror::start(&first, &second, &[]));
    load.await_more();
    await_round(&second);
    drop(mirror);
    load.await_more();
    first.nodes().for_each(|node| node.kill());
    let mut committed = load.stop();

    said(&second, &["migrate", "--promote", "--yes"]);
    let load = Load::start(&second, "second");
    first.nodes().for_each(|node| node.start());
    first.nodes().for_each(|node| node.wait_ready());
    // Stray producers find the old primary, and write until the failback closes it.
    let stray = Load::start(&first, "stray");
    stray.await_more();
    let mut mirror = Mirror::start(&second, &first, &failback);
    await_round(&first);
    committed.extend(stray.stop());

    // The way back is no more orderly: the second cluster is still written when the first is promoted.
    said(&first, &["migrate", "--promote", "--yes"]);
    assert_eq!(end_of(&mut mirror.0), Some(0));
    load.await_more();
    let home = Load::start(&first, "home");
    home.await_more();
    let _mirror = Mirror::start(&first, &second, &failback);
    wait_until(TIMEOUT, "the second failback", || {
        (std::fs::read_dir(&saved).ok()?.flatten().filter(is_saved).count() == 2).then_some(())
    });
    committed.extend(load.stop());
    committed.extend(home.stop());
    // A new producer of each id ends the transaction that the vanished one has left.
    sdk::run(async {
        let client = sdk::client(&first.bootstrap()).await;
        for id in ["home0", "home1"] {
            client.producer().transactional(id).start().await.expect("a producer");
        }
    });
    await_round(&second);

    let in_log = log(&first);
    assert_eq!(log(&second), in_log);
    let files = std::fs::read_dir(&saved).expect("a directory").flatten().filter(is_saved);
    let lines: String = files.map(|file| std::fs::read_to_string(file.path()).expect("text")).collect();
    let in_files = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let mut found = BTreeSet::new();
    for row in in_log.into_iter().chain(in_files) {
        let value = row["value"].as_str().expect("text").to_owned();
        assert!(!value.starts_with("aborted") && found.insert(value), "aborted, or there twice: {row}");
    }
    let lost = Vec::from_iter(committed.iter().filter(|value| !found.contains(*value)));
    assert!(lost.is_empty(), "{lost:?}");
    // A commit whose answer was lost is whole, too.
    let names: BTreeSet<_> = found.iter().filter_map(|value| value.split(' ').next()).collect();
    assert_eq!(names.len() * PARTITIONS, found.len());
}

fn is_saved(file: &std::fs::DirEntry) -> bool {
    file.path().extension().is_some_and(|ending| ending == "jsonl")
}
