//! An operator copies the log directories of a broker, and restores that copy after the broker has run again. Often the other brokers are
//! stopped first, so that the restored one is the last in-sync replica. No acknowledged record may be lost as long as another replica of
//! each partition is in sync or eligible.

use ottla_storage::files::faulty::{FaultyFiles, Survival};

use crate::broker::Broker;
use crate::faults::TemporaryFault;
use crate::message::Address;
use crate::world::World;

/// The files of a stopped broker.
pub(crate) struct OldCopy {
    files: FaultyFiles,
    /// The broker epoch that all of its log directories have stored.
    epoch: i64,
}

impl World {
    /// Prepares to restore a copy that the controller can recognize as stale. If there is none, copies the disk of `victim`.
    pub(crate) fn use_old_copy(&mut self, victim: Address) {
        if self.config.min_insync_replicas < 2 || self.config.allows_unclean {
            return;
        }
        let Some(restored) = self.brokers.values().find(|it| self.has_stale_copy(it)).map(Broker::address)
        else {
            return self.copy_disk(victim);
        };
        if !self.env.random.one_in(3) {
            self.brokers.values_mut().filter(|broker| broker.address() != restored).for_each(Broker::stop);
        }
        self.faults.add(&mut self.env, 1_500_000, TemporaryFault::OldCopy(restored));
    }

    fn copy_disk(&mut self, victim: Address) {
        let broker = self.brokers.get_mut(&victim).expect("brokers do not go");
        let process = broker.process.as_ref().filter(|it| it.current_dirs.len() == self.config.directories);
        let Some(epoch) = process.map(|process| process.epoch) else { return };
        if broker.disk.is_rotten() || broker.disk.files.has_device_fault() {
            return;
        }
        broker.crash(&mut self.env, Survival::All);
        let files = broker.disk.files.crash_image(usize::MAX, Survival::All, 0);
        broker.old_copy = Some(OldCopy { files, epoch });
        broker.start_after(&mut self.env, 100_000);
    }

    fn has_stale_copy(&self, broker: &Broker) -> bool {
        let Some((copy, known)) = broker.old_copy.as_ref().zip(self.quorum.image().broker(broker.id)) else {
            return false;
        };
        known
            .log_dirs
            .iter()
            .all(|dir| known.directory_epochs.get(dir).is_some_and(|epoch| *epoch > copy.epoch))
    }

    /// Kills a broker and replaces its disk by the copy, unless it may be the only one that has some committed records.
    pub(crate) fn restore_old_copy(&mut self, victim: Address) {
        let is_allowed = !self.env.is_healed
            && self.brokers.values().all(|broker| broker.damaged.is_none() && !broker.disk.is_rotten())
            && self.has_stale_copy(&self.brokers[&victim])
            && self.is_kept_without(victim, |_| true);
        if !is_allowed {
            return;
        }
        let registered = self.registered(victim);
        let broker = self.brokers.get_mut(&victim).expect("brokers do not go");
        self.env.trace.count("old copies restored");
        self.env.trace.tell(|| format!("fault: broker {victim} is restored from an old copy"));
        broker.crash(&mut self.env, Survival::All);
        broker.disk.files = broker.old_copy.take().expect("it has a stale copy").files;
        broker.damaged = registered;
        broker.start_after(&mut self.env, 100_000);
        self.history.damage(victim, true);
    }
}
