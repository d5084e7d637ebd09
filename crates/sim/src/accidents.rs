//! An operator starts a copy of all disks on the original's bucket: beside the original as a clone, or after it as a restored snapshot.
//!
//! Equal seeds give equal runs, so the copy is a second world that has run the same seed up to the moment of copying. It has its own clients
//! and its own history, so that all other invariants hold for each of the two.
//!
//! Invariants: until it has claimed the bucket, the copy changes nothing there, deletes no segment, and reports a problem. The original is not
//! disturbed. After a claim the copy's log is whole again, and the files of the original remain.
//! Only an unclean election in the copy may replace its segments, with a log that begins at the end of the upload.

use std::path::Path;

use ottla_drivers::tiering::BucketStanding;
use ottla_protocol::ids::Offset;
use ottla_storage::files::Files;
use ottla_storage::files::faulty::Survival;
use ottla_storage::names::TopicPartition;

use crate::broker::{Broker, Cleanup, DIRECTORIES};
use crate::random::Random;
use crate::world::{END_US, World};

/// By then, nothing that a fault has delayed is still under way.
const COPIED_US: u64 = 51_000_000;
/// The two worlds take turns of this length.
const TURN_US: usize = 10_000;

/// Runs `original` to its end, with the accident of its seed, if any.
pub(crate) fn run(original: &mut World, seed: u64, verbose: bool) {
    let workloads = original.config.workloads;
    original.run_until(COPIED_US);
    if !(workloads.tiering && workloads.accident && original.history.violations.is_empty()) {
        return original.finish(END_US);
    }
    let mut copy = copy_of(original, seed, verbose);
    let (on_disks, copied_image) = (local_starts(&copy), copy.quorum.image().clone());
    // With deletion, the original would remove objects that the restored cluster still counts on.
    let keeps_all = original.config.cleanup == Cleanup::Keep;
    let is_restored = keeps_all && !copy.env.random.one_in(3);
    original.env.trace.count(if is_restored { "restored disks" } else { "clones" });
    if is_restored {
        original.finish(END_US);
    }
    start_on_bucket(&mut copy, original);
    for turn_us in (0..END_US - COPIED_US).step_by(TURN_US) {
        if !is_restored {
            original.run_until(COPIED_US + turn_us);
        }
        copy.run_until(copy.env.now_us + TURN_US as u64);
    }
    // A leader that is elected uncleanly may have to continue at the end of the upload, whoever owns the bucket.
    let restart_offset = |index| copy.history.restart_offset(&copied_image, index).unwrap_or_default();
    let allowed = (0..).zip(on_disks).map(|(index, start)| start.max(restart_offset(index))).collect();
    check_restraint(&mut copy, keeps_all.then_some(&allowed));
    if is_restored {
        claim(&mut copy, original)
    } else {
        original.finish(END_US)
    }
    original
        .history
        .violations
        .extend(copy.history.violations.iter().map(|text| format!("in the copy: {text}")));
}

fn copy_of(original: &World, seed: u64, verbose: bool) -> World {
    let mut copy = World::new(seed, verbose);
    copy.run_until(COPIED_US);
    assert_eq!(copy.env.trace.hash(), original.env.trace.hash(), "equal seeds give equal runs");
    copy.env.random = Random::new(!copy.env.random.next());
    copy
}

fn start_on_bucket(copy: &mut World, original: &World) {
    copy.brokers.values_mut().for_each(|broker| broker.crash(&mut copy.env, Survival::All));
    // The requests that are under way are the original's, and reach its bucket in its own world.
    copy.run_until(copy.env.now_us + 500_000);
    (copy.env.bucket.shared, copy.env.bucket.is_foreign) = (original.env.bucket.shared.clone(), true);
    copy.brokers.values_mut().for_each(|broker| broker.start_after(&mut copy.env, 1));
}

/// For each partition of the topic under test, the highest local start of a replica. Followers may skip to there.
fn local_starts(world: &World) -> Vec<Offset> {
    let highest = |index| {
        let replicas = world
            .brokers
            .values()
            .filter_map(|broker| broker.process.as_ref())
            .flat_map(|it| it.partitions.values());
        let tiered = replicas.filter(|replica| replica.tier().is_some() && replica.key().index == index);
        let open = tiered.filter_map(|replica| replica.with_open_log(|log| log.start_offset()));
        // A broker that waits for its registration has not opened its logs.
        let stored = world.brokers.values().filter_map(|broker| first_segment(broker, index));
        open.chain(stored).max().unwrap_or_default()
    };
    (0..crate::PARTITIONS).map(highest).collect()
}

/// The base offset of the first segment that a broker has of this partition of the topic under test.
fn first_segment(broker: &Broker, index: i32) -> Option<Offset> {
    let name = TopicPartition::new(crate::TOPIC, index).dir_name();
    let entries = DIRECTORIES.iter().flat_map(|dir| broker.disk.files.list(&Path::new(dir).join(&name)));
    entries.flatten().filter_map(|entry| entry.name.strip_suffix(".log")?.parse().ok()).min().map(Offset)
}

fn check_restraint(copy: &mut World, allowed: Option<&Vec<Offset>>) {
    let now = local_starts(copy);
    if allowed.is_some_and(|allowed| allowed.iter().zip(&now).any(|(allowed, now)| allowed < now)) {
        copy.history.violate(
            &copy.env,
            format!("accident: the local starts have risen beyond {allowed:?} to {now:?}"),
        );
    }
    for process in copy.brokers.values().filter_map(|broker| broker.process.as_ref()) {
        if !matches!(process.checks.verdict.standing, BucketStanding::Foreign(_)) {
            copy.history
                .violate(&copy.env, format!("accident: a broker has found {:?}", process.checks.verdict));
        }
    }
}

fn claim(copy: &mut World, original: &World) {
    copy.env.bucket.is_foreign = false;
    if let Some(process) = copy.brokers.values_mut().find_map(|broker| broker.process.as_mut()) {
        process.checks.wants_claim = true;
    }
    copy.finish(copy.env.now_us + 10_000_000);
    if let Some(name) =
        original.history.needed_files().find(|name| copy.env.bucket.shared.get(name).is_none())
    {
        copy.history.violate(&copy.env, format!("accident: {name} of the other history is gone"));
    }
}
