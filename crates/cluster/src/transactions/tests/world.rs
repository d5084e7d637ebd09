//! Models of what surrounds a shard in the random schedules: partitions, and producers.

use std::collections::BTreeMap;

use ottla_test_support::script::Rng;

use super::*;

const PARTITIONS: usize = 3;

/// Identifies a transaction as its client sees it.
pub(super) type Tag = u64;

/// What a partition knows about one producer id.
#[derive(Default)]
pub(super) struct ProducerState {
    epoch: i16,
    coordinator_epoch: i32,
    /// A verification holds as long as this has not changed.
    pub markers_count: u64,
    pub open: Option<Tag>,
}

impl ProducerState {
    /// Whether a verified record is accepted.
    pub fn append(&mut self, epoch: i16, tag: Tag, markers_count: u64) -> bool {
        if epoch < self.epoch || markers_count != self.markers_count {
            return false;
        }
        assert!(self.open.is_none_or(|open| open == tag), "{tag} joins the transaction {:?}", self.open);
        (self.epoch, self.open) = (epoch, Some(tag));
        true
    }

    /// Returns the transaction that the marker ends.
    pub fn mark(&mut self, marker: &Marker) -> Result<Option<Tag>, ErrorCode> {
        let epoch = marker.producer.epoch;
        let is_next_open =
            marker.version == TransactionVersion::V2 && epoch == self.epoch && self.open.is_some();
        if epoch < self.epoch || is_next_open {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if marker.coordinator_epoch < self.coordinator_epoch {
            return Err(ErrorCode::TransactionCoordinatorFenced);
        }
        (self.epoch, self.coordinator_epoch) = (epoch, marker.coordinator_epoch);
        self.markers_count += 1;
        Ok(self.open.take())
    }
}

/// By partition and producer id.
pub(super) type Topic = BTreeMap<(i32, ProducerId), ProducerState>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Init,
    /// Only with V1, before each [`Step::Produce`].
    Add(i32),
    Produce(i32),
    End {
        is_commit: bool,
    },
}

/// An application. It repeats its step until it has an answer, and starts again when it is fenced.
#[derive(Clone, Debug)]
pub(super) struct Application {
    pub transactional_id: Str,
    pub version: TransactionVersion,
    pub producer: Option<Producer>,
    pub tag: Tag,
    pub step: Step,
    /// Counts its steps, so that it ignores answers to earlier ones.
    pub serial: u64,
}

impl Application {
    /// What the coordinator is asked for its step.
    pub fn request(&self, spare_id: Option<ProducerId>) -> Request {
        let (transactional_id, version) = (self.transactional_id.clone(), self.version);
        let Some(producer) = self.producer.filter(|_| self.step != Step::Init) else {
            return Request::Init {
                transactional_id,
                owner: format!("owner {}", self.tag % 2).into(),
                timeout_ms: TIMEOUT_MS,
                current: self.producer,
                spare_id,
            };
        };
        let only = |index| Partitions::from([("t".into(), [index].into())]);
        match (self.step, version) {
            (Step::Produce(index), TransactionVersion::V1) => {
                Request::Verify { transactional_id, producer, partitions: only(index) }
            }
            (Step::Add(index) | Step::Produce(index), _) => {
                Request::AddPartitions { transactional_id, producer, partitions: only(index), version }
            }
            (step, _) => {
                let is_commit = step == Step::End { is_commit: true };
                Request::End { transactional_id, producer, is_commit, version, spare_id }
            }
        }
    }

    pub fn succeed(&mut self, reply: &Reply, rng: &mut Rng) {
        if let Reply::Producer(producer) = reply {
            self.producer = Some(*producer);
            self.tag += 1;
        }
        // As the Java client does when it finds the feature.
        if self.step == Step::Init && rng.below(8) == 0 {
            self.version = TransactionVersion::V2;
        }
        let index = rng.below(PARTITIONS as u64) as i32;
        self.go_on(match self.step {
            Step::Add(index) => Step::Produce(index),
            Step::Produce(_) if rng.below(2) == 0 => Step::End { is_commit: rng.below(4) > 0 },
            _ if self.version == TransactionVersion::V1 => Step::Add(index),
            _ => Step::Produce(index),
        });
    }

    /// After an error, or without patience.
    pub fn give_up(&mut self) {
        if self.step == Step::Init {
            self.producer = None;
        }
        let can_abort = matches!(self.step, Step::Add(_) | Step::Produce(_));
        self.go_on(if can_abort { Step::End { is_commit: false } } else { Step::Init });
    }

    fn go_on(&mut self, step: Step) {
        self.step = step;
        self.serial += 1;
    }
}
