//! The writer's memory and connections do not grow with its input.

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::process::{descriptors, rss_peak_bytes};
use ottla_integration_tests::wire::Connection;

use super::*;

const ZSTD: i16 = 4;
const DAY_MS: u64 = 86_400_000;

#[test]
fn compressed_backlog_and_many_topics_share_a_budget() {
    const QUIET_TOPICS: usize = 100;
    const BUSY_TOPICS: usize = 6;
    const BATCH_MIB: usize = 48;
    let broker = options().start();
    let (lake, mut connection) = (Lake::new(&broker), Connection::open(broker.address()));
    let value: Vec<u8> =
        (0..1 << 20).map(|n: usize| b'a' + (n % 8191 * (n % 8191) % 8191 % 26) as u8).collect();
    let mut large = Batch { attributes: ZSTD, ..Batch::of(&[&value[..]; BATCH_MIB], -1) };
    large.records = zstd::encode_all(&large.records[..], 1).expect("compression in memory");
    let small = Batch::of(&[b"a"], -1);
    for number in 0..BUSY_TOPICS + QUIET_TOPICS {
        let topic = connection.create_topic(&format!("t{number}"), 1, &[]);
        let batch = if number < BUSY_TOPICS { &large } else { &small };
        assert_eq!(connection.produce(&topic, &batch.encode(), 9).error_code, 0);
    }
    let writer = lake.follow("t.* --no-maintenance", "1m");
    writer.await_rows((BUSY_TOPICS * BATCH_MIB + QUIET_TOPICS) as u64);
    let peak = rss_peak_bytes(writer.child.id());
    assert!(peak < (BUSY_TOPICS * BATCH_MIB) as u64 * (1 << 20), "{peak}");
    assert!(descriptors(writer.child.id()) < QUIET_TOPICS / 2);
}

#[test]
fn many_days_in_one_batch_need_little_memory() {
    const DAYS: u64 = 400;
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t -c retention.ms=-1");
    let lines = (0..DAYS)
        .map(|day| json!({"value": "v", "timestamp_ms": (10_000 + day) * DAY_MS}).to_string() + "\n");
    lake.produce("t --json", &lines.collect::<String>());
    let writer = lake.follow("t --no-maintenance", "1m");
    writer.await_rows(DAYS);
    let peak = rss_peak_bytes(writer.child.id());
    assert!(peak < 128 << 20, "{peak}");
    lake.assert_exact("t", DAYS, 0);
}
