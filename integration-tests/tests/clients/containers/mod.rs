//! Clusters of containers in which machines fail in all ways that containers support. One such test runs at a time
//! (`make faults`), and uses one cluster for many faults, since starting and removing it takes as long as some of them.

mod cluster;
mod compose;
mod engine;
mod faults;
mod kafka_image;
mod machine;
mod refusals;
mod soak;

use cluster::Cluster;
use faults::{Fault, FaultCost, FaultRun, FaultTarget};

/// Applies faults to a cluster under load, one after the other.
fn run_faults(mut run: FaultRun<'_>, faults: impl Iterator<Item = (Fault, FaultTarget)>) {
    let costs: Vec<_> = faults.map(|(fault, target)| run.inject(fault, target)).collect();
    eprintln!("{} acknowledged, none lost", run.end());
    assert_within_limits(&costs);
}

/// Each fault affects a broker, the controller, another coordinator and another broker.
fn on_each_kind(faults: &[Fault]) -> impl Iterator<Item = (Fault, FaultTarget)> {
    faults.iter().enumerate().flat_map(|(index, fault)| {
        let (one, another) = (FaultTarget::Broker(index % 3), FaultTarget::Broker((index + 1) % 3));
        [one, FaultTarget::Controller, FaultTarget::Voter, another].map(|target| (*fault, target))
    })
}

/// All six machines are restarted cleanly, as for an upgrade.
fn rolling_restart() -> impl Iterator<Item = (Fault, FaultTarget)> {
    let machines = (0..3).map(FaultTarget::Coordinator).chain((0..3).map(FaultTarget::Broker));
    machines.map(|machine| (Fault::Restarted, machine))
}

/// To be called last, since lost or duplicated records are worse.
fn assert_within_limits(costs: &[FaultCost]) {
    let over_limit: Vec<_> = faults::over_limit(costs).into_iter().map(FaultCost::to_string).collect();
    assert!(over_limit.is_empty(), "it took too long, or the machine was busy:\n{}", over_limit.join("\n"));
}

/// Two misconfigured brokers start at the same time as the cluster, which must not be affected.
#[test]
fn without_room_killed_emptied_or_restarted() {
    engine::require(&engine::SERVER_IMAGES);
    let cluster = Cluster::start();
    let run = FaultRun::begin(&cluster, "ended");
    let [lost, twin] = refusals::failing_brokers(&cluster);
    // Must be checked before a fault affects broker-2, since the other broker would then take its place.
    twin.assert_says(&["node.id"]);
    run_faults(run, on_each_kind(&[Fault::Full, Fault::Killed, Fault::Emptied]).chain(rolling_restart()));
    lost.assert_says(&["nobody can reach this broker at INTERNAL://nowhere.invalid:9092"]);
    cluster.wait_for_brokers(3, None);
}

#[test]
fn without_connection_or_standing_still() {
    engine::require(&engine::SERVER_IMAGES);
    let silent = [Fault::Paused, Fault::CutOff, Fault::Deaf, Fault::Mute, Fault::WithoutCoordinators];
    let cluster = Cluster::start();
    run_faults(FaultRun::begin(&cluster, "silent"), on_each_kind(&silent));
}
