//! Runs the checks of the bucket's owner mark (`ottla_drivers::tiering::ownership`) at the start and while the cluster has anything in the
//! bucket, and tells the log and the metrics of their verdicts.

use std::mem::discriminant;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_cluster::image::MetadataImage;
use ottla_drivers::tiering::ownership::{OwnerHost, Ownership};
use ottla_drivers::tiering::{BucketStanding, Host as _, Verdict};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::BucketOwnerRecord;
use tokio::sync::Mutex;

use super::Remote;
use super::host::BrokerHost;

pub(super) struct OwnerChecks {
    host: Arc<BrokerHost>,
    /// Held during a check or a claim.
    ownership: Mutex<Ownership>,
}

impl OwnerChecks {
    pub(super) fn new(host: Arc<BrokerHost>) -> Self {
        let interval_ms =
            host.partitions.config.tiering.task_interval.as_millis().try_into().unwrap_or(i64::MAX);
        let ownership =
            Ownership::new(&host.remote.cluster_id, host.remote.me, host.nonce(), interval_ms, &host.image());
        Self { host, ownership: Mutex::new(ownership) }
    }

    pub(super) async fn run(&self) {
        let (host, mut images) = (&*self.host, self.host.partitions.images.clone());
        let bucket = host.remote.store.place().to_string();
        tracing::info!(bucket, "tiered storage is on");
        if !uses_bucket(&host.image())
            && let Some(why) = host.remote.problem().await
        {
            tracing::error!(
                bucket,
                why,
                "the bucket of tiered storage cannot be used: until it can, tiered topics stay on the disks"
            );
        }
        // A new cluster with the id of a lost one has to say so before topics are restored into it.
        while !uses_bucket(&host.image()) {
            let mut ownership = self.ownership.lock().await;
            if Box::pin(ownership.check_unused(host)).await {
                break;
            }
            let pause = Duration::from_millis(ownership.period_ms().unsigned_abs());
            drop(ownership);
            drop(tokio::time::timeout(pause, images.wait_for(|image| uses_bucket(image))).await);
        }
        while images.wait_for(|image| uses_bucket(image)).await.is_ok() {
            let mut ownership = self.ownership.lock().await;
            Box::pin(ownership.check(host)).await;
            let pause = Duration::from_millis(ownership.pause_ms().unsigned_abs());
            drop(ownership);
            // A claim at another broker ends the pause.
            let claims = host.permit().claims;
            drop(
                tokio::time::timeout(pause, images.wait_for(|image| image.bucket_owner().claims != claims))
                    .await,
            );
            if !uses_bucket(&host.image()) {
                host.publish(Verdict::default());
            }
        }
    }

    pub(super) async fn claim(&self) -> Result<(), String> {
        self.ownership.lock().await.claim(&*self.host).await?;
        tracing::warn!(bucket = %self.host.remote.store.place(), "this cluster has claimed the bucket of tiered storage");
        Ok(())
    }
}

fn uses_bucket(image: &MetadataImage) -> bool {
    image.tiered_topics().next().is_some() || image.retired_tier_count() > 0
}

impl Remote {
    /// What the last check has found to be wrong. It sends no request.
    pub fn ownership_problem(&self) -> Option<String> {
        self.store.verdict.borrow().standing.problem()
    }
}

impl OwnerHost for BrokerHost {
    fn image(&self) -> Arc<MetadataImage> {
        self.partitions.image()
    }

    fn steady_ms(&self) -> i64 {
        self.remote.store.steady_ms()
    }

    async fn probe(&self) -> Result<(), String> {
        self.remote.probe().await
    }

    async fn alter_owner(&self, next: Option<BucketOwnerRecord>) -> Result<(), ErrorCode> {
        self.controller.alter_bucket_owner(next.as_ref()).await
    }

    fn publish(&self, verdict: Verdict) {
        let (store, problem) = (&self.remote.store, verdict.standing.problem());
        self.partitions.metrics.tiering.is_bucket_in_doubt.store(problem.is_some(), Ordering::Relaxed);
        let is_news = discriminant(&store.verdict.borrow().standing) != discriminant(&verdict.standing);
        match problem {
            Some(why) if is_news => {
                tracing::error!(bucket = %store.place(), why, "tiered storage is restricted")
            }
            None if is_news && verdict.standing == BucketStanding::Own => {
                tracing::info!(bucket = %store.place(), "the bucket of tiered storage is this cluster's own");
            }
            _ => {}
        }
        let permit = verdict.permit(store.steady_ms());
        store
            .verdict
            .send_if_modified(|known| std::mem::replace(known, verdict).permit(store.steady_ms()) != permit);
    }
}
