//! Limits the bytes that followers have fetched and not synced yet, for each device. Followers do not wait for syncs, and could otherwise
//! dirty pages faster than they are written back.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_cluster::replica::Progress;
use ottla_protocol::ids::Offset;

/// The limit while light writers share a slow device. Beyond it, the operating system might begin its own write-back, which is not paced.
const CONTENDED_BYTES_MAX: u64 = 32 << 20;
/// The limit otherwise. A device with much bandwidth or slow syncs needs more to stay busy.
const BYTES_MAX: u64 = 256 << 20;
/// A partition with no more than this never pauses, so that quiet ones do not wait for the backlog of others.
const EXEMPT_BYTES_MAX: u64 = 64 << 10;

/// The unsynced bytes of all followers on one device.
#[derive(Debug, Default)]
pub struct DeviceBacklog {
    bytes: AtomicU64,
}

/// One partition's part of a [`DeviceBacklog`].
#[derive(Default)]
pub(crate) struct BacklogShare {
    device: Option<Arc<DeviceBacklog>>,
    bytes: u64,
    /// Those of them that the running sync covers.
    syncing_bytes: u64,
    /// The log's last known durable offset, which rises when that sync ends.
    durable: Offset,
}

impl BacklogShare {
    pub(crate) fn add(&mut self, device: &Arc<DeviceBacklog>, bytes: u64) {
        if !self.device.as_ref().is_some_and(|known| Arc::ptr_eq(known, device)) {
            // The log is new, or was synced and moved to another device.
            self.clear();
            self.device = Some(device.clone());
        }
        self.bytes += bytes;
        device.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn begin_sync(&mut self) {
        self.syncing_bytes = self.bytes;
    }

    /// To be called after each change of the partition. `progress` is `None` unless its log is open.
    pub(crate) fn note_progress(&mut self, progress: Option<Progress>) {
        match progress {
            Some(Progress { end, durable }) if durable < end => {
                if durable > self.durable {
                    self.end_sync();
                }
            }
            Some(_) | None => self.clear(),
        }
        self.durable = progress.unwrap_or_default().durable;
    }

    fn end_sync(&mut self) {
        let synced_bytes = std::mem::take(&mut self.syncing_bytes);
        if let Some(device) = self.device.as_ref().filter(|_| synced_bytes > 0) {
            self.bytes -= synced_bytes;
            device.bytes.fetch_sub(synced_bytes, Ordering::Relaxed);
        }
    }

    /// Everything is synced, or never will be.
    fn clear(&mut self) {
        self.begin_sync();
        self.end_sync();
    }

    /// Whether the partition should fetch no more until a sync of it has ended. It never waits for the syncs of others.
    pub(crate) fn is_excessive(&self, is_contended: impl FnOnce() -> bool) -> bool {
        let device = self.device.as_ref().filter(|_| self.bytes > EXEMPT_BYTES_MAX);
        let total_bytes = device.map_or(0, |device| device.bytes.load(Ordering::Relaxed));
        total_bytes >= BYTES_MAX || (total_bytes >= CONTENDED_BYTES_MAX && is_contended())
    }
}

impl Drop for BacklogShare {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_for_their_device_until_their_sync_has_ended() {
        let (device, other_device) = (Arc::default(), Arc::default());
        let [mut first, mut second, mut quiet] = [(); 3].map(|()| BacklogShare::default());
        first.add(&device, CONTENDED_BYTES_MAX / 2);
        second.add(&device, CONTENDED_BYTES_MAX / 2);
        quiet.add(&device, EXEMPT_BYTES_MAX);
        assert_eq!([&first, &second, &quiet].map(|it| it.is_excessive(|| true)), [true, true, false]);
        assert!(!first.is_excessive(|| false));
        first.begin_sync();
        first.add(&device, 1);
        first.note_progress(Some(Progress { end: Offset(2), durable: Offset(0) }));
        assert!(second.is_excessive(|| true));
        first.note_progress(Some(Progress { end: Offset(2), durable: Offset(1) }));
        assert!(!second.is_excessive(|| true));
        second.add(&other_device, BYTES_MAX);
        assert!(second.is_excessive(|| false));
        drop(quiet);
        assert_eq!(device.bytes.load(Ordering::Relaxed), 1);
        first.note_progress(None);
        assert_eq!(device.bytes.load(Ordering::Relaxed), 0);
    }
}
