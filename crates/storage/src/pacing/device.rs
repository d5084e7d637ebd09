//! A snapshot of what the pacer knows about its device, and the conclusions for the routing of writes.

/// The largest pieces of a device with little bandwidth, which is up to about 400 MiB/s.
const SLOW_PIECE_BYTES_MAX: u64 = 1 << 20;

/// The state of a device at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceState {
    /// The size in which bulk work is to be cut.
    pub piece_bytes: u64,
    /// How many bytes the running syncs need together to keep the device busy.
    pub window_bytes: u64,
    /// How many urgent frames may be in flight.
    pub frames_max: usize,
    /// Whether there are urgent writes that large pieces would delay.
    pub is_contended: bool,
    /// Whether the device has been the limit for most of the last second.
    pub is_saturated: bool,
    /// Whether the number of syncs matters more than their size.
    pub has_slow_syncs: bool,
}

impl DeviceState {
    /// The size of the journal's frames for a paced group. A light writer may have to wait for one of them.
    #[must_use]
    pub fn paced_frame_bytes(self) -> u64 {
        if self.has_slow_syncs { u64::MAX } else { 2 * self.piece_bytes }
    }

    /// Whether a burst of a few megabytes would delay light writers enough to justify extra work.
    #[must_use]
    pub fn avoids_bursts(self) -> bool {
        self.is_contended && self.piece_bytes <= SLOW_PIECE_BYTES_MAX && !self.has_slow_syncs
    }
}
