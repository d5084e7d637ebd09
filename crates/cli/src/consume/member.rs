//! `consume --group`: reads as a member of a group, and commits what has been written.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::FutureExt;
use futures_util::future::FusedFuture;
use ottla_admin::offset_spec::OffsetSpec;
use ottla_client_sdk::{
    Client, ConsumerOptions, GroupConsumer, GroupHandle, GroupProtocol, RebalanceListener, StartAt,
    TopicPartition,
};
use tokio::sync::{mpsc, oneshot};

use super::{ConsumeArgs, LOOK_EVERY, Protocol, RecordPrinter};
use crate::output::remark;
use crate::session::stopped;

/// How often a member commits what it has written.
const COMMIT_EVERY: Duration = Duration::from_secs(5);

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
    let done = read_as_member(&mut member, printer, commit_requests, &is_assigned).await;
    member.close().await?;
    done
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

/// Prints records, also during a commit. Only commits records that have left this process, since the reader of the
/// output may be gone (`| head`).
async fn read_as_member(
    member: &mut GroupConsumer,
    printer: &mut RecordPrinter<'_>,
    mut commit_requests: mpsc::Receiver<oneshot::Sender<()>>,
    is_assigned: &AtomicBool,
) -> Result<bool> {
    let mut stop = pin!(stopped());
    let mut is_interrupted = false;
    let mut look = tokio::time::interval(LOOK_EVERY);
    let handle = member.handle().clone();
    // At first there is nothing to commit.
    let mut commit = pin!(handle.commit().fuse());
    let mut commit_again = tokio::time::interval(COMMIT_EVERY);
    let mut requester: Option<oneshot::Sender<()>> = None;
    while printer.remaining != Some(0) {
        // All are cancel-safe: `recv` loses no record. A commit is polled first, so that it uses the positions at the
        // time of the flush.
        tokio::select! {
            biased;
            () = &mut stop => {
                is_interrupted = true;
                break;
            }
            Some(done) = commit_requests.recv() => {
                printer.out.flush()?;
                commit.set(handle.commit().fuse());
                requester = Some(done);
            }
            committed = &mut commit => {
                // The next commit includes these positions.
                committed.unwrap_or_else(|error| remark(&format!("ottla: {error}")));
                // The requester may be gone.
                let _told = requester.take().map(|done| done.send(()));
                commit_again.reset();
            }
            _ = commit_again.tick(), if commit.is_terminated() => {
                printer.out.flush()?;
                commit.set(handle.commit().fuse());
            }
            record = member.recv() => match record {
                Ok(record) => {
                    printer.add(&record).await?;
                }
                Err(error) if error.is_retriable() => remark(&format!("ottla: {error}; retrying")),
                Err(error) => return Err(error.into()),
            },
            _ = look.tick() => {
                if printer.on_idle(is_assigned.load(Ordering::Relaxed))? {
                    printer.on_idle_exit(handle.assignment()).await;
                    break;
                }
            }
        }
    }
    printer.out.flush()?;
    handle
        .commit()
        .await
        .context("the final offset commit failed, so the last records will be read again")?;
    Ok(is_interrupted)
}
