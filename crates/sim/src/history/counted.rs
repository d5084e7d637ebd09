//! Invariant: a follower has what its leader counts for it, on disk if the topic is durable. Otherwise records would
//! eventually be committed that not all in-sync replicas have.

use ottla_cluster::replica::DurableReport;
use ottla_partition::Partition;
use ottla_protocol::ids::Offset;

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Called when a leader has accepted a follower's report.
    pub(crate) fn check_counted(
        &mut self,
        env: &Env,
        leader: Address,
        tp: Tp,
        report: &DurableReport,
        partition: &Partition,
    ) {
        // In a later leader epoch, or after a restart, the follower may have less than it reported.
        let epoch = self.image.partition(tp.0, tp.1).map(|known| known.leader_epoch);
        if epoch != Some(report.leader_epoch) || self.is_unsettled(tp) {
            return;
        }
        let follower = u32::try_from(report.id.0).expect("ids are positive");
        let view = self.views.get(&(follower, tp)).filter(|view| view.broker_epoch == report.broker_epoch);
        let (_, lags) = partition.as_leader().lead_view().unwrap_or_default();
        let lag = lags.iter().find(|(id, _)| *id == report.id).map(|(_, lag)| lag.cast_signed());
        let bounds = partition.with_open_log(|log| (log.start_offset(), log.end_offset()));
        let (Some(view), Some(lag), Some((start, end))) = (view, lag, bounds) else { return };
        let has = self.counted(tp, view);
        let counted = Offset(end.0 - lag);
        // A follower that begins anew at its leader's start only lacks deleted records.
        if counted > has.max(start) {
            let what = format!(
                "counted: leader {leader} counts {counted} of {} for {follower}, which has {has}",
                tp.1
            );
            self.violate(env, what);
        }
    }
}
