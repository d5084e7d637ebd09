//! Gathers what the controller needs to degrade or cordon a broker: the times of syncs, the response times of other brokers, and the
//! cordoned log directories. Other brokers are only timed while this one writes, so that an idle cluster sends no requests for it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ottla_broker_clients::clock::now_ms;
use ottla_broker_node::config::effective;
use ottla_cluster::config::keys::broker::{MIN_INSYNC_REPLICAS, OTTLA_SLOW_BROKER_DETECTION_ENABLE};
use ottla_cluster::features::{BROKER_CONDITIONS_LEVEL, OTTLA_FEATURE};
use ottla_cluster::image::Resource;
use ottla_cluster::latency::{PROBE_INTERVAL, ResponseWindow};
use ottla_cluster::limits::{DEGRADED_ISR_MIN, TIMED_PEERS_MAX};
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, RoundTrip};
use ottla_protocol::ids::BrokerId;
use ottla_transport::client::{Client, ClientError};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::partitions::Partitions;
use crate::partitions::replication::connection::renewal;

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const RECONNECT_PAUSE: Duration = Duration::from_secs(2);
/// How often the brokers to time are chosen.
const PEERS_CHECK: Duration = Duration::from_secs(1);

pub struct ConditionMonitor {
    partitions: Arc<Partitions>,
    started: Instant,
    /// Guards nothing else.
    round_trips: Mutex<BTreeMap<BrokerId, ResponseWindow>>,
}

impl ConditionMonitor {
    #[must_use]
    pub fn new(partitions: Arc<Partitions>) -> Arc<Self> {
        Arc::new(Self { partitions, started: Instant::now(), round_trips: Mutex::default() })
    }

    /// Its part of the next heartbeat. Never waits for a disk.
    #[must_use]
    pub fn heartbeat(&self) -> BrokerHeartbeatRequest {
        let (Partitions { config, logs, .. }, image) = (&*self.partitions, self.partitions.image());
        if image.feature(OTTLA_FEATURE) < BROKER_CONDITIONS_LEVEL {
            return BrokerHeartbeatRequest::default();
        }
        let round_trip = |(id, window): (&BrokerId, &ResponseWindow)| {
            let median_us = window.median_us(self.started.elapsed())?;
            Some(RoundTrip { broker_id: id.0, median_us, ..RoundTrip::default() })
        };
        let round_trips = self.round_trips().iter().filter_map(round_trip).collect();
        BrokerHeartbeatRequest {
            cordoned_log_dirs: Some(logs.cordoned_ids()),
            sync_us: logs.slowest_sync_us().unwrap_or(0),
            round_trips,
            time_ms: now_ms(),
            min_insync_replicas: MIN_INSYNC_REPLICAS.value_in(&config.fixed).unwrap_or(0),
            ..BrokerHeartbeatRequest::default()
        }
    }

    /// Times other brokers until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        loop {
            let peers = self.peers();
            self.round_trips().retain(|id, _| peers.contains(id));
            let changed = async {
                while self.peers() == peers {
                    tokio::time::sleep(PEERS_CHECK).await;
                }
            };
            // Cancel-safe: a probe loses only its connection.
            tokio::select! {
                _ = join_all(peers.iter().map(|id| self.keep_probing(*id))), if !peers.is_empty() => {}
                () = changed => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// The brokers that follow this one by id, wrapping around, so that all have the same number of observers.
    fn peers(&self) -> Vec<BrokerId> {
        let (Partitions { config, logs, .. }, image) = (&*self.partitions, self.partitions.image());
        let me = BrokerId(config.node_id);
        let is_wanted = logs.slowest_sync_us().is_some()
            && image.feature(OTTLA_FEATURE) >= BROKER_CONDITIONS_LEVEL
            && image.brokers().count() > DEGRADED_ISR_MIN
            && effective::layers(config, &image, &Resource::Broker(me))
                .get(OTTLA_SLOW_BROKER_DETECTION_ENABLE);
        if !is_wanted {
            return Vec::new();
        }
        let serving = image.serving_brokers();
        let ring = serving.range(me..).chain(serving.range(..me)).map(|(id, _)| *id);
        ring.filter(|id| *id != me).take(TIMED_PEERS_MAX).collect()
    }

    async fn keep_probing(&self, id: BrokerId) {
        loop {
            if let Err(error) = self.probe(id).await {
                // A broker that does not respond at all is left to fencing and to `replica.lag.time.max.ms`.
                tracing::debug!(broker = id.0, %error, "cannot time the responses of a broker");
                tokio::time::sleep(RECONNECT_PAUSE).await;
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Sends probes on one connection, until that has to authenticate again.
    async fn probe(&self, id: BrokerId) -> Result<(), ClientError> {
        let Some((address, options)) = self.partitions.replication.way_to(id, "probe", PROBE_TIMEOUT) else {
            return Ok(());
        };
        let client = Client::connect_with(address, options).await?;
        let (renew_at, mut ticks) = (renewal(&client), tokio::time::interval(PROBE_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let due = ticks.tick().await;
            if renew_at.is_some_and(|at| at <= due) {
                return Ok(());
            }
            let sent = Instant::now();
            let _: ApiVersionsResponse = client.call(&ApiVersionsRequest::default(), 0).await?;
            self.round_trips().entry(id).or_default().add(self.started.elapsed(), sent.elapsed());
        }
    }

    fn round_trips(&self) -> MutexGuard<'_, BTreeMap<BrokerId, ResponseWindow>> {
        self.round_trips.lock().expect("no code panics while it holds the round trips")
    }
}
