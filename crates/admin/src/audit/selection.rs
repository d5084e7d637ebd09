//! Selects the newest matching events from records that arrive in any order, and notes what is missing. Must not know connections.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::text::counted;

use super::event::name_of_type;
use super::{Event, Trail, gap};
use crate::omissions::Omission;
use crate::times::time_text;

/// Beyond this many reports of missing events, one that was written twice is counted twice.
const REPORT_IDS_MAX: usize = 100_000;

/// All conditions that are set have to hold.
#[derive(Default)]
pub struct Query {
    /// `alice`, `User:alice` or `Group:ops`.
    pub principal: Option<String>,
    /// Each is `orders`, `Topic:orders` or `Topic:`.
    pub resources: Vec<String>,
    /// Any of these kinds.
    pub kinds: Vec<String>,
    /// Inclusive.
    pub since_ms: Option<i64>,
    /// Inclusive.
    pub until_ms: Option<i64>,
    /// The time and the id of the event at which the previous page ended.
    pub before: Option<(i64, String)>,
    /// Only this many, the newest.
    pub count_max: Option<usize>,
}

impl Query {
    /// Whether the time range ends before it begins.
    pub fn is_reversed(&self) -> bool {
        self.since_ms.zip(self.until_ms).is_some_and(|(since, until)| since > until)
    }

    pub(super) fn newest_ms(&self) -> Option<i64> {
        self.until_ms.into_iter().chain(self.before.as_ref().map(|(ms, _)| *ms)).min()
    }

    /// An event with a count covers a period.
    fn overlaps(&self, event: &Event) -> bool {
        self.since_ms.is_none_or(|since| since <= event.time_ms)
            && self.until_ms.is_none_or(|until| event.since_ms.unwrap_or(event.time_ms) <= until)
    }

    fn wants_kind(&self, kind: &str) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == kind)
    }

    fn matches_except_principal(&self, event: &Event) -> bool {
        self.wants_kind(&event.event)
            && self.resources.iter().all(|wanted| event.has_resource(wanted))
            && self.before.as_ref().is_none_or(|(ms, id)| (event.time_ms, &event.id) < (*ms, id))
    }
}

pub(super) struct Selection<'a> {
    query: &'a Query,
    /// By time and id, which also removes duplicates.
    events: BTreeMap<(i64, String), Event>,
    is_cut: bool,
    lost: Missing,
    suppressed: Missing,
    /// Events that may be of the wanted group.
    unknown_groups: Missing,
    /// The number of records that are not events, and the offset of one.
    unreadable: Option<(u64, i64)>,
    /// Whether the search has reached records that retention has deleted.
    pub has_expired: bool,
}

impl<'a> Selection<'a> {
    pub fn new(query: &'a Query) -> Self {
        let (events, lost, suppressed, unknown_groups) = Default::default();
        Self {
            query,
            events,
            is_cut: false,
            lost,
            suppressed,
            unknown_groups,
            unreadable: None,
            has_expired: false,
        }
    }

    pub fn add(&mut self, offset: i64, value: Option<&[u8]>) {
        let Ok(event) = serde_json::from_slice::<Event>(value.unwrap_or_default()) else {
            self.unreadable.get_or_insert((0, offset)).0 += 1;
            return;
        };
        let query = self.query;
        if !query.overlaps(&event) {
            return;
        }
        match event.event.as_str() {
            "lost" => self.lost.add(&event),
            "suppressed" if query.wants_kind("denied") || query.wants_kind("authentication_failed") => {
                self.suppressed.add(&event);
            }
            _ => {}
        }
        if !query.matches_except_principal(&event) {
            return;
        }
        if let Some(wanted) = query.principal.as_ref().filter(|wanted| !event.has_principal(wanted)) {
            if name_of_type("Group", wanted).is_some() && event.omits_groups() {
                self.unknown_groups.add(&event);
            }
        } else {
            self.events.entry((event.time_ms, event.id.clone())).or_insert(Event { offset, ..event });
            if query.count_max.is_some_and(|count_max| self.events.len() > count_max) {
                self.events.pop_first();
                self.is_cut = true;
            }
        }
    }

    /// Events before this time can no longer be selected.
    pub fn cutoff_ms(&self) -> Option<i64> {
        self.cutoff().map(|(ms, _)| *ms)
    }

    fn cutoff(&self) -> Option<&(i64, String)> {
        self.events.keys().next().filter(|_| self.is_cut)
    }

    /// Also returns the reasons why matching events may be missing.
    pub fn finish(self) -> (Trail, Vec<Omission>) {
        let unreadable = self.unreadable.map(|(count, offset)| match count {
            1 => format!("the record at offset {offset} is not a readable audit event"),
            _ => format!("{count} records are not readable audit events, for example at offset {offset}"),
        });
        let gaps = [
            ("lost", self.lost.text("event", "could not be written to the audit topic")),
            (
                "suppressed",
                self.suppressed.text("refusal", "exceeded the rate at which refusals are recorded"),
            ),
            (
                "groups",
                self.unknown_groups
                    .text("event", "may also match: the user has more groups than were recorded"),
            ),
            ("unreadable", unreadable),
            ("expired", self.has_expired.then(|| "older events have been deleted".to_owned())),
        ];
        let gaps = gaps.into_iter().filter_map(|(cause, text)| Some(gap(cause, text?))).collect();
        let older = self.cutoff().cloned();
        let mut events: Vec<Event> = self.events.into_values().collect();
        events.sort_by_key(|event| (event.time_ms, event.offset));
        (Trail { events, older }, gaps)
    }
}

/// The sum of the events that are missing from a result for one reason.
#[derive(Default)]
struct Missing {
    ids: BTreeSet<String>,
    count: u64,
    /// A broker that has restarted does not know how many events it has lost.
    is_lower_bound: bool,
    period_ms: Option<(i64, i64)>,
}

impl Missing {
    fn add(&mut self, report: &Event) {
        if self.ids.len() < REPORT_IDS_MAX && !self.ids.insert(report.id.clone()) {
            return;
        }
        self.count = self.count.saturating_add(report.count.unwrap_or(1));
        self.is_lower_bound |= report.event == "lost" && report.count.is_none();
        let (first, last) = self.period_ms.unwrap_or((i64::MAX, i64::MIN));
        self.period_ms =
            Some((first.min(report.since_ms.unwrap_or(report.time_ms)), last.max(report.time_ms)));
    }

    fn text(&self, noun: &str, fate: &str) -> Option<String> {
        let time = |ms| time_text(ms).unwrap_or_else(|| format!("@{ms}"));
        let period = match self.period_ms? {
            (first, last) if first == last => format!("around {}", time(last)),
            (first, last) => format!("between {} and {}", time(first), time(last)),
        };
        let bound = if self.is_lower_bound { "at least " } else { "" };
        Some(format!("{bound}{} {period} {fate}", counted(self.count, noun)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn select(query: Query, records: &[Value]) -> Trail {
        select_with_gaps(query, records).0
    }

    fn select_with_gaps(query: Query, records: &[Value]) -> (Trail, Vec<Omission>) {
        let mut selection = Selection::new(&query);
        for (offset, record) in (0..).zip(records) {
            selection.add(offset, Some(record.to_string().as_bytes()));
        }
        selection.finish()
    }

    fn ids(trail: &Trail) -> String {
        trail.events.iter().map(|event| event.id.as_str()).collect()
    }

    #[test]
    fn pages_have_each_event_once_despite_late_and_repeated_records() {
        let records = [("b", 2), ("e", 5), ("c", 2), ("d", 2), ("e", 5), ("a", 1), ("d", 2), ("f", 6)]
            .map(|(id, ms)| json!({"id": id, "time_ms": ms, "event": "change"}));
        let mut before = None;
        for expected in ["ef", "cd", "ab"] {
            let page = select(Query { before, count_max: Some(2), ..Query::default() }, &records);
            assert_eq!(ids(&page), expected);
            before = page.older;
        }
        assert_eq!(before, None);
        assert_eq!(
            ids(&select(Query { since_ms: Some(2), until_ms: Some(5), ..Query::default() }, &records)),
            "bcde"
        );
    }

    #[test]
    fn principals_and_resources_match_by_type_and_whole_name() {
        let records = [
            json!({"id": "a", "time_ms": 1, "event": "change", "principal": "User:alice", "groups": ["Group:ops"],
                "resources": [{"type": "Group", "name": "x:y"}, {"type": "Topic", "name": "orders"}]}),
            json!({"id": "b", "time_ms": 2, "event": "denied", "principal": "User:Group:ops",
                "resources": [{"type": "Group", "name": "orders"}]}),
        ];
        for (wanted, expected) in [
            ("alice", "a"),
            ("User:alice", "a"),
            ("Group:ops", "a"),
            ("User:Group:ops", "b"),
            ("group:ops", "a"),
            ("ops", ""),
            ("ali", ""),
        ] {
            let query = Query { principal: Some(wanted.to_owned()), ..Query::default() };
            assert_eq!(ids(&select(query, &records)), expected, "{wanted}");
        }
        for (wanted, expected) in [
            ("orders", "ab"),
            ("group:orders", "b"),
            ("Topic:", "a"),
            ("x:y", "a"),
            ("Group:x:y", "a"),
            ("order", ""),
            ("Topic:ord*", "a"),
        ] {
            let query = Query { resources: vec![wanted.to_owned()], ..Query::default() };
            assert_eq!(ids(&select(query, &records)), expected, "{wanted}");
        }
    }

    #[test]
    fn a_loss_in_the_time_range_is_a_gap_whatever_the_filter() {
        let lost = json!({"id": "a", "time_ms": 20, "since_ms": 10, "event": "lost", "count": 7});
        let records =
            [lost.clone(), lost, json!({"id": "b", "time_ms": 30, "event": "suppressed", "count": 2})];
        for (since, until, kind, expected) in [
            (0, 9, "change", ""),
            (12, 15, "change", "7 events"),
            (21, 40, "change", ""),
            (21, 40, "denied", "2 refusa"),
        ] {
            let (principal, kinds) = (Some("alice".to_owned()), vec![kind.to_owned()]);
            let query =
                Query { since_ms: Some(since), until_ms: Some(until), principal, kinds, ..Query::default() };
            let gaps: String = select_with_gaps(query, &records).1.iter().map(|gap| &gap.text[..8]).collect();
            assert_eq!(gaps, expected, "{since} to {until}");
        }
    }

    #[test]
    fn a_loss_without_a_count_and_a_shortened_list_of_groups_are_gaps() {
        let records = [
            json!({"id": "a", "time_ms": 1, "event": "lost"}),
            json!({"id": "b", "time_ms": 2, "event": "change", "groups": ["Group:dev", "and 3 more"]}),
        ];
        for (wanted, causes) in
            [("Group:ops", &["lost", "groups"][..]), ("Group:dev", &["lost"]), ("bob", &["lost"])]
        {
            let gaps =
                select_with_gaps(Query { principal: Some(wanted.to_owned()), ..Query::default() }, &records)
                    .1;
            assert_eq!(gaps.iter().filter_map(|gap| gap.cause).collect::<Vec<_>>(), causes, "{wanted}");
            assert!(gaps[0].text.starts_with("at least 1 event "));
        }
    }

    #[test]
    fn unknown_kinds_and_fields_are_accepted_and_other_records_are_reported() {
        let records =
            [json!({"id": "a", "time_ms": 1, "event": "new", "more": [1]}), json!("text"), json!({})];
        let (trail, gaps) = select_with_gaps(Query::default(), &records);
        assert_eq!(ids(&trail), "a");
        assert_eq!(gaps[0].text, "2 records are not readable audit events, for example at offset 1");
    }
}
