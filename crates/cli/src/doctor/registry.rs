//! Whether the schema registry that was named answers, and what the broker's own leaves open.

use std::time::Duration;

use ottla_admin::lookups::briefly;
use ottla_admin::schemas::Registry;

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
        Err(error) => step
            .failed(exit_code(&error.clone().into()), error.to_string())
            .remedy("check --registry, its login (--registry-user, --registry-token-file) and --registry-ca"),
    }
}

/// Warnings, if the user may describe the settings of the broker at this address, and it is clear which one that is.
pub async fn of_broker(reached: &Reached, limit: Duration) -> Vec<Check> {
    let brokers = &reached.cluster.brokers;
    let here =
        brokers.iter().find(|it| brokers.len() == 1 || format!("{}:{}", it.host, it.port) == reached.address);
    let Some(broker) = here else { return Vec::new() };
    let settings = briefly(limit, settings_of(broker.id, &reached.probe.admin())).await.unwrap_or_default();
    let warning = |it: findings::Finding| {
        Step::Registry.at(&reached.address).warning(format!("{}: {}", it.place, it.what)).remedy(it.advice)
    };
    findings::of_registry(broker.id, &settings).into_iter().map(warning).collect()
}
