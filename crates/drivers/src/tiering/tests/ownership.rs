//! The owner mark, with clusters of one broker and a period of one second.

use ottla_cluster::image::{MetadataDelta, MetadataRecord};
use ottla_protocol::generated::records::metadata::BrokerEndpoint;
use ottla_protocol::generated::records::{BucketOwnerRecord, RegisterBrokerRecord};

use super::*;
use crate::tiering::ownership::{OwnerHost, Ownership};

impl OwnerHost for Leader {
    fn image(&self) -> Arc<MetadataImage> {
        Arc::new(self.image.lock().unwrap().clone())
    }

    fn steady_ms(&self) -> i64 {
        self.steady_ms
    }

    async fn probe(&self) -> Result<(), String> {
        Ok(())
    }

    async fn alter_owner(&self, next: Option<BucketOwnerRecord>) -> Result<(), ErrorCode> {
        if let Some(next) = next {
            assert_eq!(next.counter, self.image().bucket_owner().counter + 1);
            self.apply(next);
        }
        Ok(())
    }

    fn publish(&self, verdict: Verdict) {
        *self.verdict.lock().unwrap() = verdict;
    }
}

impl Leader {
    fn apply(&self, record: impl Into<MetadataRecord>) {
        self.image.lock().unwrap().apply(&record.into(), &mut MetadataDelta::default()).unwrap();
    }
}

struct Cluster(Leader, Ownership);

impl Cluster {
    fn start(image: &MetadataImage, store: &MemoryStore, token: i64, host: &str) -> Self {
        let leader = Leader { store: store.clone(), image: image.clone().into(), ..Leader::new(0, 0) };
        let end_points = vec![BrokerEndpoint { host: host.into(), ..Default::default() }];
        leader.apply(RegisterBrokerRecord {
            broker_id: ME.0,
            broker_epoch: token,
            end_points,
            fenced: false,
            ..Default::default()
        });
        Self(leader, Ownership::new("c", ME, token, 1, image))
    }

    fn original() -> Self {
        let mut original = Self::start(&MetadataImage::default(), &MemoryStore::new(), 1, "a");
        assert_eq!(original.checks(1), "Own", "a new bucket is used at once");
        original
    }

    fn copy(&self, token: i64, host: &str) -> Self {
        Self::start(&self.0.image(), &self.0.store, token, host)
    }

    /// The standings of the next periods.
    fn checks(&mut self, count: usize) -> String {
        let check = |_| {
            self.0.steady_ms += 1000;
            at_once(self.1.check(&self.0));
            format!("{:?}", self.0.verdict.lock().unwrap().standing).split('(').next().unwrap().to_owned()
        };
        (0..count).map(check).collect::<Vec<_>>().join(" ")
    }

    fn recover_quorum(&self) {
        self.0.apply(BucketOwnerRecord { may_adopt: true, ..self.0.image().bucket_owner().clone() });
    }
}

#[test]
fn a_restart_waits_three_periods_and_a_permit_expires() {
    let mut restarted = Cluster::original().copy(2, "a");
    assert_eq!(restarted.checks(4), "Pending Pending Pending Own");
    assert!(restarted.0.permit().may_delete);
    restarted.0.steady_ms += 60_000;
    assert!(!restarted.0.permit().may_write);
}

#[test]
fn a_clone_whose_original_is_down_deletes_nothing_and_yields_to_a_claim() {
    let mut original = Cluster::original();
    let mut clone = original.copy(2, "b");
    assert_eq!(clone.checks(4), "Pending Pending Pending Moved");
    assert!(clone.0.permit().may_write && !clone.0.permit().may_delete);
    assert_eq!(original.checks(1), "Foreign");
    at_once(original.1.claim(&original.0)).unwrap();
    assert_eq!([clone.checks(1), original.checks(1)], ["Foreign", "Own"]);
    assert_eq!(original.0.permit().claims, 1);
}

#[test]
fn a_claim_lets_a_cluster_at_new_addresses_delete() {
    let mut moved = Cluster::original().copy(2, "b");
    moved.checks(4);
    at_once(moved.1.claim(&moved.0)).unwrap();
    assert_eq!((moved.0.permit().may_delete, moved.0.permit().claims), (true, 0));
}

#[test]
fn a_late_write_does_not_lock_the_owner_out_but_a_missing_mark_does() {
    let mut owner = Cluster::original();
    let first = at_once(OwnerMark::read(&owner.0.store, "c")).unwrap().unwrap();
    owner.checks(50);
    at_once(first.write(&owner.0.store, "c")).unwrap();
    assert_eq!(owner.checks(1), "Own");
    let bucket = std::mem::take(&mut owner.0.store);
    assert_eq!((&*owner.checks(3), owner.0.store.names().len()), ("Elsewhere Elsewhere Elsewhere", 0));
    owner.0.store = bucket;
    assert_eq!(owner.checks(1), "Own");
}

#[test]
fn a_recovered_quorum_adopts_the_mark_once_unless_the_original_runs() {
    let mut original = Cluster::original();
    let (mut recovered, mut clone) = (original.copy(2, "a"), original.copy(3, "a"));
    clone.recover_quorum();
    for _ in 0..2 {
        original.checks(1);
        clone.checks(1);
    }
    assert_eq!(clone.checks(4), "Foreign Foreign Foreign Foreign");
    recovered.recover_quorum();
    assert_eq!(recovered.checks(4), "Pending Pending Pending Own");
    assert!(!recovered.0.image().bucket_owner().may_adopt);
}
