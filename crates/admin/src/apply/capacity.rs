//! Asks the cluster whether it has room for the new partitions of all steps together.
//!
//! One request is validated as if a single topic got all of them. A controller checks the cluster's limit before the limit of a request, so
//! this works for any number.

use ottla_client_sdk::{Error, ErrorCode, NewPartitions, NewTopic, internals};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::text::counted;

use super::Target;
use super::plan::{PlannedStep, Step};
use super::wanted::Mistake;
use crate::error::is_unreachable;

/// The versions whose response has the number of partitions.
const CREATE_TOPICS_VERSIONS: (i16, i16) = (5, 7);
/// Any other refusal concerns only the imagined topic.
const LIMIT: &str = "ottla.partitions.max";

/// Each step must have been validated by itself.
pub(super) async fn check(target: Target<'_>, steps: &[PlannedStep]) -> Result<Option<Mistake>, Error> {
    let (mut total, mut count, mut default) = (0_i32, 0, None);
    let (mut created, mut grown) = (None, None);
    for planned in steps {
        let partitions = match &planned.step {
            Step::CreateTopic { name, partitions, .. } => {
                created = Some(name);
                match partitions.or(default) {
                    Some(partitions) => partitions,
                    None => *default.insert(default_partitions(target, name).await?),
                }
            }
            Step::AlterTopic { name, added: Some(added), .. } => {
                grown = Some((name, added.from));
                added.to - added.from
            }
            _ => continue,
        };
        (total, count) = (total.saturating_add(partitions), count + 1);
    }
    let admin = target.client.admin();
    let validated = match (created, grown) {
        (Some(name), _) if count > 1 => {
            admin.create_topic(&NewTopic::new(name).partitions(total).validate_only(true)).await
        }
        (_, Some((name, from))) if count > 1 => {
            admin
                .add_partitions(&NewPartitions::up_to(name, from.saturating_add(total)).validate_only(true))
                .await
        }
        _ => Ok(()),
    };
    match validated {
        Err(Error::Topic { code: ErrorCode::PolicyViolation, message: Some(message), .. })
            if message.contains(LIMIT) =>
        {
            let text = format!(
                "the plan adds {} to {}. {message}",
                counted(total, "partition"),
                counted(count, "topic")
            );
            Ok(Some(Mistake { origin: None, text, is_denial: false }))
        }
        Err(error) if is_unreachable(&error) || matches!(error, Error::TimedOut { .. }) => Err(error),
        Ok(()) | Err(_) => Ok(None),
    }
}

async fn default_partitions(target: Target<'_>, name: &str) -> Result<i32, Error> {
    let topic =
        CreatableTopic { name: name.into(), num_partitions: -1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    let judge = |_: &CreateTopicsResponse| Ok(());
    match internals::ask_controller(target.client, &request, CREATE_TOPICS_VERSIONS, judge).await {
        Err(Error::Unsupported { .. }) => Ok(1),
        response => Ok(response?.topics.first().map_or(1, |topic| topic.num_partitions.max(1))),
    }
}
