//! Tells which backups a place has, and whether one is whole.

use std::collections::BTreeSet;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};

use super::PARALLEL_MAX;
use super::chunk::Chunk;
use super::history::History;
use super::manifest::{Manifest, StoredTopic};
use super::place::Place;
use crate::error::Error;
use crate::model::Partition;
use crate::report::Observer;
use crate::restoring::Verifying;

/// One backup at a place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    pub number: u64,
    pub condition: Condition,
    /// When it was begun, in ms since 1970; 0 if that is not known.
    pub time_ms: i64,
    /// This and what follows is only known of a complete or partial one.
    pub cluster_id: String,
    pub topics: Vec<String>,
    /// Those with positions.
    pub groups: Vec<String>,
    /// Of all its records, those that it shares with other backups included.
    pub bytes: u64,
}

/// What the manifest of a backup tells. Only [`verify`] looks at the records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    Complete,
    /// It can be restored, but lacks something that was selected, as this text says.
    Partial(String),
    /// It was interrupted, or still runs.
    #[default]
    Unfinished,
    /// With the reason: damage, an archive, or a newer version.
    Unreadable(String),
}

impl Condition {
    /// One word for it.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Condition::Complete => "complete",
            Condition::Partial(_) => "partial",
            Condition::Unfinished => "unfinished",
            Condition::Unreadable(_) => "unreadable",
        }
    }
}

impl Listed {
    fn of(manifest: &Manifest) -> Self {
        let omissions = manifest.notes.iter().filter(|note| note.lack.is_some());
        let omissions = omissions.map(|note| format!("{}: {}", note.subject, note.problem));
        let damaged = manifest.topics.iter().flat_map(StoredTopic::each_log);
        let damaged =
            damaged.filter(|(_, log)| log.was_offline || log.chunks.iter().any(|it| it.is_skipped()));
        let damaged =
            damaged.map(|(partition, _)| format!("partition {partition}: damaged records were skipped"));
        let mut lacks = omissions.chain(damaged);
        let condition = lacks.next().map_or(Condition::Complete, |first| match lacks.count() {
            0 => Condition::Partial(first),
            more => Condition::Partial(format!("{first} (and {more} more)")),
        });
        let logs = manifest.topics.iter().flat_map(|stored| &stored.logs);
        let groups: BTreeSet<_> = manifest.positions.iter().map(|position| &position.group).collect();
        Self {
            number: manifest.number,
            condition,
            time_ms: manifest.time_ms,
            cluster_id: manifest.cluster_id.clone(),
            topics: manifest.topics.iter().map(|stored| stored.topic.name.clone()).collect(),
            groups: groups.into_iter().cloned().collect(),
            bytes: logs.map(|log| log.bytes()).sum(),
        }
    }
}

/// The backups at a place, oldest first.
///
/// # Errors
/// [`Error::NotFound`] if there is none; those of the place.
pub fn list(place: &Place) -> LocalBoxFuture<'_, Result<Vec<Listed>, Error>> {
    Box::pin(async move {
        let history = History::read_some(place).await?;
        let mut all = Vec::new();
        for (&number, traces) in &history.backups {
            let other =
                |condition| Listed { number, condition, time_ms: traces.begun_ms, ..Listed::default() };
            if !traces.is_finished {
                all.push(other(Condition::Unfinished));
                continue;
            }
            all.push(match history.manifest(number).await {
                Ok(manifest) => Listed::of(&manifest),
                Err(Error::Damaged(files)) => other(Condition::Unreadable(files.join(", "))),
                Err(Error::Refused(why)) => other(Condition::Unreadable(why)),
                Err(Error::Archived(name)) => other(Condition::Unreadable(format!("{name} is archived"))),
                Err(error) => return Err(error),
            });
        }
        Ok(all)
    })
}

/// Reads and checks all files of the backup with this number, or of the last one that was finished. The observer gets its omissions.
///
/// # Errors
/// [`Error::Damaged`] names all that are damaged or missing. [`Error::NotFound`] if there is no such backup, or it was not finished.
pub fn verify<'a>(
    place: &'a Place,
    backup: Option<u64>,
    observer: &'a dyn Observer,
) -> LocalBoxFuture<'a, Result<Listed, Error>> {
    Box::pin(async move {
        let history = History::read_some(place).await?;
        let number = history.choose(backup)?;
        if let Some(note) = history.unfinished_note(number).filter(|_| backup.is_none()) {
            observer.note(&note);
        }
        let manifest = history.manifest(number).await?;
        manifest.notes.iter().filter(|note| note.lack.is_some()).for_each(|note| observer.note(note));
        read_all(place, &manifest.topics, observer, false, |_, _, _| {}).await?;
        Ok(Listed::of(&manifest))
    })
}

/// Shows `visit` the batches or the damage of each chunk, in order. Fails at the end if there was damage, unless it `skips_damage`.
pub(super) async fn read_all(
    place: &Place,
    topics: &[StoredTopic],
    observer: &dyn Observer,
    skips_damage: bool,
    mut visit: impl FnMut(Partition<'_>, Chunk, Result<&[u8], &String>),
) -> Result<(), Error> {
    let chunks = || {
        let logs = topics.iter().flat_map(StoredTopic::each_log);
        logs.flat_map(|(partition, log)| log.chunks.iter().map(move |chunk| (partition, *chunk)))
    };
    let size = |chunk: Chunk| (chunk.bytes, chunk.next.abs_diff(chunk.from));
    let mut verifying = Verifying::begin(observer, chunks().map(|(_, chunk)| size(chunk)));
    let offline = topics.iter().flat_map(StoredTopic::each_log).filter(|(_, log)| log.was_offline);
    let mut damage: Vec<_> = offline
        .map(|(partition, _)| format!("partition {partition} is missing: it was offline during the backup"))
        .collect();
    let loads = stream::iter(chunks())
        .map(|(partition, chunk)| async move { (partition, chunk, chunk.load(place, partition).await) });
    let mut loads = loads.buffered(PARALLEL_MAX);
    while let Some((partition, chunk, loaded)) = loads.next().await {
        let loaded = loaded?;
        visit(partition, chunk, loaded.as_deref());
        damage.extend(loaded.err());
        verifying.count(size(chunk));
    }
    if skips_damage || damage.is_empty() { Ok(()) } else { Err(Error::Damaged(damage)) }
}
