//! A broker as the coordinators see it: it registers, sends heartbeats and fetches the metadata, but keeps none.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ottla_coordinator::{CoordinatorHandle, OTTLA_FEATURE, OTTLA_FEATURE_LEVEL, RemoteOptions};
use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::broker_registration::{BrokerRegistrationRequest, Feature};
use ottla_protocol::generated::fetch_metadata::{FetchMetadataRequest, FetchMetadataResponse};
use ottla_protocol::ids::Uuid;
use tokio::sync::watch;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct SimulatedBroker {
    pub coordinators: CoordinatorHandle,
    pub id: i32,
    epoch: i64,
}

impl SimulatedBroker {
    /// Returns when it may lead. It has no listener, so that real brokers do not try to reach it.
    pub async fn join(quorum: &str, number: u8) -> Self {
        let (id, options) =
            (i32::from(number), RemoteOptions::new(vec![quorum.to_owned()], "simulated".to_owned()));
        let coordinators = CoordinatorHandle::remote(RemoteOptions { node_id: id, ..options });
        let feature = Feature {
            name: OTTLA_FEATURE.into(),
            min_supported_version: 1,
            max_supported_version: OTTLA_FEATURE_LEVEL,
            ..Feature::default()
        };
        let request = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: coordinators.cluster_id().await.expect("a cluster").into(),
            incarnation_id: Uuid([number; 16]),
            log_dirs: vec![Uuid([number; 16])],
            features: vec![feature],
            ..BrokerRegistrationRequest::default()
        };
        let response = coordinators.register_broker(request).await.expect("a decision").response;
        assert_eq!(response.error_code, 0, "broker {id} is registered");
        let broker = Self { coordinators, id, epoch: response.broker_epoch };
        broker.heartbeat(false).await;
        broker
    }

    /// Returns the index of the entry from which on its wish holds.
    pub async fn heartbeat(&self, want_fence: bool) -> i64 {
        let request = BrokerHeartbeatRequest {
            broker_id: self.id,
            broker_epoch: self.epoch,
            current_metadata_offset: self.epoch,
            want_fence,
            ..BrokerHeartbeatRequest::default()
        };
        let committed = self.coordinators.broker_heartbeat(request).await.expect("a decision");
        assert_eq!((committed.response.error_code, committed.response.is_fenced), (0, want_fence));
        committed.index
    }

    /// Sends heartbeats until the sender of `running` is dropped. Returns how long the slowest has taken.
    pub async fn stay_alive(self, running: watch::Receiver<()>) -> Duration {
        let mut slowest = Duration::ZERO;
        while running.has_changed().is_ok() {
            let began = Instant::now();
            self.heartbeat(false).await;
            slowest = slowest.max(began.elapsed());
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        }
        slowest
    }
}

/// Asks for an entry that is yet to be committed. The result waits for it, and returns the number of its records.
pub fn await_entry(controller: SocketAddr, index: i64) -> impl FnOnce() -> usize {
    let mut connection = Connection::open(controller);
    let request = FetchMetadataRequest {
        from_index: index,
        max_wait_ms: 30_000,
        cluster_id: None,
        ..Default::default()
    };
    let correlation = connection.send_typed(&request, 0);
    move || {
        let response: FetchMetadataResponse = connection.reply_to(correlation, 0);
        response.entries.first().expect("the entry").records.len()
    }
}
