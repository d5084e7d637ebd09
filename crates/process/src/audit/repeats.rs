//! Aggregates events that clients repeat in normal operation: authentications, and changes such as the commits of a consumer that is not
//! a member of its group. The first occurrences are recorded at once, and the others as one event for each period.

use std::collections::HashMap;

use super::event::Event;

/// With more memory than this, all counts are recorded early.
const REPEATS_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// By connection id, and the event without the fields that may vary.
    series: HashMap<(u64, Event), Series>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Series {
    recorded: u32,
    /// The latest occurrence that is not recorded yet, with the number of all such.
    waiting: Option<Event>,
    is_active: bool,
    bytes: usize,
}

impl Repeats {
    /// If the memory limit is exceeded, forgets all series and returns their aggregated events.
    pub(super) fn make_room(&mut self) -> Vec<Event> {
        if self.bytes > REPEATS_BYTES_MAX { std::mem::take(self).end_period() } else { Vec::new() }
    }

    /// Counts an occurrence. Returns false for the first `immediate` ones with its key, which the caller has to record.
    pub(super) fn count(&mut self, key: (u64, Event), event: &Event, immediate: u32) -> bool {
        let series = self.series.entry(key).or_default();
        let bytes = 2 * (size_of::<Event>() + event.text_bytes());
        self.bytes = self.bytes + bytes - std::mem::replace(&mut series.bytes, bytes);
        series.is_active = true;
        if series.recorded < immediate {
            series.recorded += 1;
            return false;
        }
        let before = series.waiting.take().unwrap_or_default();
        let (count, since_ms) =
            (Some(before.count.unwrap_or(0) + 1), before.since_ms.or(Some(event.time_ms)));
        series.waiting = Some(Event { count, since_ms, ..event.clone() });
        true
    }

    /// Returns the aggregated events, and forgets the series that had no occurrence in this period.
    pub(super) fn end_period(&mut self) -> Vec<Event> {
        self.series.retain(|_, series| std::mem::take(&mut series.is_active));
        self.series.shrink_to_fit();
        self.bytes = self.series.values().map(|series| series.bytes).sum();
        self.series.values_mut().filter_map(|series| series.waiting.take()).collect()
    }
}
