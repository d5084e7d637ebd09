//! The subcommands `check` and `mend`: find damage in the logs on this broker's disks, and remove it from logs that no other replica has.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use ottla_process::runner;
use ottla_protocol::ids::Offset;
use ottla_storage::checkpoint::{OffsetCheckpoint, RECOVERY_POINT_FILE};
use ottla_storage::directory::{DirectoryError, LockedDirectory};
use ottla_storage::files::Files;
use ottla_storage::files::real::RealFiles;
use ottla_storage::journal;
use ottla_storage::log::LogError;
use ottla_storage::mending::{self, Findings};
use ottla_storage::meta::{META_PROPERTIES_FILE, PartitionMetadata};
use ottla_storage::names::{DirKind, TopicPartition, dir_kind};

use crate::config::BrokerConfig;

/// Arguments of `check`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CheckArgs {
    /// The partitions to check; all by default
    #[arg(value_name = "TOPIC-PARTITION")]
    pub partitions: Vec<String>,
}

/// Arguments of `mend`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MendArgs {
    /// The partitions to repair
    #[arg(value_name = "TOPIC-PARTITION", required = true)]
    pub partitions: Vec<String>,
}

/// A partition's log, and what its examination has found.
struct ExaminedLog {
    partition: TopicPartition,
    log_dir: PathBuf,
    findings: Findings,
}

/// Reads logs, and prints what is damaged.
///
/// # Errors
/// Something is damaged, or cannot be read.
pub(crate) fn check(config: &BrokerConfig, args: &CheckArgs) -> anyhow::Result<()> {
    let found = examine(config, &args.partitions)?;
    let damaged: Vec<String> = found
        .iter()
        .filter(|log| !log.findings.holes.is_empty())
        .map(|log| log.partition.to_string())
        .collect();
    if damaged.is_empty() {
        let bytes: u64 = found.iter().map(|log| log.findings.whole_bytes).sum();
        return say(&format!("{} logs with {bytes} bytes are intact", found.len()));
    }
    if let Some(log_dir) = existing(config).find(|log_dir| has_journal(log_dir)) {
        say(&format!(
            "{} has a journal. If the broker is not running, that may hold what is missing: start and stop the broker, then check again",
            log_dir.display()
        ))?;
    }
    bail!(
        "{} of {} logs are damaged. Stop the broker. If another replica is in sync, remove the partition's directory: the broker fetches \
         the records again. Only for partitions without such a replica, run with the same settings: ottla-broker mend {}",
        damaged.len(),
        found.len(),
        damaged.join(" ")
    )
}

/// Removes the damage from logs, while the log directories are locked.
///
/// # Errors
/// A broker uses the directory, it belongs to another user, or a log cannot be read or written.
pub(crate) fn mend(config: &BrokerConfig, args: &MendArgs) -> anyhow::Result<()> {
    let files: Arc<dyn Files> = Arc::new(RealFiles);
    let mut locks = Vec::new();
    for log_dir in existing(config) {
        // A volume may belong to root and be writable for the broker's user.
        let owned = log_dir.join(META_PROPERTIES_FILE);
        runner::check_owner(if owned.exists() { &owned } else { log_dir })?;
        let locked = LockedDirectory::lock(files.clone(), log_dir.clone()).map_err(|error| match error {
            DirectoryError::Locked { path } => {
                anyhow!("{} is in use: stop the broker first, and start it again afterwards", path.display())
            }
            error => error.into(),
        });
        locks.push(locked?);
        if has_journal(log_dir) {
            // It holds records that the logs may lack, at positions that mending would change.
            let warnings = journal::replay(&*files, log_dir);
            let warnings =
                warnings.with_context(|| format!("cannot replay the journal of {}", log_dir.display()))?;
            warnings.iter().try_for_each(|warning| say(warning))?;
        }
    }
    for ExaminedLog { partition, log_dir, findings } in examine(config, &args.partitions)? {
        mending::mend(&*files, &log_dir.join(partition.dir_name()), &findings)?;
        say(&match findings.holes.len() {
            0 => format!("{partition} is intact: nothing was changed"),
            _ => {
                format!("{partition} is repaired; the damaged bytes are kept in its directory as *.damaged-*")
            }
        })?;
    }
    drop(locks);
    Ok(())
}

fn has_journal(log_dir: &Path) -> bool {
    RealFiles.list(log_dir).is_ok_and(|entries| journal::exists(&entries))
}

fn existing(config: &BrokerConfig) -> impl Iterator<Item = &PathBuf> {
    config.log_dirs.iter().filter(|log_dir| log_dir.exists())
}

/// Examines the logs of `named`, or all, and prints each hole.
///
/// # Errors
/// No broker has ever used these directories, so the settings are not the broker's; or there is no such log, or it cannot be read.
fn examine(config: &BrokerConfig, named: &[String]) -> anyhow::Result<Vec<ExaminedLog>> {
    let mut found = Vec::new();
    for log_dir in existing(config) {
        let points = recovery_points(log_dir);
        for partition in partitions(log_dir)? {
            if !named.is_empty() && !named.contains(&partition.dir_name()) {
                continue;
            }
            let Some(findings) = examine_one(log_dir, &partition, &points, look)? else { continue };
            for hole in &findings.holes {
                say(&format!("{partition}: {hole}"))?;
            }
            found.push(ExaminedLog { partition, log_dir: log_dir.clone(), findings });
        }
    }
    if found.is_empty() && !existing(config).any(|log_dir| log_dir.join(META_PROPERTIES_FILE).exists()) {
        bail!(
            "no broker data found in {}: run this with the broker's settings, in the directory where it was started",
            directories(config)
        );
    }
    if let Some(missing) =
        named.iter().find(|name| !found.iter().any(|log| log.partition.dir_name() == **name))
    {
        bail!("there is no log of {missing} in {}", directories(config));
    }
    Ok(found)
}

/// A checkpoint that cannot be read counts as missing. Then a loss at the end of a log is not detected.
fn recovery_points(log_dir: &Path) -> OffsetCheckpoint {
    OffsetCheckpoint::read(&RealFiles, &log_dir.join(RECOVERY_POINT_FILE)).unwrap_or_default()
}

fn look(dir: &Path, recovery_point: Offset) -> Result<Findings, LogError> {
    mending::examine(&RealFiles, dir, recovery_point)
}

/// Examines a log that may be in use, and whose topic may be deleted and created again meanwhile. What is missing then is no damage.
/// Returns `None` if the log no longer exists.
///
/// # Errors
/// It cannot be read.
fn examine_one(
    log_dir: &Path,
    partition: &TopicPartition,
    points: &OffsetCheckpoint,
    mut look: impl FnMut(&Path, Offset) -> Result<Findings, LogError>,
) -> Result<Option<Findings>, LogError> {
    let dir = log_dir.join(partition.dir_name());
    let topic = || PartitionMetadata::read(&RealFiles, &dir).ok().flatten();
    let mut known = (topic(), points.get(partition).unwrap_or_default());
    let mut seen = None;
    loop {
        let examined = look(&dir, known.1);
        if examined.as_ref().is_ok_and(|findings| findings.holes.is_empty()) {
            return examined.map(Some);
        }
        if !dir.exists() {
            return Ok(None);
        }
        let now = (topic(), recovery_points(log_dir).get(partition).unwrap_or_default());
        // The recovery point is lowered before a log is cut.
        let is_same_log = now.0 == known.0 && now.1 >= known.1;
        // A broker may be writing there, or have cut the filler behind the end, so that only damage found twice in one place counts. An
        // error has no place.
        let place = examined.as_ref().ok().and_then(|found| found.holes.first()).map(|hole| hole.from);
        if is_same_log && seen == Some(place) {
            return examined.map(Some);
        }
        seen = is_same_log.then_some(place);
        known = now;
    }
}

fn directories(config: &BrokerConfig) -> String {
    let paths: Vec<_> = config.log_dirs.iter().map(|path| path.display().to_string()).collect();
    paths.join(", ")
}

fn partitions(log_dir: &Path) -> anyhow::Result<Vec<TopicPartition>> {
    let entries = RealFiles.list(log_dir).with_context(|| format!("cannot list {}", log_dir.display()))?;
    let partitions = entries.iter().filter_map(|entry| match dir_kind(&entry.name) {
        DirKind::Partition(partition) => Some(partition),
        DirKind::Deleted | DirKind::Stray | DirKind::Future(_) | DirKind::Metadata | DirKind::Other => None,
    });
    Ok(partitions.collect())
}

fn say(line: &str) -> anyhow::Result<()> {
    writeln!(std::io::stdout(), "{line}").context("writing to standard output")
}

#[cfg(test)]
mod tests {
    use ottla_storage::mending::Hole;

    use super::*;

    #[test]
    fn a_log_that_went_meanwhile_or_is_another_by_now_is_not_damaged() {
        let log_dir = tempfile::tempdir().unwrap();
        let partition = TopicPartition::new("t", 0);
        let points = OffsetCheckpoint { offsets: [(partition.clone(), Offset(1000))].into() };
        let holes = || {
            let examined = examine_one(log_dir.path(), &partition, &points, look).unwrap();
            examined.map(|findings| findings.holes.len())
        };
        assert_eq!(holes(), None);
        let dir = log_dir.path().join("t-0");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("00000000000000000000.log"), "").unwrap();
        assert_eq!(holes(), Some(0), "its recovery point is no longer in the checkpoint");
        points.write(&RealFiles, &log_dir.path().join(RECOVERY_POINT_FILE)).unwrap();
        assert_eq!(holes(), Some(1));
    }

    /// A running broker may have written half a batch whenever its log is examined.
    #[test]
    fn holes_that_are_seen_once_each_are_no_damage() {
        let log_dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(log_dir.path().join("t-0")).unwrap();
        let (partition, points) = (TopicPartition::new("t", 0), OffsetCheckpoint::default());
        for (seen, expected) in [(&[5, 9][..], 0), (&[5, 9, 9][..], 1)] {
            let mut places = seen.iter().map(|&from| Offset(from));
            let look = |dir: &Path, _: Offset| {
                let mut found = Findings::default();
                found.holes.extend(places.next().map(|from| Hole {
                    file: dir.to_owned(),
                    bytes: 0..1,
                    from,
                    until: from.plus(1),
                    why: String::new(),
                }));
                Ok(found)
            };
            let found = examine_one(log_dir.path(), &partition, &points, look).unwrap().unwrap();
            assert_eq!(found.holes.len(), expected, "{seen:?}");
        }
    }
}
