//! Whether the brokers can use the bucket of tiered storage. They try it themselves: it need not be reachable from here.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_admin::error::without_advice;
use ottla_client_sdk::{Broker, ClientOptions, Error, Operation, RemoteStorage};

use super::check::{Check, Step};
use super::connection::Reached;
use crate::failure::UNHEALTHY;

/// How much longer than other steps this one may take: a broker waits some seconds for a bucket that hangs.
const PROBE_MAX: Duration = Duration::from_secs(5);

/// A check for each broker that has a bucket or needs one, or of which that is not known.
pub async fn check(
    options: &ClientOptions,
    reached: &Reached,
    brokers: &[&Broker],
    limit: Duration,
) -> Vec<Check> {
    if brokers.is_empty() {
        return Vec::new();
    }
    if reached.lacks(Operation::Describe).await {
        let step = Step::Bucket.at(&reached.address);
        return vec![step.skipped("checking tiered storage requires the Describe permission on the cluster")];
    }
    let limit = limit.saturating_add(PROBE_MAX);
    let admin = match options.clone().request_max(limit).call_max(limit).connect().await {
        Ok(client) => client.admin(),
        Err(error) => return brokers.iter().filter_map(|broker| unanswered(broker, &error)).collect(),
    };
    let answers = join_all(brokers.iter().map(|broker| admin.check_remote_storage(broker.id))).await;
    let checks = brokers.iter().zip(answers).filter_map(|(broker, answer)| match answer {
        Ok(storage) => judge(broker, storage),
        Err(error) => unanswered(broker, &error),
    });
    checks.collect()
}

fn unanswered(broker: &Broker, error: &Error) -> Option<Check> {
    let step = Step::Bucket.at(&broker.address());
    let text = format!("the tiered storage of broker {} could not be checked", broker.id);
    let check = Check { broker: Some(broker.id), ..step };
    (!matches!(error, Error::Unsupported { .. }))
        .then(|| check.unanswered(text).evidence(without_advice(error)))
}

fn judge(broker: &Broker, storage: RemoteStorage) -> Option<Check> {
    let id = broker.id;
    let step = Check { broker: Some(id), ..Step::Bucket.at(&broker.address()) };
    Some(match (storage.place, storage.problem) {
        (None, None) => return None,
        (Some(place), None) => step.ok(format!("broker {id} can use {place}")),
        (Some(place), Some(problem)) => {
            step.failed(UNHEALTHY, format!("broker {id} cannot use {place}")).evidence(problem).remedy(
                "check the bucket, and the broker's address and credentials for it: until this is fixed, its disks may fill up and old records may be unreadable",
            )
        }
        (None, Some(problem)) => step
            .failed(UNHEALTHY, format!("broker {id} has no bucket"))
            .evidence(problem)
            .remedy("start it with remote.log.storage.system.enable=true and the ottla.remote.storage of the other brokers"),
    })
}
