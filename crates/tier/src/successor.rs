//! From one manifest to the next: objects are appended, those below the log start are dropped, and older entries move to pages.

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::entry::ObjectEntry;
use crate::manifest::Manifest;
use crate::names::{PartitionPath, Stamp};
use crate::page::{PAGE_ENTRIES_MAX, Part, are_in_order, encode_page};
use crate::sealed;
use crate::store::{Store, TierError};
use crate::survey::Committed;

/// Every upload writes these again, and one in so many writes a page.
pub(crate) const INLINE_ENTRIES_MAX: usize = 64;

/// An object that has been written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Added {
    pub entry: ObjectEntry,
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

#[derive(Clone, Debug)]
pub struct Successor {
    pub manifest: Manifest,
    /// Full names of what is needless once the manifest is committed: dropped objects, replaced pages and the old manifest.
    pub garbage: Vec<String>,
    pub has_dropped: bool,
    /// Whether a lost page was dropped, whose objects only a listing finds.
    pub has_unnamed_garbage: bool,
}

/// A page of the next manifest.
enum Page {
    Kept(Box<Part>),
    New(Vec<ObjectEntry>),
}

impl Manifest {
    /// Writes a manifest with `objects` that can replace the committed one, and shares no page with it.
    pub async fn rebuild(
        store: &impl Store,
        path: &PartitionPath,
        stamp: Stamp,
        committed: &Committed,
        objects: &[Added],
    ) -> Result<Self, TierError> {
        let mut blank = Self::default();
        if objects.is_empty() {
            (blank.end, blank.epochs) = (committed.end, vec![(committed.end_epoch, committed.end)]);
        }
        Ok(blank.successor(store, path, stamp, committed.log_start, objects).await?.manifest)
    }

    /// Writes the next manifest, after its new pages. The log start never falls.
    pub async fn successor(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        stamp: Stamp,
        log_start: Offset,
        added: &[Added],
    ) -> Result<Successor, TierError> {
        let log_start = log_start.max(self.log_start);
        let mut inline: Vec<_> =
            self.inline.iter().copied().chain(added.iter().map(|added| added.entry)).collect();
        let follows =
            added.first().is_none_or(|first| first.entry.start >= self.end) && are_in_order(&inline);
        if !follows || stamp.revision <= self.stamp.revision {
            let why = format!("the upload {stamp} does not follow it at offset {}", self.end);
            return Err(TierError::damaged(&path.manifest(self.stamp), why));
        }
        let end = inline.last().map_or(self.end, |last| last.end);
        let mut garbage = Vec::new();
        let mut drop_old = |entries: &mut Vec<ObjectEntry>| {
            let dropped = entries.drain(..entries.partition_point(|entry| entry.end <= log_start));
            garbage.extend(dropped.map(|entry| path.object(&entry)));
        };

        let (mut pages, mut has_unnamed_garbage) = (Vec::new(), false);
        for (index, part) in self.parts.iter().enumerate() {
            if part.page.is_none() {
                break;
            }
            if part.first.end > log_start {
                pages.push(Page::Kept(Box::new(*part)));
                continue;
            }
            let mut entries = match self.entries(store, path, index).await {
                // A lost page must not stop retention. It goes with its last object, and a sweep finds them by listing.
                Err(TierError::Missing(_) | TierError::Damaged { .. }) => {
                    has_unnamed_garbage |= part.end <= log_start;
                    pages.extend((part.end > log_start).then(|| Page::Kept(Box::new(*part))));
                    continue;
                }
                entries => entries?.to_vec(),
            };
            drop_old(&mut entries);
            if !entries.is_empty() {
                pages.push(Page::New(entries));
            }
        }
        drop_old(&mut inline);
        let has_dropped = has_unnamed_garbage || !garbage.is_empty();

        if inline.len() > INLINE_ENTRIES_MAX {
            let mut older = reopen_last(store, path, &mut pages).await?;
            older.extend(inline.drain(..inline.len() - 1));
            pages.extend(older.chunks(PAGE_ENTRIES_MAX).map(|entries| Page::New(entries.to_vec())));
        }
        let mut parts = Vec::new();
        for page in pages {
            parts.push(match page {
                Page::Kept(part) => *part,
                Page::New(entries) => {
                    let part = Part::of(Some(stamp), &entries).expect("no page is empty");
                    sealed::write(store, &path.file(&stamp.page_name(part.start)), encode_page(&entries))
                        .await?;
                    part
                }
            });
        }
        let is_kept = |old: &Part| {
            parts
                .binary_search_by_key(&old.start, |part| part.start)
                .is_ok_and(|at| parts[at].page == old.page)
        };
        let replaced = self.parts.iter().filter(|old| !is_kept(old)).filter_map(Part::page_name);
        garbage.extend(replaced.map(|name| path.file(&name)));
        garbage.extend((self.stamp != Stamp::default()).then(|| path.manifest(self.stamp)));
        parts.extend(Part::of(None, &inline));

        let epochs = self.epochs.iter().chain(added.iter().flat_map(|added| &added.epochs));
        let epochs = epochs_from(log_start.min(end), epochs.copied());
        let manifest = Self { stamp, log_start, end, epochs, parts, inline: inline.into() };
        sealed::write(store, &path.manifest(stamp), manifest.encode()).await?;
        Ok(Successor { manifest, garbage, has_dropped, has_unnamed_garbage })
    }
}

/// Takes the last page back if it has room, so that pages become full.
async fn reopen_last(
    store: &impl Store,
    path: &PartitionPath,
    pages: &mut Vec<Page>,
) -> Result<Vec<ObjectEntry>, TierError> {
    let entries = match pages.last_mut() {
        Some(Page::New(entries)) => std::mem::take(entries),
        Some(Page::Kept(part)) if part.objects < PAGE_ENTRIES_MAX => {
            match part.read(store, path, &part.page_name().expect("it is a page")).await {
                // A lost page must not stop uploads. Its readers report it.
                Err(TierError::Missing(_) | TierError::Damaged { .. }) => return Ok(Vec::new()),
                entries => entries?,
            }
        }
        Some(Page::Kept(_)) | None => return Ok(Vec::new()),
    };
    pages.pop();
    Ok(entries)
}

/// By the rules of a local log's epochs: a later entry replaces those that contradict it, and the first begins at `start`.
fn epochs_from(
    start: Offset,
    all: impl Iterator<Item = (LeaderEpoch, Offset)>,
) -> Vec<(LeaderEpoch, Offset)> {
    let mut epochs: Vec<(LeaderEpoch, Offset)> = Vec::new();
    for (epoch, offset) in all.map(|(epoch, offset)| (epoch, offset.max(start))) {
        if epochs.last().is_none_or(|(last, _)| *last != epoch) {
            epochs.truncate(epochs.partition_point(|older| older.0 < epoch && older.1 < offset));
            epochs.push((epoch, offset));
        }
    }
    epochs
}
