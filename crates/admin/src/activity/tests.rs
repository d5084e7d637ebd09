use super::*;
use crate::history::{ClientName, Series};
use crate::lag::ConsumedPartition;

const MINUTE: Duration = Duration::from_secs(60);

type Curves = Vec<(Measure, [i64; 3])>;

/// Three intervals of 30 s, of which the last two are the minute.
fn history(series: Vec<(Subject, Curves)>) -> History {
    let series = series.into_iter().map(|(subject, curves)| {
        let curves = curves.into_iter().map(|(measure, values)| (measure, values.to_vec())).collect();
        (subject, Series { since_ms: 0, curves })
    });
    History { times_ms: vec![0, 30_000, 60_000, 90_000], series: series.collect(), ..History::default() }
}

#[test]
fn a_topic_has_the_rates_of_the_window_and_its_last_use_of_the_hour() {
    let curves = vec![
        (Measure::RecordsIn, [999, 60, 60]),
        (Measure::BytesIn, [9999, 600, 600]),
        (Measure::BytesOut, [7, 0, 0]),
    ];
    let history = history(vec![(Subject::Topic("busy".to_owned()), curves)]);
    let topics = ["busy", "idle"].map(|name| {
        let mut topic = Topic::default();
        topic.name = name.into();
        topic
    });
    let Activity { rows, coverage } = remembered_topics(&topics, &history, MINUTE);
    let figures = |row: &TopicActivity| {
        let rates = [row.records_in_per_second, row.bytes_in_per_second, row.bytes_out_per_second];
        (rates.map(Option::unwrap), row.last_write_ms, row.last_read_ms)
    };
    assert_eq!(figures(&rows[0]), ([2.0, 20.0, 0.0], Some(90_000), Some(30_000)));
    assert_eq!(figures(&rows[1]), ([0.0; 3], None, None));
    assert_eq!(coverage, Coverage { window_ms: 60_000, ..Coverage::default() });
}

#[tokio::test]
async fn what_is_missing_is_reported() {
    let history = History {
        since_ms: 70_000,
        silent_brokers: vec![2, 3],
        is_incomplete: true,
        is_own_only: true,
        ..history(Vec::new())
    };
    let (clients, missing) = omissions::collect(async { remembered_clients(&history, MINUTE) }).await;
    assert!(clients.coverage.window_ms < 60_000, "the time before a broker's start is left out");
    assert_eq!(
        missing.texts(),
        [
            "no history from brokers 2, 3, so the rates may be too low",
            "the least active entries are missing because the history reached a size limit",
            "other users' clients are not shown: that requires the Describe permission on the cluster",
        ]
    );
}

#[test]
fn the_rates_of_a_new_cluster_are_of_the_time_that_it_has_run() {
    let coverage = Coverage::of(&history(Vec::new()), HOUR);
    assert_eq!((coverage.window_ms, coverage.per_second(180)), (90_000, Some(2.0)));
}

/// Of a group that is now `lag` behind in one partition.
fn trend(lag: i64, written: [i64; 3], ends: [i64; 3], advanced: [i64; 3]) -> (Option<Trend>, Option<f64>) {
    let place = TopicPartition::new("t", 0);
    let history = history(vec![
        (Subject::Partition(place.clone()), vec![(Measure::RecordsIn, written), (Measure::LogEnd, ends)]),
        (Subject::Group("g".to_owned()), vec![(Measure::Advanced, advanced)]),
    ]);
    let (committed, end) = (Some(ends[2] - lag), Some(ends[2]));
    let partition = ConsumedPartition {
        place,
        committed,
        share_lag: None,
        end,
        log_end: end,
        member: None,
        lag_ms: None,
        readable: Default::default(),
    };
    let listed = ListedGroup { members: 1, described: Default::default(), partitions: vec![partition] };
    let progress = remembered_progress(&history, "g", Some(&listed), MINUTE);
    let row = group_row(&GroupListing::default(), Some(&listed), progress);
    (row.lag_trend, row.lag_change_per_second)
}

#[test]
fn the_lag_has_a_trend_when_it_changes_by_more_than_between_two_commits() {
    let (written, ends) = ([600; 3], [10_600, 11_200, 11_800]);
    assert_eq!(trend(5000, written, ends, [0; 3]), (Some(Trend::Rising), Some(20.0)));
    assert_eq!(trend(5000, written, ends, [0, 300, 300]), (Some(Trend::Rising), Some(10.0)));
    assert_eq!(trend(5000, written, ends, [0, 900, 900]), (Some(Trend::Falling), Some(-10.0)));
    assert_eq!(trend(90, written, ends, [600, 600, 540]), (Some(Trend::Steady), Some(1.0)));
    assert_eq!(trend(5000, [0; 3], [9000; 3], [0; 3]), (Some(Trend::Steady), Some(0.0)));
    assert_eq!(trend(0, written, ends, [0; 3]), (Some(Trend::Steady), Some(0.0)), "after its first commit");
}

#[test]
fn the_markers_of_transactions_do_not_make_the_lag_fall() {
    assert_eq!(trend(0, [0, 0, 300], [0, 0, 600], [0, 0, 600]), (Some(Trend::Steady), Some(0.0)));
}

#[test]
fn a_client_shows_its_batches_its_producer_ids_and_how_long_it_is_throttled() {
    let client = |id: &str| {
        Subject::Client(ClientName { client_id: id.to_owned(), user: String::new(), host: String::new() })
    };
    let busy = vec![
        (Measure::RecordsIn, [0, 60, 90]),
        (Measure::BatchesIn, [0, 50, 50]),
        (Measure::ProducerIds, [7, 50, 50]),
        (Measure::ThrottledMs, [0, 0, 15_000]),
    ];
    let history =
        history(vec![(client("busy"), busy), (client("gone"), vec![(Measure::BytesIn, [5, 0, 0])])]);
    let expected = ClientActivity {
        client_id: "busy".to_owned(),
        records_in_per_second: 2.5,
        records_per_batch: Some(1.5),
        new_producer_ids: 100,
        throttled_share: 0.25,
        ..ClientActivity::default()
    };
    assert_eq!(remembered_clients(&history, MINUTE).rows, [expected]);
}

/// The growth and the window after samples of partitions.
fn sampled(counter: Counter, taken: &[(i64, &[(i32, i64)])]) -> (Option<i64>, i64) {
    let (mut samples, mut window_ms) = (Samples::default(), 0);
    for (at_ms, values) in taken {
        let mut sample = Sample::at(*at_ms);
        values.iter().for_each(|(partition, value)| sample.add("t", counter, partition, *value));
        window_ms = samples.add(sample, MINUTE).window_ms;
    }
    (samples.growth("t", counter), window_ms)
}

#[test]
fn one_sample_gives_no_rate_and_old_ones_leave_the_window() {
    assert_eq!(sampled(Counter::Records, &[(0, &[(0, 5)])]), (None, 0));
    let taken: [(i64, &[_]); 4] =
        [(0, &[(0, 0)]), (10_000, &[(0, 900)]), (40_000, &[(0, 901)]), (70_000, &[(0, 903)])];
    assert_eq!(sampled(Counter::Records, &taken[..3]), (Some(901), 40_000));
    assert_eq!(sampled(Counter::Records, &taken), (Some(3), 60_000));
    assert_eq!(sampled(Counter::Records, &[taken[1], taken[0]]), (None, 0), "the clock was set back");
}

#[test]
fn retention_and_partitions_that_come_or_go_cause_no_spikes_in_samples() {
    let taken: [(i64, &[_]); 2] = [(0, &[(1, 0), (2, 90), (3, 9000)]), (1000, &[(1, 7), (2, 10), (4, 9000)])];
    assert_eq!(sampled(Counter::Bytes, &taken), (Some(7), 1000));
    assert_eq!(sampled(Counter::Lag, &taken), (Some(-73), 1000));
}

#[test]
fn a_group_with_a_new_coordinator_is_rated_over_the_time_that_is_known() {
    let mut history = history(vec![(Subject::Group("g".to_owned()), vec![(Measure::Advanced, [0, 0, 600])])]);
    history.series.values_mut().for_each(|series| series.since_ms = 60_000);
    let row = group_row(&GroupListing::default(), None, remembered_progress(&history, "g", None, MINUTE));
    assert_eq!(row.offsets_per_second, Some(20.0));
}
