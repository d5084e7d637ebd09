//! Moves replicas between the two log directories, one after the other and a step at a time, while they are in use.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_partition::Partition;
use ottla_storage::directory::LogDirectory;
use ottla_storage::files::is_passing;
use ottla_storage::log::{LogCopy, MoveError};
use ottla_storage::meta::PartitionMetadata;
use ottla_storage::names::TopicPartition;

use super::Process;
use super::syncing::name_of;
use crate::env::Env;
use crate::history::History;
use crate::message::{Timer, Tp};

/// A move begins at one in this many upkeeps.
const MOVE_ODDS: u64 = 40;

pub(super) struct Move {
    tp: Tp,
    partition: Arc<Partition>,
    target: usize,
    copy: LogCopy,
}

impl Process {
    /// Decides which log counts if a move has left two.
    pub(super) fn settle_duplicates(&mut self, name: &TopicPartition, tp: Tp) {
        let [one, other] = &self.owner.directories[..] else { return };
        let has_log = |it: &LogDirectory| matches!(it.files().exists(&it.partition_dir(name)), Ok(true));
        let rank = |own: &LogDirectory, rival: &LogDirectory| {
            own.move_marks(name).rank(rival.meta().directory_id, self.is_expected_in(tp, own))
        };
        if has_log(one) && has_log(other) {
            let valid = usize::from(rank(other, one) > rank(one, other));
            self.owner.place(name, valid);
            self.spares.insert(tp, 1 - valid);
        }
    }

    fn is_expected_in(&self, tp: Tp, directory: &LogDirectory) -> bool {
        let known = self.image.partition(tp.0, tp.1).map(|image| image.directory_on(self.id));
        known == Some(directory.meta().directory_id)
    }

    /// Deletes the second logs of replicas once the controller knows where the first is.
    pub(super) fn delete_spares(&mut self) {
        let mut spares = std::mem::take(&mut self.spares);
        spares.retain(|tp, spare| {
            let partition = &self.partitions[tp];
            !self.is_expected_in(*tp, self.directory_of(partition))
                || !delete_log(&self.owner.directories[*spare], name_of(partition))
        });
        self.spares = spares;
    }

    pub(super) fn begin_move(&mut self, env: &mut Env, history: &mut History) {
        if !self.config.workloads.moves
            || self.moving.is_some()
            || env.is_healed
            || !env.random.one_in(MOVE_ODDS)
        {
            return;
        }
        let all: Vec<_> = self.partitions.iter().collect();
        let Some(&(&tp, partition)) = env.random.pick(&all) else { return };
        let source = self.directory_of(partition);
        if self.spares.contains_key(&tp) || !self.is_expected_in(tp, source) {
            return;
        }
        let target = usize::from(Arc::ptr_eq(source, &self.owner.directories[0]));
        let Some(future) = future_of(&self.owner.directories[target], partition) else { return };
        let Some(copy) = partition.with_open_log(|log| log.begin_copy(future)) else { return };
        history.moves(self.address(), tp);
        self.moving = Some(Move { tp, partition: partition.clone(), target, copy });
        self.plan_round(env);
    }

    fn plan_round(&mut self, env: &mut Env) {
        let Some(Move { partition, copy, .. }) = &mut self.moving else { return };
        match partition.with_open_log(|log| copy.plan(log)) {
            Some(Ok(())) => self.wait(env, 1000, Timer::Move),
            Some(Err(_)) | None => self.moving = None,
        }
    }

    pub(super) fn continue_move(&mut self, env: &mut Env) {
        let Some(Move { copy, .. }) = &mut self.moving else { return };
        let after_us = env.random.below(30_000) + self.hangs_until_us.saturating_sub(env.now_us);
        match copy.step(1 << env.random.between(10, 17)) {
            Ok(Some(_)) => self.wait(env, after_us, Timer::Move),
            Ok(None) if env.random.one_in(2) => self.plan_round(env),
            Ok(None) => self.wait(env, after_us, Timer::EndMove),
            Err(_) => self.moving = None,
        }
    }

    pub(crate) fn end_move(&mut self, env: &mut Env) {
        let Some(Move { tp, partition, target, mut copy }) = self.moving.take() else { return };
        let (name, directory) = (name_of(&partition), self.owner.directories[target].clone());
        // A real broker waits for the flush lock.
        let is_syncing = self.syncs.is_flushing(&partition);
        let moved = if partition.is_damaged() {
            Err(MoveError::Unavailable)
        } else if is_syncing {
            Ok(false)
        } else {
            partition.move_log(&mut copy, &directory, || self.owner.place(&name, target))
        };
        env.trace.tell(|| format!("broker {} moves {name} to directory {target}: {moved:?}", self.id));
        match moved {
            Ok(true) => {
                env.trace.count("logs moved");
                self.spares.insert(tp, 1 - target);
            }
            Ok(false) => {
                self.moving = Some(Move { tp, partition, target, copy });
                self.plan_round(env);
            }
            // The next start decides.
            Err(MoveError::Undecided(_)) => {}
            Err(error) => {
                if copy.dir() == directory.partition_dir(&name) {
                    self.spares.insert(tp, target);
                }
                if matches!(&error, MoveError::Target(error) if !is_passing(error)) {
                    self.lose_directory(&directory, &error.to_string());
                }
            }
        }
    }
}

/// The directory for a copy: one that an earlier attempt has left, as a start would resume it, or else a new one.
fn future_of(target: &LogDirectory, partition: &Partition) -> Option<PathBuf> {
    let (name, topic_id) = (name_of(partition), partition.key().topic_id);
    let entries = target.files().list(target.path()).ok().filter(|_| target.fenced().is_none())?;
    let left =
        entries.iter().filter(|it| it.name.starts_with(&name.dir_name()) && it.name.ends_with("-future"));
    let is_named = |dir: &PathBuf| matches!(PartitionMetadata::read(&**target.files(), dir), Ok(Some(found)) if found.topic_id == topic_id);
    left.map(|it| target.path().join(&it.name))
        .find(is_named)
        .or_else(|| target.make_future(&name, topic_id).ok())
}

/// False if the log is still there.
pub(super) fn delete_log(directory: &LogDirectory, name: TopicPartition) -> bool {
    let Ok(renamed) = directory.rename_for_deletion(&[name]) else { return false };
    // What cannot be removed now is removed later.
    renamed.iter().for_each(|path| drop(directory.remove_deleted(path)));
    true
}
