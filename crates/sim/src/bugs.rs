//! Tests the simulation itself: every planted bug must be caught.

use std::time::{Duration, Instant};

use ottla_cluster::planted as cluster;
use ottla_storage::planted as storage;

use crate::world::{Report, run};

/// Maximum number of seeds for each bug.
const SEEDS: u64 = 600;
/// Time limit for catching a bug.
const CATCH_MAX: Duration = Duration::from_secs(60);

/// A bug that can be planted.
#[derive(Clone, Copy)]
enum Planted {
    Storage(storage::Bug),
    Cluster(cluster::Bug),
}

const ALL: &[Planted] = &[
    Planted::Storage(storage::Bug::AckBeforeSync),
    Planted::Storage(storage::Bug::RecoveryCuts),
    Planted::Storage(storage::Bug::ProducersForgotten),
    Planted::Storage(storage::Bug::EarlierBatchesForgotten),
    Planted::Storage(storage::Bug::SyncCoversCut),
    Planted::Storage(storage::Bug::CleanerForgets),
    Planted::Storage(storage::Bug::DeletedProducersUnknown),
    Planted::Storage(storage::Bug::StableIgnoresOpen),
    Planted::Storage(storage::Bug::StablePassesMarker),
    Planted::Storage(storage::Bug::AbortForgotten),
    Planted::Storage(storage::Bug::JournalLeavesGap),
    Planted::Storage(storage::Bug::ReplayIgnoresVoid),
    Planted::Storage(storage::Bug::JournalDroppedEarly),
    Planted::Storage(storage::Bug::AckBeforeJournalSync),
    Planted::Cluster(cluster::Bug::TruncateToHighWatermark),
    Planted::Cluster(cluster::Bug::WatermarkOnLeaderChange),
    Planted::Cluster(cluster::Bug::JoinsBehind),
    Planted::Cluster(cluster::Bug::ReportBeforeMatch),
    Planted::Cluster(cluster::Bug::CommittedIsrOnly),
    Planted::Cluster(cluster::Bug::StaleIsrEpoch),
    Planted::Cluster(cluster::Bug::WipedReplicaElected),
    Planted::Cluster(cluster::Bug::ForgetfulReplicaEligible),
    Planted::Cluster(cluster::Bug::UncleanElection),
    Planted::Cluster(cluster::Bug::AcknowledgedEarly),
    Planted::Cluster(cluster::Bug::AnsweredUncommitted),
    Planted::Cluster(cluster::Bug::ChecksumsIgnored),
    Planted::Cluster(cluster::Bug::DamageKept),
    Planted::Cluster(cluster::Bug::DeletedHereOnly),
    Planted::Cluster(cluster::Bug::CancelDropsEligible),
    Planted::Cluster(cluster::Bug::TransactionsUnsynced),
    Planted::Cluster(cluster::Bug::GuardIgnoresMarker),
    Planted::Cluster(cluster::Bug::MarkersBeforePrepare),
    Planted::Cluster(cluster::Bug::PrepareNotResumed),
    Planted::Cluster(cluster::Bug::FailedMarkerIgnored),
    Planted::Cluster(cluster::Bug::TimeoutNeverAborts),
    Planted::Cluster(cluster::Bug::EpochNotRaised),
    Planted::Cluster(cluster::Bug::AbortedOffsetsKept),
    Planted::Cluster(cluster::Bug::OngoingForgotten),
];

impl Planted {
    fn plant(self) {
        let (storage, cluster) = match self {
            Self::Storage(bug) => (Some(bug), None),
            Self::Cluster(bug) => (None, Some(bug)),
        };
        storage::plant(storage);
        cluster::plant(cluster);
    }

    fn name(self) -> String {
        match self {
            Self::Storage(bug) => format!("{bug:?}"),
            Self::Cluster(bug) => format!("{bug:?}"),
        }
    }
}

/// Plants the bug with this name; false if there is none.
#[must_use]
pub fn plant(name: &str) -> bool {
    ALL.iter().find(|bug| bug.name() == name).map(|bug| bug.plant()).is_some()
}

/// Plants one bug after the other; returns true if all were caught. Passes a line for each to `say`.
pub fn catch_all(mut say: impl FnMut(&str)) -> bool {
    let mut caught = 0;
    for bug in ALL {
        bug.plant();
        let started = Instant::now();
        let seeds = (0..SEEDS).take_while(|_| started.elapsed() < CATCH_MAX);
        let found = seeds.map(|seed| run(seed, false)).find(|report| !report.violations.is_empty());
        let wall_s = started.elapsed().as_secs_f64();
        match found {
            Some(Report { seed, simulated_us, violations, .. }) => {
                caught += 1;
                let (simulated_s, name) = (simulated_us as f64 / 1e6, bug.name());
                let first = violations.first().map_or("", String::as_str);
                say(&format!(
                    "bug={name} caught seed={seed} simulated_s={simulated_s:.1} wall_s={wall_s:.1}: {first}"
                ));
            }
            None => say(&format!("bug={} not caught within {wall_s:.1} s", bug.name())),
        }
    }
    storage::plant(None);
    cluster::plant(None);
    say(&format!("caught {caught} of {}", ALL.len()));
    caught == ALL.len()
}
