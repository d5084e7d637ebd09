//! Before a producer opens a transaction in a partition, the leader makes sure that the coordinator will write a marker there (KIP-890).
//! Otherwise a late batch would open a transaction that nobody ends.

use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::image::MetadataImage;
use ottla_cluster::transactions::{Partitions, Producer, Request, TransactionVersion};
use ottla_partition::Partition;
use ottla_partition::transactions::VerificationGuard;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;

use crate::outcomes::Outcomes;
use crate::transactions::{coordinator_of, each};

/// How long a leader asks a coordinator again that is still completing the producer's last transaction, and the pause between the
/// attempts. These are Kafka's defaults of `add.partitions.to.txn.retry.backoff.max.ms` and `add.partitions.to.txn.retry.backoff.ms`.
const RETRY_MAX: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What a partition's append needs, or why there must be none. `Ok(None)`: the transaction is open there already.
pub type Verification = Result<Option<VerificationGuard>, ErrorCode>;

pub enum Step {
    /// One outcome for each partition, in order. Codes are the coordinator's or the partition's, and the caller translates them for its
    /// API and version. A coordinator that cannot be reached, or does not know a partition yet, is COORDINATOR_NOT_AVAILABLE.
    Done(Vec<Verification>),
    Ask(Question),
    AskAfter(Duration, Question),
}

/// What a coordinator has to be asked, and the guards that wait for its answer.
pub struct Question {
    pub coordinator: BrokerId,
    pub transactional_id: Str,
    pub producer: Producer,
    pub version: TransactionVersion,
    pub unverified: Partitions,
    partitions: Vec<Arc<Partition>>,
    verifications: Vec<Verification>,
}

/// Takes the guards of the partitions in which the producer would open its transaction.
#[must_use]
pub fn begin(
    image: &MetadataImage,
    transactional_id: &Str,
    producer: Producer,
    version: TransactionVersion,
    partitions: Vec<Arc<Partition>>,
    wall_ms: i64,
) -> Step {
    let coordinator = coordinator_of(image, transactional_id);
    let coordinator_epoch = coordinator.map_or(i32::MAX, |(_, epoch)| epoch.0);
    let mut unverified = Partitions::new();
    let begin = |partition: &Arc<Partition>| {
        let begun = partition.begin_verification(producer, version, coordinator_epoch, wall_ms);
        let Some(guard) = begun.map_err(|error| error.code())? else { return Ok(None) };
        coordinator.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let key = partition.key();
        unverified.entry(Str::from(&*key.topic)).or_default().insert(key.index);
        Ok(Some(guard))
    };
    let verifications = partitions.iter().map(begin).collect();
    let Some((coordinator, _)) = coordinator.filter(|_| !unverified.is_empty()) else {
        return Step::Done(verifications);
    };
    let transactional_id = transactional_id.detached();
    Step::Ask(Question {
        coordinator,
        transactional_id,
        producer,
        version,
        unverified,
        partitions,
        verifications,
    })
}

impl Question {
    /// The request for the coordinator's shard.
    #[must_use]
    pub fn request(&self) -> Request {
        let (transactional_id, partitions) = (self.transactional_id.clone(), self.unverified.clone());
        let Self { producer, version, .. } = *self;
        match version {
            TransactionVersion::V1 => Request::Verify { transactional_id, producer, partitions },
            TransactionVersion::V2 => {
                Request::AddPartitions { transactional_id, producer, partitions, version }
            }
        }
    }

    /// Whether one of the partitions has begun to refuse writes, so that the producer should not wait any longer.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        let mut partitions = self.partitions.iter().zip(&self.verifications);
        partitions.any(|(partition, verification)| verification.is_ok() && partition.is_isolated())
    }

    /// The coordinator has answered, or was not heard. It was first asked `waited` ago.
    #[must_use]
    pub fn handle_answer(mut self, outcomes: &Outcomes, waited: Duration) -> Step {
        // A producer of the new protocol begins its next transaction while the markers of the last one are written. Asking again here
        // takes less time than the producer's own backoff.
        let is_busy = each(&self.unverified)
            .any(|(topic, index)| outcomes.of(topic, index) == Err(ErrorCode::ConcurrentTransactions));
        if is_busy && self.version == TransactionVersion::V2 && waited < RETRY_MAX {
            return Step::AskAfter(RETRY_PAUSE, self);
        }
        for (verification, partition) in self.verifications.iter_mut().zip(&self.partitions) {
            if let Ok(Some(_)) = verification
                && let Err(code) = outcomes.of(&partition.key().topic, partition.key().index)
            {
                *verification = Err(for_caller(code));
            }
        }
        Step::Done(self.verifications)
    }
}

/// Replaces the codes that are about the way to the coordinator, or about its metadata, and would mean something else to a client.
fn for_caller(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::NetworkException
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::OperationNotAttempted => ErrorCode::CoordinatorNotAvailable,
        other => other,
    }
}
