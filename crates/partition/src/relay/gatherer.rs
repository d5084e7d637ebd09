//! Gathers the batches of all relayed partitions of a broker into objects, and decides when they are sent directly instead.
//!
//! * An object is uploaded only if its requests cost less than the traffic that it saves. Batches wait for an object only while recent
//!   traffic has been heavy enough for that.
//! * After a failure, nothing waits for the bucket, or for the broker that could not load an object, until a probe has succeeded.
//!
//! The driver calls [`Gatherer::take_uploads`] at [`Gatherer::due_ms`], and [`Gatherer::finish`] for each upload within [`DEADLINE_MS`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ottla_cluster::zones::RelayRoute;
use ottla_protocol::ids::{BrokerId, Uuid};

use super::object::{Location, RelayObject};

/// An object is closed when it has this size.
pub const OBJECT_BYTES: usize = 8 << 20;
/// The time for the upload and the downloads of an object together.
pub const DEADLINE_MS: i64 = 2500;

/// The prices of requests in bytes between zones, by the list prices of AWS. The deletion is part of the upload's price.
const UPLOAD_PRICE: usize = 280_000;
const DOWNLOAD_PRICE: usize = 23_000;
/// What a reference adds to the header of a batch.
const REFERENCE_BYTES: usize = 32;
/// After this many consecutive objects that were too small, the traffic counts as light. One is not enough: a producer with a limited
/// number of requests in flight sends larger batches only once it has had to wait.
const SMALL_OBJECTS_MAX: u32 = 3;
/// How long batches are then sent directly. Such a producer is faster meanwhile, which must not be mistaken for heavy traffic at once.
const LIGHT_PAUSE_MS: i64 = 10_000;
/// The traffic also counts as light after this long without a batch.
const IDLE_MS: i64 = 3000;
/// The time before the first probe after a failure. It doubles with each further failure.
const FAULT_PAUSE_MS: i64 = 2000;
const FAULT_PAUSE_MS_MAX: i64 = 16_000;
/// A fault is forgotten if no batch has met it for this long.
const FAULT_KEPT_MS: i64 = 60_000;
const PROBE: &[u8] = b"Ottla tests the relay with this object.\n";

/// The place of a batch in an object.
#[derive(Clone, Debug)]
pub struct Placed {
    /// Where its payload is.
    pub location: Location,
    /// The object's contents, once it is closed. An entry sends the batch from there if the leader does not get the object.
    pub contents: Arc<Contents>,
}

/// The bytes of an object. They count towards the gatherer's limit until the last batch in them has been forwarded.
#[derive(Debug)]
pub struct Contents {
    bytes: OnceLock<Bytes>,
    held_bytes: Arc<AtomicUsize>,
}

impl Contents {
    /// `None` until the object is closed.
    #[must_use]
    pub fn get(&self) -> Option<&Bytes> {
        self.bytes.get()
    }
}

impl Drop for Contents {
    fn drop(&mut self) {
        self.held_bytes.fetch_sub(self.get().map_or(0, Bytes::len), Ordering::Relaxed);
    }
}

/// A closed object that the driver has to upload, and then have its receivers load.
#[derive(Debug)]
pub struct Upload {
    /// The object.
    pub object: Arc<RelayObject>,
    /// Its contents.
    pub contents: Bytes,
    /// The brokers that have to load it.
    pub receivers: BTreeSet<BrokerId>,
    /// Whether this broker follows one of its partitions, and so has to put it into its own cache.
    pub is_needed_here: bool,
    /// Whether it has no batches, and only tests the relay after a failure.
    pub is_probe: bool,
    _held: Option<Arc<Contents>>,
}

#[derive(Debug)]
struct OpenObject {
    object: Arc<RelayObject>,
    bytes: Vec<u8>,
    contents: Arc<Contents>,
    closes_ms: i64,
    /// The bytes between zones that it saves.
    saving: usize,
    is_needed_here: bool,
}

/// Failures of the uploads of this broker, or of the downloads of another one.
#[derive(Debug)]
struct Fault {
    since_ms: i64,
    /// When it last caused a batch to be sent directly.
    met_ms: i64,
    pause_ms: i64,
    state: FaultState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultState {
    PausedUntil(i64),
    Probing,
    /// A probe has succeeded. The fault ends with the first real object that does, too.
    Retrying,
}

/// The objects of one broker. All times are those of a steady clock.
#[derive(Debug)]
pub struct Gatherer {
    me: BrokerId,
    linger_ms: i64,
    /// Limit and size of the open object and of all [`Contents`].
    bytes_max: usize,
    held_bytes: Arc<AtomicUsize>,
    next_id: u128,
    open: Option<OpenObject>,
    uploads: Vec<Upload>,
    /// The size of the last object, which the next one probably reaches.
    expected_bytes: usize,
    /// `None` while the traffic is light; otherwise the number of consecutive objects that were too small.
    small_objects: Option<u32>,
    light_until_ms: i64,
    offered_ms: i64,
    /// The start of the current period of the linger's length, and what an object would have saved since then.
    window: (i64, usize),
    faults: BTreeMap<BrokerId, Fault>,
    /// The prices are divided by this.
    discount: usize,
}

impl Gatherer {
    /// The ids of its objects begin with `nonce`, which has to differ between the processes of a broker.
    #[must_use]
    pub fn new(me: BrokerId, linger_ms: i64, bytes_max: usize, nonce: u64) -> Self {
        Self {
            me,
            linger_ms,
            bytes_max,
            held_bytes: Arc::default(),
            next_id: u128::from(nonce) << 64,
            open: None,
            uploads: Vec::new(),
            expected_bytes: 0,
            small_objects: None,
            light_until_ms: 0,
            offered_ms: 0,
            window: (0, 0),
            faults: BTreeMap::new(),
            discount: 1,
        }
    }

    /// Divides the prices of requests, for a simulation with small batches.
    #[must_use]
    pub fn with_discount(self, discount: usize) -> Self {
        Self { discount, ..self }
    }

    /// Adds `header`, which may be empty, and `payload` to the open object. `None` if the batch is to be sent directly.
    pub fn offer(
        &mut self,
        header: &[u8],
        payload: &[u8],
        route: &RelayRoute,
        now_ms: i64,
    ) -> Option<Placed> {
        let size_bytes = header.len() + payload.len();
        let is_entry = route.leader.is_some();
        if route.receivers.is_empty() || !self.check_faults(route, now_ms) {
            return None;
        }
        let receivers: Vec<_> = route.receivers.iter().copied().filter(|id| !self.is_faulty(*id)).collect();
        // An entry does not get the batch back from the leader.
        let saving =
            payload.len().saturating_sub(REFERENCE_BYTES) * (receivers.len() + usize::from(is_entry));
        if receivers.is_empty()
            || !self.is_heavy(saving, receivers.len(), now_ms)
            || self.held_bytes.load(Ordering::Relaxed) + size_bytes > self.bytes_max
        {
            return None;
        }
        let mut open = self.open.take().unwrap_or_else(|| OpenObject {
            object: self.new_object(),
            bytes: Vec::with_capacity(self.expected_bytes + self.expected_bytes / 4),
            contents: Arc::new(Contents { bytes: OnceLock::new(), held_bytes: self.held_bytes.clone() }),
            closes_ms: now_ms + self.linger_ms,
            saving: 0,
            is_needed_here: false,
        });
        open.object.add_receivers(receivers.into_iter());
        open.bytes.extend_from_slice(header);
        let position = i32::try_from(open.bytes.len()).expect("an object is closed at a much smaller size");
        open.bytes.extend_from_slice(payload);
        open.saving += saving;
        open.is_needed_here |= is_entry;
        self.held_bytes.fetch_add(size_bytes, Ordering::Relaxed);
        let location = Location { object: open.object.clone(), position };
        let placed = Placed { location, contents: open.contents.clone() };
        if open.bytes.len() >= OBJECT_BYTES {
            self.close(open, now_ms);
        } else {
            self.open = Some(open);
        }
        Some(placed)
    }

    /// When [`Gatherer::take_uploads`] has something to do. Only [`Gatherer::offer`] makes this earlier.
    #[must_use]
    pub fn due_ms(&self) -> Option<i64> {
        if self.uploads.is_empty() { self.open.as_ref().map(|open| open.closes_ms) } else { Some(0) }
    }

    /// Closes the open object if its linger has ended, and returns the objects to upload.
    pub fn take_uploads(&mut self, now_ms: i64) -> Vec<Upload> {
        if let Some(open) = self.open.take_if(|open| open.closes_ms <= now_ms) {
            self.close(open, now_ms);
        }
        std::mem::take(&mut self.uploads)
    }

    /// Settles an object. `holders` are the brokers that have it in their caches, or `None` if it was not uploaded.
    pub fn finish(&mut self, upload: &Upload, holders: Option<BTreeSet<BrokerId>>, now_ms: i64) {
        self.note_outcome(self.me, holders.is_some(), upload.is_probe, now_ms);
        for id in &upload.receivers {
            if holders.is_some() || upload.is_probe {
                let has_loaded = holders.as_ref().is_some_and(|holders| holders.contains(id));
                self.note_outcome(*id, has_loaded, upload.is_probe, now_ms);
            }
        }
        upload.object.settle(holders.unwrap_or_default());
    }

    /// For how long the oldest fault has caused batches to be sent directly; `None` if there is no such fault.
    pub fn fault_ms(&mut self, now_ms: i64) -> Option<i64> {
        self.faults.retain(|_, fault| now_ms - fault.met_ms < FAULT_KEPT_MS);
        let lasting = self.faults.values().filter(|fault| fault.state != FaultState::Retrying);
        lasting.map(|fault| fault.met_ms - fault.since_ms).max()
    }

    fn new_object(&mut self) -> Arc<RelayObject> {
        self.next_id += 1;
        RelayObject::new(Uuid(self.next_id.to_be_bytes()))
    }

    fn price(&self, receivers: usize) -> usize {
        (UPLOAD_PRICE + receivers * DOWNLOAD_PRICE) / self.discount
    }

    /// Counts a batch, and returns whether the traffic is heavy enough to wait for an object.
    fn is_heavy(&mut self, saving: usize, receivers: usize, now_ms: i64) -> bool {
        if now_ms - std::mem::replace(&mut self.offered_ms, now_ms) > IDLE_MS {
            self.small_objects = None;
        }
        if now_ms - self.window.0 >= self.linger_ms {
            self.window = (now_ms, 0);
        }
        self.window.1 += saving;
        if self.window.1 >= self.price(receivers) && now_ms >= self.light_until_ms {
            self.small_objects.get_or_insert(0);
        }
        self.small_objects.is_some()
    }

    fn close(&mut self, open: OpenObject, now_ms: i64) {
        let OpenObject { object, mut bytes, contents: held, saving, is_needed_here, .. } = open;
        bytes.shrink_to_fit();
        let (contents, receivers) = (held.bytes.get_or_init(|| bytes.into()).clone(), object.receivers());
        self.expected_bytes = contents.len().min(OBJECT_BYTES);
        let is_worthwhile = saving >= self.price(receivers.len());
        self.small_objects = self.small_objects.map(|count| if is_worthwhile { 0 } else { count + 1 });
        if self.small_objects.take_if(|count| *count >= SMALL_OBJECTS_MAX).is_some() {
            self.light_until_ms = now_ms + LIGHT_PAUSE_MS;
        }
        if is_worthwhile && !self.is_faulty(self.me) {
            self.uploads.push(Upload {
                object,
                contents,
                receivers,
                is_needed_here,
                is_probe: false,
                _held: Some(held),
            });
        } else {
            object.settle(BTreeSet::new());
        }
    }

    fn is_faulty(&self, id: BrokerId) -> bool {
        self.faults.get(&id).is_some_and(|fault| fault.state != FaultState::Retrying)
    }

    /// Begins a probe of the faults on a route whose pause has ended. Returns whether the route can be used.
    fn check_faults(&mut self, route: &RelayRoute, now_ms: i64) -> bool {
        let (me, mut probed) = (self.me, BTreeSet::new());
        let on_route = self.faults.iter_mut().filter(|(id, _)| **id == me || route.receivers.contains(id));
        for (id, fault) in on_route.filter(|(_, fault)| fault.state != FaultState::Retrying) {
            fault.met_ms = now_ms;
            if matches!(fault.state, FaultState::PausedUntil(until_ms) if until_ms <= now_ms) {
                fault.state = FaultState::Probing;
                probed.insert(*id);
            }
        }
        if !probed.is_empty() {
            probed.remove(&me);
            let (object, contents) = (self.new_object(), Bytes::from_static(PROBE));
            self.uploads.push(Upload {
                object,
                contents,
                receivers: probed,
                is_needed_here: false,
                is_probe: true,
                _held: None,
            });
        }
        !self.is_faulty(me) && route.leader.is_none_or(|leader| !self.is_faulty(leader))
    }

    fn note_outcome(&mut self, id: BrokerId, has_worked: bool, is_probe: bool, now_ms: i64) {
        let state = self.faults.get(&id).map(|fault| fault.state);
        // The other objects that were in flight at the first failure tell nothing new.
        let is_news = if is_probe { state == Some(FaultState::Probing) } else { !self.is_faulty(id) };
        if !is_news {
            return;
        }
        if has_worked && !is_probe {
            self.faults.remove(&id);
            return;
        }
        let new =
            Fault { since_ms: now_ms, met_ms: now_ms, pause_ms: FAULT_PAUSE_MS, state: FaultState::Probing };
        let fault = self.faults.entry(id).or_insert(new);
        if has_worked {
            fault.state = FaultState::Retrying;
        } else {
            fault.state = FaultState::PausedUntil(now_ms + fault.pause_ms);
            fault.pause_ms = (2 * fault.pause_ms).min(FAULT_PAUSE_MS_MAX);
        }
    }
}

#[cfg(test)]
mod tests;
