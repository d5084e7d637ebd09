//! `ottla fault`: has brokers fail requests on purpose, and starts rebalances and other events, for tests of applications.

mod names;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, value_parser};
use ottla_admin::units::{self, duration_text};
use ottla_client_sdk::{Error, ErrorCode, Fault, FaultAction, FaultEvent, FaultRule};
use ottla_protocol::generated::manage_faults as wire;
use serde_json::{Value, json};

use crate::failure::{NotFound, shell_word};
use crate::output::Column;
use crate::session::Session;
use names::{ApiName, ErrorName};

const NOT_SERVED: &str = "fault injection is not available on this cluster: it requires a recent version of Ottla with ottla.faults.enable=true";

/// Arguments of `fault`.
#[derive(Debug, Args)]
#[command(
    after_help = "Requires ottla.faults.enable=true on the brokers and, if an authorizer is configured, the Alter permission on the cluster."
)]
pub struct FaultArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: FaultCommand,
}

/// What to do with faults.
#[derive(Debug, Subcommand)]
pub enum FaultCommand {
    /// Adds a rule, on all brokers, that injects a fault into requests that match all of its conditions
    #[command(
        subcommand_value_name = "ACTION",
        subcommand_help_heading = "Actions",
        after_help = "Examples:
  ottla fault add error NOT_ENOUGH_REPLICAS --api produce --topic orders --times 2
  ottla fault add lose-response --api produce --times 1
  ottla fault add delay 2s --api fetch --client-id billing
  ottla fault add disconnect --api offset-commit --group billing --after 3"
    )]
    Add {
        /// What happens.
        #[command(subcommand)]
        action: ActionArg,
        /// To which requests.
        #[command(flatten)]
        conditions: ConditionArgs,
    },
    /// Lists all rules, including exhausted ones, with the number of requests that each has affected
    List,
    /// Removes a rule
    Remove {
        /// The rule's id, as shown by `add` and `list`
        id: i64,
    },
    /// Removes all rules
    Clear,
    /// Starts a rebalance that revokes and reassigns the partitions of every member
    Rebalance {
        /// The group's id
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        group: String,
    },
    /// Removes a member from its group, as if its session had timed out
    ExpireMember {
        /// The group's id
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        group: String,
        /// The member id or group.instance.id; without it, the coordinator chooses one
        #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
        member: Option<String>,
    },
    /// Fences a transactional producer and aborts its transaction, as if a successor had started
    Fence {
        /// The producer's transactional.id
        #[arg(value_parser = crate::arguments::transactional_id)]
        transactional_id: String,
    },
    /// Moves the leadership of each partition to the next in-sync replica; if there is none, only the leader epoch is incremented
    MoveLeader {
        /// The topic's name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        topic: String,
        /// Only this partition
        #[arg(short, long, value_name = "NUMBER", value_parser = value_parser!(i32).range(0..))]
        partition: Option<i32>,
    },
}

/// [`FaultAction`] on the command line.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum ActionArg {
    /// Returns an error without processing the request
    Error {
        /// One of Kafka's error codes, such as NOT_ENOUGH_REPLICAS
        #[arg(value_parser = ErrorName, hide_possible_values = true, allow_negative_numbers = true)]
        error: ErrorCode,
    },
    /// Processes the request, then closes the connection without a response
    LoseResponse,
    /// Delays the request
    Delay {
        /// The delay, such as 2s or 500ms
        #[arg(value_parser = units::parse_duration)]
        time: Duration,
    },
    /// Closes the connection without processing the request
    Disconnect,
}

/// Which requests a rule hits. They are global, so that they may follow the action.
#[derive(Debug, Args)]
#[command(next_help_heading = "Conditions")]
pub struct ConditionArgs {
    /// Requests of this API, such as produce, fetch or offset-commit
    #[arg(long, global = true, value_parser = ApiName, hide_possible_values = true)]
    api: Option<String>,
    /// Requests about this topic
    #[arg(long, global = true)]
    topic: Option<String>,
    /// Requests that name this group
    #[arg(long, global = true)]
    group: Option<String>,
    /// Requests of clients with this client.id
    #[arg(long, global = true, value_name = "ID")]
    client_id: Option<String>,
    /// Requests that name this transactional.id
    #[arg(long, global = true, value_name = "ID")]
    transactional_id: Option<String>,
    /// Skips this many matching requests first
    #[arg(long, global = true, value_name = "COUNT")]
    after: Option<u64>,
    /// Affects at most this many requests, counted across all brokers
    #[arg(long, global = true, value_name = "COUNT", value_parser = value_parser!(u64).range(1..))]
    times: Option<u64>,
}

impl ConditionArgs {
    fn fault(self, action: ActionArg) -> Fault {
        let mut fault = match action {
            ActionArg::Error { error } => Fault::error(error),
            ActionArg::LoseResponse => Fault::lose_response(),
            ActionArg::Delay { time } => Fault::delay(time),
            ActionArg::Disconnect => Fault::disconnect(),
        };
        (fault.api, fault.topic, fault.group) = (self.api, self.topic, self.group);
        (fault.client_id, fault.transactional_id) = (self.client_id, self.transactional_id);
        (fault.after, fault.times) = (self.after.unwrap_or(0), self.times);
        fault
    }
}

/// Runs the command.
///
/// # Errors
/// The cluster has faults off or refuses, or what is named does not exist.
pub async fn run(command: FaultCommand, session: &mut Session) -> Result<ExitCode> {
    let admin = session.admin();
    match command {
        FaultCommand::Add { action, conditions } => {
            let rule = admin.add_fault(&conditions.fault(action)).await.map_err(explained)?;
            session.out.done(&row(&rule), &format!("fault {}: added: {}", rule.id, words(&rule.fault)))?;
        }
        FaultCommand::List => list(&admin.list_faults().await.map_err(explained)?, session)?,
        FaultCommand::Remove { id } => {
            let unknown = || NotFound(format!("there is no fault {id}: `ottla fault list` shows the ids"));
            removed(&[admin.remove_fault(id).await.map_err(explained)?.ok_or_else(unknown)?], session)?;
        }
        FaultCommand::Clear => removed(&admin.clear_faults().await.map_err(explained)?, session)?,
        FaultCommand::Rebalance { group } => start(FaultEvent::Rebalance { group }, session).await?,
        FaultCommand::ExpireMember { group, member } => {
            start(FaultEvent::ExpireMember { group, member }, session).await?;
        }
        FaultCommand::Fence { transactional_id } => {
            start(FaultEvent::Fence { transactional_id }, session).await?
        }
        FaultCommand::MoveLeader { topic, partition } => {
            start(FaultEvent::MoveLeader { topic, partition }, session).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn list(rules: &[FaultRule], session: &mut Session) -> Result<()> {
    let columns = [
        Column::new("id", "ID"),
        Column::new("action", "ACTION"),
        Column::new("error", "ERROR"),
        Column::new("delay_ms", "DELAY").duration(),
        Column::new("api", "API"),
        Column::new("topic", "TOPIC"),
        Column::new("group", "GROUP"),
        Column::new("client_id", "CLIENT-ID"),
        Column::new("transactional_id", "TRANSACTIONAL-ID"),
        Column::new("after", "AFTER"),
        Column::new("times", "TIMES"),
        Column::new("hits", "HITS"),
    ];
    let rows: Vec<Value> = rules.iter().map(row).collect();
    Ok(session.out.rows(&columns, &rows, "no faults")?)
}

fn removed(rules: &[FaultRule], session: &mut Session) -> Result<()> {
    if rules.is_empty() {
        session.out.line("no faults")?;
    }
    for rule in rules {
        let hits = if rule.hits == 1 { "hit" } else { "hits" };
        session.out.done(&row(rule), &format!("fault {}: removed after {} {hits}", rule.id, rule.hits))?;
    }
    Ok(())
}

async fn start(event: FaultEvent, session: &mut Session) -> Result<()> {
    let done = session.admin().start_fault_event(&event).await.map_err(explained)?;
    if session.out.is_json() {
        session.out.json(&json!({ "done": done }))?;
    }
    Ok(done.iter().try_for_each(|sentence| session.out.line(sentence))?)
}

/// As on the HTTP listener.
fn row(FaultRule { id, fault, hits, .. }: &FaultRule) -> Value {
    let spelled = wire::FaultRule::from(fault);
    json!({
        "id": id,
        "action": spelled.action.as_str(),
        "error": spelled.error.as_deref(),
        "delay_ms": matches!(fault.action, FaultAction::Delay(_)).then_some(spelled.delay_ms),
        "api": fault.api,
        "topic": fault.topic,
        "group": fault.group,
        "client_id": fault.client_id,
        "transactional_id": fault.transactional_id,
        "after": fault.after,
        "times": fault.times,
        "hits": hits,
    })
}

/// The arguments of `add`.
fn words(fault: &Fault) -> String {
    let spelled = wire::FaultRule::from(fault);
    let mut words = vec![spelled.action.to_string()];
    words.extend(spelled.error.as_deref().map(str::to_owned));
    words.extend(matches!(fault.action, FaultAction::Delay(_)).then(|| duration_text(spelled.delay_ms)));
    let options = [
        ("api", &fault.api),
        ("topic", &fault.topic),
        ("group", &fault.group),
        ("client-id", &fault.client_id),
        ("transactional-id", &fault.transactional_id),
        ("after", &(fault.after > 0).then(|| fault.after.to_string())),
        ("times", &fault.times.map(|times| times.to_string())),
    ];
    words.extend(
        options.iter().filter_map(|(name, value)| Some(format!("--{name} {}", shell_word(value.as_ref()?)))),
    );
    words.join(" ")
}

/// The broker's own words are better here than the client's advice, which is for producers and consumers.
fn explained(error: Error) -> anyhow::Error {
    let (code, said) = match &error {
        Error::Unsupported { .. } => return anyhow::Error::from(error).context(NOT_SERVED),
        Error::Refused { code, message: Some(said), .. } => (*code, said),
        _ => return error.into(),
    };
    let lister = match code {
        ErrorCode::InvalidRequest => return anyhow!("{said}"),
        ErrorCode::GroupIdNotFound => "group list",
        ErrorCode::UnknownMemberId => "group describe GROUP",
        ErrorCode::TransactionalIdNotFound => "transaction list",
        ErrorCode::UnknownTopicOrPartition => "topic list",
        _ => return error.into(),
    };
    NotFound(format!("{said}: see `ottla {lister}`")).into()
}
