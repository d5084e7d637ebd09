//! A fetch session (KIP-227): the broker remembers a fetcher's partitions, and requests only contain changes.

use std::collections::BTreeMap;

use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use ottla_protocol::ids::Uuid;

use super::assignment::FetchTarget;
use crate::offsets::TopicPartition;

/// The first version with sessions.
const SESSIONS_SINCE: i16 = 7;
/// The first version that identifies topics by id (KIP-516). A session uses either names or ids.
pub(super) const TOPIC_IDS_SINCE: i16 = 13;
/// The epoch of a request without a session.
const NO_SESSION: i32 = -1;

/// The broker's state of the session.
#[derive(Debug, Default)]
pub(super) struct Session {
    id: i32,
    /// 0 asks for a new session.
    epoch: i32,
    by_id: bool,
    partitions: BTreeMap<TopicPartition, SessionPartition>,
    /// How many requests were sent. Each begins with another partition, since a broker that grants no session would
    /// fill every answer from the same ones.
    requests: usize,
}

/// The broker's state of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SessionPartition {
    topic_id: Uuid,
    fetch_offset: i64,
    leader_epoch: i32,
    /// The end that the broker reported last. It reports only changes, even if the partition has been assigned anew.
    end: Option<i64>,
}

impl Session {
    /// Fills `request` with what the broker has to know to fetch `targets`, which must be sorted. The next request
    /// builds on this one, once `answered` has been called.
    pub fn fill(
        &mut self,
        request: &mut FetchRequest,
        targets: &[FetchTarget],
        version: i16,
        bytes_max: i32,
    ) {
        let by_id = version >= TOPIC_IDS_SINCE;
        if version < SESSIONS_SINCE || by_id != self.by_id {
            self.reset();
        }
        self.by_id = by_id;
        let sessions = version >= SESSIONS_SINCE;
        request.session_id = if sessions { self.id } else { 0 };
        request.session_epoch = if sessions { self.epoch } else { NO_SESSION };
        self.forget(request, targets);
        let (last, first) = targets.split_at(self.requests % targets.len().max(1));
        self.requests = self.requests.wrapping_add(1);
        for one in first.iter().chain(last) {
            let FetchTarget { topic_id, fetch_offset, leader_epoch, .. } = *one;
            let known = self.partitions.get(&one.place);
            let end = known.and_then(|known| known.end);
            let state = SessionPartition { topic_id, fetch_offset, leader_epoch, end };
            if known == Some(&state) {
                continue;
            }
            self.partitions.insert(one.place.clone(), state);
            let partition = FetchPartition {
                partition: one.place.partition,
                current_leader_epoch: leader_epoch,
                fetch_offset,
                last_fetched_epoch: -1,
                log_start_offset: -1,
                partition_max_bytes: bytes_max,
                ..FetchPartition::default()
            };
            match request.topics.last_mut() {
                Some(topic) if topic.topic == one.place.topic => topic.partitions.push(partition),
                _ => request.topics.push(FetchTopic {
                    topic: one.place.topic.clone(),
                    topic_id,
                    partitions: vec![partition],
                    ..FetchTopic::default()
                }),
            }
        }
    }

    /// Removes partitions that are no longer wanted, or that belong to a new topic of the same name.
    fn forget(&mut self, request: &mut FetchRequest, targets: &[FetchTarget]) {
        let by_id = self.by_id;
        self.partitions.retain(|place, known| {
            let still = targets.binary_search_by(|one| one.place.cmp(place)).map(|at| &targets[at]);
            if still.is_ok_and(|one| !by_id || one.topic_id == known.topic_id) {
                return true;
            }
            match request.forgotten_topics_data.last_mut() {
                Some(topic) if topic.topic == place.topic && topic.topic_id == known.topic_id => {
                    topic.partitions.push(place.partition);
                }
                _ => request.forgotten_topics_data.push(ForgottenTopic {
                    topic: place.topic.clone(),
                    topic_id: known.topic_id,
                    partitions: vec![place.partition],
                    ..ForgottenTopic::default()
                }),
            }
            false
        });
    }

    /// The broker has answered with this session id; 0 means that it grants none.
    pub fn answered(&mut self, id: i32) {
        if id == 0 {
            self.reset();
        } else {
            self.id = id;
            self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
        }
    }

    /// Records the reported end of a partition, or `None` for an error, after which the broker reports the end again.
    pub fn note_end(&mut self, place: &TopicPartition, end: Option<i64>) {
        if let Some(known) = self.partitions.get_mut(place) {
            known.end = end;
        }
    }

    /// The end of a partition that was last reported in this session.
    pub fn end(&self, place: &TopicPartition) -> Option<i64> {
        self.partitions.get(place)?.end
    }

    /// Starts over, because the broker has dropped the session or its state is unknown.
    pub fn reset(&mut self) {
        *self = Session { requests: self.requests, ..Session::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(partition: i32, fetch_offset: i64) -> FetchTarget {
        let place = TopicPartition::new("t", partition);
        let topic_id = Uuid([7; 16]);
        FetchTarget {
            place,
            topic_id,
            fetch_offset,
            leader_epoch: 0,
            version: 1,
            has_end: true,
            follower: None,
        }
    }

    fn requested(session: &mut Session, targets: &[FetchTarget]) -> (i32, Vec<(i32, i64)>, Vec<i32>) {
        let mut request = FetchRequest::default();
        session.fill(&mut request, targets, 12, 1000);
        let asked = request.topics.iter().flat_map(|topic| &topic.partitions);
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| topic.partitions.clone());
        (request.session_epoch, asked.map(|p| (p.partition, p.fetch_offset)).collect(), forgotten.collect())
    }

    #[test]
    fn only_changes_are_said() {
        let mut session = Session::default();
        assert_eq!(requested(&mut session, &[target(0, 5), target(1, 7)]), (0, vec![(0, 5), (1, 7)], vec![]));
        session.answered(9);
        assert_eq!(requested(&mut session, &[target(0, 6), target(1, 7)]), (1, vec![(0, 6)], vec![]));
        session.answered(9);
        assert_eq!(requested(&mut session, &[target(1, 7)]), (2, vec![], vec![0]));
        session.reset();
        assert_eq!(requested(&mut session, &[target(1, 7)]), (0, vec![(1, 7)], vec![]));
        session.answered(0);
        assert_eq!(requested(&mut session, &[target(1, 7)]), (0, vec![(1, 7)], vec![]));
    }

    #[test]
    fn without_a_session_each_partition_comes_first_in_turn() {
        let mut session = Session::default();
        let all = [0, 1, 2].map(|partition| target(partition, 5));
        for order in [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 1, 2]] {
            assert_eq!(
                requested(&mut session, &all),
                (0, order.map(|partition| (partition, 5)).to_vec(), vec![])
            );
            session.answered(0);
        }
    }

    #[test]
    fn a_topic_that_was_created_again_is_another_one() {
        let mut session = Session::default();
        let mut ask = |one: &FetchTarget, version: i16| {
            let mut request = FetchRequest::default();
            session.fill(&mut request, std::slice::from_ref(one), version, 1000);
            session.answered(9);
            let forgotten = request.forgotten_topics_data.iter().map(|topic| topic.topic_id);
            let topics = request.topics.iter().map(|topic| topic.topic_id);
            (request.session_epoch, topics.collect::<Vec<_>>(), forgotten.collect::<Vec<_>>())
        };
        let (old, new) = (target(0, 5), FetchTarget { topic_id: Uuid([8; 16]), ..target(0, 5) });
        assert_eq!(ask(&old, 13), (0, vec![old.topic_id], vec![]));
        assert_eq!(ask(&new, 13), (1, vec![new.topic_id], vec![old.topic_id]));
        assert_eq!(ask(&new, 13), (2, vec![], vec![]));
        // Names instead of ids need a new session.
        assert_eq!(ask(&new, 12), (0, vec![new.topic_id], vec![]));
    }
}
