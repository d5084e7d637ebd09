//! Copies topics at their offsets, with positions, settings, rights and quotas: from a cluster to a cluster or a backup, and back.
//!
//! `engine` does the copying, between any two `ends`. `cluster` and `backup` are such ends, and `tiered` is one that is only read.
//!
//! # A copy of a topic
//!
//! 1. `copy::engine` asks a `Source` for its catalog, and a `Sink` for what it holds. `ClusterSink` creates the topics and claims them with
//!    AlterCopies: the metadata then closes them to writes and retention, and fences earlier runs. What the sink holds is the only record of progress.
//! 2. Each round reads positions, then bounds, and transfers what is missing. AppendBatches leads to `Partition::append_copied`, which stamps the
//!    leader epoch and appends as a follower does, gaps included; replication is the usual one. Positions are stored with
//!    CommitCopiedOffsets, and give way to those of clients. Until a run that ends has opened a topic, its groups
//!    wait for them (`cluster::offsets::pending`).
//! 3. `copy::cut` chooses the end: all below some offsets, and beyond them only the rest of each transaction that crosses them. Such a tail has
//!    gaps, so the sink stores the cut before it is written.
//! 4. Opening puts the ends into the metadata as marks, and raises the leader epochs, so that every follower knows a mark before it passes it.
//!    `ProducerStates` drops all producers at the mark, in appends and in every replay.
//!
//! # A standby
//!
//! `engine::mirror` repeats steps 1 and 2 for each topic on its own, and stores its rounds and problems in the target's metadata.
//! `cluster::standby::promotion` takes the place of steps 3 and 4 when the source is lost, and `cluster::standby::failback` that of step 1
//! on an old primary.
//!
//! # Differences
//!
//! Whatever a run cannot list or copy, and whatever `cluster::access::review` finds to differ, is a [`Note`] with a
//! `kind`. Every run prints it. A mirror also stores it as a problem, which `ottla health`, the alert and a
//! promotion show until the cause is removed or an operator accepts it (`decisions`). A new copy is refused
//! if a difference would let clients read it that the source denies (`cluster::access::review::exposure`).
//!
//! A note with a [`Lack`] is an omission: the command fails, and a backup stores it for those who list, verify or restore it.

mod backup;
mod cluster;
mod cut;
mod decisions;
mod ends;
mod engine;
mod error;
mod late_records;
mod model;
mod options;
mod outcomes;
mod report;
mod restoring;
mod salvage;
mod tiered;
mod transactions;

use futures_util::future::LocalBoxFuture;
pub use ottla_bucket::BucketError;
use ottla_client_sdk::Client;
pub use ottla_registry::{TOPIC as SCHEMAS_TOPIC, Unserved};

#[cfg(feature = "testing")]
pub use crate::backup::fuzzing;
use crate::backup::{BackupSink, BackupSource};
pub use crate::backup::{Condition, Listed, Place, list, verify};
use crate::cluster::schemas::{Handling, StoredSchemas};
pub use crate::cluster::standby::accepting::{ACCEPT_NONE, accept};
pub use crate::cluster::standby::failback::{
    Archive, Failback, Replacement, ReturnedTopic, Safekeeping, SavedRecord, fail_back,
};
pub use crate::cluster::standby::promotion::{
    PromotedTopic, Promotion, SKIPPED_SCHEMA_IDS, Transaction, promote,
};
pub use crate::cluster::standby::resync::{ResyncedTopic, resync};
use crate::cluster::subjects::{self, TopicSchema};
pub use crate::cluster::unserved::unserved;
use crate::cluster::{ClusterSink, ClusterSource};
use crate::ends::{Sink, Source};
pub use crate::error::Error;
pub use crate::options::{Following, Mode, Options, Pattern, Restore, Selection};
pub use crate::report::{Lack, Missing, Note, Observer, Progress, Stage, Summary, TopicSummary};
use crate::tiered::TieredSource;
pub use crate::tiered::tiered_topics;

/// Copies a running Kafka or Ottla to an Ottla.
///
/// # Errors
/// See [`Error`].
pub fn migrate<'a>(
    source: &'a Client,
    target: &'a Client,
    mode: Mode,
    following: Following,
    options: &'a Options,
    observer: &'a dyn Observer,
) -> LocalBoxFuture<'a, Result<Summary, Error>> {
    Box::pin(async move {
        cluster::standby::failback::refuse_old_primary(source, target, &options.selection, mode).await?;
        let mut notes =
            if cluster::may_have_transactions(source).await { transactions::notes(mode) } else { Vec::new() };
        notes.extend(cluster::unserved::notes(source, &options.selection).await);
        if mode == Mode::Follow {
            notes.extend(cluster::offsets::waiting::check_mirror(target, &options.selection).await?);
        } else {
            cluster::standby::upstream::refuse_unfinished(source, &options.selection).await?;
        }
        notes.extend(match subjects::of_source(source, &options.selection).await {
            Ok(schemas) => subjects::compare(&schemas, target).await,
            Err(note) => Some(*note),
        });
        notes.iter().for_each(|note| observer.note(note));
        let selection = &options.selection;
        let mut summary = if mode == Mode::Follow && !options.is_dry_run {
            let primary = ClusterSource::for_mirror(source, selection);
            let standby = ClusterSink::for_mirror(source, target, selection).await?;
            standby
                .with_heartbeats(Box::pin(engine::mirror::run(
                    &primary, &standby, following, options, observer,
                )))
                .await?
        } else {
            let mut sink = ClusterSink::for_migration(source, target, selection);
            if mode == Mode::Follow {
                let standby = ClusterSink::for_mirror(source, target, selection).await?;
                engine::mirror::check_start(&ClusterSource::for_mirror(source, selection), &standby).await?;
                sink = sink.continuing();
            }
            if !options.is_dry_run {
                sink.notice_loss(source).await?;
            }
            let (client, source) = (source, ClusterSource::new(source, selection));
            if mode != Mode::Follow {
                let topics = source.catalog().await?.topics;
                if !selection.allows_expired && !following.takes_over {
                    cluster::expiry::check_migration(client, target, &topics).await?;
                }
                sink.expect_offsets(&source, &topics, selection).await?;
            }
            sink.with_heartbeats(Box::pin(engine::run(&source, &sink, mode, options, observer))).await?
        };
        summary.notes.extend(notes);
        Ok(summary)
    })
}

/// Adds a backup of a running cluster to those at `place`.
///
/// # Errors
/// See [`Error`].
pub fn backup<'a>(
    source: &'a Client,
    place: &'a Place,
    options: &'a Options,
    observer: &'a dyn Observer,
) -> LocalBoxFuture<'a, Result<Summary, Error>> {
    Box::pin(async move {
        let (client, source) = (source, ClusterSource::new(source, &options.selection));
        let mut sink = BackupSink::open(place, &source).await?;
        match subjects::of_source(client, &options.selection).await {
            Ok(schemas) => sink.schemas = schemas,
            Err(note) => observer.note(&note),
        }
        let summary = engine::run(&source, &sink, Mode::Once, options, observer).await?;
        let missing = sink.missing.take();
        Ok(Summary { has_damage: summary.has_damage || !missing.is_empty(), missing, ..summary })
    })
}

/// Copies a backup to an Ottla, after all of it that is needed was found whole. At a place without backups, the tiered topics are copied.
///
/// # Errors
/// See [`Error`].
pub fn restore<'a>(
    place: &'a Place,
    target: &'a Client,
    restore: &'a Restore,
    options: &'a Options,
    observer: &'a dyn Observer,
) -> LocalBoxFuture<'a, Result<Summary, Error>> {
    Box::pin(async move {
        let selection = &options.selection;
        if let Some(shelf) = tiered::find(place).await? {
            let source = TieredSource::open(shelf, restore, selection, observer).await?;
            return restore_from(&source, source.schemas.as_ref(), &[], target, restore, options, observer)
                .await;
        }
        if restore.before_claim.is_some() {
            return Err(Error::Refused(
                "this location has backups, and no tiered topics: omit --before-claim".to_owned(),
            ));
        }
        let source = BackupSource::open(place, restore, selection, observer).await?;
        restore_from(
            &source,
            source.schemas.as_ref(),
            &source.topic_schemas,
            target,
            restore,
            options,
            observer,
        )
        .await
    })
}

async fn restore_from(
    source: &dyn Source,
    schemas: Option<&StoredSchemas>,
    topic_schemas: &[TopicSchema],
    target: &Client,
    restore: &Restore,
    options: &Options,
    observer: &dyn Observer,
) -> Result<Summary, Error> {
    let catalog = source.catalog().await?;
    // Of the stored settings, one that is refused is only a note.
    if !restore.settings.is_empty()
        && let Some(topic) = catalog.topics.first()
    {
        cluster::require_settings(target, topic, &restore.settings).await?;
    }
    if !options.selection.allows_expired {
        cluster::expiry::check_restore(target, &catalog).await?;
    }
    let (mut sink, mut notes) = (ClusterSink::for_restore(target, restore, &options.selection), Vec::new());
    sink.expect_offsets(source, &catalog.topics, &options.selection).await?;
    if let Some(schemas) = schemas {
        // Their ids are taken before the long part begins, but not by a restore that is refused.
        if matches!(schemas.handling, Handling::Merged(_)) {
            sink.inspect(&catalog).await?;
        }
        notes = schemas.restore(target, options.is_dry_run).await?;
        // The user has excluded the schemas.
        notes.iter_mut().filter(|_| options.selection.skips_schemas).for_each(|note| note.lack = None);
    }
    notes.extend(subjects::compare(topic_schemas, target).await);
    notes.extend(tiered::note_on_uploads(target, &catalog.topics).await);
    notes.iter().for_each(|note| observer.note(note));
    let mut summary =
        sink.with_heartbeats(Box::pin(engine::run(source, &sink, Mode::Once, options, observer))).await?;
    summary.notes.extend(notes);
    Ok(summary)
}
