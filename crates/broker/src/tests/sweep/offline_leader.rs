//! Damage that the cluster cannot handle by itself: with `min.insync.replicas=1` no replica is eligible, so an operator has to decide.

use std::path::Path;

use anyhow::ensure;
use ottla_client_sdk::{Election, NewTopic, Record, TopicPartition};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::files::{Files as _, Open};
use ottla_test_support::TimedOut;

use super::support::{IDS, LOG_DIR, Late, Nodes, Ports, block_on, elect_first_node, retry};

#[test]
fn an_unclean_election_replaces_a_running_leader_that_has_lost_the_end_of_its_log() {
    match block_on(replace_leader()) {
        Err(error) if error.is::<Late>() => TimedOut::raise(error.to_string()),
        done => done.unwrap(),
    }
}

async fn replace_leader() -> anyhow::Result<()> {
    let (ports, disks) = (Ports::reserve(), IDS.map(|_| FaultyFiles::new()));
    let mut nodes = Nodes::new(&ports);
    let write = async || {
        let producer = ports.client().await?.producer().start().await?;
        anyhow::Ok(producer.send(Record::to("t").partition(0).value("v")).await?.await?.offset)
    };
    nodes.start_all(&disks)?;
    let admin = ports.client().await?.admin();
    admin
        .create_topic(&NewTopic::new("t").assignments([IDS.to_vec()]).config("min.insync.replicas", "1"))
        .await?;
    assert_eq!(write().await?, Some(0));
    retry("electing node 1", async || elect_first_node(&admin, &["t"]).await).await?;
    IDS.into_iter().rev().try_for_each(|id| nodes.stop(id))?;

    disks[0].open(&Path::new(LOG_DIR).join("t-0/00000000000000000000.log"), Open::ReadWrite)?.set_len(10)?;
    nodes.start_all(&disks)?;
    let (admin, partitions) = (ports.client().await?.admin(), [TopicPartition::new("t", 0)]);
    let elect = async || {
        admin.elect_leaders(Election::Unclean, Some(&partitions)).await?;
        let leader = admin.describe_topic("t").await?.partitions[0].leader;
        ensure!(leader > Some(1), "the leader is {leader:?}");
        Ok(())
    };
    retry("replacing node 1", elect).await?;
    retry("node 1 rejoining", async || elect_first_node(&admin, &["t"]).await).await?;
    assert_eq!(write().await?, Some(1));
    Ok(())
}
