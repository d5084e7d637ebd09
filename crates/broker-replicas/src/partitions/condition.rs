//! Gathers what the controller needs to degrade or cordon a broker: the times of syncs, the response times of
//! other brokers, the brokers that cannot be reached, and the cordoned log directories.
//!
//! Other brokers are probed once a second, and more often to time them while this one writes. After a failure
//! the probes are large, so that a link that drops only large packets does not count as repaired.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ottla_broker_clients::clock::system_ms;
use ottla_broker_node::config::effective;
use ottla_cluster::config::keys::broker::{MIN_INSYNC_REPLICAS, OTTLA_SLOW_BROKER_DETECTION_ENABLE};
use ottla_cluster::image::Resource;
use ottla_cluster::latency::{PROBE_INTERVAL, ResponseWindow};
use ottla_cluster::limits::{DEGRADED_ISR_MIN, TIMED_PEERS_MAX};
use ottla_cluster::links::Traffic;
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, RoundTrip};
use ottla_protocol::generated::reach_broker::{ReachBrokerRequest, ReachBrokerResponse};
use ottla_protocol::ids::BrokerId;
use ottla_transport::client::{Client, ClientError, ClientOptions};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::partitions::Partitions;
use crate::partitions::replication::clock;
use crate::partitions::replication::connection::renewal;
use crate::partitions::replication::links::{LARGE_MESSAGE_BYTES, SILENCE_MAX};

/// Limits a probe whose response arrives slowly.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval of probes that are not timed, and of attempts to connect.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the brokers to probe are chosen.
const PEERS_CHECK: Duration = Duration::from_secs(1);

pub struct ConditionMonitor {
    partitions: Arc<Partitions>,
    started: Instant,
    /// Has an entry for each broker that is timed. Guards nothing else.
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
        let Partitions { config, logs, replication, .. } = &*self.partitions;
        let round_trip = |(id, window): (&BrokerId, &ResponseWindow)| {
            let median_us = window.median_us(self.started.elapsed())?;
            Some(RoundTrip { broker_id: id.0, median_us, ..RoundTrip::default() })
        };
        let round_trips = self.round_trips().iter().filter_map(round_trip).collect();
        let unreached_brokers = replication.links().report(clock::steady_ms());
        BrokerHeartbeatRequest {
            time_ms: system_ms(),
            confirmed_time_ms: logs.clock.read().confirmed_ms,
            cordoned_log_dirs: Some(logs.cordoned_ids()),
            sync_us: logs.slowest_sync_us().unwrap_or(0),
            round_trips,
            unreached_brokers,
            min_insync_replicas: MIN_INSYNC_REPLICAS.value_in(&config.fixed).unwrap_or(0),
            ..BrokerHeartbeatRequest::default()
        }
    }

    /// Probes other brokers until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let (mut probes, mut ends) = (FuturesUnordered::new(), BTreeMap::new());
        loop {
            self.partitions.replication.refresh_addresses();
            let peers = self.choose_peers();
            ends.retain(|id, _| peers.contains(id));
            for id in peers {
                ends.entry(id).or_insert_with(|| {
                    let end = CancellationToken::new();
                    probes.push(end.clone().run_until_cancelled_owned(self.keep_probing(id)));
                    end.drop_guard()
                });
            }
            // All branches are cancel-safe.
            tokio::select! {
                Some(_) = probes.next() => {}
                () = tokio::time::sleep(PEERS_CHECK) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// Chooses the brokers to time: those that follow this one by id, wrapping around, so that all have the
    /// same number of observers. Returns the brokers to probe, which include all that have had a failure.
    fn choose_peers(&self) -> BTreeSet<BrokerId> {
        let (Partitions { config, logs, replication, .. }, image) =
            (&*self.partitions, self.partitions.image());
        let (me, serving) = (BrokerId(config.node_id), image.serving_brokers());
        let ring = serving.range(me..).chain(serving.range(..me)).map(|(id, _)| *id);
        let mut peers: BTreeSet<BrokerId> = ring.filter(|id| *id != me).take(TIMED_PEERS_MAX).collect();
        let are_timed = logs.slowest_sync_us().is_some()
            && image.brokers().count() > DEGRADED_ISR_MIN
            && effective::layers(config, &image, &Resource::Broker(me))
                .get(OTTLA_SLOW_BROKER_DETECTION_ENABLE);
        let mut round_trips = self.round_trips();
        let timed = peers.iter().filter(|_| are_timed);
        *round_trips = timed.map(|id| (*id, round_trips.remove(id).unwrap_or_default())).collect();
        drop(round_trips);
        peers.extend(serving.keys().filter(|id| replication.links().is_suspect(**id)));
        peers
    }

    async fn keep_probing(&self, id: BrokerId) {
        loop {
            let pause = tokio::time::sleep(IDLE_INTERVAL);
            if let Err(error) = self.probe(id).await {
                self.partitions.replication.note_failed_probe(id, &error);
            }
            pause.await;
        }
    }

    /// Sends probes on one connection, until that has to authenticate again.
    async fn probe(&self, id: BrokerId) -> Result<(), ClientError> {
        let replication = &self.partitions.replication;
        let Some((address, options)) = replication.way_to(id, "probe", PROBE_TIMEOUT) else { return Ok(()) };
        let options = ClientOptions { silence_max: Some(SILENCE_MAX), ..options };
        let client = Client::connect_with(address, options).await?;
        let (renew_at, mut ticks) = (renewal(&client), tokio::time::interval(PROBE_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let due = ticks.tick().await;
            if renew_at.is_some_and(|at| at <= due) {
                return Ok(());
            }
            let is_suspect = replication.links().is_suspect(id);
            if is_suspect {
                let request =
                    ReachBrokerRequest { echo: vec![0; LARGE_MESSAGE_BYTES].into(), ..Default::default() };
                let _: ReachBrokerResponse = client.call(&request, 0).await?;
            }
            let sent = Instant::now();
            let _: ApiVersionsResponse = client.call(&ApiVersionsRequest::default(), 0).await?;
            if is_suspect {
                replication.links().handle_success(id, Traffic::Probe);
            }
            match self.round_trips().get_mut(&id) {
                Some(window) => window.add(self.started.elapsed(), sent.elapsed()),
                None => ticks.reset_after(IDLE_INTERVAL),
            }
        }
    }

    fn round_trips(&self) -> MutexGuard<'_, BTreeMap<BrokerId, ResponseWindow>> {
        self.round_trips.lock().expect("no code panics while it holds the round trips")
    }
}
