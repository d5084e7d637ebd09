//! `ottla transaction`: lists, describes and aborts transactions, and finds those that hang.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use ottla_admin::times::now_ms;
use ottla_admin::units;
use ottla_client_sdk::{Admin, DescribedTransaction, OpenTransaction, TopicPartition};
use ottla_protocol::text::{counted, is_unprintable};
use serde::Serialize;
use serde_json::{Value, json};

use crate::arguments;
use crate::failure::{NotFound, REFUSED, UNHEALTHY};
use crate::output::{Column, Highlight, remark};
use crate::session::Session;

/// The states by Kafka's names. In the first ones a transaction is open.
const STATES: [&str; 7] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "CompleteCommit",
    "CompleteAbort",
    "Empty",
];
const OPEN_STATES_COUNT: usize = 4;
const ABORT_WARNING: &str = OpenTransaction::ABORT_WARNING;

/// Arguments of `transaction`.
#[derive(Debug, Args)]
pub struct TransactionArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: TransactionCommand,
}

/// What to do with transactions.
#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// Lists transactional ids, each with the state and the age of its latest transaction
    #[command(after_help = "Examples:
  ottla transaction list --open
  ottla transaction list --older-than 5m
  ottla transaction list --topic orders      # what holds back the consumers of orders")]
    List(ListArgs),
    /// Shows a transactional id: its producer, and the state and the partitions of its transaction
    Describe {
        /// The transactional id
        #[arg(value_parser = arguments::transactional_id)]
        id: String,
    },
    /// Finds transactions that are open in a partition although no coordinator will end them; exit code 1 if there are any
    #[command(after_help = "Examples:
  ottla transaction hanging
  ottla transaction hanging orders __consumer_offsets")]
    Hanging {
        /// The topics to search; all by default
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
    },
    /// Aborts the open transaction of an id and fences its producer, or aborts a hanging transaction in one partition
    #[command(after_help = format!("Examples:
  ottla transaction abort billing-7
  ottla transaction abort --topic orders --partition 3 --start-offset 5012    # as `ottla transaction hanging` shows it

{ABORT_WARNING}"))]
    Abort(AbortArgs),
}

/// Arguments of `transaction list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only open transactions: those that have not ended in all of their partitions
    #[arg(long, conflicts_with = "state")]
    open: bool,
    /// Only these states, separated by commas
    #[arg(long, value_delimiter = ',', ignore_case = true, value_parser = PossibleValuesParser::new(STATES))]
    state: Vec<String>,
    /// Only transactions that have been open for this time, for example 30s or 5m
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    older_than: Option<Duration>,
    /// Only transactions that are open in this topic
    #[arg(short, long)]
    topic: Option<String>,
    /// Only the transactional id with this producer id, which `ottla dump` shows for each batch
    #[arg(long, value_name = "NUMBER")]
    producer_id: Option<i64>,
}

/// Arguments of `transaction abort`.
#[derive(Debug, Args)]
pub struct AbortArgs {
    /// The transactional id
    #[arg(required_unless_present = "topic", conflicts_with_all = ["topic", "partition", "start_offset"], value_parser = arguments::transactional_id)]
    id: Option<String>,
    /// The topic of a hanging transaction
    #[arg(short, long, requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// The partition of the hanging transaction
    #[arg(short, long, requires = "topic")]
    partition: Option<i32>,
    /// The offset of its first record
    #[arg(long, value_name = "OFFSET", requires = "topic")]
    start_offset: Option<i64>,
    /// Does not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Runs the command.
///
/// # Errors
/// An id, a topic or a transaction that does not exist; errors that the cluster returns.
pub async fn run(command: TransactionCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        TransactionCommand::List(args) => list(&args, session).await,
        TransactionCommand::Describe { id } => describe(&id, session).await,
        TransactionCommand::Hanging { topics } => hanging(&topics, session).await,
        TransactionCommand::Abort(args) => match (args.id, args.topic, args.partition, args.start_offset) {
            (Some(id), ..) => abort(&id, args.yes, session).await,
            (None, Some(topic), Some(partition), Some(offset)) => {
                abort_hanging(TopicPartition::new(&topic, partition), offset, args.yes, session).await
            }
            _ => unreachable!("the parser demands one of the two forms"),
        },
    }
}

/// A transactional id.
#[derive(Serialize)]
struct TransactionRow<'a> {
    transactional_id: &'a str,
    state: &'a str,
    start_timestamp_ms: Option<i64>,
    age_ms: Option<u64>,
    timeout_ms: u64,
    producer_id: i64,
    producer_epoch: i16,
    coordinator: i32,
    partitions_count: usize,
    partitions: Vec<Value>,
}

impl<'a> TransactionRow<'a> {
    fn of(transaction: &'a DescribedTransaction) -> TransactionRow<'a> {
        let place =
            |place: &TopicPartition| json!({"topic": place.topic.as_str(), "partition": place.partition});
        // The coordinator's clock may be ahead.
        let age = |start_ms: i64| u64::try_from(now_ms() - start_ms).unwrap_or(0);
        TransactionRow {
            transactional_id: &transaction.id,
            state: &transaction.state,
            start_timestamp_ms: transaction.start_timestamp_ms,
            age_ms: transaction.start_timestamp_ms.map(age),
            timeout_ms: u64::try_from(transaction.timeout.as_millis()).unwrap_or(u64::MAX),
            producer_id: transaction.producer_id,
            producer_epoch: transaction.producer_epoch,
            coordinator: transaction.coordinator,
            partitions_count: transaction.partitions.len(),
            partitions: transaction.partitions.iter().map(place).collect(),
        }
    }
}

impl ListArgs {
    /// The states to ask for; none for all.
    fn states(&self) -> Vec<&'static str> {
        if self.state.is_empty() && (self.open || self.older_than.is_some() || self.topic.is_some()) {
            return STATES[..OPEN_STATES_COUNT].to_vec();
        }
        STATES
            .into_iter()
            .filter(|state| self.state.iter().any(|typed| typed.eq_ignore_ascii_case(state)))
            .collect()
    }

    fn selects(&self, row: &TransactionRow<'_>) -> bool {
        self.older_than.is_none_or(|age_min| row.age_ms.map(Duration::from_millis) >= Some(age_min))
            && self
                .topic
                .as_deref()
                .is_none_or(|topic| row.partitions.iter().any(|place| place["topic"] == topic))
            && self.producer_id.is_none_or(|id| row.producer_id == id)
    }
}

async fn list(args: &ListArgs, session: &mut Session) -> Result<ExitCode> {
    let (admin, states) = (session.admin(), args.states());
    if let Some(topic) = &args.topic {
        // A misspelled name would look like a topic without transactions.
        admin.describe_topic(topic).await?;
    }
    let transactions = match args.producer_id {
        Some(producer_id) => {
            let mut listed = admin.list_transactional_ids(&states).await?;
            listed.retain(|one| one.producer_id == producer_id);
            let mut described = admin.describe_transactions(&listed).await?;
            // A state may have changed between the list and the description.
            described.retain(|one| states.is_empty() || states.contains(&one.state.as_str()));
            described
        }
        None => admin.list_transactions(&states).await?,
    };
    let rows: Vec<_> = transactions.iter().map(TransactionRow::of).filter(|row| args.selects(row)).collect();
    let columns = [
        Column::new("transactional_id", "ID"),
        Column::new("state", "STATE").highlight(|state| match state.as_str() {
            Some(state) if STATES[..OPEN_STATES_COUNT].contains(&state) => Highlight::Doubtful,
            _ => Highlight::Plain,
        }),
        Column::new("age_ms", "AGE").duration(),
        Column::new("timeout_ms", "TIMEOUT").duration(),
        Column::new("partitions_count", "PARTITIONS"),
        Column::new("producer_id", "PRODUCER"),
        Column::new("producer_epoch", "EPOCH"),
        Column::new("coordinator", "COORDINATOR"),
    ];
    let empty = match states.is_empty() && args.producer_id.is_none() {
        true => "no transactional ids yet; `ottla produce TOPIC --transaction` creates one",
        false => "no such transactions; `ottla transaction hanging` finds those that no coordinator knows",
    };
    session.out.rows(&columns, &rows, empty)?;
    Ok(ExitCode::SUCCESS)
}

async fn describe(id: &str, session: &mut Session) -> Result<ExitCode> {
    let transaction = session.admin().describe_transaction(id).await?;
    let row = TransactionRow::of(&transaction);
    let age = row.age_ms.map_or(String::new(), |ms| format!(", open for {}", units::duration_text(ms)));
    let sentence = format!(
        "transaction {id}: {}{age}, timeout {}, producer {} epoch {}, coordinator {}",
        row.state,
        units::duration_text(row.timeout_ms),
        row.producer_id,
        row.producer_epoch,
        row.coordinator
    );
    session.out.done(&row, &sentence)?;
    if !session.out.is_json() {
        let columns = [Column::new("topic", "TOPIC"), Column::new("partition", "PARTITION")];
        session.out.rows(&columns, &row.partitions, "the transaction is not open in any partition")?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn abort(id: &str, yes: bool, session: &mut Session) -> Result<ExitCode> {
    let admin = session.admin();
    let mut transaction = admin.describe_transaction(id).await?;
    if transaction.state == "Ongoing" {
        remark(ABORT_WARNING);
        // Quoted, since a line feed in the id would begin a line of its own.
        session.confirm(&format!("abort the transaction of {id:?}, and fence its producer?"), yes)?;
        transaction = admin.abort_transaction(id).await?;
    }
    let (result, text) = match transaction.state.as_str() {
        "Ongoing" => ("aborted", "aborted, and its producer is fenced"),
        "PrepareAbort" | "PrepareEpochFence" => ("being aborted", "it is being aborted already"),
        "PrepareCommit" => {
            remark(&format!(
                "ottla: transaction {id} is committed, and cannot be aborted: it only waits for its partitions"
            ));
            remark("  hint: `ottla cluster health` shows what is offline");
            return Ok(ExitCode::from(REFUSED));
        }
        _ => ("not open", "nothing is open, so nothing was done"),
    };
    let row = json!({"transactional_id": id, "result": result});
    session.out.done(&row, &format!("transaction {id}: {text}"))?;
    Ok(ExitCode::SUCCESS)
}

/// A transaction in one partition.
#[derive(Serialize)]
struct HangingRow<'a> {
    topic: &'a str,
    partition: i32,
    start_offset: i64,
    producer_id: i64,
    producer_epoch: i16,
    last_timestamp_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'static str>,
}

impl<'a> HangingRow<'a> {
    fn of(open: &'a OpenTransaction) -> HangingRow<'a> {
        HangingRow {
            topic: &open.place.topic,
            partition: open.place.partition,
            start_offset: open.start_offset,
            producer_id: open.producer.id,
            producer_epoch: open.producer.epoch,
            last_timestamp_ms: open.producer.last_timestamp_ms,
            result: None,
        }
    }
}

async fn hanging(names: &[String], session: &mut Session) -> Result<ExitCode> {
    let admin = session.admin();
    let mut topics = if names.is_empty() { admin.list_topics().await? } else { Vec::new() };
    for name in names {
        topics.push(admin.describe_topic(name).await?);
    }
    let (mut places, mut offline) = (Vec::new(), 0);
    for topic in &topics {
        for partition in &topic.partitions {
            match partition.leader {
                Some(_) => places.push(TopicPartition::new(&topic.name, partition.index)),
                None => offline += 1,
            }
        }
    }
    let open = admin.open_transactions(&places).await?;
    let rows: Vec<_> =
        open.iter().filter(|open| open.transactional_id.is_none()).map(HangingRow::of).collect();
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("start_offset", "START OFFSET"),
        Column::new("producer_id", "PRODUCER"),
        Column::new("producer_epoch", "EPOCH"),
        Column::new("last_timestamp_ms", "LAST RECORD").time(),
    ];
    session.out.rows(
        &columns,
        &rows,
        &format!("no hanging transactions in {}", counted(places.len(), "partition")),
    )?;
    if !rows.is_empty() {
        session.out.line(
            "`ottla transaction abort --topic TOPIC --partition PARTITION --start-offset OFFSET` aborts one",
        )?;
        session.out.line(ABORT_WARNING)?;
    }
    if offline > 0 {
        let partitions = counted(offline, "partition");
        ottla_admin::omissions::report(format!("{partitions} without a leader could not be searched"));
    }
    Ok(if rows.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

async fn abort_hanging(
    place: TopicPartition,
    offset: i64,
    yes: bool,
    session: &mut Session,
) -> Result<ExitCode> {
    let admin = session.admin();
    let producer = find_hanging(&admin, &place, offset).await?.producer.id;
    let question = format!(
        "the transaction of producer {producer} in {place} is not visible to this user on any coordinator: abort its records \
         starting at offset {offset}?"
    );
    remark(ABORT_WARNING);
    session.confirm(&question, yes)?;
    // The answer may have taken long, and the marker would end whatever the producer has open by now.
    let open = find_hanging(&admin, &place, offset).await?;
    admin.abort_hanging_transaction(&open).await?;
    let row = HangingRow { result: Some("aborted"), ..HangingRow::of(&open) };
    session.out.done(&row, &format!("{place}: the transaction starting at offset {offset} is aborted"))?;
    Ok(ExitCode::SUCCESS)
}

/// The transaction that begins at this offset, provided that it is hanging.
async fn find_hanging(admin: &Admin, place: &TopicPartition, offset: i64) -> Result<OpenTransaction> {
    let open = admin.open_transactions(std::slice::from_ref(place)).await?;
    let Some(open) = open.into_iter().find(|open| open.start_offset == offset) else {
        bail!(NotFound(format!(
            "{place}: no open transaction begins at offset {offset}: `ottla transaction hanging {}` shows those that hang",
            place.topic
        )));
    };
    if let Some(id) = &open.transactional_id {
        bail!(
            "{place}: the transaction at offset {offset} is not hanging, and could still be committed in its other partitions: \
             abort all of it with `{}`. {ABORT_WARNING}",
            abort_command(id)
        );
    }
    Ok(open)
}

/// The command that aborts the transaction of an id, safe to paste into a shell: the id is somebody else's text.
pub fn abort_command(id: &str) -> String {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    let word = if is_plain {
        id.to_owned()
    } else if id.contains(is_unprintable) {
        // Shown as blanks, they would name another id.
        format!("$'{}'", id.as_bytes().escape_ascii())
    } else {
        format!("'{}'", id.replace('\'', r"'\''"))
    };
    format!("ottla transaction abort {}{word}", if id.starts_with('-') { "-- " } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_stays_one_word_of_the_command_that_is_advised() {
        for (id, word) in [
            ("a-1.b", "a-1.b"),
            ("a $(b)", "'a $(b)'"),
            ("it's", r"'it'\''s'"),
            ("-y", "-- -y"),
            ("\u{1b}'", r"$'\x1b\''"),
        ] {
            assert_eq!(abort_command(id), format!("ottla transaction abort {word}"));
        }
    }
}
