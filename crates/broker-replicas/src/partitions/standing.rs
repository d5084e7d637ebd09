//! Asks other brokers whether this one is fenced while the controller does not respond or after a stall, and applies
//! the resulting [`BrokerStanding`] to the partitions. `ottla_cluster::replica::StandingDetector` makes the decisions.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker_node::membership::lifecycle::Lifecycle;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::replica::BrokerStanding;
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::ids::BrokerId;
use ottla_transport::client::{Client, ClientError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::partitions::Partitions;
use crate::partitions::topics::Topics;

/// First version of DescribeCluster that lists fenced brokers (KIP-1073).
const DESCRIBE_CLUSTER_VERSION: i16 = 2;
/// Requests to each broker per session timeout.
const REQUESTS_PER_SESSION: u32 = 8;

/// Runs until `stop` is cancelled.
pub async fn run(partitions: Arc<Partitions>, lifecycle: Arc<Lifecycle>, stop: CancellationToken) {
    let both = async { tokio::join!(apply(&partitions, &lifecycle), ask_peers(&partitions, &lifecycle)) };
    stop.run_until_cancelled(both).await;
}

/// Whether this broker considers itself the leader of a partition that has another leader by now.
#[must_use]
pub fn has_stale_leaders(topics: &Topics) -> bool {
    let topics = topics.all();
    topics.iter().flat_map(|topic| topic.partitions()).any(|(_, partition)| partition.is_stale_leader())
}

async fn apply(partitions: &Partitions, lifecycle: &Lifecycle) {
    let (mut standings, mut images) = (lifecycle.standings(), partitions.images.clone());
    loop {
        images.mark_unchanged();
        let (standing, topics) = (standings.borrow_and_update().clone(), partitions.topics.clone());
        let is_trusted = standing == BrokerStanding::Trusted;
        // The lock of a partition may be held during a write.
        let set = move || topics.partitions().iter().for_each(|partition| partition.set_standing(&standing));
        // A panic has been logged already.
        tokio::task::spawn_blocking(set).await.ok();
        // Both branches are cancel-safe. The sender of the standings exists as long as `lifecycle`.
        tokio::select! {
            _ = standings.changed() => {}
            Ok(()) = images.changed(), if !is_trusted => {}
        }
    }
}

async fn ask_peers(partitions: &Partitions, lifecycle: &Lifecycle) {
    let me = BrokerId(partitions.config.node_id);
    let peers_in = |image: &MetadataImage| -> Vec<BrokerId> {
        image.brokers().map(|broker| broker.id).filter(|id| *id != me).collect()
    };
    let pause = partitions.config.session_timeout / REQUESTS_PER_SESSION;
    let mut stalls = lifecycle.leases().stalls();
    loop {
        if !lifecycle.detector().asks_peers() {
            // The wait ends after the pause, or earlier after a stall.
            tokio::time::timeout(pause, stalls.changed()).await.ok();
            continue;
        }
        let peers = peers_in(&partitions.image());
        let is_needed = || {
            let is_unchanged = peers == peers_in(&partitions.image());
            is_unchanged && lifecycle.detector().asks_peers()
        };
        let needed = async {
            while is_needed() {
                tokio::time::sleep(pause).await;
            }
        };
        // Cancelling the requests only closes their connections.
        tokio::select! {
            _ = join_all(peers.iter().map(|id| keep_asking(partitions, lifecycle, *id, pause))), if !peers.is_empty() => {}
            () = needed => {}
            _ = stalls.changed() => {}
        }
    }
}

async fn keep_asking(partitions: &Partitions, lifecycle: &Lifecycle, peer: BrokerId, pause: Duration) {
    loop {
        if let Err(error) = ask(partitions, lifecycle, peer, pause).await {
            tracing::debug!(broker = peer.0, %error, "cannot ask another broker whether this one is fenced");
        }
        tokio::time::sleep(pause).await;
    }
}

/// Repeats the request on one connection, until that fails.
async fn ask(
    partitions: &Partitions,
    lifecycle: &Lifecycle,
    peer: BrokerId,
    pause: Duration,
) -> Result<(), ClientError> {
    let Partitions { config, replication, .. } = partitions;
    let Some((address, options)) = replication.way_to(peer, "probe", config.session_timeout / 2) else {
        return Ok(());
    };
    let client = Client::connect_with(address, options).await?;
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    loop {
        let sent_ms = lifecycle.leases().time_ms(Instant::now());
        let response: DescribeClusterResponse = client.call(&request, DESCRIBE_CLUSTER_VERSION).await?;
        // A fenced broker may have much older metadata than this one, so it is no witness.
        let is_witness = partitions.image().broker(peer).is_some_and(|peer| !peer.fenced);
        let own = response.brokers.iter().find(|broker| broker.broker_id == config.node_id);
        if let Some(own) = own.filter(|own| is_witness || !own.is_fenced) {
            let mut detector = lifecycle.detector();
            detector.handle_peer_response(peer, own.is_fenced);
            if !own.is_fenced {
                detector.handle_peer_confirmation(peer, sent_ms);
            }
        }
        tokio::time::sleep(pause).await;
    }
}
