//! Tests the simulation itself: each planted bug must have a seed that fails with it and passes without it.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use ottla_cluster::planted as cluster;
use ottla_storage::planted as storage;

use self::Planted::{Cluster, Storage};
use crate::parallel::for_each_seed;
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

/// Each bug has the seed that caught it last, which is tried first. A change of the simulated code may give a seed other events; then
/// the run searches, and prints the seed to put here.
const ALL: &[(Shows, &[(Planted, u64)])] = &[
    (
        |_| true,
        &[
            (Storage(storage::Bug::AckBeforeSync), 0),
            (Storage(storage::Bug::RecoveryCuts), 0),
            (Storage(storage::Bug::ProducersForgotten), 0),
            (Storage(storage::Bug::ResumeForgetsProducers), 0),
            (Storage(storage::Bug::EarlierBatchesForgotten), 0),
            (Storage(storage::Bug::SyncCoversCut), 92),
            (Storage(storage::Bug::JournalLeavesGap), 0),
            (Storage(storage::Bug::ReplayIgnoresVoid), 2),
            (Storage(storage::Bug::JournalDroppedEarly), 6),
            (Storage(storage::Bug::JournalRecycledEarly), 0),
            (Storage(storage::Bug::StaleFrameReplayed), 0),
            (Storage(storage::Bug::AckBeforeJournalSync), 0),
            (Storage(storage::Bug::AckBeforeEarlierFrames), 781),
            (Cluster(cluster::Bug::TruncateToHighWatermark), 10),
            (Cluster(cluster::Bug::WakeUpLost), 0),
            (Cluster(cluster::Bug::WatermarkOnLeaderChange), 0),
            (Cluster(cluster::Bug::JoinsBehind), 7),
            (Cluster(cluster::Bug::ReportBeforeMatch), 1),
            (Cluster(cluster::Bug::CommittedIsrOnly), 113),
            (Cluster(cluster::Bug::StaleIsrEpoch), 3),
            (Cluster(cluster::Bug::WipedReplicaElected), 11),
            (Cluster(cluster::Bug::ForgetfulReplicaEligible), 23),
            (Cluster(cluster::Bug::StaleDirectoryTrusted), 1),
            (Cluster(cluster::Bug::ShortLeaderKept), 72),
            (Cluster(cluster::Bug::UncleanElection), 4),
            (Cluster(cluster::Bug::AcknowledgedEarly), 0),
            (Cluster(cluster::Bug::AnsweredUncommitted), 0),
            (Cluster(cluster::Bug::ChecksumsIgnored), 12),
            (Cluster(cluster::Bug::DamageKept), 10),
            (Cluster(cluster::Bug::RepairDiscardsFirst), 10),
            (Cluster(cluster::Bug::ClockJumpTrusted), 1),
            (Cluster(cluster::Bug::CancelDropsEligible), 9),
        ],
    ),
    (
        |it| it.deletion,
        &[(Storage(storage::Bug::DeletedProducersUnknown), 7), (Cluster(cluster::Bug::DeletedHereOnly), 262)],
    ),
    (|it| it.classic_group, &[(Storage(storage::Bug::CleanerForgets), 0)]),
    (
        |it| it.transactions,
        &[
            (Storage(storage::Bug::StableIgnoresOpen), 0),
            (Storage(storage::Bug::StablePassesMarker), 0),
            (Storage(storage::Bug::AbortForgotten), 8),
            (Cluster(cluster::Bug::TransactionsUnsynced), 19),
            (Cluster(cluster::Bug::GuardIgnoresMarker), 39),
            (Cluster(cluster::Bug::MarkersBeforePrepare), 195),
            (Cluster(cluster::Bug::PrepareNotResumed), 0),
            (Cluster(cluster::Bug::FailedMarkerIgnored), 17),
            (Cluster(cluster::Bug::TimeoutNeverAborts), 4),
            (Cluster(cluster::Bug::EpochNotRaised), 4),
            (Cluster(cluster::Bug::AbortedOffsetsKept), 0),
            (Cluster(cluster::Bug::OngoingForgotten), 0),
        ],
    ),
    (|it| it.consumer_group, &[(Cluster(cluster::Bug::AssignedBeforeRevoked), 4)]),
    (
        |it| it.share_group,
        &[
            (Cluster(cluster::Bug::AcknowledgementsForgotten), 9),
            (Cluster(cluster::Bug::ShareLeaderNotFenced), 92),
        ],
    ),
    (
        |it| it.copy,
        &[
            (Cluster(cluster::Bug::TombstonesRemovedAlone), 15),
            (Storage(storage::Bug::CopiedProducersKept), 11),
            (Cluster(cluster::Bug::RepeatedCopyAnsweredEarly), 11),
        ],
    ),
    (|it| it.copy && it.promotion, &[(Cluster(cluster::Bug::FencedCopyAppends), 18)]),
    (
        |it| it.lasting_fault,
        &[
            (Cluster(cluster::Bug::BrokenLinksIgnored), 0),
            (Cluster(cluster::Bug::ReplacedLeaderServes), 3),
            (Cluster(cluster::Bug::HandoverIgnoresLogs), 0),
        ],
    ),
    (|it| it.many_producers, &[(Cluster(cluster::Bug::StalledLeaderAcknowledges), 239)]),
    (
        |it| it.relay,
        &[
            (Cluster(cluster::Bug::ForwardedBatchOvertaken), 40),
            (Cluster(cluster::Bug::ReferencesOutliveLeadership), 109),
            (Cluster(cluster::Bug::ReferencesSkipBatches), 6),
        ],
    ),
    (|it| it.relay && it.many_producers, &[(Cluster(cluster::Bug::ForwardedBatchSentAgain), 6)]),
    (|it| it.moves, &[(Storage(storage::Bug::MovedUnsynced), 9)]),
    (
        |it| it.slow_nodes,
        &[
            (Cluster(cluster::Bug::CommitsAloneWhenDegraded), 62),
            (Cluster(cluster::Bug::DegradedBelowTwo), 140),
        ],
    ),
    (
        |it| it.tiering,
        &[
            (Cluster(cluster::Bug::RemovedBeforeUpload), 0),
            (Cluster(cluster::Bug::RemovedUnconfirmed), 0),
            (Cluster(cluster::Bug::FailedUploadCommitted), 4),
            (Cluster(cluster::Bug::UploadNotFenced), 2),
            (Cluster(cluster::Bug::SweepTakesPending), 29),
        ],
    ),
    (|it| it.tiering || it.deletion, &[(Storage(storage::Bug::RemovedWithoutSnapshot), 388)]),
    (|it| it.tiering && !it.deletion, &[(Cluster(cluster::Bug::BucketIgnored), 188)]),
    (|it| it.tiering && it.transactions, &[(Cluster(cluster::Bug::CrossingAbortsForgotten), 0)]),
    (
        |it| it.tiering && it.accident,
        &[
            (Cluster(cluster::Bug::LaterMarkAccepted), 0),
            (Cluster(cluster::Bug::CloneDoesNotWait), 7),
            (Cluster(cluster::Bug::SweepIgnoresClaim), 67),
        ],
    ),
];

fn all() -> impl Iterator<Item = (Shows, Planted, u64)> {
    ALL.iter().flat_map(|(shows, bugs)| bugs.iter().map(|(bug, seed)| (*shows, *bug, *seed)))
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
    all().find(|(_, bug, _)| bug.name() == name).map(|(_, bug, _)| bug.plant()).is_some()
}

/// Plants one bug after the other; returns true if all were caught. Passes a line for each to `say`.
pub fn catch_all(jobs: usize, mut say: impl FnMut(&str)) -> bool {
    let mut caught = 0;
    for (shows, bug, known_seed) in all() {
        let started = Instant::now();
        bug.plant();
        let failed = failure(known_seed).or_else(|| first_failure(shows, jobs));
        storage::plant(None);
        cluster::plant(None);
        let verdict = match failed.map(|with| (failure(with.seed), with)) {
            None => format!("NOT CAUGHT by a seed below {SEEDS}"),
            Some((Some(Report { seed, violations, .. }), _)) => {
                format!("NOT SHOWN: seed={seed} also fails without it: {}", violations[0])
            }
            Some((None, Report { seed, violations, .. })) => {
                caught += 1;
                let hint = if seed == known_seed { "" } else { " (new: put it in bugs.rs)" };
                let first_line = violations[0].lines().next().unwrap_or_default();
                format!("seed={seed}{hint} passes without it and fails with it: {first_line:.200}")
            }
        };
        say(&format!("bug={} wall_s={:.1} {verdict}", bug.name(), started.elapsed().as_secs_f64()));
    }
    say(&format!("caught {caught} of {}", all().count()));
    caught == all().count()
}

fn failure(seed: u64) -> Option<Report> {
    Some(run(seed, false)).filter(|report| !report.violations.is_empty())
}

/// The report of the lowest seed that fails.
fn first_failure(shows: Shows, jobs: usize) -> Option<Report> {
    let lowest = AtomicU64::new(SEEDS);
    for_each_seed((0..SEEDS).filter(|seed| shows(Workloads::of(*seed))), jobs, |seed| {
        if failure(seed).is_none() {
            return ControlFlow::Continue(());
        }
        lowest.fetch_min(seed, Ordering::Relaxed);
        ControlFlow::Break(())
    });
    Some(lowest.into_inner()).filter(|seed| *seed < SEEDS).and_then(failure)
}
