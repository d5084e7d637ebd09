//! The two ends of a copy. Each is a cluster or a backup, and retries what may pass by itself.

use std::collections::BTreeSet;
use std::ops::Range;

use async_trait::async_trait;
use tokio::sync::mpsc;

use crate::error::Error;
use crate::model::{Bounds, ByPartition, Catalog, Cut, MirrorRound, Partition, Position, Run, Tenure, Topic};
use crate::report::Note;

/// What is read, and never changed.
#[async_trait(?Send)]
pub(crate) trait Source {
    /// The selected topics, and the rights and quotas that go with them.
    async fn catalog(&self) -> Result<Catalog, Error>;

    /// `None` while the partition has no leader, or the connection to it is lost.
    fn tenure(&self, _: Partition<'_>) -> Option<Tenure> {
        None
    }

    /// The positions of the selected groups in these topics, and notes on those that cannot be read.
    async fn positions(&self, topics: &[Topic]) -> Result<(Vec<Position>, Vec<Note>), Error>;

    /// Fails with `Replaced` if a topic is gone, or no longer that of its `origin`.
    async fn bounds(&self, topics: &[Topic]) -> Result<ByPartition<Bounds>, Error>;

    /// The cuts, if the source is not live. `bounds` ends where they do then.
    fn cuts(&self) -> Option<ByPartition<Cut>>;

    /// Bytes of each partition's log, as far as known, for an estimate of the time left.
    async fn sizes(&self, topics: &[Topic]) -> ByPartition<u64>;

    /// Some batches that end after `from` and begin below `until`, aborted ones and markers included. `from < until`, `until` is at most
    /// the log's end, and `next > from`.
    async fn read(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error>;

    /// Whether `read` has returned nothing for some of these offsets because a running cluster could not read them.
    fn has_skipped(&self, _: Partition<'_>, _: Range<i64>) -> bool {
        false
    }
}

/// What a sink has of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Held {
    /// Each partition continues at the end of its bounds, which are all 0 in a new topic.
    Part(Vec<Bounds>),
    /// An earlier run has chosen these cuts, and has copied all but their tails. Each partition continues at the end of its bounds.
    Cut(Vec<Bounds>, Vec<Cut>),
    /// An earlier run has opened it with these ends. `is_written` if clients have written to it since. `starts` are its log start
    /// offsets now.
    Opened { starts: Vec<i64>, ends: Vec<i64>, is_written: bool },
}

/// Says that copies of a source were promoted, so that clients use the sink in its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Promoted {
    /// One of them.
    pub topic: String,
    /// The copies of that source that are still closed, and not being promoted.
    pub closed: BTreeSet<String>,
}

/// What is written.
#[async_trait(?Send)]
pub(crate) trait Sink {
    /// Whether a later copy continues this one. Then it takes all batches up to the end of a cut's tail, not only those of the cut.
    fn is_continued(&self) -> bool;

    /// A note that a source may have, and that asks for settings which the sink already has.
    async fn needless_note(&self) -> Option<Note> {
        None
    }

    /// What it has of each topic of the catalog, and what it cannot take. Changes nothing. Fails if a topic has other records.
    async fn inspect(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error>;

    /// Like `inspect`, but creates the topics, closed to clients' writes, takes them over from earlier runs, and stores settings and
    /// rights. It is called again when the catalog has changed, and then takes over only the topics that are new.
    async fn prepare(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error>;

    /// The topics that a later run has taken over or opened since `prepare`.
    async fn taken(&self) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    /// Whether copies of this cluster's topics were promoted, or are being promoted.
    async fn promoted(&self, _cluster_id: &str) -> Result<Option<Promoted>, Error> {
        Ok(None)
    }

    /// The time of a topic's last complete round, as of the last `inspect` or `prepare`.
    fn round_ms(&self, _: &Topic) -> Option<i64> {
        None
    }

    /// Remembers a round whose positions it has.
    async fn keep_round(&self, _: &MirrorRound) -> Result<(), Error> {
        Ok(())
    }

    /// Remembers that the topic may lack tombstones.
    async fn keep_missed_tombstones(&self, _: &Topic) -> Result<(), Error> {
        Ok(())
    }

    /// Stores the runs that continue the partition at `from`, until the channel is closed, and returns when they are durable. Afterwards
    /// it ends at the last `next`, and starts at the last `log_start` (at most at its end). One call at a time for each partition.
    async fn write(
        &self,
        partition: Partition<'_>,
        from: i64,
        runs: mpsc::Receiver<Run>,
    ) -> Result<(), Error>;

    /// Empties a partition of a sink that `is_continued`, since the source lacks records behind what earlier runs have copied. The cleaner
    /// may have removed a tombstone or a marker there, under settings that nobody has seen, and without it a deleted key would live on.
    fn rewind(&self, partition: Partition<'_>) {
        unreachable!("no later copy continues {partition}");
    }

    /// Reads what it holds, like [`Source::read`]. `inspect` comes before, `prepare` need not.
    async fn read_back(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error>;

    /// Stores positions, which point to records that it has. Positions that clients have committed there stay, except in a failback. The
    /// quotas of the catalog only take effect if it `is_last`.
    async fn commit(&self, positions: &[Position], is_last: bool) -> Result<Vec<Note>, Error>;

    /// Remembers the cuts before a tail is written: a tail has gaps, after which a copy cannot go on to a later cut.
    async fn keep_cuts(&self, cuts: &ByPartition<Cut>) -> Result<(), Error>;

    /// Remembers what the copy lacks. It is called just before `finish`.
    fn keep_omissions(&self, _: Vec<Note>) {}

    /// Opens these topics, or makes the backup complete. Fails if a partition ends elsewhere than its cut, or has an open transaction.
    async fn finish(&self, cuts: &ByPartition<Cut>) -> Result<(), Error>;
}
