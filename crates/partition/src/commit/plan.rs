//! Decides how the waiting partitions of one class of writers reach the disk. It has no state, no I/O and no clock.
//!
//! * Short tails share a frame of the journal. A tail is short if writing it twice takes less time than a sync of its own.
//! * A deep backlog of small batches bypasses the journal, unless the number of syncs matters more than their bytes. Its segments are
//!   written back together.
//! * All other partitions get a sync of their own.
//!
//! While the class may not begin another group, those that are meant for one keep waiting, so that the next group is larger.

#[cfg(test)]
mod tests;

use ottla_storage::journal::JournalLimits;
use ottla_storage::pacing::{DeviceState, WriterClass};

/// Most partitions of a group.
pub const GROUP_PARTITIONS_MAX: usize = 4096;
/// A frame takes no more partitions once it has this many bytes. This limits its memory.
const FRAME_BYTES_MAX: u64 = 12 << 20;
/// The same for a group that bypasses the journal. This limits how long its first partition waits.
const BYPASS_BYTES_MAX: u64 = 64 << 20;
/// A second group of heavy writers costs another sync, so it begins only if writing its bytes takes as long as this many.
const OVERLAP_SYNCS_MIN: u64 = 32;

/// A partition that waits for a sync.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) size_bytes: u64,
    /// Whether an entry of the journal can stand for its sync.
    pub(super) fits_journal: bool,
    /// Whether its batches are buffered. A group that bypasses the journal would have to write larger ones that arrive meanwhile, too.
    pub(super) has_small_batches: bool,
}

/// Whether the journal takes frames of the class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    /// It has no files yet, and they are not worth creating for one partition.
    Uncreated,
    /// It is full, and a file is being retired.
    Soon,
    /// It is full, and waiting has not helped.
    Never,
}

/// The device and its log directory, as one class of writers sees them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Device {
    pub(super) class: WriterClass,
    pub(super) state: DeviceState,
    pub(super) limits: JournalLimits,
    /// The size of a tail whose second write costs as much as a sync of its own.
    pub(super) break_even_bytes: u64,
    pub(super) room: Room,
    /// The running groups of the class.
    pub(super) groups: usize,
}

/// How a group reaches the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// In a frame that goes to the device at once.
    Frame,
    /// In a frame that waits for the pacer.
    PacedFrame,
    /// By a paced write-back of its segments, which are then synced one by one.
    Bypass,
}

/// What begins now. Partitions go by their index among the waiting ones, in ascending order. All others keep waiting.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) group: Vec<usize>,
    pub(super) route: Route,
    /// Each of these gets a sync of its own.
    pub(super) segments: Vec<usize>,
}

impl Device {
    /// Whether a group of so many bytes may begin. Heavy writers have two, of which one is prepared while the other is written.
    pub(super) fn has_slot(&self, size_bytes: u64) -> bool {
        let overlap_bytes = OVERLAP_SYNCS_MIN * self.break_even_bytes;
        match self.class {
            WriterClass::Light => self.groups < self.state.frames_max.max(1),
            WriterClass::Heavy => self.groups == 0 || self.groups == 1 && size_bytes >= overlap_bytes,
        }
    }
}

pub(super) fn plan(waiting: &[Waiting], device: &Device) -> Plan {
    let total = |is_meant: &dyn Fn(&Waiting) -> bool| {
        waiting
            .iter()
            .filter(|it| is_meant(it))
            .fold((0, 0), |(count, sum), it| (count + 1, sum + it.size_bytes))
    };
    let (small, small_bytes) = total(&|it| it.has_small_batches);
    let bypasses = device.class == WriterClass::Heavy
        && !device.state.has_slow_syncs
        && device.limits.is_deep_backlog(small, small_bytes);
    // The partitions of a request stay together if their tails are short on average. A follower's fetch may have both kinds.
    let (fitting, fitting_bytes) = total(&|it| it.fits_journal);
    let are_short = fitting_bytes <= fitting as u64 * device.break_even_bytes;
    let is_short =
        |it: &Waiting| it.fits_journal && (are_short || it.size_bytes <= device.break_even_bytes / 4);
    let uses_journal = match device.room {
        Room::Free => true,
        Room::Uncreated | Room::Soon => total(&is_short).0 > 1,
        Room::Never => false,
    };
    let is_grouped =
        |it: &Waiting| if bypasses { it.has_small_batches } else { uses_journal && is_short(it) };
    let (mut group, segments): (Vec<_>, Vec<_>) =
        (0..waiting.len()).partition(|index| is_grouped(&waiting[*index]));

    let (_, group_bytes) = total(&is_grouped);
    // Very many light writers together are bulk I/O, too.
    let is_bulk = device.class == WriterClass::Heavy || group_bytes > 2 * device.limits.backlog_bytes;
    let (route, bytes_max) = match (bypasses, is_bulk) {
        (true, _) => (Route::Bypass, BYPASS_BYTES_MAX),
        (false, true) => (Route::PacedFrame, device.state.paced_frame_bytes().min(FRAME_BYTES_MAX)),
        (false, false) => (Route::Frame, FRAME_BYTES_MAX),
    };
    let may_begin = device.has_slot(group_bytes) && (bypasses || device.room != Room::Soon);
    let mut taken_bytes = 0;
    let taken = group.iter().take(GROUP_PARTITIONS_MAX).take_while(|index| {
        let has_room = may_begin && taken_bytes < bytes_max;
        taken_bytes += waiting[**index].size_bytes;
        has_room
    });
    group.truncate(taken.count());

    assert!(bypasses || group.iter().all(|index| waiting[*index].fits_journal), "a frame has only entries");
    assert!(
        !group.is_empty()
            || segments.len() == waiting.len()
            || device.groups > 0
            || device.room == Room::Soon,
        "a partition waits only for something that is running"
    );
    Plan { group, route, segments }
}
