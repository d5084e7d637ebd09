//! Checks, repairs and claims the bucket of tiered storage, using Ottla's own API ManageTiers (key 1020). Kafka's brokers do not have it.

use ottla_protocol::field_values::tier_operation::{CHECK, CLAIM, DESCRIBE, REPAIR};
use ottla_protocol::generated::manage_tiers::{ManageTiersRequest, ManageTiersResponse};
use ottla_protocol::wire::Str;

use super::Admin;
use crate::client::Route;
use crate::error::{Error, check};
use crate::{ErrorCode, TopicPartition};

const MANAGE_TIERS_VERSIONS: (i16, i16) = (0, 0);

/// The bucket of tiered storage, as one broker sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierBucket {
    /// The broker's `ottla.remote.storage`.
    pub location: String,
    /// Why the broker cannot show that the bucket is its cluster's own; `None` if nothing is wrong.
    pub problem: Option<String>,
    /// Whether that problem stops uploads, and not only deletions.
    pub is_read_only: bool,
    /// The number of the last claim; 0 before the first.
    pub claims: i64,
    /// The names of the tiered topics.
    pub topics: Vec<String>,
    /// How many topics that were deleted, or are no longer tiered, are yet to be removed from the bucket.
    pub retired_topics: usize,
}

/// How closely a partition's objects are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TierCheck {
    /// A listing shows that they exist.
    Listing,
    /// The leader reads them whole, and verifies their checksums.
    Records,
}

/// What a partition has in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierReport {
    /// The number of its log's objects.
    pub objects: u64,
    /// The size of the batches in them.
    pub bytes: u64,
    /// The number of files that another copy of the cluster has written. They are kept.
    pub other_files: u64,
    /// What is wrong, or was before the repair.
    pub flaws: Vec<TierFlaw>,
}

/// A file in the bucket that is missing or damaged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierFlaw {
    /// Names the file and its offsets, for people.
    pub text: String,
    /// Whether [`Admin::repair_tier`] makes up for it, from the other files or the leader's disk.
    pub is_repairable: bool,
}

impl Admin {
    /// The bucket as `broker` sees it.
    ///
    /// # Errors
    /// [`Error::Refused`] without Alter on the cluster or without tiered storage; [`Error::Unsupported`] with Kafka.
    pub async fn describe_bucket(&self, broker: i32) -> Result<TierBucket, Error> {
        self.manage_bucket(broker, DESCRIBE).await
    }

    /// Makes this cluster the owner of `broker`'s bucket. Any other copy of the cluster stops uploading there; its files are kept.
    ///
    /// # Errors
    /// As for [`Admin::describe_bucket`]; [`Error::Refused`] if the location has none of the uploads.
    pub async fn claim_bucket(&self, broker: i32) -> Result<TierBucket, Error> {
        self.manage_bucket(broker, CLAIM).await
    }

    /// Has a partition's leader check its files in the bucket. There is no time limit while the leader answers that it is working.
    ///
    /// # Errors
    /// As for [`Admin::describe_bucket`]; [`Error::Refused`] if the partition is not tiered, or the bucket fails.
    pub async fn verify_tier(&self, place: &TopicPartition, check: TierCheck) -> Result<TierReport, Error> {
        self.manage_tier(place, CHECK, check).await
    }

    /// As [`Admin::verify_tier`], and then the leader repairs what it can. That deletes no record.
    ///
    /// # Errors
    /// As that; [`Error::Refused`] if the cluster does not own the bucket, or objects contradict each other.
    pub async fn repair_tier(&self, place: &TopicPartition, check: TierCheck) -> Result<TierReport, Error> {
        self.manage_tier(place, REPAIR, check).await
    }

    async fn manage_bucket(&self, broker: i32, operation: i8) -> Result<TierBucket, Error> {
        let request = ManageTiersRequest { operation, ..Default::default() };
        let said = loop {
            let said = self.ask_broker(broker, &request, MANAGE_TIERS_VERSIONS, judge).await?;
            if !said.pending {
                break said;
            }
        };
        Ok(TierBucket {
            location: said.location.to_string(),
            problem: said.problem.as_ref().map(Str::to_string),
            is_read_only: said.read_only,
            claims: said.claims,
            topics: said.topics.iter().map(Str::to_string).collect(),
            retired_topics: said.retired_topics.try_into().unwrap_or(0),
        })
    }

    async fn manage_tier(
        &self,
        place: &TopicPartition,
        operation: i8,
        check: TierCheck,
    ) -> Result<TierReport, Error> {
        let (topic, partition_index, read_records) =
            (place.topic.as_str().into(), place.partition, check == TierCheck::Records);
        let request =
            ManageTiersRequest { operation, topic, partition_index, read_records, ..Default::default() };
        let mut retries = self.retries::<ManageTiersRequest>();
        let said = loop {
            match retries.attempt(self.ask_tier_leader(place, &request)).await {
                Ok(said) if said.pending => retries = self.retries::<ManageTiersRequest>(),
                Ok(said) => break said,
                Err(error) => {
                    retries.pause(error).await?;
                    self.describe_topic(&place.topic).await?;
                }
            }
        };
        let count = |count: i64| count.try_into().unwrap_or(0);
        let flaws = said
            .flaws
            .iter()
            .map(|flaw| TierFlaw { text: flaw.text.to_string(), is_repairable: flaw.repairable });
        Ok(TierReport {
            objects: count(said.objects),
            bytes: count(said.bytes),
            other_files: count(said.other_files),
            flaws: flaws.collect(),
        })
    }

    async fn ask_tier_leader(
        &self,
        place: &TopicPartition,
        request: &ManageTiersRequest,
    ) -> Result<ManageTiersResponse, Error> {
        // From the cache: a request for metadata would wait behind the polls of other partitions.
        let topic = self.client.topic(&place.topic).await?;
        let leader = topic.partitions.iter().find(|it| it.index == place.partition).and_then(|it| it.leader);
        let leader = leader.ok_or_else(|| refused(ErrorCode::LeaderNotAvailable, None))?;
        let said = self.client.call(Route::Broker(leader), request, MANAGE_TIERS_VERSIONS).await?;
        judge(&said).map(|()| said)
    }
}

fn judge(response: &ManageTiersResponse) -> Result<(), Error> {
    check(response.error_code, |code| refused(code, response.error_message.as_ref().map(Str::to_string)))
}

fn refused(code: ErrorCode, message: Option<String>) -> Error {
    Error::Refused { what: "ManageTiers".to_owned(), code, message }
}
