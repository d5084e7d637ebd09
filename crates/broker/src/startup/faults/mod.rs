//! The ways to faults on demand beside Kafka's protocol: JSON on the HTTP listener, and calls of the program that embeds the broker.

pub(super) mod http;
mod json;

use std::sync::{Arc, Weak, mpsc};

use ottla_broker_records::api::state::State;
use ottla_process::audit::{Changes, ClientIdentity, PendingChange, audited};
use ottla_process::random;
use ottla_protocol::field_values::fault_operation::{ADD, CLEAR, EVENT, LIST, REMOVE};
use ottla_protocol::generated::manage_faults::{
    FaultEvent, FaultRule, ManageFaultsRequest, ManageFaultsResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::api::faults::manage;
use crate::limits::{FAULT_CALL_MAX, FAULT_CALL_PAUSE};

/// What is to be done about faults.
#[derive(Clone, Debug)]
enum FaultCall {
    /// Lists the rules.
    List,
    /// Adds a rule.
    Add(Box<FaultRule>),
    /// Removes the rule with this id.
    Remove(i64),
    /// Removes all rules.
    Clear,
    /// Starts an event.
    Start(FaultEvent),
}

impl From<FaultCall> for ManageFaultsRequest {
    fn from(call: FaultCall) -> ManageFaultsRequest {
        let of = |operation| ManageFaultsRequest { operation, ..Default::default() };
        match call {
            FaultCall::List => of(LIST),
            FaultCall::Add(rule) => ManageFaultsRequest { rule: Some(*rule), ..of(ADD) },
            FaultCall::Remove(id) => ManageFaultsRequest { rule_ids: vec![id], ..of(REMOVE) },
            FaultCall::Clear => of(CLEAR),
            FaultCall::Start(event) => ManageFaultsRequest { event: Some(event), ..of(EVENT) },
        }
    }
}

/// Manages the faults of a broker's cluster, without a check of rights. It does not keep the broker alive.
#[derive(Clone, Debug)]
pub struct FaultControl {
    state: Weak<State>,
    main: Handle,
}

impl FaultControl {
    pub(super) fn new(state: &Arc<State>, main: &Handle) -> FaultControl {
        FaultControl { state: Arc::downgrade(state), main: main.clone() }
    }

    /// Blocks, but on no runtime. `None` if the broker has ended.
    #[must_use]
    pub fn call_blocking(&self, request: ManageFaultsRequest) -> Option<ManageFaultsResponse> {
        let (answer, answered) = mpsc::channel();
        let response = carry_out(self.state.clone(), request, None);
        self.main.spawn(async move { answer.send(response.await) });
        answered.recv().ok()?
    }

    /// On the main runtime, where the tasks belong that this may start.
    async fn call(&self, call: FaultCall, client: ClientIdentity) -> Option<ManageFaultsResponse> {
        self.main.spawn(carry_out(self.state.clone(), call.into(), Some(client))).await.ok()?
    }
}

/// Like a client, this sits out the change of a coordinator, and the time until a dead broker is fenced.
async fn carry_out(
    state: Weak<State>,
    mut request: ManageFaultsRequest,
    client: Option<ClientIdentity>,
) -> Option<ManageFaultsResponse> {
    if request.operation == ADD {
        request.token = random::id();
    }
    let change = client.zip(state.upgrade()).and_then(|(client, state)| {
        let changes = Changes::of(&request, &|| state.image())?;
        Some(PendingChange::new(&state.authorization.audit, client, ApiKey::ManageFaults, changes))
    });
    let deadline = Instant::now() + FAULT_CALL_MAX;
    loop {
        let response = manage(&state.upgrade()?, request.clone()).await;
        if !is_transient(code_of(&response)) || Instant::now() >= deadline {
            return Some(audited(change, response));
        }
        sleep(FAULT_CALL_PAUSE).await;
    }
}

fn code_of(response: &ManageFaultsResponse) -> ErrorCode {
    ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError)
}

fn is_transient(code: ErrorCode) -> bool {
    let is_an_answer =
        matches!(code, ErrorCode::UnknownTopicOrPartition | ErrorCode::EligibleLeadersNotAvailable);
    code == ErrorCode::BrokerNotAvailable || code.is_retriable() && !is_an_answer
}
