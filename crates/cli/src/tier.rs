//! `ottla tier`: verifies, repairs and claims the bucket of tiered storage. The brokers do the work, with their own credentials.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use futures_util::{StreamExt as _, stream};
use ottla_admin::health;
use ottla_client_sdk::{Admin, TierBucket, TierCheck, TierReport, TopicPartition};
use ottla_protocol::field_values::broker_problem;
use ottla_protocol::text::{counted, counted_as};
use serde_json::json;

use crate::failure::{Denied, NotFound, UNHEALTHY, shell_word};
use crate::output::remark;
use crate::patterns::Patterns;
use crate::session::{Session, demand_consent};

/// Partitions that are checked at a time.
const PARALLEL_MAX: usize = 8;

/// Arguments of `tier`.
#[derive(Debug, Args)]
pub struct TierArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: TierCommand,
}

/// What to do with the bucket.
#[derive(Debug, Subcommand)]
pub enum TierCommand {
    /// Verifies the files of tiered topics in the bucket; exit code 1 if a file is missing or damaged, or another cluster owns the bucket
    #[command(after_help = "Examples:
  ottla tier verify
  ottla tier verify --topic orders --quick")]
    Verify(Selection),
    /// Rebuilds manifests and descriptions from the objects, and uploads missing objects again from the leaders' disks
    #[command(after_help = "Examples:
  ottla tier repair --topic orders")]
    Repair {
        #[command(flatten)]
        selection: Selection,
        /// Does not ask for confirmation; needed without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Makes this cluster the owner of the bucket, for example after its disks were restored. Never run it on a clone of a cluster in use
    #[command(after_help = "Examples:
  ottla tier claim")]
    Claim {
        /// Does not ask for confirmation; needed without a terminal
        #[arg(short, long)]
        yes: bool,
    },
}

/// What is checked.
#[derive(Debug, Args)]
pub struct Selection {
    /// Only the topics that match this name or pattern; may be repeated
    #[arg(short, long, value_name = "PATTERN")]
    topic: Vec<String>,
    /// Only lists the objects, and does not read their records
    #[arg(long)]
    quick: bool,
}

impl Selection {
    fn check(&self) -> TierCheck {
        if self.quick { TierCheck::Listing } else { TierCheck::Records }
    }
}

/// What a pass over partitions is for.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    Verify,
    /// Verifies before a claim, and prints no rows of JSON: the pass after the claim has one for each partition.
    Preview,
    Repair,
}

/// What a pass over partitions has found.
#[derive(Default)]
struct Findings {
    objects: u64,
    other_files: u64,
    repairable: Vec<TopicPartition>,
    /// Whether a partition could not be checked, or has a flaw that no repair mends.
    has_lasting_flaw: bool,
}

/// Runs the command.
///
/// # Errors
/// A topic that is not tiered; no consent; errors that the cluster returns.
pub async fn run(command: TierCommand, session: &mut Session) -> Result<ExitCode> {
    let admin = session.admin();
    let Some(broker) = admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).min() else {
        bail!("no broker is online")
    };
    let bucket = admin.describe_bucket(broker).await?;
    let is_sound = match command {
        TierCommand::Verify(selection) => verify(&bucket, &selection, session).await?,
        TierCommand::Repair { selection, yes } => repair(&bucket, &selection, yes, session).await?,
        TierCommand::Claim { yes } => claim(&bucket, broker, yes, session).await?,
    };
    Ok(if is_sound { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

async fn verify(bucket: &TierBucket, selection: &Selection, session: &mut Session) -> Result<bool> {
    let partitions = partitions(&session.admin(), bucket, &selection.topic).await?;
    let found = pass(&partitions, selection.check(), Purpose::Verify, session).await?;
    let mut problems = health::storage_problems(&session.admin()).await;
    problems.retain(|problem| problem.kind == broker_problem::BUCKET);
    health::problem_texts(&problems).iter().for_each(|text| remark(text));
    let is_sound = found.repairable.is_empty() && !found.has_lasting_flaw;
    let verdict = if is_sound { "nothing is missing or damaged" } else { "see the problems above" };
    say(
        session,
        &format!(
            "checked {} of {} in {}: {verdict}",
            counted(found.objects, "object"),
            counted(partitions.len(), "partition"),
            bucket.location
        ),
    )?;
    Ok(is_sound && problems.is_empty())
}

async fn repair(
    bucket: &TierBucket,
    selection: &Selection,
    is_agreed: bool,
    session: &mut Session,
) -> Result<bool> {
    if let Some(problem) = bucket.problem.as_ref().filter(|_| bucket.is_read_only) {
        bail!(Denied(format!("nothing was repaired: {problem}")));
    }
    let partitions = partitions(&session.admin(), bucket, &selection.topic).await?;
    let found = pass(&partitions, selection.check(), Purpose::Verify, session).await?;
    if found.repairable.is_empty() {
        say(
            session,
            if found.has_lasting_flaw {
                "none of these problems can be repaired"
            } else {
                "nothing needs to be repaired"
            },
        )?;
        return Ok(!found.has_lasting_flaw);
    }
    demand_consent(
        &format!("Repair {} in {}?", counted(found.repairable.len(), "partition"), bucket.location),
        is_agreed,
    )?;
    let repaired = pass(&found.repairable, selection.check(), Purpose::Repair, session).await?;
    Ok(!found.has_lasting_flaw && !repaired.has_lasting_flaw)
}

async fn claim(bucket: &TierBucket, broker: i32, is_agreed: bool, session: &mut Session) -> Result<bool> {
    let (admin, location) = (session.admin(), &bucket.location);
    say(session, bucket.problem.as_deref().unwrap_or("no other owner of the bucket is known"))?;
    let partitions = partitions(&admin, bucket, &[]).await?;
    pass(&partitions, TierCheck::Listing, Purpose::Preview, session).await?;
    say(
        session,
        &format!(
            "After a claim, the {} from this cluster's state, and its retention applies in \
             {location}. Any other copy of this cluster stops uploading there.",
            counted_as(partitions.len(), "tiered partition continues", "tiered partitions continue")
        ),
    )?;
    if bucket.retired_topics > 0 {
        say(
            session,
            &format!(
                "{} that this cluster has deleted, or no longer tiers, will be removed from the bucket, with the files of other copies.",
                counted(bucket.retired_topics, "topic")
            ),
        )?;
    }
    demand_consent(&format!("Claim {location}?"), is_agreed)?;
    let claims = admin.claim_bucket(broker).await?.claims;
    let sentence =
        format!("claimed {location} (claim {claims}); waiting for the leaders to rebuild their manifests");
    session.out.done(&json!({"location": location, "result": "claimed", "claim": claims}), &sentence)?;
    session.out.flush()?;
    let repaired = pass(&partitions, TierCheck::Listing, Purpose::Repair, session).await?;
    if repaired.other_files > 0 {
        let restore = format!(
            "ottla restore {} --before-claim {claims} --topic NAME --rename NAME=NEW",
            shell_word(location)
        );
        say(session, &format!("`{restore}` restores a topic as it was in the bucket before this claim"))?;
        if claims > 1 {
            say(
                session,
                "If an earlier claim took the bucket from the other copy, use that claim's number.",
            )?;
        }
    }
    Ok(!repaired.has_lasting_flaw)
}

/// The partitions of the tiered topics that match, or without patterns of all.
async fn partitions(admin: &Admin, bucket: &TierBucket, texts: &[String]) -> Result<Vec<TopicPartition>> {
    for text in texts {
        let pattern = Patterns::of_option("--topic", std::slice::from_ref(text))?;
        if !bucket.topics.iter().any(|name| pattern.matches(name)) {
            bail!(NotFound(format!("no tiered topic matches {text}")));
        }
    }
    let (patterns, mut partitions) = (Patterns::of_option("--topic", texts)?, Vec::new());
    for name in bucket.topics.iter().filter(|name| texts.is_empty() || patterns.matches(name)) {
        partitions.extend(
            admin.describe_topic(name).await?.partitions.iter().map(|it| TopicPartition::new(name, it.index)),
        );
    }
    partitions.sort();
    Ok(partitions)
}

/// Checks or repairs each partition, and prints what is found. One that fails does not stop the others.
async fn pass(
    partitions: &[TopicPartition],
    check: TierCheck,
    purpose: Purpose,
    session: &mut Session,
) -> Result<Findings> {
    let (admin, mut found) = (session.admin(), Findings::default());
    let ask = async |place| {
        (
            place,
            if purpose == Purpose::Repair {
                admin.repair_tier(place, check).await
            } else {
                admin.verify_tier(place, check).await
            },
        )
    };
    let mut answers = stream::iter(partitions).map(ask).buffered(PARALLEL_MAX);
    while let Some((place, answer)) = answers.next().await {
        match answer {
            Ok(report) => {
                print(place, &report, purpose, session)?;
                found.objects += report.objects;
                found.other_files += report.other_files;
                found.has_lasting_flaw |= report.flaws.iter().any(|flaw| !flaw.is_repairable);
                found
                    .repairable
                    .extend(report.flaws.iter().any(|flaw| flaw.is_repairable).then(|| place.clone()));
            }
            Err(error) => {
                found.has_lasting_flaw = true;
                let row = json!({"topic": place.topic.as_str(), "partition": place.partition, "error": error.to_string()});
                let sentence = format!("{place}: {error}");
                match purpose {
                    Purpose::Preview => say(session, &sentence)?,
                    Purpose::Verify | Purpose::Repair => session.out.done(&row, &sentence)?,
                }
            }
        }
        session.out.flush()?;
    }
    Ok(found)
}

fn print(place: &TopicPartition, report: &TierReport, purpose: Purpose, session: &mut Session) -> Result<()> {
    let TierReport { objects, bytes, other_files, flaws, .. } = report;
    let is_repaired = purpose == Purpose::Repair;
    let state = |is_repairable| match (is_repairable, is_repaired) {
        (true, true) => "repaired",
        (true, false) => "repairable",
        (false, _) => "not repairable",
    };
    if session.out.is_json() && purpose != Purpose::Preview {
        let flaws: Vec<_> =
            flaws.iter().map(|flaw| json!({"text": flaw.text, "state": state(flaw.is_repairable)})).collect();
        return Ok(session.out.json(&json!({
            "topic": place.topic.as_str(),
            "partition": place.partition,
            "objects": objects,
            "bytes": bytes,
            "other_files": other_files,
            "flaws": flaws,
        }))?);
    }
    for flaw in flaws {
        say(session, &format!("{place}: {} ({})", flaw.text, state(flaw.is_repairable)))?;
    }
    if *other_files > 0 && !is_repaired {
        let files = counted_as(
            other_files,
            "file is kept, because it belongs",
            "files are kept, because they belong",
        );
        say(session, &format!("{place}: {files} to another copy of this cluster"))?;
    }
    Ok(())
}

/// A sentence for people, which stays out of JSON.
fn say(session: &mut Session, sentence: &str) -> Result<()> {
    if session.out.is_json() {
        remark(sentence);
    } else {
        session.out.done(&(), sentence)?;
    }
    Ok(session.out.flush()?)
}
