//! What uses the brokers' disks, and whether a disk limits clients.

use std::cmp::Reverse;
use std::fmt;

use ottla_client_sdk::internals::explain_health;
use ottla_client_sdk::{Admin, Broker, Error};
use ottla_protocol::generated::explain_broker::ExplainedDisk;

use crate::units::bytes_text;

/// The classes of I/O that brokers report, each with its description and its source.
const CLASSES: [(&str, &str, Source); 9] = [
    ("small_writes", "small writes", Source::Producers),
    ("writes", "bulk writes", Source::Producers),
    ("write_back", "journal write-back", Source::Producers),
    ("reads", "reads of old records", Source::Consumers),
    ("catch_up", "replica catch-up", Source::Background),
    ("compaction", "compaction", Source::Background),
    ("scrub", "scrubbing", Source::Background),
    ("upload", "uploads to tiered storage", Source::Background),
    ("move", "moves between log directories", Source::Background),
];
/// Background work uses whatever bandwidth is left. Clients with less than this share of a saturated disk are
/// not limited by it, since the broker would give them more.
const CLIENT_SHARE_MIN: f64 = 0.25;
/// The rates are moving averages, which take long to reach zero. Lower ones are not shown.
const BYTES_PER_SECOND_MIN: i64 = 1024;

/// Who causes I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Producers,
    Consumers,
    Background,
}

/// The I/O of one disk in the last few seconds.
#[derive(Clone, Debug, Default)]
pub struct DiskActivity {
    pub broker: i32,
    /// The log directories on the disk.
    pub paths: Vec<String>,
    pub is_saturated: bool,
    pub busy_percent: i8,
    /// The active classes of I/O, the largest first.
    pub classes: Vec<ClassActivity>,
}

#[derive(Clone, Debug)]
pub struct ClassActivity {
    pub description: String,
    pub source: Source,
    pub bytes_per_second: i64,
}

impl DiskActivity {
    /// The disks of one broker; none if it does not report them.
    ///
    /// # Errors
    /// The lack of Describe on the cluster; errors that keep the broker from responding.
    pub async fn ask(admin: &Admin, broker: &Broker) -> Result<Vec<Self>, Error> {
        match explain_health(admin, broker, None).await {
            Err(Error::Unsupported { .. }) => Ok(Vec::new()),
            report => Ok(report?.disks.iter().map(|disk| Self::of(broker.id, disk)).collect()),
        }
    }

    pub(crate) fn of(broker: i32, disk: &ExplainedDisk) -> Self {
        let active = disk.classes.iter().filter(|it| it.bytes_per_second >= BYTES_PER_SECOND_MIN).map(|it| {
            // A later release may report further classes.
            let name = it.name.as_str();
            let known = CLASSES.into_iter().find(|(known, ..)| *known == name);
            let (_, description, source) = known.unwrap_or((name, name, Source::Background));
            ClassActivity {
                description: description.to_owned(),
                source,
                bytes_per_second: it.bytes_per_second,
            }
        });
        let mut classes: Vec<_> = active.collect();
        classes.sort_by_key(|it| Reverse(it.bytes_per_second));
        let paths = disk.paths.iter().map(ToString::to_string).collect();
        Self { broker, paths, is_saturated: disk.saturated, busy_percent: disk.busy_percent, classes }
    }

    pub fn bytes_per_second(&self) -> i64 {
        self.classes.iter().map(|it| it.bytes_per_second).fold(0, i64::saturating_add)
    }

    /// The source of most of the I/O, if the disk is saturated and that limits clients.
    pub fn saturated_by(&self) -> Option<Source> {
        let rate = |source| -> f64 {
            self.classes.iter().filter(|it| it.source == source).map(|it| it.bytes_per_second as f64).sum()
        };
        let of_clients = rate(Source::Producers) + rate(Source::Consumers);
        let limits_clients =
            self.is_saturated && of_clients > CLIENT_SHARE_MIN * self.bytes_per_second() as f64;
        let sources = [Source::Producers, Source::Consumers, Source::Background].into_iter();
        sources.max_by(|one, other| rate(*one).total_cmp(&rate(*other))).filter(|_| limits_clients)
    }

    /// Such as `bulk writes 98 MiB/s, compaction 20 MiB/s`.
    pub fn classes_text(&self) -> String {
        let texts =
            self.classes.iter().map(|it| format!("{} {}/s", it.description, bytes_text(it.bytes_per_second)));
        texts.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for DiskActivity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (paths, rate) = (self.paths.join(" and "), bytes_text(self.bytes_per_second()));
        write!(
            out,
            "the disk of {paths} on broker {} transfers {rate}/s ({})",
            self.broker,
            self.classes_text()
        )
    }
}
