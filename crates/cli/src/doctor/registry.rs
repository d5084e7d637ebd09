//! Whether the schema registry that was named answers, what the broker's own leaves open, and what it would not serve.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_admin::lookups::{briefly, checked};
use ottla_admin::schemas::Registry;
use ottla_client_sdk::{ClientOptions, Operation};
use ottla_copy::{SCHEMAS_TOPIC, Unserved};
use tokio::time::timeout;

use super::check::{Check, Step};
use super::connection::Reached;
use crate::failure::{MISUSED, exit_code};
use crate::registry::RegistrySettings;
use crate::security::{findings, settings_of};

pub async fn of_remote(settings: &RegistrySettings, limit: Duration) -> Check {
    let remote = match settings.complete() {
        Ok(remote) => remote.within(limit),
        Err(error) => return Step::Registry.at("").failed(MISUSED, format!("{error:#}")),
    };
    let step = Step::Registry.at(&remote.to_string());
    match Registry::remote(&remote).reach().await {
        Ok(()) => step.ok(format!("the registry at {remote} answers")),
        Err(error) => step.failed(exit_code(&error.clone().into()), error.to_string()).remedy(
            "check --registry, its credentials (--registry-user, --registry-token-file) and --registry-ca",
        ),
    }
}

/// Warnings, if the user may describe the settings of the broker at this address, and it is clear which one that is.
pub async fn of_broker(reached: &Reached, limit: Duration) -> Vec<Check> {
    let brokers = &reached.cluster.brokers;
    let here =
        brokers.iter().find(|it| brokers.len() == 1 || format!("{}:{}", it.host, it.port) == reached.address);
    let subject = "the security of the broker's registry";
    let skipped = |gap: String| vec![Step::Registry.at(&reached.address).skipped(gap)];
    let Some(broker) = here else {
        return skipped(format!("{subject} could not be checked: no broker advertises this address"));
    };
    if reached.lacks(Operation::DescribeConfigs).await {
        return skipped(format!("checking {subject} requires the DescribeConfigs permission on the cluster"));
    }
    let settings = match checked(subject, limit, settings_of(broker.id, &reached.probe.admin())).await {
        Ok(settings) => settings,
        Err(gap) => return vec![Step::Registry.at(&reached.address).unanswered(gap)],
    };
    let warning = |it: findings::Finding| {
        Step::Registry.at(&reached.address).warning(format!("{}: {}", it.place, it.what)).remedy(it.advice)
    };
    findings::of_registry(broker.id, &settings).into_iter().map(warning).collect()
}

/// A warning for each thing that the cluster's topics or the named registry have, and Ottla's registry does not serve.
pub async fn of_unserved(
    options: &ClientOptions,
    cluster: Option<&Reached>,
    remote: Option<&RegistrySettings>,
    limit: Duration,
) -> Vec<Check> {
    let (mut found, mut checks) = (BTreeMap::new(), Vec::new());
    if let Some(reached) = cluster
        && has_schemas(reached, limit).await
    {
        let survey = async {
            let allowed = reached.probe.admin().topic_authorized_operations(SCHEMAS_TOPIC).await.ok()?;
            if !allowed.contains(&Operation::Read) {
                return None;
            }
            ottla_copy::unserved(&options.clone().connect().await.ok()?).await.ok()
        };
        match timeout(limit, survey).await.ok().flatten() {
            Some(all) => found.extend(all.into_iter().map(|it| (it, reached.address.clone()))),
            None => checks.push(Step::Registry.at(&reached.address).skipped(format!(
                "{SCHEMAS_TOPIC} could not be checked for unsupported features: no Read permission, or no response"
            ))),
        }
    }
    if let Some(Ok(remote)) = remote.map(RegistrySettings::complete) {
        let remote = remote.within(limit);
        for (path, what) in Unserved::PATHS {
            if Registry::remote(&remote).lists_any(path).await {
                found.insert(what, remote.to_string());
            }
        }
    }
    checks
        .extend(found.iter().map(|(it, at)| Step::Registry.at(at).warning(it.problem()).remedy(it.advice())));
    checks
}

/// The list comes first, since a question about a hidden topic would be a denial in the audit log.
async fn has_schemas(reached: &Reached, limit: Duration) -> bool {
    let admin = reached.probe.admin();
    let topics = briefly(limit, admin.list_topics()).await.unwrap_or_default();
    topics.iter().any(|topic| topic.name.as_str() == SCHEMAS_TOPIC)
}
