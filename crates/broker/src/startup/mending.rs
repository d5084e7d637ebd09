//! The subcommands `check` and `mend`: find damage in the logs on this broker's disks, and remove it from logs that no other replica has.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use ottla_broker_node::config::BrokerConfig;
use ottla_process::runner;
use ottla_protocol::ids::Offset;
use ottla_storage::checkpoint::{LOG_START_OFFSET_FILE, OffsetCheckpoint, RECOVERY_POINT_FILE};
use ottla_storage::directory::{ACCEPT_LOSS_FILE, DirectoryError, LockedDirectory};
use ottla_storage::files::Files;
use ottla_storage::files::real::RealFiles;
use ottla_storage::journal::{self, JournalContents};
use ottla_storage::log::LogError;
use ottla_storage::mending::{self, Findings};
use ottla_storage::meta::{META_PROPERTIES_FILE, PartitionMetadata};
use ottla_storage::names::{DirKind, TopicPartition, dir_kind};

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

/// Reads logs and journals, and prints what is damaged.
///
/// # Errors
/// Something is damaged, or cannot be read.
pub(crate) fn check(config: &BrokerConfig, args: &CheckArgs) -> anyhow::Result<()> {
    let lost = lost_logs(&config.log_dirs, &args.partitions)?;
    let others: Vec<String> = args.partitions.iter().filter(|name| !lost.contains(name)).cloned().collect();
    let is_done = others.is_empty() && !args.partitions.is_empty();
    let found = if is_done { Vec::new() } else { examine(&config.log_dirs, &others)? };
    refuse_lost(&lost)?;
    let damaged: Vec<String> = found
        .iter()
        .filter(|log| log.findings.first_damage().is_some())
        .map(|log| log.partition.to_string())
        .collect();
    if damaged.is_empty() {
        let bytes: u64 = found.iter().map(|log| log.findings.whole_bytes).sum();
        return say(&format!("{} logs with {bytes} bytes are intact", found.len()));
    }
    bail!(
        "{} of {} logs are damaged. Stop the broker. If another replica is in sync, move the partition's directory out of the log directory: the broker fetches \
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
    for log_dir in existing(&config.log_dirs) {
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
            let warnings = journal::replay(&*files, log_dir, &config.log_dirs);
            let warnings =
                warnings.with_context(|| format!("cannot replay the journal of {}", log_dir.display()))?;
            warnings.iter().try_for_each(|warning| say(warning))?;
        }
    }
    refuse_lost(&lost_logs(&config.log_dirs, &args.partitions)?)?;
    for ExaminedLog { partition, log_dir, findings } in examine(&config.log_dirs, &args.partitions)? {
        mending::mend(&*files, &log_dir.join(partition.dir_name()), &findings)?;
        say(&match findings.holes.len() {
            0 if !findings.wrong_epochs.is_empty() => format!("{partition} is repaired; no record is lost"),
            0 => format!("{partition} is intact: nothing was changed"),
            _ if findings.holes.iter().all(|hole| hole.bytes.is_empty()) => {
                format!("{partition} is repaired; consumers will skip the lost offsets")
            }
            _ => {
                format!("{partition} is repaired; the damaged bytes are kept in its directory as *.damaged-*")
            }
        })?;
    }
    drop(locks);
    Ok(())
}

/// The partitions among `named`, or among all, that have no segment although a checkpoint shows that they had records.
fn lost_logs(log_dirs: &[PathBuf], named: &[String]) -> anyhow::Result<Vec<String>> {
    // The directory may have been moved to another log directory by hand.
    let has_segments = |partition: &TopicPartition| {
        let listings =
            log_dirs.iter().filter_map(|log_dir| RealFiles.list(&log_dir.join(partition.dir_name())).ok());
        listings.flatten().any(|entry| entry.name.ends_with(".log"))
    };
    let mut lost = Vec::new();
    for log_dir in existing(log_dirs) {
        let mut suspects = with_records(log_dir);
        suspects.retain(|it| (named.is_empty() || named.contains(&it.to_string())) && !has_segments(it));
        if suspects.is_empty() {
            continue;
        }
        // A running broker may have written the first segment meanwhile, or deleted the partition.
        let journal = read_journal(log_dir)?;
        suspects.retain(|it| !journal.has_log(&it.dir_name()) && !has_segments(it));
        lost.extend(suspects.intersection(&with_records(log_dir)).map(ToString::to_string));
    }
    Ok(lost)
}

/// The partitions that have records according to the checkpoints.
fn with_records(log_dir: &Path) -> BTreeSet<TopicPartition> {
    let points = recovery_points(log_dir).offsets.into_iter();
    let starts = OffsetCheckpoint::read(&RealFiles, &log_dir.join(LOG_START_OFFSET_FILE)).unwrap_or_default();
    points
        .filter(|(partition, point)| *point > starts.get(partition).unwrap_or_default())
        .map(|(partition, _)| partition)
        .collect()
}

fn refuse_lost(lost: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(
        lost.is_empty(),
        "all segments of {} are missing. The broker fetches the records again once another replica leads. If no other replica has them, \
         restore the partition's directory from a copy, or accept the loss: create it with only an empty file {ACCEPT_LOSS_FILE}, and \
         restart the broker",
        lost.join(", ")
    );
    Ok(())
}

fn has_journal(log_dir: &Path) -> bool {
    RealFiles.list(log_dir).is_ok_and(|entries| journal::exists(&entries))
}

fn existing(log_dirs: &[PathBuf]) -> impl Iterator<Item = &PathBuf> {
    log_dirs.iter().filter(|log_dir| log_dir.exists())
}

/// Examines the logs of `named`, or all, and prints each hole.
///
/// # Errors
/// No broker has ever used these directories, so the settings are not the broker's; or there is no such log, or it cannot be read.
fn examine(log_dirs: &[PathBuf], named: &[String]) -> anyhow::Result<Vec<ExaminedLog>> {
    let mut found = Vec::new();
    for log_dir in existing(log_dirs) {
        let points = recovery_points(log_dir);
        // The journal is read after the recovery points and before the logs: then all records below those points are in one of the two.
        let mut journal = read_journal(log_dir)?;
        let mut partitions = partitions(log_dir)?;
        // A new partition may have no directory yet.
        let only_journaled = |name: &TopicPartition| {
            journal.has_log(&name.dir_name()) && !log_dir.join(name.dir_name()).exists()
        };
        for partition in
            named.iter().filter_map(|name| TopicPartition::parse_dir_name(name)).filter(only_journaled)
        {
            partitions.retain(|other| *other != partition);
            found.push(ExaminedLog { partition, log_dir: log_dir.clone(), findings: Findings::default() });
        }
        for partition in partitions {
            if !named.is_empty() && !named.contains(&partition.to_string()) {
                continue;
            }
            let mut is_repeated = false;
            let look = |dir: &Path, recovery_point| {
                // A second look has a newer recovery point. If the journal cannot be read any more, the older contents still apply.
                if std::mem::replace(&mut is_repeated, true)
                    && let Ok(newer) = read_journal(log_dir)
                {
                    journal = newer;
                }
                look(dir, recovery_point, &journal)
            };
            let Some(findings) = examine_one(log_dir, &partition, &points, look)? else { continue };
            for wrong in &findings.wrong_epochs {
                say(&format!("{partition}: {wrong}"))?;
            }
            for hole in &findings.holes {
                say(&format!("{partition}: {hole}"))?;
            }
            found.push(ExaminedLog { partition, log_dir: log_dir.clone(), findings });
        }
    }
    if found.is_empty() && !existing(log_dirs).any(|log_dir| log_dir.join(META_PROPERTIES_FILE).exists()) {
        bail!(
            "no broker data found in {}: run this with the broker's settings, in the directory where it was started",
            directories(log_dirs)
        );
    }
    if let Some(missing) =
        named.iter().find(|name| !found.iter().any(|log| log.partition.to_string() == **name))
    {
        bail!("there is no log of {missing} in {}", directories(log_dirs));
    }
    Ok(found)
}

/// A checkpoint that cannot be read counts as missing. Then a loss at the end of a log is not detected.
fn recovery_points(log_dir: &Path) -> OffsetCheckpoint {
    OffsetCheckpoint::read(&RealFiles, &log_dir.join(RECOVERY_POINT_FILE)).unwrap_or_default()
}

fn read_journal(log_dir: &Path) -> anyhow::Result<JournalContents> {
    let read = JournalContents::read_in_use(&RealFiles, log_dir);
    read.with_context(|| format!("cannot verify the journal of {}", log_dir.display()))
}

/// Examines a log. What the journal has is not lost, even if its segment lacks it.
fn look(dir: &Path, recovery_point: Offset, journal: &JournalContents) -> Result<Findings, LogError> {
    let mut findings = mending::examine(&RealFiles, dir, recovery_point)?;
    findings.holes.retain(|hole| !journal.covers(&hole.file, hole.bytes.start));
    Ok(findings)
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
        if examined.as_ref().is_ok_and(|findings| findings.first_damage().is_none()) {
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
        let place = examined.as_ref().ok().and_then(Findings::first_damage);
        if is_same_log && seen == Some(place) {
            return examined.map(Some);
        }
        seen = is_same_log.then_some(place);
        known = now;
    }
}

fn directories(log_dirs: &[PathBuf]) -> String {
    let paths: Vec<_> = log_dirs.iter().map(|path| path.display().to_string()).collect();
    paths.join(", ")
}

fn partitions(log_dir: &Path) -> anyhow::Result<Vec<TopicPartition>> {
    let entries = RealFiles.list(log_dir).with_context(|| format!("cannot list {}", log_dir.display()))?;
    let partitions =
        entries.iter().filter(|entry| entry.is_dir).filter_map(|entry| match dir_kind(&entry.name) {
            DirKind::Partition(partition) => Some(partition),
            DirKind::Deleted | DirKind::Stray | DirKind::Future(_) | DirKind::Metadata | DirKind::Other => {
                None
            }
        });
    Ok(partitions.collect())
}

fn say(line: &str) -> anyhow::Result<()> {
    writeln!(std::io::stdout(), "{line}").context("writing to standard output")
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{BrokerId, Uuid};
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::descriptors::Descriptors;
    use ottla_storage::directory::{CheckpointOffsets, Identity, LogDirectory};
    use ottla_storage::log::{Acknowledged, JournalWrite, Log, LogConfig};
    use ottla_storage::mending::Hole;

    use super::*;

    #[test]
    fn a_log_that_went_meanwhile_or_is_another_by_now_is_not_damaged() {
        let log_dir = tempfile::tempdir().unwrap();
        let partition = TopicPartition::new("t", 0);
        let points = OffsetCheckpoint { offsets: [(partition.clone(), Offset(1000))].into() };
        let holes = || {
            let look = |dir: &Path, point| look(dir, point, &JournalContents::default());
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

    #[test]
    fn a_removed_or_emptied_directory_is_lost_if_it_had_records() {
        let root = tempfile::tempdir().unwrap();
        let log_dirs = ["a", "b"].map(|name| root.path().join(name));
        for dir in ["a/emptied-0", "a/intact-0", "b/moved-0"] {
            std::fs::create_dir_all(root.path().join(dir)).unwrap();
        }
        for dir in ["a/intact-0", "b/moved-0"] {
            std::fs::write(root.path().join(dir).join("00000000000000000000.log"), "").unwrap();
        }
        let write = |file, topics: &[&str]| {
            let offsets = topics.iter().map(|topic| (TopicPartition::new(topic, 0), Offset(9))).collect();
            OffsetCheckpoint { offsets }.write(&RealFiles, &log_dirs[0].join(file)).unwrap();
        };
        write(RECOVERY_POINT_FILE, &["emptied", "expired", "intact", "moved", "removed"]);
        write(LOG_START_OFFSET_FILE, &["expired"]);
        assert_eq!(lost_logs(&log_dirs, &[]).unwrap(), ["emptied-0", "removed-0"]);
        assert_eq!(lost_logs(&log_dirs, &["intact-0".into(), "removed-0".into()]).unwrap(), ["removed-0"]);
    }

    #[test]
    fn records_in_the_journal_are_not_missing_and_the_journal_is_verified() {
        let log_dir = tempfile::tempdir().unwrap();
        let identity =
            Identity { cluster_id: "c".into(), node_id: BrokerId(1), new_directory_id: Uuid([3; 16]) };
        let (directory, _) =
            LogDirectory::open(RealFiles::shared(), log_dir.path().into(), &identity).unwrap();
        let descriptors = Descriptors::new(RealFiles::shared(), 8);
        // The first batch reaches its segment. The other two stay in buffers, and t-1 gets no directory.
        for (index, count) in [(0, 2), (1, 1)] {
            let name = TopicPartition::new("t", index);
            let (dir, from) = (directory.partition_dir(&name), directory.open_from(&name));
            let (mut log, _) = Log::open(&descriptors, dir, LogConfig::default(), from, 0).unwrap();
            log.set_metadata(PartitionMetadata { topic_id: Uuid([7; 16]) });
            log.set_journal(directory.journal().clone());
            for offset in 0..count {
                let mut builder = Builder::new(Compression::None).base_offset(Offset(offset));
                builder.append(0, None, Some(b"value"), &[]).unwrap();
                let batch = builder.finish().unwrap();
                let header = BatchHeader::parse(&batch).unwrap();
                log.append_as(Acknowledged::AfterSync, &header, &batch[HEADER_BYTES..], 0).unwrap();
                let ticket = log.journal_begin(directory.journal()).unwrap();
                let ticket = JournalWrite::begin(directory.journal(), vec![ticket]).finish().remove(0);
                assert!(ticket.is_durable());
                log.journal_end(ticket).unwrap();
            }
            let offsets =
                CheckpointOffsets { recovery_point: Offset(count), ..CheckpointOffsets::of(&log, Offset(0)) };
            directory.write_checkpoints([(name, offsets)]).unwrap();
        }
        let log_dirs = [log_dir.path().to_owned()];
        let holes = |named: &[&str]| {
            let found = examine(&log_dirs, &named.iter().map(ToString::to_string).collect::<Vec<_>>());
            found.map(|found| found.iter().map(|log| log.findings.holes.len()).collect::<Vec<_>>())
        };
        assert_eq!((holes(&[]).unwrap(), holes(&["t-0", "t-1"]).unwrap()), (vec![0], vec![0, 0]));
        assert!(lost_logs(&log_dirs, &[]).unwrap().is_empty());
        let journal = std::fs::File::options().write(true).open(log_dir.path().join(".ottla-journal-0"));
        journal.unwrap().set_len(2 * 4096).unwrap();
        let error = format!("{:#}", holes(&[]).unwrap_err());
        assert!(error.contains("is damaged from byte 8192 on"), "{error}");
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
