//! Applies a review to the target: changes ACLs, deletes users, and stores the source's quotas and users.

use std::collections::BTreeSet;

use ottla_client_sdk::Client;

use super::ClusterSink;
use crate::cluster::access::review::{AclPolicy, Baseline, Review, exposure, review};
use crate::cluster::access::revocations;
use crate::cluster::standby::standing;
use crate::cluster::{access, catalog, held, settings};
use crate::decisions::KEEP_COPY;
use crate::error::Error;
use crate::model::{Catalog, Topic};
use crate::options::Selection;
use crate::report::Note;

impl ClusterSink {
    pub(super) async fn review(&self, catalog: &Catalog, policy: AclPolicy) -> Result<Review, Error> {
        review(&self.target, catalog, policy, &Baseline::default()).await
    }

    /// Fails if clients that the source denies could read a new standby. A mirror that has copies already
    /// reports that as a problem instead, so that a restart does not leave the standby without records.
    pub(super) async fn refuse_exposed_standby(
        &self,
        source: &Client,
        selection: &Selection,
    ) -> Result<(), Error> {
        if selection.allows_wider_access || selection.skips_acls {
            return Ok(());
        }
        let id = source.admin().describe_cluster().await.map_err(Error::Source)?.id.unwrap_or_default();
        let selected = self.target.describe(|name| selection.has_topic(name)).await?;
        if selected.iter().filter_map(|it| it.copied_from(&id)).any(|it| !it.is_restored())
            || matches!(access::list_acls(&source.admin()).await, Ok(None))
        {
            return Ok(());
        }
        let mut catalog = catalog::read(source, selection, true).await?;
        if catalog.topics.is_empty() {
            // It stands for the topics that will be created. Only wildcard ACLs apply to it.
            catalog.topics.push(Topic { name: "*".to_owned(), ..Topic::default() });
        }
        exposure::refuse(&self.review(&catalog, self.acl_policy).await?.exposed)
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
        if !topics.iter().any(|it| it.copy.closed) {
            return Ok(());
        }
        self.target.check_writable().await?;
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
        notes.extend(self.apply_review(catalog, review).await?);
        if self.is_migration() && !review.suspects_loss {
            notes.extend(standing::keep(&self.target, catalog).await?);
        }
        Ok(notes)
    }

    /// Adds and removes ACLs, and deletes users.
    pub(super) async fn apply_review(&self, catalog: &Catalog, review: &Review) -> Result<Vec<Note>, Error> {
        let (target, id, mut notes) = (&self.target, &catalog.cluster_id, Vec::new());
        let mut listed = BTreeSet::new();
        if self.is_migration() && catalog.standing.acls.is_some() {
            // The list is stored first, so that an interruption leaves no copied ACL unlisted.
            listed = standing::acls(target, id).await?;
            listed.extend(
                review.wanted.iter().map(access::fingerprint).filter(|it| !review.own_acls.contains(it)),
            );
            notes.extend(standing::keep_acls(target, id, &listed).await?);
        }
        self.check_claims().await?;
        notes.extend(access::add_acls(self.client(), &review.wanted, self.refuses_wider_access).await?);
        let Some(source) = &self.source else { return Ok(notes) };
        if !review.removed.is_empty() {
            let removed =
                revocations::remove_acls(source, self.client(), &review.removed, &mut notes).await?;
            notes.extend(standing::keep_acls(target, id, &(&listed - &removed)).await?);
        }
        if let Some(shared) = &review.shared_users {
            let mut deleted = BTreeSet::new();
            if !review.deleted_users.is_empty() {
                deleted = revocations::delete_users(source, self.client(), &review.deleted_users, &mut notes)
                    .await?;
            }
            notes.extend(standing::keep_shared_users(target, id, &(shared - &deleted)).await?);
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
