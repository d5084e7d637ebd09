//! A follower that has to skip records which its leader has only in the bucket.

use ottla_cluster::replica::Fetched;
use ottla_partition::follow::FetchEffect;
use ottla_partition::tiered::LeaderTiers;

use super::*;

#[test]
fn a_follower_confirms_an_upload_of_which_it_learns_during_its_round() {
    let leader = Leader::new(0, 1000);
    let [first, second] = [(); 2].map(|()| {
        leader.upload(&mut Upkeep::default());
        leader.tier()
    });
    let follower = Leader { store: leader.store.clone(), ..Leader::new(0, 1000) };
    let (partition, epoch) = (&follower.job.partition, LeaderEpoch(1));
    let learn = |tier| {
        let role = Role::Follower(Following { leader: BrokerId(2), epoch });
        partition.apply(ReplicaSpec { tier: Some(tier), role, ..partition.spec() }, NOW);
    };
    let skip_to = |end| {
        let asked = Fetched { leader_epoch: epoch, offset: Offset(0), diverging: None };
        let tiers = Some(LeaderTiers { local_start: end, uploaded_end: end });
        partition.as_follower().handle_out_of_range(&asked, Offset(0), tiers, end, NOW).unwrap()
    };
    learn(first);
    assert_eq!(skip_to(Offset(1)), FetchEffect::Dropped);

    let mut upkeep = Upkeep::default();
    let mut round = at_once(upkeep.begin(&follower, &follower.job)).unwrap().unwrap();
    learn(second);
    at_once(round.confirm()).unwrap();
    assert_ne!(skip_to(Offset(2)), FetchEffect::Dropped);
}
