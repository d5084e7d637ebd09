//! The rules of faults on demand, and their counts. They live in the brokers' memory alone. `api/faults` applies them to requests.
//!
//! 1. Each broker has a copy of the `Book`, by which it finds the rules that a request matches. Without rules that costs one atomic load.
//! 2. Every change, also the count of one request, goes to the keeper: of the brokers that answer, the one that has registered first.
//! 3. The keeper changes its copy, and has all others store that before it answers. So any of them can take over, and a token keeps it
//!    from making the change again. If one has a newer copy, the keeper takes that and begins anew.
//! 4. Brokers also compare their copies whenever one joins or leaves. So a broker that starts again gets the rules of the others.

mod book;
mod copies;
pub mod rule;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_broker_coordination::peers::{Peers, Queues};
use ottla_broker_replicas::partitions::Partitions;
use ottla_process::random;
use ottla_protocol::field_values::fault_operation::{ADD, CLEAR, COUNT, LIST, REMOVE, STORE};
use ottla_protocol::generated::manage_faults::{FaultRule, ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use tokio::sync::{Mutex, watch};

use crate::limits::{FAULT_CONFLICTS_MAX, FAULT_RULES_MAX};
use book::{Book, Change, Full, Version};
use copies::Question;
use rule::{InvalidRule, Rule};

pub struct Faults {
    me: BrokerId,
    partitions: Arc<Partitions>,
    peers: Arc<Peers>,
    queues: Queues<Question>,
    /// A leaf among the locks.
    book: watch::Sender<Book>,
    /// Whether some rule of the book is not spent.
    is_armed: AtomicBool,
    /// Held by the keeper from a change until the others have it.
    turn: Mutex<()>,
}

impl Faults {
    /// Must be called inside the runtime in which its task shall run.
    pub fn new(partitions: Arc<Partitions>, peers: Arc<Peers>) -> Arc<Self> {
        let faults = Arc::new(Self {
            me: BrokerId(partitions.config.node_id),
            partitions,
            queues: Queues::new(peers.clone()),
            peers,
            book: watch::Sender::default(),
            is_armed: AtomicBool::new(false),
            turn: Mutex::new(()),
        });
        if faults.is_on() {
            tracing::warn!(
                "ottla.faults.enable is set: whoever may alter the cluster can make requests fail on purpose; use it only in tests"
            );
            faults.peers.spawn(faults.clone().follow_brokers());
        }
        faults
    }

    pub fn is_on(&self) -> bool {
        self.partitions.config.faults_enable
    }

    /// Spent ones included.
    pub fn rule_count(&self) -> usize {
        self.book.borrow().rules.len()
    }

    /// Whether any request may be hit.
    pub fn is_armed(&self) -> bool {
        self.is_armed.load(Ordering::Acquire)
    }

    /// The rules that may hit a request of this API and client.
    pub fn candidates(&self, api: ApiKey, client_id: &str) -> Vec<Rule> {
        self.book.borrow().rules.iter().filter(|rule| rule.may_hit(api, client_id)).cloned().collect()
    }

    /// Counts a request that matches these rules, and returns those that hit it.
    pub async fn count(&self, rule_ids: Vec<i64>) -> Vec<Rule> {
        let request = ManageFaultsRequest { operation: COUNT, rule_ids, ..Default::default() };
        let hit = self.send_to_keeper(request).await.rules;
        self.partitions.metrics.fault_hits.add(hit.len() as u64);
        hit.iter().filter_map(|rule| Rule::new(rule).ok()).collect()
    }

    /// Waits so long, or until the rule is removed or the broker stops.
    pub async fn delay(&self, rule_id: i64, time: Duration) {
        let mut book = self.book.subscribe();
        let is_removed = |book: &Book| book.rules.iter().all(|rule| rule.fields.id != rule_id);
        let removed = async { book.wait_for(is_removed).await.is_ok() };
        self.peers.until_stop(tokio::time::timeout(time, removed)).await;
    }

    /// Answers any request but an event. Its sender's rights are checked already, and faults are on.
    pub async fn manage(&self, mut request: ManageFaultsRequest) -> ManageFaultsResponse {
        match (request.operation, request.forwarded) {
            (LIST | ADD | REMOVE | CLEAR, false) => self.send_to_keeper(request).await,
            (STORE, true) => {
                let state = request.state.take().and_then(|state| self.store(state));
                ManageFaultsResponse { state, ..Default::default() }
            }
            (_, true) => self.keep(request).await,
            (other, false) => unknown_operation(other),
        }
    }

    async fn send_to_keeper(&self, mut request: ManageFaultsRequest) -> ManageFaultsResponse {
        if request.token.is_zero() {
            request.token = random::id();
        }
        for senior in self.seniors() {
            if let Some(response) = self.ask_twice(senior, &request).await
                && !copies::is_off(senior, &response)
            {
                return response;
            }
        }
        self.keep(request).await
    }

    async fn keep(&self, request: ManageFaultsRequest) -> ManageFaultsResponse {
        let change = match (request.operation, request.rule.as_ref().map(Rule::new)) {
            (LIST, _) => Change::Nothing,
            (ADD, Some(Ok(rule))) => Change::Add(request.token, Box::new(rule)),
            (ADD, Some(Err(why))) => {
                if matches!(why, InvalidRule::TooLarge) {
                    self.partitions.metrics.refusals.note(BudgetKind::FaultRules, None, &why);
                }
                return refusal(ErrorCode::InvalidRequest, why.to_string());
            }
            (ADD, None) => return refusal(ErrorCode::InvalidRequest, "the request has no rule to add"),
            (REMOVE, _) => Change::Remove(request.rule_ids),
            (CLEAR, _) => Change::Clear,
            (COUNT, _) => Change::Count(request.token, request.rule_ids),
            (other, _) => return unknown_operation(other),
        };
        let made = self.make(&change).await;
        made.map_or_else(|refused| *refused, |rules| ManageFaultsResponse { rules, ..Default::default() })
    }

    async fn make(&self, change: &Change) -> Result<Vec<FaultRule>, Box<ManageFaultsResponse>> {
        let _turn = self.turn.lock().await;
        let is_addition = matches!(change, Change::Add(..));
        if is_addition {
            self.check_all_have_it(self.share().await).await?;
        }
        for _ in 0..FAULT_CONFLICTS_MAX {
            let epoch = self.partitions.image().broker(self.me).map_or(-1, |own| own.epoch);
            let (mut made, mut version) = (Err(Full), Version::default());
            self.modify(|book| {
                made = book.apply(change);
                // A broker with a stale copy must not come out ahead by its lists and refusals.
                if made.is_ok() && !matches!(change, Change::Nothing) {
                    book.version = (book.version.0.saturating_add(1), epoch);
                }
                version = book.version;
            });
            let shared = self.share().await;
            if self.book.borrow().version != version {
                continue;
            }
            if is_addition {
                self.check_all_have_it(shared).await?;
            }
            return made.map_err(|Full| {
                let why =
                    format!("there are {FAULT_RULES_MAX} rules already, spent ones included: remove some");
                self.partitions.metrics.refusals.note(BudgetKind::FaultRules, None, &why);
                Box::new(refusal(ErrorCode::PolicyViolation, why))
            });
        }
        let why = "the brokers disagree about the rules, since they do not all reach each other";
        Err(Box::new(refusal(ErrorCode::BrokerNotAvailable, why)))
    }

    fn modify(&self, modify: impl FnOnce(&mut Book)) {
        self.book.send_modify(|book| {
            modify(book);
            self.is_armed.store(book.rules.iter().any(|rule| !rule.is_spent()), Ordering::Release);
        });
    }
}

pub fn refusal(code: ErrorCode, message: impl AsRef<str>) -> ManageFaultsResponse {
    let error_message = Some(message.as_ref().into());
    ManageFaultsResponse { error_code: code.code(), error_message, ..Default::default() }
}

/// The answer to everything while these brokers have faults off.
pub fn off(brokers: &[BrokerId]) -> ManageFaultsResponse {
    let why =
        format!("faults are off on {}: start all brokers with ottla.faults.enable=true", named(brokers));
    refusal(ErrorCode::PolicyViolation, why)
}

fn named(brokers: &[BrokerId]) -> String {
    let ids: Vec<String> = brokers.iter().map(|id| id.0.to_string()).collect();
    format!("broker{} {}", if ids.len() > 1 { "s" } else { "" }, ids.join(", "))
}

fn unknown_operation(operation: i8) -> ManageFaultsResponse {
    refusal(ErrorCode::InvalidRequest, format!("{operation} is no operation of ManageFaults"))
}
