//! Runs what `ottla tier` asks for. An operation may read terabytes, so it outlasts its request: the client repeats that until it gets the
//! result. An operation for which nobody asks any more is dropped.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ottla_drivers::tiering::{Host as _, Inspection, Report, inspect};
use ottla_protocol::generated::ErrorCode;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::Key;
use super::host::BrokerHost;
use super::ownership::OwnerChecks;
use super::rounds::is_overtaken;

/// Each holds an object in memory. Further ones wait.
const RUNNING_MAX: usize = 8;
const ANSWER_MAX: Duration = Duration::from_secs(1);
const UNASKED_MAX: Duration = Duration::from_secs(60);
/// Longer than a start or a claim withholds the permit.
const PERMIT_WAIT_MAX: Duration = Duration::from_secs(150);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TierOperation {
    Claim,
    Inspect(Key, Inspection),
}

pub type Outcome = Result<Report, (ErrorCode, String)>;

struct Asked {
    /// Until the operation has begun.
    sender: Option<watch::Sender<Option<Outcome>>>,
    outcome: watch::Receiver<Option<Outcome>>,
    last: Instant,
}

#[derive(Default)]
pub struct Operations {
    /// A leaf.
    asked: Mutex<BTreeMap<TierOperation, Asked>>,
    added: Notify,
}

impl Operations {
    /// Begins the operation unless it runs. `None` if it has not ended within a moment.
    pub async fn ask(&self, operation: TierOperation) -> Option<Outcome> {
        let Some(mut outcome) = self.join(operation) else {
            sleep(ANSWER_MAX).await;
            return None;
        };
        let ended = timeout(ANSWER_MAX, outcome.wait_for(Option::is_some)).await.ok()?.ok()?.clone();
        self.asked().remove(&operation);
        ended
    }

    fn join(&self, operation: TierOperation) -> Option<watch::Receiver<Option<Outcome>>> {
        let mut all = self.asked();
        if all.len() >= RUNNING_MAX && !all.contains_key(&operation) {
            return None;
        }
        let asked = all.entry(operation).or_insert_with(|| {
            self.added.notify_one();
            let (sender, outcome) = watch::channel(None);
            Asked { sender: Some(sender), outcome, last: Instant::now() }
        });
        asked.last = Instant::now();
        Some(asked.outcome.clone())
    }

    pub(super) async fn run(&self, host: &BrokerHost, checks: &OwnerChecks) {
        let mut running = FuturesUnordered::new();
        loop {
            self.asked().retain(|_, asked| asked.last.elapsed() < UNASKED_MAX);
            for (&operation, asked) in &mut *self.asked() {
                let Some(sender) = asked.sender.take() else { continue };
                running.push(async move {
                    // An operation may be dropped at any await.
                    tokio::select! {
                        outcome = Box::pin(carry_out(host, checks, operation)) => drop(sender.send_replace(Some(outcome))),
                        () = sender.closed() => {}
                    }
                });
            }
            let has_any = !self.asked().is_empty();
            // All branches are cancel-safe.
            tokio::select! {
                Some(()) = running.next() => {}
                () = self.added.notified() => {}
                () = sleep(ANSWER_MAX), if has_any => {}
            }
        }
    }

    fn asked(&self) -> MutexGuard<'_, BTreeMap<TierOperation, Asked>> {
        self.asked.lock().expect("no code panics while it holds the operations")
    }
}

async fn carry_out(host: &BrokerHost, checks: &OwnerChecks, operation: TierOperation) -> Outcome {
    let TierOperation::Inspect(key @ (topic_id, index), inspection) = operation else {
        return checks.claim().await.map(|()| Report::default()).map_err(refusal);
    };
    if inspection.repairs {
        await_permit(host).await.map_err(refusal)?;
        host.remote.rewrite_schemas.notify_one();
    }
    let served = host.partitions.topics.get(topic_id);
    let job = served.and_then(|topic| {
        Some(topic.tiering.as_ref()?.job(&host.remote, topic.partition(index).ok()?.clone()))
    });
    let not_leader =
        || (ErrorCode::NotLeaderOrFollower, "this broker does not lead the partition".to_owned());
    let job = job.ok_or_else(not_leader)?;
    let report = inspect(host, &job, inspection)
        .await
        .map_err(|error| if is_overtaken(&error) { not_leader() } else { refusal(error.to_string()) })?;
    for flaw in &report.flaws {
        if let Some(offset) = flaw.offset {
            host.remote.unreadable.note(job.partition.key(), offset, &flaw.text);
        }
    }
    host.remote.unreadable.read_again(host, Some(key)).await;
    Ok(report)
}

/// Clients do not retry this code.
fn refusal(why: String) -> (ErrorCode, String) {
    (ErrorCode::PolicyViolation, why)
}

async fn await_permit(host: &BrokerHost) -> Result<(), String> {
    // Another broker may have made a claim just now.
    host.controller
        .alter_bucket_owner(None)
        .await
        .map_err(|code| format!("the controller does not answer: {}", code.name()))?;
    let (claims, mut verdicts) =
        (host.partitions.image().bucket_owner().claims, host.remote.store.verdict.subscribe());
    let permitted = async {
        while !(host.permit().may_write && host.permit().claims >= claims) {
            verdicts.changed().await.expect("the host has the sender");
        }
    };
    timeout(PERMIT_WAIT_MAX, permitted).await.map_err(|_| {
        host.remote
            .ownership_problem()
            .unwrap_or_else(|| "the owner mark of the bucket is not being renewed".to_owned())
    })
}
