//! Decides which piece of bulk I/O may begin next, by start-time fair queueing between the classes. It has no
//! I/O and no clock; times count from an arbitrary start.

use std::collections::BTreeMap;
use std::time::Duration;

use super::bound::Bound;
use super::usage::{IoClass, Meter, Usage};

/// A smaller piece counts as this large, since volumes also limit the number of operations.
const COST_BYTES_MIN: u64 = 32 << 10;
/// Below this pressure, write-back starts no further piece while it has [`SPREAD_BYTES`] in flight.
const SPREAD_PRESSURE_MAX: f64 = 0.5;
const SPREAD_BYTES: u64 = 4 * COST_BYTES_MIN;
/// A piece that has been in flight for this long no longer holds up others. Its owner may be stalled, and a
/// disk that hangs is only detected by writes that reach it.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(1);

/// Identifies a piece. The tickets of a class are ordered by their arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    pub(super) class: IoClass,
    number: u64,
    pub(super) size_bytes: u64,
}

impl Ticket {
    fn cost(self) -> u64 {
        self.size_bytes.max(COST_BYTES_MIN)
    }
}

#[derive(Debug, Default)]
pub(super) struct Policy {
    now: Duration,
    bound: Bound,
    is_unbounded: bool,
    meter: Meter,
    tickets: u64,
    classes: [Line; IoClass::ALL.len()],
    /// The admitted pieces, and when they began.
    in_flight: BTreeMap<Ticket, Duration>,
    in_flight_bytes: u64,
    /// The last time at which a piece was in flight.
    busy_at: Duration,
    write_back_pressure: f64,
    /// The number of running syncs that follow a write-back.
    syncs: usize,
}

/// The pieces of one class that wait.
#[derive(Debug, Default)]
struct Line {
    /// Each with the time of its arrival.
    waiting: BTreeMap<Ticket, Duration>,
    /// How far the class is ahead of its share, in weighted bytes. An idle class saves nothing up.
    lead: u64,
}

impl Policy {
    /// A policy that admits everything at once.
    pub(super) fn unbounded() -> Self {
        Self { is_unbounded: true, ..Self::default() }
    }

    /// Sets the time of the following calls.
    pub(super) fn advance(&mut self, now: Duration) {
        let (time, is_busy) = (now.saturating_sub(self.now), !self.in_flight.is_empty());
        self.now += time;
        let has_queue = is_busy && (self.bound.is_queueing() || self.next_class().is_some());
        self.meter.pass(time, is_busy || self.syncs > 0, has_queue);
        if is_busy {
            self.busy_at = now;
            self.bound.note_busy(self.in_flight_bytes, time);
            self.in_flight.retain(|_, began| now < *began + IN_FLIGHT_MAX);
            self.in_flight_bytes = self.in_flight.keys().map(|ticket| ticket.cost()).sum();
        }
    }

    pub(super) fn enqueue(&mut self, class: IoClass, size_bytes: u64) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket { class, number: self.tickets, size_bytes };
        self.classes[class as usize].waiting.insert(ticket, self.now);
        ticket
    }

    /// Admits the next piece, if there is room. To be called after every change until it returns `None`.
    pub(super) fn admit_next(&mut self) -> Option<Ticket> {
        let has_room = self.is_unbounded || self.in_flight_bytes < self.bound.bytes(self.now);
        let class = self.next_class().filter(|_| has_room)?;
        let (lead, weight) = (self.classes[class as usize].lead, self.weight(class));
        self.classes.iter_mut().for_each(|line| line.lead = line.lead.saturating_sub(lead));
        let line = &mut self.classes[class as usize];
        let (ticket, arrived) = line.waiting.pop_first()?;
        line.lead = (ticket.cost() as f64 / weight) as u64;
        self.meter.note_wait(class, self.now - arrived);
        self.in_flight.insert(ticket, self.now);
        self.in_flight_bytes += ticket.cost();
        debug_assert_eq!(self.in_flight_bytes, self.in_flight.keys().map(|it| it.cost()).sum::<u64>());
        Some(ticket)
    }

    fn next_class(&self) -> Option<IoClass> {
        let waiting =
            IoClass::ALL.into_iter().zip(&self.classes).filter(|(_, line)| !line.waiting.is_empty());
        waiting
            .filter(|(class, _)| !self.is_spread(*class))
            .min_by_key(|(_, line)| line.lead)
            .map(|(class, _)| class)
    }

    /// While the journal has much room, write-back keeps so little in flight that no queue forms in the device.
    fn is_spread(&self, class: IoClass) -> bool {
        let in_flight = self.in_flight.keys().filter(|ticket| ticket.class == class);
        class == IoClass::WriteBack
            && !self.is_unbounded
            && self.write_back_pressure < SPREAD_PRESSURE_MAX
            && self.is_contended()
            && in_flight.map(|ticket| ticket.cost()).sum::<u64>() >= SPREAD_BYTES
    }

    fn weight(&self, class: IoClass) -> f64 {
        match class {
            IoClass::WriteBack => 0.5 + 3.5 * self.write_back_pressure,
            IoClass::Scrub => 0.25,
            _ => 1.0,
        }
    }

    /// Whether a piece is admitted. If so, its latency counts from now.
    pub(super) fn begin(&mut self, ticket: Ticket) -> bool {
        self.in_flight.entry(ticket).and_modify(|began| *began = self.now);
        !self.classes[ticket.class as usize].waiting.contains_key(&ticket)
    }

    /// A piece has ended, or was given up without using the device.
    pub(super) fn end(&mut self, ticket: Ticket, used_bytes: Option<u64>) {
        self.classes[ticket.class as usize].waiting.remove(&ticket);
        let began = self.in_flight.remove(&ticket);
        self.in_flight_bytes -= began.map_or(0, |_| ticket.cost());
        if let Some(used_bytes) = used_bytes {
            let took = began.map_or(IN_FLIGHT_MAX, |began| self.now - began);
            self.meter.note_bytes(ticket.class, used_bytes);
            self.meter.note_piece(ticket.class, took);
            self.bound.note_piece(took, self.now);
        }
    }

    pub(super) fn begin_sync(&mut self) {
        self.syncs += 1;
    }

    pub(super) fn end_sync(&mut self, class: IoClass, size_bytes: u64) {
        self.syncs -= 1;
        self.meter.note_bytes(class, size_bytes);
    }

    pub(super) fn note_urgent(&mut self, size_bytes: u64, took: Duration, overlapped: bool) {
        self.meter.note_urgent(size_bytes);
        self.bound.note_urgent(took, self.busy_at + took <= self.now, overlapped, self.now);
    }

    pub(super) fn frames_max(&self) -> usize {
        self.bound.frames_max()
    }

    pub(super) fn set_write_back_pressure(&mut self, pressure: f64) {
        self.write_back_pressure = pressure.clamp(0.0, 1.0);
    }

    /// What the device transfers at its current rate within the latency that the bound allows. The window thus grows with the rate
    /// until the device is the limit. With a larger window, each flush would be smaller, and urgent writes would wait longer.
    pub(super) fn flush_window_bytes(&self) -> u64 {
        (self.meter.bytes_per_second_now() * self.bound.latency(self.now).as_secs_f64()) as u64
    }

    pub(super) fn piece_bytes(&self) -> u64 {
        self.bound.piece_bytes(self.now)
    }

    pub(super) fn is_contended(&self) -> bool {
        self.bound.is_contended(self.now)
    }

    pub(super) fn is_saturated(&self) -> bool {
        self.meter.is_saturated_now()
    }

    pub(super) fn usage(&self) -> Usage {
        self.meter.usage(self.bound.bytes(self.now))
    }
}
