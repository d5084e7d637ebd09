//! Finds the chunks that a backup can build on. What cannot be trusted is copied again, so that no state of the place or of the source
//! keeps backups from being made.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::internals::CollectMap as _;
use ottla_protocol::records::Batches;

use super::chunk::{self, Chunk};
use super::history::History;
use super::manifest::Manifest;
use super::setting_ms;
use crate::ends::Source;
use crate::error::Error;
use crate::model::{Bounds, Catalog, Partition, now_ms};
use crate::report::Note;

/// Kafka's default.
const DELETE_RETENTION_MS: i64 = 86_400_000;
/// Of the topics that a note names.
const NAMES_MAX: usize = 10;

/// What was at a place when a run began.
pub(super) struct Past {
    pub history: History,
    last: Option<Last>,
    /// By the last manifest that can be read, also one before archived ones.
    pub cluster_id: Option<String>,
    /// On later manifests than the `last` one.
    damage: Vec<Note>,
}

/// What matters of the last manifest that is not damaged, unless it is archived.
struct Last {
    number: u64,
    time_ms: i64,
    topics: Vec<String>,
    compacted: BTreeSet<String>,
    /// By the directory of a partition: where it ended, and its last chunk.
    ends: BTreeMap<String, (i64, Option<Chunk>)>,
}

impl Last {
    fn new(manifest: Manifest) -> Self {
        let logs = manifest.topics.iter().flat_map(|stored| stored.each_log());
        let ends = logs.map(|(partition, log)| {
            (chunk::directory(partition), (log.cut.tail_end(), log.chunks.last().copied()))
        });
        let compacted = manifest.topics.iter().filter(|stored| stored.topic.is_compacted());
        Self {
            compacted: compacted.map(|stored| stored.topic.name.clone()).collect(),
            ends: ends.collect_map(),
            number: manifest.number,
            time_ms: manifest.time_ms,
            topics: manifest.topics.into_iter().map(|stored| stored.topic.name).collect(),
        }
    }
}

/// What the last batch of a chain says about the source.
#[derive(PartialEq)]
enum Seam {
    Same,
    Other,
    /// The source has deleted it, and so all of the chain.
    Gone,
    /// It cannot be read, so that nothing is known.
    Archived,
}

fn archived_note() -> Note {
    Note::new(
        "archived files",
        "files of earlier backups cannot be read, as in Glacier; partitions that end in such a file are copied again",
        "archive only locations that receive no more backups: a restore needs earlier files, too",
    )
}

impl Past {
    pub(super) async fn read(history: History) -> Result<Self, Error> {
        let (mut last, mut cluster_id, mut damage, mut is_archived) = (None, None, Vec::new(), false);
        for number in history.finished().rev() {
            match history.manifest(number).await {
                Ok(manifest) => {
                    cluster_id = Some(manifest.cluster_id.clone());
                    // It does not tell what the archived ones after it have.
                    last = (!is_archived).then(|| Last::new(manifest));
                    break;
                }
                Err(Error::Damaged(files)) => damage.push(Note::new(
                    format!("backup {number}"),
                    format!("it cannot be restored: {}", files.join(", ")),
                    "the new backup does not need that file; check it with `ottla backup --verify`",
                )),
                Err(Error::Archived(_)) => is_archived = true,
                Err(error) => return Err(error),
            }
        }
        damage.extend(is_archived.then(archived_note));
        if cluster_id.is_none() && !damage.is_empty() {
            damage.push(Note::new(
                "earlier backups",
                "none of their manifests can be read, so it is unknown whether they belong to this cluster",
                "if they belong to another cluster, use a new location: a restore uses the newest backup",
            ));
        }
        Ok(Self { history, last, cluster_id, damage })
    }

    /// Refuses another cluster, and tells what the last backup has and this one will not.
    pub(super) fn admit(&self, catalog: &Catalog) -> Result<Vec<Note>, Error> {
        let mut notes = self.damage.clone();
        if let Some(other) = self.cluster_id.as_ref().filter(|id| **id != catalog.cluster_id) {
            return Err(Error::Refused(format!(
                "{} has backups of cluster {other}, and this is cluster {}: use a separate location for each cluster",
                self.history.place, catalog.cluster_id
            )));
        }
        let Some(last) = &self.last else { return Ok(notes) };
        let is_kept =
            |name: &str| catalog.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).is_ok();
        let left: Vec<&str> = last.topics.iter().map(String::as_str).filter(|name| !is_kept(name)).collect();
        if !left.is_empty() {
            let more = if left.len() > NAMES_MAX { ", ..." } else { "" };
            notes.push(Note::new(
                format!("backup {}", last.number),
                format!(
                    "it has topics that are now deleted or not selected, and not in the new backup: {}{more}",
                    left[..left.len().min(NAMES_MAX)].join(", ")
                ),
                format!("to get them back, restore with --backup {}", last.number),
            ));
        }
        Ok(notes)
    }

    /// The chunks that are kept of a partition whose log in the source has these bounds.
    pub(super) async fn chain(
        &self,
        source: &dyn Source,
        partition: Partition<'_>,
        bounds: Bounds,
    ) -> Result<(Vec<Chunk>, Vec<Note>), Error> {
        let note = |problem: &str, advice: &str| Note::new(format!("partition {partition}"), problem, advice);
        let (place, directory) = (&self.history.place, chunk::directory(partition));
        let mut chain =
            chunk::newest_chain(&place.list(&directory).await?, bounds.start, self.history.next_number());
        let seam = self.seam(source, partition, bounds, &mut chain).await?;
        let end = chain.last().map_or(bounds.start, |chunk| chunk.next);
        let (last_end, last_chunk) =
            self.last.as_ref().and_then(|last| last.ends.get(&directory).copied()).unzip();

        let mut notes = Vec::new();
        if let Some(last_end) = last_end.filter(|last_end| *last_end < bounds.start) {
            let problem =
                format!("offsets {last_end} to {} were deleted before they were backed up", bounds.start - 1);
            notes.push(note(&problem, "back up more often than the topic's retention deletes records"));
        }
        // The cleaner changes the batches of a compacted log all the time.
        let was_compacted =
            self.last.as_ref().is_some_and(|last| last.compacted.contains(&partition.topic.name));
        if seam == Seam::Archived {
            notes.push(archived_note());
        } else if seam == Seam::Other
            && (end > bounds.end || !(partition.topic.is_compacted() || was_compacted))
        {
            notes.push(note(
                "it no longer has the records that were backed up, as after a truncation, and is copied again",
                "earlier backups still contain its previous records; restore them with --backup",
            ));
        } else if last_end.is_some_and(|last_end| end < last_end) {
            notes.push(note(
                &format!(
                    "files in {directory} are missing or damaged, so it is copied again from offset {end}"
                ),
                "earlier backups may be damaged; check them with `ottla backup --verify --backup NUMBER`",
            ));
        }
        if seam != Seam::Same
            || end < bounds.end && self.may_miss_tombstones(partition, &chain, last_chunk.flatten())
        {
            chain.clear();
        }
        Ok((chain, notes))
    }

    /// Also drops the damaged chunks at the end of the chain.
    async fn seam(
        &self,
        source: &dyn Source,
        partition: Partition<'_>,
        bounds: Bounds,
        chain: &mut Vec<Chunk>,
    ) -> Result<Seam, Error> {
        if chain.last().is_some_and(|chunk| chunk.next > bounds.end) {
            return Ok(Seam::Other);
        }
        while let Some(at) = chain.iter().rposition(|chunk| chunk.bytes > 0) {
            let loaded = match chain[at].load(&self.history.place, partition).await {
                Err(Error::Archived(_)) => return Ok(Seam::Archived),
                loaded => loaded?,
            };
            let Ok(batches) = loaded else {
                chain.truncate(at);
                continue;
            };
            let Some(ours) = Batches::new(&batches).flatten().last().map(|batch| batch.header().clone())
            else {
                break;
            };
            drop(batches);
            let (from, until) = (ours.base_offset.0.max(bounds.start), ours.next_offset().0);
            if from >= until || until > bounds.end {
                break;
            }
            let run = source.read(partition, from, until).await?;
            let theirs = Batches::new(&run.batches).flatten().next();
            return Ok(match theirs.map(|batch| (batch.header().base_offset, batch.header().crc)) {
                Some(theirs) if theirs == (ours.base_offset, ours.crc) => Seam::Same,
                _ if run.log_start >= until => Seam::Gone,
                // The chain may be the last copy of these records.
                None if source.has_skipped(partition, from..until) => Seam::Same,
                _ => Seam::Other,
            });
        }
        Ok(Seam::Gone)
    }

    /// Whether the cleaner may have removed a tombstone or a marker since the chain got the records that it concerns, by the
    /// present settings. What it has removed under others shows as a gap while the chain is continued: see `Sink::rewind`.
    fn may_miss_tombstones(
        &self,
        partition: Partition<'_>,
        chain: &[Chunk],
        last_chunk: Option<Chunk>,
    ) -> bool {
        let read_ms = match (&self.last, last_chunk) {
            (Some(last), Some(chunk)) if chain.contains(&chunk) => last.time_ms,
            // Of a finished backup only the manifest tells the time: that of a file is lost when it is copied.
            _ => {
                let traces = chain.first().and_then(|chunk| self.history.backups.get(&chunk.backup));
                traces.filter(|traces| !traces.is_finished).map_or(0, |traces| traces.begun_ms)
            }
        };
        let retention_ms = setting_ms(partition.topic, "delete.retention.ms").unwrap_or(DELETE_RETENTION_MS);
        // A tenth is left for this run.
        partition.topic.is_compacted() && now_ms().saturating_sub(read_ms) >= retention_ms - retention_ms / 10
    }
}
