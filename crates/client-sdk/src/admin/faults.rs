//! Faults on demand, using Ottla's own API ManageFaults (key 1018). Kafka's brokers do not have it.

use std::time::Duration;

use ottla_protocol::field_values::fault_event;
use ottla_protocol::field_values::fault_operation::{ADD, CLEAR, EVENT, LIST, REMOVE};
use ottla_protocol::generated::manage_faults::{self as wire, ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::wire::Str;

use super::Admin;
use crate::ErrorCode;
use crate::client::Route;
use crate::error::{Error, check};
use crate::heartbeats::random_uuid;

const MANAGE_FAULTS_VERSIONS: (i16, i16) = (0, 0);

/// What happens to a request that a [`Fault`] hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultAction {
    /// It is not carried out, and gets this error.
    Error(ErrorCode),
    /// It is carried out, and then the connection closes without a response.
    LoseResponse,
    /// It is carried out this much later, and the connection's next requests wait behind it.
    Delay(Duration),
    /// It is not carried out, and the connection closes.
    Disconnect,
}

/// Which requests of clients the brokers shall fail, and how. All conditions that are set have to hold.
///
/// ```
/// use ottla_client_sdk::{ErrorCode, Fault};
///
/// let fault = Fault::error(ErrorCode::NotEnoughReplicas).api("produce").topic("orders").times(2);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub struct Fault {
    /// What happens.
    pub action: FaultAction,
    /// The API's name in any usual spelling, such as `offset-commit` or `OffsetCommit`.
    pub api: Option<String>,
    /// A topic that the request is about.
    pub topic: Option<String>,
    /// A group that the request names.
    pub group: Option<String>,
    /// The sender's client id.
    pub client_id: Option<String>,
    /// A transactional id that the request names.
    pub transactional_id: Option<String>,
    /// How many matching requests pass first, on all brokers together.
    pub after: u64,
    /// How many requests it hits, on all brokers together; `None` for no limit.
    pub times: Option<u64>,
}

impl Fault {
    /// No fault keeps a client with this id from connecting and logging in. The calls of [`Admin`] about faults use it.
    pub const CLIENT_ID: &str = "ottla-faults";

    /// A fault that hits all requests.
    pub fn new(action: FaultAction) -> Self {
        let (api, topic, group, client_id, transactional_id) = Default::default();
        Self { action, api, topic, group, client_id, transactional_id, after: 0, times: None }
    }

    /// See [`FaultAction::Error`].
    pub fn error(code: ErrorCode) -> Self {
        Self::new(FaultAction::Error(code))
    }

    /// See [`FaultAction::LoseResponse`].
    pub fn lose_response() -> Self {
        Self::new(FaultAction::LoseResponse)
    }

    /// See [`FaultAction::Delay`].
    pub fn delay(time: Duration) -> Self {
        Self::new(FaultAction::Delay(time))
    }

    /// See [`FaultAction::Disconnect`].
    pub fn disconnect() -> Self {
        Self::new(FaultAction::Disconnect)
    }

    /// Only requests of this API, such as `produce`.
    pub fn api(self, name: impl Into<String>) -> Self {
        Self { api: Some(name.into()), ..self }
    }

    /// Only requests about this topic.
    pub fn topic(self, name: impl Into<String>) -> Self {
        Self { topic: Some(name.into()), ..self }
    }

    /// Only requests that name this group.
    pub fn group(self, id: impl Into<String>) -> Self {
        Self { group: Some(id.into()), ..self }
    }

    /// Only requests of clients with this id.
    pub fn client_id(self, id: impl Into<String>) -> Self {
        Self { client_id: Some(id.into()), ..self }
    }

    /// Only requests that name this transactional id.
    pub fn transactional_id(self, id: impl Into<String>) -> Self {
        Self { transactional_id: Some(id.into()), ..self }
    }

    /// Lets so many matching requests pass first.
    pub fn after(self, count: u64) -> Self {
        Self { after: count, ..self }
    }

    /// Hits only so many requests.
    pub fn times(self, count: u64) -> Self {
        Self { times: Some(count), ..self }
    }
}

/// A [`Fault`] that the brokers have.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultRule {
    /// For [`Admin::remove_fault`].
    pub id: i64,
    /// With the API spelled like `offset-commit`.
    pub fault: Fault,
    /// How many requests it has hit, on all brokers together.
    pub hits: u64,
}

/// Something that happens in real clusters, for [`Admin::start_fault_event`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultEvent {
    /// Every member of a group loses its partitions, and gets some again.
    Rebalance {
        /// The group's id.
        group: String,
    },
    /// A member is removed from its group, as if its session had expired.
    ExpireMember {
        /// The group's id.
        group: String,
        /// The member's id; with `None` the coordinator chooses.
        member: Option<String>,
    },
    /// A transactional producer is fenced, as if a successor had started.
    Fence {
        /// Its transactional id.
        transactional_id: String,
    },
    /// Other replicas become the leaders of a topic's partitions.
    MoveLeader {
        /// The topic's name.
        topic: String,
        /// `None` for all.
        partition: Option<i32>,
    },
}

impl Admin {
    /// Adds a rule, which holds on all brokers when this returns. They need `ottla.faults.enable=true`.
    ///
    /// # Errors
    /// [`Error::Refused`] if a broker has faults off, for a rule that could never hit, if there are too many, and without the right
    /// Alter on the cluster; [`Error::Unsupported`] if the broker has no such API; errors that keep it from answering.
    pub async fn add_fault(&self, fault: &Fault) -> Result<FaultRule, Error> {
        let rule = Some(fault.into());
        let request =
            ManageFaultsRequest { operation: ADD, token: random_uuid(), rule, ..Default::default() };
        let added = self.manage_faults(&request).await?.rules;
        // Another client has removed it before this one asked again.
        added.first().ok_or_else(|| refused(ErrorCode::ResourceNotFound, None))?.try_into()
    }

    /// All rules with their hits, spent ones included; the oldest first.
    ///
    /// # Errors
    /// As for [`Admin::add_fault`].
    pub async fn list_faults(&self) -> Result<Vec<FaultRule>, Error> {
        self.fault_rules(LIST, Vec::new()).await
    }

    /// Removes a rule, and returns it with its last count of hits; `None` if there is no such rule.
    ///
    /// # Errors
    /// As for [`Admin::add_fault`].
    pub async fn remove_fault(&self, id: i64) -> Result<Option<FaultRule>, Error> {
        Ok(self.fault_rules(REMOVE, vec![id]).await?.pop())
    }

    /// Removes all rules, and returns them.
    ///
    /// # Errors
    /// As for [`Admin::add_fault`].
    pub async fn clear_faults(&self) -> Result<Vec<FaultRule>, Error> {
        self.fault_rules(CLEAR, Vec::new()).await
    }

    /// Starts an event, and returns once it has begun, with sentences for people about what was done.
    ///
    /// # Errors
    /// As for [`Admin::add_fault`]; also [`Error::Refused`] if what it names does not exist, or no other replica can lead.
    pub async fn start_fault_event(&self, event: &FaultEvent) -> Result<Vec<String>, Error> {
        let request =
            ManageFaultsRequest { operation: EVENT, event: Some(event.into()), ..Default::default() };
        Ok(self.manage_faults(&request).await?.done.iter().map(Str::to_string).collect())
    }

    async fn fault_rules(&self, operation: i8, rule_ids: Vec<i64>) -> Result<Vec<FaultRule>, Error> {
        let request = ManageFaultsRequest { operation, rule_ids, ..Default::default() };
        self.manage_faults(&request).await?.rules.iter().map(FaultRule::try_from).collect()
    }

    /// Uses a connection of its own, since a fault may delay or close the shared ones.
    async fn manage_faults(&self, request: &ManageFaultsRequest) -> Result<ManageFaultsResponse, Error> {
        let client = self.client.renamed(Fault::CLIENT_ID);
        let mut retries = self.retries::<ManageFaultsRequest>();
        loop {
            let answer = retries.attempt(async {
                let response: ManageFaultsResponse =
                    client.call(Route::Any, request, MANAGE_FAULTS_VERSIONS).await?;
                let message = response.error_message.as_ref().map(Str::to_string);
                check(response.error_code, |code| refused(code, message)).map(|()| response)
            });
            match answer.await {
                Ok(response) => return Ok(response),
                // Here these are answers, not transient failures.
                Err(error)
                    if matches!(
                        error.code(),
                        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::EligibleLeadersNotAvailable)
                    ) =>
                {
                    return Err(error);
                }
                Err(error) => retries.pause(error).await?,
            }
        }
    }
}

fn refused(code: ErrorCode, message: Option<String>) -> Error {
    Error::Refused { what: "faults".to_owned(), code, message }
}

impl From<&Fault> for wire::FaultRule {
    fn from(fault: &Fault) -> Self {
        let text = |text: &Option<String>| text.as_deref().map(Str::from);
        let signed = |count: u128| i64::try_from(count).unwrap_or(i64::MAX);
        let (action, error, delay_ms) = match fault.action {
            FaultAction::Error(code) => ("error", Some(Str::from_static(code.name())), 0),
            FaultAction::LoseResponse => ("lose-response", None, 0),
            FaultAction::Delay(time) => ("delay", None, signed(time.as_nanos().div_ceil(1_000_000))),
            FaultAction::Disconnect => ("disconnect", None, 0),
        };
        Self {
            action: Str::from_static(action),
            error,
            delay_ms,
            api: text(&fault.api),
            topic: text(&fault.topic),
            group: text(&fault.group),
            client_id: text(&fault.client_id),
            transactional_id: text(&fault.transactional_id),
            after: signed(fault.after.into()),
            times: fault.times.map_or(-1, |times| signed(times.into())),
            ..Self::default()
        }
    }
}

impl TryFrom<&wire::FaultRule> for FaultRule {
    type Error = Error;

    fn try_from(rule: &wire::FaultRule) -> Result<Self, Error> {
        let text = |text: &Option<Str>| text.as_ref().map(Str::to_string);
        let action = match (&*rule.action, rule.error.as_deref().and_then(ErrorCode::from_name)) {
            ("error", Some(code)) => FaultAction::Error(code),
            ("lose-response", _) => FaultAction::LoseResponse,
            ("delay", _) => FaultAction::Delay(Duration::from_millis(rule.delay_ms.unsigned_abs())),
            ("disconnect", _) => FaultAction::Disconnect,
            _ => {
                let why = format!("rule {} does what this client does not know: upgrade it", rule.id);
                return Err(refused(ErrorCode::UnsupportedVersion, Some(why)));
            }
        };
        let fault = Fault {
            action,
            api: text(&rule.api),
            topic: text(&rule.topic),
            group: text(&rule.group),
            client_id: text(&rule.client_id),
            transactional_id: text(&rule.transactional_id),
            after: rule.after.unsigned_abs(),
            times: u64::try_from(rule.times).ok(),
        };
        Ok(Self { id: rule.id, fault, hits: rule.hits.unsigned_abs() })
    }
}

impl From<&FaultEvent> for wire::FaultEvent {
    fn from(event: &FaultEvent) -> Self {
        let (kind, target, member, partition) = match event {
            FaultEvent::Rebalance { group } => (fault_event::REBALANCE, group, None, None),
            FaultEvent::ExpireMember { group, member } => {
                (fault_event::EXPIRE_MEMBER, group, member.as_deref(), None)
            }
            FaultEvent::Fence { transactional_id } => (fault_event::FENCE, transactional_id, None, None),
            FaultEvent::MoveLeader { topic, partition } => {
                (fault_event::MOVE_LEADER, topic, None, *partition)
            }
        };
        Self {
            kind: Str::from_static(kind),
            target: target.as_str().into(),
            member_id: member.map(Str::from),
            partition_index: partition.unwrap_or(-1),
            ..Self::default()
        }
    }
}
