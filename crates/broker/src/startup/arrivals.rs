//! Waits for the brokers of a new cluster. Replicas stay where they are placed, so a topic that is created as soon as the first broker
//! serves would leave the others without leaders, or without replicas. No setting says how many brokers there will be: the wait ends when
//! none has arrived for a while.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_node::config::BrokerConfig;
use ottla_cluster::image::MetadataImage;
use ottla_protocol::ids::BrokerId;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long to wait after the last arrival for brokers of which nothing is known.
const UNKNOWN_BROKER_WAIT: Duration = Duration::from_secs(3);
/// How long to wait after the last arrival for a broker that has registered or is a voter, but does not serve yet.
const EXPECTED_BROKER_WAIT: Duration = Duration::from_secs(10);

/// The brokers that this one has seen. The sets only grow, so a broker that keeps restarting cannot prolong the wait.
pub(super) struct Arrivals {
    voters: BTreeSet<BrokerId>,
    registered: BTreeSet<BrokerId>,
    served: BTreeSet<BrokerId>,
    /// Whether to wait for further brokers even if all voters serve. The first topics of `ottla.create.topics` would otherwise always be
    /// placed on the voters; without them, the first client of a small cluster should not be delayed.
    looks_beyond_voters: bool,
}

impl Arrivals {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        let mut voters: BTreeSet<_> = config.quorum.voters.iter().map(|voter| BrokerId(voter.id)).collect();
        if config.quorum.addresses().is_empty() {
            voters.insert(BrokerId(config.node_id));
        }
        let looks_beyond_voters = voters.len() > 1 && !config.create_topics.is_empty();
        Self { voters, registered: BTreeSet::new(), served: BTreeSet::new(), looks_beyond_voters }
    }

    /// Returns when no further broker is likely to arrive.
    pub(super) async fn wait(&mut self, mut images: watch::Receiver<Arc<MetadataImage>>) {
        let mut last_arrival = Instant::now();
        loop {
            if self.observe(&images.borrow_and_update()) {
                last_arrival = Instant::now();
            }
            if !matches!(timeout_at(last_arrival + self.patience(), images.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// Returns whether a broker has registered or begun to serve for the first time.
    fn observe(&mut self, image: &MetadataImage) -> bool {
        let before = self.registered.len() + self.served.len();
        self.registered.extend(image.brokers().map(|broker| broker.id));
        self.served.extend(image.serving_brokers().into_keys());
        self.registered.len() + self.served.len() > before
    }

    fn patience(&self) -> Duration {
        // If one voter is a broker, the others probably are, too.
        let lacks_voter = !self.voters.is_disjoint(&self.served) && !self.voters.is_subset(&self.served);
        if lacks_voter || self.registered != self.served {
            EXPECTED_BROKER_WAIT
        } else if self.looks_beyond_voters || self.served != self.voters {
            UNKNOWN_BROKER_WAIT
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_broker_node::config::StaticSettings;
    use ottla_cluster::image::MetadataDelta;
    use ottla_protocol::generated::records::RegisterBrokerRecord;

    use super::*;

    const COMBINED: &str = "controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093 listeners=PLAINTEXT://a:9092,CONTROLLER://a:9093";
    const SEPARATE: [&str; 2] = ["process.roles=broker", "controller.quorum.voters=11@a:9093"];
    const TOPICS: &str = "ottla.create.topics=orders:12:3";
    const FENCED: bool = true;
    const SERVES: bool = false;

    /// How many seconds broker 1 waits if other brokers change their state at these seconds.
    async fn waited(settings: &[&str], events: &[(u64, i32, bool)]) -> u64 {
        let settings: Vec<String> =
            format!("node.id=1 {}", settings.join(" ")).split(' ').map(str::to_owned).collect();
        let config = BrokerConfig::from_settings(StaticSettings::gather(None, [], &settings).unwrap());
        let (publish, images) = watch::channel(Arc::<MetadataImage>::default());
        let register = |broker_id, fenced| {
            let record = RegisterBrokerRecord { broker_id, fenced, ..Default::default() }.into();
            publish
                .send_modify(|it| Arc::make_mut(it).apply(&record, &mut MetadataDelta::default()).unwrap());
        };
        register(1, SERVES);
        let began = Instant::now();
        let arrive = async {
            for &(second, id, fenced) in events {
                tokio::time::sleep_until(began + Duration::from_secs(second)).await;
                register(id, fenced);
            }
        };
        let wait = async {
            Arrivals::new(&config.unwrap()).wait(images).await;
            began.elapsed().as_secs()
        };
        tokio::join!(arrive, wait).1
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_node_does_not_wait() {
        assert_eq!(waited(&[TOPICS], &[]).await, 0);
        assert_eq!(waited(&[TOPICS, "controller.quorum.voters=1@a:9093"], &[]).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn voters_with_both_roles_are_waited_for() {
        let events = [(1, 2, SERVES), (8, 3, FENCED), (15, 3, SERVES)];
        assert_eq!(waited(&[COMBINED], &events).await, 15);
        assert_eq!(waited(&[COMBINED, TOPICS], &events).await, 18);
    }

    #[tokio::test(start_paused = true)]
    async fn each_new_broker_prolongs_the_wait() {
        assert_eq!(waited(&SEPARATE, &[]).await, 3);
        assert_eq!(waited(&SEPARATE, &[(2, 2, SERVES), (4, 3, FENCED), (9, 3, SERVES)]).await, 12);
        assert_eq!(waited(&[COMBINED, TOPICS], &[(1, 2, SERVES), (2, 3, SERVES), (4, 4, SERVES)]).await, 7);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_ends_without_a_broker_that_never_serves() {
        assert_eq!(waited(&[COMBINED], &[(1, 2, SERVES)]).await, 11);
        let restarts = [(1, 2, FENCED), (6, 2, FENCED), (10, 2, FENCED), (14, 2, FENCED)];
        assert_eq!(waited(&SEPARATE, &restarts).await, 11);
    }
}
