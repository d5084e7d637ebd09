//! A cluster of three coordinators and three brokers in containers of the local images, with its own network.

use std::time::Duration;

use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, RequestPartitionData, RequestTopicData,
    ResponsePartitionData,
};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::metadata::MetadataResponsePartition;

use super::machine::{Machine, MachineConfig, SmallDisk, ask_until};

const WAIT: Duration = Duration::from_secs(60);
/// Index, among brokers and among coordinators, of the node whose disk can be filled without harm to this machine.
const SMALL: usize = 2;
/// Enough names to find a group for each broker.
const GROUP_NAMES: usize = 40;

pub struct Cluster {
    pub coordinators: Vec<Machine>,
    pub brokers: Vec<Machine>,
    /// Name of the network. The names of all containers begin with it.
    pub network: String,
    /// The disks of broker-3 and coordinator-3. Removed last.
    _disks: [SmallDisk; 2],
}

impl Cluster {
    /// Starts all six, and waits until all of them serve. The last broker and the last coordinator have small disks.
    pub fn start() -> Cluster {
        let network = format!("ottla-it-{}", std::process::id());
        let sizes = [("broker-3", "400m"), ("coordinator-3", "100m")];
        let disks = sizes.map(|(name, size)| SmallDisk::new(&format!("{network}-{name}-disk"), size));
        let config = |name: String| {
            let small = sizes.iter().position(|(small, _)| *small == name);
            let volume = small.map(|index| disks[index].volume.clone());
            MachineConfig {
                environment: environment(&network, &name),
                name,
                network: network.clone(),
                volume,
            }
        };
        let start = |kind: &str| (1..=3).map(|i| Machine::start(&config(format!("{kind}-{i}")))).collect();
        let (coordinators, brokers) = (start("coordinator"), start("broker"));
        let cluster = Cluster { coordinators, brokers, network: network.clone(), _disks: disks };
        cluster.coordinators.iter().chain(&cluster.brokers).for_each(Machine::wait_ready);
        cluster
    }

    /// The addresses of all brokers as `host:port`, separated by commas.
    pub fn bootstrap(&self) -> String {
        let addresses: Vec<_> = self.brokers.iter().map(Machine::address).collect();
        addresses.join(",")
    }

    /// Waits until every broker reports this number of brokers to clients, except for one that may not know.
    pub fn wait_for_brokers(&self, count: usize, but_for: Option<&Machine>) {
        let but_for = but_for.map(|machine| &machine.name);
        for broker in self.brokers.iter().filter(|broker| Some(&broker.name) != but_for) {
            let what = format!("{} to tell of {count} brokers", broker.name);
            ask_until(WAIT, &what, || (broker.metadata(None).brokers.len() == count).then_some(()));
        }
    }

    /// Waits until every broker knows that all replicas of a topic are in sync. One that was disconnected may have
    /// outdated metadata for a moment.
    pub fn wait_for_full_isrs(&self, topic: &str) {
        self.wait_for_partitions(topic, "full ISRs", |partition| partition.isr_nodes.len() == 3);
    }

    /// Waits until every broker knows that the preferred leaders of a topic lead it. Then each broker leads some
    /// partitions.
    pub fn wait_for_preferred_leaders(&self, topic: &str) {
        self.wait_for_partitions(topic, "preferred leaders", |partition| {
            partition.replica_nodes.first() == Some(&partition.leader_id)
        });
    }

    fn wait_for_partitions(&self, topic: &str, what: &str, is_so: fn(&MetadataResponsePartition) -> bool) {
        for broker in &self.brokers {
            ask_until(WAIT, &format!("{} to tell of {what}", broker.name), || {
                let topic = broker.metadata(Some(topic)).topics.pop()?;
                (!topic.partitions.is_empty() && topic.partitions.iter().all(is_so)).then_some(())
            });
        }
    }

    /// Names of groups that begin with `prefix`, one for each broker in order. That broker coordinates the group
    /// whenever it serves.
    pub fn groups_of_brokers(&self, prefix: &str) -> Vec<String> {
        let names = (0..GROUP_NAMES).map(|number| format!("{prefix}-{number}"));
        let coordinator_keys = names.map(Into::into).collect();
        let request = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
        let found = ask_until(WAIT, "the coordinators of groups", || {
            let mut connection = Connection::open(self.brokers[0].address().parse().expect("an address"));
            let reply: FindCoordinatorResponse = connection.ask(&request, 4);
            reply.coordinators.iter().all(|found| found.error_code == 0).then_some(reply.coordinators)
        });
        let of_broker = |id| {
            let group = found.iter().find(|found| found.node_id == id);
            group.expect("the partitions of __consumer_offsets are spread").key.to_string()
        };
        (1..=3).map(of_broker).collect()
    }

    /// The index of the coordinator that leads the quorum, according to the first broker that serves.
    pub fn controller(&self) -> usize {
        ask_until(WAIT, "a controller", || {
            let leader = self.quorum()?.leader_id - 101;
            usize::try_from(leader).ok().filter(|index| *index < self.coordinators.len())
        })
    }

    /// The broker with a small disk.
    pub fn small_broker(&self) -> &Machine {
        &self.brokers[SMALL]
    }

    /// The coordinator with a small disk, once it leads the quorum or another one does. A leader that is stopped gives
    /// up its leadership.
    pub fn small_coordinator(&self, leads: bool) -> &Machine {
        // Restart it even if it leads already: a coordinator that has given up its leadership for lack of space does so
        // again only after a minute.
        self.restart(&self.coordinators[SMALL]);
        loop {
            let controller = self.controller();
            if (controller == SMALL) == leads {
                return &self.coordinators[SMALL];
            }
            self.restart(&self.coordinators[controller]);
        }
    }

    fn restart(&self, coordinator: &Machine) {
        coordinator.stop();
        coordinator.start_again();
        coordinator.wait_ready();
        self.wait_for_full_quorum();
    }

    /// Waits until three coordinators vote, and all have everything that is committed.
    pub fn wait_for_full_quorum(&self) {
        ask_until(WAIT, "a full quorum", || {
            let quorum = self.quorum()?;
            let has_all = |end: i64| end >= quorum.high_watermark;
            let current = quorum.current_voters.iter().filter(|voter| has_all(voter.log_end_offset));
            (current.count() == 3 && quorum.current_voters.len() == 3).then_some(())
        });
    }

    fn quorum(&self) -> Option<ResponsePartitionData> {
        let broker =
            self.brokers.iter().find(|broker| broker.health().is_some_and(|(status, _)| status == 200))?;
        let mut connection = Connection::open(broker.address().parse().expect("an address"));
        let partitions = vec![RequestPartitionData::default()];
        let topic =
            RequestTopicData { topic_name: "__cluster_metadata".into(), partitions, ..Default::default() };
        let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
        let mut reply: DescribeQuorumResponse = connection.ask(&request, 2);
        let partition = reply.topics.pop()?.partitions.pop()?;
        (partition.error_code == 0).then_some(partition)
    }
}

/// The settings of a machine of the cluster, as in `deploy/compose.yaml`, except that preferred leaders are restored
/// sooner.
pub fn environment(network: &str, name: &str) -> Vec<(String, String)> {
    let voters: Vec<_> = (1..=3).map(|i| format!("{}@{network}-coordinator-{i}:9093", 100 + i)).collect();
    let (kind, number) = name.split_once('-').expect("a kind and a number");
    let own = match kind {
        "broker" => vec![
            ("NODE_ID", number.to_owned()),
            ("PROCESS_ROLES", "broker".to_owned()),
            (
                "LISTENER_SECURITY_PROTOCOL_MAP",
                "INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(),
            ),
            ("INTER_BROKER_LISTENER_NAME", "INTERNAL".to_owned()),
            ("GROUP_INITIAL_REBALANCE_DELAY_MS", "0".to_owned()),
        ],
        _ => vec![
            ("NODE_ID", format!("10{number}")),
            ("LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS", "1".to_owned()),
        ],
    };
    let common = [
        ("CONTROLLER_LISTENER_NAMES", "CONTROLLER".to_owned()),
        ("CONTROLLER_QUORUM_VOTERS", voters.join(",")),
        ("DEFAULT_REPLICATION_FACTOR", "3".to_owned()),
        ("MIN_INSYNC_REPLICAS", "2".to_owned()),
    ];
    own.into_iter().chain(common).map(|(key, value)| (format!("KAFKA_{key}"), value)).collect()
}
