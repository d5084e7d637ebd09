//! Carries the markers of `ottla_drivers::markers` from a transaction coordinator to the leaders of partitions.

use ottla_cluster::transactions::{Marker, MarkerAttempt, TransactionVersion};
use ottla_drivers::markers::{self, Attempt, Write};
use ottla_drivers::transactions::each;
use ottla_groups as groups;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::Process;
use super::shard::Asker;
use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::history::History;
use crate::message::{ClientRequest, Correlation, Message, Tp};

/// An attempt for which not all leaders have answered.
pub(super) struct PendingMarkers {
    attempt: Attempt,
    /// The unanswered requests, with their partitions.
    awaited: Vec<(Correlation, Str, i32)>,
    until_us: u64,
}

impl Process {
    pub(super) fn send_markers(&mut self, env: &mut Env, attempt: MarkerAttempt) {
        let (marker, mut awaited) = (attempt.marker, Vec::new());
        let (attempt, by_leader) = Attempt::begin(&self.image, attempt);
        for (leader, partitions) in &by_leader {
            for (topic, index) in each(partitions) {
                let tp = (self.image.topic_by_name(topic).expect("it has a leader").id, index);
                let (correlation, request) =
                    (env.correlation(), ClientRequest::Marker { tp, marker, sent_us: env.now_us });
                env.send(self.address(), leader.0.cast_unsigned(), Message::Ask(correlation, request));
                awaited.push((correlation, topic.clone(), index));
            }
        }
        self.markers.push(PendingMarkers { attempt, awaited, until_us: env.now_us + ANSWER_TIMEOUT_US });
    }

    pub(super) fn handle_marker_answer(&mut self, correlation: Correlation, outcome: Result<(), ErrorCode>) {
        for pending in &mut self.markers {
            for (_, topic, index) in pending.awaited.extract_if(.., |(awaited, ..)| *awaited == correlation) {
                pending.attempt.handle_written(&topic, index, outcome);
            }
        }
    }

    /// Passes the results of attempts that are over to the coordinator.
    pub(super) fn report_markers(&mut self, env: &mut Env) {
        let now_us = env.now_us;
        while let Some(at) = self.markers.iter().position(|it| it.awaited.is_empty() || it.until_us <= now_us)
        {
            let request = self.markers.remove(at).attempt.finish();
            let (host, shards) = self.shards(env);
            shards.transactions.ask(env, host, None, request, None);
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
        let partition = self.partitions.get(&tp).cloned().ok_or(ErrorCode::NotLeaderOrFollower);
        match markers::write(partition, &marker, self.wall_ms(env)) {
            Ok(Write::Appended(_, appended)) => self.answer_when_committed(env, asker, tp, Ok(appended)),
            Ok(Write::ByGroupShard) => {
                let (host, shards) = self.shards(env);
                shards.groups.ask(env, host, Some(asker), groups::Request::EndTransaction(marker), None);
            }
            Err(code) => self.refuse_write(env, asker, code),
        }
    }
}
