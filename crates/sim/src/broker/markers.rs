//! Markers between brokers: a transaction coordinator sends them to the leaders of partitions, which write them.

use ottla_cluster::groups;
use ottla_cluster::transactions::{Marker, MarkerAttempt, MarkerResult, Request, TransactionVersion};
use ottla_partition::PartitionError;
use ottla_protocol::generated::ErrorCode;

use super::Process;
use super::shard::Asker;
use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::history::History;
use crate::message::{ClientRequest, Correlation, Message, Tp};

/// An attempt for which not all leaders have answered.
pub(super) struct PendingMarkers {
    attempt: MarkerAttempt,
    /// Failures, until a leader says otherwise.
    results: Vec<MarkerResult>,
    /// The unanswered requests, with their positions in `results`.
    awaited: Vec<(Correlation, usize)>,
    until_us: u64,
}

impl Process {
    pub(super) fn send_markers(&mut self, env: &mut Env, attempt: MarkerAttempt) {
        let (mut results, mut awaited) = (Vec::new(), Vec::new());
        for (topic, partitions) in &attempt.partitions {
            for partition in partitions.iter().copied() {
                if let Some((tp, leader, _)) = self.leader_of(topic, partition) {
                    let correlation = env.correlation();
                    let request = ClientRequest::Marker { tp, marker: attempt.marker, sent_us: env.now_us };
                    env.send(self.address(), leader, Message::Ask(correlation, request));
                    awaited.push((correlation, results.len()));
                }
                let outcome = Err(ErrorCode::NetworkException);
                results.push(MarkerResult { topic: topic.clone(), partition, outcome });
            }
        }
        let until_us = env.now_us + ANSWER_TIMEOUT_US;
        self.markers.push(PendingMarkers { attempt, results, awaited, until_us });
    }

    pub(super) fn handle_marker_answer(&mut self, correlation: Correlation, outcome: Result<(), ErrorCode>) {
        for pending in &mut self.markers {
            for (_, at) in pending.awaited.extract_if(.., |(awaited, _)| *awaited == correlation) {
                pending.results[at].outcome = outcome;
            }
        }
    }

    /// Passes the results of attempts that are over to the coordinator.
    pub(super) fn report_markers(&mut self, env: &mut Env) {
        let (host, now_us) = (self.host(env), env.now_us);
        let is_over = |pending: &mut PendingMarkers| pending.awaited.is_empty() || pending.until_us <= now_us;
        for PendingMarkers { attempt, results, .. } in self.markers.extract_if(.., is_over) {
            let MarkerAttempt { id, transactional_id, .. } = attempt;
            let request = Request::MarkersWritten { transactional_id, attempt: id, results };
            self.transactions.ask(env, host, 0, None, request, None);
        }
    }

    pub(super) fn handle_marker(
        &mut self,
        env: &mut Env,
        history: &mut History,
        asker: Asker,
        tp: Tp,
        marker: Marker,
        sent_us: u64,
    ) {
        if marker.version == TransactionVersion::V1 {
            history.ends_arbitrarily(env, marker.producer, sent_us);
        }
        let host = self.host(env);
        let appended = match self.partitions.get(&tp) {
            Some(partition) if &*partition.key().topic == crate::OFFSETS => {
                let request = groups::Request::EndTransaction(marker);
                return self.groups.ask(env, host, tp.1, Some(asker), request, None);
            }
            Some(partition) => partition.append_marker(&marker, host.now.wall_ms),
            None => Err(PartitionError::NotLeader),
        };
        self.answer_when_committed(env, asker, tp, appended);
    }
}
