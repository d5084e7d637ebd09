//! The charts of a group: from the brokers' history, or else from what this session has seen.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use ottla_admin::history::{History, Kind, Measure, Query, Subject};
use ottla_admin::lag::{ConsumedPartition, Lag};
use ottla_admin::times;

use crate::chart::{self, Series, Unit};
use crate::curves::{self, Curves};
use crate::page;
use crate::samples::Samples;
use crate::visit::Visit;

/// The most groups whose lag a session keeps.
const REMEMBERED_GROUPS_MAX: usize = 8;
/// The lag of the past takes two series for each partition. That of a larger group is sampled.
const PARTITIONS_MAX: usize = 2000;

/// The lags of groups in records and in time; the group that was last looked at comes last.
#[derive(Default)]
struct Memory(Vec<(String, [Samples; 2])>);

impl Memory {
    fn add(&mut self, id: &str, at_ms: i64, totals: [Lag; 2]) -> [Samples; 2] {
        let index = self.0.iter().position(|(known, _)| known == id);
        let mut both = index.map(|index| self.0.remove(index).1).unwrap_or_default();
        for (samples, total) in both.iter_mut().zip(totals) {
            samples.add(at_ms, total.least().map(|value| value as f64));
        }
        if self.0.len() == REMEMBERED_GROUPS_MAX {
            self.0.remove(0);
        }
        self.0.push((id.to_owned(), both.clone()));
        both
    }
}

pub(super) async fn cards(visit: &Visit, id: &str, partitions: &[ConsumedPartition]) -> Html {
    let topics: BTreeSet<&str> = partitions.iter().map(|one| one.place.topic.as_str()).collect();
    let topics = Vec::from_iter(topics);
    let (kinds, series_count): (&[Kind], _) = match partitions.len() {
        count @ ..=PARTITIONS_MAX => {
            (&[Kind::Topic, Kind::Group, Kind::Partition, Kind::GroupPartition], 2 * count)
        }
        _ => (&[Kind::Topic, Kind::Group], topics.len()),
    };
    let query = Query { kinds, topics: &topics, groups: &[id], ..Query::default() };
    // A query without topics would be for all.
    let asked = if topics.is_empty() { Ok(None) } else { curves::ask(visit, query, series_count).await };

    let (records, time) = (Lag::unread(partitions), Lag::in_time(partitions));
    let [sampled_records, sampled_time] =
        visit.remember(|memory: &mut Memory| memory.add(id, times::now_ms(), [records, time]));
    let lag_card = |name: &str, points| {
        let why = "Measuring lag requires a valid committed offset and an available leader.";
        card("Lag in records", Unit::Count, records, Series { name: name.to_owned(), points }, why)
    };
    let Ok(Some(history)) = &asked else {
        let why =
            "Measuring time lag requires a valid committed offset and the Read permission on the topic.";
        return html! {
            @if let Err(error) = &asked { (page::error(error)) }
            div.grid {
                (lag_card("All partitions", sampled_records.series("").points))
                (card("Lag in time", Unit::Millis, time, sampled_time.series("Oldest unread record"), why))
            }
        };
    };
    let of_group = Curves::of(history, |subject| matches!(subject, Subject::Group(_)));
    let of_topics = Curves::of(history, |subject| matches!(subject, Subject::Topic(_)));
    let progress =
        [of_topics.rate("Written", Measure::RecordsIn), of_group.rate("Committed", Measure::Advanced)];
    // Levels know nothing of open transactions, or of what a share group has settled beyond its start offset.
    let name = match partitions.iter().any(|one| one.share_lag.is_some() || one.held_back() > Some(0)) {
        true => "Distance to the log end offset",
        false => "All partitions",
    };
    let past = lags(history, id, partitions);
    html! {
        (curves::ranges(visit))
        div.grid {
            @if past.len() > 1 { (lag_card(name, past)) } @else { (lag_card("Since you opened this page", sampled_records.series("").points)) }
            (chart::card("Progress in records per second", Unit::Count, &progress))
        }
        (Curves::of(history, |_| true).note())
    }
}

/// `why` says what is missing if the lag is unknown.
fn card(title: &str, unit: Unit, now: Lag, mut series: Series, why: &str) -> Html {
    match now {
        Lag::Unknown => return page::card(title, page::empty("Unknown", why)),
        Lag::AtLeast(_) => series.name += ", at least",
        Lag::Exactly(_) => {}
    }
    chart::card(title, unit, &[series])
}

/// The lag at the end of each interval. Times for which a partition's history is missing are left out: a partial sum would look like a jump.
fn lags(history: &History, id: &str, partitions: &[ConsumedPartition]) -> Vec<(i64, f64)> {
    let (mut sums, mut missing) = (BTreeMap::<i64, f64>::new(), BTreeSet::new());
    for ConsumedPartition { place, readable, .. } in partitions {
        let (log, own) =
            (Subject::Partition(place.clone()), Subject::GroupPartition(id.to_owned(), place.clone()));
        let [starts, ends, offsets] =
            [(&log, Measure::LogStart), (&log, Measure::LogEnd), (&own, Measure::Committed)].map(
                |(subject, measure)| {
                    BTreeMap::from_iter(
                        history.intervals(subject, measure).map(|(_, at_ms, level)| (at_ms, level)),
                    )
                },
            );
        let since_ms = history.series.get(&own).map_or(0, |series| series.since_ms);
        for at_ms in &history.times_ms {
            match (offsets.get(at_ms), ends.get(at_ms)) {
                (Some(committed), Some(end)) => {
                    let next = *committed.max(starts.get(at_ms).unwrap_or(&0));
                    let is_caught_up = readable.none_from.is_some_and(|offset| next >= offset);
                    *sums.entry(*at_ms).or_default() +=
                        if is_caught_up { 0.0 } else { (end - next).max(0) as f64 };
                }
                // The group had not committed yet.
                (None, _) if *at_ms > since_ms => {}
                _ => {
                    missing.insert(*at_ms);
                }
            }
        }
    }
    sums.into_iter().filter(|(at_ms, _)| !missing.contains(at_ms)).collect()
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::TopicPartition;

    use super::*;

    #[test]
    fn the_lag_of_the_past_begins_with_the_first_commit_and_has_no_partial_sums() {
        let places = [0, 1].map(|index| TopicPartition::new("t", index));
        let logs = places.clone().map(Subject::Partition);
        let offsets = places.clone().map(|place| Subject::GroupPartition("g".to_owned(), place));
        let mut history = curves::tests::history(
            &[0, 5, 10, 15],
            &[
                (&logs[0], Measure::LogEnd, &[10, 20, 30]),
                (&offsets[0], Measure::Committed, &[-1, 5, 5]),
                (&logs[1], Measure::LogEnd, &[7, 7, 7]),
                (&offsets[1], Measure::Committed, &[-1, 3, 900]),
            ],
        );
        let partitions = places.map(|place| ConsumedPartition {
            place,
            committed: None,
            share_lag: None,
            end: None,
            log_end: None,
            member: None,
            lag_ms: None,
            readable: Default::default(),
        });
        assert_eq!(lags(&history, "g", &partitions), [(10, 19.0), (15, 25.0)]);
        history.series.get_mut(&logs[0]).unwrap().curves.insert(Measure::LogEnd, vec![-1, -1, 30]);
        assert_eq!(lags(&history, "g", &partitions), [(15, 25.0)], "the earlier leader is down");
    }

    #[test]
    fn a_session_forgets_the_group_that_was_looked_at_longest_ago() {
        let mut memory = Memory::default();
        let totals = [Lag::Exactly(1), Lag::Unknown];
        for at_ms in 0..20 {
            memory.add(&at_ms.to_string(), at_ms, totals);
            memory.add("watched", at_ms, totals);
        }
        assert_eq!(memory.0.len(), REMEMBERED_GROUPS_MAX);
        let [records, time] = memory.add("watched", 20, totals);
        assert_eq!(records.series("").points.len(), 21);
        assert!(time.is_empty());
    }
}
