//! One rule: what makes it valid, and how it counts. It must not know requests or other brokers.

use std::time::Duration;

use ottla_protocol::error_response;
use ottla_protocol::generated::manage_faults::FaultRule;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Str;

use crate::limits::{FAULT_DELAY_MAX, FAULT_NAME_BYTES_MAX};

/// No rule touches these: they manage faults, or only nodes send them.
const SPARED: [ApiKey; 10] = [
    ApiKey::ManageFaults,
    ApiKey::ReportDurable,
    ApiKey::ReachBroker,
    ApiKey::LoadRelayObject,
    ApiKey::ActForClient,
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::WriteShareGroupState,
    ApiKey::DeleteShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Error(ErrorCode),
    LoseResponse,
    Delay(Duration),
    Disconnect,
}

/// A valid rule.
#[derive(Clone, Debug)]
pub struct Rule {
    pub action: Action,
    pub api: Option<ApiKey>,
    /// With its names in their standard spelling, and without a reference to any frame.
    pub fields: FaultRule,
}

/// Why a rule is refused.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRule {
    #[error("a name in a rule may have at most {FAULT_NAME_BYTES_MAX} bytes")]
    TooLarge,
    #[error("{0}")]
    Wrong(String),
}

impl Rule {
    /// # Errors
    /// The rule is too large, cannot be understood, or could never hit.
    pub fn new(asked: &FaultRule) -> Result<Self, InvalidRule> {
        let FaultRule { error, api, topic, group, client_id, transactional_id, .. } = asked;
        let names = [error, api, topic, group, client_id, transactional_id].into_iter().flatten();
        if names.chain([&asked.action]).any(|name| name.len() > FAULT_NAME_BYTES_MAX) {
            return Err(InvalidRule::TooLarge);
        }
        let action = action(asked).map_err(InvalidRule::Wrong)?;
        let api = api.as_deref().map(api_called).transpose().map_err(InvalidRule::Wrong)?;
        check_conditions(asked, api).map_err(InvalidRule::Wrong)?;
        let detached = |name: &Option<Str>| name.as_ref().map(Str::detached);
        let fields = FaultRule {
            id: asked.id,
            action: asked.action.detached(),
            error: if let Action::Error(code) = action { Some(Str::from_static(code.name())) } else { None },
            delay_ms: asked.delay_ms,
            api: api.map(|api| spelled(api).into()),
            topic: detached(topic),
            group: detached(group),
            client_id: detached(client_id),
            transactional_id: detached(transactional_id),
            after: asked.after,
            times: asked.times,
            passed: asked.passed,
            hits: asked.hits,
            ..FaultRule::default()
        };
        Ok(Self { action, api, fields })
    }

    /// Whether it may hit a request of this API and client, depending on what the request names.
    pub(crate) fn may_hit(&self, api: ApiKey, client_id: &str) -> bool {
        !self.is_spent()
            && !SPARED.contains(&api)
            && self.api.is_none_or(|own| own == api)
            && self.fields.client_id.as_deref().is_none_or(|own| own == client_id)
    }

    pub(super) fn is_spent(&self) -> bool {
        (0..=self.fields.hits).contains(&self.fields.times)
    }

    /// Counts a matching request, and returns whether it is hit.
    pub(super) fn count(&mut self) -> bool {
        if self.fields.passed < self.fields.after {
            self.fields.passed += 1;
            return false;
        }
        let is_hit = !self.is_spent();
        self.fields.hits = self.fields.hits.saturating_add(is_hit.into());
        is_hit
    }
}

fn action(asked: &FaultRule) -> Result<Action, String> {
    let action = match &*asked.action {
        "error" => {
            let name = asked.error.as_deref().ok_or("name the error, such as NOT_ENOUGH_REPLICAS")?;
            let code = ErrorCode::from_name(name).filter(|code| *code != ErrorCode::None);
            Action::Error(code.ok_or(format!("{name:?} is no error: name one such as NOT_ENOUGH_REPLICAS"))?)
        }
        "lose-response" => Action::LoseResponse,
        "delay" => {
            let time = Duration::from_millis(u64::try_from(asked.delay_ms).unwrap_or(0));
            if time.is_zero() || time > FAULT_DELAY_MAX {
                return Err(format!("a delay lasts from 1 ms to {} minutes", FAULT_DELAY_MAX.as_secs() / 60));
            }
            Action::Delay(time)
        }
        "disconnect" => Action::Disconnect,
        other => {
            return Err(format!("{other:?} is no action: choose error, lose-response, delay or disconnect"));
        }
    };
    if asked.error.is_some() && !matches!(action, Action::Error(_)) {
        return Err(format!("the action {} takes no error", asked.action));
    }
    if asked.delay_ms != 0 && !matches!(action, Action::Delay(_)) {
        return Err(format!("the action {} takes no delay: add a second rule", asked.action));
    }
    Ok(action)
}

fn api_called(name: &str) -> Result<ApiKey, String> {
    match ApiKey::from_name(name) {
        None => Err(format!("{name:?} is no API: name one such as produce, fetch or offset-commit")),
        Some(api) if api.served_versions().is_none() => Err(format!("brokers do not serve {}", spelled(api))),
        Some(api) if SPARED.contains(&api) => Err(format!(
            "no fault touches {}: neither requests between nodes, nor those that manage faults",
            spelled(api)
        )),
        Some(api) => Ok(api),
    }
}

fn check_conditions(asked: &FaultRule, api: Option<ApiKey>) -> Result<(), String> {
    if asked.after < 0 {
        return Err("after must not be negative".to_owned());
    }
    if asked.times < 1 && asked.times != -1 {
        return Err("times must be at least 1".to_owned());
    }
    let nameable = api.map(error_response::nameable);
    for (name, kind, is_nameable) in [
        (&asked.topic, "topic", nameable.as_ref().is_none_or(|it| it.topic)),
        (&asked.group, "group", nameable.as_ref().is_none_or(|it| it.group)),
        (&asked.transactional_id, "transactional id", nameable.as_ref().is_none_or(|it| it.transactional_id)),
    ] {
        match (name, api) {
            (Some(name), _) if name.is_empty() => return Err(format!("the {kind} is empty")),
            (Some(_), Some(api)) if !is_nameable => {
                let api = spelled(api);
                return Err(format!("{api} requests name no {kind}: choose the client by its client id"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Like `offset-commit`.
fn spelled(api: ApiKey) -> String {
    let mut name = String::new();
    for letter in api.name().chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}
