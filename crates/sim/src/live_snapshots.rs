//! An operator takes a snapshot of a running broker's disk, and restores it after all brokers have ended. The restored broker is the last
//! in-sync replica, and its broker epoch does not show that it is outdated. Only the comparison with its followers' logs can.

use ottla_cluster::replica::Durability;
use ottla_storage::files::faulty::{FaultyFiles, Survival};

use crate::broker::RunConfig;
use crate::faults::{HEALED_US, TemporaryFault};
use crate::message::Address;
use crate::world::World;

/// No other fault occurs for this long after a snapshot: a follower that cannot be reached in time may be overruled.
const UNDISTURBED_US: u64 = 14_000_000;
/// When the others start after the restore. They have been fenced by then.
const OTHERS_START_US: u64 = 1_500_000;
/// When the restored broker starts. The others serve by then.
const RESTORED_START_US: u64 = 4_000_000;

impl World {
    pub(crate) fn take_live_snapshot(&mut self, victim: Address) {
        let RunConfig { durability, allows_unclean, workloads, .. } = self.config;
        // A follower never objects with batches of a copy, and moves between log directories have crashes of their own.
        let is_covered =
            durability == Durability::Durable && !allows_unclean && !workloads.copy && !workloads.moves;
        let now_us = self.env.now_us;
        let is_calm = |broker: &crate::broker::Broker| {
            !broker.disk.is_rotten() && broker.hangs_until_us <= now_us && !broker.is_stopping()
        };
        if !is_covered
            || now_us + UNDISTURBED_US > HEALED_US
            || !self.is_undisturbed()
            || !self.brokers.values().all(is_calm)
        {
            return;
        }
        let files = self.brokers[&victim].disk.files.crash_image(usize::MAX, Survival::SyncedOnly, 0);
        self.faults.pause(&mut self.env, UNDISTURBED_US);
        self.faults.add(&mut self.env, 2_000_000, TemporaryFault::LiveSnapshot(victim, Box::new(files)));
    }

    pub(crate) fn restore_live_snapshot(&mut self, victim: Address, files: FaultyFiles) {
        if !self.is_undisturbed() {
            return;
        }
        self.env.trace.count("live snapshots restored");
        self.env.trace.tell(|| format!("fault: broker {victim} is restored from a live snapshot"));
        for broker in self.brokers.values_mut() {
            // The controller notices a killed process at once, and a power loss only when the session expires.
            let (survival, after_us) = match broker.address() == victim {
                true => (Survival::SyncedOnly, RESTORED_START_US),
                false => (Survival::All, OTHERS_START_US),
            };
            broker.crash(&mut self.env, survival);
            broker.start_after(&mut self.env, after_us);
        }
        self.brokers.get_mut(&victim).expect("brokers do not go").disk.files = files;
        self.history.outdate(victim, self.env.now_us + UNDISTURBED_US - 2_000_000);
    }
}
