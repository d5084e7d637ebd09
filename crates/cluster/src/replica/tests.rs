//! Tests of single replicas.

use super::*;

fn leadership(isr: &[i32], min_insync_replicas: usize) -> Leadership {
    let ids: Vec<_> = isr.iter().map(|&id| BrokerId(id)).collect();
    Leadership {
        epoch: LeaderEpoch(0),
        partition_epoch: 0,
        replicas: ids.clone(),
        isr: ids,
        min_insync_replicas,
        kept_out: Vec::new(),
        returning: Vec::new(),
        eligible: Vec::new(),
        yields_from: LeaderEpoch(i32::MAX),
        guards_acks_one: false,
        handover: Default::default(),
    }
}

fn progress(end: i64, durable: i64) -> Progress {
    Progress { end: Offset(end), durable: Offset(durable) }
}

#[test]
fn high_watermark_follows_what_the_durability_counts() {
    let mut replica = Replica::new(BrokerId(1), Durability::Durable, progress(0, 0), Offset(0));
    replica.handle_lead(leadership(&[1], 1));
    assert!(!replica.handle_local_progress(progress(5, 0)));
    assert!(replica.handle_local_progress(progress(5, 3)));
    assert_eq!(replica.high_watermark(), Offset(3));
    replica.handle_durability(Durability::Replicated);
    assert_eq!(replica.high_watermark(), Offset(5));
    replica.handle_durability(Durability::Durable);
    assert_eq!(replica.high_watermark(), Offset(5), "the high watermark never goes back");
}

#[test]
fn transactional_batches_are_committed_from_disk_whatever_the_durability() {
    let mut replica = Replica::new(BrokerId(1), Durability::Replicated, progress(0, 0), Offset(0));
    replica.handle_lead(leadership(&[1], 1));
    replica.handle_transactional_end(Offset(5));
    assert!(!replica.handle_local_progress(progress(7, 0)) && replica.needs_disk());
    replica.handle_local_progress(progress(7, 4));
    assert_eq!(replica.high_watermark(), Offset(4));
    replica.handle_local_progress(progress(7, 5));
    assert_eq!((replica.high_watermark(), replica.needs_disk()), (Offset(7), false));
}

#[test]
fn a_partition_asks_for_no_more_replicas_than_it_has() {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let needed = |replicas: &[i32], adding: &[i32]| {
        let partition = PartitionImage {
            replicas: ids(replicas),
            directories: Vec::new(),
            isr: ids(&[1]),
            eligible: Vec::new(),
            last_eligible: Vec::new(),
            degraded: Vec::new(),
            returning: Vec::new(),
            removing: Vec::new(),
            adding: ids(adding),
            leader: BrokerId(1),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            recovering: false,
            loss_epoch: LeaderEpoch(0),
            is_leader_offline: false,
            handover: Default::default(),
        };
        Leadership::of(&partition, 2).min_insync_replicas
    };
    assert_eq!(needed(&[1], &[]), 1);
    assert_eq!(needed(&[1, 2], &[2]), 1, "a replica that is being added is not required");
    assert_eq!(needed(&[1, 2], &[]), 2);
    assert_eq!(needed(&[1, 2, 3], &[]), 2);
}

#[test]
fn no_advance_below_min_insync_replicas_or_without_leadership() {
    let mut replica = Replica::new(BrokerId(1), Durability::Replicated, progress(0, 0), Offset(0));
    assert!(!replica.handle_local_progress(progress(4, 4)), "not the leader");
    let mut short = leadership(&[1, 2], 2);
    short.isr = vec![BrokerId(1)];
    replica.handle_lead(short);
    assert!(!replica.handle_local_progress(progress(5, 5)));
    assert_eq!(replica.high_watermark(), Offset(0));
}

#[test]
fn a_replica_with_a_role_knows_who_leads() {
    let mut replica = Replica::new(BrokerId(1), Durability::Durable, progress(0, 0), Offset(0));
    assert_eq!(replica.leader(), None);
    replica.handle_lead(leadership(&[1, 2], 1));
    assert_eq!(replica.leader(), Some(Following { leader: BrokerId(1), epoch: LeaderEpoch(0) }));
    let other = Following { leader: BrokerId(2), epoch: LeaderEpoch(1) };
    replica.handle_follow(other);
    assert_eq!(replica.leader(), Some(other));
    replica.handle_unlead();
    assert_eq!(replica.leader(), None);
}

#[test]
fn nothing_is_committed_that_an_eligible_replica_may_lack() {
    let mut replica = Replica::new(BrokerId(1), Durability::Replicated, progress(4, 4), Offset(0));
    let alone = Leadership { replicas: vec![BrokerId(1), BrokerId(2)], ..leadership(&[1], 1) };
    // The controller requires more replicas in sync than this broker's own configuration does.
    replica.handle_lead(Leadership { eligible: vec![BrokerId(2)], ..alone.clone() });
    assert!(!replica.handle_local_progress(progress(5, 5)));
    assert!(!replica.leadership().unwrap().has_enough_replicas() && !replica.is_shared());
    let serves_alone = |id: BrokerId| (id == BrokerId(1)).then_some(0);
    let low = replica.low_watermark(Offset(3), &serves_alone);
    assert_eq!(low, Some(Offset(-1)), "the eligible replica may lead, and still has these records");
    replica.handle_lead(Leadership { partition_epoch: 1, ..alone });
    assert_eq!(replica.high_watermark(), Offset(5));
    assert_eq!(replica.low_watermark(Offset(3), &serves_alone), Some(Offset(3)));
}

#[test]
fn a_leader_is_stale_once_a_member_of_the_isr_has_left() {
    let mut replica = Replica::new(BrokerId(1), Durability::Replicated, progress(0, 0), Offset(0));
    replica.handle_lead(leadership(&[1, 2, 3], 2));
    let fetch = |replica: &mut Replica, id| {
        let fetch = FollowerFetch {
            id: BrokerId(id),
            broker_epoch: 0,
            leader_epoch: LeaderEpoch(0),
            offset: Offset(0),
            last_epoch: LeaderEpoch::NONE,
            log_start: Offset(0),
            objection: None,
        };
        let answer = replica.handle_fetch(0, &fetch, None, &|_| Some(0));
        assert!(matches!(answer, FetchAnswer::Serve(_)));
    };
    fetch(&mut replica, 2);
    fetch(&mut replica, 3);
    assert!(replica.handle_left(BrokerId(2), LeaderEpoch(0)));
    fetch(&mut replica, 2);
    assert!(!replica.is_stale_leader(), "it has come back");
    assert!(replica.handle_left(BrokerId(2), LeaderEpoch(0)));
    replica.handle_lead(Leadership {
        partition_epoch: 1,
        isr: vec![BrokerId(1)],
        ..leadership(&[1, 2, 3], 1)
    });
    assert!(!replica.is_stale_leader(), "it is the only one in sync, and continues to lead");
}

#[test]
fn isolation_affects_partitions_that_an_unreachable_broker_could_lead() {
    let isolated = BrokerStanding::Isolated { unreachable: [BrokerId(3)].into() };
    let eligible = Leadership { eligible: vec![BrokerId(3)], ..leadership(&[1], 2) };
    for (led, is_affected) in
        [(leadership(&[1, 2, 3], 2), true), (leadership(&[1, 2], 2), false), (eligible, true)]
    {
        let led = Leadership { replicas: [1, 2, 3].map(BrokerId).into(), ..led };
        let mut replica = Replica::new(BrokerId(1), Durability::Replicated, progress(0, 0), Offset(0));
        replica.handle_lead(led.clone());
        assert_eq!(replica.handle_standing(&isolated), is_affected);
        assert!(!replica.is_stale_leader());
        assert!(!replica.handle_standing(&BrokerStanding::Trusted));
        assert!(replica.handle_standing(&BrokerStanding::Replaced) && replica.is_stale_leader());
        replica.handle_lead(Leadership { epoch: LeaderEpoch(2), ..led });
        assert!(!replica.is_isolated() && !replica.is_stale_leader(), "it was elected again");
    }
}

#[test]
fn who_leaves_an_earlier_leadership_late_follows_this_one() {
    let mut replica = Replica::new(BrokerId(1), Durability::Replicated, progress(0, 0), Offset(0));
    replica.handle_lead(Leadership { epoch: LeaderEpoch(7), ..leadership(&[1, 2], 1) });
    replica.tick(0, &|_| Some(0));
    assert!(!replica.handle_left(BrokerId(2), LeaderEpoch(5)));
    assert!(replica.handle_left(BrokerId(2), LeaderEpoch(7)));
}

mod following;
mod handover;
mod leading;
mod yielding;
