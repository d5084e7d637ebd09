//! The events without which a run of many seeds shows little: invariants hold easily if nothing happens.

use std::collections::BTreeMap;

/// Any range of this many seeds has all needed events.
const SEEDS_MIN: u64 = 100;

const NEEDED: &[&str] = &[
    "aborted batches dropped",
    "acknowledged",
    "appends behind a promotion",
    "assignments",
    "batches forwarded after their object has failed",
    "batches on broken links",
    "brokers isolated",
    "brokers replaced",
    "bucket outages",
    "clocks outvoted",
    "clones",
    "closed logs that compaction has shrunk",
    "commits",
    "committed batches read",
    "controllers",
    "copied batches",
    "crashes in moves",
    "crashes on full disks",
    "cut files",
    "cut off",
    "damage on two replicas",
    "damage repaired",
    "degradations",
    "degradations for inbound links",
    "degradations for outbound links",
    "duplicates",
    "elections",
    "epochs exhausted",
    "failbacks",
    "fetched references without their object",
    "fetched references",
    "files deleted from the bucket",
    "flipped files",
    "forwarded batches in transactions",
    "forwarded batches of an ended producer epoch",
    "forwarded duplicates",
    "forwarded references without their object",
    "forwarded references",
    "gaps at the start of an epoch",
    "group loads",
    "handovers with a reported loss",
    "handovers without loss",
    "heavy groups",
    "isr changes",
    "full behind the journal",
    "journal bypasses",
    "journal files retired",
    "journal groups",
    "kills",
    "lasting faults",
    "leaders replaced in a stall",
    "live snapshots restored",
    "logs moved",
    "overlapping frames",
    "new owners",
    "old copies restored",
    "power losses",
    "probes of the relay",
    "producer epochs",
    "promotions",
    "promotions interrupted",
    "reads from the bucket",
    "redeliveries",
    "redirects to another entry",
    "relayed objects lost",
    "removed tombstones seen",
    "restored disks",
    "second faults",
    "settings changed",
    "share acknowledgements",
    "stable offsets",
    "stale files",
    "stalled cleaners",
    "stragglers",
    "switches of the relay",
    "topics recreated",
    "transactions aborted by a promotion",
    "transactions aborted with V1",
    "transactions aborted with V2",
    "transactions committed with V1",
    "transactions committed with V2",
    "transactions timed out",
    "truncations",
    "turns of throttled followers",
    "turns of throttled leaders",
    "twice",
    "unshared buckets",
    "uploads out of turn",
    "uploads that transactions cross",
    "zombies",
];

/// Any range of this many seeds also has the rare events.
const RARE_SEEDS_MIN: u64 = 2000;

const RARE: &[&str] = &[
    "damage on two replicas, compacted",
    "damage on two replicas, tiered",
    "elections after damage",
    "several brokers degraded",
    "unreachable sole leaders replaced",
];

/// The events that this number of seeds should have had, but that are not among those `seen`.
#[must_use]
pub fn missing_events(seed_count: u64, seen: &BTreeMap<&'static str, u64>) -> Vec<&'static str> {
    let needed = NEEDED.iter().filter(|_| seed_count >= SEEDS_MIN);
    let rare = RARE.iter().filter(|_| seed_count >= RARE_SEEDS_MIN);
    needed.chain(rare).copied().filter(|what| !seen.contains_key(what)).collect()
}
