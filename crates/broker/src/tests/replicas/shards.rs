//! A shard serves a machine that has nothing to do with groups.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_coordination::shards::{Host, Shards};
use ottla_broker_replicas::partitions::reconciler::{InternalPartition, InternalTopic as _};
use ottla_cluster::machine::*;
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, ProducerId};
use ottla_protocol::records::{Builder, Compression};

use super::cluster::Cluster;
use super::support::{produce_until_acknowledged, until};

/// Stores the keys that it is sent, knows those that it has replayed, and lets a request without a key wait.
struct Keys(Vec<u8>);

impl Machine for Keys {
    type Request = Option<Bytes>;
    type Reply = Result<(), StoreError>;
    type Event = ();
    type ReplayError = String;

    fn replay(&mut self, key: &[u8], _: Option<&[u8]>, _: Option<ProducerId>) -> Result<Replayed, String> {
        self.0.extend(key);
        Ok(Replayed::Applied)
    }
    fn handle(&mut self, _: Now, id: RequestId, _: &Client, key: Option<Bytes>) -> Actions<Self> {
        let store =
            |key| Action::Store { id: StoreId(id.0), records: vec![StateRecord { key, value: None }] };
        key.into_iter().map(store).collect()
    }
    fn handle_stored(&mut self, _: Now, id: StoreId, reply: Self::Reply) -> Actions<Self> {
        vec![Action::Reply { request_id: RequestId(id.0), reply }]
    }
}

impl Host for Keys {
    type Machine = Self;
    const TOPIC: &'static str = "keys";

    fn machine(&self, _epoch: LeaderEpoch) -> Self {
        Self(Vec::new())
    }
    fn tell(&self, _: &std::sync::Arc<Partition>, (): &(), _: Option<&Client>) {}
    fn loaded(&self, _: &Partition, _: &Self, _: u64, _: Duration) {}
    fn not_loaded(&self, _: &Partition, _: &dyn std::error::Error) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn another_machine_stores_resigns_and_is_loaded_again() {
    let cluster = Cluster::start(1).await;
    cluster.create(Keys::TOPIC, &[]).await;
    let node = cluster.leader(Keys::TOPIC);
    let logs = node.state.partitions.logs.clone();
    let shards = Shards::of(Keys(Vec::new()), Compression::None, 1, logs);
    shards.start();
    let epoch = cluster.metadata.partition(Keys::TOPIC).leader_epoch;
    for (replayed, key) in [("", "a"), ("a", "b"), ("ab", "c")] {
        let partition = cluster.partition(node.id, Keys::TOPIC).unwrap();
        shards.lead(InternalPartition { partition, epoch, batch_bytes_max: 1000 });
        let shard = shards.get(0).unwrap();
        let read = || shard.read(|keys| keys.0.clone());
        until("the keys to be loaded", || read().is_ok()).await;
        assert_eq!(read(), Ok(replayed.into()));
        let ask = |key| shard.ask(&Client::default(), key).ready();
        assert_eq!(ask(Some(key.into())).await, Ok(Ok(())));
        let waiting = ask(None);
        shards.resign(0);
        assert_eq!((waiting.await, read()), (Err(ErrorCode::NotCoordinator), Err(ErrorCode::NotCoordinator)));
    }
    shards.stop();
    shards.stopped().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_has_met_damage_is_loaded_after_the_repair() {
    let segment = Path::new("/data/keys-0/00000000000000000000.log");
    // Damage keeps the log closed after a crash. Otherwise only the shard meets it.
    for (crashes, is_unreadable) in [(true, false), (false, false), (false, true)] {
        let mut cluster = Cluster::start(2).await;
        cluster.create(Keys::TOPIC, &[("min.insync.replicas", "1")]).await;
        for (offset, key) in (0..).zip([b"a", b"b", b"c"]) {
            let mut builder = Builder::new(Compression::None);
            builder.append(0, Some(key), Some(&[7; 20_000]), &[]).unwrap();
            produce_until_acknowledged(&cluster, Keys::TOPIC, builder.finish().unwrap(), offset).await;
        }
        let leader = cluster.leader(Keys::TOPIC).id;
        let intact = cluster.stop_node(3 - leader).await;
        cluster.metadata.pass(20_000, &[&cluster.nodes[&leader]]);
        let disk = if crashes { cluster.kill(leader).await } else { cluster.stop_node(leader).await };
        cluster.metadata.pass(20_000, &[]);
        if is_unreadable { disk.make_unreadable(segment, 10_000) } else { disk.flip(segment, 10_000, 1) }
            .unwrap();
        cluster.start_node(leader, disk).await;
        let node = &cluster.nodes[&leader];
        node.catch_up(&cluster.metadata).await;

        let logs = node.state.partitions.logs.clone();
        let shards = Shards::of(Keys(Vec::new()), Compression::None, 1, logs);
        shards.start();
        let partition = cluster.partition(leader, Keys::TOPIC).unwrap();
        let epoch = cluster.metadata.partition(Keys::TOPIC).leader_epoch;
        shards.lead(InternalPartition { partition, epoch, batch_bytes_max: 1000 });
        let read = || shards.get(0).unwrap().read(|keys| keys.0.clone());
        until("the load to fail", || read() == Err(ErrorCode::CoordinatorNotAvailable)).await;
        cluster.start_node(3 - leader, intact).await;
        until("the keys to be loaded", || read() == Ok(b"abc".into())).await;
        shards.stop();
        shards.stopped().await;
        cluster.stop().await;
    }
}
