//! Random schedules of commits, transactions and deletions, with writes that are in flight and fail. After every event the shard must have
//! the offsets that its log has, and so must a shard that is loaded from that log, compacted or not.

use std::collections::BTreeSet;

use ottla_cluster::state_record::read_value;
use ottla_protocol::generated::records::group::OffsetCommitValue;
use ottla_test_support::script::Rng;

use super::*;
use crate::record::{Key, read_key};

const SEEDS: u64 = 300;
const STEPS: usize = 60;
const GROUPS: [&str; 2] = ["g", "h"];
const PARTITIONS: [&str; 3] = ["t-0", "t-1", "u-0"];

/// Committed offsets and the partitions with pending ones, by group and partition.
type State = (BTreeMap<String, i64>, BTreeSet<String>);

fn state_of_shard(shard: &GroupShard) -> State {
    let mut state = State::default();
    for (id, group) in &shard.groups {
        let named = |topic, partition| format!("{id} {topic}-{partition}");
        state.0.extend(group.core.offsets.iter().map(|(topic, p, offset)| (named(topic, p), offset.offset)));
        state.1.extend(group.core.offsets.iter_pending().map(|(topic, p, _)| named(topic, p)));
    }
    state
}

/// The last committed record of a key counts, wherever its marker is.
fn state_of_log(log: &[Entry]) -> State {
    let (mut committed, mut pending) = State::default();
    for (_, record, is_committed) in log::records(log) {
        let Ok(Key::Offset { group_id, key: (topic, partition) }) = read_key(&record.key) else { continue };
        let name = format!("{group_id} {topic}-{partition}");
        match (&record.value, is_committed) {
            (None, _) => drop((committed.remove(&name), pending.remove(&name))),
            (Some(value), Some(true)) => {
                committed.insert(name, read_value::<OffsetCommitValue>(value).unwrap().offset);
            }
            (Some(_), Some(false)) => {}
            (Some(_), None) => drop(pending.insert(name)),
        }
    }
    (committed, pending)
}

fn event(rng: &mut Rng, script: &Script, offset: usize) -> String {
    let (group, partition) = (GROUPS[rng.below(2) as usize], PARTITIONS[rng.below(3) as usize]);
    let producer = rng.below(3);
    match rng.below(40) {
        0..18 if !script.in_flight.is_empty() => "stored".to_owned(),
        18 if !script.in_flight.is_empty() => "fail not-available".to_owned(),
        19..22 => format!("commit {group} of={partition}:{offset}"),
        22..27 => format!("end commit producer={producer}"),
        27..29 => format!("end abort producer={producer}"),
        29 => format!("delete-offsets {group} of={partition}"),
        30 => format!("delete {group}"),
        31 => "delete-topics u".to_owned(),
        32 => format!("at {}", script.mono_ms + 100),
        33 => "expire".to_owned(),
        34 => "compact".to_owned(),
        35 => "restart".to_owned(),
        _ => format!("commit {group} producer={producer} of={partition}:{offset}"),
    }
}

#[test]
fn live_loaded_and_compacted_offsets_are_those_of_the_log() {
    let mut states = BTreeSet::new();
    for seed in 1..=SEEDS {
        let (mut rng, mut script) = (Rng::new(seed), Script::default());
        script.run("set retention=100");
        script.run("hold");
        for step in 0..STEPS {
            script.run(&event(&mut rng, &script, step));
            let expected = state_of_log(&script.log);
            let loaded = log::replayed(&script.log, &script.config);
            let compacted = log::replayed(&log::compacted(&script.log), &script.config);
            for (name, shard) in [("live", &script.shard), ("loaded", &loaded), ("compacted", &compacted)] {
                assert_eq!(state_of_shard(shard), expected, "seed {seed}, step {step}: {name}");
                if script.in_flight.is_empty() {
                    // The events about expiries are not in the log.
                    let events: usize =
                        shard.groups.values().map(|group| group.core.history.held_bytes()).sum();
                    assert_eq!(
                        shard.held_bytes() - events,
                        loaded.held_bytes(),
                        "seed {seed}, step {step}: {name}"
                    );
                }
            }
            states.insert(expected);
        }
    }
    println!("{SEEDS} seeds, {} different states", states.len());
    assert!(states.len() as u64 > SEEDS * 3, "the schedules are too much alike");
}
