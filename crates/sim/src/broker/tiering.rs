//! A broker's part in tiered storage: it runs the rounds of `ottla_drivers::tiering`, and reads for clients what only the bucket has.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_cluster::image::PartitionTier;
use ottla_cluster::tiering::TierSettings;
use ottla_drivers::tiering::ownership::Ownership;
use ottla_drivers::tiering::{Job, Upkeep, UpkeepError, UpkeepOutcome, manifest_stamp};
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::ids::Offset;
use ottla_tier::{Manifest, PartitionPath, Run, TopicDescription, TopicPath, read_batches};

use super::leading::LIMITS;
use super::shard::Asker;
use super::{Cleanup, Process};
use crate::env::Env;
use crate::message::{ClientAnswer, CommittedRead, Failure, Message, Tp};
use crate::quorum::CLUSTER;

/// Time between two looks at a partition that has nothing urgent to do.
const INTERVAL_US: u64 = 400_000;

/// How the topic under test is tiered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TierConfig {
    pub segment_bytes: u64,
    pub local_retention_bytes: i64,
    /// Whether records expire locally as soon as they are written, so that segments also close by time.
    pub expires_locally: bool,
    /// Whether a broker may get a bucket of its own.
    pub may_be_unshared: bool,
}

impl TierConfig {
    pub(crate) fn draw(env: &mut Env) -> Self {
        Self {
            segment_bytes: 1 << env.random.between(10, 12),
            local_retention_bytes: if env.random.one_in(2) { 0 } else { 1 << env.random.between(10, 12) },
            expires_locally: env.random.one_in(5),
            may_be_unshared: env.random.one_in(3),
        }
    }
}

/// The rounds of one replica.
pub(super) struct Rounds {
    job: Arc<Job>,
    /// `None` while a round runs.
    upkeep: Option<Upkeep>,
    next_us: u64,
}

/// Who waits for records from the bucket.
pub(super) enum Recipient {
    Consumer(Asker),
    CommittedReader(Asker),
    ShareGroup,
}

/// What a future has done.
pub(super) enum Finished {
    Check(Box<Ownership>),
    Round(Arc<Job>, Box<Upkeep>, Result<UpkeepOutcome, UpkeepError>),
    Read {
        recipient: Recipient,
        from: Offset,
        run: Option<Run>,
        high_watermark: Offset,
        last_stable_offset: Offset,
    },
}

pub(crate) fn path_of(tp: Tp, tier: &PartitionTier) -> PartitionPath {
    TopicPath { cluster_id: CLUSTER.to_owned(), topic_id: tp.0, generation: tier.generation }.partition(tp.1)
}

impl Process {
    /// Called when a replica of a tiered topic is made.
    pub(super) fn begin_tiering(&mut self, tp: Tp, partition: &Arc<Partition>, tier: &PartitionTier) {
        let settings = TierSettings {
            retention_ms: crate::wrong_clock::retention_ms(self.config.wrong_clock),
            retention_bytes: if let Cleanup::Retention(bytes) = self.config.cleanup { bytes } else { -1 },
            copy_lag_ms: 0,
            copy_lag_bytes: 0,
            file_delete_delay_ms: 1000,
            is_copy_disabled: false,
        };
        let description = Arc::new(TopicDescription {
            name: crate::TOPIC.to_owned(),
            partitions: crate::PARTITIONS,
            replication_factor: 3,
            settings: BTreeMap::new(),
        });
        let job = Job { partition: partition.clone(), path: path_of(tp, tier), settings, description };
        self.rounds.insert(tp, Rounds { job: Arc::new(job), upkeep: Some(Upkeep::default()), next_us: 0 });
    }

    /// Lets the next upkeep look at a partition.
    pub(super) fn hasten_round(&mut self, tp: Tp) {
        if let Some(rounds) = self.rounds.get_mut(&tp) {
            rounds.next_us = 0;
        }
    }

    pub(super) fn begin_rounds(&mut self, env: &mut Env) {
        let (now_ms, mut due) = (self.wall_ms(env), Vec::new());
        let expiry_ms = self.clock.time.record_expiry_ms();
        let permit = self.checks.verdict.permit(self.steady_ms(env));
        for rounds in self.rounds.values_mut().filter(|rounds| rounds.next_us <= env.now_us) {
            let Some(upkeep) = &rounds.upkeep else { continue };
            rounds.next_us = env.now_us + INTERVAL_US;
            // A log that fails reports that itself.
            if upkeep.look(&rounds.job, permit, now_ms, expiry_ms).is_ok_and(|look| look.is_due) {
                due.extend(rounds.upkeep.take().map(|upkeep| (rounds.job.clone(), upkeep)));
            }
        }
        for (job, mut upkeep) in due {
            self.spawn(env, |port| async move {
                let round = upkeep.round(&*port, &job).await;
                Finished::Round(job, Box::new(upkeep), round)
            });
        }
    }

    /// Reads from the bucket what [`PartitionError::Tiered`] refers to.
    pub(super) fn read_tiered(
        &mut self,
        env: &mut Env,
        tp: Tp,
        error: &PartitionError,
        recipient: Recipient,
    ) {
        let PartitionError::Tiered { asked: from, high_watermark, last_stable_offset, .. } = *error else {
            unreachable!("other errors are answered: {error}")
        };
        let tier = self.partitions.get(&tp).and_then(|partition| partition.tier());
        let tier = tier.expect("only tiered partitions refer to the bucket");
        let (path, stamp) = (path_of(tp, &tier), tier.uploaded.as_ref().map(manifest_stamp));
        self.spawn(env, |port| async move {
            let read = async {
                let manifest = Manifest::read(&*port, &path, stamp?).await.ok()?;
                read_batches(&*port, &path, &manifest, from, LIMITS.max_bytes).await.ok()?
            };
            Finished::Read { recipient, from, run: read.await, high_watermark, last_stable_offset }
        });
    }

    pub(super) fn finish(&mut self, env: &mut Env, finished: Finished) {
        match finished {
            Finished::Check(ownership) => self.end_owner_check(env, ownership),
            Finished::Round(job, upkeep, round) => {
                env.trace
                    .tell(|| format!("broker {} ends a round of {}: {round:?}", self.id, job.path.index));
                env.trace.count(match &round {
                    Ok(_) => "rounds",
                    Err(UpkeepError::Damaged(_)) => "damage met by uploads",
                    Err(_) => "failed rounds",
                });
                // The replica may have been moved away meanwhile, and back.
                if let Some(rounds) = self.rounds.values_mut().find(|rounds| Arc::ptr_eq(&rounds.job, &job)) {
                    rounds.upkeep = Some(*upkeep);
                    if round.is_ok_and(|round| round.has_more) {
                        rounds.next_us = 0;
                    }
                }
            }
            Finished::Read { recipient, from, run, high_watermark, last_stable_offset } => {
                env.trace.count(if run.is_some() {
                    "reads from the bucket"
                } else {
                    "failed reads from the bucket"
                });
                let run = run.ok_or(Failure::Retry);
                let ((to, correlation), answer) = match recipient {
                    Recipient::Consumer(asker) => {
                        (asker, ClientAnswer::Fetched(run.map(|run| (run.batches, high_watermark))))
                    }
                    Recipient::CommittedReader(asker) => (
                        asker,
                        ClientAnswer::FetchedCommitted(
                            run.map(|run| committed_read(run, last_stable_offset)),
                        ),
                    ),
                    Recipient::ShareGroup => {
                        return self.keep_for_deliveries(from, run.ok().map(|run| run.batches));
                    }
                };
                env.send(self.address(), to, Message::Answer(correlation, answer));
            }
        }
    }
}

pub(crate) fn committed_read(run: Run, last_stable_offset: Offset) -> CommittedRead {
    let aborted = run.aborted.iter().map(|aborted| (aborted.producer_id, aborted.first_offset)).collect();
    CommittedRead { batches: run.batches, aborted, last_stable_offset }
}
