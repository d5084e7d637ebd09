//! Log directories that were restored from an old copy.

use ottla_protocol::generated::broker_registration::DirectoryEpoch;

use super::*;

/// Topic `a` on three brokers, two of which have to be in sync. Each broker has stored its epoch in its directory.
fn cluster() -> Cluster {
    cluster_with("durable")
}

fn cluster_with(durability: &str) -> Cluster {
    let mut c = Cluster::new(3, &[("min.insync.replicas", "2"), ("ottla.durability", durability)]);
    (1..=3).for_each(|id| serve(&mut c, id));
    c.script.create(vec![assigned("a", &[(0, &[1, 2, 3])])], false);
    c
}

fn directory(id: i32) -> Uuid {
    registration(id, -1).log_dirs[0]
}

/// A heartbeat of a broker that has stored its epoch.
fn serve(c: &mut Cluster, id: i32) {
    c.beat_as(&BrokerHeartbeatRequest { current_log_dirs: vec![directory(id)], ..c.heartbeat(id) });
}

/// A new process registers, whose directory has this epoch.
fn restart(c: &mut Cluster, id: i32, stored: Option<i64>) {
    let stored = stored.map(|broker_epoch| DirectoryEpoch {
        directory_id: directory(id),
        broker_epoch,
        ..DirectoryEpoch::default()
    });
    c.soft_state.forget(BrokerId(id));
    c.admit_as(&BrokerRegistrationRequest {
        incarnation_id: Uuid([c.script.image().index().to_be_bytes()[7]; 16]),
        directory_epochs: stored.into_iter().collect(),
        ..registration(id, -1)
    });
}

/// Leader, ISR and eligible replicas.
fn state(c: &Cluster) -> (i32, Vec<i32>, Vec<i32>) {
    let partition = &c.script.image().topic_by_name("a").unwrap().partitions[0];
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    (partition.leader.0, ids(&partition.isr), ids(&partition.eligible))
}

/// All brokers fail, so that 1 is the last in sync and 2 is eligible.
fn stopped() -> Cluster {
    let mut c = cluster();
    [3, 2, 1].into_iter().for_each(|id| c.kill(id));
    c
}

#[test]
fn the_last_in_sync_replica_in_a_stale_directory_waits_for_an_eligible_one() {
    let mut c = stopped();
    let (old, current) = (c.epoch(1) - 1, c.epoch(2));
    restart(&mut c, 1, Some(old));
    // It crashes after it has stored the new epoch, so that its directory no longer looks stale.
    let renewed = c.epoch(1);
    restart(&mut c, 1, Some(renewed));
    serve(&mut c, 1);
    assert_eq!(state(&c), (-1, vec![1], vec![2]));
    restart(&mut c, 2, Some(current));
    serve(&mut c, 2);
    assert_eq!(state(&c), (2, vec![2], vec![]));
}

#[test]
fn a_replica_that_has_crashed_with_records_in_memory_is_preferred_to_a_stale_one() {
    let mut c = cluster_with("replicated");
    [3, 2, 1].into_iter().for_each(|id| c.kill(id));
    let (old, current) = (c.epoch(1) - 1, c.epoch(2));
    restart(&mut c, 1, Some(old));
    serve(&mut c, 1);
    assert_eq!(state(&c), (-1, vec![2], vec![]));
    restart(&mut c, 2, Some(current));
    serve(&mut c, 2);
    assert_eq!(state(&c), (2, vec![2], vec![]));
}

#[test]
fn a_replica_in_a_stale_directory_is_not_eligible() {
    let mut c = stopped();
    let old = c.epoch(2) - 1;
    restart(&mut c, 2, Some(old));
    serve(&mut c, 2);
    assert_eq!(state(&c), (-1, vec![1], vec![]));
}

#[test]
fn a_sole_replica_in_a_stale_directory_leads() {
    let mut c = cluster();
    c.script.create(vec![assigned("sole", &[(0, &[1])])], false);
    let old = c.epoch(1) - 1;
    restart(&mut c, 1, Some(old));
    serve(&mut c, 1);
    assert_eq!(c.script.image().topic_by_name("sole").unwrap().partitions[0].leader, BrokerId(1));
}

#[test]
fn a_directory_that_has_lost_nothing_is_not_stale() {
    type Run = fn(&mut Cluster, i64) -> Option<i64>;
    let runs: [(&str, Run); 5] = [
        ("an ordinary restart", |_, epoch| Some(epoch)),
        ("no stored epoch", |_, _| None),
        ("a crash before the epoch is stored", |c, epoch| {
            restart(c, 1, Some(epoch));
            Some(epoch)
        }),
        ("a run on a full disk", |c, epoch| {
            restart(c, 1, Some(epoch));
            c.beat(1);
            Some(epoch)
        }),
        ("a crash before the first heartbeat", |c, epoch| {
            restart(c, 1, Some(epoch));
            Some(c.epoch(1))
        }),
    ];
    for (what, run) in runs {
        let mut c = stopped();
        let epoch = c.epoch(1);
        let stored = run(&mut c, epoch);
        restart(&mut c, 1, stored);
        serve(&mut c, 1);
        assert_eq!(state(&c), (1, vec![1], vec![2]), "{what}");
    }
}

#[test]
fn the_epoch_of_a_directory_is_kept_while_the_broker_runs_without_it() {
    let mut c = stopped();
    let (epoch, other) = (c.epoch(1), vec![Uuid([99; 16])]);
    let incarnation_id = Uuid([9; 16]);
    c.admit_as(&BrokerRegistrationRequest { incarnation_id, log_dirs: other.clone(), ..registration(1, -1) });
    c.beat_as(&BrokerHeartbeatRequest { current_log_dirs: other, ..c.heartbeat(1) });
    let broker = c.script.image().broker(BrokerId(1)).unwrap();
    let stale = |broker_epoch| {
        let stored = DirectoryEpoch { directory_id: directory(1), broker_epoch, ..DirectoryEpoch::default() };
        crate::stale_directories(broker, &[stored])
    };
    assert_eq!([stale(epoch), stale(epoch - 1)], [vec![], vec![directory(1)]]);
}
