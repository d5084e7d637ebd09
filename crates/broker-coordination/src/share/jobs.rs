//! Carries out what a share group wants of the share coordinators: see [`ShareTask`].

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::share::SharePartitionKey;
use ottla_cluster::share::state::{NO_ROOM, Operation};
use ottla_groups::{Client, Refusal, Reply, Request, ShareJob, ShareTask};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::persister::Persister;
use crate::limits::{SHARE_JOB_PAUSE, SHARE_JOB_TURN_MAX, SHARE_JOB_WORK_MAX};
use crate::peers::Peers;
use crate::shards::groups::{Groups, unexpected_reply};
use crate::shards::key_of;

#[derive(Clone)]
pub struct ShareJobs {
    pub partitions: Arc<Partitions>,
    pub groups: Arc<Groups>,
    pub persister: Arc<Persister>,
    pub peers: Arc<Peers>,
}

/// What became of each part of a job; NONE if it is done.
#[derive(Debug, Default)]
pub struct JobOutcome {
    pub deletions: BTreeMap<Uuid, ErrorCode>,
    pub initializations: BTreeMap<(Uuid, i32), ErrorCode>,
}

impl ShareJobs {
    /// Starts at once, and goes on if the future is dropped: the group's next job has to wait for the end of this one.
    pub fn run(
        &self,
        client: &Client,
        group_id: &Str,
        task: ShareTask,
    ) -> impl Future<Output = Result<JobOutcome, Refusal>> + use<> {
        let (sender, outcome) = oneshot::channel();
        let (jobs, client, group_id) = (self.clone(), client.detached(), group_id.detached());
        // Nobody may be waiting.
        self.peers.spawn(async move { drop(sender.send(jobs.carry_out(&client, &group_id, task).await)) });
        async { outcome.await.unwrap_or_else(|_| Err(ErrorCode::NotCoordinator.into())) }
    }

    async fn carry_out(
        &self,
        client: &Client,
        group_id: &Str,
        task: ShareTask,
    ) -> Result<JobOutcome, Refusal> {
        let mut job = self.begin(client, group_id, task).await?;
        let deadline = Instant::now() + SHARE_JOB_WORK_MAX;
        let key =
            |(topic_id, partition)| SharePartitionKey { group_id: group_id.clone(), topic_id, partition };
        let mut outcome = JobOutcome::default();
        if !job.initializations.is_empty() || !job.deletions.is_empty() {
            self.persister.create_topic().await;
        }

        let deleted: Vec<_> =
            job.deletions.iter().flat_map(|(id, count)| (0..*count).map(|index| (*id, index))).collect();
        let asked = deleted.iter().map(|partition| (key(*partition), Operation::Delete)).collect();
        outcome.deletions = job.deletions.keys().map(|id| (*id, ErrorCode::None)).collect();
        let mut failure = None;
        for ((id, _), reply) in deleted.iter().zip(self.persister.ask_all(asked, deadline).await) {
            if let Err(code) = reply {
                outcome.deletions.insert(*id, code);
                job.deletions.remove(id);
                failure = Some(code);
            }
        }

        let state_epoch = job.state_epoch;
        let asked = job.initializations.iter();
        let asked = asked.map(|(partition, &start_offset)| {
            (key(*partition), Operation::Initialize { state_epoch, start_offset })
        });
        let replies = match failure {
            Some(code) => vec![Err(code); job.initializations.len()],
            None => self.persister.ask_all(asked.collect(), deadline).await,
        };
        let codes = replies.into_iter().map(|reply| reply.err().unwrap_or(ErrorCode::None));
        outcome.initializations = job.initializations.keys().copied().zip(codes).collect();
        job.initializations.retain(|partition, _| outcome.initializations[partition] == ErrorCode::None);
        job.is_refused = outcome.initializations.values().any(|code| *code == NO_ROOM);
        if job.is_refused {
            let what = format_args!(
                "partitions of share group {:?} get no state, since a share coordinator's memory is full: delete unused \
                 share groups, or raise ottla.groups.bytes.max",
                group_id.as_str()
            );
            self.partitions.metrics.refusals.note(BudgetKind::ShareState, Some(&key_of(client)), what);
        }

        self.ask(client, group_id, ShareTask::Finish(job)).await?;
        Ok(outcome)
    }

    /// Waits briefly for the end of the group's previous job.
    async fn begin(&self, client: &Client, group_id: &Str, task: ShareTask) -> Result<ShareJob, Refusal> {
        let deadline = Instant::now() + SHARE_JOB_TURN_MAX;
        loop {
            match self.ask(client, group_id, task.clone()).await {
                Err(refusal)
                    if refusal.code == ErrorCode::CoordinatorLoadInProgress && Instant::now() < deadline =>
                {
                    tokio::time::sleep(SHARE_JOB_PAUSE).await;
                }
                begun => return begun,
            }
        }
    }

    async fn ask(&self, client: &Client, group_id: &Str, task: ShareTask) -> Result<ShareJob, Refusal> {
        let request = Request::ShareTask { group_id: group_id.clone(), task };
        match self.groups.ask_to_store(&self.partitions.image(), group_id, client, request).ready().await? {
            Reply::ShareJob(job) => job,
            other => unexpected_reply("a task of a share group", &other),
        }
    }
}
