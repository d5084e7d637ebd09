//! How owners share the memory, and which ids expire early.

use super::*;
use crate::transactions::limits::{ID_BYTES, IDLE_MS_MIN, OWNER_BYTES};
use crate::transactions::memory::{Account, Usage};

fn within(bytes: usize) -> Script {
    let mut script = Script { config: TransactionConfig::default(), ..Script::default() };
    script.run(&format!("memory {bytes}"));
    script
}

/// Makes ids a millisecond apart, and returns how many of them were taken.
fn make_ids(script: &mut Script, owner: &str, numbers: std::ops::Range<usize>) -> usize {
    let mut make = |number: usize| {
        script.advance(script.now.mono_ms + 1);
        let event = format!("init id={owner}{number:04} by={owner} spare={number}");
        let (verb, words) = Words::parse(&event);
        script.handle(1, request(verb, &words));
        std::mem::take(&mut script.out).last().unwrap() != "#1 COORDINATOR_NOT_AVAILABLE"
    };
    numbers.take_while(|number| make(*number)).count()
}

/// What a broker with this one shard does. Returns the ids that have expired.
fn expire_surplus(script: &mut Script) -> Vec<String> {
    for (owner, count) in script.memory.surplus_ids() {
        let since_ms = script.shard.idle_since_ms(&owner, count).unwrap_or(i64::MAX);
        script.shard.expire_early(&owner, since_ms);
    }
    let lines = script.run(&format!("at {}", script.now.mono_ms));
    let told = lines.iter().filter(|line| line.ends_with("has expired early"));
    told.map(|line| line.split(' ').next().unwrap().to_owned()).collect()
}

#[test]
fn a_million_ids_of_one_client_fit_by_default() {
    let default = crate::config::keys::broker::OTTLA_TRANSACTIONS_BYTES_MAX.default_value();
    let mut account = Account::new(TransactionMemory::new(default));
    let million = Usage { ids_bytes: 1_000_000 * (ID_BYTES + 100), open_bytes: 0 };
    assert_eq!(account.memory.check_growth("flink", Usage::default(), million), Ok(()));
    account.change(&"flink".into(), Usage::default(), million);
    assert_eq!(account.memory.surplus_ids(), []);
}

#[test]
fn who_has_most_ids_is_refused_first() {
    let mut script = within(400_000);
    assert_eq!(make_ids(&mut script, "a", 0..200), 200);
    let flood = make_ids(&mut script, "e", 0..2000);
    assert!((1100..1200).contains(&flood), "{flood}");
    assert_eq!(make_ids(&mut script, "a", 200..250), 50);
    assert_eq!(make_ids(&mut script, "b", 0..50), 50);
    assert_eq!(script.run("add 0/0 id=e0000 to=t-0").last().unwrap(), "#1 done");
}

#[test]
fn partitions_count_for_the_owner_of_their_id_also_after_a_reload() {
    let mut script = within(400_000);
    make_ids(&mut script, "e", 0..10);
    make_ids(&mut script, "a", 10..11);
    script.run("reload");
    let wide: Vec<_> = (0..200).map(|index| format!("t-{index}")).collect();
    let mut add = |id: &str, number: usize, to: &str| {
        script.run(&format!("add {number}/0 id={id}{number:04} to={to}")).last().unwrap().ends_with("done")
    };
    assert_eq!((0..10).filter(|number| add("e", *number, &wide.join(","))).count(), 4);
    assert_eq!((4..10).filter(|number| add("e", *number, "t-0")).count(), 1);
    assert!(add("a", 10, "t-0"));
}

#[test]
fn only_the_longest_idle_ids_of_who_has_most_expire_early() {
    let mut script = within(400_000);
    make_ids(&mut script, "billing", 0..3);
    make_ids(&mut script, "f", 0..1100);
    script.run("init id=f0000 by=f timeout=900000");
    script.run(&format!("at {}", 2 * IDLE_MS_MIN));
    assert_eq!(expire_surplus(&mut script), [""; 0], "there is room");
    script.run("reload");
    // One has an open transaction, and one a new epoch.
    script.run("add 1/0 id=f0001 to=t-0");
    script.run("init id=f0002 by=f");
    make_ids(&mut script, "f", 1100..1160);
    let expired = expire_surplus(&mut script);
    assert!((10..30).contains(&expired.len()), "{expired:?}");
    assert!(expired.iter().zip(3..).all(|(id, number)| *id == format!("f{number:04}")), "{expired:?}");
    assert_eq!(script.memory.surplus_ids(), []);
}

#[test]
fn no_id_expires_within_an_hour_of_its_use() {
    let mut script = within(400_000);
    for event in ["init id=f by=f spare=7", "add 7/0 id=f to=t-0 v=1", "commit 7/0 id=f v=1", "markers"] {
        script.run(event);
    }
    make_ids(&mut script, "f", 0..1300);
    assert_eq!(script.run("commit 7/0 id=f v=1"), ["#4 7/0"], "as Flink does at a restore");
    script.run(&format!("at {IDLE_MS_MIN}"));
    assert_eq!(expire_surplus(&mut script), [""; 0]);
    script.run(&format!("at {}", IDLE_MS_MIN + 2));
    assert_eq!(expire_surplus(&mut script), ["f0000", "f0001"]);
    // The next coordinator knows of a repeated commit, too.
    assert_eq!(script.run("commit 7/0 id=f v=1"), ["store f CompleteCommit 7/0", "#5 7/0"]);
    assert_eq!(script.run("commit 7/0 id=f v=1"), ["#6 7/0"]);
    script.run("reload");
    script.run(&format!("at {}", IDLE_MS_MIN + 4));
    assert_eq!(expire_surplus(&mut script), ["f0002", "f0003"]);
}

#[test]
fn an_early_expiry_that_is_not_stored_is_not_repeated_at_once() {
    let mut script = within(400_000);
    make_ids(&mut script, "f", 0..1);
    script.run(&format!("at {}", 2 * IDLE_MS_MIN));
    script.run("hold");
    script.shard.expire_early(&"f".into(), i64::MAX);
    assert_eq!(script.run(&format!("at {}", 2 * IDLE_MS_MIN)), ["remove f0000"]);
    script.run("fail");
    assert_eq!(script.run(&format!("at {}", 3 * IDLE_MS_MIN)), [""; 0]);
}

#[test]
fn owners_with_many_ids_are_cut_down_to_the_same_level() {
    let mut script = within(4_000_000);
    for (owner, count) in [("a", 1000), ("b", 600), ("c", 100)] {
        make_ids(&mut script, owner, 0..count);
    }
    // Room for 1,100 ids.
    script.run(&format!("memory {}", (1100 * (ID_BYTES + 5) + 3 * OWNER_BYTES) * 16 / 9));
    let surplus = script.memory.surplus_ids();
    let [(a, 500..=520), (b, 95..=110)] = &surplus[..] else { panic!("{surplus:?}") };
    assert_eq!((a.as_str(), b.as_str()), ("a", "b"));
}

#[test]
fn shards_give_their_memory_back() {
    let mut script = within(400_000);
    make_ids(&mut script, "a", 0..5);
    script.run("add 0/0 id=a0000 to=t-0");
    script.run("init id=a0001 by=b");
    let held_bytes = script.memory.held_bytes();
    script.run("reload");
    assert_eq!(script.memory.held_bytes(), held_bytes);
    script.shard.resign();
    assert_eq!(script.memory.held_bytes(), 0);
}
