//! Tests the simulation itself: every planted bug must be caught.

use std::time::Instant;

use ottla_cluster::planted as cluster;
use ottla_storage::planted as storage;

use self::Planted::{Cluster, Storage};
use crate::workloads::Workloads;
use crate::world::{Report, run};

/// One of the seeds below this must catch each bug.
const SEEDS: u64 = 2000;

/// A bug that can be planted.
#[derive(Clone, Copy)]
enum Planted {
    Storage(storage::Bug),
    Cluster(cluster::Bug),
}

/// Whether a seed with these workloads can show a bug.
type Shows = fn(Workloads) -> bool;

const ALL: &[(Shows, &[Planted])] = &[
    (
        |_| true,
        &[
            Storage(storage::Bug::AckBeforeSync),
            Storage(storage::Bug::RecoveryCuts),
            Storage(storage::Bug::ProducersForgotten),
            Storage(storage::Bug::EarlierBatchesForgotten),
            Storage(storage::Bug::SyncCoversCut),
            Storage(storage::Bug::JournalLeavesGap),
            Storage(storage::Bug::ReplayIgnoresVoid),
            Storage(storage::Bug::JournalDroppedEarly),
            Storage(storage::Bug::AckBeforeJournalSync),
            Cluster(cluster::Bug::TruncateToHighWatermark),
            Cluster(cluster::Bug::WatermarkOnLeaderChange),
            Cluster(cluster::Bug::JoinsBehind),
            Cluster(cluster::Bug::ReportBeforeMatch),
            Cluster(cluster::Bug::CommittedIsrOnly),
            Cluster(cluster::Bug::StaleIsrEpoch),
            Cluster(cluster::Bug::WipedReplicaElected),
            Cluster(cluster::Bug::ForgetfulReplicaEligible),
            Cluster(cluster::Bug::UncleanElection),
            Cluster(cluster::Bug::AcknowledgedEarly),
            Cluster(cluster::Bug::AnsweredUncommitted),
            Cluster(cluster::Bug::ChecksumsIgnored),
            Cluster(cluster::Bug::DamageKept),
            Cluster(cluster::Bug::CancelDropsEligible),
        ],
    ),
    (
        |it| it.deletion,
        &[Storage(storage::Bug::DeletedProducersUnknown), Cluster(cluster::Bug::DeletedHereOnly)],
    ),
    (|it| it.classic_group, &[Storage(storage::Bug::CleanerForgets)]),
    (
        |it| it.transactions,
        &[
            Storage(storage::Bug::StableIgnoresOpen),
            Storage(storage::Bug::StablePassesMarker),
            Storage(storage::Bug::AbortForgotten),
            Cluster(cluster::Bug::TransactionsUnsynced),
            Cluster(cluster::Bug::GuardIgnoresMarker),
            Cluster(cluster::Bug::MarkersBeforePrepare),
            Cluster(cluster::Bug::PrepareNotResumed),
            Cluster(cluster::Bug::FailedMarkerIgnored),
            Cluster(cluster::Bug::TimeoutNeverAborts),
            Cluster(cluster::Bug::EpochNotRaised),
            Cluster(cluster::Bug::AbortedOffsetsKept),
            Cluster(cluster::Bug::OngoingForgotten),
        ],
    ),
    (|it| it.consumer_group, &[Cluster(cluster::Bug::AssignedBeforeRevoked)]),
    (
        |it| it.share_group,
        &[Cluster(cluster::Bug::AcknowledgementsForgotten), Cluster(cluster::Bug::ShareLeaderNotFenced)],
    ),
    (
        |it| it.copy,
        &[Storage(storage::Bug::CopiedProducersKept), Cluster(cluster::Bug::RepeatedCopyAnsweredEarly)],
    ),
    (|it| it.moves, &[Storage(storage::Bug::MovedUnsynced)]),
    (
        |it| it.tiering,
        &[
            Cluster(cluster::Bug::RemovedBeforeUpload),
            Cluster(cluster::Bug::RemovedUnconfirmed),
            Cluster(cluster::Bug::FailedUploadCommitted),
            Cluster(cluster::Bug::UploadNotFenced),
            Cluster(cluster::Bug::SweepTakesPending),
        ],
    ),
    (|it| it.tiering && !it.deletion, &[Cluster(cluster::Bug::BucketIgnored)]),
    (|it| it.tiering && it.transactions, &[Cluster(cluster::Bug::CrossingAbortsForgotten)]),
];

fn all() -> impl Iterator<Item = (Shows, Planted)> {
    ALL.iter().flat_map(|(shows, bugs)| bugs.iter().map(|bug| (*shows, *bug)))
}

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
    all().find(|(_, bug)| bug.name() == name).map(|(_, bug)| bug.plant()).is_some()
}

/// Plants one bug after the other; returns true if all were caught. Passes a line for each to `say`.
pub fn catch_all(mut say: impl FnMut(&str)) -> bool {
    let mut caught = 0;
    for (shows, bug) in all() {
        bug.plant();
        let started = Instant::now();
        let seeds = (0..SEEDS).filter(|seed| shows(Workloads::of(*seed)));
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
    say(&format!("caught {caught} of {}", all().count()));
    caught == all().count()
}
