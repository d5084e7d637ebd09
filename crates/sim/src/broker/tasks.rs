//! Runs a process's futures: each is polled when the reply to its call has come, and all end with the process.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ottla_cluster::tiering::{TierRequest, alter_tiers_request, bucket_owner_request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_tiers::{AlterTiersRequest, AlterTiersResponse};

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
    /// The index of the metadata with which the controller has accepted its change, and that this broker lacks.
    accepted: Option<i64>,
}

impl Process {
    pub(super) fn spawn<F>(&mut self, env: &mut Env, make: impl FnOnce(Arc<Port>) -> F)
    where
        F: Future<Output = Finished> + 'static,
    {
        let port = Arc::new(Port::new(env.random.fork(), self.image.clone()));
        self.poll(env, Task { future: Box::pin(make(port.clone())), port, accepted: None });
    }

    /// Does nothing if the call has had its reply.
    pub(super) fn resume(&mut self, env: &mut Env, call: Correlation, reply: Reply) {
        let Some(task) = self.tasks.remove(&call) else { return };
        task.port.exchange().reply = Some(reply);
        self.poll(env, task);
    }

    fn poll(&mut self, env: &mut Env, mut task: Task) {
        let mut exchange = task.port.exchange();
        (exchange.now_ms, exchange.steady_ms) = (self.wall_ms(env), self.steady_ms(env));
        exchange.expiry_ms = self.clock.time.record_expiry_ms();
        (exchange.image, exchange.verdict) = (self.image.clone(), std::mem::take(&mut self.checks.verdict));
        drop(exchange);
        let polled = task.future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        self.checks.verdict = std::mem::take(&mut task.port.exchange().verdict);
        if let Poll::Ready(finished) = polled {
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
            Call::AlterOwner(next) => {
                self.send_alter_tiers(env, bucket_owner_request(self.id, self.epoch, next.as_ref()))
            }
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
        self.send_alter_tiers(env, alter_tiers_request(self.id, self.epoch, &[change], &[]))
    }

    fn send_alter_tiers(&mut self, env: &mut Env, request: AlterTiersRequest) -> Correlation {
        let call = self.ask_controller(env, ControlRequest::Tiers(request), PendingControl::Tiers);
        self.wait(env, ALTER_TIMEOUT_US, Timer::AlterLate(call));
        call
    }

    pub(super) fn tier_altered(
        &mut self,
        env: &mut Env,
        call: Correlation,
        index: i64,
        response: &AlterTiersResponse,
    ) {
        let own = response.results.first().map(|result| result.error_code);
        let code = own.filter(|_| response.error_code == 0).unwrap_or(response.error_code);
        if code != 0 {
            env.trace.count("tier refusals");
            let code = ErrorCode::from_code(code).expect("the controller's codes are known");
            self.resume(env, call, Reply::Altered(Err(code)));
        } else if let Some(task) = self.tasks.get_mut(&call) {
            task.accepted = Some(index);
            self.resume_applied(env);
        }
    }

    pub(super) fn alter_timed_out(&mut self, env: &mut Env, call: Correlation) {
        self.controls.remove(&call);
        self.resume(env, call, Reply::Altered(Err(ErrorCode::RequestTimedOut)));
    }

    /// Continues the futures whose changes this broker has applied.
    pub(super) fn resume_applied(&mut self, env: &mut Env) {
        let applied = self
            .tasks
            .iter()
            .filter(|(_, task)| task.accepted.is_some_and(|index| index <= self.image.index()));
        for call in applied.map(|(call, _)| *call).collect::<Vec<_>>() {
            self.resume(env, call, Reply::Altered(Ok(())));
        }
    }
}
