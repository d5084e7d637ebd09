//! The backup of the topics that a failback is about to replace. Until their new copies have caught up, it is the second copy of the records
//! that both clusters had.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ottla_client_sdk::Client;

use super::history::History;
use super::manifest::Manifest;
use super::{BackupSink, Place};
use crate::cluster::ClusterSource;
use crate::engine;
use crate::error::Error;
use crate::options::{Mode, Options, Selection};
use crate::report::{Note, Observer, Progress};

/// The subject of the note that identifies such a backup in its manifest.
const SUBJECT: &str = "backup of a failback";
/// Used if the directory has regular backups: a restore takes the latest one, which has to remain a regular one.
const SUBDIRECTORY: &str = "failback";

/// Backs up these topics, in which no transaction is open, with their committed offsets. Returns the location of the backup.
pub(crate) async fn before_failback(
    client: &Client,
    names: BTreeSet<String>,
    directory: &Path,
    observer: &dyn Observer,
) -> Result<String, Error> {
    let (mut place, mut earlier) = open(directory).await?;
    if earlier.as_ref().is_some_and(|last| !last.notes.iter().any(|note| note.subject == SUBJECT)) {
        (place, earlier) = open(&directory.join(SUBDIRECTORY)).await?;
    }
    let count = names.len();
    let selection = Selection {
        topics: Some(Box::new(move |name| names.contains(name))),
        skips_acls: true,
        skips_quotas: true,
        ..Selection::default()
    };
    let options = Options {
        selection,
        is_dry_run: false,
        bytes_per_second: None,
        wait_max: Duration::ZERO,
        is_quick: false,
    };
    let source = ClusterSource::new(client, &options.selection);
    let sink = BackupSink::open(&place, &source).await?.for_failback(earlier.unwrap_or_default());
    let summary = engine::run(&source, &sink, Mode::Once, &options, &OnlyProgress(observer)).await?;
    if summary.topics.len() < count {
        return Err(Error::Refused("the cluster did not list all of the topics".to_owned()));
    }
    Ok(place.to_string())
}

/// Also returns the last manifest that is not damaged.
async fn open(directory: &Path) -> Result<(Place, Option<Manifest>), Error> {
    let not_text = || Error::Refused(format!("the path {} is not valid UTF-8", directory.display()));
    let place = Place::parse(directory.to_str().ok_or_else(not_text)?)?;
    let history = History::read(&place).await?;
    for number in history.finished().rev() {
        match history.manifest(number).await {
            Err(Error::Damaged(_)) => {}
            manifest => return Ok((place, Some(manifest?))),
        }
    }
    Ok((place, None))
}

/// Marks the manifest, and adds the topics that earlier runs have replaced. So the latest backup is complete even if the failback was
/// interrupted, or was done topic by topic.
pub(super) fn complete(manifest: &mut Manifest, earlier: Manifest) {
    manifest.notes.push(Note::new(
        SUBJECT,
        "it has only the topics that were replaced, as the old primary had them",
        "records that were written to the new primary have to come from there",
    ));
    if earlier.cluster_id == manifest.cluster_id {
        let own: BTreeSet<String> = manifest.topics.iter().map(|stored| stored.topic.name.clone()).collect();
        manifest.topics.extend(earlier.topics.into_iter().filter(|stored| !own.contains(&stored.topic.name)));
        manifest.topics.sort_by(|a, b| a.topic.name.cmp(&b.topic.name));
        manifest.positions.extend(earlier.positions.into_iter().filter(|it| !own.contains(&it.topic)));
        manifest.positions.sort();
    }
}

/// The notes of a backup are about users, settings and earlier backups, none of which a failback removes.
struct OnlyProgress<'a>(&'a dyn Observer);

impl Observer for OnlyProgress<'_> {
    fn progress(&self, progress: &Progress) {
        self.0.progress(progress);
    }

    fn note(&self, _: &Note) {}
}
