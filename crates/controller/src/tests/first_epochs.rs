//! The leader epochs of new partitions. Some clients remember epochs by topic name, and ignore metadata with a lower one.

use ottla_protocol::generated::records::{PartitionChangeRecord, ProducerIdsRecord};

use super::{Script, topic};

impl Script {
    fn epochs(&self, name: &str) -> Vec<i32> {
        let topic = self.image().topic_by_name(name).unwrap();
        topic.partitions.iter().map(|partition| partition.leader_epoch.0).collect()
    }

    /// Elects broker 1 as the leader of a partition `times` more times.
    fn lead_anew(&mut self, name: &str, partition_id: i32, times: usize) {
        let topic_id = self.image().topic_by_name(name).unwrap().id;
        let change = PartitionChangeRecord { partition_id, topic_id, leader: 1, ..Default::default() };
        self.commit(vec![change.into(); times]);
    }
}

#[test]
fn what_is_made_under_an_old_name_begins_above_all_epochs_that_it_had() {
    let mut s = Script::with_brokers(1, &[]);
    s.create(vec![topic("a", 2, 1), topic("b", 1, 1)], false);
    s.lead_anew("b", 0, 9);
    s.create(vec![topic("c", 1, 1)], false);
    s.grow("c", 2, None);
    assert_eq!(s.epochs("c"), [0, 0], "nothing was deleted");

    s.lead_anew("a", 1, 3);
    assert_eq!(s.epochs("a"), [0, 3]);
    s.delete(&["a"]);
    s.create(vec![topic("a", 1, 1)], false);
    // The deleted topic may have had more partitions.
    s.grow("a", 2, None);
    assert_eq!(s.epochs("a"), [4, 4]);
    s.delete(&["c", "a"]);
    s.create(vec![topic("a", 1, 1)], false);
    assert_eq!(s.epochs("a"), [5]);
    assert_eq!((s.epochs("b"), s.image().topic_count()), (vec![9], 2));
}

#[test]
fn snapshots_remember_it() {
    let mut s = Script::with_brokers(1, &[]);
    s.create(vec![topic("a", 1, 1)], false);
    s.lead_anew("a", 0, 3);
    s.delete(&["a"]);
    s.image = s.remade();
    // Live records of this kind do not contain the first leader epoch.
    s.commit(vec![ProducerIdsRecord { next_producer_id: 1000, ..Default::default() }.into()]);
    s.image = s.remade();
    s.create(vec![topic("a", 1, 1)], false);
    assert_eq!(s.epochs("a"), [4]);
}
