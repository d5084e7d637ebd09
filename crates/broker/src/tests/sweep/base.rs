//! The state from which every case starts: three stopped nodes, of which node 1 was the last leader of everything. Node 3 has stopped first
//! and lacks the last records, offsets and metadata, so that only node 2 can make up for what node 1 loses.

use std::path::Path;

use anyhow::ensure;
use ottla_client_sdk::{Client, ConfigChange, NewTopic, Resource, TopicPartition};
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{FaultyFiles, Survival};

use super::support::{IDS, Nodes, Ports, block_on, check_isr, elect_first_node, retry};
use super::workload::{
    ALL_TOPICS, Acknowledged, COMPACTED, PLAIN, SEGMENT_MS, TRANSACTIONAL, USER_TOPICS, Writer,
};

/// A setting of [`COMPACTED`] that is changed after node 3 has stopped. It also keeps the cleaner away from the last segments.
pub const LATE_SETTING: (&str, &str) = ("min.cleanable.dirty.ratio", "0.99");

pub struct Base {
    /// The disk of node 1 after a power failure, and after an ordered shutdown instead.
    pub crashed: FaultyFiles,
    pub shut_down: FaultyFiles,
    /// The disk of node 1 at earlier moments, the oldest first.
    pub earlier: Vec<FaultyFiles>,
    /// The disks of the nodes 2 and 3.
    pub others: [FaultyFiles; 2],
    pub acknowledged: Acknowledged,
}

/// A copy of a disk of [`Base`].
pub fn copy(disk: &FaultyFiles) -> FaultyFiles {
    disk.crash_image(disk.operation_count(), Survival::SyncedOnly, 0)
}

/// The files as they are now, including what is not synced.
fn snapshot(disk: &FaultyFiles) -> FaultyFiles {
    let image = disk.crash_image(disk.operation_count(), Survival::All, 0);
    image.sync_file_system(Path::new("/")).unwrap();
    copy(&image)
}

pub fn prepare(ports: &Ports) -> anyhow::Result<Base> {
    let disks = IDS.map(|_| FaultyFiles::new());
    let (mut nodes, mut acknowledged, mut earlier) = (Nodes::new(ports), Acknowledged::new(), Vec::new());
    nodes.start_all(&disks)?;
    block_on(async {
        let client = ports.client().await?;
        let admin = client.admin();
        create_topics(&client).await?;
        let mut writer = Writer::start(&client, &mut acknowledged).await?;
        writer.write_doomed_key().await?;
        earlier.push(snapshot(&disks[0]));
        writer.roll(&USER_TOPICS);
        writer.delete_doomed_key().await?;
        writer.write().await?;
        let in_order = ALL_TOPICS.map(|topic| (TopicPartition::new(topic, 0), IDS.to_vec()));
        admin.reassign_partitions(&in_order).await?;

        // The restart leaves checkpoints and further leader epochs.
        nodes.stop(1)?;
        earlier.push(snapshot(&disks[0]));
        nodes.spawn(1, &disks[0]);
        nodes.await_ready(1)?;
        retry("electing node 1", async || elect_first_node(&admin, &ALL_TOPICS).await).await?;
        writer.write().await?;
        writer.delete_first_record().await?;

        writer.roll(&USER_TOPICS);
        writer.write().await?;
        earlier.push(snapshot(&disks[0]));
        writer.write().await?;
        writer.compact().await?;
        writer.roll(&USER_TOPICS);
        writer.write().await?;
        earlier.push(snapshot(&disks[0]));

        // On a busy machine, a node may have been fenced meanwhile.
        retry("electing node 1", async || elect_first_node(&admin, &ALL_TOPICS).await).await?;
        nodes.stop(3)?;
        retry("node 3 leaving", async || check_isr(&admin, &ALL_TOPICS, &[1, 2]).await).await?;
        let change = [ConfigChange::Set(LATE_SETTING.0.to_owned(), LATE_SETTING.1.to_owned())];
        let topic = Resource::Topic(COMPACTED.to_owned());
        retry("changing a setting", async || Ok(admin.alter_configs(&topic, &change).await?)).await?;
        writer.roll(&[COMPACTED]);
        writer.write().await?;
        writer.leave_transaction_open().await?;
        nodes.stop(2)
    })?;
    let crashed = copy(&disks[0]);
    nodes.stop(1)?;
    for needed in [".ottla-journal-", ".checkpoint", ".index", ".timeindex", ".txnindex"] {
        let is_there = crashed.paths().iter().any(|path| path.to_string_lossy().contains(needed));
        ensure!(is_there, "the base state has no {needed} file: {:?}", crashed.paths());
    }
    let [shut_down, second, third] = disks.each_ref().map(snapshot);
    Ok(Base { crashed, shut_down, earlier, others: [second, third], acknowledged })
}

async fn create_topics(client: &Client) -> anyhow::Result<()> {
    let topic =
        |name| NewTopic::new(name).assignments([IDS.to_vec()]).config("segment.ms", SEGMENT_MS.to_string());
    let compacted = topic(COMPACTED)
        .config("cleanup.policy", "compact")
        .config("delete.retention.ms", "1")
        .config(LATE_SETTING.0, "0.01");
    for topic in [topic(PLAIN), topic(TRANSACTIONAL), compacted] {
        client.admin().create_topic(&topic).await?;
    }
    Ok(())
}
