//! Files that are lost, and those of another history.

use super::*;

const VERIFY: Inspection = Inspection { reads_records: true, repairs: false };
const REPAIR: Inspection = Inspection { repairs: true, ..VERIFY };

impl Leader {
    fn with_uploads(local_retention_bytes: i64, count: usize) -> Self {
        let leader = Self::new(local_retention_bytes, 0);
        (0..count).for_each(|_| leader.upload(&mut Upkeep::default()));
        leader
    }

    fn round(&self) -> Result<UpkeepOutcome, UpkeepError> {
        at_once(Upkeep::default().round(self, &self.job))
    }

    fn named(&self, suffix: &str) -> Vec<String> {
        self.store.names().into_iter().filter(|name| name.ends_with(suffix)).collect()
    }

    fn lose(&self, suffix: &str) {
        assert!(self.named(suffix).iter().filter_map(|name| self.store.remove(name)).count() > 0);
    }

    fn damage_object(&self, index: usize) {
        let name = &self.named(".object")[index];
        let mut bytes = self.store.get(name).unwrap().to_vec();
        bytes[HEADER_BYTES] ^= 1;
        self.store.put(name, bytes.into());
    }

    /// Whether each flaw is repairable.
    fn flaws(&self, asked: Inspection) -> Vec<bool> {
        at_once(inspect(self, &self.job, asked))
            .unwrap()
            .flaws
            .iter()
            .map(|flaw| flaw.is_repairable)
            .collect()
    }

    /// The value at each uploaded offset, and `?` where the read fails.
    fn in_bucket(&self) -> String {
        let (uploaded, path) = (self.tier().uploaded.unwrap(), &self.job.path);
        let manifest = at_once(Manifest::read(&self.store, path, manifest_stamp(&uploaded))).unwrap();
        let read = |offset| {
            at_once(read_batches(&self.store, path, &manifest, Offset(offset), 1))
                .map(|run| run.unwrap().batches)
        };
        (0..uploaded.end.0)
            .map(|offset| read(offset).map_or('?', |batch| batch[batch.len() - 2].into()))
            .collect()
    }

    fn on_disk(&self) -> (i64, i64) {
        self.job.partition.with_open_log(|log| (log.start_offset().0, log.end_offset().0)).unwrap()
    }

    /// Has the first of the `original`'s records, and then `count` of its own, in the same epoch.
    fn restored(original: &Self, count: usize) -> Self {
        let restored = Self {
            store: original.store.clone(),
            value: b"w",
            nonce: Mutex::new(1000),
            ..Self::with_uploads(0, 1)
        };
        (0..count).for_each(|_| restored.close_segment());
        restored
    }
}

#[test]
fn a_newer_manifest_with_other_records_is_not_adopted_and_outlasts_a_claim() {
    // The local log ends before the bucket does, with it, and behind it.
    for count in [1, 2, 3] {
        let original = Leader::with_uploads(0, 3);
        let (restored, files) = (Leader::restored(&original, count), original.store.names());
        assert!(matches!(restored.round(), Err(UpkeepError::OtherHistory)));
        assert!(matches!(at_once(inspect(&restored, &restored.job, REPAIR)), Err(UpkeepError::OtherHistory)));
        assert_eq!((restored.on_disk(), restored.store.names()), ((1, 1 + count as i64), files));

        restored.verdict.lock().unwrap().claims = 1;
        restored.round().unwrap();
        let own = format!("v{}", "w".repeat(count));
        assert_eq!((restored.in_bucket(), original.in_bucket()), (own, "vvv".to_owned()));

        // The other history has objects for the same offsets.
        restored.lose(".manifest");
        restored.named(".object").iter().skip(3).for_each(|name| drop(restored.store.remove(name)));
        assert_eq!(restored.flaws(REPAIR), [true, false]);
        assert_eq!(restored.in_bucket(), format!("v{}", "?".repeat(count)));
    }
}

#[test]
fn a_first_upload_does_not_replace_another_history() {
    let original = Leader::with_uploads(0, 2);
    let copy = Leader { store: original.store.clone(), value: b"w", ..Leader::new(0, 0) };
    copy.close_segment();
    assert!(matches!(copy.round(), Err(UpkeepError::OtherHistory)));
    copy.verdict.lock().unwrap().claims = 1;
    assert_eq!((copy.flaws(REPAIR), copy.named("claim-1.0").len()), (vec![], 1));
    copy.round().unwrap();
    assert_eq!([copy.in_bucket(), original.in_bucket()], ["w", "vv"]);
}

#[test]
fn a_claim_keeps_what_had_left_the_disk_although_the_metadata_is_older() {
    for known in [0, 1] {
        let original = Leader::with_uploads(0, 5);
        let restored = Leader { store: original.store.clone(), value: b"w", ..Leader::with_uploads(0, 3) };
        restored.learn(Leader::with_uploads(0, known).tier());
        restored.verdict.lock().unwrap().claims = 1;
        restored.upload(&mut Upkeep::default());
        assert_eq!(restored.in_bucket(), "vvvw");
    }
}

#[test]
fn without_a_permit_nothing_is_uploaded_or_deleted() {
    let leader = Leader::with_uploads(0, 1);
    *leader.verdict.lock().unwrap() = Verdict::default();
    leader.learn(PartitionTier { log_start: Offset(1), ..leader.tier() });
    let files = leader.store.names();
    leader.upload(&mut Upkeep::default());
    assert_eq!((leader.on_disk(), leader.store.names()), ((1, 2), files));
}

#[test]
fn lost_objects_are_uploaded_again_before_their_segments_go() {
    let segment_bytes = Leader::with_uploads(0, 1).tier().uploaded.unwrap().bytes.cast_signed();
    for suffixes in [&[".object"][..], &[".object", ".manifest"]] {
        let leader = Leader::with_uploads(2 * segment_bytes, 2);
        assert_eq!(leader.on_disk(), (0, 2));
        suffixes.iter().for_each(|suffix| leader.lose(suffix));
        leader.upload(&mut Upkeep::default());
        assert_eq!((leader.on_disk(), &*leader.in_bucket()), ((1, 3), "vvv"));
    }
}

#[test]
fn a_follower_keeps_the_segment_of_a_damaged_object_and_a_leader_uploads_it_again() {
    for is_leader in [true, false] {
        let replica = Leader::with_uploads(-1, 3);
        let partition = &replica.job.partition;
        if !is_leader {
            let role = Role::Follower(Following { leader: BrokerId(2), epoch: LeaderEpoch(1) });
            partition.apply(ReplicaSpec { role, ..partition.spec() }, NOW);
        }
        replica.damage_object(1);
        assert!(partition.tiering().evict_below(Offset(2)));
        let outcome = (replica.round().is_ok(), replica.on_disk(), &*replica.in_bucket());
        assert_eq!(outcome, if is_leader { (true, (2, 3), "vvv") } else { (false, (0, 3), "v?v") });
    }
}

#[test]
fn a_backlog_is_verified_in_steps() {
    let leader = Leader::with_uploads(-1, 3);
    leader.damage_object(2);
    let (uploaded, store, path) = (leader.tier().uploaded.unwrap(), &leader.store, &leader.job.path);
    let manifest = at_once(Manifest::read(store, path, manifest_stamp(&uploaded))).unwrap();
    let step = |start| at_once(manifest.verify_objects(store, path, Offset(start)..Offset(3), 1)).ok();
    assert_eq!([0, 1, 2].map(step), [Some(Offset(1)), Some(Offset(2)), None]);
}

#[test]
fn a_repair_rebuilds_manifests_pages_and_descriptions() {
    let leader = Leader::with_uploads(0, 66);
    for suffix in [".manifest", ".page", "topic.json"] {
        let before = leader.tier().uploaded.unwrap();
        leader.lose(suffix);
        assert_eq!(
            [VERIFY, REPAIR, VERIFY].map(|asked| leader.flaws(asked)),
            [vec![true], vec![true], vec![]],
            "{suffix}"
        );
        let after = leader.tier().uploaded.unwrap();
        assert_eq!((after.end, after.end_epoch, after.bytes), (before.end, before.end_epoch, before.bytes));
    }
    assert_eq!(leader.in_bucket(), "v".repeat(66));
}

#[test]
fn a_damaged_object_is_replaced_only_if_the_disk_has_its_records() {
    for (local_retention_bytes, is_repairable, values) in [(-1, true, "vvv"), (0, false, "v?v")] {
        let leader = Leader::with_uploads(local_retention_bytes, 3);
        leader.damage_object(1);
        assert_eq!((leader.flaws(REPAIR), &*leader.in_bucket()), (vec![is_repairable], values));
    }
}

#[test]
fn lost_offsets_are_not_skipped_and_their_object_may_come_back() {
    let leader = Leader::with_uploads(0, 3);
    let name = &leader.named(".object")[1];
    let object = leader.store.remove(name).unwrap();
    leader.lose(".manifest");
    assert_eq!((leader.flaws(REPAIR), &*leader.in_bucket()), (vec![true, false], "v?v"));
    leader.store.put(name, object);
    leader.round().unwrap();
    assert_eq!((leader.flaws(REPAIR), &*leader.in_bucket()), (vec![true], "vvv"));
}

#[test]
fn a_repair_refuses_objects_that_overlap_and_differ() {
    for (value, is_conflict) in [(b"v", false), (b"w", true)] {
        let (leader, other) =
            (Leader::with_uploads(0, 2), Leader { value, nonce: Mutex::new(1000), ..Leader::new(0, 0) });
        other.upload(&mut Upkeep::default());
        let name = &other.named(".object")[0];
        leader.store.put(name, other.store.get(name).unwrap());
        leader.lose(".manifest");
        match at_once(inspect(&leader, &leader.job, REPAIR)) {
            Ok(_) => assert_eq!((&*leader.in_bucket(), is_conflict), ("vv", false)),
            Err(error) => assert!(is_conflict && matches!(error, UpkeepError::Conflict(..)), "{error}"),
        }
    }
}
