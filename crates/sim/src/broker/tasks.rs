//! Runs a process's futures: each is polled when the reply to its call has come, and all end with the process.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ottla_cluster::image::PartitionTier;
use ottla_cluster::tiering::{TierChange, TierRequest, alter_tiers_request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_tiers::AlterTiersResponse;

use super::port::{Call, Port, Reply};
use super::tiering::Finished;
use super::{PendingControl, Process};
use crate::bucket;
use crate::env::Env;
use crate::message::{ControlRequest, Correlation, Timer};

/// Time within which a change has to be answered and applied.
const ALTER_TIMEOUT_US: u64 = 700_000;

/// A future that waits for a reply.
pub(super) struct Task {
    future: Pin<Box<dyn Future<Output = Finished>>>,
    port: Arc<Port>,
    /// A change that the controller has accepted, and that this broker's metadata lacks.
    accepted: Option<TierRequest>,
}

impl Process {
    pub(super) fn spawn<F>(&mut self, env: &mut Env, make: impl FnOnce(Arc<Port>) -> F)
    where
        F: Future<Output = Finished> + 'static,
    {
        let port = Arc::new(Port::new(env.random.fork()));
        self.poll(env, Task { future: Box::pin(make(port.clone())), port, accepted: None });
    }

    /// Does nothing if the call has had its reply.
    pub(super) fn resume(&mut self, env: &mut Env, call: Correlation, reply: Reply) {
        let Some(task) = self.tasks.remove(&call) else { return };
        task.port.exchange().reply = Some(reply);
        self.poll(env, task);
    }

    fn poll(&mut self, env: &mut Env, mut task: Task) {
        task.port.exchange().now_ms = self.wall_ms(env);
        if let Poll::Ready(finished) = task.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return self.finish(env, finished);
        }
        let call = task.port.exchange().call.take().expect("a future only waits for its call");
        let number = match call {
            Call::Bucket(request) => {
                let number = env.correlation();
                bucket::send(env, (self.address(), self.life), number, request);
                number
            }
            Call::Alter(request) => self.alter_tier(env, request),
            Call::Pause => {
                let (number, is_long) = (env.correlation(), !env.is_healed && env.random.one_in(20));
                let after_us = env.random.below(if is_long { 1_000_000 } else { 5000 });
                self.wait(env, after_us, Timer::Resume(number));
                number
            }
        };
        self.tasks.insert(number, Task { accepted: None, ..task });
    }

    pub(super) fn alter_tier(&mut self, env: &mut Env, change: TierRequest) -> Correlation {
        env.trace.tell(|| format!("broker {} asks for {change:?}", self.id));
        let request = alter_tiers_request(self.id, self.epoch, std::slice::from_ref(&change), &[]);
        let call = self.ask_controller(env, ControlRequest::Tiers(request), PendingControl::Tier(change));
        self.wait(env, ALTER_TIMEOUT_US, Timer::AlterLate(call));
        call
    }

    pub(super) fn tier_altered(
        &mut self,
        env: &mut Env,
        call: Correlation,
        change: TierRequest,
        response: &AlterTiersResponse,
    ) {
        let own = response.results.first().map(|result| result.error_code);
        let code = own.filter(|_| response.error_code == 0).unwrap_or(response.error_code);
        if code != 0 {
            env.trace.count("tier refusals");
            let code = ErrorCode::from_code(code).expect("the controller's codes are known");
            self.resume(env, call, Reply::Altered(Err(code)));
        } else if let Some(task) = self.tasks.get_mut(&call) {
            task.accepted = Some(change);
            self.resume_applied(env);
        }
    }

    pub(super) fn alter_timed_out(&mut self, env: &mut Env, call: Correlation) {
        self.controls.remove(&call);
        self.resume(env, call, Reply::Altered(Err(ErrorCode::RequestTimedOut)));
    }

    /// Continues the futures whose changes this broker has applied.
    pub(super) fn resume_applied(&mut self, env: &mut Env) {
        let is_applied = |request: &TierRequest| {
            let topic = self.image.topic_by_id(&request.topic_id);
            topic
                .and_then(|topic| topic.tier(request.partition))
                .is_some_and(|tier| has(&tier, &request.change))
        };
        let applied = self.tasks.iter().filter(|(_, task)| task.accepted.as_ref().is_some_and(is_applied));
        for call in applied.map(|(call, _)| *call).collect::<Vec<_>>() {
            self.resume(env, call, Reply::Altered(Ok(())));
        }
    }
}

fn has(tier: &PartitionTier, change: &TierChange) -> bool {
    match change {
        TierChange::RaiseStart(start) => tier.log_start >= *start,
        TierChange::Commit { uploaded, .. } => {
            tier.uploaded.is_some_and(|it| it.revision >= uploaded.revision)
        }
        TierChange::Swept { revision } => {
            tier.uploaded.is_some_and(|it| it.revision > *revision || !it.has_garbage)
        }
    }
}
