//! Partitions that are idle in a consumer's session, and what is answered without a partition's lock.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use ottla_partition::Partition;
use ottla_partition::append::Acks;
use ottla_partition::read::{ReadLimits, Until};
use ottla_partition::sessions::consumer::{ConsumerPartitions, FetchPosition};
use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::leader::{append, lead_alone, led};

const LIMITS: ReadLimits = ReadLimits { max_bytes: 1 << 20, at_least_one_batch: true };
const ANY: LeaderEpoch = LeaderEpoch::NONE;

/// A partition with committed records, and a session that has been told of its end.
fn at_end() -> (Arc<Partition>, ConsumerPartitions<()>) {
    let ((_, _, partition), mut session) = (led(), ConsumerPartitions::default());
    let offset = append(&partition, Acks::All).unwrap().next_offset;
    partition.flush_now();
    session.request((), FetchPosition { offset, max_bytes: 1, epoch: ANY, last_epoch: ANY });
    assert!(!try_idle(&mut session, &partition), "the consumer does not know the bounds yet");
    assert!(session.tell(0, Some(&partition.read(offset, LIMITS, ANY, 0).unwrap())));
    (partition, session)
}

fn try_idle(session: &mut ConsumerPartitions<()>, partition: &Partition) -> bool {
    session.idle_at_end(0, partition, ANY.into(), Until::HighWatermark)
}

#[test]
fn every_change_that_a_consumer_can_see_makes_an_idle_partition_due() {
    let changes: [fn(&Arc<Partition>); 4] = [
        |partition| _ = append(partition, Acks::Leader).unwrap(),
        |partition| _ = partition.delete_records(Offset(1), 0).unwrap(),
        |partition| partition.take_offline("the disk has failed"),
        |partition| drop(partition.retire()),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (partition, mut session) = at_end();
        assert!(try_idle(&mut session, &partition) && session.begin_pass().is_empty());
        change(&partition);
        assert_eq!(session.begin_pass(), [0], "change {number}");
        assert!(!try_idle(&mut session, &partition), "change {number} has not been told");
    }
    let (partition, mut session) = at_end();
    assert!(try_idle(&mut session, &partition));
    lead_alone(&partition, LeaderEpoch(99));
    assert_eq!(session.begin_pass(), [0]);
}

#[test]
fn the_bounds_and_a_read_at_the_end_do_not_wait_for_the_lock() {
    let ((partition, _), (sender, answer)) = (at_end(), channel());
    let reader = partition.clone();
    let ends = partition.with_open_log(|log| {
        std::thread::spawn(move || {
            let end = reader.bounds(ANY, 0).unwrap().high_watermark;
            sender.send(reader.read(end, LIMITS, ANY, 0).unwrap().high_watermark)
        });
        (answer.recv_timeout(Duration::from_secs(60)).unwrap(), log.end_offset())
    });
    assert!(ends.is_some_and(|(published, stored)| published == stored));
}
