//! Checks what a node's data directories reveal about its past when there is no metadata log in the configured place. A node whose
//! settings were changed, or whose log was lost, should return to its cluster. A new cluster would know none of the partitions, and have
//! all of them set aside. The place of the log depends on settings, by default on the order of `log.dirs`. So nothing is founded while one
//! of the other directories cannot be read.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_storage::files::Files;
use ottla_storage::names::{DirKind, METADATA_DIR, dir_kind};

use crate::coordinator::CoordinatorOptions;
use crate::error::OpenError;
use crate::hard_state::{FILE_NAME, HardState, HardStateError};
use crate::member_marker::MemberMarker;
use crate::raft::{Membership, VoterId, is_alone, snapshot};
use crate::voter_id_file;

/// What is known of a node without a metadata log that founds no cluster, since it may belong to one.
#[derive(Clone, Debug)]
pub(crate) struct PriorMembership {
    /// Its cluster, if known.
    pub(crate) cluster_id: Option<String>,
    /// What shows that it may belong to one.
    pub(crate) why: String,
}

/// Checks whether one of these data directories is Apache Kafka's. Only the metadata log in it shows that, since `meta.properties` looks
/// the same.
///
/// # Errors
/// When one is.
pub fn check_foreign(files: &Arc<dyn Files>, dirs: &[PathBuf]) -> Result<(), HardStateError> {
    for dir in dirs {
        if let Err(error @ HardStateError::Foreign { .. }) = HardState::read(files, &dir.join(METADATA_DIR)) {
            return Err(error);
        }
    }
    Ok(())
}

/// Checks whether another directory contains a metadata log of this node. A member must not have two: with the older one it would have
/// forgotten what it promised since.
///
/// # Errors
/// When another directory contains one.
pub(crate) fn check_log_location(options: &CoordinatorOptions, is_member: bool) -> Result<(), OpenError> {
    check_foreign(&options.files, &options.other_dirs)?;
    let holds_it = |dir: &&PathBuf| holds_metadata(options, dir).unwrap_or(false);
    let Some(found) = options.other_dirs.iter().find(holds_it) else { return Ok(()) };
    let (found, expected) = (found.clone(), options.dir.clone());
    match is_member {
        true => Err(OpenError::TwoLogs { found, expected }),
        false => Err(OpenError::OtherPlace { found, expected }),
    }
}

/// Checks that a voter's metadata log was written by this node. An old copy, for example on a new disk, lacks what the voter has promised
/// to the others since. The log is this node's own if the directory has the voter's id, if [`voter_id_file`] contains it, or if there is
/// a marker with it. `meta.properties` of other directories prove nothing: older voters may have the id of a log directory that never
/// contained the log.
///
/// # Errors
/// When nothing shows that this node is that voter.
pub(crate) fn check_log_owner(
    options: &CoordinatorOptions,
    me: VoterId,
    members: &Membership,
) -> Result<(), OpenError> {
    // The other members may have joined after the copy was made.
    if options.quorum.is_alone() && is_alone(members, me) {
        return Ok(());
    }
    let id = me.directory_id;
    let has_marker = || markers(options).any(|marker| marker.directory_id == id.to_string());
    if options.directory_id == id
        || voter_id_file::read(&options.files, &options.dir)? == Some(id)
        || has_marker()
    {
        return Ok(());
    }
    Err(OpenError::Copied { path: options.dir.clone(), voter: me })
}

/// Checks whether a node without a metadata log has, or may have, belonged to a cluster; `None` when nothing suggests it. Otherwise it
/// may join its cluster, but found none.
///
/// # Errors
/// When no other nodes are configured, so that it would found a cluster; or when its directories belong to another node, or are
/// incomplete.
pub(crate) fn prior_membership(options: &CoordinatorOptions) -> Result<Option<PriorMembership>, OpenError> {
    let (is_alone, unread) = (options.quorum.is_alone(), unreadable_dir(options));
    if let Some(path) = unread.filter(|_| is_alone) {
        return Err(OpenError::Unread { path: path.clone() });
    }
    if let Some(marker) = marker(options)? {
        marker.check(options)?;
        let dir = options.dir.join(METADATA_DIR);
        if has_log(&options.files, &dir)? {
            return Err(OpenError::StateMissing(dir.join(FILE_NAME)));
        }
        let cluster_id = marker.cluster_id;
        if is_alone {
            return Err(OpenError::Wiped { cluster_id });
        }
        let why = "its metadata log is missing".to_owned();
        return Ok(Some(PriorMembership { cluster_id: Some(cluster_id), why }));
    }
    let cluster_id = options.cluster_id.clone();
    if let Some((path, example)) = partition(options) {
        if is_alone || cluster_id.is_none() {
            return Err(OpenError::Orphans { path, example, expected: options.dir.clone() });
        }
        // It may have been only a broker until now.
        let why = format!("{} contains partitions", path.display());
        return Ok(Some(PriorMembership { cluster_id, why }));
    }
    if !options.may_create_cluster {
        if is_alone {
            return Err(OpenError::CreationDisabled { path: options.dir.clone() });
        }
        let why = format!(
            "{} has no metadata log, and ottla.cluster.create.enable is false; check that its volumes are mounted",
            options.dir.display()
        );
        return Ok(Some(PriorMembership { cluster_id, why }));
    }
    let why = unread.map(|path| format!("{} cannot be read", path.display()));
    Ok(why.map(|why| PriorMembership { cluster_id, why }))
}

/// Another directory that may contain the metadata log, but cannot be read. On a new node, a directory that does not exist never
/// contained the log; otherwise its volume may just not be mounted.
fn unreadable_dir(options: &CoordinatorOptions) -> Option<&PathBuf> {
    let is_new = options.cluster_id.is_none();
    options.other_dirs.iter().find(|dir| {
        let looked = options.files.list(dir).and_then(|_| holds_metadata(options, dir));
        looked.is_err_and(|error| !is_new || error.kind() != io::ErrorKind::NotFound)
    })
}

/// Whether that data directory contains a metadata log of this node.
///
/// # Errors
/// When it cannot be read.
fn holds_metadata(options: &CoordinatorOptions, dir: &Path) -> io::Result<bool> {
    let dir = dir.join(METADATA_DIR);
    match HardState::read(&options.files, &dir) {
        Ok(Some(state)) => Ok(state.node_id == options.node_id),
        Ok(None) => has_log(&options.files, &dir),
        Err(
            HardStateError::Damaged { .. } | HardStateError::Foreign { .. } | HardStateError::TooNew { .. },
        ) => Ok(true),
        Err(HardStateError::Io { error, .. }) => Err(error),
    }
}

/// Whether a metadata log's directory contains entries or a snapshot.
fn has_log(files: &Arc<dyn Files>, dir: &Path) -> io::Result<bool> {
    if !files.exists(dir)? {
        return Ok(false);
    }
    let entries = files.list(dir)?;
    let has_entries = entries.iter().any(|entry| entry.name.ends_with(".log") && entry.size_bytes > 0);
    Ok(has_entries || snapshot::exists(files, dir)?)
}

/// The marker of a member, which stays where it was when only the log is moved.
fn marker(options: &CoordinatorOptions) -> Result<Option<MemberMarker>, OpenError> {
    let own = MemberMarker::read(&options.files, &options.dir)?;
    Ok(own.or_else(|| markers(options).next()))
}

/// This node's markers in all readable data directories.
fn markers(options: &CoordinatorOptions) -> impl Iterator<Item = MemberMarker> {
    let markers = dirs(options).filter_map(move |dir| MemberMarker::read(&options.files, dir).ok().flatten());
    markers.filter(move |marker| marker.node_id == options.node_id)
}

/// All data directories.
fn dirs(options: &CoordinatorOptions) -> impl Iterator<Item = &PathBuf> {
    std::iter::once(&options.dir).chain(&options.other_dirs)
}

/// A data directory that contains a partition, and the name of the partition's directory.
fn partition(options: &CoordinatorOptions) -> Option<(PathBuf, String)> {
    dirs(options).find_map(|dir| {
        let mut entries = options.files.list(dir).ok()?.into_iter().filter(|entry| entry.is_dir);
        let found = entries.find(|entry| matches!(dir_kind(&entry.name), DirKind::Partition(_)))?;
        Some((dir.clone(), found.name))
    })
}
