//! Whether the brokers can be reached from here, at the addresses that they advertise.

use std::time::Duration;

use futures_util::future::{LocalBoxFuture, select_ok};
use futures_util::{StreamExt, stream};
use ottla_client_sdk::{Admin, Broker, ClientOptions, Error, Probe};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::error::without_advice;
use crate::health::HealthSurvey;

/// Most brokers whose advertised addresses are tried at once.
pub const PROBES_MAX: usize = 64;
/// For how long an address is tried again, and after which pause.
const PROBE_RETRIES_MAX: Duration = Duration::from_secs(1);
const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// The other bootstrap addresses are tried only if the first takes longer than this. A broker records an abandoned handshake as an error.
const HEAD_START: Duration = Duration::from_millis(500);

/// A broker that does not answer at its advertised address.
#[derive(Serialize)]
pub struct UnreachableBroker {
    pub broker: i32,
    pub address: String,
    pub reason: String,
}

/// The cluster, as far as it can be reached from here.
pub struct Reach {
    pub survey: HealthSurvey,
    pub unreachable: Vec<UnreachableBroker>,
    /// Stays with one address if any broker is unreachable or has stale metadata.
    pub admin: Admin,
}

impl Reach {
    /// `admin` is that of a client with these options.
    ///
    /// # Errors
    /// When no bootstrap address answers.
    pub fn of(options: &ClientOptions, admin: Admin) -> LocalBoxFuture<'_, Result<Reach, Error>> {
        Box::pin(async move {
            let probes = options.addresses()?.iter().enumerate().map(|(index, address)| {
                Box::pin(async move {
                    if index > 0 {
                        sleep(HEAD_START).await;
                    }
                    let admin = probe(options, address).await?.admin();
                    Ok::<_, Error>((admin.describe_cluster().await?, admin))
                })
            });
            let ((cluster, direct), _slower) = select_ok(probes).await?;
            let (anonymous, cluster_id) = (&options.clone().without_login(), cluster.id.as_deref());
            let tried = cluster.brokers.iter().map(|broker: &Broker| async move {
                let address = broker.address();
                let reason = match probe(anonymous, &address).await {
                    Err(error) => without_advice(&error),
                    // Not every broker can confirm its identity.
                    Ok(probe) if probe.is_node(cluster_id?, broker.id).await.unwrap_or(true) => return None,
                    Ok(_) => "another broker responds there, possibly of another cluster".to_owned(),
                };
                Some(UnreachableBroker { broker: broker.id, address, reason })
            });
            let tried = stream::iter(tried).buffered(PROBES_MAX).collect::<Vec<_>>();
            let (tried, survey) = tokio::join!(tried, HealthSurvey::of(&direct, cluster.clone(), None));
            let mut unreachable: Vec<_> = tried.into_iter().flatten().collect();
            let admin =
                survey.best_informed.clone().unwrap_or(if unreachable.is_empty() { admin } else { direct });
            unreachable.retain(|one| survey.cluster.brokers.iter().any(|online| online.id == one.broker));
            Ok(Reach { survey, unreachable, admin })
        })
    }
}

/// Connects to one address. A single connection that is dropped does not make a cluster unhealthy.
async fn probe(options: &ClientOptions, address: &str) -> Result<Probe, Error> {
    let began = Instant::now();
    loop {
        match options.probe(address).await {
            Err(error) if error.is_retriable() && began.elapsed() < PROBE_RETRIES_MAX => {}
            done => return done,
        }
        sleep(PROBE_PAUSE).await;
    }
}
