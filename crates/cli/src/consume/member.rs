//! `consume --group`: reads as a member of a group, and commits what the reader of the output has taken.

use std::collections::{BTreeMap, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::FutureExt;
use futures_util::future::FusedFuture;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::offset_spec::OffsetSpec;
use ottla_admin::omissions;
use ottla_client_sdk::{
    Admin, Client, ConsumerOptions, Error, GroupConsumer, GroupHandle, GroupProtocol, Isolation, Position,
    RebalanceListener, StartAt, TopicPartition,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::output::abandons_reader;
use super::{ConsumeArgs, LOOK_EVERY, Protocol, RecordPrinter};
use crate::output::remark;
use crate::session::stopped;

/// How often a member commits what it has written.
const COMMIT_EVERY: Duration = Duration::from_secs(5);
/// A member commits sooner after this many records. A full pipe and the output buffer hold fewer.
const UNCOMMITTED_MAX: usize = 400_000;

/// Reads what the group assigns; returns true if a signal has interrupted that.
pub(super) async fn run(
    args: &ConsumeArgs,
    options: ConsumerOptions,
    client: &Client,
    printer: &mut RecordPrinter<'_>,
) -> Result<bool> {
    let start = match args.from {
        None | Some(OffsetSpec::Beginning) => StartAt::Beginning,
        Some(OffsetSpec::End) => StartAt::End,
        Some(_) => {
            bail!(
                "with --group, --from must be beginning or end: use `ottla group reset` to set the group's offsets"
            )
        }
    };
    let group = args.group.as_deref().unwrap_or_default();
    for topic in &args.topics {
        // The group would silently wait for a missing topic.
        client.topic(topic).await?;
    }
    report_deleted(&client.admin(), group, &args.topics).await;
    let (request_commit, commit_requests) = mpsc::channel(1);
    let is_assigned = Arc::new(AtomicBool::new(false));
    let listener = Listener { is_assigned: is_assigned.clone(), commit_requests: request_commit };
    let options = options.start_at(start).group(group).subscribe(args.topics.iter().map(String::as_str));
    let protocol = match args.group_protocol {
        None | Some(Protocol::Classic) => GroupProtocol::Classic,
        Some(Protocol::Consumer) => GroupProtocol::Consumer,
    };
    let mut member: GroupConsumer =
        options.protocol(protocol).commit_every(None).listener(listener).start()?;
    let mut unread = Unread::default();
    let read = read_as_member(&mut member, printer, &mut unread, commit_requests, &is_assigned).await;
    let done = match read.and_then(|is_interrupted| printer.check_search().map(|()| is_interrupted)) {
        Ok(is_interrupted) => (unread.commit(&member).await.map(|()| is_interrupted))
            .context("the final offset commit failed, so the last records will be read again"),
        Err(error) => {
            // Without an offset, a new group that starts at the end would skip these records in its next run.
            if start == StartAt::End && !unread.0.is_empty() {
                unread
                    .commit(&member)
                    .await
                    .context("the offsets of the unread records were not committed")?;
            }
            Err(error)
        }
    };
    member.close().await?;
    done
}

/// Reports the records that were deleted before the group had read them. The consumer skips them.
async fn report_deleted(admin: &Admin, group: &str, topics: &[String]) {
    // Joining the group has the better message for any error.
    let Some(mut committed) = briefly(PATIENCE, admin.describe_committed_offsets(group)).await else {
        return;
    };
    committed.retain(|place, _| topics.iter().any(|topic| topic == place.topic.as_str()));
    let wanted = Vec::from_iter(committed.keys().map(|place| (place.clone(), Position::Beginning)));
    let starts = briefly(PATIENCE, admin.find_offsets(&wanted, Isolation::Uncommitted)).await;
    for (place, start) in starts.unwrap_or_default() {
        let (first, last) = (committed[&place].offset, start.offset - 1);
        if first <= last {
            omissions::report(format!(
                "{place}: offsets {first} to {last} were deleted before the group had read them"
            ));
        }
    }
}

/// Notes whether the group has assigned partitions, even if there are none, and requests a commit before partitions are
/// taken away.
struct Listener {
    is_assigned: Arc<AtomicBool>,
    commit_requests: mpsc::Sender<oneshot::Sender<()>>,
}

impl RebalanceListener for Listener {
    fn assigned(&self, _partitions: &[TopicPartition]) {
        self.is_assigned.store(true, Ordering::Relaxed);
    }

    fn revoked<'a>(
        &'a self,
        _group: &'a GroupHandle,
        _partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        self.is_assigned.store(false, Ordering::Relaxed);
        Box::pin(async {
            let (done, is_done) = oneshot::channel();
            if self.commit_requests.send(done).await.is_ok() {
                // If the reader has ended, it has committed or was unable to.
                let _ended = is_done.await;
            }
        })
    }

    fn lost(&self, _partitions: &[TopicPartition]) {
        self.is_assigned.store(false, Ordering::Relaxed);
    }
}

/// The records that are not known to have been read from the output, each with the number of bytes up to its end.
#[derive(Default)]
struct Unread(VecDeque<(u64, TopicPartition, i64)>);

impl Unread {
    fn remove_read(&mut self, read_bytes: u64) {
        self.0.drain(..self.0.partition_point(|(end, ..)| *end <= read_bytes));
    }

    /// Commits each partition up to its first unread record. The result must be polled before the next record is received.
    fn commit(&self, member: &GroupConsumer) -> impl Future<Output = Result<(), Error>> + use<> {
        let handle = member.handle().clone();
        let offsets = (!self.0.is_empty()).then(|| {
            let mut firsts = BTreeMap::new();
            for (_, place, offset) in &self.0 {
                firsts.entry(place).or_insert(*offset);
            }
            Vec::from_iter(handle.assignment().into_iter().filter_map(|place| {
                let offset = firsts.get(&place).copied().or_else(|| member.reader().position(&place))?;
                Some((place, offset))
            }))
        });
        async move {
            match offsets {
                Some(offsets) => handle.commit_offsets(&offsets).await,
                None => handle.commit().await,
            }
        }
    }
}

/// Prints records, also during a commit. After the last one, it stays in the group until the output has been read.
async fn read_as_member(
    member: &mut GroupConsumer,
    printer: &mut RecordPrinter<'_>,
    unread: &mut Unread,
    mut commit_requests: mpsc::Receiver<oneshot::Sender<()>>,
    is_assigned: &AtomicBool,
) -> Result<bool> {
    let mut stop = pin!(stopped());
    let mut look = tokio::time::interval(LOOK_EVERY);
    // At first there is nothing to commit.
    let mut commit = pin!(unread.commit(member).fuse());
    let mut commit_again = tokio::time::interval(COMMIT_EVERY);
    let mut requester: Option<oneshot::Sender<()>> = None;
    let (mut is_idle, mut finished_at) = (false, None);
    loop {
        if finished_at.is_none() && (is_idle || printer.remaining == Some(0)) {
            finished_at = Some(Instant::now());
            unread.remove_read(printer.out.drain(true).await?);
        }
        let is_finished = finished_at.is_some();
        if is_finished && unread.0.is_empty() {
            return Ok(false);
        }
        // All are cancel-safe: `recv` loses no record. A commit is polled first, so that it uses the positions at the
        // time of the flush.
        tokio::select! {
            biased;
            () = &mut stop => {
                unread.remove_read(printer.out.drain(true).await?);
                return Ok(true);
            }
            Some(done) = commit_requests.recv() => {
                printer.check_search()?;
                unread.remove_read(printer.out.drain(is_finished).await?);
                commit.set(unread.commit(member).fuse());
                requester = Some(done);
            }
            committed = &mut commit => {
                // The next commit includes these positions.
                committed.unwrap_or_else(|error| remark(&format!("ottla: {error}")));
                // The requester may be gone.
                let _told = requester.take().map(|done| done.send(()));
                commit_again.reset();
                if unread.0.len() >= UNCOMMITTED_MAX {
                    commit_again.reset_after(LOOK_EVERY);
                }
            }
            _ = commit_again.tick(), if commit.is_terminated() => {
                printer.check_search()?;
                unread.remove_read(printer.out.read_bytes(is_finished)?);
                commit.set(unread.commit(member).fuse());
            }
            record = member.recv() => match record {
                Ok(record) => {
                    let place = TopicPartition { topic: record.topic_name().clone(), partition: record.partition() };
                    if is_finished {
                        // A member that stops asking for records loses its partitions, so this one is put back instead.
                        // Both only fail for a partition that has been revoked, which is not committed any more.
                        let _moved = member.reader().seek(&place, Position::Offset(record.offset()));
                        let _paused = member.reader().pause(&place);
                        continue;
                    }
                    let printed = printer.add(&record).await;
                    unread.0.push_back((printer.out.written_bytes(), place, record.offset()));
                    printed?;
                    if unread.0.len() == UNCOMMITTED_MAX {
                        commit_again.reset_immediately();
                    }
                }
                Err(error) if error.is_retriable() => remark(&format!("ottla: {error}; retrying")),
                Err(error) => return Err(error.into()),
            },
            _ = look.tick() => {
                if let Some(since) = finished_at {
                    let read_bytes = printer.out.read_bytes(true)?;
                    unread.remove_read(read_bytes);
                    if !unread.0.is_empty() && abandons_reader(read_bytes, since) {
                        return Ok(false);
                    }
                } else if printer.on_idle(is_assigned.load(Ordering::Relaxed))? {
                    printer.on_idle_exit(member.handle().assignment()).await;
                    is_idle = true;
                }
            }
        }
    }
}
