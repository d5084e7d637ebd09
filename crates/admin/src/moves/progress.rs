//! How far moves have got, and how long the rest will take.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ottla_client_sdk::Admin;
use serde::Serialize;

use super::directories::Directories;
use super::{Event, Move, Observer};

/// Brokers list all of their replicas for each report. At most one part in this many of the time is spent on that.
const ASKING_PARTS: u32 = 10;
/// The rate is that of this time.
const RATE_WINDOW: Duration = Duration::from_secs(20);
/// After this time without progress the user is told what may be wrong.
const STALL: Duration = Duration::from_secs(60);

/// Bytes are unknown while a broker does not answer, or if the user may not describe log directories.
#[derive(Serialize)]
pub struct Report {
    pub partitions: usize,
    pub partitions_done: usize,
    pub bytes_left: Option<u64>,
    /// How fast the bytes left shrink: what is copied, less what is written meanwhile.
    pub bytes_per_second: Option<u64>,
    pub seconds_left: Option<u64>,
}

pub struct Progress {
    interval: Duration,
    partitions: usize,
    done: usize,
    due: Instant,
    /// The bytes that were left at recent times, the oldest first.
    history: VecDeque<(Instant, u64)>,
    /// When it last got further, and the least bytes left so far.
    advanced: Option<Instant>,
    bytes_left_min: u64,
}

impl Progress {
    pub fn new<'a>(moves: impl Iterator<Item = &'a Move>, interval: Duration) -> Progress {
        Progress {
            interval,
            partitions: moves.filter(|one| one.changes_anything()).count(),
            done: 0,
            due: Instant::now(),
            history: VecDeque::new(),
            advanced: Some(Instant::now()),
            bytes_left_min: u64::MAX,
        }
    }

    pub fn count(&mut self, done: &[Move]) {
        self.done += done.iter().filter(|one| one.changes_anything()).count();
        if !done.is_empty() {
            self.advanced = Some(Instant::now());
        }
    }

    /// Reports, if it is time to.
    pub async fn update<'a>(
        &mut self,
        admin: &Admin,
        left: impl Iterator<Item = &'a Move>,
        observer: Observer<'_>,
    ) {
        let asked = Instant::now();
        if asked < self.due || self.done == self.partitions {
            return;
        }
        let directories = Directories::ask_briefly(admin).await;
        let bytes = directories.map(|directories| left.map(|one| bytes_left(one, &directories)).sum());
        self.due = asked + self.interval.max(asked.elapsed() * ASKING_PARTS);
        observer(Event::Progress(self.report(Instant::now(), bytes)));
        if bytes.is_some() && self.advanced.take_if(|since| since.elapsed() >= STALL).is_some() {
            let text = "the moves are not making progress. Check for offline brokers with `ottla cluster health`. If the write \
                rate exceeds the throttle, interrupt this command and run it again with a higher --throttle";
            observer(Event::Remark(text.to_owned()));
        }
    }

    pub fn end(&mut self, observer: Observer<'_>) {
        if self.partitions > 0 {
            observer(Event::Done(self.report(Instant::now(), Some(0))));
        }
    }

    fn report(&mut self, now: Instant, bytes_left: Option<u64>) -> Report {
        let mut bytes_per_second = None;
        if let Some(left) = bytes_left {
            while self.history.get(1).is_some_and(|(then, _)| now - *then >= RATE_WINDOW) {
                self.history.pop_front();
            }
            bytes_per_second = self.history.front().map(|(then, before)| {
                (before.saturating_sub(left) as f64 / (now - *then).as_secs_f64()) as u64
            });
            self.history.push_back((now, left));
            if left < self.bytes_left_min {
                (self.bytes_left_min, self.advanced) = (left, Some(now));
            }
        }
        Report {
            partitions: self.partitions,
            partitions_done: self.done,
            bytes_left,
            bytes_per_second,
            seconds_left: bytes_left.zip(bytes_per_second).and_then(|(left, rate)| left.checked_div(rate)),
        }
    }
}

fn bytes_left(one: &Move, directories: &Directories) -> u64 {
    let place = one.place();
    let size = directories.bytes(&place);
    let between_brokers = one.adding().map(|broker| directories.replica(&place, broker));
    let is_elsewhere = |(broker, path): &(i32, &str)| {
        directories.replica(&place, *broker).is_some_and(|it| it.path != *path)
    };
    let between_directories =
        one.directories().filter(is_elsewhere).map(|(broker, _)| directories.future(&place, broker));
    let copies = between_brokers.chain(between_directories);
    copies.map(|copy| u64::try_from(size - copy.map_or(0, |copy| copy.bytes)).unwrap_or(0)).sum()
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::{LogDirectory, TopicPartition};

    use super::*;

    #[test]
    fn what_new_replicas_lack_is_left() {
        let place = TopicPartition::new("t", 0);
        let directory = |(broker, bytes)| {
            let mut directory = LogDirectory::default();
            (directory.broker, directory.path, directory.replicas) =
                (broker, "/a".to_owned(), vec![(place.clone(), bytes)]);
            directory
        };
        let directories = Directories::new([(1, 1000), (2, 990), (3, 400)].map(directory).into());
        let mut one = Move::new(&place, vec![1, 2], vec![3, 4, 1]);
        assert_eq!(bytes_left(&one, &directories), 600 + 1000);
        one.set_directory(1, "/b");
        one.set_directory(3, "/a");
        assert_eq!(bytes_left(&one, &directories), 600 + 1000 + 1000);
    }

    #[test]
    fn the_time_left_follows_the_recent_rate() {
        let (mut progress, start) = (Progress::new([].iter(), Duration::ZERO), Instant::now());
        let mut at = |seconds, left| {
            let report = progress.report(start + Duration::from_secs(seconds), left);
            (report.bytes_per_second, report.seconds_left)
        };
        assert_eq!(at(0, Some(9000)), (None, None));
        assert_eq!(at(10, Some(8000)), (Some(100), Some(80)));
        assert_eq!(at(20, None), (None, None));
        assert_eq!(at(30, Some(4000)), (Some(200), Some(20)));
        assert_eq!(at(60, Some(5000)), (Some(0), None));
    }
}
