//! Faults of a cluster's machines, and what must continue to work on the others and for clients.

use std::fmt;
use std::time::{Duration, Instant};

use super::cluster::Cluster;
use super::machine::{Machine, ask_until};
use crate::cluster::history::{History, create_topic};
use crate::cluster::readers::Readers;

const WAIT: Duration = Duration::from_secs(60);
/// The topic in which brokers store committed offsets.
const OFFSETS: &str = "__consumer_offsets";
/// Pause between two records for each partition.
const PACE: Duration = Duration::from_millis(25);
/// Time limit after the end of a fault until every replica is in sync again.
const HEALED_MAX: Duration = Duration::from_secs(30);
/// Factor by which a time limit may occasionally be exceeded, if the machine is also used by others.
const BUSY: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9`.
    Killed,
    /// Stopped cleanly and started again, as for an upgrade.
    Restarted,
    /// Paused.
    Paused,
    /// Neither receives nor sends packets.
    CutOff,
    /// Receives no packets, but can send them.
    Deaf,
    /// Sends no packets, but can receive them.
    Mute,
    /// Disconnected from the coordinators, but reachable for clients and brokers.
    WithoutCoordinators,
    /// Restarted with an empty disk.
    Emptied,
    /// Its disk is full.
    Full,
}

impl Fault {
    pub const ALL: [Fault; 9] = [
        Fault::Killed,
        Fault::Restarted,
        Fault::Paused,
        Fault::CutOff,
        Fault::Deaf,
        Fault::Mute,
        Fault::WithoutCoordinators,
        Fault::Emptied,
        Fault::Full,
    ];

    /// The longest time that a partition may accept no writes, for clients whose request time-out is no longer than
    /// that of [`History`].
    fn gap_max(self) -> Duration {
        Duration::from_secs(match self {
            // The other nodes notice immediately, or do not need to.
            Fault::Killed | Fault::Restarted | Fault::Emptied | Fault::Full => 3,
            // The other nodes wait for the session timeout of the broker.
            Fault::Paused | Fault::CutOff | Fault::Deaf | Fault::Mute | Fault::WithoutCoordinators => 7,
        })
    }

    fn begin(self, cluster: &Cluster, machine: &Machine) {
        let drop = |rules: &[&str]| {
            let rules: Vec<_> = rules.iter().map(|rule| format!("iptables -I {rule} -j DROP")).collect();
            machine.on_network(&rules.join(" && "));
        };
        match self {
            Fault::Killed | Fault::Emptied => machine.kill(),
            Fault::Restarted => machine.stop(),
            Fault::Paused => machine.pause(),
            Fault::CutOff => drop(&["INPUT ! -i lo", "OUTPUT ! -o lo"]),
            Fault::Deaf => drop(&["INPUT ! -i lo"]),
            Fault::Mute => drop(&["OUTPUT ! -o lo"]),
            Fault::WithoutCoordinators => {
                let others = cluster.coordinators.iter().filter(|other| other.name != machine.name);
                let rules: Vec<_> = others
                    .map(Machine::ip)
                    .flat_map(|ip| [format!("INPUT -s {ip}"), format!("OUTPUT -d {ip}")])
                    .collect();
                drop(&rules.iter().map(String::as_str).collect::<Vec<_>>());
            }
            Fault::Full => {
                machine.on_disk("dd if=/dev/zero of=/var/lib/ottla/filler bs=64k 2>/dev/null; true")
            }
        }
    }

    fn end(self, machine: &Machine) {
        match self {
            Fault::Killed | Fault::Restarted => machine.start_again(),
            Fault::Paused => machine.unpause(),
            Fault::CutOff | Fault::Deaf | Fault::Mute | Fault::WithoutCoordinators => {
                machine.on_network("iptables -F");
            }
            Fault::Emptied => {
                machine.on_disk("find /var/lib/ottla -mindepth 1 -delete");
                machine.start_again();
            }
            Fault::Full => machine.on_disk("rm /var/lib/ottla/filler"),
        }
    }
}

/// The machine that a fault affects. There is one broker and one coordinator whose disk can be filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTarget {
    /// Each broker leads some partitions and follows in others.
    Broker(usize),
    /// The coordinator that leads the quorum.
    Controller,
    /// A coordinator that does not lead the quorum.
    Voter,
    /// This coordinator, whether it leads or not.
    Coordinator(usize),
}

/// The consequences of a fault.
#[derive(Clone, Debug)]
pub struct FaultCost {
    pub fault: Fault,
    pub machine: String,
    /// The longest time that a partition went without an acknowledged write.
    pub gap: Duration,
    /// Time from the end of the fault until every replica was in sync.
    pub healed: Duration,
}

impl FaultCost {
    /// Whether the times are within the limits, multiplied by `times`.
    fn is_within(&self, times: u32) -> bool {
        self.gap <= self.fault.gap_max() * times && self.healed <= HEALED_MAX * times
    }
}

/// The faults whose consequences exceeded the limits. Since the machine may be busy, one in ten may take up to [`BUSY`]
/// times the limit.
pub fn over_limit(costs: &[FaultCost]) -> Vec<&FaultCost> {
    let mut broken: Vec<&FaultCost> = costs.iter().filter(|cost| !cost.is_within(1)).collect();
    if broken.len() <= costs.len() / 10 {
        broken.retain(|cost| !cost.is_within(BUSY));
    }
    broken
}

impl fmt::Display for FaultCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FaultCost { fault, machine, gap, healed } = self;
        write!(f, "{machine} {fault:?}: no write for {gap:.1?}, in sync {healed:.1?} after it")
    }
}

/// A cluster under load, with everything that is checked at the end.
pub struct FaultRun<'a> {
    cluster: &'a Cluster,
    history: History,
    readers: Readers,
    topic: String,
    faults: usize,
}

impl<'a> FaultRun<'a> {
    pub fn begin(cluster: &'a Cluster, topic: &str) -> FaultRun<'a> {
        let history = History::begin_at(&cluster.bootstrap(), topic, PACE);
        let readers = Readers::join(&cluster.bootstrap(), topic, &cluster.groups_of_brokers(topic));
        FaultRun { cluster, history, readers, topic: topic.to_owned(), faults: 0 }
    }

    /// Causes a fault, checks that the others continue, ends it, and waits until everything is as before.
    pub fn inject(&mut self, fault: Fault, target: FaultTarget) -> FaultCost {
        self.inject_and_recover(fault, target)
    }

    fn inject_and_recover(&mut self, fault: Fault, target: FaultTarget) -> FaultCost {
        let cluster = self.cluster;
        let machine = match (fault, target) {
            (Fault::Full, FaultTarget::Broker(_)) => cluster.small_broker(),
            (Fault::Full, _) => cluster.small_coordinator(target == FaultTarget::Controller),
            (_, FaultTarget::Broker(index)) => &cluster.brokers[index],
            (_, FaultTarget::Controller) => &cluster.coordinators[cluster.controller()],
            (_, FaultTarget::Voter) => &cluster.coordinators[(cluster.controller() + 1) % 3],
            (_, FaultTarget::Coordinator(index)) => &cluster.coordinators[index],
        };
        self.history.wait_for_progress();
        // Lost records are only found at the end. These numbers tell during which fault they were written.
        eprintln!(
            "{}: {fault:?}, after so many records in each partition: {:?}",
            machine.name,
            self.history.counts()
        );
        self.faults += 1;
        self.history.forget_gaps();
        fault.begin(cluster, machine);
        self.check_during(fault, target, machine);
        fault.end(machine);
        let began = Instant::now();
        machine.wait_ready();
        cluster.wait_for_brokers(3, None);
        cluster.wait_for_full_quorum();
        cluster.wait_for_full_isrs(&self.topic);
        // Otherwise the next fault could affect partitions with only one replica in sync, which then accept no commits.
        cluster.wait_for_full_isrs(OFFSETS);
        let healed = began.elapsed();
        // A broker has to lead partitions when the next fault affects it. The time until it leads again is part of the
        // cost of this fault.
        cluster.wait_for_preferred_leaders(&self.topic);
        cluster.wait_for_preferred_leaders(OFFSETS);
        self.history.wait_for_progress();
        self.readers.wait_for_progress();
        let cost =
            FaultCost { fault, machine: machine.name.clone(), gap: self.history.longest_gap(), healed };
        eprintln!("{cost}");
        cost
    }

    /// Checks during a fault that the cluster has noticed it, and that everything else continues to work.
    fn check_during(&mut self, fault: Fault, target: FaultTarget, machine: &Machine) {
        if fault == Fault::Full {
            ask_until(WAIT, "the machine to say that its disk is full", || {
                machine.health()?.1.contains("no space left").then_some(())
            });
        }
        match target {
            FaultTarget::Broker(_) => {
                // A broker with a full disk still serves its data, but others lead.
                if fault != Fault::Full {
                    self.cluster.wait_for_brokers(2, Some(machine));
                }
                if fault == Fault::WithoutCoordinators {
                    ask_until(WAIT, "the machine to know that others lead", || {
                        (machine.health()?.0 == 503).then_some(())
                    });
                }
                self.history.wait_for_progress();
                self.readers.wait_for_progress();
                self.readers.replace_one_member_each();
            }
            // The remaining coordinators must be able to decide.
            FaultTarget::Controller | FaultTarget::Voter | FaultTarget::Coordinator(_) => {
                create_topic(&self.cluster.bootstrap(), &format!("{}-decision-{}", self.topic, self.faults));
                self.history.wait_for_progress();
            }
        }
    }

    /// Stops the load and checks everything. Returns how many records were acknowledged.
    pub fn end(self) -> usize {
        let Self { history, readers, .. } = self;
        let count = history.end();
        readers.end();
        count
    }
}

#[test]
fn one_fault_in_ten_may_meet_a_busy_machine() {
    let count = |gaps_s: &[u64]| {
        let cost = |gap_s: &u64| FaultCost {
            fault: Fault::Killed,
            machine: "broker-1".to_owned(),
            gap: Duration::from_secs(*gap_s),
            healed: Duration::ZERO,
        };
        over_limit(&gaps_s.iter().map(cost).collect::<Vec<_>>()).len()
    };
    assert_eq!(count(&[4, 3, 3]), 1);
    assert_eq!(count(&[4, 3, 3, 3, 3, 3, 3, 3, 3, 3]), 0);
    assert_eq!(count(&[4, 4, 3, 3, 3, 3, 3, 3, 3, 3]), 2);
    assert_eq!(count(&[10, 3, 3, 3, 3, 3, 3, 3, 3, 3]), 1, "too much at any time");
}
