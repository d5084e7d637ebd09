//! Applies a review to the target: copies ACLs, and stores the source's quotas and users.

use std::collections::BTreeSet;

use ottla_client_sdk::Client;

use super::ClusterSink;
use crate::cluster::review::{AclPolicy, Baseline, Review, review};
use crate::cluster::{access, catalog, held, settings, standing};
use crate::decisions::KEEP_COPY;
use crate::error::Error;
use crate::model::Catalog;
use crate::report::Note;

impl ClusterSink {
    pub(super) async fn review(&self, catalog: &Catalog, policy: AclPolicy) -> Result<Review, Error> {
        review(&self.target, catalog, policy, Baseline::default()).await
    }

    /// A refusal must not advise deleting a copy that may have the only remaining records.
    pub(super) async fn explain_refusal(&self, catalog: &Catalog, error: Error) -> Error {
        let Error::Refused(text) = &error else { return error };
        if catalog.standing.origins.is_some()
            && let Ok(review) = self.review(catalog, self.acl_policy).await
        {
            self.suspects_loss.set(review.suspects_loss);
        }
        match held::without_advice(text).filter(|_| self.suspects_loss.get()) {
            Some(reasons) => Error::Refused(format!(
                "{reasons}all copied topics have disappeared from the source, so {KEEP_COPY}; if it has, fail \
                 over with `ottla migrate --promote`; if not, exclude the topic, or delete it on the target"
            )),
            None => error,
        }
    }

    /// Stores a data loss of the source before a migration creates copies that would hide it.
    pub(crate) async fn notice_loss(&self, source: &Client) -> Result<(), Error> {
        let topics = self.target.describe(|_| true).await?;
        if !topics.iter().any(|it| it.copy.closed) || !self.target.has_standby_level().await? {
            return Ok(());
        }
        self.target.require_alter().await?;
        let id = source.admin().describe_cluster().await.map_err(Error::Source)?.id.unwrap_or_default();
        let origins = catalog::origins(&id, &source.admin().list_topics().await.map_err(Error::Source)?);
        let copies = topics.iter().filter_map(|it| it.copied_from(&id));
        if let Some(lost) = standing::decisions(&self.target, &id).await?.detect_loss(copies, &origins) {
            standing::keep_loss(&self.target, &id, &lost).await?;
        }
        Ok(())
    }

    /// Stores what the catalog has besides topics.
    pub(super) async fn store_access(&self, catalog: &Catalog, review: &Review) -> Result<Vec<Note>, Error> {
        let schemas = settings::check_schemas(self.client(), &catalog.topics).await?;
        let mut notes = Vec::from_iter(schemas.map(Note::unmirrored));
        let is_standby = self.is_migration && self.target.has_standby_level().await?;
        let (source, mut listed) = (&catalog.cluster_id, BTreeSet::new());
        if is_standby && catalog.standing.acls.is_some() {
            // The list is stored first, so that an interruption leaves no copied ACL unlisted.
            listed = standing::acls(&self.target, source).await?;
            listed.extend(review.wanted.iter().map(access::fingerprint));
            notes.extend(standing::keep_acls(&self.target, source, &listed).await?);
        }
        self.check_claims().await?;
        notes.extend(access::add_acls(self.client(), &review.wanted).await?);
        if !review.removed.is_empty() {
            access::remove_acls(self.client(), &review.removed).await?;
            notes.extend(standing::keep_acls(&self.target, source, &(&listed - &review.removed)).await?);
        }
        if is_standby && !review.suspects_loss {
            notes.extend(standing::keep(&self.target, catalog).await?);
        }
        Ok(notes)
    }

    /// After a promotion the stored quotas are no longer updated, so they are compared instead.
    pub(super) async fn compare_stored_quotas(&self, catalog: &Catalog) -> Result<Option<Note>, Error> {
        let differ = catalog.standing.has_quotas
            && standing::quotas(&self.target, &catalog.cluster_id).await? != catalog.quotas;
        let problem = "they have changed on the source, and are not copied while promoted topics exist";
        Ok(differ
            .then(|| Note::new("quotas", problem, "delete the promoted topics after a drill").unmirrored()))
    }
}
