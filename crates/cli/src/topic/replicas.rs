//! Lists of brokers, and `ottla topic elect`.

use anyhow::Result;
use clap::Args;
use ottla_client_sdk::{Election, TopicPartition};
use serde_json::json;

use crate::arguments::{self, Partitions};
use crate::session::Session;

/// Arguments of `topic elect`.
#[derive(Debug, Args)]
pub struct ElectArgs {
    /// Topics; all by default
    topics: Vec<String>,
    /// Elects an out-of-sync replica if no in-sync replica is available. RECORDS THAT IT DOES NOT HAVE ARE LOST
    #[arg(long, requires = "topics")]
    unclean: bool,
    /// Does not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Parses a list of broker ids.
///
/// # Errors
/// A text that lists the valid forms.
pub fn brokers(text: &str) -> Result<Partitions, String> {
    arguments::partitions(text)
        .map_err(|_wrong| format!("{text:?} is not a list of broker ids: use a value such as 1,2 or 1-3"))
}

/// Runs `topic elect`.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn elect(args: ElectArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let election = if args.unclean { Election::Unclean } else { Election::Preferred };
    if args.unclean {
        let what = format!("lose the records of {} that no remaining replica has?", args.topics.join(", "));
        session.confirm(&what, args.yes)?;
    }
    let mut places = Vec::new();
    for name in &args.topics {
        let topic = admin.describe_topic(name).await?;
        places.extend(topic.partitions.iter().map(|partition| TopicPartition::new(name, partition.index)));
    }
    let chosen = (!args.topics.is_empty()).then_some(places.as_slice());
    let mut refused = None;
    let mut elected = 0;
    for (at, outcome) in admin.elect_leaders(election, chosen).await? {
        match outcome {
            Ok(true) => {
                elected += 1;
                let row = json!({"topic": at.topic.as_str(), "partition": at.partition, "result": "elected"});
                session.out.done(&row, &format!("{at}: a new leader was elected"))?;
            }
            Ok(false) => {}
            Err(error) => refused = refused.or(Some(error)),
        }
    }
    if let Some(error) = refused {
        return Err(error.into());
    }
    if elected == 0 && !session.out.is_json() {
        session.out.line("no election was needed")?;
    }
    Ok(())
}
