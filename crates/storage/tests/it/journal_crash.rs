//! Crashes at every operation of a log directory with a journal: what was durable is there afterwards, and what was removed is not.
//! Each life begins on what a crash of the one before has left, so that crashes also hit replays, and power losses follow kills.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, IoSlice, Write as _};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use ottla_storage::checkpoint::read_whole;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::files::{Files, Open, remove_if_there};
use ottla_test_support::by_tier;

use crate::compaction_run::{DATA, Random};
use crate::journal_run::{Expected, LOGS, Life, Process, journal_files};

const LIVES: u64 = 4;
const STEPS: u64 = 120;
const SURVIVALS: [Survival; 5] =
    [Survival::All, Survival::SyncedOnly, Survival::Prefix, Survival::TornPrefix, Survival::AnyPages];

/// Copies a directory, durably: the image of a power loss has no history, which the next one needs.
fn copy(from: &FaultyFiles, to: &FaultyFiles, dir: &Path) {
    to.create_dir_all(dir).unwrap();
    for entry in from.list(dir).unwrap() {
        let path = dir.join(entry.name);
        if entry.is_dir {
            copy(from, to, &path);
            continue;
        }
        let (file, bytes) = (to.open(&path, Open::Create).unwrap(), read_whole(from, &path).unwrap());
        file.write_all_at(&mut [IoSlice::new(&bytes.unwrap())], 0).unwrap();
        file.sync_data().unwrap();
    }
    to.sync_dir(dir).unwrap();
}

fn first_life(seed: u64) -> Life {
    let files = FaultyFiles::new();
    files.create_dir_all(Path::new(DATA)).unwrap();
    files.sync_dir(Path::new("/")).unwrap();
    let nothing = Expected { allowed: vec![Default::default()], ..Expected::default() };
    Life::new(files, &vec![nothing; LOGS], false, seed, STEPS)
}

/// The life after a crash late in `life`; every other one is a kill.
fn next_life(life: &Life, seed: u64, random: &mut Random) -> Life {
    let end = life.files.operation_count();
    let at =
        end - random.below((end - life.first_operation()) as u64 / 2) as usize * random.below(2) as usize;
    let survival = SURVIVALS[random.below(8).saturating_sub(3) as usize];
    let mut files = life.files.crash_image(at, survival, seed);
    if survival != Survival::All {
        let image = std::mem::take(&mut files);
        copy(&image, &files, Path::new("/"));
    }
    if survival != Survival::AnyPages && random.below(2) == 0 {
        files.set_available_bytes(0);
    }
    Life::new(files, &life.step_at(at).expected, true, seed, STEPS)
}

/// Checks every image of a life. Counts them, and those that have a journal.
fn check(life: &Life, context: &str, seen: &mut BTreeMap<&'static str, usize>) {
    let (mut hashes, mut bounds) = (HashSet::new(), std::ptr::null());
    for at in life.first_operation()..=life.files.operation_count() {
        let step = life.step_at(at);
        // The same image may be right in one step and wrong in the next.
        if !std::ptr::eq(std::mem::replace(&mut bounds, step), step) {
            hashes.clear();
        }
        for survival in SURVIVALS {
            let image = life.files.crash_image(at, survival, 1);
            if !hashes.insert(image.content_hash()) {
                continue;
            }
            let has_journal = !journal_files(&image).is_empty();
            *seen.entry("images").or_default() += 1;
            *seen.entry("images of a replay").or_default() +=
                usize::from(has_journal && step.what == "start");
            let mut start = || {
                Process::start(&image, &step.expected, survival == Survival::AnyPages, 0);
                if has_journal && survival != Survival::AnyPages && at % 2 == 0 {
                    let full = life.files.crash_image(at, survival, 1);
                    full.set_available_bytes(0);
                    let has_buffers = Process::start(&full, &step.expected, false, 0).has_buffers();
                    *seen.entry("starts without room").or_default() += usize::from(has_buffers);
                }
            };
            if catch_unwind(AssertUnwindSafe(&mut start)).is_err() {
                panic!("{context}, {survival:?} at operation {at} of\n{}", life.describe(at));
            }
        }
    }
}

fn check_seeds(seeds: Range<u64>) -> BTreeMap<&'static str, usize> {
    let mut seen = BTreeMap::new();
    for seed in seeds {
        let mut random = Random(seed.wrapping_mul(0x1234_5678_9abc_def1) | 1);
        let mut life = first_life(seed * LIVES);
        for number in 0..LIVES {
            if number > 0 {
                life = next_life(&life, seed * LIVES + number, &mut random);
            }
            check(&life, &format!("seed {seed}, life {number}"), &mut seen);
            life.seen.iter().for_each(|(what, count)| *seen.entry(what).or_default() += count);
        }
    }
    seen
}

#[test]
fn what_is_durable_survives_a_crash_at_any_moment() {
    let seen = check_seeds(0..by_tier(2, 16));
    // `cargo test` keeps what `println!` says to itself where a test passes.
    writeln!(io::stderr(), "{seen:?}").unwrap();
    let common = [
        "clean stop",
        "compact",
        "delete",
        "direct",
        "empty",
        "failed sync of a segment",
        "failed sync of the journal",
        "frames out of order",
        "groups",
        "images of a replay",
        "retire",
        "roll",
        "starts without room",
        "tickets behind others",
        "truncate",
        "truncate without room",
        "two files",
    ];
    let rare = by_tier(&[][..], &["delete records", "delete without room", "retention"]);
    for what in common.iter().chain(rare) {
        assert!(seen.get(what).is_some_and(|count| *count > 0), "{what} never happened");
    }
}

/// The check above can fail, and the images rely on their journals.
#[test]
fn a_lost_journal_is_noticed() {
    let life = first_life(0);
    let is_noticed = |at: usize| {
        let image = life.files.crash_image(at, Survival::SyncedOnly, 0);
        for name in journal_files(&image) {
            remove_if_there(&image, &Path::new(DATA).join(name)).unwrap();
        }
        let start = || drop(Process::start(&image, &life.step_at(at).expected, false, 0));
        catch_unwind(AssertUnwindSafe(start)).is_err()
    };
    assert!((life.first_operation()..life.files.operation_count()).any(is_noticed));
}
