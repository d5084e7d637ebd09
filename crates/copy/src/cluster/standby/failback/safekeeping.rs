//! Saves what a failback is about to remove besides diverged records: committed offsets, and the whole logs of replaced topics.

use std::collections::BTreeSet;
use std::path::Path;

use ottla_client_sdk::Client;

use super::{Archive, Step};
use crate::backup::before_failback;
use crate::cluster::offsets::positions::PositionReader;
use crate::error::Error;
use crate::model::Topic;
use crate::options::Selection;
use crate::report::{Note, Observer};

/// Where a failback saves what it removes from the old primary.
pub struct Safekeeping<'a> {
    pub archive: &'a mut dyn Archive,
    /// For the backup of the replaced topics. `None` replaces them without one.
    pub backup_directory: Option<&'a Path>,
    /// Gets the progress of that backup.
    pub observer: &'a dyn Observer,
}

impl Safekeeping<'_> {
    /// Saves the offsets of all groups, since a replaced topic also loses those of groups that are not selected.
    pub(super) async fn save_offsets(
        &mut self,
        old: &Client,
        steps: &[Step<'_>],
    ) -> Result<Vec<Note>, Error> {
        let topics = Vec::from_iter(steps.iter().map(|Step { pair, .. }| Topic {
            name: pair.old.name.clone(),
            partitions: pair.old.partitions,
            ..Topic::default()
        }));
        let read = PositionReader::default().read(old, &Selection::default(), &topics).await;
        let (offsets, unread) = read.map_err(Error::of_target)?;
        let mut notes = Vec::from_iter(unread.into_iter().map(|note| {
            let subject = format!("{} on the old primary", note.subject);
            Note {
                lack: note.lack,
                ..Note::new(subject, note.problem, "the saved offsets may be incomplete")
            }
        }));
        if !offsets.is_empty() {
            let json = serde_json::to_vec_pretty(&offsets).expect("texts and numbers can be encoded");
            let file = self.archive.save_offsets(&json).map_err(|error| {
                Error::Refused(format!(
                    "cannot save the committed offsets: {error}: nothing was replaced, and the topics stay read-only until the command is repeated"
                ))
            })?;
            notes.push(Note::new(
                "committed offsets",
                format!("those of the old primary are saved in {file}, since the new primary's replace them"),
                "use `ottla group reset` if a group has to return to one of them",
            ));
        }
        Ok(notes)
    }

    /// Returns the location of the backup, if one was made.
    pub(super) async fn back_up(&self, old: &Client, steps: &[Step<'_>]) -> Result<Option<String>, Error> {
        let replaced = steps.iter().filter(|step| step.replacement.is_some());
        let names: BTreeSet<String> = replaced.map(|step| step.pair.old.name.clone()).collect();
        let Some(directory) = self.backup_directory.filter(|_| !names.is_empty()) else { return Ok(None) };
        let cause = match before_failback(old, names, directory, self.observer).await {
            Ok(location) => return Ok(Some(location)),
            Err(error @ Error::Source(_)) if !error.is_unreadable() => return Err(error.of_target()),
            Err(Error::Source(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        Err(Error::Refused(format!(
            "cannot back up the topics that have to be replaced: {cause}: nothing was replaced, and the topics stay read-only. Fix that and \
             repeat the command, or add --no-backup to rely on the new primary alone until they are copied"
        )))
    }
}
