//! Copies between any two ends, in one task, and knows nothing of clusters or files.
//!
//! It keeps nothing between runs: the sink tells how far a copy has come, so that a run may end at any point. `ledger` has that for one
//! run. `finishing` has the order of steps, `transfer` and `comparison` do them. A `mirror` uses those for each partition on its own.

mod compacted;
mod comparison;
mod finishing;
mod ledger;
mod meter;
pub(crate) mod mirror;
mod notes;
mod rate;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod tombstones;
mod transfer;

use self::ledger::Ledger;
use self::meter::Meter;
use self::notes::Notes;
use self::rate::Rate;
use crate::ends::{Sink, Source};
use crate::error::Error;
use crate::model::{Partition, Run};
use crate::options::{Mode, Options};
use crate::report::{Note, Observer, Summary};

/// Each has a run being read, one in its channel, and what the sink holds.
pub(crate) const PARTITIONS_AT_ONCE: usize = 8;
/// A backup ends even if topics come and go all the time: it fails after it has left out so many.
const DELETED_MAX: usize = 1000;

/// Both ends, and what all steps between them share.
pub(crate) struct Link<'a> {
    pub source: &'a dyn Source,
    sink: &'a dyn Sink,
    rate: Rate,
    pub meter: Meter<'a>,
    pub notes: Notes<'a>,
}

impl<'a> Link<'a> {
    fn new(
        source: &'a dyn Source,
        sink: &'a dyn Sink,
        options: &Options,
        observer: &'a dyn Observer,
    ) -> Self {
        let rate = Rate::new(options.bytes_per_second);
        Link { source, sink, rate, meter: Meter::new(observer), notes: Notes::new(observer) }
    }

    /// Reads the source within the rate limit.
    pub(crate) async fn read(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        let _turn = self.rate.turn().await;
        let run = self.source.read(partition, from, until).await?;
        self.rate.pay(run.batches.len()).await;
        Ok(run)
    }
}

pub(crate) async fn run(
    source: &dyn Source,
    sink: &dyn Sink,
    mode: Mode,
    options: &Options,
    observer: &dyn Observer,
) -> Result<Summary, Error> {
    let link = Link::new(source, sink, options, observer);
    link.notes.needless.replace(sink.needless_note().await);
    let steps = async {
        if mode.needs_idle_source() && !options.is_dry_run {
            finishing::check_quiet(&link, mode).await?;
        }
        let (mut ledger, mut deleted_count) = (Ledger::new(mode, options.is_dry_run), 0);
        let groups = loop {
            match copy_topics(&link, &mut ledger, mode, options).await {
                Err(Error::Replaced(name)) if link.sink.is_continued() && deleted_count < DELETED_MAX => {
                    deleted_count += 1;
                    ledger.forget(&name);
                    link.notes.tell([Note::new(
                        format!("topic {name}"),
                        "it was deleted on the source while it was copied, and is not in this backup",
                        "earlier backups still contain it; if the topic is recreated, the next backup includes it",
                    )]);
                }
                groups => break groups?,
            }
        };
        link.meter.report();
        Ok(ledger.summary(groups, link.notes.all()))
    };
    // Neither is polled again after the other has ended.
    tokio::select! {
        biased;
        never = link.meter.keep_reporting() => match never {},
        summary = steps => summary,
    }
}

/// Returns the number of groups.
async fn copy_topics(
    link: &Link<'_>,
    ledger: &mut Ledger,
    mode: Mode,
    options: &Options,
) -> Result<usize, Error> {
    ledger.admit(link, link.source.catalog().await?).await?;
    match mode {
        _ if options.is_dry_run => finishing::rehearse(link, ledger).await,
        Mode::Follow => unreachable!("only the dry run of a mirror comes here"),
        Mode::Once | Mode::Whole | Mode::Finish => finishing::finish(link, ledger, mode, options).await,
    }
}
