//! Reads all objects before a restore changes anything, and tells damage from the retention of a cluster that still runs.

use std::ops::Range;

use futures_util::{StreamExt, stream};
use ottla_protocol::ids::Offset;
use ottla_protocol::text::printable;
use ottla_tier::{Footer, ObjectEntry, PartitionPath, Run, Store, TierError};

use super::shelf::Shelf;
use super::source::Stored;
use crate::error::Error;
use crate::report::Observer;
use crate::restoring::{RestoreSurvey, Verifying};

/// Objects that are read whole at a time.
const VERIFIED_AT_ONCE: usize = 4;

/// Some offsets of an object, as they were found.
type Piece = (Range<i64>, Result<Option<Run>, TierError>);

/// Shows the batches, the lost ranges and the markers to the survey.
pub(super) async fn read_all(
    shelf: &Shelf<impl Store>,
    topics: &[Stored],
    observer: &dyn Observer,
    survey: &mut RestoreSurvey<'_>,
    damage: &mut Vec<String>,
) -> Result<(), Error> {
    let logs = || {
        topics.iter().flat_map(|it| {
            it.topic
                .each_partition()
                .zip(&it.logs)
                .map(|(partition, log)| (it.path.partition(partition.index), partition, log))
        })
    };
    let objects = || logs().flat_map(|(path, _, log)| log.each_object().map(move |it| (path.clone(), it)));
    let size = |entry: &ObjectEntry| (entry.bytes, entry.end.0.abs_diff(entry.start.0));
    let mut verifying = Verifying::begin(observer, objects().map(|(_, (_, entry))| size(entry)));
    let loads = stream::iter(objects())
        .map(|(path, (from, entry))| async move { load(&shelf.store, &path, entry, from).await });
    let mut loads = loads.buffered(VERIFIED_AT_ONCE);
    for (path, partition, log) in logs() {
        let mut lost = log.lost.iter().peekable();
        for entry in &log.objects {
            while let Some((range, error)) = lost.next_if(|(range, _)| range.start < entry.start.0) {
                survey.lose(partition, range.clone(), &shelf.flaw(error.clone())?);
            }
            for (range, read) in loads.next().await.expect("each object is loaded") {
                match read {
                    Ok(None) => {}
                    Ok(Some(run)) => survey.feed(partition, &run.batches, Some(&run.aborted)),
                    Err(TierError::Missing(_)) if log.has_expired(&shelf.store, &path, entry).await? => {
                        survey.trim(partition, entry.end.0);
                    }
                    Err(error) => {
                        let (name, flaw) = (printable(&partition.topic.name), shelf.flaw(error)?);
                        damage.push(format!("topic {name}: {flaw}"));
                        survey.lose(partition, range, &flaw);
                    }
                }
            }
            verifying.count(size(entry));
        }
        for (range, error) in lost {
            survey.lose(partition, range.clone(), &shelf.flaw(error.clone())?);
        }
        survey.feed(partition, &log.markers.concat(), None);
    }
    Ok(())
}

/// The object as a whole, or block by block if some are damaged.
async fn load(store: &impl Store, path: &PartitionPath, entry: &ObjectEntry, from: Offset) -> Vec<Piece> {
    let whole = from.0..entry.end.0;
    let footer = match Footer::read(store, path, entry).await {
        Ok(footer) => footer,
        Err(error) => return vec![(whole, Err(error))],
    };
    let read = footer.read_run(store, path, entry, from, usize::MAX).await;
    if !matches!(read, Err(TierError::Damaged { .. })) {
        return vec![(whole, read)];
    }
    let (mut pieces, mut at) = (Vec::new(), from);
    while let Some(block) = footer.span(at, 0) {
        pieces.push((at.0..block.end.0, footer.read_run(store, path, entry, at, block.bytes()).await));
        at = block.end;
    }
    pieces
}
