//! The backups at a place, by number.
//!
//! A run takes its number by creating `backups/N.begun`. `N.json`, the manifest, makes the backup complete. `N.done` follows, so that a
//! lost manifest is not taken for that of a run that was interrupted.

use std::collections::BTreeMap;

use super::manifest::{MANIFEST_BYTES_MAX, Manifest, Unreadable};
use super::place::Place;
use crate::error::Error;
use crate::report::Note;

const DIRECTORY: &str = "backups";
const BEGUN: &str = "begun";
const MANIFEST: &str = "json";
const DONE: &str = "done";
/// How many numbers other runs may take away before one gives up.
const TRIES_MAX: u64 = 100;

pub(super) struct History {
    pub place: Place,
    pub backups: BTreeMap<u64, Traces>,
}

/// What the listing tells of a backup.
#[derive(Clone, Copy, Default)]
pub(super) struct Traces {
    /// 0 if it is not known.
    pub begun_ms: i64,
    pub is_finished: bool,
}

fn file(number: u64, extension: &str) -> String {
    format!("{DIRECTORY}/{number:08}.{extension}")
}

/// A time in ms since 1970, for people.
pub(crate) fn time(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms).map_or_else(|_| format!("@{ms}"), |time| time.to_string())
}

/// Whether a backup was ever begun there.
pub(crate) async fn has_backups(place: &Place) -> Result<bool, Error> {
    Ok(!History::read(place).await?.backups.is_empty())
}

impl History {
    pub(super) async fn read(place: &Place) -> Result<History, Error> {
        let mut backups = BTreeMap::<u64, Traces>::new();
        for entry in place.list(DIRECTORY).await? {
            let Some((number, extension)) = entry.name.split_once('.') else { continue };
            let Some(number) = number.parse::<u32>().ok().filter(|_| number.len() == 8).map(u64::from) else {
                continue;
            };
            match extension {
                BEGUN => backups.entry(number).or_default().begun_ms = entry.modified_ms,
                MANIFEST | DONE => backups.entry(number).or_default().is_finished = true,
                _ => {}
            }
        }
        Ok(History { place: place.clone(), backups })
    }

    /// Like `read`, for those who need a backup.
    pub(super) async fn read_some(place: &Place) -> Result<History, Error> {
        let history = History::read(place).await?;
        if history.backups.is_empty() {
            return Err(Error::NotFound(format!("there is no backup at {place}")));
        }
        Ok(history)
    }

    /// Oldest first.
    pub(super) fn finished(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.backups.iter().filter(|(_, traces)| traces.is_finished).map(|(number, _)| *number)
    }

    pub(super) fn next_number(&self) -> u64 {
        self.backups.last_key_value().map_or(1, |(number, _)| number + 1)
    }

    /// The finished backup that was asked for, or the last one.
    pub(super) fn choose(&self, asked: Option<u64>) -> Result<u64, Error> {
        let place = &self.place;
        let number = asked.or_else(|| self.finished().next_back()).unwrap_or(self.next_number() - 1);
        match self.backups.get(&number) {
            Some(traces) if traces.is_finished => Ok(number),
            Some(_) => Err(Error::NotFound(format!(
                "backup {number} at {place} is incomplete; the next `ottla backup` resumes it"
            ))),
            None => Err(Error::NotFound(format!(
                "there is no backup {number} at {place}; --list shows the available backups"
            ))),
        }
    }

    /// Tells if the newest backup is not finished, to one who has not asked for a certain one.
    pub(super) fn unfinished_note(&self, used: u64) -> Option<Note> {
        let (number, _) = self.backups.last_key_value().filter(|(_, traces)| !traces.is_finished)?;
        Some(Note::new(
            format!("backup {number}"),
            format!("it is incomplete, so backup {used} is used"),
            "unless it is still running, run `ottla backup` again to resume it",
        ))
    }

    /// Fails with `Damaged`, or with `Refused` for a newer version.
    pub(super) async fn manifest(&self, number: u64) -> Result<Manifest, Error> {
        let name = file(number, MANIFEST);
        let read = self.place.read(&name, MANIFEST_BYTES_MAX).await?.map_err(Unreadable::Damaged);
        read.and_then(|file| Manifest::decode(&file, number)).map_err(|why| match why {
            Unreadable::Damaged(flaw) => Error::Damaged(vec![format!("{name} {flaw}")]),
            Unreadable::Newer(version) => Error::Refused(format!(
                "backup {number} at {} has format version {version}: use the newer version of ottla that created it",
                self.place
            )),
        })
    }

    /// Takes a number that no other run has.
    pub(super) async fn begin(&self) -> Result<u64, Error> {
        for number in self.next_number()..self.next_number() + TRIES_MAX {
            if self.place.mark(&file(number, BEGUN)).await? {
                return Ok(number);
            }
        }
        Err(Error::Refused(format!("more than {TRIES_MAX} other backups to {} have just begun", self.place)))
    }

    /// Tells if another run could take the number that `begin` has given, by trying that.
    pub(super) async fn overlap_note(&self, number: u64) -> Result<Option<Note>, Error> {
        let is_given_twice = match self.place.mark(&file(number, BEGUN)).await {
            // A bucket may forbid overwriting in its own way.
            Err(Error::Refused(_)) => false,
            marked => marked?,
        };
        Ok(is_given_twice.then(|| {
            Note::new(
                self.place.to_string(),
                "the server ignores If-None-Match, or AWS_CONDITIONAL_PUT is disabled, so two runs at once are unsafe there",
                "start a backup to this location only when the previous one has ended",
            )
        }))
    }

    pub(super) async fn complete(&self, manifest: Manifest) -> Result<(), Error> {
        let (number, contents) = (manifest.number, manifest.encode());
        if contents.len() as u64 > MANIFEST_BYTES_MAX {
            return Err(Error::Refused(
                "the selection is too large for one backup: divide the topics among several locations".into(),
            ));
        }
        self.place.write(&file(number, MANIFEST), contents.into()).await?;
        self.place.mark(&file(number, DONE)).await.map(drop)
    }
}
