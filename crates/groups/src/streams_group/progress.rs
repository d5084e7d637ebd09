//! How far the members' copies of the tasks' state have got, as they report it. It is not stored: they report it again.

use std::collections::BTreeMap;

use ottla_protocol::generated::streams_group_heartbeat::TaskOffset;
use ottla_protocol::wire::Str;

use super::tasks::TaskId;
use super::topology::Topology;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// By member id.
    members: BTreeMap<Str, Report>,
    count: usize,
}

#[derive(Debug, Default)]
struct Report {
    offsets: Vec<(TaskId, i64)>,
    end_offsets: Vec<(TaskId, i64)>,
}

impl Progress {
    pub(super) const OFFSET_BYTES: usize = size_of::<(TaskId, i64)>();

    /// Replaces the lists that are given. Offsets of other topologies, which a state directory may still have, are left out.
    pub(super) fn update(
        &mut self,
        member_id: &Str,
        topology: &Topology,
        offsets: Option<&[TaskOffset]>,
        end_offsets: Option<&[TaskOffset]>,
    ) {
        let known = |reported: &TaskOffset| {
            let part = &topology.subtopologies()[topology.index_of(&reported.subtopology_id)?];
            Some((
                TaskId { subtopology: part.subtopology_id.clone(), partition: reported.partition },
                reported.offset,
            ))
        };
        let report = self.members.entry(member_id.detached()).or_default();
        for (kept, new) in [(&mut report.offsets, offsets), (&mut report.end_offsets, end_offsets)] {
            let Some(new) = new else { continue };
            self.count -= kept.len();
            *kept = new.iter().filter_map(known).collect();
            self.count += kept.len();
        }
    }

    pub(super) fn forget(&mut self, member_id: &str) {
        if let Some(report) = self.members.remove(member_id) {
            self.count -= report.offsets.len() + report.end_offsets.len();
        }
    }

    pub(super) fn offsets(&self, member_id: &str) -> &[(TaskId, i64)] {
        self.members.get(member_id).map_or(&[], |report| &report.offsets)
    }

    pub(super) fn end_offsets(&self, member_id: &str) -> &[(TaskId, i64)] {
        self.members.get(member_id).map_or(&[], |report| &report.end_offsets)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.count * Self::OFFSET_BYTES
    }
}
