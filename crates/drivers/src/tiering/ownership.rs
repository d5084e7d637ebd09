//! Finds out whether the bucket is this cluster's own. A copy of the data directories has the same ids as the original, so only the bucket
//! can tell them apart.
//!
//! Once in a period every broker reads the owner mark, and one broker renews it: it commits the next counter to the metadata, with a token
//! of its process, and then writes both to the bucket. So the owner's metadata knows every mark that the owner has written, however late
//! the write arrives, and a copy of the disks does not know the marks that came after it.
//!
//! A broker that starts waits for two renewals by its own cluster. If the whole cluster starts, the first of them waits until the mark has
//! stood still for two periods, so that a running original shows itself. Not every provider has conditional writes; but of two clusters
//! that renew at once, one finds the other's mark before its second renewal.

use std::sync::Arc;

use ottla_cluster::image::{BrokerImage, MetadataImage};
use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::BucketOwnerRecord;
use ottla_protocol::generated::records::metadata::MarkWriter;
use ottla_protocol::ids::BrokerId;
use ottla_tier::{
    Manifest, OwnerMark, PartitionPath, Schemas, Stamp, Store as _, TierError, TopicPath, unless_failed,
};

use super::{BucketStanding, Host, UpkeepError, Verdict, manifest_stamp};

/// Providers take one write a second to a name.
pub const PERIOD_MS_MIN: i64 = 1000;
/// Uploads wait for three periods after a start.
const PERIOD_MS_MAX: i64 = 30_000;
/// A read of the mark counts for a period and this much more, within which the next read ends.
const GRACE_MS: i64 = 10_000;
const PENDING_MS_MAX: i64 = 6 * PERIOD_MS_MAX;
/// How long a cluster at new addresses deletes nothing.
const MOVED_MS: i64 = 24 * 3_600_000;
/// The processes whose late writes are recognized.
const WRITERS_MAX: usize = 8;
/// The partitions by which a location is recognized. Each of the others is guarded by its own committed manifest.
const SAMPLES_MAX: usize = 64;

/// What the check needs besides that which rounds need.
pub trait OwnerHost: Host {
    /// The metadata that this broker has applied.
    fn image(&self) -> Arc<MetadataImage>;

    /// A monotonic clock.
    fn steady_ms(&self) -> i64;

    /// Tries each kind of request.
    fn probe(&self) -> impl Future<Output = Result<(), String>> + Send;

    /// Commits `next`, if any, and returns once this broker has applied all that was committed.
    fn alter_owner(
        &self,
        next: Option<BucketOwnerRecord>,
    ) -> impl Future<Output = Result<(), ErrorCode>> + Send;

    /// From now on [`Host::permit`] follows from `verdict`.
    fn publish(&self, verdict: Verdict);
}

/// What a process remembers between its checks.
#[derive(Debug)]
pub struct Ownership {
    cluster_id: String,
    me: BrokerId,
    token: i64,
    period_ms: i64,
    /// The metadata's counter when this process began, or last found a foreign mark. A later one has to be confirmed.
    doubted_counter: i64,
    /// The metadata's counter and the mark as they were last read, and since when they have been so.
    unchanged: Option<(i64, Option<OwnerMark>, i64)>,
    renewed_ms: Option<i64>,
    /// The writes of the mark that have failed in a row.
    failures: u32,
    /// The last check whose standing was not [`BucketStanding::Pending`], or else the first.
    decided_ms: Option<i64>,
    is_probed: bool,
    standing: BucketStanding,
}

impl Ownership {
    /// `token` is a random number, and `image` has this broker's registration.
    #[must_use]
    pub fn new(cluster_id: &str, me: BrokerId, token: i64, interval_ms: i64, image: &MetadataImage) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            me,
            token,
            period_ms: interval_ms.clamp(PERIOD_MS_MIN, PERIOD_MS_MAX),
            doubted_counter: image.bucket_owner().counter,
            unchanged: None,
            renewed_ms: None,
            failures: 0,
            decided_ms: None,
            is_probed: false,
            standing: BucketStanding::Pending,
        }
    }

    /// The time from the end of a check to the next.
    #[must_use]
    pub fn pause_ms(&self) -> i64 {
        if matches!(self.standing, BucketStanding::Pending | BucketStanding::Failed(_)) {
            PERIOD_MS_MIN
        } else {
            self.period_ms
        }
    }

    /// Reads the mark, renews it if that is this broker's turn, and publishes the verdict.
    pub async fn check(&mut self, host: &impl OwnerHost) {
        let began_ms = host.steady_ms();
        let standing = match self.judge(host, began_ms).await {
            Ok(standing) => standing,
            // Another broker has been first, or the quorum has no leader, which is reported elsewhere.
            Err(UpkeepError::Controller(_)) => BucketStanding::Pending,
            Err(error) => BucketStanding::Failed(error.to_string()),
        };
        self.decided_ms.take_if(|_| standing != BucketStanding::Pending);
        let is_overdue = began_ms - *self.decided_ms.get_or_insert(began_ms) > PENDING_MS_MAX;
        let standing = if is_overdue {
            BucketStanding::Failed("no broker renews the owner mark".to_owned())
        } else {
            standing
        };
        self.publish(host, standing, began_ms);
    }

    /// For a cluster without tiered topics: only reads the mark, and publishes whether another cluster with the same id has written it.
    /// Returns false unless the bucket is known to be free of such a mark.
    pub async fn check_unused(&mut self, host: &impl OwnerHost) -> bool {
        let read_ms = host.steady_ms();
        let Ok(mark) = OwnerMark::read(host.store(), &self.cluster_id).await else { return false };
        let is_foreign = |mark: &OwnerMark| {
            let image = host.image();
            !knows(image.bucket_owner(), mark) && !image.bucket_owner().may_adopt
        };
        // This broker's metadata may be older than the mark.
        if mark.as_ref().is_some_and(is_foreign) && host.alter_owner(None).await.is_err() {
            return false;
        }
        let standing = mark
            .filter(is_foreign)
            .map_or(BucketStanding::Pending, |mark| BucketStanding::Foreign(mark.addresses));
        self.publish(host, standing, read_ms);
        self.standing == BucketStanding::Pending
    }

    /// The time between two renewals of the mark.
    #[must_use]
    pub fn period_ms(&self) -> i64 {
        self.period_ms
    }

    /// Makes this cluster the owner. Each leader then rebuilds its manifests above the revisions of any other history.
    ///
    /// # Errors
    /// A text for the operator. The claim can be repeated.
    pub async fn claim(&mut self, host: &impl OwnerHost) -> Result<(), String> {
        let is_unmarked = OwnerMark::read(host.store(), &self.cluster_id).await == Ok(None);
        if is_unmarked && !self.has_uploads(host).await.map_err(|error| error.to_string())? {
            return Err("this location has none of the cluster's uploads: check the mount and ottla.remote.storage. If the bucket is \
                lost for good, first switch tiering off for all topics".to_owned());
        }
        let mut taken = self.take_over(host).await;
        if matches!(taken, Err(UpkeepError::Controller(ErrorCode::InvalidUpdateVersion))) {
            // Another broker has just renewed the mark, and will not do so again for a period.
            taken = self.take_over(host).await;
        }
        taken.map_err(|error| error.to_string())?;
        self.check(host).await;
        Ok(())
    }

    async fn take_over(&mut self, host: &impl OwnerHost) -> Result<(), UpkeepError> {
        self.probe(host).await?;
        let mark = unless_failed(OwnerMark::read(host.store(), &self.cluster_id).await)?.unwrap_or_default();
        host.alter_owner(None).await.map_err(UpkeepError::Controller)?;
        let mut owner = host.image().bucket_owner().clone();
        let has_only_moved =
            self.standing == BucketStanding::Moved && mark.as_ref().is_some_and(|mark| knows(&owner, mark));
        if !has_only_moved {
            owner.claims = owner.claims.max(mark.as_ref().map_or(0, |mark| mark.claims)).saturating_add(1);
            Schemas::keep(host.store(), &self.cluster_id, owner.claims).await?;
        }
        (owner.deletions_from_ms, owner.may_adopt) = (0, false);
        self.write(host, owner, mark.as_ref(), host.steady_ms()).await
    }

    fn publish(&mut self, host: &impl OwnerHost, standing: BucketStanding, read_ms: i64) {
        self.standing = standing.clone();
        host.publish(Verdict {
            standing,
            claims: host.image().bucket_owner().claims,
            until_ms: read_ms + self.period_ms + GRACE_MS,
        });
    }

    async fn judge(&mut self, host: &impl OwnerHost, now_ms: i64) -> Result<BucketStanding, UpkeepError> {
        // From before the read, during which the mark may be renewed.
        let confirmed_counter = host.image().bucket_owner().confirmed_counter;
        if confirmed_counter == 0 {
            // It also creates a bucket that is a directory.
            self.probe(host).await?;
        }
        let mark = OwnerMark::read(host.store(), &self.cluster_id).await?;
        if mark.as_ref().is_some_and(|mark| !knows(host.image().bucket_owner(), mark)) {
            host.alter_owner(None).await.map_err(UpkeepError::Controller)?;
        }
        let image = host.image();
        let owner = image.bucket_owner();
        let has_changed = self.unchanged.as_ref().is_some_and(|(_, before, _)| *before != mark);
        let is_turn = self.is_turn(&image, mark.as_ref(), host.steady_ms());
        match &mark {
            Some(mark) if !knows(owner, mark) => {
                self.doubted_counter = owner.counter;
                if !owner.may_adopt {
                    return Ok(BucketStanding::Foreign(mark.addresses.clone()));
                }
                if has_changed {
                    // The original runs, so `recover-quorum` has made a clone. It must not take over when the original restarts.
                    commit(host, BucketOwnerRecord { may_adopt: false, ..owner.clone() }).await?;
                } else if is_turn {
                    self.renew(host, owner, Some(mark), now_ms).await?;
                }
                Ok(BucketStanding::Pending)
            }
            Some(mark) if mark.counter >= confirmed_counter => {
                let is_settled = self.is_settled(owner);
                if is_settled {
                    self.probe(host).await?;
                    self.publish(host, self.as_owner(host), now_ms);
                }
                let renewed =
                    if is_turn { self.renew(host, owner, Some(mark), now_ms).await } else { Ok(()) };
                // The owner of a full bucket must still be able to delete there.
                if !is_settled {
                    renewed?;
                }
                Ok(self.as_owner(host))
            }
            None if confirmed_counter > 0 => Ok(BucketStanding::Elsewhere),
            None if !is_turn => Ok(BucketStanding::Pending),
            Some(_) if !is_turn => {
                Ok(BucketStanding::Outdated("the owner mark is not the latest".to_owned()))
            }
            // The bucket is from before the mark, a write has arrived late, or the bucket was copied to here. The manifests tell.
            _ => {
                if let Some(flaw) = self.lost_manifest(host).await? {
                    return Ok(BucketStanding::Outdated(flaw.to_string()));
                }
                self.renew(host, owner, mark.as_ref(), now_ms).await?;
                Ok(self.as_owner(host))
            }
        }
    }

    fn is_settled(&self, owner: &BucketOwnerRecord) -> bool {
        owner.confirmed_counter > self.doubted_counter
    }

    fn as_owner(&self, host: &impl OwnerHost) -> BucketStanding {
        match host.image().bucket_owner() {
            owner if !self.is_settled(owner) || !self.is_probed => BucketStanding::Pending,
            owner if host.now_ms() < owner.deletions_from_ms => BucketStanding::Moved,
            _ => BucketStanding::Own,
        }
    }

    /// Whether this broker renews the mark now. The last writer goes on; another one takes over if that is gone, or does not renew.
    fn is_turn(&mut self, image: &MetadataImage, mark: Option<&OwnerMark>, now_ms: i64) -> bool {
        let owner = image.bucket_owner();
        self.unchanged.take_if(|(counter, before, _)| *counter != owner.counter || before.as_ref() != mark);
        let (.., since_ms) = *self.unchanged.get_or_insert_with(|| (owner.counter, mark.cloned(), now_ms));
        if owner.writers.first().is_some_and(|last| last.token == self.token) {
            // A broker that cannot write leaves the others time to take over.
            let periods = if self.failures > 1 { 5 } else { 1 };
            return self.renewed_ms.is_none_or(|renewed_ms| now_ms - renewed_ms >= periods * self.period_ms);
        }
        let period_ms = mark.map_or(0, |mark| mark.period_ms).clamp(self.period_ms, PERIOD_MS_MAX);
        let is_writer_gone =
            self.is_settled(owner) && image.serving_epoch(BrokerId(owner.broker_id)).is_none();
        let is_in_haste = planted(Bug::CloneDoesNotWait) && self.renewed_ms.is_none();
        owner.counter == 0 || is_writer_gone || is_in_haste || now_ms - since_ms >= 2 * period_ms
    }

    /// Replaces `mark`, which was read at `read_ms`.
    async fn renew(
        &mut self,
        host: &impl OwnerHost,
        owner: &BucketOwnerRecord,
        mark: Option<&OwnerMark>,
        read_ms: i64,
    ) -> Result<(), UpkeepError> {
        self.probe(host).await?;
        let mut next = owner.clone();
        if let Some(mark) = mark {
            next.claims = owner.claims.max(mark.claims);
            if knows(owner, mark) {
                (next.confirmed_counter, next.may_adopt) = (owner.confirmed_counter.max(mark.counter), false);
            }
            // A clone's metadata also has the original's brokers, which are fenced there.
            let own = addresses(host.image().brokers().filter(|broker| !broker.fenced));
            let has_moved = !own.is_empty()
                && !mark.addresses.is_empty()
                && !mark.addresses.iter().any(|address| own.contains(address));
            if has_moved && !self.is_settled(owner) {
                next.deletions_from_ms = host.now_ms() + MOVED_MS;
            }
        }
        self.write(host, next, mark, read_ms).await?;
        if mark.is_none() {
            // No other cluster has had the bucket, so the first uploads need not wait for a period.
            let written = host.image().bucket_owner().clone();
            let confirmed_counter = written.confirmed_counter.max(owner.counter + 1);
            commit(host, BucketOwnerRecord { confirmed_counter, ..written }).await?;
        }
        Ok(())
    }

    /// Commits `next` with this process as its writer, and then writes the mark.
    async fn write(
        &mut self,
        host: &impl OwnerHost,
        mut next: BucketOwnerRecord,
        replaced: Option<&OwnerMark>,
        read_ms: i64,
    ) -> Result<(), UpkeepError> {
        let (counter, token, claims) = (next.counter + 1, self.token, next.claims);
        next.broker_id = self.me.0;
        next.writers.retain(|writer| writer.token != token);
        // The mark in the bucket stays known, however many processes fail to replace it.
        next.writers.sort_by_key(|writer| replaced.is_none_or(|mark| mark.token != writer.token));
        next.writers.insert(0, MarkWriter { token, counter, ..MarkWriter::default() });
        next.writers.truncate(WRITERS_MAX);
        commit(host, next).await?;
        if host.steady_ms() - read_ms > self.period_ms + GRACE_MS {
            // Another cluster may have claimed the bucket meanwhile.
            return Err(UpkeepError::Controller(ErrorCode::RequestTimedOut));
        }
        let mark = OwnerMark {
            counter,
            token,
            claims,
            period_ms: self.period_ms,
            addresses: addresses(host.image().brokers()),
        };
        let written = mark.write(host.store(), &self.cluster_id).await;
        self.renewed_ms = Some(host.steady_ms());
        self.failures = if written.is_ok() { 0 } else { self.failures.saturating_add(1) };
        Ok(written?)
    }

    async fn probe(&mut self, host: &impl OwnerHost) -> Result<(), TierError> {
        if !self.is_probed {
            host.probe().await.map_err(TierError::Store)?;
            self.is_probed = true;
        }
        Ok(())
    }

    /// False if records were uploaded, and the location has none of them. A mistyped prefix or an empty mount point takes writes, too.
    async fn has_uploads(&self, host: &impl OwnerHost) -> Result<bool, TierError> {
        let samples = self.samples(&host.image());
        for (path, _) in &samples {
            let directory = path.directory();
            if !host
                .store()
                .files(&directory)
                .await
                .map_err(|error| TierError::of_store(&directory, error))?
                .is_empty()
            {
                return Ok(true);
            }
        }
        Ok(samples.is_empty())
    }

    async fn lost_manifest(&self, host: &impl OwnerHost) -> Result<Option<TierError>, TierError> {
        for sample in self.samples(&host.image()) {
            let read = unless_failed(Manifest::read(host.store(), &sample.0, sample.1).await)?;
            // Unless it was replaced meanwhile.
            if read.is_err() && self.samples(&host.image()).contains(&sample) {
                return Ok(read.err());
            }
        }
        Ok(None)
    }

    /// The committed manifests of the partitions that have uploaded most often.
    fn samples(&self, image: &MetadataImage) -> Vec<(PartitionPath, Stamp)> {
        let all = image.tiered_topics().flat_map(|topic| {
            topic.partitions().filter_map(|(index, _)| {
                let tier = topic.tier(index)?;
                Some((manifest_stamp(&tier.uploaded?), topic.id, tier.generation, index))
            })
        });
        let mut all: Vec<_> = all.collect();
        all.sort_unstable();
        let named = all.into_iter().rev().take(SAMPLES_MAX).map(|(stamp, topic_id, generation, index)| {
            (TopicPath { cluster_id: self.cluster_id.clone(), topic_id, generation }.partition(index), stamp)
        });
        named.collect()
    }
}

/// Whether this cluster has written `mark`.
fn knows(owner: &BucketOwnerRecord, mark: &OwnerMark) -> bool {
    let writer = owner.writers.iter().find(|writer| writer.token == mark.token);
    writer.is_some_and(|writer| mark.counter <= writer.counter || planted(Bug::LaterMarkAccepted))
}

/// Commits a changed copy of the committed record, unless that has been replaced.
async fn commit(host: &impl OwnerHost, changed: BucketOwnerRecord) -> Result<(), UpkeepError> {
    let next = BucketOwnerRecord { counter: changed.counter + 1, ..changed };
    host.alter_owner(Some(next)).await.map_err(UpkeepError::Controller)
}

fn addresses<'a>(brokers: impl Iterator<Item = &'a Arc<BrokerImage>>) -> Vec<String> {
    let endpoints = brokers.flat_map(|broker| &broker.endpoints);
    endpoints.map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)).collect()
}
