//! Detects voters that have lost entries, because they were restored from an old copy or their log was cut short. Raft assumes that this
//! never happens: such a voter and one that lags could elect a leader without the last committed entries.
//!
//! So every node remembers, for each member, the last committed entry that this member had on disk. The leader knows that, and sends it with
//! its entries and heartbeats. Candidates send it with their requests. A node whose log ends before that entry neither votes nor gets
//! votes until it has caught up from a leader that the others have elected.
//!
//! A committed entry never leaves an intact log, so outdated or missing knowledge raises no false alarm. That is why the file is not synced
//! while the node runs, and is ignored if it is damaged.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use openraft::RaftMetrics;
use ottla_protocol::generated::raft_append::AppendAcknowledged;
use ottla_protocol::generated::raft_vote::VoteAcknowledged;
use ottla_protocol::ids::Uuid;
use ottla_storage::checkpoint;
use ottla_storage::files::Files;

use super::{EntryId, TypeConfig, VoterId, entry_id, to_i64};
use crate::limits::KNOWN_NODES_MAX;

/// Name of the file, in the directory of the metadata log. After the version it has a line for each member, with its node id, its directory
/// id, and the term and index of the entry. The last line is a CRC-32C of the others.
pub(crate) const FILE_NAME: &str = "quorum-acknowledged";

/// For each member, the last committed entry that it is known to have had on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Acknowledged(BTreeMap<VoterId, EntryId>);

impl Acknowledged {
    /// What a leader knows from the responses in its term. Empty on other nodes.
    pub(crate) fn of_leader(metrics: &RaftMetrics<TypeConfig>) -> Self {
        let matched = metrics.replication.iter().flatten();
        Self(matched.filter_map(|(id, last)| Some((*id, (*last).min(metrics.local_committed)?))).collect())
    }

    /// Adds what another node knows.
    pub(crate) fn merge(&mut self, other: Self) {
        for (id, entry) in other.0 {
            if self.0.len() < KNOWN_NODES_MAX || self.0.contains_key(&id) {
                let known = self.0.entry(id).or_insert(entry);
                *known = entry.max(*known);
            }
        }
    }

    /// Forgets the nodes that are no longer members.
    pub(crate) fn retain(&mut self, is_member: impl Fn(&VoterId) -> bool) {
        self.0.retain(|id, _| is_member(id));
    }

    /// The entry that a member has lost, if its log ends with `last`.
    pub(crate) fn lost_by(&self, id: VoterId, last: Option<EntryId>) -> Option<EntryId> {
        self.0.get(&id).copied().filter(|known| last < Some(*known))
    }

    fn rows(&self) -> impl Iterator<Item = (i32, Uuid, i32, i64)> {
        let row = |(id, entry): (&VoterId, &EntryId)| {
            (id.id, id.directory_id, entry.committed_leader_id().term, to_i64(entry.index))
        };
        self.0.iter().map(row)
    }

    fn from_rows(rows: impl Iterator<Item = (i32, Uuid, i32, i64)>) -> Self {
        let valid = rows.filter(|(.., index)| *index >= 0).take(KNOWN_NODES_MAX);
        Self(
            valid
                .map(|(id, directory_id, term, index)| (VoterId { id, directory_id }, entry_id(term, index)))
                .collect(),
        )
    }

    pub(crate) fn to_append(&self) -> Vec<AppendAcknowledged> {
        let field = |(node_id, directory_id, term, index)| AppendAcknowledged {
            node_id,
            directory_id,
            index,
            term,
            ..AppendAcknowledged::default()
        };
        self.rows().map(field).collect()
    }

    pub(crate) fn from_append(fields: &[AppendAcknowledged]) -> Self {
        Self::from_rows(fields.iter().map(|it| (it.node_id, it.directory_id, it.term, it.index)))
    }

    pub(crate) fn to_vote(&self) -> Vec<VoteAcknowledged> {
        let field = |(node_id, directory_id, term, index)| VoteAcknowledged {
            node_id,
            directory_id,
            index,
            term,
            ..VoteAcknowledged::default()
        };
        self.rows().map(field).collect()
    }

    pub(crate) fn from_vote(fields: &[VoteAcknowledged]) -> Self {
        Self::from_rows(fields.iter().map(|it| (it.node_id, it.directory_id, it.term, it.index)))
    }

    /// Reads the file in `dir`. Without a usable file nothing is known, until another node tells.
    pub(crate) fn read(files: &dyn Files, dir: &Path) -> Self {
        let path = dir.join(FILE_NAME);
        let why = match checkpoint::read_whole(files, &path) {
            Ok(None) => return Self::default(),
            Ok(Some(bytes)) => match Self::parse(&String::from_utf8_lossy(&bytes)) {
                Some(known) => return known,
                None => "it is incomplete or damaged".to_owned(),
            },
            Err(error) => error.to_string(),
        };
        tracing::info!(file = %path.display(), why, "ignoring a file that is rebuilt from the other coordinators");
        Self::default()
    }

    /// Replaces the file in `dir`.
    pub(crate) fn write(&self, files: &dyn Files, dir: &Path, syncs: bool) -> io::Result<()> {
        let write = if syncs { checkpoint::write_atomically } else { checkpoint::write_unsynced };
        write(files, &dir.join(FILE_NAME), self.text().as_bytes())
    }

    fn text(&self) -> String {
        let rows = self
            .rows()
            .map(|(id, directory_id, term, index)| format!("{id} {directory_id} {term} {index}\n"));
        let lines: String = std::iter::once("0\n".to_owned()).chain(rows).collect();
        format!("{lines}{:08x}\n", crc_fast::crc32_iscsi(lines.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let row = |line: &str| {
            let [id, directory_id, term, index] = line.split(' ').collect::<Vec<_>>()[..] else {
                return None;
            };
            Some((id.parse().ok()?, Uuid::parse(directory_id)?, term.parse().ok()?, index.parse().ok()?))
        };
        Some(Self::from_rows(text.lines().filter_map(row))).filter(|parsed| parsed.text() == text)
    }
}

/// Whether the log of a leader, which has the entry `theirs`, cannot contain the committed entry `committed`. Terms never decrease along a
/// log.
pub(crate) fn excludes(theirs: EntryId, committed: EntryId) -> bool {
    let (their_term, term) = (theirs.committed_leader_id().term, committed.committed_leader_id().term);
    (theirs.index <= committed.index && their_term > term)
        || (theirs.index >= committed.index && their_term < term)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: VoterId = VoterId { id: 1, directory_id: Uuid([1; 16]) };

    fn known(term: i32, index: i64) -> Acknowledged {
        Acknowledged([(ONE, entry_id(term, index))].into())
    }

    #[test]
    fn a_log_that_ends_before_the_newest_known_entry_has_lost_it() {
        let mut merged = known(2, 9);
        merged.merge(known(2, 7));
        let lost = |term, index| merged.lost_by(ONE, Some(entry_id(term, index)));
        let entry = Some(entry_id(2, 9));
        assert_eq!([lost(2, 8), lost(1, 12), lost(2, 9), lost(3, 10)], [entry, entry, None, None]);
        assert_eq!(merged.lost_by(VoterId { id: 2, ..ONE }, None), None);
    }

    #[test]
    fn a_file_with_a_flipped_bit_is_ignored() {
        let text = known(2, 9).text();
        assert_eq!(Acknowledged::parse(&text), Some(known(2, 9)));
        for bit in 0..8 * text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Acknowledged::parse(&String::from_utf8_lossy(&bytes)), None, "bit {bit}");
        }
    }
}
