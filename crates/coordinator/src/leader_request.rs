//! The requests to the leader of the quorum: those that its controller decides, and those that concern the quorum itself. Both are
//! forwarded to the leader in the same way.

use std::future::Future;

use ottla_protocol::generated::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
use ottla_protocol::generated::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_protocol::wire::Message;

use crate::controller_request::{ControllerRequest, Origin, Rules};
use crate::coordinator::system_clock;
use crate::driver_handle::DriverHandle;
use crate::error::RequestError;
use crate::handle::Committed;
use crate::voters;

/// A request that the leader answers. Only this crate can answer one, since only it has a `DriverHandle`.
pub trait LeaderRequest: Message + Clone + Send + Sync + 'static {
    /// The response.
    type Response: Message + Send + 'static;
    /// How it is queued and forwarded.
    const RULES: Rules;

    /// Answers it on this node, if this node leads.
    fn answer(
        self,
        driver: &DriverHandle,
        origin: Origin,
    ) -> impl Future<Output = Result<Committed<Self::Response>, RequestError>> + Send;

    /// The request, if it is a broker's heartbeat.
    fn as_heartbeat(&self) -> Option<&BrokerHeartbeatRequest> {
        None
    }
}

impl<Q: ControllerRequest> LeaderRequest for Q {
    type Response = Q::Response;
    const RULES: Rules = Q::RULES;

    fn answer(
        self,
        driver: &DriverHandle,
        origin: Origin,
    ) -> impl Future<Output = Result<Committed<Self::Response>, RequestError>> + Send {
        driver.ask(self, origin)
    }

    fn as_heartbeat(&self) -> Option<&BrokerHeartbeatRequest> {
        ControllerRequest::as_heartbeat(self)
    }
}

impl LeaderRequest for DescribeQuorumRequest {
    type Response = DescribeQuorumResponse;
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    async fn answer(
        self,
        driver: &DriverHandle,
        _: Origin,
    ) -> Result<Committed<DescribeQuorumResponse>, RequestError> {
        Ok(seen(
            driver,
            voters::describe(&driver.local_node, &driver.published.image(), &self, system_clock())?,
        ))
    }
}

impl LeaderRequest for AddRaftVoterRequest {
    type Response = AddRaftVoterResponse;
    const RULES: Rules = Rules { may_wait: true, ..Rules::NONE };

    async fn answer(
        self,
        driver: &DriverHandle,
        _: Origin,
    ) -> Result<Committed<AddRaftVoterResponse>, RequestError> {
        Ok(seen(driver, voters::add(&driver.local_node, &self).await?))
    }
}

impl LeaderRequest for RemoveRaftVoterRequest {
    type Response = RemoveRaftVoterResponse;
    const RULES: Rules = Rules { may_wait: true, ..Rules::NONE };

    async fn answer(
        self,
        driver: &DriverHandle,
        _: Origin,
    ) -> Result<Committed<RemoveRaftVoterResponse>, RequestError> {
        Ok(seen(driver, voters::remove(&driver.local_node, &self).await?))
    }
}

/// [`LeaderRequest::answer`], without waiting for the driver of a node that has given up its leadership.
pub(crate) async fn answer_here<Q: LeaderRequest>(
    request: Q,
    driver: &DriverHandle,
    origin: Origin,
) -> Result<Committed<Q::Response>, RequestError> {
    let handover = &driver.local_node.handover;
    if handover.has_yielded() {
        return Err(RequestError::NotLeader);
    }
    // A request that is dropped may still take effect.
    tokio::select! {
        biased;
        answer = request.answer(driver, origin) => answer,
        () = handover.yielded(), if Q::RULES.may_repeat => Err(RequestError::LeadershipLost),
    }
}

/// A response that concerns only the quorum is valid immediately.
fn seen<R>(driver: &DriverHandle, response: R) -> Committed<R> {
    Committed { index: *driver.published.committed().borrow(), response }
}
