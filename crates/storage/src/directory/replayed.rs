//! The journal at a start, and the logs whose ends its replay leaves in memory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::Uuid;

use super::{LogDirectory, RESERVE_FILE};
use crate::descriptors::Descriptors;
use crate::files::{Files, is_no_space, remove_if_there};
use crate::journal::{self, Journal};
use crate::log::{Log, LogConfig, LogError, RecoveryReport};
use crate::names::TopicPartition;

/// Replays the journal, with the reserve if nothing else helps. Returns warnings, and the partitions whose ends stay in memory.
pub(super) fn replay_journal(
    files: &dyn Files,
    dir: &Path,
    log_dirs: &[PathBuf],
    journal: &Journal,
) -> io::Result<(Vec<String>, Vec<TopicPartition>)> {
    let (warnings, unfinished) = match journal::replay_at_start(files, dir, log_dirs) {
        Err(error) if is_no_space(&error) && remove_if_there(files, &dir.join(RESERVE_FILE))? => {
            journal::replay_at_start(files, dir, log_dirs)
        }
        replayed => replayed,
    }?;
    let Some(unfinished) = unfinished else { return Ok((warnings, Vec::new())) };
    let buffered =
        unfinished.lacking.iter().filter_map(|(log, _)| TopicPartition::parse_dir_name(log)).collect();
    journal.resume(unfinished).map(|()| (warnings, buffered))
}

impl LogDirectory {
    /// To be called before anything else looks at the directory of a log that is to be opened. Mostly returns `None`: the files are whole
    /// then. But if the replay has left the end of the log in memory, this may open it so.
    ///
    /// # Errors
    /// That end can be neither used nor written.
    pub fn open_if_buffered(
        &self,
        descriptors: &Arc<Descriptors>,
        (partition, topic_id): (&TopicPartition, Uuid),
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<Option<(Log, RecoveryReport)>, LogError> {
        // The checkpoints' lock comes before the journal's.
        let from = self.open_existing_from(partition);
        let opened = self.journal.write_or_open((&partition.dir_name(), topic_id), descriptors, |last| {
            // What is wrong with the log is dealt with when it is opened as usual, once its files are whole.
            Log::open_buffered(descriptors, self.partition_dir(partition), config.clone(), from, last, now_ms)
                .ok()
        });
        opened.map_err(|error| LogError::io("cannot write what the journal has", error))
    }
}
