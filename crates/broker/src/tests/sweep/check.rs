//! Runs one case: starts the cluster with the spoiled disk, and checks that it has everything and takes writes.

use anyhow::{Context as _, bail, ensure};
use ottla_client_sdk::{Client, Resource};

use super::base::{Base, LATE_SETTING, copy};
use super::cases::Case;
use super::support::{Nodes, Ports, block_on, elect_first_node, retry};
use super::workload::{ALL_TOPICS, Acknowledged, COMPACTED, Writer};

/// A message with one of these says what to do.
const ADVICE: &[&str] = &["restore ", "remove ", "replace ", "empty ", "run ", "docs/"];

/// Returns the message with which node 1 has refused to run, if it has.
pub fn run(ports: &Ports, base: &Base, case: &Case<'_>) -> anyhow::Result<Option<String>> {
    let mut nodes = Nodes::new(ports);
    nodes.spawn(1, &case.spoiled_disk());
    nodes.spawn(2, &copy(&base.others[0]));
    nodes.spawn(3, &copy(&base.others[1]));
    nodes.await_ready(2)?;
    nodes.await_ready(3)?;
    let refusal = nodes.await_start(1)?.err();
    let served = block_on(use_cluster(ports, &nodes, &base.acknowledged));

    let mut ended = nodes.kill();
    let refusal = refusal.or(ended.remove(&1));
    if let Some((id, why)) = ended.first_key_value() {
        bail!("the healthy node {id} has ended: {why}");
    }
    served.with_context(|| {
        refusal.as_ref().map_or("node 1 runs".to_owned(), |why| format!("node 1 has ended ({why})"))
    })?;
    if let Some(message) = &refusal {
        ensure!(!case.is_in_partition(), "damage in one partition stops the node: {message}");
        let has_advice = ADVICE.iter().any(|advice| message.to_lowercase().contains(advice));
        ensure!(has_advice, "the refusal does not say what to do: {message}");
    }
    Ok(refusal)
}

async fn use_cluster(ports: &Ports, nodes: &Nodes<'_>, before: &Acknowledged) -> anyhow::Result<()> {
    let (client, mut after) = (ports.client().await?, before.clone());
    // Producers do not wait until consumers have noticed the damage.
    let write = async {
        before.verify_offsets(&client).await?;
        Writer::start(&client, &mut after).await?.write().await
    };
    tokio::try_join!(before.verify_records(&client), write)?;
    check_setting(&client).await?;

    // A replica in the ISR may become the leader at any time, so it has to serve everything.
    let admin = client.admin();
    let rejoined =
        async || if nodes.is_running(1) { elect_first_node(&admin, &ALL_TOPICS).await } else { Ok(()) };
    retry("node 1 rejoining", rejoined).await?;
    let client = ports.client().await?;
    let verified = async {
        after.verify_records(&client).await?;
        after.verify_offsets(&client).await?;
        after.verify_lookups(&client).await
    };
    verified.await.context("after new writes")
}

async fn check_setting(client: &Client) -> anyhow::Result<()> {
    let (admin, topic, (key, value)) = (client.admin(), Resource::Topic(COMPACTED.to_owned()), LATE_SETTING);
    let settings = retry("describing a topic", async || Ok(admin.describe_configs(&topic).await?)).await?;
    let found = settings.into_iter().find(|setting| setting.key == key).and_then(|setting| setting.value);
    ensure!(found.as_deref() == Some(value), "{key} was set to {value}, but is {found:?}");
    Ok(())
}
